//! `milena produce`, the equivalent of `kafka-console-producer.sh`: sends standard input or a file
//! as records, by default one for each line.
//!
//! [`input`] reads the lines and [`lines`] parses them. Exit status 0 guarantees that every line
//! was stored. Each line that failed is reported by its number.

mod encoding;
mod files;
mod import;
mod input;
mod json_splitter;
mod lines;
mod values;

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use clap::{Args, ValueEnum};

use self::encoding::{Encoders, SchemaArguments};
use self::files::FileArguments;
use self::import::Import;
use self::input::{Framing, Item, Items};
use self::lines::LineReader;
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::StopSignals;
use crate::client_properties::properties_of;
use crate::warn;
use milena_client::record_json::JsonRecord;
use milena_client::{ClientError, ConfigResource, ConfigResourceType, Destination, Producer};
use milena_toolkit::csv::BYTE_ORDER_MARK;
use milena_toolkit::csv::table::Table;
use milena_toolkit::schedule;
use milena_wire::record::ProducerRecord;
use milena_wire::record::schema_id::Part;

/// Ends the message about a line at which the command has stopped.
const REST_NOT_SENT: &str = "This line and those after it were not sent";
const NOTHING_SENT: &str = "Nothing was sent";

/// How the input is divided into records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// Each line is a record
    Lines,
    /// Each row below the header is a record, whose value is a JSON object
    Csv,
    /// Each JSON document is a value: JSON Lines, indented objects, or an array of objects
    #[value(alias = "jsonl")]
    Documents,
    /// Whole records, as from `milena consume --output json` or `kcat -J`, also in an array
    Json,
    /// All of the input is the value of one record
    Whole,
}

impl InputFormat {
    /// Whether the input has values with fields, which the topic's schema must encode.
    fn has_plain_values(self) -> bool {
        matches!(self, InputFormat::Csv | InputFormat::Documents)
    }
}

