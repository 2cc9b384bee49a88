//! `milena consume`: records become lines of standard output, as with `kafka-console-consumer`.
//!
//! [`format`] makes the lines. Without a group it reads all partitions by itself and leaves nothing behind.
//! Invariant: a group has committed no record that was not printed.

mod format;

use std::io::{BufWriter, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use self::format::Formatter;
use super::selection::{missing, select};
use super::session::{self, Done, Failure, Session, SessionArguments, properties_of};
use super::stops::Stops;
use milena_client::Consumer;
use milena_wire::model::{Offset, TopicPartition};

/// How long a poll waits where nobody says otherwise; then there is another.
const POLL: Duration = Duration::from_secs(60);

/// What is read, and how it is printed.
#[derive(Debug, Args)]
pub(super) struct ConsumeArguments {
    /// The topic
    #[arg(
        long,
        value_name = "NAME",
        group = "what",
        required_unless_present = "include"
    )]
    topic: Option<String>,
    /// All topics that fit a pattern
    #[arg(long, value_name = "PATTERN", group = "what")]
    include: Option<String>,
    /// Read as a member of this group, from where it was
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Begin with the first record that is there, where a group was not yet
    #[arg(long)]
    from_beginning: bool,
    /// One partition
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["group", "include"])]
    partition: Option<i32>,
    /// Where to begin in it: earliest, latest, or an offset
    #[arg(
        long,
        value_name = "OFFSET",
        requires = "partition",
        conflicts_with = "from_beginning"
    )]
    offset: Option<String>,
    /// End after so many records
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// End when none came for so long
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    /// read_committed leaves out what open and aborted transactions wrote
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// For the brokers' own topics: Offsets, GroupMetadata, ConsumerGroup or TransactionLog, or Kafka's class for it
    #[arg(long, value_name = "CLASS", default_value = "Default")]
    formatter: String,
    /// What is printed: print.key=true, print.timestamp=true, print.partition=true, key.separator=:
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// A file with such properties
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// What keys are: String, Integer, Long, ...
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// What values are
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    /// Go on behind a record that cannot be read
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs the command.
pub(super) fn run(arguments: &ConsumeArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let formatter = arguments.formatter(session)?;
        // Who looks into one partition moves the offsets of no group, whatever his file says.
        let has_group = arguments.group.is_some()
            || session.has_setting("group.id") && arguments.partition.is_none();
        let consumer = session.client.consumer(&arguments.settings(has_group))?;
        arguments.begin(session, &consumer, has_group).await?;
        let mut count = 0;
        let told = arguments.print(&consumer, &formatter, &mut count).await;
        // A group goes on behind what was printed; what nobody could read is not committed.
        match &told {
            Ok(true) => consumer.close().await?,
            Err(stopped) if stopped.is_stop() => consumer.close().await?,
            _ => drop(consumer),
        }
        session.note(&format!("Processed a total of {count} messages"));
        told.map(drop)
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
        formatter.imitate(&self.formatter)?;
        formatter.is_terminal = std::io::stdout().is_terminal();
        formatter.is_json = session.is_json();
        Ok(formatter)
    }

    /// What no option says is left to `--command-config`.
    fn settings(&self, has_group: bool) -> Vec<(&'static str, &str)> {
        let end = self
            .offset
            .as_deref()
            .filter(|offset| matches!(*offset, "earliest" | "latest"));
        // A group commits what a poll gave, and more than is wanted must not be among it.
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
        let set = settings.into_iter();
        set.filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Chooses the partitions, or has the group do it.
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
        if let (Some(at), false) = (first, matches!(offset, "earliest" | "latest")) {
            let offset = offset.parse().ok().filter(|offset| *offset >= 0);
            let offset = offset.ok_or("--offset is earliest, latest, or a number")?;
            consumer.seek(&at, Offset(offset)).await?;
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
            let numbers = topic?.partitions.into_iter().map(|info| info.partition);
            let numbers = numbers.filter(|number| self.partition.is_none_or(|one| one == *number));
            partitions.extend(numbers.map(|number| TopicPartition::new(&*name, number)));
        }
        match (partitions.is_empty(), self.partition) {
            (true, Some(number)) => Err(format!("there is no partition {number}").into()),
            (true, None) => Err("there is no such topic".into()),
            _ => Ok(partitions),
        }
    }

    /// Prints what comes until that is enough; whether somebody read all of it.
    async fn print(
        &self,
        consumer: &Consumer,
        formatter: &Formatter,
        count: &mut u64,
    ) -> Result<bool, Failure> {
        let mut stops = Stops::listen().map_err(|error| format!("signals: {error}"))?;
        let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
        let wait = self.timeout_ms.map_or(POLL, Duration::from_millis);
        let enough = self.max_messages.unwrap_or(u64::MAX);
        while *count < enough {
            let records = tokio::select! {
                biased;
                (_, status) = stops.next() => return Err(Failure::stopped(status)),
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
                if *count == enough {
                    break;
                }
                let written = formatter.write(&record, &mut output);
                if !goes_on(written)? {
                    return Ok(false);
                }
                *count += 1;
            }
            if !goes_on(output.flush())? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether somebody still reads; a reader that went away (`| head`) is no mistake.
fn goes_on(written: std::io::Result<()>) -> Result<bool, String> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("standard output cannot be written: {error}")),
    }
}
