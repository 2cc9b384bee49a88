//! `milena perf consume`, the equivalent of `kafka-consumer-perf-test.sh`.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chrono::Utc;
use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use super::{megabytes, real};
use crate::session::{self, Done, Failure, Session, SessionArguments};
use crate::terminal::Progress;
use milena_client::{Consumer, ConsumerRebalanceListener};
use milena_wire::model::TopicPartition;

/// The arguments of `milena perf consume`.
#[derive(Debug, Args)]
pub(crate) struct PerfConsumeArguments {
    /// Topic to consume
    #[arg(long, value_name = "NAME", required_unless_present = "include")]
    topic: Option<String>,
    /// Consume all topics that match this regular expression
    #[arg(long, value_name = "PATTERN", conflicts_with = "topic")]
    include: Option<String>,
    /// Print statistics for each reporting interval instead of one summary
    #[arg(long)]
    show_detailed_stats: bool,
    /// Reporting interval in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    reporting_interval: u64,
    /// Number of records to consume
    #[arg(long, alias = "messages", value_name = "COUNT")]
    num_records: u64,
    /// Consumer group ID [default: a new group]
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Start at the latest offset, unless the group has a committed offset
    #[arg(long)]
    from_latest: bool,
    /// Maximum bytes per partition in each fetch (max.partition.fetch.bytes)
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    fetch_size: u32,
    /// Stop if no record arrives within this many milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    timeout: u64,
    /// Omit the header line
    #[arg(long)]
    hide_header: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Records the time of the first assignment, in milliseconds since the start.
struct JoinTimer {
    began: Instant,
    joined_ms: Arc<AtomicU64>,
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl ConsumerRebalanceListener for JoinTimer {
    async fn assigned(&mut self, _: &Consumer, _: &[TopicPartition]) {
        let joined = milliseconds(self.began.elapsed());
        // Keep only the first assignment.
        let _ = self
            .joined_ms
            .compare_exchange(0, joined, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// Runs `milena perf consume`.
pub(super) fn run(arguments: &PerfConsumeArguments) -> ExitCode {
    session::run_consumer(
        &arguments.session,
        Some(arguments.timeout),
        async |session| read(session, arguments).await,
    )
}

/// A snapshot of the counters.
#[derive(Debug, Clone, Copy, Default)]
struct Snapshot {
    elapsed_ms: u64,
    joining_ms: u64,
    count: u64,
    bytes: u64,
}

impl Snapshot {
    const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";

    /// Formats the totals, and the rates since the snapshot `before`.
    fn since(self, before: Snapshot) -> String {
        let elapsed = self.elapsed_ms - before.elapsed_ms;
        let joining = self.joining_ms - before.joining_ms;
        let fetching = elapsed.saturating_sub(joining);
        let count = real(self.count - before.count);
        let size = megabytes(self.bytes - before.bytes);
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
    listener: JoinTimer,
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
    let start = now();
    let began = Instant::now();
    let joined_ms = Arc::new(AtomicU64::new(0));
    let listener = JoinTimer {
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
        session.print(&format!("{first}, {}\n", Snapshot::COLUMNS));
    }
    let mut progress = Progress::new(arguments.num_records, "records");
    let mut read = Snapshot::default();
    let mut reported = Snapshot::default();
    while read.count < arguments.num_records {
        let records = consumer
            .poll(Duration::from_millis(arguments.timeout))
            .await?;
        if records.is_empty() {
            break;
        }
        let parts = records.iter().flat_map(|it| [&it.key, &it.value]).flatten();
        read = Snapshot {
            elapsed_ms: milliseconds(began.elapsed()),
            joining_ms: joined_ms.load(Ordering::Relaxed),
            count: read.count + records.len() as u64,
            bytes: read.bytes + parts.map(|part| part.len() as u64).sum::<u64>(),
        };
        if is_detailed && read.elapsed_ms - reported.elapsed_ms >= arguments.reporting_interval {
            progress.hide();
            session.print(&format!("{}, 0, {}\n", now(), read.since(reported)));
            reported = read;
        }
        progress.show(read.count);
    }
    drop(progress);
    consumer.close().await?;
    if read.count < arguments.num_records {
        let count = read.count;
        let timeout = arguments.timeout;
        session.note(&format!(
            "received only {count} records: none arrived for {timeout} ms"
        ));
    }
    if !is_detailed {
        let figures = json!({
            "records": read.count, "bytes": read.bytes, "elapsedMs": read.elapsed_ms, "rebalanceMs": read.joining_ms,
        });
        session.print_result(
            &format!("{start}, {}, {}", now(), read.since(reported)),
            &figures,
        );
    } else if read.count > reported.count {
        session.print(&format!("{}, 0, {}\n", now(), read.since(reported)));
    }
    Ok(())
}