/// The arguments of `milena produce`.
#[derive(Debug, Args)]
pub(super) struct ProduceArguments {
    /// Topic to produce to; created on first use if the brokers allow it
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// Format of the input [default: lines, or what the extension of the file suggests]
    #[arg(long, value_enum, value_name = "FORMAT")]
    input: Option<InputFormat>,
    /// Key of the records that have none in the input
    // These abbreviations would be ambiguous because of --key-schema.
    #[arg(short, long, aliases = ["k", "ke"], value_name = "KEY")]
    key: Option<String>,
    /// Header to add to each record (repeatable)
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Partition for all records [default: the one that the input names, or else by key as in Java;
    /// for librdkafka's choice, pass -X partitioner=consistent_random]
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Choose partitions by key instead of keeping those in the input
    #[arg(long)]
    ignore_partitions: bool,
    /// With --input json, give the records the current time instead of their timestamps
    // This abbreviation would be ambiguous because of --no-schema.
    #[arg(long, alias = "n")]
    new_timestamps: bool,
    /// Let share groups receive each record only after this time, such as 15m. The topic needs
    /// milena.share.scheduled=true
    #[arg(long, value_name = "DURATION", value_parser = milena_toolkit::time::parse_duration)]
    delay: Option<Duration>,
    /// Take the text before this separator as the key, as in kcat
    #[arg(short = 'K', value_name = "SEPARATOR")]
    key_separator: Option<String>,
    /// Layout of the lines, as in rpk, such as '%k %v\n'
    #[arg(short = 'f', value_name = "FORMAT", conflicts_with = "key_separator")]
    layout: Option<String>,
    /// Line parsing property, such as parse.key=true, key.separator=:, parse.headers=true or
    /// null.marker=NULL (repeatable)
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// Properties file with line parsing properties
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Compression codec: none, gzip, snappy, lz4 or zstd; gzip if given without a value
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// Wait for each record to be acknowledged before sending the next
    #[arg(long)]
    sync: bool,
    #[command(flatten)]
    files: FileArguments,
    #[command(flatten)]
    schemas: SchemaArguments,
    #[command(flatten)]
    tuning: Tuning,
    #[command(flatten)]
    session: SessionArguments,
}

/// The options of Kafka's tool that map to producer properties.
#[derive(Debug, Args)]
#[command(next_help_heading = "Producer options")]
struct Tuning {
    /// Required acknowledgements: all, 1 or 0 (acks)
    #[arg(long, value_name = "ACKS", allow_hyphen_values = true)]
    request_required_acks: Option<String>,
    /// Time to wait for more records before sending a batch (linger.ms)
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    timeout: Option<String>,
    /// Maximum batch size per partition (batch.size)
    #[arg(long, alias = "max-partition-memory-bytes", value_name = "BYTES")]
    batch_size: Option<String>,
    /// Memory for buffering unsent records (buffer.memory)
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<String>,
    /// Maximum wait for metadata or buffer space (max.block.ms)
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    max_block_ms: Option<String>,
    /// Maximum number of retries per batch (retries)
    #[arg(long, value_name = "COUNT")]
    message_send_max_retries: Option<String>,
    /// Delay before a retry (retry.backoff.ms)
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    retry_backoff_ms: Option<String>,
    /// Timeout for each request (request.timeout.ms)
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    request_timeout_ms: Option<String>,
    /// Interval between metadata refreshes (metadata.max.age.ms)
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<String>)]
    metadata_expiry_ms: Option<String>,
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl ProduceArguments {
    /// Returns the reader properties, with those that `-K` and `-f` stand for.
    fn reader_properties(&self) -> Result<Vec<(String, String)>, String> {
        let separator = match self.layout.as_deref().map(|it| it.trim_end_matches("\\n")) {
            None => self.key_separator.as_deref(),
            Some("%v") => None,
            Some(layout) => {
                let between = layout
                    .strip_prefix("%k")
                    .and_then(|it| it.strip_suffix("%v"));
                Some(between.filter(|it| !it.is_empty() && !it.contains('%')).ok_or(
                    "-f supports only '%v\\n' and '%k SEPARATOR %v\\n'; for more fields, use --input json",
                )?)
            }
        };
        let mut given = Vec::new();
        if let Some(separator) = separator {
            given.push("parse.key=true".to_owned());
            given.push(format!("key.separator={separator}"));
            // kcat sends a line without the separator as a value.
            given.push(format!("ignore.error={}", self.key_separator.is_some()));
        }
        given.extend_from_slice(&self.reader_property);
        properties_of(self.reader_config.as_deref(), &given)
    }

    /// A user who may not read the topic's configuration gets a warning instead.
    async fn check_delay(&self, session: &Session) -> Done {
        let Some(delay) = self.delay else {
            return Ok(());
        };
        crate::consume::require_topic(session, &self.topic).await?;
        let topic = ConfigResource::new(ConfigResourceType::Topic, &self.topic);
        let described = session.admin.describe_configs(vec![topic]).await?;
        for config in described.into_values() {
            match config {
                Ok(config) => schedule::check_delay(&config, delay)
                    .map_err(|error| format!("--delay: {error}"))?,
                Err(error) => warn(&format!(
                    "--delay has no effect unless the topic has milena.share.scheduled=true, which cannot be checked: {error}"
                )),
            }
        }
        Ok(())
    }

    fn settings(&self) -> Vec<(&'static str, &str)> {
        let tuning = &self.tuning;
        let keys = [
            ("compression.type", &self.compression_codec),
            ("acks", &tuning.request_required_acks),
            ("linger.ms", &tuning.timeout),
            ("batch.size", &tuning.batch_size),
            ("buffer.memory", &tuning.max_memory_bytes),
            ("max.block.ms", &tuning.max_block_ms),
            ("retries", &tuning.message_send_max_retries),
            ("retry.backoff.ms", &tuning.retry_backoff_ms),
            ("request.timeout.ms", &tuning.request_timeout_ms),
            ("metadata.max.age.ms", &tuning.metadata_expiry_ms),
        ];
        keys.into_iter()
            .filter_map(|(key, value)| Some((key, value.as_deref()?)))
            .collect()
    }
}

