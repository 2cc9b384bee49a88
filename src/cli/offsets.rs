//! `milena offsets`, the equivalent of `kafka-get-offsets.sh`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::selection::select;
use super::session::{self, Done, SessionArguments};
use crate::typed_values;
use milena_client::{IsolationLevel, OffsetSpec};
use milena_settings::properties::list_entries;
use milena_wire::model::{Timestamp, TopicPartition};

/// The arguments of `milena offsets`.
#[derive(Debug, Args)]
pub(super) struct OffsetsArguments {
    /// Topic name or regular expression [default: all topics]
    #[arg(short, long, value_name = "NAME")]
    topic: Option<String>,
    /// Comma-separated partitions [default: all]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<i32>)]
    partitions: Vec<i32>,
    /// Comma-separated topics with optional partitions or ranges, as in
    /// orders:1,payments:0-3,audit. The end of a range is exclusive
    #[arg(long, value_name = "LIST", conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// Offset to look up: earliest, latest, max-timestamp, earliest-local, latest-tiered,
    /// earliest-pending-upload, a time such as 2026-01-31T12:00, an age such as 2h, or
    /// milliseconds since 1970
    #[arg(long, value_name = "WHEN", default_value = "latest", allow_hyphen_values = true, value_parser = offset_spec)]
    time: OffsetSpec,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
    #[command(flatten)]
    session: SessionArguments,
}

fn offset_spec(text: &str) -> Result<OffsetSpec, String> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" | "-6" => OffsetSpec::EarliestPendingUpload,
        _ => OffsetSpec::ForTimestamp(match text.parse() {
            Ok(ms @ 0..) => Timestamp(ms),
            _ => typed_values::time(text)
                .map_err(|error| format!("{error} Keywords such as latest work too."))?,
        }),
    })
}

/// Runs `milena offsets`.
pub(super) fn run(arguments: &OffsetsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let topics = session
            .admin
            .list_topics()
            .await?
            .into_iter()
            .filter(|topic| !(arguments.exclude_internal_topics && topic.is_internal));
        let names: Vec<String> = topics.map(|topic| topic.name).collect();
        let rules = arguments.rules()?;
        let mut selected = Vec::new();
        for (topic, range) in &rules {
            let found = select(names.clone(), topic)?;
            selected.extend(found.into_iter().map(|name| (name, range)));
        }
        let topics = selected.iter().map(|(name, _)| name.clone()).collect();
        let mut requested = BTreeMap::new();
        for (name, topic) in session.admin.describe_topics(topics).await? {
            let ranges: Vec<_> = selected
                .iter()
                .filter(|(item, _)| *item == name)
                .map(|(_, range)| *range)
                .collect();
            for info in topic?.partitions {
                let is_selected = ranges.iter().any(|range| range.contains(&info.partition));
                let numbers = &arguments.partitions;
                if is_selected && (numbers.is_empty() || numbers.contains(&info.partition)) {
                    let tp = TopicPartition::new(&*name, info.partition);
                    requested.insert(tp, arguments.time);
                }
            }
        }
        if requested.is_empty() {
            return Err("no partitions match".into());
        }
        print_offsets(session, requested).await
    })
}

/// Topic patterns, each with a range of partitions.
type Rules = Vec<(String, Range<i32>)>;

impl OffsetsArguments {
    fn rules(&self) -> Result<Rules, String> {
        match &self.topic_partitions {
            Some(text) => list_entries(text).map(rule).collect(),
            None => {
                let topic = self.topic.as_deref().unwrap_or(".*");
                Ok(vec![(topic.to_owned(), 0..i32::MAX)])
            }
        }
    }
}

/// Parses `orders`, `orders:1`, `orders:1-3`, `orders:1-` or `orders:-3`. The end of a range is
/// exclusive.
fn rule(text: &str) -> Result<(String, Range<i32>), String> {
    let (topic, numbers) = text.split_once(':').unwrap_or((text, ""));
    let topic = match topic {
        "" => ".*",
        topic => topic,
    };
    let number = |text: &str, default| match text {
        "" => Ok(default),
        text => text
            .parse()
            .map_err(|_| format!("--topic-partitions: `{text}` is not a partition number")),
    };
    let range = match numbers.split_once('-') {
        Some((from, to)) => number(from, 0)?..number(to, i32::MAX)?,
        None if numbers.is_empty() => 0..i32::MAX,
        None => {
            let item = number(numbers, 0)?;
            item..item.saturating_add(1)
        }
    };
    Ok((topic.to_owned(), range))
}

async fn print_offsets(
    session: &session::Session,
    requested: BTreeMap<TopicPartition, OffsetSpec>,
) -> Done {
    let listing = session
        .admin
        .list_offsets(requested, IsolationLevel::default());
    let mut text = String::new();
    let mut json = Vec::new();
    for (tp, listed) in listing.await? {
        let listed = match listed {
            Ok(listed) => listed,
            Err(error) => {
                session.failed(format!("{}-{}", tp.topic, tp.partition), &error);
                continue;
            }
        };
        if let Some(offset) = listed.offset {
            text.push_str(&format!("{}:{}:{offset}\n", tp.topic, tp.partition));
            json.push(json!({
                "topic": &*tp.topic, "partition": tp.partition, "offset": offset.0,
            }));
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    } else {
        session.print(&text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_partitions_accepts_single_partitions_and_ranges() {
        for (text, topic, range) in [
            ("letters", "letters", 0..i32::MAX),
            ("letters:1", "letters", 1..2),
            ("letters:1-3", "letters", 1..3),
            ("letters:2-", "letters", 2..i32::MAX),
            (":-3", ".*", 0..3),
        ] {
            assert_eq!(rule(text), Ok((topic.to_owned(), range)), "{text}");
        }
        assert!(rule("letters:x").is_err());
    }

    #[test]
    fn time_is_a_keyword_or_a_timestamp() {
        assert_eq!(offset_spec("-2"), Ok(OffsetSpec::Earliest));
        let time = OffsetSpec::ForTimestamp(Timestamp(5));
        assert_eq!(offset_spec("5"), Ok(time));
        assert!(offset_spec("-9").is_err());
        assert!(offset_spec("soon").is_err());
    }
}
