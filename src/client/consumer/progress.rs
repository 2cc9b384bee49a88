//! Tracks the consumed, processed and committed positions of a partition. Polls update it and the
//! actor reads it for commits.
//!
//! Every seek creates a new [`Progress`], which distinguishes new data from data fetched earlier.
//! Auto-commit covers only records returned before the latest poll started, even across a refetch.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    /// The offset of the next record.
    pub(super) offset: Offset,
    /// The leader epoch of the previous record, or [`LeaderEpoch::NONE`] if unknown.
    pub(super) leader_epoch: LeaderEpoch,
}

impl Position {
    /// Creates a position with an unknown leader epoch.
    pub(super) fn at(offset: Offset) -> Position {
        Position {
            offset,
            leader_epoch: LeaderEpoch::NONE,
        }
    }
}

/// The application's progress in one partition since the last seek.
#[derive(Debug)]
pub(super) struct Progress {
    partition: TopicPartition,
    /// Shared with the trackers that replace this one after a refetch.
    reached: Arc<Mutex<Reached>>,
    is_invalidated: AtomicBool,
    is_paused: AtomicBool,
}

/// The lock on this value is held only to copy positions in or out.
#[derive(Debug, Clone, Copy)]
struct Reached {
    /// The position after the last record returned to the application.
    taken: Position,
    /// The position after the last record returned before the latest poll started.
    done: Position,
    /// The last auto-committed position.
    committed: Option<Position>,
}

impl Progress {
    /// Starts tracking at `at`.
    pub(super) fn new(partition: TopicPartition, at: Position, is_paused: bool) -> Arc<Progress> {
        Arc::new(Progress {
            partition,
            reached: Arc::new(Mutex::new(Reached {
                taken: at,
                done: at,
                committed: None,
            })),
            is_invalidated: AtomicBool::new(false),
            is_paused: AtomicBool::new(is_paused),
        })
    }

    /// Returns a tracker for a refetch from `at`, which is at or before the consumed position.
    /// Records that the application is still processing remain unprocessed.
    pub(super) fn again(&self, at: Position, is_paused: bool) -> Arc<Progress> {
        let mut reached = self.reached();
        reached.taken = at;
        if reached.done.offset >= at.offset {
            reached.done = at;
        }
        Arc::new(Progress {
            partition: self.partition.clone(),
            reached: Arc::clone(&self.reached),
            is_invalidated: AtomicBool::new(false),
            is_paused: AtomicBool::new(is_paused),
        })
    }

    fn reached(&self) -> MutexGuard<'_, Reached> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Returns the position after the last record returned to the application.
    pub(super) fn taken(&self) -> Position {
        self.reached().taken
    }

    /// Returns the position up to which the application has processed the records.
    #[cfg(test)]
    pub(super) fn done(&self) -> Position {
        self.reached().done
    }

    /// Marks all records before `position` as returned to the application.
    pub(super) fn take(&self, position: Position) {
        self.reached().taken = position;
    }

    /// Marks all returned records as processed. Called when the application polls again.
    pub(super) fn finish(&self) {
        let mut reached = self.reached();
        reached.done = reached.taken;
    }

    /// Returns the processed position if it differs from the committed one, and marks it as
    /// committed.
    pub(super) fn take_uncommitted(&self) -> Option<Position> {
        let mut reached = self.reached();
        let done = Some(reached.done);
        (std::mem::replace(&mut reached.committed, done) != done).then_some(reached.done)
    }

    /// Clears the committed position after a failed commit, so that it is committed again.
    pub(super) fn forget_committed(&self) {
        self.reached().committed = None;
    }

    /// Invalidates the buffered records after a seek or a revocation.
    pub(super) fn end(&self) {
        self.is_invalidated.store(true, Ordering::Release);
    }

    /// Returns whether [`Progress::end`] has been called.
    pub(super) fn is_invalidated(&self) -> bool {
        self.is_invalidated.load(Ordering::Acquire)
    }

    /// Pauses or resumes the delivery of buffered records.
    pub(super) fn pause(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }
}
