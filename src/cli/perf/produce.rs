//! `milena perf produce`: what `kafka-producer-perf-test` does.

use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chrono::Utc;
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::real;
use super::records::{Records, RecordsArguments};
use super::tally::Tally;
use crate::cli::session::{self, Done, Failure, Session, SessionArguments, properties_of};
use crate::cli::stops::Stops;
use crate::cli::terminal::Progress;
use milena_client::{ClientError, Producer, ProducerRecord};

/// How long a transaction is open where nobody says otherwise.
const TRANSACTION_MS: u64 = 3_000;
const TRANSACTIONAL_ID: &str = "transactional.id";
/// Nobody sees a shorter pause than this between records.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// What is sent, and how fast.
#[derive(Debug, Args)]
#[command(mut_arg("command_property", |argument| argument.num_args(1..)))]
pub(in crate::cli) struct PerfProduceArguments {
    /// The topic
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// How many records
    #[arg(long, value_name = "COUNT")]
    num_records: u64,
    #[command(flatten)]
    records: RecordsArguments,
    /// So many of the first are left out of a second summary
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    warmup_records: u64,
    /// Send in transactions, under this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Send in transactions, each committed after so long [default: 3000]
    #[arg(long, value_name = "MS")]
    transaction_duration_ms: Option<u64>,
    /// No more than so many records a second; -1 is as many as there can be
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    throughput: i64,
    /// Keys of the producer: acks=all linger.ms=5
    #[arg(long, alias = "producer-props", value_name = "KEY=VALUE", num_args = 1..)]
    props: Vec<String>,
    /// How often something is told, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    reporting_interval: u64,
    #[command(flatten)]
    session: SessionArguments,
}

/// What became of the records so far.
#[derive(Default)]
struct Tallies {
    all: Tally,
    /// Since something was told last.
    window: Tally,
    /// Behind the warm-up.
    steady: Tally,
    /// When that ended.
    warm: Option<Instant>,
    failure: Option<ClientError>,
}

fn lock(tallies: &Mutex<Tallies>) -> MutexGuard<'_, Tallies> {
    tallies.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs the command.
pub(super) fn run(arguments: &PerfProduceArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        measure(session, arguments).await
    })
}

impl PerfProduceArguments {
    /// The producer, and how long its transactions are if it has any; the first one is begun.
    async fn producer(&self, session: &Session) -> Result<(Producer, Option<Duration>), Failure> {
        let props = properties_of(None, &self.props)?;
        session::warn_about_ignored(&props);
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

    /// Waits until this record is due.
    async fn pace(&self, began: Instant, number: u64) {
        if let Ok(limit @ 1..) = u32::try_from(self.throughput) {
            let due = began + Duration::from_secs_f64(real(number) / f64::from(limit));
            if due > Instant::now() + PAUSE_MIN {
                sleep_until(due).await;
            }
        }
    }
}

impl Tallies {
    fn tell(&self, session: &Session, began: Instant) {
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
        session.tell(&lines, &figures);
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
        return Err("--warmup-records leaves none of --num-records".into());
    }
    let records = arguments.records.records()?;
    let (producer, transaction) = arguments.producer(session).await?;
    let mut stops = Stops::listen().map_err(|error| format!("signals: {error}"))?;
    let (tallies, began) = (Arc::default(), Instant::now());
    let sent = tokio::select! {
        biased;
        (_, status) = stops.next() => Err(Failure::stopped(status)),
        sent = send_all(session, arguments, (&producer, transaction), &records, &tallies) => sent,
    };
    // A transaction that stays open holds up everybody who reads committed records.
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
        (_, status) = stops.next() => return Err(Failure::stopped(status)),
    };
    let tallies = lock(&tallies);
    tallies.tell(session, began);
    sent?;
    Ok(tallies.failure.clone().map_or(ended, Err)?)
}

async fn send_all(
    session: &Session,
    arguments: &PerfProduceArguments,
    (producer, transaction): (&Producer, Option<Duration>),
    records: &Records<'_>,
    tallies: &Arc<Mutex<Tallies>>,
) -> Done {
    let interval = Duration::from_millis(arguments.reporting_interval.max(1));
    let mut progress = Progress::new(arguments.num_records, "records");
    let began = Instant::now();
    let (mut told, mut committed, mut is_warm) = (began, began, false);
    for number in 0..arguments.num_records {
        arguments.pace(began, number).await;
        producer.ready().await?;
        let (key, value) = (records.key(number), records.value(number));
        let (sent, size, counted) = (Instant::now(), value.len(), Arc::clone(tallies));
        if number > 0 && number == arguments.warmup_records {
            (is_warm, lock(tallies).warm) = (true, Some(sent));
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
        if sent - told >= interval && !session.is_json() {
            let window = std::mem::take(&mut lock(tallies).window);
            progress.hide();
            session.print(&format!("{}.\n", window.line(sent - told)));
            told = sent;
        }
        progress.show(number);
        // So that a signal is heard while nothing has to be waited for.
        tokio::task::consume_budget().await;
    }
    Ok(())
}
