//! `milena perf consume`: what `kafka-consumer-perf-test` does.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chrono::Utc;
use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use super::{megabytes, real};
use crate::cli::session::{self, Done, Failure, Session, SessionArguments};
use crate::cli::terminal::Progress;
use milena_client::{Consumer, ConsumerRebalanceListener};
use milena_wire::model::TopicPartition;

/// What is read.
#[derive(Debug, Args)]
pub(in crate::cli) struct PerfConsumeArguments {
    /// The topic
    #[arg(long, value_name = "NAME", required_unless_present = "include")]
    topic: Option<String>,
    /// All topics that fit a pattern
    #[arg(long, value_name = "PATTERN", conflicts_with = "topic")]
    include: Option<String>,
    /// A line for each interval, instead of one for all
    #[arg(long)]
    show_detailed_stats: bool,
    /// How long such an interval is
    #[arg(long, value_name = "MS", default_value_t = 5_000)]
    reporting_interval: u64,
    /// How many records
    #[arg(long, alias = "messages", value_name = "COUNT")]
    num_records: u64,
    /// The group that reads [default: a new one]
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Begin with what comes from now on, where the group was not yet
    #[arg(long)]
    from_latest: bool,
    /// max.partition.fetch.bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    fetch_size: u32,
    /// End when none came for so long, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    timeout: u64,
    /// Without the names of the columns
    #[arg(long)]
    hide_header: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Notes when the group gave partitions, in milliseconds since the beginning.
struct Joining {
    began: Instant,
    joined_ms: Arc<AtomicU64>,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl ConsumerRebalanceListener for Joining {
    async fn assigned(&mut self, _: &Consumer, _: &[TopicPartition]) {
        let joined = milliseconds(self.began.elapsed());
        // The first time counts.
        let _ = self
            .joined_ms
            .compare_exchange(0, joined, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Runs the command.
pub(super) fn run(arguments: &PerfConsumeArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        read(session, arguments).await
    })
}

/// How much had come at one moment.
#[derive(Debug, Clone, Copy, Default)]
struct Reading {
    elapsed_ms: u64,
    joining_ms: u64,
    count: u64,
    bytes: u64,
}

impl Reading {
    const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";

    /// The sums, and the rates since an earlier moment.
    fn since(self, before: Reading) -> String {
        let elapsed = self.elapsed_ms - before.elapsed_ms;
        let joining = self.joining_ms - before.joining_ms;
        let fetching = elapsed.saturating_sub(joining);
        let (count, size) = (
            real(self.count - before.count),
            megabytes(self.bytes - before.bytes),
        );
        let rate = |amount: f64, ms: u64| amount * 1000.0 / real(ms.max(1));
        format!(
            "{:.4}, {:.4}, {}, {:.4}, {joining}, {fetching}, {:.4}, {:.4}",
            megabytes(self.bytes),
            rate(size, elapsed),
            self.count,
            rate(count, elapsed),
            rate(size, fetching),
            rate(count, fetching),
        )
    }
}

async fn subscribe(
    session: &Session,
    arguments: &PerfConsumeArguments,
    listener: Joining,
) -> Result<Consumer, Failure> {
    let own = format!("perf-consumer-{}", Utc::now().timestamp_millis());
    let fetch_size = arguments.fetch_size.to_string();
    let reset = if arguments.from_latest {
        "latest"
    } else {
        "earliest"
    };
    let mut settings = vec![
        ("auto.offset.reset", reset),
        ("max.partition.fetch.bytes", &fetch_size),
        ("max.poll.records", "10000"),
    ];
    let own = (!session.has_setting("group.id")).then_some(&own);
    let group = arguments.group.as_ref().or(own);
    settings.extend(group.map(|group| ("group.id", &**group)));
    let consumer = session.client.consumer(&settings)?;
    match &arguments.include {
        Some(pattern) => consumer.subscribe_pattern_with(pattern, listener).await?,
        None => consumer.subscribe_with(&arguments.topic, listener).await?,
    }
    Ok(consumer)
}

async fn read(session: &Session, arguments: &PerfConsumeArguments) -> Done {
    let now = || Utc::now().format("%Y-%m-%d %H:%M:%S:%3f").to_string();
    let (start, began) = (now(), Instant::now());
    let joined_ms = Arc::new(AtomicU64::new(0));
    let listener = Joining {
        began,
        joined_ms: Arc::clone(&joined_ms),
    };
    let consumer = subscribe(session, arguments, listener).await?;
    let is_detailed = arguments.show_detailed_stats && !session.is_json();
    if !arguments.hide_header && !session.is_json() {
        let first = if is_detailed {
            "time, threadId"
        } else {
            "start.time, end.time"
        };
        session.print(&format!("{first}, {}\n", Reading::COLUMNS));
    }
    let mut progress = Progress::new(arguments.num_records, "records");
    let (mut read, mut told) = (Reading::default(), Reading::default());
    while read.count < arguments.num_records {
        let records = consumer
            .poll(Duration::from_millis(arguments.timeout))
            .await?;
        if records.is_empty() {
            break;
        }
        let parts = records.iter().flat_map(|it| [&it.key, &it.value]).flatten();
        read = Reading {
            elapsed_ms: milliseconds(began.elapsed()),
            joining_ms: joined_ms.load(Ordering::Relaxed),
            count: read.count + records.len() as u64,
            bytes: read.bytes + parts.map(|part| part.len() as u64).sum::<u64>(),
        };
        if is_detailed && read.elapsed_ms - told.elapsed_ms >= arguments.reporting_interval {
            progress.hide();
            session.print(&format!("{}, 0, {}\n", now(), read.since(told)));
            told = read;
        }
        progress.show(read.count);
    }
    drop(progress);
    consumer.close().await?;
    if read.count < arguments.num_records {
        let (count, timeout) = (read.count, arguments.timeout);
        session.note(&format!("only {count} records came: none for {timeout} ms"));
    }
    if !is_detailed {
        let figures = json!({
            "records": read.count, "bytes": read.bytes, "elapsedMs": read.elapsed_ms, "rebalanceMs": read.joining_ms,
        });
        session.tell(
            &format!("{start}, {}, {}", now(), read.since(told)),
            &figures,
        );
    } else if read.count > told.count {
        session.print(&format!("{}, 0, {}\n", now(), read.since(told)));
    }
    Ok(())
}
