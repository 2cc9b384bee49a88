//! Logs the progress of opening and recovering a directory's logs.
//!
//! The recovery threads update it, and the one that finds the interval elapsed writes a line, so no
//! timer is needed. During startup, each batch of logs ends with one summary line.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::runtime::clock::Clock;
use milena_storage::{Progress, RecoveryReport};
use milena_wire::model::Moment;

/// The minimum interval between two progress lines for one directory.
const LOG_INTERVAL_MS: u64 = 3_000;
/// The maximum unknown files per directory that are logged by name. The rest are counted.
const UNKNOWN_FILES_LOGGED_MAX: u64 = 10;
const MIB: f64 = 1_048_576.0;

/// The counters of the current batch of logs in one directory.
#[derive(Debug, Default)]
pub(crate) struct RecoveryProgress {
    /// Whether the previous run shut down cleanly.
    was_stopped_cleanly: bool,
    /// Whether startup has finished.
    is_running: AtomicBool,
    began: AtomicU64,
    logged_at: AtomicU64,
    logs: AtomicU64,
    done: AtomicU64,
    offline: AtomicU64,
    /// The logs that went through recovery. The following fields count its findings.
    recovered: AtomicU64,
    segments: AtomicU64,
    bytes_found: AtomicU64,
    bytes_scanned: AtomicU64,
    bytes_cut: AtomicU64,
    indexes: AtomicU64,
    strange: AtomicU64,
}

impl RecoveryProgress {
    pub(super) fn new(was_stopped_cleanly: bool) -> RecoveryProgress {
        RecoveryProgress {
            was_stopped_cleanly,
            ..RecoveryProgress::default()
        }
    }

    /// Adds `logs` to the current batch, or starts a new batch if that one is complete.
    pub(crate) fn begin(&self, now: Moment, logs: usize) {
        if self.done.load(Relaxed) == self.logs.load(Relaxed) {
            for counter in [
                &self.logs,
                &self.done,
                &self.offline,
                &self.recovered,
                &self.segments,
                &self.bytes_found,
                &self.bytes_scanned,
                &self.bytes_cut,
                &self.indexes,
            ] {
                counter.store(0, Relaxed);
            }
            self.began.store(now.0, Relaxed);
            self.logged_at.store(now.0, Relaxed);
        }
        self.logs.fetch_add(logs as u64, Relaxed);
    }

    /// Ends startup. From now on, only batches that take long are logged.
    pub(super) fn end_start(&self, directory: &Path) {
        self.is_running.store(true, Relaxed);
        let unnamed = self
            .strange
            .load(Relaxed)
            .saturating_sub(UNKNOWN_FILES_LOGGED_MAX);
        if unnamed > 0 {
            log::warn!(
                "ignoring {unnamed} more unknown files in {}",
                directory.display()
            );
        }
    }

    /// Counts the recovery of one log.
    pub(crate) fn note_recovered(&self, directory: &Path, report: &RecoveryReport) {
        self.recovered.fetch_add(1, Relaxed);
        self.segments
            .fetch_add(report.segments_scanned as u64, Relaxed);
        self.bytes_cut.fetch_add(report.bytes_cut, Relaxed);
        let indexes = report.indexes_rebuilt + report.indexes_wrong;
        self.indexes.fetch_add(indexes as u64, Relaxed);
        for name in &report.strange {
            if self.strange.fetch_add(1, Relaxed) < UNKNOWN_FILES_LOGGED_MAX {
                let path = directory.join(name);
                log::warn!("ignoring {}, which is not a log file", path.display());
            }
        }
    }

    /// Counts a log as opened or offline.
    pub(crate) fn note_done(&self, directory: &Path, clock: Clock, is_open: bool) {
        self.offline.fetch_add(u64::from(!is_open), Relaxed);
        let done = self.done.fetch_add(1, Relaxed) + 1;
        if done < self.logs.load(Relaxed) {
            self.log_progress_if_due(directory, clock);
            return;
        }
        let took_ms = clock.now().0.saturating_sub(self.began.load(Relaxed));
        if self.is_running.load(Relaxed) && took_ms < LOG_INTERVAL_MS {
            return;
        }
        let open = done - self.offline.load(Relaxed);
        let directory = directory.display();
        log::info!(
            "{directory}: opened {open} partitions in {took_ms} ms{}",
            self.details()
        );
    }

    /// Describes the previous shutdown and the recovery work, for the summary line.
    fn details(&self) -> String {
        let mut details = match (self.is_running.load(Relaxed), self.was_stopped_cleanly) {
            (true, _) => String::new(),
            (false, true) => " after a clean shutdown".to_owned(),
            (false, false) => " after an unclean shutdown".to_owned(),
        };
        let recovered = self.recovered.load(Relaxed);
        if recovered > 0 {
            details.push_str(&format!(
                ", {recovered} of them recovered ({:.1} MiB in {} segments checked, {} indexes rebuilt, {} bytes truncated)",
                mebibytes(&self.bytes_scanned),
                self.segments.load(Relaxed),
                self.indexes.load(Relaxed),
                self.bytes_cut.load(Relaxed),
            ));
        }
        match self.offline.load(Relaxed) {
            0 => details,
            offline => format!("{details}; {offline} more are offline"),
        }
    }

    fn log_progress_if_due(&self, directory: &Path, clock: Clock) {
        let now = clock.now().0;
        let logged_at = self.logged_at.load(Relaxed);
        let is_due = now.saturating_sub(logged_at) >= LOG_INTERVAL_MS;
        // If several threads get here at once, only one logs.
        if !is_due
            || self
                .logged_at
                .compare_exchange(logged_at, now, Relaxed, Relaxed)
                .is_err()
        {
            return;
        }
        log::info!(
            "{}: opened {} of {} partitions, checked {:.1} of {:.1} MiB so far",
            directory.display(),
            self.done.load(Relaxed),
            self.logs.load(Relaxed),
            mebibytes(&self.bytes_scanned),
            mebibytes(&self.bytes_found),
        );
    }
}

#[expect(clippy::cast_precision_loss, reason = "only for display")]
fn mebibytes(bytes: &AtomicU64) -> f64 {
    bytes.load(Relaxed) as f64 / MIB
}

/// Forwards the progress of one log's recovery to its directory's counters.
pub(crate) struct ProgressReporter<'a> {
    pub(crate) progress: &'a RecoveryProgress,
    pub(crate) directory: &'a Path,
    pub(crate) clock: Clock,
}

impl Progress for ProgressReporter<'_> {
    fn found(&self, bytes: u64) {
        self.progress.bytes_found.fetch_add(bytes, Relaxed);
    }

    fn scanned(&self, bytes: u64) {
        self.progress.bytes_scanned.fetch_add(bytes, Relaxed);
        self.progress
            .log_progress_if_due(self.directory, self.clock);
    }
}
