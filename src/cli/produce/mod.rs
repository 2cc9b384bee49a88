//! `milena produce`: lines of standard input become records, as with `kafka-console-producer`.
//!
//! [`input`] reads lines, and [`lines`] parses one. Invariant: whoever sees status 0 knows that every line is stored; each one
//! that is not is named by its number.

mod input;
mod lines;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc;

use clap::Args;

use self::lines::LineReader;
use super::session::{self, Done, Failure, Session, SessionArguments, properties_of};
use super::stops::Stops;
use milena_client::{ClientError, Producer};
use milena_wire::record::ProducerRecord;

/// Where lines go, and how they are read.
#[derive(Debug, Args)]
pub(super) struct ProduceArguments {
    /// The topic; it is made on first use if the brokers do that
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// How lines are read: parse.key=true, key.separator=:, parse.headers=true, null.marker=NULL
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// A file with such properties
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// none, gzip, snappy, lz4 or zstd; gzip without a value
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// Send a line when the one before is stored
    #[arg(long)]
    sync: bool,
    #[command(flatten)]
    tuning: Tuning,
    #[command(flatten)]
    session: SessionArguments,
}

/// Options of Kafka's tool that are keys of producers.
#[derive(Debug, Args)]
#[command(next_help_heading = "Keys of producers")]
struct Tuning {
    /// acks: all, 1 or 0
    #[arg(long, value_name = "ACKS", allow_hyphen_values = true)]
    request_required_acks: Option<String>,
    /// linger.ms
    #[arg(long, value_name = "MS")]
    timeout: Option<String>,
    /// batch.size
    #[arg(long, alias = "max-partition-memory-bytes", value_name = "BYTES")]
    batch_size: Option<String>,
    /// buffer.memory
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<String>,
    /// max.block.ms
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<String>,
    /// retries
    #[arg(long, value_name = "COUNT")]
    message_send_max_retries: Option<String>,
    /// retry.backoff.ms
    #[arg(long, value_name = "MS")]
    retry_backoff_ms: Option<String>,
    /// request.timeout.ms
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<String>,
    /// metadata.max.age.ms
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
        let set = keys.into_iter();
        set.filter_map(|(key, value)| Some((key, value.as_deref()?)))
            .collect()
    }
}

/// Runs the command.
pub(super) fn run(arguments: &ProduceArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let file = arguments.reader_config.as_deref();
        let properties = properties_of(file, &arguments.reader_property)?;
        let reader = LineReader::new(&properties)?;
        let producer = session.client.producer(&arguments.settings())?;
        let sending = Sending {
            topic: &arguments.topic,
            is_sync: arguments.sync,
            reader,
            failures: mpsc::channel(),
        };
        sending.run(session, producer).await
    })
}

/// Lines on their way.
struct Sending<'a> {
    topic: &'a str,
    is_sync: bool,
    reader: LineReader,
    /// The numbers of lines that are not stored, and why.
    failures: (Failures, mpsc::Receiver<(u64, ClientError)>),
}

type Failures = mpsc::Sender<(u64, ClientError)>;

impl Sending<'_> {
    /// Sends what comes until the input ends, or somebody stops it; what was sent is stored first, unless he
    /// stops it again.
    async fn run(self, session: &Session, producer: Producer) -> Done {
        let mut stops = Stops::listen().map_err(|error| format!("signals: {error}"))?;
        let mut lines = input::read_ahead(producer.max_request_size());
        let (mut number, mut stopped) = (0, None);
        let wrong = loop {
            let next = async {
                let Some(some) = lines.recv().await else {
                    return Ok(false);
                };
                let some = some.map_err(|error| format!("line {}: {error}", number + 1))?;
                self.send(&producer, &some, &mut number)
                    .await
                    .map(|()| true)
            };
            let next: Result<bool, Failure> = tokio::select! {
                biased;
                (_, status) = stops.next() => {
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
        // What it says is said of each line as well.
        let closed = tokio::select! {
            closed = producer.close() => closed,
            (_, status) = stops.next() => {
                session.note("milena: stopped while lines were on their way: some of the last ones may not be stored");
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
        match (wrong, stopped) {
            (Some(failure), _) => Err(failure),
            (None, Some(status)) => Err(Failure::stopped(status)),
            (None, None) => Ok(()),
        }
    }

    async fn send(&self, producer: &Producer, lines: &[Vec<u8>], number: &mut u64) -> Done {
        for line in lines {
            *number += 1;
            let line = self.reader.read(line);
            let line = line.map_err(|why| format!("line {number}: {why}"))?;
            let mut record = ProducerRecord::new(line.value).key(line.key);
            for (name, value) in &line.headers {
                record = record.header(name, *value);
            }
            producer.ready().await?;
            let (failures, number) = (self.failures.0.clone(), *number);
            if self.is_sync {
                if let Err(error) = producer.send(self.topic, record).await {
                    let _ = failures.send((number, error));
                }
                continue;
            }
            producer.send_with(self.topic, record, move |stored| {
                if let Err(error) = stored {
                    // It is read when everything has its outcome.
                    let _ = failures.send((number, error));
                }
            });
        }
        Ok(())
    }
}
