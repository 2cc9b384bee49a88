//! Enforces a broker-wide limit on open segment files, with second-chance eviction per log.
//!
//! Shared by the [`Handles`](super::handles::Handles) of all logs. Opening a file beyond the limit
//! closes the files of the least recently used log, which reopens them on demand. A file that is
//! being read, sent or flushed stays open until that ends. Such a *lingering* file counts towards
//! the limit, and readers keep no more files while these [are scarce](OpenFiles::are_scarce).
//!
//! Closing a file with unflushed data is safe: the flush reopens it, and since Linux 4.17 an
//! unreported write-back error is also returned through a new descriptor. No two locks of this
//! module are ever held together.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::cache::{Eviction, FileCache, OpenFile};
use crate::disk::DiskFile;

/// A count stops after it has found this many lingering files still open, which bounds its cost.
const LINGERING_CHECKS: usize = 8;

/// The limit on open files shared by all logs of a broker.
#[derive(Debug)]
pub struct OpenFiles {
    max: usize,
    count: AtomicUsize,
    /// The eviction queue: logs with open files, least recently seen in use first.
    logs: Mutex<VecDeque<Weak<FileCache>>>,
    /// Files that were in use when their logs closed them. Some may be closed by now.
    lingering: Mutex<VecDeque<Weak<dyn DiskFile>>>,
    /// The length of `lingering`, readable without its lock.
    lingering_count: AtomicUsize,
}

impl OpenFiles {
    /// Creates a limit of `max` open files across all logs.
    pub fn new(max: usize) -> OpenFiles {
        OpenFiles {
            max,
            count: AtomicUsize::new(0),
            logs: Mutex::default(),
            lingering: Mutex::default(),
            lingering_count: AtomicUsize::new(0),
        }
    }

    /// Whether lingering files take half of the limit.
    #[doc(hidden)]
    pub fn are_scarce(&self) -> bool {
        let half = self.max / 2;
        self.lingering_count.load(Ordering::Relaxed) > half && self.count_lingering(None) > half
    }

    /// Returns how many files one reader may open before it checks [`Self::are_scarce`] again.
    #[doc(hidden)]
    pub fn per_reader(&self) -> usize {
        (self.max / 16).clamp(1, 512)
    }

    /// Returns the number of open files.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Closes the files of every log that has not been used since the previous call.
    pub fn close_unused(&self) {
        let turns = self.logs().len();
        for _ in 0..turns {
            if !self.sweep_next() {
                break;
            }
        }
    }

    pub(super) fn note_opened(&self, count: usize) {
        self.count.fetch_add(count, Ordering::Relaxed);
    }

    /// Closes files that a log has removed from its cache.
    pub(super) fn close(&self, files: Vec<OpenFile>) {
        self.count.fetch_sub(files.len(), Ordering::Relaxed);
        for OpenFile { file, .. } in files {
            if Arc::strong_count(&file) > 1 {
                self.count_lingering(Some(Arc::downgrade(&file)));
            }
        }
    }

    /// Removes some closed files from the lingering ones, appends `added`, and returns their number.
    /// The result is an upper bound.
    fn count_lingering(&self, added: Option<Weak<dyn DiskFile>>) -> usize {
        let mut files = lock(&self.lingering);
        let mut open = 0;
        while open < LINGERING_CHECKS.min(files.len())
            && let Some(file) = files.pop_front()
        {
            if file.strong_count() > 0 {
                files.push_back(file);
                open += 1;
            }
        }
        files.extend(added);
        self.lingering_count.store(files.len(), Ordering::Relaxed);
        files.len()
    }

    /// Adds a log to the eviction queue when it opens its first file.
    pub(super) fn enqueue(&self, log: &Arc<FileCache>) {
        self.logs().push_back(Arc::downgrade(log));
    }

    /// Closes files until they are within the limit together with the lingering ones. The logs keep
    /// a quarter of the limit in any case.
    pub(super) fn enforce_limit(&self) {
        let room = self.max.saturating_sub(self.count_lingering(None));
        let max = room.max(self.max / 4);
        // The first pass skips recently used logs and clears their bit. The second can evict them.
        let turns = 2 * self.logs().len();
        for _ in 0..turns {
            if self.count() <= max || !self.sweep_next() {
                break;
            }
        }
    }

    /// Takes the next log from the queue and requeues it if it was used, or else closes its files.
    /// Returns `false` if the queue is empty.
    fn sweep_next(&self) -> bool {
        let Some(next) = self.logs().pop_front() else {
            return false;
        };
        if let Some(log) = next.upgrade() {
            match log.evict_unless_used() {
                Eviction::Used => self.logs().push_back(next),
                Eviction::Files(files) => self.close(files),
            }
        }
        true
    }

    fn logs(&self) -> MutexGuard<'_, VecDeque<Weak<FileCache>>> {
        lock(&self.logs)
    }
}

fn lock<T>(queue: &Mutex<VecDeque<T>>) -> MutexGuard<'_, VecDeque<T>> {
    // A queue stays valid after a panic.
    queue.lock().unwrap_or_else(PoisonError::into_inner)
}
