//! How far the opening of a directory's logs is, said in the log of the broker.
//!
//! Told by the threads that open and recover; whoever makes progress says so when nothing was said
//! for a while, so that no timer is needed. Invariant: at a start there is one last line for each
//! time all logs that were to be opened are.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::runtime::clock::Clock;
use milena_storage::{Progress, RecoveryReport};
use milena_wire::model::Moment;

/// Between two lines about one directory.
const SAID_EVERY_MS: u64 = 3_000;
/// Strange files of one directory that are named; the others are counted.
const STRANGE_NAMED_MAX: u64 = 10;
const MIB: f64 = 1_048_576.0;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct OpeningProgress {
    /// Whether the last broker here stopped after flushing everything.
    was_stopped_cleanly: bool,
    /// Whether the broker does not just start.
    is_running: AtomicBool,
    began: AtomicU64,
    said: AtomicU64,
    logs: AtomicU64,
    done: AtomicU64,
    offline: AtomicU64,
    /// Logs that were looked into, and what was found.
    recovered: AtomicU64,
    segments: AtomicU64,
    bytes_found: AtomicU64,
    bytes_scanned: AtomicU64,
    bytes_cut: AtomicU64,
    indexes: AtomicU64,
    strange: AtomicU64,
}

impl OpeningProgress {
    /// Of a directory that the last broker left so.
    pub(super) fn new(was_stopped_cleanly: bool) -> OpeningProgress {
        OpeningProgress {
            was_stopped_cleanly,
            ..OpeningProgress::default()
        }
    }

    /// So many more logs are to be opened.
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
            self.said.store(now.0, Relaxed);
        }
        self.logs.fetch_add(logs as u64, Relaxed);
    }

    /// From now on logs are opened a few at a time, and only what takes long is worth a line.
    pub(super) fn end_start(&self, directory: &Path) {
        self.is_running.store(true, Relaxed);
        let unnamed = self.strange.load(Relaxed).saturating_sub(STRANGE_NAMED_MAX);
        if unnamed > 0 {
            log::warn!("so are {unnamed} more files in {}", directory.display());
        }
    }

    /// A log was looked into.
    pub(crate) fn note_recovered(&self, directory: &Path, report: &RecoveryReport) {
        self.recovered.fetch_add(1, Relaxed);
        self.segments
            .fetch_add(report.segments_scanned as u64, Relaxed);
        self.bytes_cut.fetch_add(report.bytes_cut, Relaxed);
        let indexes = report.indexes_rebuilt + report.indexes_wrong;
        self.indexes.fetch_add(indexes as u64, Relaxed);
        for name in &report.strange {
            if self.strange.fetch_add(1, Relaxed) < STRANGE_NAMED_MAX {
                let path = directory.join(name);
                log::warn!("{} is no file of a log; it is left alone", path.display());
            }
        }
    }

    /// A log is open, or offline.
    pub(crate) fn note_done(&self, directory: &Path, clock: Clock, is_open: bool) {
        self.offline.fetch_add(u64::from(!is_open), Relaxed);
        let done = self.done.fetch_add(1, Relaxed) + 1;
        if done < self.logs.load(Relaxed) {
            self.say_sometimes(directory, clock);
            return;
        }
        let took_ms = clock.now().0.saturating_sub(self.began.load(Relaxed));
        if self.is_running.load(Relaxed) && took_ms < SAID_EVERY_MS {
            return;
        }
        let open = done - self.offline.load(Relaxed);
        let directory = directory.display();
        log::info!(
            "{directory}: opened {open} partitions in {took_ms} ms{}",
            self.details()
        );
    }

    /// How the last broker stopped, and what had to be done about it.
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

    fn say_sometimes(&self, directory: &Path, clock: Clock) {
        let (now, said) = (clock.now().0, self.said.load(Relaxed));
        let is_due = now.saturating_sub(said) >= SAID_EVERY_MS;
        // Of several threads at a time one says it.
        if !is_due
            || self
                .said
                .compare_exchange(said, now, Relaxed, Relaxed)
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

#[expect(clippy::cast_precision_loss, reason = "for people")]
fn mebibytes(bytes: &AtomicU64) -> f64 {
    bytes.load(Relaxed) as f64 / MIB
}

/// What a recovery tells.
pub(crate) struct Told<'a> {
    pub(crate) progress: &'a OpeningProgress,
    pub(crate) directory: &'a Path,
    pub(crate) clock: Clock,
}

impl Progress for Told<'_> {
    fn found(&self, bytes: u64) {
        self.progress.bytes_found.fetch_add(bytes, Relaxed);
    }

    fn scanned(&self, bytes: u64) {
        self.progress.bytes_scanned.fetch_add(bytes, Relaxed);
        self.progress.say_sometimes(self.directory, self.clock);
    }
}
