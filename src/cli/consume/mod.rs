//! `milena consume`, the equivalent of `kafka-console-consumer.sh`: prints records to standard
//! output.
//!
//! Without a group it assigns all partitions manually and commits nothing. With a group, it never
//! commits a record that it has not printed.

mod format;

use std::io::{BufWriter, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use self::format::Formatter;
use super::selection::{missing, select};
use super::session::{self, Done, Failure, Session, SessionArguments, properties_of};
use super::signals::StopSignals;
use milena_client::Consumer;
use milena_wire::model::{Offset, TopicPartition};

/// The poll timeout without `--timeout-ms`. The command polls again when it expires.
const POLL: Duration = Duration::from_secs(60);

/// The arguments of `milena consume`.
#[derive(Debug, Args)]
pub(super) struct ConsumeArguments {
    /// Topic to consume
    #[arg(
        long,
        value_name = "NAME",
        group = "what",
        required_unless_present = "include"
    )]
    topic: Option<String>,
    /// Consume all topics that match this regular expression
    #[arg(long, value_name = "PATTERN", group = "what")]
    include: Option<String>,
    /// Join this consumer group and resume from its committed offsets
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Start at the earliest offset, unless the group has a committed offset
    #[arg(long)]
    from_beginning: bool,
    /// Consume only this partition
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["group", "include"])]
    partition: Option<i32>,
    /// Start offset in the partition: earliest, latest or a number [default: latest]
    #[arg(
        long,
        value_name = "OFFSET",
        requires = "partition",
        conflicts_with = "from_beginning"
    )]
    offset: Option<String>,
    /// Exit after this many records
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Exit if no record arrives within this many milliseconds
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    /// Set to read_committed to skip records of open and aborted transactions [default:
    /// read_uncommitted]
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// Record formatter: Default or, for internal topics, Offsets, GroupMetadata, ConsumerGroup or
    /// TransactionLog. Kafka's class names are accepted too
    #[arg(long, value_name = "CLASS", default_value = "Default")]
    formatter: String,
    /// Formatter property, such as print.key=true, print.timestamp=true or key.separator=:
    /// (repeatable)
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// Properties file with formatter properties
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Key deserializer: String, Short, Integer, Long, Float or Double
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// Value deserializer: String, Short, Integer, Long, Float or Double
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Keep polling after an error instead of exiting
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena consume`.
pub(super) fn run(arguments: &ConsumeArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let formatter = arguments.formatter(session)?;
        // With --partition, no group's offsets are changed, even if the config file sets
        // `group.id`.
        let has_group = arguments.group.is_some()
            || session.has_setting("group.id") && arguments.partition.is_none();
        let consumer = session.client.consumer(&arguments.settings(has_group))?;
        arguments.begin(session, &consumer, has_group).await?;
        let mut count = 0;
        let result = arguments.print(&consumer, &formatter, &mut count).await;
        // Closing commits the printed records. After a closed pipe or an error, records may be
        // unread, so do not commit.
        match &result {
            Ok(true) => consumer.close().await?,
            Err(stopped) if stopped.is_stop() => consumer.close().await?,
            _ => drop(consumer),
        }
        session.note(&format!("Processed a total of {count} messages"));
        result.map(drop)
    })
}

impl ConsumeArguments {
    fn formatter(&self, session: &Session) -> Result<Formatter, String> {
        let file = self.formatter_config.as_deref();
        let mut formatter = Formatter::new(&properties_of(file, &self.formatter_property)?)?;
        for (key, class) in [
            ("key.deserializer", &self.key_deserializer),
            ("value.deserializer", &self.value_deserializer),
        ] {
            if let Some(class) = class {
                formatter.set(key, class)?;
            }
        }
        formatter.emulate(&self.formatter)?;
        formatter.is_terminal = std::io::stdout().is_terminal();
        formatter.is_json = session.is_json();
        Ok(formatter)
    }

    /// Returns the consumer settings that the options imply. Other keys come from
    /// `--command-config`.
    fn settings(&self, has_group: bool) -> Vec<(&'static str, &str)> {
        let end = self
            .offset
            .as_deref()
            .filter(|offset| matches!(*offset, "earliest" | "latest"));
        // A group commits everything that a poll returned, so poll one record at a time to avoid
        // exceeding --max-messages.
        let counts = has_group && self.max_messages.is_some();
        let settings = [
            (
                "auto.offset.reset",
                end.or(self.from_beginning.then_some("earliest")),
            ),
            ("isolation.level", self.isolation_level.as_deref()),
            (
                "group.id",
                if has_group {
                    self.group.as_deref()
                } else {
                    Some("")
                },
            ),
            ("enable.auto.commit", (!has_group).then_some("false")),
            ("max.poll.records", counts.then_some("1")),
        ];
        settings
            .into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }

    /// Subscribes with a group, or assigns the partitions manually without one.
    async fn begin(&self, session: &Session, consumer: &Consumer, has_group: bool) -> Done {
        if has_group {
            match (&self.topic, &self.include) {
                (Some(topic), _) => consumer.subscribe([topic]).await?,
                (_, pattern) => {
                    let pattern = pattern.as_deref().unwrap_or_default();
                    consumer.subscribe_pattern(pattern).await?;
                }
            }
            return Ok(());
        }
        let partitions = self.partitions(session).await?;
        let first = partitions.first().cloned();
        consumer.assign(partitions).await?;
        let offset = self.offset.as_deref().unwrap_or("latest");
        if let (Some(tp), false) = (first, matches!(offset, "earliest" | "latest")) {
            let offset = offset
                .parse()
                .ok()
                .filter(|offset| *offset >= 0)
                .ok_or("--offset must be earliest, latest or a non-negative number")?;
            consumer.seek(&tp, Offset(offset)).await?;
        }
        Ok(())
    }

    async fn partitions(&self, session: &Session) -> Result<Vec<TopicPartition>, Failure> {
        let topics = session.admin.list_topics().await?;
        let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
        let chosen = match (&self.topic, &self.include) {
            (Some(topic), _) if names.contains(topic) => vec![topic.clone()],
            (Some(topic), _) => return Err(missing("topic", topic, &names).into()),
            (_, pattern) => select(names, pattern.as_deref().unwrap_or(".*"))?,
        };
        let mut partitions = Vec::new();
        for (name, topic) in session.admin.describe_topics(chosen).await? {
            let numbers = topic?
                .partitions
                .into_iter()
                .map(|info| info.partition)
                .filter(|number| self.partition.is_none_or(|item| item == *number));
            partitions.extend(numbers.map(|number| TopicPartition::new(&*name, number)));
        }
        match (partitions.is_empty(), self.partition) {
            (true, Some(number)) => Err(format!("partition {number} does not exist").into()),
            (true, None) => Err("no topic matches".into()),
            _ => Ok(partitions),
        }
    }

    /// Prints records until a limit is reached. Returns `false` if standard output was closed.
    async fn print(
        &self,
        consumer: &Consumer,
        formatter: &Formatter,
        count: &mut u64,
    ) -> Result<bool, Failure> {
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
        let wait = self.timeout_ms.map_or(POLL, Duration::from_millis);
        let limit = self.max_messages.unwrap_or(u64::MAX);
        while *count < limit {
            let records = tokio::select! {
                biased;
                (_, status) = signals.next() => return Err(Failure::stopped(status)),
                records = consumer.poll(wait) => records,
            };
            let records = match records {
                Ok(records) => records,
                Err(_) if self.skip_message_on_error => continue,
                Err(error) => return Err(error.into()),
            };
            if records.is_empty() && self.timeout_ms.is_some() {
                return Ok(true);
            }
            for record in records {
                if *count == limit {
                    break;
                }
                let written = formatter.write(&record, &mut output);
                if !is_still_open(written)? {
                    return Ok(false);
                }
                *count += 1;
            }
            if !is_still_open(output.flush())? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns whether standard output is still open. A closed pipe (`| head`) is not an error.
fn is_still_open(written: std::io::Result<()>) -> Result<bool, String> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("cannot write to standard output: {error}")),
    }
}
