//! The jobs of the cleaner's threads: scanning all logs, and cleaning one log step by step.
//!
//! After each step, the log actor swaps in the cleaned segments. Invariant: a panic fails the
//! cleaning of one log, never a thread or the cleaner.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::throttle::{LogPace, SharedThrottle};
use crate::log::compaction::{BeginCleaning, ReplaceSegments};
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::DiskThreads;
use milena_storage::{
    Cleanable, Cleaning, CleaningError, CleaningStats, OffsetMap, Replacement, StorageError,
};
use milena_telemetry::memory_metrics::Counted;
use milena_wire::model::{Moment, Offset, Timestamp, TopicPartition};
use prometheus_client::metrics::gauge::Gauge;

/// The cleaner's thread pool, with the settings that it was started with.
pub(super) struct CleanerPool {
    pub(super) threads: DiskThreads,
    pub(super) throttle: SharedThrottle,
    /// The size of each thread's offset map.
    pub(super) dedupe_bytes: usize,
    pub(super) load_factor: f64,
    /// The memory of each thread for one decompressed record, and for a codec's window.
    pub(super) buffer_bytes_max: usize,
    /// The memory of the offset maps.
    pub(super) map_bytes: Gauge,
}

/// A compacted log and its directory.
pub(super) struct Candidate {
    pub(super) name: TopicPartition,
    pub(super) dir: Arc<LogDir>,
    pub(super) log: OpenLog,
    /// Whether a replica of the partition is outside the ISR.
    pub(super) is_under_replicated: bool,
}

/// The result of scanning one log.
pub(super) struct ScannedLog {
    pub(super) candidate: Candidate,
    /// The cleanable range, or an error message.
    pub(super) dirt: Result<Cleanable, String>,
}

/// The outcome of cleaning a log.
pub(super) enum Outcome {
    Cleaned(Cleaned),
    /// There was no longer anything to clean.
    Nothing,
    /// The cleaner was stopped, or the log is gone.
    Stopped,
    Failed(String),
}

/// The result of a completed cleaning.
pub(super) struct Cleaned {
    pub(super) from: Offset,
    pub(super) upto: Offset,
    pub(super) stats: CleaningStats,
    pub(super) took: Duration,
    /// Whether tombstones and markers were kept regardless of their age.
    pub(super) was_under_replicated: bool,
}

/// The error message of a job that panicked.
pub(super) const PANICKED: &str = "the cleaner panicked; see the panic message above";

/// Scans the candidates on a cleaner thread.
pub(super) async fn scan(
    pool: Arc<CleanerPool>,
    candidates: Vec<Candidate>,
    now: Timestamp,
) -> Vec<ScannedLog> {
    let held = Arc::clone(&pool);
    let job = move || {
        let scan = |candidate: Candidate| {
            let dirt = catch_unwind(AssertUnwindSafe(|| scan_log(&candidate, now)));
            let dirt = dirt.unwrap_or_else(|_| Err(PANICKED.to_owned()));
            ScannedLog { candidate, dirt }
        };
        candidates
            .into_iter()
            .take_while(|_| !held.throttle.is_stopped())
            .map(scan)
            .collect()
    };
    // A stopped pool yields no results.
    pool.threads.run(job).await.unwrap_or_default()
}

fn scan_log(candidate: &Candidate, now: Timestamp) -> Result<Cleanable, String> {
    let log = &candidate.log;
    let cleaned = candidate.dir.logs.cleaned(&candidate.name, log.topic_id);
    let upper = log.gauges.last_stable_offset();
    let cleanable = log.reader.cleanable(&log.config, cleaned, upper, now);
    cleanable.map_err(|error| error.to_string())
}

/// The state that a cleaning carries from step to step.
struct CleaningTask {
    cleaning: Cleaning,
    candidate: Candidate,
    from: Offset,
    begun: Moment,
    seed: [u8; 16],
    /// Built by the first step.
    map: Option<OffsetMap>,
    /// The map's part of the memory metric.
    counted: Option<Counted>,
}

/// The result of one step.
enum Step {
    Replace(Box<CleaningTask>, Replacement),
    End(Outcome),
}

