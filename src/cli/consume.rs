//! `milena consume`, the equivalent of `kafka-console-consumer.sh`: prints records to standard
//! output.
//!
//! Without a group it assigns all partitions manually and commits nothing. With a group, it never
//! commits a record that it has not printed.

mod bounds;
mod decoding;
mod format;
mod reader;
mod search;
mod start;
mod template;
mod topics;
mod watchdog;

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use self::decoding::{Decoding, Need};
pub(super) use self::format::Formatter;
use self::reader::Reader;
use self::search::SearchArguments;
use self::start::Position;
use self::topics::Selected;
pub(super) use self::topics::require_topic;
use super::session::{self, Done, Failure, Format, Session, SessionArguments};
use super::signals::{interruptible, unless_interrupted};
use crate::client_properties::properties_of;
use crate::kafka_scripts::is_running_as_script;
use crate::registry::RegistryArguments;
use crate::typed_values;
use milena_client::Consumer;
use milena_toolkit::export::{self, Exporter, Fields};
use milena_wire::model::{Offset, Timestamp, TopicPartition};

/// How long a command that has failed tries to leave its group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const AUTO_CREATE: &str = "allow.auto.create.topics";

/// The arguments of `milena consume`.
#[derive(Debug, Args)]
#[command(mut_arg("output", |option| option.hide_possible_values(true).help(
    "Output format: text, json with the stored keys and values, decoded-json with JSON and decoded values as objects, or csv for spreadsheets"
)))]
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
    /// Start at a time: an age such as 15m, 2h or 7d, a time such as 2026-01-31T12:00 (UTC
    /// unless it has an offset), or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = typed_values::time, conflicts_with_all = ["group", "from_beginning", "offset"])]
    since: Option<Timestamp>,
    /// Print the newest COUNT records and exit
    // These abbreviations would be ambiguous because of --latest.
    #[arg(long, aliases = ["l", "la"], value_name = "COUNT", conflicts_with_all = ["group", "from_beginning", "offset", "since"])]
    last: Option<usize>,
    /// Exit at the current end of the partitions. Without another start, implies --from-beginning
    // These abbreviations would be ambiguous because of --until.
    #[arg(short = 'e', long, aliases = ["u", "un", "unt", "unti"])]
    until_end: bool,
    /// Like --until-end, but stop before the first record from this time on. See --since for its forms
    #[arg(long, value_name = "TIME", value_parser = typed_values::time)]
    #[allow(
        clippy::option_option,
        reason = "without a time, it abbreviates --until-end"
    )]
    until: Option<Option<Timestamp>>,
    /// Exit after this many records
    #[arg(short = 'n', short_alias = 'c', long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Exit if no record arrives within this many milliseconds
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<u64>)]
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
    #[command(flatten)]
    search: SearchArguments,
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
        fields: Option<Fields>,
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
        let exporter = exporter(session.format(), fields);
        let has_layout =
            self.format.is_some() || !properties.is_empty() || self.formatter != "Default";
        if exporter.is_some() && has_layout {
            return Err("--format, -K and formatters do not apply with --fields, --output csv or --output decoded-json".to_owned());
        }
        let is_search = is_search || exporter.is_some();
        formatter.exporter = exporter.map(RefCell::new);
        formatter
            .needs_mark
            .set(session.format() == Format::Csv && is_output_new_file());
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

fn exporter(format: Format, fields: Option<Fields>) -> Option<Exporter> {
    let format = match format {
        Format::Text | Format::Json if fields.is_none() => return None,
        Format::Text => export::Format::Text,
        Format::Json | Format::DecodedJson => export::Format::Json,
        Format::Csv => export::Format::Csv,
    };
    Some(Exporter::new(format, fields))
}

