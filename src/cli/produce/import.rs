//! Checks the records of `produce --input json`, as far as possible before the first one is sent.

use std::cell::{Cell, OnceCell};
use std::collections::VecDeque;
use std::io::IsTerminal as _;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::ProduceArguments;
use super::encoding::Encoders;
use super::input::{self, Framing, Item, Items};
use super::json_splitter::JsonSplitter;
use crate::session::{Done, Failure};
use crate::warn;
use milena_client::record_json::{JsonError, JsonRecord};
use milena_client::{Admin, ConfigResource, ConfigResourceType};
use milena_wire::model::{ErrorCode, Timestamp};

/// How much of a pipe is checked in advance, and for how long after its first record.
const CHECKED_BYTES_MAX: usize = 64 << 20;
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);
/// Smaller timestamps are before 1974, and were probably meant as seconds.
pub(crate) const MILLISECONDS_MIN: i64 = 100_000_000_000;

/// The state of an import.
pub(super) struct Import<'a> {
    arguments: &'a ProduceArguments,
    admin: &'a Admin,
    encoders: &'a Encoders,
    /// The number of partitions that the topic is known to have.
    partitions: Cell<i32>,
    has_warned: Cell<bool>,
    /// The topic's `retention.ms`, if it is known and deletes records.
    retention_ms: OnceCell<Option<i64>>,
}

impl<'a> Import<'a> {
    pub(super) fn new(
        arguments: &'a ProduceArguments,
        admin: &'a Admin,
        encoders: &'a Encoders,
    ) -> Import<'a> {
        Import {
            arguments,
            admin,
            encoders,
            partitions: Cell::new(1),
            has_warned: Cell::new(false),
            retention_ms: OnceCell::new(),
        }
    }

    /// Checks all of a file, or the beginning of a pipe. Returns the records that were read from a
    /// pipe, and the source of the others.
    pub(super) async fn open(
        &self,
        bytes_max: usize,
    ) -> Result<(VecDeque<Items>, mpsc::Receiver<Items>), Failure> {
        let position = input::file_position();
        let mut source = input::read_ahead(bytes_max, Framing::Objects(JsonSplitter::default()));
        let mut checked = VecDeque::new();
        if let Some(position) = position {
            while let Some(items) = source.recv().await {
                self.check_all(&items).await?;
            }
            input::rewind(position).map_err(|error| error.to_string())?;
            source = input::read_ahead(bytes_max, Framing::Objects(JsonSplitter::default()));
        } else if !std::io::stdin().is_terminal() {
            let mut next = source.recv().await;
            let deadline = Instant::now() + CHECK_TIME_MAX;
            let mut bytes = 0;
            while let Some(items) = next.take() {
                self.check_all(&items).await?;
                let sizes = items
                    .iter()
                    .flatten()
                    .map(|it| size_of_val(it) + it.bytes.len());
                bytes += sizes.sum::<usize>();
                checked.push_back(items);
                if bytes < CHECKED_BYTES_MAX {
                    next = timeout_at(deadline, source.recv()).await.ok().flatten();
                }
            }
        }
        Ok((checked, source))
    }

    async fn check_all(&self, items: &Items) -> Done {
        const OUTCOME: &str = "Nothing was sent";
        let items = items.as_ref();
        for item in items.map_err(|error| format!("{error}. {OUTCOME}"))? {
            match JsonRecord::parse(&item.bytes) {
                // The records before it are still imported.
                Err(JsonError::FailedExport(_)) => {}
                parsed => drop(self.check(item, parsed, OUTCOME).await?),
            }
        }
        Ok(())
    }

    /// Returns a record with the partition to which it goes.
    pub(super) async fn parse(&self, item: &Item) -> Result<Option<JsonRecord>, Failure> {
        let parsed = JsonRecord::parse(&item.bytes);
        self.check(item, parsed, super::REST_NOT_SENT).await
    }

    async fn check(
        &self,
        item: &Item,
        parsed: Result<Option<JsonRecord>, JsonError>,
        outcome: &str,
    ) -> Result<Option<JsonRecord>, Failure> {
        let line = item.line;
        let parsed = parsed.map_err(|error| format!("line {line}: {error}. {outcome}"))?;
        let Some(mut record) = parsed else {
            return Ok(None);
        };
        self.encoders
            .encode_record(&mut record, &item.bytes)
            .map_err(|why| format!("line {line}: {why}. {outcome}"))?;
        let ProduceArguments { topic, .. } = self.arguments;
        if self.arguments.ignore_partitions || self.arguments.partition.is_some() {
            record.partition = self.arguments.partition;
        }
        if let Some(index) = record.partition
            && !self.has_partition(index).await?
        {
            return Err(format!(
                "line {line}: topic {topic} has no partition {index}; create the topic with more partitions, or pass --ignore-partitions. {outcome}"
            )
            .into());
        }
        if self.arguments.new_timestamps {
            record.clear_timestamp();
        }
        if let Some(time) = record.timestamp().filter(|_| !self.has_warned.get())
            && let Some(reason) = self.why_too_old(time).await
        {
            self.has_warned.set(true);
            warn(&format!("line {line}: the timestamp {} {reason}", time.0));
        }
        Ok(Some(record))
    }

    async fn why_too_old(&self, time: Timestamp) -> Option<String> {
        if time.0 < MILLISECONDS_MIN {
            return Some("is before 1974, so retention may soon delete the record; timestamps are in milliseconds".to_owned());
        }
        if self.retention_ms.get().is_none() {
            let _ = self.retention_ms.set(self.describe_retention().await);
        }
        let retention = (*self.retention_ms.get()?)?;
        (chrono::Utc::now().timestamp_millis() - time.0 > retention).then(|| {
            format!(
                "is older than the topic's retention.ms={retention}, so retention may soon delete the record; raise that, or pass --new-timestamps"
            )
        })
    }

    /// A topic that does not exist yet is assumed to get Kafka's default.
    async fn describe_retention(&self) -> Option<i64> {
        const DEFAULT_MS: i64 = 7 * 86_400_000;
        let topic = ConfigResource::new(ConfigResourceType::Topic, &self.arguments.topic);
        let entries = match self
            .admin
            .describe_configs(vec![topic])
            .await
            .ok()?
            .pop_first()?
            .1
        {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Some(DEFAULT_MS);
            }
            entries => entries.ok()?,
        };
        let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.as_deref();
        let applies = value("cleanup.policy")?.contains("delete")
            && value("message.timestamp.type")? == "CreateTime";
        value("retention.ms")?
            .parse()
            .ok()
            .filter(|ms| applies && *ms >= 0)
    }

    /// A topic that does not exist yet will have partition 0.
    pub(super) async fn has_partition(&self, index: i32) -> Result<bool, Failure> {
        if index >= self.partitions.get() {
            let topics = vec![self.arguments.topic.clone()];
            for topic in self.admin.describe_topics(topics).await?.into_values() {
                match topic {
                    Ok(topic) => self
                        .partitions
                        .set(topic.partitions.len().try_into().unwrap_or(i32::MAX)),
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(index < self.partitions.get())
    }
}
