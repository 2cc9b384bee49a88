//! `milena produce`, the equivalent of `kafka-console-producer.sh`: sends standard input as
//! records, by default one for each line.
//!
//! [`input`] reads the lines and [`lines`] parses them. Exit status 0 guarantees that every line
//! was stored. Each line that failed is reported by its number.

mod encoding;
pub(super) mod import;
mod input;
mod json_splitter;
mod lines;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use clap::{Args, ValueEnum};

use self::encoding::{Encoders, SchemaArguments};
use self::import::Import;
use self::input::{Framing, Item};
use self::lines::LineReader;
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::StopSignals;
use crate::client_properties::properties_of;
use milena_client::{ClientError, Destination, Producer};
use milena_wire::record::ProducerRecord;
use milena_wire::record::schema_id::Part;

/// Ends the message about a line at which the command has stopped.
const REST_NOT_SENT: &str = "This line and those after it were not sent";

/// How standard input is divided into records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// Each line is a record
    #[default]
    Lines,
    /// JSON objects as from `milena consume --output json` or `kcat -J`, also in an array
    Json,
    /// All of the input is the value of one record
    Whole,
}

/// The arguments of `milena produce`.
#[derive(Debug, Args)]
pub(super) struct ProduceArguments {
    /// Topic to produce to; created on first use if the brokers allow it
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// Format of standard input
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    input: InputFormat,
    /// Key of the records that have none in the input
    // These abbreviations would be ambiguous because of --key-schema.
    #[arg(short, long, aliases = ["k", "ke"], value_name = "KEY")]
    key: Option<String>,
    /// Header to add to each record (repeatable)
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    /// Partition for all records [default: chosen by key]
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// With --input json, choose partitions by key instead of keeping those in the input
    #[arg(long)]
    ignore_partitions: bool,
    /// With --input json, give the records the current time instead of their timestamps
    #[arg(long)]
    new_timestamps: bool,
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
    #[arg(long, value_name = "MS")]
    timeout: Option<String>,
    /// Maximum batch size per partition (batch.size)
    #[arg(long, alias = "max-partition-memory-bytes", value_name = "BYTES")]
    batch_size: Option<String>,
    /// Memory for buffering unsent records (buffer.memory)
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<String>,
    /// Maximum wait for metadata or buffer space (max.block.ms)
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<String>,
    /// Maximum number of retries per batch (retries)
    #[arg(long, value_name = "COUNT")]
    message_send_max_retries: Option<String>,
    /// Delay before a retry (retry.backoff.ms)
    #[arg(long, value_name = "MS")]
    retry_backoff_ms: Option<String>,
    /// Timeout for each request (request.timeout.ms)
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<String>,
    /// Interval between metadata refreshes (metadata.max.age.ms)
    #[arg(long, value_name = "MS")]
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
        if arguments.input != InputFormat::Lines && !properties.is_empty() {
            return Err("reader properties apply only to --input lines".into());
        }
        let reader = LineReader::new(&properties)?;
        let producer = session.client.producer(&arguments.settings())?;
        let encoders = &arguments
            .schemas
            .encoders(session, &arguments.topic)
            .await?;
        let key = arguments
            .key
            .as_ref()
            .map(|it| encoders.encode(Part::Key, it.as_bytes()))
            .transpose()?;
        let import = Import::new(arguments, &session.admin, encoders);
        if let Some(index) = arguments.partition
            && !import.has_partition(index).await?
        {
            return Err(format!("topic {} has no partition {index}", arguments.topic).into());
        }
        let sender = LineSender {
            arguments,
            encoders,
            default_key: key.as_deref(),
            import,
            reader,
            failures: mpsc::channel(),
            has_failed: Arc::default(),
        };
        sender.run(session, producer).await
    })
}

/// Sends lines and collects their failures.
struct LineSender<'a> {
    arguments: &'a ProduceArguments,
    encoders: &'a Encoders,
    default_key: Option<&'a [u8]>,
    import: Import<'a>,
    reader: LineReader,
    /// The numbers of the lines that failed, with their errors.
    failures: (Failures, mpsc::Receiver<(u64, ClientError)>),
    has_failed: Arc<AtomicBool>,
}

type Failures = mpsc::Sender<(u64, ClientError)>;

impl LineSender<'_> {
    /// Sends lines until the input ends or a signal arrives, then flushes. A second signal skips
    /// the flush.
    async fn run(self, session: &Session, producer: Producer) -> Done {
        let limit = producer.max_request_size();
        let (mut checked, mut source) = match self.arguments.input {
            InputFormat::Lines
                if self.encoders.applies_to(Part::Value)
                    && self.reader == LineReader::default() =>
            {
                (
                    VecDeque::new(),
                    input::read_ahead(limit, Framing::Documents),
                )
            }
            InputFormat::Lines => (VecDeque::new(), input::read_ahead(limit, Framing::Lines)),
            InputFormat::Json => self.import.open(limit).await?,
            InputFormat::Whole => (VecDeque::new(), input::read_whole(limit)),
        };
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let mut stopped = None;
        let input_error = loop {
            let next = async {
                let items = match checked.pop_front() {
                    None => source.recv().await,
                    items => items,
                };
                let Some(items) = items else {
                    return Ok(false);
                };
                for item in items.map_err(|error| format!("{error}. The rest was not sent"))? {
                    self.send(&producer, &item).await?;
                }
                Ok(true)
            };
            let next: Result<bool, Failure> = tokio::select! {
                biased;
                (_, status) = signals.next() => {
                    stopped = Some(status);
                    break None;
                }
                next = next => next,
            };
            match next {
                Ok(true) => {}
                Ok(false) => break None,
                Err(failure) => break Some(failure),
            }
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
        }
        match (input_error, stopped) {
            (Some(failure), _) => Err(failure),
            (None, Some(status)) => Err(Failure::stopped(status)),
            (None, None) => Ok(()),
        }
    }

    async fn send(&self, producer: &Producer, item: &Item) -> Done {
        let number = item.line;
        if self.arguments.input == InputFormat::Json {
            return self.send_json(producer, item).await;
        }
        // A blank line is not JSON, and files often end with one.
        if self.arguments.input == InputFormat::Lines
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

    async fn send_json(&self, producer: &Producer, item: &Item) -> Done {
        // An import that skipped a record could not be resumed without duplicates.
        if self.has_failed.load(Ordering::Relaxed) {
            return Err(format!("line {} and those after it were not sent", item.line).into());
        }
        let Some(parsed) = self.import.parse(item).await? else {
            return Ok(());
        };
        self.send_record(producer, parsed.partition, parsed.record(), item.line)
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
