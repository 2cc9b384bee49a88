//! Enforces a broker-wide limit on open segment files, with second-chance eviction per log.
//!
//! Shared by the [`Handles`](super::handles::Handles) of all logs. Opening a file beyond the limit
//! closes the files of the least recently used log, which reopens them on demand. A file that is
//! being read or flushed stays open until that operation ends.
//!
//! Closing a file with unflushed data is safe: the flush reopens it, and since Linux 4.17 an
//! unreported write-back error is also returned through a new descriptor. No two locks of this
//! module are ever held together.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::cache::{Eviction, FileCache};

/// The limit on open files shared by all logs of a broker.
#[derive(Debug)]
pub struct OpenFiles {
    max: usize,
    count: AtomicUsize,
    /// The eviction queue: logs with open files, least recently seen in use first.
    logs: Mutex<VecDeque<Weak<FileCache>>>,
}

impl OpenFiles {
    /// Creates a limit of `max` open files across all logs.
    pub fn new(max: usize) -> OpenFiles {
        OpenFiles {
            max,
            count: AtomicUsize::new(0),
            logs: Mutex::default(),
        }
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

    pub(super) fn note_closed(&self, count: usize) {
        self.count.fetch_sub(count, Ordering::Relaxed);
    }

    /// Adds a log to the eviction queue when it opens its first file.
    pub(super) fn enqueue(&self, log: &Arc<FileCache>) {
        self.logs().push_back(Arc::downgrade(log));
    }

    /// Closes files until the count is within the limit.
    pub(super) fn enforce_limit(&self) {
        // The first pass skips recently used logs and clears their bit. The second can evict them.
        let turns = 2 * self.logs().len();
        for _ in 0..turns {
            if self.count() <= self.max || !self.sweep_next() {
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
                // Dropping `files` closes them, with no lock held.
                Eviction::Files(files) => self.note_closed(files.len()),
            }
        }
        true
    }

    fn logs(&self) -> MutexGuard<'_, VecDeque<Weak<FileCache>>> {
        // The queue stays valid after a panic.
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
