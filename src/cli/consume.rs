//! `milena consume`, the equivalent of `kafka-console-consumer.sh`: prints records to standard
//! output.
//!
//! Without a group it assigns all partitions manually and commits nothing. With a group, it never
//! commits a record that it has not printed.

mod bounds;
mod decoding;
mod format;
mod start;
mod template;
mod topics;
mod watchdog;

use std::cell::Cell;
use std::io::{BufWriter, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use self::bounds::{END_CHECK_INTERVAL, Ends};
use self::decoding::{Decoding, Need};
pub(super) use self::format::Formatter;
use self::start::Position;
use self::topics::Selected;
pub(super) use self::topics::require_topic;
use self::watchdog::{Interruption, Watchdog, partitions_of};
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::{StopSignals, interruptible, unless_interrupted};
use crate::client_properties::properties_of;
use crate::registry::RegistryArguments;
use milena_client::{ClientError, Consumer, TopicDescription};
use milena_console::ContentFilter;
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

/// The poll timeout without `--timeout-ms`. The command polls again when it expires.
const POLL: Duration = Duration::from_secs(60);
/// How long a command that has failed tries to leave its group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const AUTO_CREATE: &str = "allow.auto.create.topics";

/// The arguments of `milena consume`.
#[derive(Debug, Args)]
pub(super) struct ConsumeArguments {
    /// Topic to consume
    #[arg(
        short,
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
    #[arg(short, long, value_name = "ID")]
    group: Option<String>,
    /// Start at the earliest offset, unless the group has a committed offset
    #[arg(long)]
    from_beginning: bool,
    /// Consume only this partition
    #[arg(short, long, value_name = "NUMBER", conflicts_with_all = ["group", "include"])]
    partition: Option<i32>,
    /// Start offset in the partition: earliest, latest or a number [default: latest]
    #[arg(long, value_name = "OFFSET", conflicts_with = "from_beginning")]
    offset: Option<String>,
    /// Start in each partition, as in kcat and rpk: beginning, end, OFFSET, -COUNT before the end,
    /// or s@TIME. e@TIME and :end also set where to stop
    #[arg(short = 'o', value_name = "START", allow_hyphen_values = true, conflicts_with_all = ["offset", "since", "last", "from_beginning"])]
    start: Vec<String>,
    #[arg(skip)]
    position: Option<Position>,
    /// Start at a time: an age such as 15m, 2h or 7d, a time such as 2026-01-31T12:00:00 (UTC
    /// unless it has an offset), or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = bounds::parse_since, conflicts_with_all = ["group", "from_beginning", "offset"])]
    since: Option<Timestamp>,
    /// Print the newest COUNT records and exit
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["group", "from_beginning", "offset", "since"])]
    last: Option<usize>,
    /// Exit at the current end of the partitions. Without another start, implies --from-beginning
    // These abbreviations would be ambiguous because of --until.
    #[arg(short = 'e', long, aliases = ["u", "un", "unt", "unti"])]
    until_end: bool,
    /// Like --until-end, but stop before the first record from this time on. See --since for its forms
    #[arg(long, value_name = "TIME", value_parser = bounds::parse_since)]
    #[allow(
        clippy::option_option,
        reason = "without a time, it abbreviates --until-end"
    )]
    until: Option<Option<Timestamp>>,
    /// Exit after this many records
    #[arg(short = 'n', short_alias = 'c', long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Exit if no record arrives within this many milliseconds
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    /// Set to read_committed to skip records of open and aborted transactions [default:
    /// read_uncommitted]
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// Print only the records with this text in their decoded key or value, or in a header, in any case
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["group", "last"])]
    search: Option<String>,
    /// Print only the records whose JSON or decoded value meets a condition, such as 'user.id = 42'.
    /// The operators are = != < <= > >=, and ~ to find text
    #[arg(long = "where", value_name = "CONDITION", conflicts_with_all = ["group", "last"])]
    condition: Option<String>,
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
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "formatter")]
    format: Option<String>,
    /// Print the key and this separator before each value, as in kcat
    #[arg(short = 'K', value_name = "SEPARATOR", conflicts_with = "format")]
    key_separator: Option<String>,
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
    /// Print Avro, Protobuf and JSON Schema records as JSON. This is the default on a terminal, and
    /// with --registry. With --output json, it adds the fields decodedKey and decodedValue
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    registry: RegistryArguments,
}

