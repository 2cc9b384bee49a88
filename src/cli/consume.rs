//! `milena consume`, the equivalent of `kafka-console-consumer.sh`: prints records to standard
//! output.
//!
//! Without a group it assigns all partitions manually and commits nothing. With a group, it never
//! commits a record that it has not printed.

mod bounds;
mod format;
mod template;

use std::io::{BufWriter, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use self::bounds::{END_CHECK_INTERVAL, Ends};
pub(super) use self::format::Formatter;
use super::selection::{missing, select};
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::StopSignals;
use crate::client_properties::properties_of;
use milena_client::{ClientError, Consumer};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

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
    #[arg(long, value_name = "OFFSET", conflicts_with = "from_beginning")]
    offset: Option<String>,
    /// Start at a time: an age such as 15m, 2h or 7d, a time such as 2026-01-31T12:00:00 (UTC
    /// unless it has an offset), or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = bounds::parse_since, conflicts_with_all = ["group", "from_beginning", "offset"])]
    since: Option<Timestamp>,
    /// Print the newest COUNT records and exit
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["group", "from_beginning", "offset", "since"])]
    last: Option<usize>,
    /// Exit at the current end of the partitions. Without another start, implies --from-beginning
    #[arg(long)]
    until_end: bool,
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
    #[command(flatten)]
    formatting: FormatterArguments,
    /// Skip corrupt records and keep polling after other errors, instead of exiting
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// The options that select how records are printed.
#[derive(Debug, Args)]
pub(super) struct FormatterArguments {
    /// Print each record with a format string, such as '%o %k %s\n': %t topic, %p partition, %o
    /// offset, %k key, %s value, %K and %S their lengths, %h headers, %T timestamp, %d date
    #[arg(long, value_name = "FORMAT", conflicts_with = "formatter")]
    format: Option<String>,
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
}

impl FormatterArguments {
    pub(super) fn formatter(&self, session: &Session) -> Result<Formatter, String> {
        let file = self.formatter_config.as_deref();
        let properties = properties_of(file, &self.formatter_property)?;
        let decodes = self.key_deserializer.is_some() || self.value_deserializer.is_some();
        if session.is_json() && (decodes || !properties.is_empty()) {
            return Err(
                "formatter properties and deserializers do not apply to --output json".to_owned(),
            );
        }
        if self.format.is_some()
            && let Some((key, _)) = properties.iter().find(|(key, _)| key.starts_with("print."))
        {
            return Err(format!(
                "{key} does not apply with --format, which selects the fields"
            ));
        }
        let mut formatter = Formatter::new(&properties)?;
        for (key, class) in [
            ("key.deserializer", &self.key_deserializer),
            ("value.deserializer", &self.value_deserializer),
        ] {
            if let Some(class) = class {
                formatter.set(key, class)?;
            }
        }
        formatter.emulate(&self.formatter)?;
        if let Some(format) = &self.format {
            if session.is_json() {
                return Err("--format cannot be combined with --output json".to_owned());
            }
            formatter.set_template(format)?;
        }
        formatter.is_terminal = std::io::stdout().is_terminal();
        formatter.is_json = session.is_json();
        Ok(formatter)
    }
}

