//! `milena offsets`: what `kafka-get-offsets` does.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::selection::select;
use super::session::{self, Done, SessionArguments};
use milena_client::{IsolationLevel, OffsetSpec};
use milena_wire::model::{Timestamp, TopicPartition};

/// Which offsets of which partitions.
#[derive(Debug, Args)]
pub(super) struct OffsetsArguments {
    /// A topic, or a pattern [default: all]
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Partitions of it, with commas in between [default: all]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Topics and partitions together: letters:1,answers:0-3,parcels
    #[arg(long, value_name = "LIST", conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// earliest, latest, max-timestamp, earliest-local, latest-tiered, earliest-pending-upload, or the
    /// first record since a time, in milliseconds since 1970
    #[arg(long, value_name = "WHEN", default_value = "latest", allow_hyphen_values = true, value_parser = offset_spec)]
    time: OffsetSpec,
    /// Leave out the topics that Kafka uses itself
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
        _ => {
            let time = text.parse().ok().filter(|time| *time >= 0);
            let time = time.ok_or("this is neither a word nor milliseconds since 1970")?;
            OffsetSpec::ForTimestamp(Timestamp(time))
        }
    })
}

/// Runs the command.
pub(super) fn run(arguments: &OffsetsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let topics = session.admin.list_topics().await?.into_iter();
        let topics =
            topics.filter(|topic| !(arguments.exclude_internal_topics && topic.is_internal));
        let names: Vec<String> = topics.map(|topic| topic.name).collect();
        let rules = arguments.rules()?;
        let mut meant = Vec::new();
        for (topic, range) in &rules {
            let found = select(names.clone(), topic)?;
            meant.extend(found.into_iter().map(|name| (name, range)));
        }
        let topics = meant.iter().map(|(name, _)| name.clone()).collect();
        let mut asked = BTreeMap::new();
        for (name, topic) in session.admin.describe_topics(topics).await? {
            let ranges = meant.iter().filter(|(one, _)| *one == name);
            let ranges: Vec<_> = ranges.map(|(_, range)| *range).collect();
            for info in topic?.partitions {
                let is_meant = ranges.iter().any(|range| range.contains(&info.partition));
                let numbers = &arguments.partitions;
                if is_meant && (numbers.is_empty() || numbers.contains(&info.partition)) {
                    let at = TopicPartition::new(&*name, info.partition);
                    asked.insert(at, arguments.time);
                }
            }
        }
        if asked.is_empty() {
            return Err("there are no such partitions".into());
        }
        tell(session, asked).await
    })
}

/// Topics, and the numbers of partitions.
type Rules = Vec<(String, Range<i32>)>;

impl OffsetsArguments {
    fn rules(&self) -> Result<Rules, String> {
        match &self.topic_partitions {
            Some(text) => text.split(',').map(rule).collect(),
            None => {
                let topic = self.topic.as_deref().unwrap_or(".*");
                Ok(vec![(topic.to_owned(), 0..i32::MAX)])
            }
        }
    }
}

/// `letters`, `letters:1`, `letters:1-3`, `letters:1-`, `letters:-3`; the last one is left out.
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
            .map_err(|_| format!("`{text}` in --topic-partitions is no partition")),
    };
    let range = match numbers.split_once('-') {
        Some((from, to)) => number(from, 0)?..number(to, i32::MAX)?,
        None if numbers.is_empty() => 0..i32::MAX,
        None => {
            let one = number(numbers, 0)?;
            one..one.saturating_add(1)
        }
    };
    Ok((topic.to_owned(), range))
}

async fn tell(session: &session::Session, asked: BTreeMap<TopicPartition, OffsetSpec>) -> Done {
    let told = session.admin.list_offsets(asked, IsolationLevel::default());
    let (mut text, mut json) = (String::new(), Vec::new());
    for (at, listed) in told.await? {
        let listed = match listed {
            Ok(listed) => listed,
            Err(error) => {
                session.failed(format!("{}-{}", at.topic, at.partition), &error);
                continue;
            }
        };
        if let Some(offset) = listed.offset {
            text.push_str(&format!("{}:{}:{offset}\n", at.topic, at.partition));
            json.push(json!({
                "topic": &*at.topic, "partition": at.partition, "offset": offset.0,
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
    fn partitions_are_named_one_by_one_or_by_their_ends() {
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
    fn a_time_is_a_word_or_milliseconds() {
        assert_eq!(offset_spec("-2"), Ok(OffsetSpec::Earliest));
        let time = OffsetSpec::ForTimestamp(Timestamp(5));
        assert_eq!(offset_spec("5"), Ok(time));
        assert!(offset_spec("-9").is_err());
        assert!(offset_spec("soon").is_err());
    }
}
