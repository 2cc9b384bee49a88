//! The leader's side of a lag measurement: the bounds of its logs, and the timestamp of the next
//! record at an offset.
//!
//! Invariants: a search reads only indexes and batch headers, on one read thread at a time. A query
//! ends within [`SEARCH_TIME`], and starts at most [`DOWNLOADS_MAX`] downloads from the tier.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::monitoring::BrokerView;
use milena_actors::log_dir::open_logs::OpenLog;
use milena_actors::partition::lookup::tiered_log;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_client::lag::{LogBounds, NextRecord};
use milena_storage::{LogReader, ReadPlan};
use milena_tier::reader::{TieredRead, TieredRecords};
use milena_wire::model::{Offset, ProducerId, RemoteLog, TopicId, TopicPartition};
use milena_wire::record::AbortedTransactions;

/// The time after which the remaining searches of a query are left for the next measurement.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// The size of each range whose batch headers are searched, and the number of ranges per search.
const RANGE_BYTES: usize = 16 << 10;
const RANGES_MAX: usize = 8;
const DOWNLOADS_MAX: usize = 2;
/// How long a search waits for a download, which then continues for the next measurement.
const DOWNLOAD_WAIT: Duration = Duration::from_millis(300);

/// A partition in a query, with the offset from which to search.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: Offset,
}

impl Target {
    pub(crate) fn new(name: &TopicPartition, offset: Offset) -> Target {
        Target {
            topic: Arc::clone(&name.topic),
            partition: name.partition,
            offset,
        }
    }

    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.partition)
    }
}

/// The state of a partition on its leader.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LogState {
    /// `None` if the leader runs an earlier release.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) bounds: LogBounds,
    /// The log end offset. A new leader's high watermark can still be below a valid commit.
    pub(crate) log_end: Offset,
    /// The approximate size of the log, including the tier.
    pub(crate) bytes: u64,
    /// The retention limits, if the topic deletes records.
    pub(crate) retention_ms: Option<i64>,
    pub(crate) retention_bytes: Option<u64>,
}

impl LogState {
    /// Returns the bounds for a group at `offset`. A valid commit proves that much of the log
    /// committed.
    pub(crate) fn bounds_for(&self, offset: Option<Offset>) -> LogBounds {
        let valid = offset.filter(|offset| *offset <= self.log_end);
        let end = valid.map_or(self.bounds.end, |it| it.max(self.bounds.end));
        LogBounds { end, ..self.bounds }
    }

    /// Creates the state of a log of which only the high watermark is known.
    pub(crate) fn ending_at(end: Offset) -> LogState {
        LogState {
            bounds: LogBounds {
                start: Offset::ZERO,
                stable_end: end,
                end,
            },
            topic_id: None,
            log_end: end,
            bytes: 0,
            retention_ms: None,
            retention_bytes: None,
        }
    }
}

/// A partition that this broker leads.
struct LedLog {
    topic_id: TopicId,
    log: OpenLog,
    remote: Option<RemoteLog>,
    threads: DiskThreads,
}

impl LedLog {
    fn find(view: &BrokerView, target: &Target) -> Option<LedLog> {
        let image = view.image.load();
        let topic = image.topic(&target.topic)?;
        let partition = topic.partition(target.partition)?;
        let (dir, log) = view.log_dirs.open_log(&target.name())?;
        (partition.leader == view.broker).then(|| LedLog {
            topic_id: topic.id,
            log,
            remote: partition.remote().copied(),
            threads: dir.device.threads().for_client_reads().clone(),
        })
    }

    fn state(&self) -> LogState {
        let OpenLog {
            reader,
            gauges,
            config,
            ..
        } = &self.log;
        let (local_start, log_end) = reader.bounds();
        let remote = self.remote.filter(RemoteLog::has_records);
        let start = self
            .remote
            .map_or(local_start, |remote| remote.log_start_offset(local_start));
        let stable_end = gauges.last_stable_offset().max(start);
        let end = gauges.high_watermark().max(stable_end);
        let bytes = remote.map_or(reader.size(), |remote| {
            let local_only = share(reader.size(), log_end - remote.end, log_end - local_start);
            remote.size_bytes.saturating_add(local_only)
        });
        LogState {
            bounds: LogBounds {
                start,
                stable_end,
                end,
            },
            topic_id: Some(self.topic_id),
            log_end: log_end.max(end),
            bytes,
            retention_ms: config.retention_ms.filter(|_| config.deletes),
            retention_bytes: config.retention_bytes.filter(|_| config.deletes),
        }
    }
}