impl FormatterArguments {
    pub(super) fn formatter(
        &self,
        session: &Session,
        is_search: bool,
    ) -> Result<Formatter, String> {
        let file = self.formatter_config.as_deref();
        let mut given = Vec::new();
        if let Some(separator) = &self.key_separator {
            given.extend(["print.key=true", "null.literal="].map(str::to_owned));
            given.push(format!("key.separator={separator}"));
        }
        given.extend_from_slice(&self.formatter_property);
        let properties = properties_of(file, &given)?;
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
            if format == "json" {
                return Err(
                    "--format takes a format string; for JSON, use --output json".to_owned(),
                );
            }
            if session.is_json() {
                return Err("--format cannot be combined with --output json".to_owned());
            }
            formatter.set_template(format)?;
        }
        formatter.is_terminal = std::io::stdout().is_terminal();
        formatter.is_json = session.is_json();
        let registry = self.registry.connect(session)?;
        let need = if self.decode || self.registry.has_url() {
            Some(Need::Required)
        } else if is_search {
            Some(Need::UnlessAbsent)
        } else {
            formatter.is_terminal.then_some(Need::Optional)
        };
        formatter.decoding = need.map(|need| Decoding::new(registry, need));
        Ok(formatter)
    }
}

/// Runs `milena consume`.
pub(super) fn run(mut arguments: ConsumeArguments) -> ExitCode {
    match arguments.apply_starts() {
        Ok(position) => consume(&ConsumeArguments {
            position,
            ..arguments
        }),
        Err(message) => super::fail(&message),
    }
}

fn consume(arguments: &ConsumeArguments) -> ExitCode {
    session::run_consumer(&arguments.session, arguments.timeout_ms, async |session| {
        let filter = arguments.filter()?;
        let formatter = arguments.formatting.formatter(session, filter.is_some())?;
        // With an explicit start, end or filter, no group's offsets are changed, even if the config file
        // sets `group.id`.
        let until = arguments.until.flatten();
        if until.is_some() && (arguments.group.is_some() || arguments.last.is_some()) {
            return Err("--until TIME cannot be combined with --group or --last".into());
        }
        let has_range = filter.is_some()
            || arguments.partition.is_some()
            || arguments.position.is_some()
            || arguments.since.or(until).is_some()
            || arguments.last.is_some();
        let has_group = arguments.group.is_some() || session.has_setting("group.id") && !has_range;
        let Selected { topics, are_new } =
            interruptible(arguments.topics(session, has_group)).await??;
        let mut settings = arguments.settings(has_group);
        // All records of a topic that is created later are new.
        let earliest = are_new.then_some(("auto.offset.reset", "earliest"));
        // Each corrupt offset takes a fetch, which waits for the previous one.
        let wait = (
            "fetch.max.wait.ms",
            if arguments.has_end() { "1" } else { "20" },
        );
        let wait = arguments.skip_message_on_error.then_some(wait);
        let defaults = [earliest, wait, Some((AUTO_CREATE, "false"))]
            .into_iter()
            .flatten();
        settings.extend(defaults.filter(|(key, _)| !session.has_setting(key)));
        let consumer = session.client.consumer(&settings)?;
        let reader = Reader {
            arguments,
            consumer: &consumer,
            formatter: &formatter,
            has_group,
            topics: &topics,
            filter,
            is_printing: Cell::new(false),
            count: Cell::new(0),
            next_corrupt: Cell::new(None),
        };
        let result = reader.print(session).await;
        // Closing commits the printed records. After a closed pipe or an error, those of the last
        // poll may be unread.
        if result
            .as_ref()
            .map_or_else(Failure::is_stop, |is_open| *is_open)
            && !reader.is_printing.get()
        {
            unless_interrupted(consumer.close()).await??;
        } else {
            drop(tokio::time::timeout(LEAVE_TIMEOUT, consumer.abandon()).await);
        }
        let count = reader.count.get();
        session.note(&format!("Processed a total of {count} messages"));
        result.map(drop)
    })
}

impl ConsumeArguments {
    fn filter(&self) -> Result<Option<ContentFilter>, String> {
        match (self.search.as_deref(), self.condition.as_deref()) {
            (None, None) => Ok(None),
            (text, field) => {
                ContentFilter::new(text.unwrap_or_default(), "", field.unwrap_or_default())
                    .map(Some)
            }
        }
    }

    /// Returns whether the command ends at offsets that it looks up at its start.
    fn has_end(&self) -> bool {
        self.until_end || self.until.is_some() || self.last.is_some()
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
        let from_beginning = self.from_beginning || self.has_end();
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
    async fn begin(
        &self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
        has_group: bool,
    ) -> Done {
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
        let first = partitions.first().cloned();
        consumer.assign(partitions.to_vec()).await?;
        if let Some(position) = self.position {
            position.seek(consumer, partitions).await?;
        }
        if self.since.is_some() {
            for (partition, offset) in bounds::offsets_at(consumer, partitions, self.since).await? {
                consumer.seek(&partition, offset).await?;
            }
        }
        let offset = self.offset.as_deref().unwrap_or("latest");
        if let (Some(tp), false) = (first, matches!(offset, "earliest" | "latest")) {
            let mut offset: i64 = offset
                .parse()
                .ok()
                .filter(|offset| *offset >= 0)
                .ok_or("--offset must be earliest, latest or a non-negative number")?;
            if self.has_end() {
                // An offset past the end would be reset to the beginning.
                let ends = consumer.end_offsets(partitions).await?;
                offset = ends.get(&tp).map_or(offset, |end| offset.min(end.0));
            }
            consumer.seek(&tp, Offset(offset)).await?;
        }
        Ok(())
    }
}

/// Polls a consumer and prints its records.
struct Reader<'a> {
    arguments: &'a ConsumeArguments,
    consumer: &'a Consumer,
    formatter: &'a Formatter,
    has_group: bool,
    topics: &'a [TopicDescription],
    filter: Option<ContentFilter>,
    /// Whether polled records are still unprinted, which the group must not commit.
    is_printing: Cell<bool>,
    /// The number of printed records.
    count: Cell<u64>,
    /// The position after the last corrupt offset that was skipped.
    next_corrupt: Cell<Option<(TopicPartition, Offset)>>,
}