/// Runs `milena consume`.
pub(super) fn run(arguments: &ConsumeArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let formatter = arguments.formatting.formatter(session)?;
        // With an explicit start, no group's offsets are changed, even if the config file sets
        // `group.id`.
        let has_start =
            arguments.partition.is_some() || arguments.since.is_some() || arguments.last.is_some();
        let has_group = arguments.group.is_some() || session.has_setting("group.id") && !has_start;
        let consumer = session.client.consumer(&arguments.settings(has_group))?;
        arguments.begin(session, &consumer, has_group).await?;
        let mut count = 0;
        let reader = Reader {
            arguments,
            consumer: &consumer,
            formatter: &formatter,
            has_group,
        };
        let result = reader.print(session, &mut count).await;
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
        let from_beginning = self.from_beginning || self.until_end || self.last.is_some();
        let settings = [
            (
                "auto.offset.reset",
                end.or(from_beginning.then_some("earliest")),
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
        consumer.assign(partitions.clone()).await?;
        if let Some(time) = self.since {
            bounds::seek_to_time(consumer, &partitions, time).await?;
        }
        let offset = self.offset.as_deref().unwrap_or("latest");
        if let (Some(tp), false) = (first, matches!(offset, "earliest" | "latest")) {
            let mut offset: i64 = offset
                .parse()
                .ok()
                .filter(|offset| *offset >= 0)
                .ok_or("--offset must be earliest, latest or a non-negative number")?;
            if self.until_end {
                // An offset past the end would be reset to the beginning.
                let ends = consumer.end_offsets(&partitions).await?;
                offset = ends.get(&tp).map_or(offset, |end| offset.min(end.0));
            }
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
}

/// Polls a consumer and prints its records.
struct Reader<'a> {
    arguments: &'a ConsumeArguments,
    consumer: &'a Consumer,
    formatter: &'a Formatter,
    has_group: bool,
}

impl Reader<'_> {
    /// Prints records until a limit is reached or a signal arrives. Returns `false` if standard
    /// output was closed.
    async fn print(&self, session: &Session, count: &mut u64) -> Result<bool, Failure> {
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        tokio::select! {
            biased;
            (_, status) = signals.next() => Err(Failure::stopped(status)),
            result = self.print_all(session, count) => result,
        }
    }

    /// Invariant: there is no `await` between a poll and the printing of its records, so a signal
    /// cannot leave records unprinted that the group then commits.
    async fn print_all(&self, session: &Session, count: &mut u64) -> Result<bool, Failure> {
        let arguments = self.arguments;
        if let Some(last) = arguments.last {
            return self.write(&bounds::last_records(self.consumer, last).await?, count);
        }
        let mut ends = None;
        let timeout = arguments.timeout_ms.map(Duration::from_millis);
        let mut wait = timeout.unwrap_or(POLL);
        if arguments.until_end {
            let partitions = arguments.partitions(session).await?;
            ends = Some(Ends(self.consumer.end_offsets(&partitions).await?));
            wait = wait.min(END_CHECK_INTERVAL);
        }
        let mut idle = Duration::ZERO;
        while *count < arguments.max_messages.unwrap_or(u64::MAX) {
            let mut records = match self.consumer.poll(wait).await {
                Ok(records) => records,
                Err(error) if arguments.skip_message_on_error => {
                    self.skip(&error).await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            idle = if records.is_empty() {
                idle + wait
            } else {
                Duration::ZERO
            };
            let is_timed_out = records.is_empty() && timeout.is_some_and(|timeout| idle >= timeout);
            let may_be_at_end = ends
                .as_ref()
                .is_some_and(|ends| ends.may_be_reached(&records));
            if let Some(ends) = ends.as_ref().filter(|_| !self.has_group) {
                records.retain(|record| ends.admit(record));
            }
            if !self.write(&records, count)? {
                return Ok(false);
            }
            let is_at_end = match &mut ends {
                Some(ends) => may_be_at_end && ends.are_reached(self.consumer).await?,
                None => false,
            };
            if is_at_end || is_timed_out {
                break;
            }
        }
        Ok(true)
    }

    /// Writes records up to `--max-messages`. Returns `false` if standard output was closed.
    fn write(&self, records: &[ConsumerRecord], count: &mut u64) -> Result<bool, Failure> {
        let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
        for record in records {
            if Some(*count) == self.arguments.max_messages {
                break;
            }
            if !is_still_open(self.formatter.write(record, &mut output))? {
                return Ok(false);
            }
            *count += 1;
        }
        Ok(is_still_open(output.flush())?)
    }

    /// Reports an error. If it names a partition with a corrupt record, moves past that offset.
    async fn skip(&self, error: &ClientError) -> Done {
        super::warn(&error.to_string());
        let ClientError::Refused {
            code: ErrorCode::CorruptMessage,
            message: Some(message),
        } = error
        else {
            return Ok(());
        };
        for partition in self.consumer.assignment().await? {
            if message.starts_with(&format!("{partition}: ")) {
                let position = self.consumer.position(&partition).await?;
                self.consumer
                    .seek(&partition, Offset(position.0 + 1))
                    .await?;
            }
        }
        Ok(())
    }
}

/// Returns whether standard output is still open. A closed pipe (`| head`) is not an error.
pub(super) fn is_still_open(written: std::io::Result<()>) -> Result<bool, String> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("cannot write to standard output: {error}")),
    }
}