/// Returns the size of `part` of `whole` records that together have `bytes`.
pub(crate) fn share(bytes: u64, part: i64, whole: i64) -> u64 {
    let fraction = part as f64 / whole.max(1) as f64;
    (bytes as f64 * fraction.clamp(0.0, 1.0)) as u64
}

/// Returns the state of a target's log, or `None` if this broker does not lead it.
pub(crate) fn log(view: &BrokerView, target: &Target) -> Option<LogState> {
    Some(LedLog::find(view, target)?.state())
}

/// Returns the next record of each target, or `None` if its search failed. The result is shorter
/// than `targets` if the time ran out.
pub(crate) async fn next_records(view: &BrokerView, targets: &[Target]) -> Vec<Option<NextRecord>> {
    let mut found = Vec::new();
    let mut downloads = 0;
    let search_all = async {
        for target in targets {
            // A search that times out counts as failed, so that the others go first next time.
            found.push(None);
            let next = search(view, target, &mut downloads).await;
            found.pop();
            found.push(next);
        }
    };
    // The partial result is returned after a timeout.
    let _ = timeout(SEARCH_TIME, search_all).await;
    found
}

async fn search(view: &BrokerView, target: &Target, downloads: &mut usize) -> Option<NextRecord> {
    let led = LedLog::find(view, target)?;
    let from = target.offset;
    let bound = led.log.gauges.high_watermark();
    let reader = led.log.reader;
    let local_start = reader.log_start_offset();
    if from >= local_start {
        let search = move || search_local_log(&reader, from, bound);
        return led.threads.run(search).await.ok()?;
    }
    let tier = view
        .tier_reader
        .as_ref()
        .filter(|_| *downloads < DOWNLOADS_MAX)?;
    let read = TieredRead {
        log: tiered_log(led.topic_id, target.name(), &led.remote?, local_start)?,
        offset: from,
        bound,
        bytes_max: RANGE_BYTES,
        committed_only: true,
    };
    let records = match tier.try_read(&read) {
        Some(cached) => cached,
        None => {
            *downloads += 1;
            timeout(DOWNLOAD_WAIT, tier.read(&read)).await.ok()?
        }
    };
    match records.ok()? {
        TieredRecords::Batches { plan, aborted } => {
            let aborted = aborted.iter().map(|it| (it.producer_id, it.first_offset));
            let aborted = aborted.collect();
            let search = move || search_range(&plan, from, aborted);
            led.threads.run(search).await.ok()
        }
        TieredRecords::Gap => Some(NextRecord {
            offset: local_start,
            timestamp: None,
        }),
        TieredRecords::NotVisible => None,
    }
}

/// Searches the local log. Blocks.
fn search_local_log(reader: &LogReader, from: Offset, bound: Offset) -> Option<NextRecord> {
    let mut next = NextRecord {
        offset: from,
        timestamp: None,
    };
    for _ in 0..RANGES_MAX {
        let from = next.offset;
        let plan = reader.plan(from, RANGE_BYTES, bound, true).ok()?;
        if plan.is_empty() {
            // Compaction has removed the remaining records, if there were any.
            next.offset = from.max(bound);
            break;
        }
        let aborted = reader.aborted_transactions(from, plan.next_offset()).ok()?;
        let aborted = aborted.iter().map(|it| (it.producer_id, it.first_offset));
        next = search_range(&plan, from, aborted.collect());
        if next.timestamp.is_some() {
            break;
        }
    }
    Some(next)
}

fn search_range(plan: &ReadPlan, from: Offset, aborted: Vec<(ProducerId, Offset)>) -> NextRecord {
    let headers = plan.headers().map_while(|batch| Some(batch.ok()?.1));
    NextRecord::find(headers, from, AbortedTransactions::new(aborted))
}