/// Whether standard output is an empty file, which a spreadsheet will probably open.
fn is_output_new_file() -> bool {
    rustix::fs::fstat(std::io::stdout()).is_ok_and(|status| {
        rustix::fs::FileType::from_raw_mode(status.st_mode).is_file() && status.st_size == 0
    })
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
        let search = arguments.search.start()?;
        let fields = arguments.search.fields()?;
        let formatter =
            arguments
                .formatting
                .formatter(session, arguments.search.has_filter(), fields)?;
        // With an explicit start, end or filter, no group's offsets are changed, even if the config file
        // sets `group.id`.
        let until = arguments.until.flatten();
        if until.is_some() && (arguments.group.is_some() || arguments.last.is_some()) {
            return Err("--until TIME cannot be combined with --group or --last".into());
        }
        let has_range = arguments.search.is_selective()
            || arguments.partition.is_some()
            || arguments.position.is_some()
            || arguments.since.or(until).is_some()
            || arguments.last.is_some();
        let has_group = arguments.group.is_some() || session.has_setting("group.id") && !has_range;
        let Selected { topics, are_new } =
            interruptible(arguments.topics(session, has_group)).await??;
        if !has_group && !are_new {
            arguments.explain_start(session);
        }
        let mut settings = arguments.settings(has_group);
        let defaults = arguments.defaults(are_new);
        settings.extend(defaults.filter(|(key, _)| !session.has_setting(key)));
        let consumer = session.client.consumer(&settings)?;
        let reader = Reader {
            arguments,
            consumer: &consumer,
            formatter: &formatter,
            has_group,
            topics: &topics,
            search: &search,
            is_printing: Cell::new(false),
            count: Cell::new(0),
            next_corrupt: Cell::new(None),
        };
        let mut result = reader.print(session).await;
        search.explain(session, formatter.notes());
        if !arguments.search.count {
            let mut output = std::io::stdout().lock();
            let flushed = is_still_open(formatter.flush(&mut output).and_then(|()| output.flush()));
            result = result.and_then(|is_open| Ok(flushed? && is_open));
        }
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
        if !arguments.search.count {
            session.note(&format!("Processed a total of {count} messages"));
        } else if result.is_ok() {
            session.print_result(&count.to_string(), &serde_json::json!({ "count": count }));
        }
        result.map(drop)
    })
}

impl ConsumeArguments {
    /// Tells a user at a terminal why the existing records will not appear.
    fn explain_start(&self, session: &Session) {
        let has_start = self.from_beginning
            || self.has_end()
            || self.offset.is_some()
            || self.position.is_some()
            || self.since.is_some()
            || session.has_setting("auto.offset.reset");
        if !has_start && std::io::stderr().is_terminal() && !is_running_as_script() {
            session.note("note: waiting for new records; for those that exist, add --from-beginning or --until-end");
        }
    }

    /// Returns the consumer settings that apply unless the user has set them.
    fn defaults(&self, are_topics_new: bool) -> impl Iterator<Item = (&'static str, &str)> {
        // Each corrupt offset takes a fetch, which waits for the previous one.
        let wait = if self.has_end() { "1" } else { "20" };
        let has_isolation = self.isolation_level.is_some();
        let defaults = [
            // All records of a topic that is created later are new.
            (are_topics_new, "auto.offset.reset", "earliest"),
            (self.skip_message_on_error, "fetch.max.wait.ms", wait),
            (
                self.search.latest && !has_isolation,
                "isolation.level",
                "read_committed",
            ),
            (true, AUTO_CREATE, "false"),
        ];
        defaults
            .into_iter()
            .filter_map(|(applies, key, value)| applies.then_some((key, value)))
    }

    /// Returns whether the command ends at offsets that it looks up at its start.
    fn has_end(&self) -> bool {
        self.until_end
            || self.until.is_some()
            || self.last.is_some()
            || self.search.count
            || self.search.latest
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

/// Returns whether standard output is still open. A closed pipe (`| head`) is not an error.
pub(super) fn is_still_open(written: std::io::Result<()>) -> Result<bool, String> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!("cannot write to standard output: {error}")),
    }
}