impl Reader<'_> {
    /// Prints records until a limit is reached or a signal arrives. Returns `false` if standard
    /// output was closed.
    async fn print(&self, session: &Session) -> Result<bool, Failure> {
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let watchdog = Watchdog {
            session,
            consumer: self.consumer,
            topics: self.topics,
            is_bounded: self.arguments.has_end(),
            count: &self.count,
        };
        tokio::select! {
            biased;
            (_, status) = signals.next() => Err(Failure::stopped(status)),
            result = self.print_all() => result,
            interruption = watchdog.run() => match interruption? {
                Interruption::OutputClosed => Ok(false),
                Interruption::NothingAssigned => {
                    session.note("the group has given all partitions to its other members");
                    Ok(true)
                }
            },
        }
    }

    /// Invariant: between a poll and the printing of its records, only [`Reader::write`] waits.
    async fn print_all(&self) -> Result<bool, Failure> {
        let Reader {
            arguments,
            consumer,
            ..
        } = self;
        let partitions = partitions_of(self.topics);
        arguments
            .begin(consumer, &partitions, self.has_group)
            .await?;
        if let Some(last) = arguments.last {
            let poll = async || Ok(self.poll(END_CHECK_INTERVAL).await?.unwrap_or_default());
            return self
                .write(&bounds::last_records(consumer, last, poll).await?)
                .await;
        }
        let mut ends = None;
        let timeout = arguments.timeout_ms.map(Duration::from_millis);
        let mut wait = timeout.unwrap_or(POLL);
        if arguments.has_end() {
            let until = arguments.until.flatten();
            ends = Some(Ends(
                bounds::offsets_at(consumer, &partitions, until).await?,
            ));
            wait = wait.min(END_CHECK_INTERVAL);
        }
        let mut idle = Duration::ZERO;
        while self.count.get() < arguments.max_messages.unwrap_or(u64::MAX) {
            let Some(mut records) = self.poll(wait).await? else {
                idle = Duration::ZERO;
                continue;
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
            if !self.write(&records).await? {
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

    /// Returns `None` after an error that is skipped.
    async fn poll(&self, wait: Duration) -> Result<Option<Vec<ConsumerRecord>>, ClientError> {
        match self.consumer.poll(wait).await {
            Err(error) if self.arguments.skip_message_on_error => {
                self.skip(&error).await.map(|()| None)
            }
            records => records.map(Some),
        }
    }

    /// Writes records up to `--max-messages`. Returns `false` if standard output was closed.
    async fn write(&self, records: &[ConsumerRecord]) -> Result<bool, Failure> {
        self.is_printing.set(true);
        let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
        for record in records {
            if Some(self.count.get()) == self.arguments.max_messages {
                break;
            }
            let readable = self.formatter.decode(record, self.filter.is_some()).await?;
            if self
                .filter
                .as_ref()
                .is_some_and(|it| !it.matches(record, Part::BOTH.map(|part| readable.bytes(part))))
            {
                continue;
            }
            if !is_still_open(self.formatter.write(&readable, None, &mut output))? {
                return Ok(false);
            }
            self.count.set(self.count.get() + 1);
        }
        self.is_printing.set(false);
        Ok(is_still_open(output.flush())?)
    }

    /// Reports an error, or moves past a corrupt offset. Adjacent corrupt offsets get one warning.
    async fn skip(&self, error: &ClientError) -> Result<(), ClientError> {
        let ClientError::Refused {
            code: ErrorCode::CorruptMessage,
            message: Some(message),
        } = error
        else {
            super::warn(&error.to_string());
            return Ok(());
        };
        let assigned = self.consumer.assignment().await?.into_iter();
        for partition in assigned.filter(|it| message.starts_with(&format!("{it}: "))) {
            let position = self.consumer.position(&partition).await?;
            // An error that was queued before the last seek names an earlier offset.
            if !message.contains(&format!(" offset {position}: ")) {
                continue;
            }
            self.consumer.seek(&partition, position + 1).await?;
            let next = Some((partition.clone(), position + 1));
            if self.next_corrupt.replace(next) != Some((partition.clone(), position)) {
                super::warn(&format!(
                    "{partition}: skipping corrupt records from offset {position}"
                ));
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
