//! The part of a read that may wait for the device, which the reader runs on a disk thread.
//!
//! The partition returns it in place of a plan, so that one cold partition delays neither the
//! arbiter nor the other partitions of a fetch.

use std::sync::Arc;

use super::missing_segments::GapGuard;
use super::published_bounds::PublishedBounds;
use super::throttles::Throttles;
use crate::runtime::disk_threads::{DiskThreads, JobFailure};
use milena_storage::{DeferredRead, LogReader, ReadError, ReadPlan};
use milena_telemetry::topic_metrics::TopicCounters;
use milena_tier::reader::TieredRead;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};
use milena_wire::protocol::fetch::AbortedTransaction;

/// A planned read, with the partition's offsets.
#[derive(Debug)]
pub struct PlannedRead {
    /// The file ranges for the caller to read. Empty if there are no records yet.
    pub plan: ReadPlan,
    /// Set if the offset is only in the remote tier. The plan is then empty, and the caller passes
    /// this to the tier reader.
    pub tiered: Option<Box<TieredRead>>,
    /// Set if the records may not be in the page cache. The plan is then empty, apart from an
    /// estimate of its available bytes, and the caller loads this.
    pub cold: Option<Box<ColdRead>>,
    /// Whether the reader is a follower outside the ISR.
    pub is_catching_up: bool,
    /// The threads of the log's directory.
    pub threads: DiskThreads,
    /// The topic's counters, for the bytes that the caller sends.
    pub counters: Arc<TopicCounters>,
    /// Set if the leader throttle limits the reader, with the bytes that it was charged. The caller
    /// corrects them to the bytes that it sends.
    pub throttled: Option<(Arc<Throttles>, usize)>,
    /// The aborted transactions in the range, for `read_committed` consumers.
    pub aborted: Vec<AbortedTransaction>,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
    /// The preferred read replica. If it is set, the plan is empty.
    pub nearest: Option<BrokerId>,
    /// Whether the session can skip this partition until it is notified.
    pub is_watched: bool,
    /// Set if a consumer has found nothing, so that its next fetch need not ask the partition.
    pub published: Option<PublishedBounds>,
    /// Whether this is a new leader whose high watermark may still be stale.
    pub has_stale_high_watermark: bool,
    /// If the reader's log diverges: the last epoch that both may share, and its end offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

/// A read whose records may not be in the page cache.
#[derive(Debug)]
pub enum ColdRead {
    /// The range has yet to be found in the log.
    Deferred {
        read: DeferredRead,
        committed_only: bool,
        /// Set if the read must not skip the end of a segment.
        gap_guard: Option<GapGuard>,
    },
    /// The range is known, as in a chunk from the remote tier.
    Planned(ReadPlan, Vec<AbortedTransaction>),
}

/// Records that are in the page cache.
#[derive(Debug)]
pub struct LoadedRead {
    pub plan: ReadPlan,
    /// The aborted transactions in the range, for `read_committed` consumers.
    pub aborted: Vec<AbortedTransaction>,
}

/// The reason why a cold read failed.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(transparent)]
    Log(#[from] ReadError),
    #[error(transparent)]
    Job(#[from] JobFailure),
}

impl ColdRead {
    /// Loads the records. Returns `None` if the log has changed, so that the partition must be
    /// asked again.
    ///
    /// # Errors
    /// If the log cannot be read, or the broker is stopping.
    pub async fn load(self, threads: &DiskThreads) -> Result<Option<LoadedRead>, LoadError> {
        match threads.run(move || self.run()).await? {
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(None),
            loaded => Ok(loaded?),
        }
    }

    fn run(self) -> Result<Option<LoadedRead>, ReadError> {
        match self {
            ColdRead::Planned(plan, aborted) => {
                plan.warm_up()?;
                Ok(Some(LoadedRead { plan, aborted }))
            }
            ColdRead::Deferred {
                read,
                committed_only,
                gap_guard,
            } => {
                let Some(plan) = read.run()? else {
                    return Ok(None);
                };
                let (log, from) = read.source();
                if gap_guard.is_some_and(|guard| guard.stops(from, &plan)) {
                    return Ok(None);
                }
                let aborted = aborted_in(log, from, &plan, committed_only)?;
                Ok(Some(LoadedRead { plan, aborted }))
            }
        }
    }
}

impl PlannedRead {
    /// Loads the records into the page cache unless they are there, for a reader of one partition.
    /// Returns `None` if the partition must be asked again.
    ///
    /// # Errors
    /// As [`ColdRead::load`].
    pub async fn load(mut self) -> Result<Option<PlannedRead>, LoadError> {
        let cold = match self.cold.take() {
            Some(cold) => *cold,
            None if self.plan.is_in_memory() => return Ok(Some(self)),
            None => ColdRead::Planned(self.plan.clone(), std::mem::take(&mut self.aborted)),
        };
        let loaded = cold.load(self.threads.for_client_reads()).await?;
        Ok(loaded.map(|LoadedRead { plan, aborted }| PlannedRead {
            plan,
            aborted,
            ..self
        }))
    }
}

/// Returns the aborted transactions that overlap the planned range, if the reader needs them.
pub(super) fn aborted_in(
    log: &LogReader,
    from: Offset,
    plan: &ReadPlan,
    committed_only: bool,
) -> Result<Vec<AbortedTransaction>, ReadError> {
    if !committed_only || plan.is_empty() {
        return Ok(Vec::new());
    }
    let aborted = log.aborted_transactions(from, plan.next_offset())?;
    // Retention may have deleted the planned segment meanwhile, with its transaction index.
    let (log_start_offset, log_end_offset) = log.bounds();
    if from < log_start_offset {
        return Err(ReadError::OffsetOutOfRange {
            offset: from,
            log_start_offset,
            log_end_offset,
        });
    }
    let converted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id,
        first_offset: transaction.first_offset,
    });
    Ok(converted.collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use milena_storage::disk::MemoryDisk;
    use milena_storage::{Log, LogConfig, RecoveryInput};
    use milena_wire::model::{LeaderEpoch, Timestamp};
    use milena_wire::record::padding_batch;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the log has no actor")]
    fn committed_read_of_a_segment_that_was_just_deleted_is_out_of_range() {
        let (disk, now) = (Arc::new(MemoryDisk::new()), Timestamp(1));
        let config = Arc::new(LogConfig {
            segment_bytes: 100,
            ..LogConfig::default()
        });
        let input = RecoveryInput::unknown();
        let (mut log, _) = Log::open(disk, "/t-0".into(), config, &input, now).unwrap();
        for offset in 0..2 {
            let batch = padding_batch(Offset(offset), LeaderEpoch(0));
            log.append_run_as_follower(&batch, now).unwrap();
        }
        let reader = log.reader();
        let plan = reader.plan(Offset(0), 1000, Offset(2), true).unwrap();
        assert!(aborted_in(&reader, Offset(0), &plan, true).is_ok());
        log.advance_log_start_offset(Offset(1));
        assert_eq!(log.delete_retained(now, Offset(2)).unwrap().len(), 1);
        let aborted = aborted_in(&reader, Offset(0), &plan, true);
        assert!(matches!(aborted, Err(ReadError::OffsetOutOfRange { .. })));
    }
}
