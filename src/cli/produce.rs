//! `milena produce`, the equivalent of `kafka-console-producer.sh`: sends standard input as
//! records, by default one for each line.
//!
//! [`input`] reads the lines and [`lines`] parses them. Exit status 0 guarantees that every line
//! was stored. Each line that failed is reported by its number.

mod input;
mod lines;

use std::cell::Cell;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use clap::{Args, ValueEnum};

use self::lines::LineReader;
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::StopSignals;
use crate::client_properties::properties_of;
use milena_client::record_json::JsonRecord;
use milena_client::{Admin, ClientError, Destination, Producer};
use milena_wire::record::ProducerRecord;

/// The maximum number of JSON characters for one byte, as in `\u0000`.
const JSON_EXPANSION: usize = 6;

/// How standard input is divided into records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// Each line is a record
    #[default]
    Lines,
    /// Each line is a record in the form of `milena consume --output json`
    Json,
    /// All of the input is the value of one record
    Whole,
}

/// The arguments of `milena produce`.
#[derive(Debug, Args)]
pub(super) struct ProduceArguments {
    /// Topic to produce to; created on first use if the brokers allow it
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Format of standard input
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    input: InputFormat,
    /// Key of the records that have none in the input
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// With --input json, choose partitions by key instead of keeping those in the input
    #[arg(long)]
    ignore_partitions: bool,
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

impl ProduceArguments {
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
        let file = arguments.reader_config.as_deref();
        let properties = properties_of(file, &arguments.reader_property)?;
        if arguments.input != InputFormat::Lines && !properties.is_empty() {
            return Err("reader properties apply only to --input lines".into());
        }
        let reader = LineReader::new(&properties)?;
        let producer = session.client.producer(&arguments.settings())?;
        let sender = LineSender {
            arguments,
            admin: &session.admin,
            partitions: Cell::new(1),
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
    admin: &'a Admin,
    /// The number of partitions that the topic is known to have.
    partitions: Cell<usize>,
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
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let limit = producer.max_request_size();
        let mut lines = match self.arguments.input {
            InputFormat::Lines => input::read_ahead(limit, 1),
            InputFormat::Json => input::read_ahead(limit, JSON_EXPANSION),
            InputFormat::Whole => input::read_whole(limit),
        };
        let mut number = 0;
        let mut stopped = None;
        let input_error = loop {
            let next = async {
                let Some(batch) = lines.recv().await else {
                    return Ok(false);
                };
                let batch = batch.map_err(|error| format!("line {}: {error}", number + 1))?;
                self.send(&producer, &batch, &mut number)
                    .await
                    .map(|()| true)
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

    async fn send(&self, producer: &Producer, lines: &[Vec<u8>], number: &mut u64) -> Done {
        for line in lines {
            *number += 1;
            if self.arguments.input == InputFormat::Json {
                self.send_json(producer, line, *number).await?;
                continue;
            }
            let line = self.reader.read(line);
            let line = line.map_err(|why| format!("line {number}: {why}"))?;
            let mut record = ProducerRecord::new(line.value).key(line.key);
            for (name, value) in &line.headers {
                record = record.header(name, *value);
            }
            self.send_record(producer, None, record, *number).await?;
        }
        Ok(())
    }

    async fn send_json(&self, producer: &Producer, line: &[u8], number: u64) -> Done {
        // An import that skipped a record could not be resumed without duplicates.
        if self.has_failed.load(Ordering::Relaxed) {
            return Err(format!("line {number} and those after it were not sent").into());
        }
        let parsed = JsonRecord::parse(line).map_err(|error| format!("line {number}: {error}"))?;
        let Some(parsed) = parsed else {
            return Ok(());
        };
        let topic = &self.arguments.topic;
        let partition = parsed
            .partition
            .filter(|_| !self.arguments.ignore_partitions);
        let index = partition
            .and_then(|index| usize::try_from(index).ok())
            .unwrap_or(0);
        if index >= self.partitions.get() {
            let described = self.admin.describe_topics(vec![topic.clone()]).await?;
            let found = described.into_iter().find_map(|(_, topic)| topic.ok());
            self.partitions
                .set(found.map_or(0, |topic| topic.partitions.len()));
        }
        if index >= self.partitions.get() {
            return Err(format!(
                "line {number}: topic {topic} has no partition {index}; create the topic with more partitions, or pass --ignore-partitions. This line and those after it were not sent"
            )
            .into());
        }
        self.send_record(producer, partition, parsed.record(), number)
            .await
    }

    async fn send_record(
        &self,
        producer: &Producer,
        partition: Option<i32>,
        mut record: ProducerRecord<'_>,
        number: u64,
    ) -> Done {
        let topic = self.arguments.topic.as_str();
        let to: Destination<'_> = partition.map_or(topic.into(), |index| (topic, index).into());
        if let Some(key) = self
            .arguments
            .key
            .clone()
            .filter(|_| record.key.as_bytes().is_none())
        {
            record = record.key(key);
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