/// Runs `milena produce`.
pub(super) fn run(arguments: &ProduceArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let properties = arguments.reader_properties()?;
        let format = arguments.files.format(arguments.input)?;
        let file = arguments.files.open()?;
        if format != InputFormat::Lines && !properties.is_empty() {
            return Err("reader properties apply only to --input lines".into());
        }
        let reader = LineReader::new(&properties)?;
        arguments.check_delay(session).await?;
        let producer = session.client.producer(&arguments.settings())?;
        let encoders = &arguments
            .schemas
            .encoders(session, &arguments.topic, format.has_plain_values())
            .await?;
        let key = arguments
            .key
            .as_ref()
            .map(|key| encoders.encode(Part::Key, key.as_bytes()))
            .transpose()
            .map_err(|error| error.to_string())?;
        let import = Import::new(arguments, session, format, encoders);
        if let Some(index) = arguments.partition
            && !import.has_partition(index).await?
        {
            return Err(format!("topic {} has no partition {index}", arguments.topic).into());
        }
        let sender = LineSender {
            arguments,
            format,
            encoders,
            default_key: key.as_deref(),
            import,
            reader,
            failures: mpsc::channel(),
            has_failed: Arc::default(),
            imported: Cell::new(0),
        };
        sender.run(session, producer, file).await
    })
}

/// Sends lines and collects their failures.
struct LineSender<'a> {
    arguments: &'a ProduceArguments,
    format: InputFormat,
    encoders: &'a Encoders,
    default_key: Option<&'a [u8]>,
    import: Import<'a>,
    reader: LineReader,
    /// The numbers of the lines that failed, with their errors.
    failures: (Failures, mpsc::Receiver<(u64, ClientError)>),
    has_failed: Arc<AtomicBool>,
    imported: Cell<u64>,
}

/// Input that is ready to be sent.
enum Source {
    /// The items that were checked in advance, and the others.
    Items(VecDeque<Items>, tokio::sync::mpsc::Receiver<Items>),
    Table(Table),
}

type Failures = mpsc::Sender<(u64, ClientError)>;

