//! `milena perf produce`, the equivalent of `kafka-producer-perf-test.sh`.

use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chrono::Utc;
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::real;
use super::records::{Records, RecordsArguments};
use super::stats::Stats;
use crate::client_properties::properties_of;
use crate::session::{self, Done, Failure, Session, SessionArguments};
use crate::signals::StopSignals;
use crate::terminal::Progress;
use milena_client::{ClientError, Producer, ProducerRecord};

/// The default for `--transaction-duration-ms`.
const TRANSACTION_MS: u64 = 3_000;
const TRANSACTIONAL_ID: &str = "transactional.id";
/// The shortest sleep for throttling. Shorter delays accumulate until they exceed it.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The arguments of `milena perf produce`.
#[derive(Debug, Args)]
#[command(mut_arg("command_property", |argument| argument.num_args(1..)))]
pub(crate) struct PerfProduceArguments {
    /// Topic to produce to
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Number of records to produce
    #[arg(long, value_name = "COUNT")]
    num_records: u64,
    #[command(flatten)]
    records: RecordsArguments,
    /// Number of initial records to exclude from an additional steady-state summary
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    warmup_records: u64,
    /// Produce in transactions with this transactional ID
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Produce in transactions, committing each after this many milliseconds [default: 3000]
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<u64>)]
    transaction_duration_ms: Option<u64>,
    /// Maximum records per second; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    throughput: i64,
    /// Producer properties, such as acks=all linger.ms=5
    #[arg(long, alias = "producer-props", value_name = "KEY=VALUE", num_args = 1..)]
    props: Vec<String>,
    /// Reporting interval in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    reporting_interval: u64,
    #[command(flatten)]
    session: SessionArguments,
}

/// The results so far, updated by the send callbacks.
#[derive(Default)]
struct Results {
    all: Stats,
    /// The records since the last report.
    window: Stats,
    /// The records after the warm-up.
    steady: Stats,
    /// The time at which the warm-up ended.
    warm: Option<Instant>,
    failure: Option<ClientError>,
}

fn lock(results: &Mutex<Results>) -> MutexGuard<'_, Results> {
    results.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `milena perf produce`.
pub(super) fn run(arguments: &PerfProduceArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        measure(session, arguments).await
    })
}

impl PerfProduceArguments {
    /// Creates the producer. If it is transactional, begins the first transaction and also returns
    /// the commit interval.
    async fn producer(&self, session: &Session) -> Result<(Producer, Option<Duration>), Failure> {
        let props = properties_of(None, &self.props)?;
        crate::client_properties::warn_about_ignored(&props);
        let mut props: Vec<(&str, &str)> = props.iter().map(|(k, v)| (&**k, &**v)).collect();
        props.extend(
            self.transactional_id
                .as_deref()
                .map(|id| (TRANSACTIONAL_ID, id)),
        );
        let has_id = props.iter().any(|(key, _)| *key == TRANSACTIONAL_ID)
            || session.has_setting(TRANSACTIONAL_ID);
        let duration = self
            .transaction_duration_ms
            .or(has_id.then_some(TRANSACTION_MS));
        let own = format!("performance-producer-{}", Utc::now().timestamp_micros());
        if duration.is_some() && !has_id {
            props.push((TRANSACTIONAL_ID, &own));
        }
        let producer = session.client.producer(&props)?;
        if duration.is_some() {
            producer.init_transactions().await?;
            producer.begin_transaction()?;
        }
        Ok((producer, duration.map(Duration::from_millis)))
    }

    /// Sleeps until record `number` is due according to `--throughput`.
    async fn throttle(&self, began: Instant, number: u64) {
        if let Ok(limit @ 1..) = u32::try_from(self.throughput) {
            let due = began + Duration::from_secs_f64(real(number) / f64::from(limit));
            if due > Instant::now() + PAUSE_MIN {
                sleep_until(due).await;
            }
        }
    }
}

impl Results {
    fn print_result(&self, session: &Session, began: Instant) {
        let (mut lines, all) = self.all.summary(began.elapsed());
        let mut figures = json!({ "all": all });
        if let Some(warm) = self.warm {
            let (line, steady) = self.steady.summary(warm.elapsed());
            lines = format!(
                "{lines}\n{}",
                line.replacen("records", "steady state records", 1)
            );
            figures["steadyState"] = steady;
        }
        session.print_result(&lines, &figures);
    }

    fn add(&mut self, bytes: usize, latency: Duration, is_steady: bool) {
        self.all.add(bytes, latency);
        self.window.add(bytes, latency);
        if is_steady {
            self.steady.add(bytes, latency);
        }
    }
}

async fn measure(session: &Session, arguments: &PerfProduceArguments) -> Done {
    if arguments.warmup_records >= arguments.num_records.max(1) {
        return Err("--warmup-records must be less than --num-records".into());
    }
    let records = arguments.records.records()?;
    let (producer, transaction) = arguments.producer(session).await?;
    let mut signals = StopSignals::listen()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let results = Arc::default();
    let began = Instant::now();
    let sent = tokio::select! {
        biased;
        (_, status) = signals.next() => Err(Failure::stopped(status)),
        sent = send_all(session, arguments, (&producer, transaction), &records, &results) => sent,
    };
    // Always end the transaction, because an open one blocks read_committed consumers.
    let ending = async {
        match (transaction, &sent) {
            (None, _) => {}
            (Some(_), Ok(())) => producer.commit_transaction().await?,
            (Some(_), Err(_)) => producer.abort_transaction().await?,
        }
        producer.close().await
    };
    let ended = tokio::select! {
        ended = ending => ended,
        (_, status) = signals.next() => return Err(Failure::stopped(status)),
    };
    let results = lock(&results);
    results.print_result(session, began);
    sent?;
    Ok(results.failure.clone().map_or(ended, Err)?)
}

async fn send_all(
    session: &Session,
    arguments: &PerfProduceArguments,
    (producer, transaction): (&Producer, Option<Duration>),
    records: &Records<'_>,
    results: &Arc<Mutex<Results>>,
) -> Done {
    let interval = Duration::from_millis(arguments.reporting_interval.max(1));
    let mut progress = Progress::new(arguments.num_records, "records");
    let began = Instant::now();
    let mut reported = began;
    let mut committed = began;
    let mut is_warm = false;
    for number in 0..arguments.num_records {
        arguments.throttle(began, number).await;
        producer.ready().await?;
        let key = records.key(number);
        let value = records.value(number);
        let sent = Instant::now();
        let size = value.len();
        let counted = Arc::clone(results);
        if number > 0 && number == arguments.warmup_records {
            is_warm = true;
            lock(results).warm = Some(sent);
        }
        let record = ProducerRecord::new(&*value).key(key.as_deref());
        producer.send_with(&arguments.topic, record, move |stored| match stored {
            Ok(_) => lock(&counted).add(size, sent.elapsed(), is_warm),
            Err(error) => lock(&counted).failure = Some(error),
        });
        if transaction.is_some_and(|duration| sent - committed >= duration) {
            producer.commit_transaction().await?;
            producer.begin_transaction()?;
            committed = Instant::now();
        }
        if sent - reported >= interval && !session.is_json() {
            let window = std::mem::take(&mut lock(results).window);
            progress.hide();
            session.print(&format!("{}.\n", window.line(sent - reported)));
            reported = sent;
        }
        progress.show(number);
        // Yield now and then, so that signals are handled even if no send ever waits.
        tokio::task::consume_budget().await;
    }
    Ok(())
}