/// Cleans a log.
pub(super) async fn clean(
    pool: Arc<CleanerPool>,
    candidate: Candidate,
    begin: BeginCleaning,
    seed: [u8; 16],
    clock: Clock,
) -> Outcome {
    let actor = candidate.log.actor.clone();
    let dir = Arc::clone(&candidate.dir);
    let from = begin.0.first_dirty_offset;
    let begun = actor.send(begin).await;
    let mut cleaning = match begun {
        Ok(Ok(Some(cleaning))) => cleaning,
        Ok(Ok(None)) => return Outcome::Nothing,
        Ok(Err(error)) => return failed(&dir, &error),
        // The log's actor has stopped, but the log may stay listed for long, so back off.
        Err(_) => return Outcome::Nothing,
    };
    cleaning.limit_buffers(pool.buffer_bytes_max);
    if candidate.is_under_replicated {
        cleaning.keep_for_replicas();
    }
    let mut task = Box::new(CleaningTask {
        cleaning,
        candidate,
        from,
        begun: clock.now(),
        seed,
        map: None,
        counted: None,
    });
    loop {
        let held = Arc::clone(&pool);
        let job = move || {
            let step = catch_unwind(AssertUnwindSafe(|| task.step(&held, clock)));
            step.unwrap_or_else(|_| Step::End(Outcome::Failed(PANICKED.to_owned())))
        };
        let replacement = match pool.threads.run(job).await {
            Ok(Step::Replace(rest, replacement)) => {
                task = rest;
                replacement
            }
            Ok(Step::End(outcome)) => return outcome,
            // The pool was replaced after a change of settings.
            Err(_) => return Outcome::Stopped,
        };
        match actor.send(ReplaceSegments(replacement)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return failed(&dir, &error),
            Err(_) => return Outcome::Stopped,
        }
    }
}

/// Handles a storage error from the log actor. A device error fails the directory.
fn failed(dir: &LogDir, error: &StorageError) -> Outcome {
    dir.device.fail_if_device(error);
    Outcome::Failed(error.to_string())
}

impl CleaningTask {
    fn step(mut self: Box<Self>, pool: &CleanerPool, clock: Clock) -> Step {
        match self.next_replacement(pool) {
            Ok(Some(replacement)) => Step::Replace(self, replacement),
            Ok(None) => Step::End(Outcome::Cleaned(self.finish(clock))),
            Err(CleaningError::Stopped) => Step::End(Outcome::Stopped),
            // For example, retention has deleted the segments in the meantime.
            Err(CleaningError::Changed) => Step::End(Outcome::Nothing),
            Err(error) => {
                if let CleaningError::Damaged { offset, .. } = error {
                    // The scrubber determines the extent of the corruption and marks it for
                    // readers.
                    self.candidate.log.reader.suspect(offset);
                }
                Step::End(Outcome::Failed(error.to_string()))
            }
        }
    }

    fn next_replacement(
        &mut self,
        pool: &CleanerPool,
    ) -> Result<Option<Replacement>, CleaningError> {
        let device = Arc::clone(&self.candidate.dir.device);
        let mut pace = LogPace {
            throttle: &pool.throttle,
            log: &self.candidate.log.actor.clone(),
            space: device.space(),
            shortage: None,
        };
        let result = self.clean_next(pool, &mut pace);
        result.map_err(|error| pace.shortage.map_or(error, CleaningError::from))
    }

    fn clean_next(
        &mut self,
        pool: &CleanerPool,
        pace: &mut LogPace<'_>,
    ) -> Result<Option<Replacement>, CleaningError> {
        let map = match &mut self.map {
            Some(map) => map,
            None => {
                // Recovery rebuilds producer state from a snapshot below the checkpointed recovery
                // point and from the log above it. Checkpoint first, so that compaction only
                // removes records below that point.
                self.candidate.dir.logs.write_checkpoints(false)?;
                let map = OffsetMap::new(pool.dedupe_bytes, pool.load_factor, self.seed);
                let map = self.map.insert(map);
                self.cleaning.fill(map, pace)?;
                self.counted = Some(Counted::new(&pool.map_bytes, map.bytes()));
                map
            }
        };
        self.cleaning.next_replacement(map, pace)
    }

    /// Records the cleaner checkpoint after all segments have been swapped in.
    fn finish(self, clock: Clock) -> Cleaned {
        let Candidate { name, dir, log, .. } = &self.candidate;
        let upto = self.cleaning.clean_until();
        if dir.logs.note_cleaned(name, &log.actor, upto)
            && let Err(error) = dir.logs.write_checkpoints(false)
        {
            log::warn!(
                "{name}: could not write the cleaner checkpoint, so a crash would repeat this compaction: {error}"
            );
        }
        Cleaned {
            from: self.from,
            upto,
            stats: *self.cleaning.stats(),
            took: clock.now().since(self.begun),
            was_under_replicated: self.candidate.is_under_replicated,
        }
    }
}