impl LineSender<'_> {
    /// Sends lines until the input ends or a signal arrives, then flushes. A second signal skips
    /// the flush.
    async fn run(self, session: &Session, producer: Producer, file: File) -> Done {
        let source = self
            .open(session, file, producer.max_request_size())
            .await?;
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let sent = tokio::select! {
            biased;
            (_, status) = signals.next() => Err(Failure::stopped(status)),
            sent = self.send_all(&producer, source) => sent,
        };
        // An error from `close` duplicates one of the per-line failures, so it is reported only if
        // there are none.
        let closed = tokio::select! {
            closed = producer.close() => closed,
            (_, status) = signals.next() => {
                session.note("milena: stopped with records in flight; some of the last lines may not be stored");
                return Err(Failure::stopped(status));
            }
        };
        let failed: Vec<_> = self.failures.1.try_iter().collect();
        for (number, error) in &failed {
            session.failed(format!("line {number}"), error);
        }
        if failed.is_empty() {
            closed?;
            if sent.is_ok() && self.format.has_plain_values() {
                session.note(&format!(
                    "Produced a total of {} records",
                    self.imported.get()
                ));
            }
        }
        sent
    }

    /// Starts to read, and checks as much of the input as its format allows.
    async fn open(&self, session: &Session, file: File, limit: usize) -> Result<Source, Failure> {
        let unchecked = |receiver| Source::Items(VecDeque::new(), receiver);
        Ok(match self.format {
            InputFormat::Lines
                if self.encoders.applies_to(Part::Value)
                    && self.reader == LineReader::default() =>
            {
                unchecked(input::read_ahead(file, limit, Framing::Documents))
            }
            InputFormat::Lines => unchecked(input::read_ahead(file, limit, Framing::Lines)),
            InputFormat::Whole => unchecked(input::read_whole(file, limit)),
            InputFormat::Json | InputFormat::Documents => {
                let (checked, receiver) = self.import.open(file, limit).await?;
                Source::Items(checked, receiver)
            }
            InputFormat::Csv => {
                let table = self.arguments.files.read_table(file);
                let table = table.map_err(|error| format!("{error}. {NOTHING_SENT}"))?;
                for note in table.notes(!self.encoders.applies_to(Part::Value)) {
                    session.note(&format!("note: {note}"));
                }
                for row in table.rows() {
                    self.import.row(row, NOTHING_SENT).await?;
                }
                Source::Table(table)
            }
        })
    }

    async fn send_all(&self, producer: &Producer, source: Source) -> Done {
        match source {
            Source::Items(mut checked, mut receiver) => loop {
                let items = match checked.pop_front() {
                    None => receiver.recv().await,
                    items => items,
                };
                let Some(items) = items else {
                    return Ok(());
                };
                for item in items.map_err(|error| format!("{error}. The rest was not sent"))? {
                    self.send(producer, &item).await?;
                }
            },
            Source::Table(table) => {
                for row in table.rows() {
                    let (record, line) = self.import.row(row, REST_NOT_SENT).await?;
                    self.send_imported(producer, &record, line).await?;
                    // This lets a signal through.
                    tokio::task::coop::consume_budget().await;
                }
                Ok(())
            }
        }
    }

    async fn send(&self, producer: &Producer, item: &Item) -> Done {
        let number = item.line;
        if matches!(self.format, InputFormat::Json | InputFormat::Documents) {
            return match self.import.item(item, REST_NOT_SENT).await? {
                Some(record) => self.send_imported(producer, &record, number).await,
                None => Ok(()),
            };
        }
        let start = item
            .bytes
            .strip_prefix(BYTE_ORDER_MARK.as_bytes())
            .unwrap_or(&item.bytes);
        if self.arguments.input.is_none()
            && number == 1
            && matches!(start.trim_ascii(), b"[" | b"{")
        {
            warn(
                "each line is sent as a record; for one record per JSON document, pass --input documents",
            );
        }
        // A blank line is not JSON, and files often end with one.
        if self.format == InputFormat::Lines
            && self.encoders.applies_to(Part::Value)
            && item.bytes.trim_ascii().is_empty()
        {
            return Ok(());
        }
        let line = self.reader.read(&item.bytes);
        let line = line.map_err(|why| format!("line {number}: {why}"))?;
        let encode = |part: Part| {
            let encoded = part
                .select(line.key, line.value)
                .map(|it| self.encoders.encode(part, it));
            encoded
                .transpose()
                .map_err(|why| format!("line {number}: {why}. {REST_NOT_SENT}"))
        };
        let key = encode(Part::Key)?;
        let value = encode(Part::Value)?;
        let mut record = ProducerRecord::new(value.as_deref()).key(key.as_deref());
        for (name, value) in &line.headers {
            record = record.header(name, *value);
        }
        self.send_record(producer, self.arguments.partition, record, number)
            .await
    }

    async fn send_imported(&self, producer: &Producer, record: &JsonRecord, line: u64) -> Done {
        // An import that skipped a record could not be resumed without duplicates.
        if self.has_failed.load(Ordering::Relaxed) {
            return Err(format!("line {line} and those after it were not sent").into());
        }
        self.imported.update(|count| count + 1);
        self.send_record(producer, record.partition, record.record(), line)
            .await
    }

    async fn send_record<'r>(
        &'r self,
        producer: &Producer,
        partition: Option<i32>,
        mut record: ProducerRecord<'r>,
        number: u64,
    ) -> Done {
        let topic = self.arguments.topic.as_str();
        let to: Destination<'_> = partition.map_or(topic.into(), |index| (topic, index).into());
        if record.key.as_bytes().is_none() {
            record = record.key(self.default_key);
        }
        for (name, value) in &self.arguments.header {
            record = record.header(name, value.as_str());
        }
        producer.ready().await?;
        if let Some(delay) = self.arguments.delay {
            record = record.timestamp(schedule::after(crate::typed_values::now(), delay));
        }
        let failures = self.failures.0.clone();
        let has_failed = Arc::clone(&self.has_failed);
        let report = move |stored: Result<_, ClientError>| {
            if let Err(error) = stored {
                has_failed.store(true, Ordering::Relaxed);
                // The receiver is drained after the producer has closed.
                let _ = failures.send((number, error));
            }
        };
        if self.arguments.sync {
            report(producer.send(to, record).await);
        } else {
            producer.send_with(to, record, report);
        }
        Ok(())
    }
}
