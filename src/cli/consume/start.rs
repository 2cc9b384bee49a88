//! The values of `milena consume -o`, which are those of kcat and rpk.

use super::ConsumeArguments;
use crate::typed_values;
use milena_client::{ClientError, Consumer};
use milena_wire::model::{Offset, TopicPartition};

/// Where to start in each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    At(i64),
    AfterBeginning(i64),
    BeforeEnd(i64),
}

impl ConsumeArguments {
    /// Converts `-o` to the equivalent options, and returns a position that they cannot express.
    pub(super) fn apply_starts(&mut self) -> Result<Option<Position>, String> {
        let mut position = None;
        for text in std::mem::take(&mut self.start) {
            let invalid = || {
                format!(
                    "-o {text} is not supported; use beginning, end, stored, OFFSET, +COUNT, -COUNT, s@TIME or e@TIME, and append :end to stop at the current end"
                )
            };
            let start = text.strip_suffix(":end");
            self.until_end |= start.is_some();
            let time = |text: &str| typed_values::time(text).map_err(|_| invalid());
            let count = |text: &str| text.parse().ok().filter(|it| *it >= 0).ok_or_else(invalid);
            match start.unwrap_or(&text) {
                "" | "beginning" | "start" | "oldest" | "earliest" => self.from_beginning = true,
                "end" | "newest" | "latest" => self.offset = Some("latest".to_owned()),
                "stored" => {}
                start => match start.split_once('@').unwrap_or(("none", start)) {
                    ("" | "s", "0") => self.from_beginning = true,
                    ("" | "s", text) => self.since = Some(time(text)?),
                    ("e", text) => self.until = Some(Some(time(text)?)),
                    _ if start.starts_with('-') => {
                        position = Some(Position::BeforeEnd(count(&start[1..])?))
                    }
                    _ if start.starts_with('+') => {
                        position = Some(Position::AfterBeginning(count(start)?))
                    }
                    _ => position = Some(Position::At(count(start)?)),
                },
            }
        }
        if self.group.is_some() && (position.is_some() || self.since.is_some()) {
            return Err("with --group, -o takes only beginning, end or stored; move the group with milena groups reset-offsets".to_owned());
        }
        Ok(position)
    }
}

impl Position {
    /// Seeks in each partition, within its current bounds.
    pub(super) async fn seek(
        self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let beginnings = consumer.beginning_offsets(partitions).await?;
        for (partition, end) in consumer.end_offsets(partitions).await? {
            let beginning = beginnings.get(&partition).map_or(0, |it| it.0);
            let offset = match self {
                Position::At(offset) => offset,
                Position::AfterBeginning(count) => beginning.saturating_add(count),
                Position::BeforeEnd(count) => end.0.saturating_sub(count),
            };
            consumer
                .seek(&partition, Offset(offset.min(end.0).max(beginning)))
                .await?;
        }
        Ok(())
    }
}
