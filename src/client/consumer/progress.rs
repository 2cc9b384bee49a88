//! How far the program has come with a partition: written where it takes records, read where offsets are
//! committed.
//!
//! Made anew whenever reading begins somewhere, so that what was fetched before is told apart. Invariant:
//! what is committed by itself was done before the last poll began, also when the same is fetched again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};

/// A place between two records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    /// The offset of the next record.
    pub(super) offset: Offset,
    /// The leader epoch of the one before; [`LeaderEpoch::NONE`] if it is not known.
    pub(super) leader_epoch: LeaderEpoch,
}

impl Position {
    /// An offset, whatever is before it.
    pub(super) fn at(offset: Offset) -> Position {
        Position {
            offset,
            leader_epoch: LeaderEpoch::NONE,
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct Progress {
    partition: TopicPartition,
    /// Shared by those that go on where another one was.
    reached: Arc<Mutex<Reached>>,
    is_over: AtomicBool,
    is_paused: AtomicBool,
}

/// Copied in and out; nobody works while it is locked.
#[derive(Debug, Clone, Copy)]
struct Reached {
    /// Behind the last record that was given to the program.
    taken: Position,
    /// Behind the last record that it was given by an earlier poll than the last.
    done: Position,
    /// What was committed by itself of it.
    committed: Option<Position>,
}

impl Progress {
    /// Reading begins.
    pub(super) fn new(partition: TopicPartition, at: Position, is_paused: bool) -> Arc<Progress> {
        Arc::new(Progress {
            partition,
            reached: Arc::new(Mutex::new(Reached {
                taken: at,
                done: at,
                committed: None,
            })),
            is_over: AtomicBool::new(false),
            is_paused: AtomicBool::new(is_paused),
        })
    }

    /// Reading goes on from there, where the program was or before: it still works on what it was given.
    pub(super) fn again(&self, at: Position, is_paused: bool) -> Arc<Progress> {
        let mut reached = self.reached();
        reached.taken = at;
        if reached.done.offset >= at.offset {
            reached.done = at;
        }
        Arc::new(Progress {
            partition: self.partition.clone(),
            reached: Arc::clone(&self.reached),
            is_over: AtomicBool::new(false),
            is_paused: AtomicBool::new(is_paused),
        })
    }

    fn reached(&self) -> MutexGuard<'_, Reached> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is read.
    pub(super) fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Behind the last record that was given to the program.
    pub(super) fn taken(&self) -> Position {
        self.reached().taken
    }

    /// What the program has surely done with.
    #[cfg(test)]
    pub(super) fn done(&self) -> Position {
        self.reached().done
    }

    /// The program is given everything before this position.
    pub(super) fn take(&self, position: Position) {
        self.reached().taken = position;
    }

    /// The program asks for more, and so has done with what it was given.
    pub(super) fn finish(&self) {
        let mut reached = self.reached();
        reached.done = reached.taken;
    }

    /// What is done and was not committed yet; notes that it is now.
    pub(super) fn take_news(&self) -> Option<Position> {
        let mut reached = self.reached();
        let done = Some(reached.done);
        (std::mem::replace(&mut reached.committed, done) != done).then_some(reached.done)
    }

    /// What was noted as committed is not.
    pub(super) fn forget_committed(&self) {
        self.reached().committed = None;
    }

    /// Nothing more of it is to be given: the partition is gone, or is read from elsewhere on.
    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Release);
    }

    /// Whether that was said.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    /// Nothing of it is to be given for now, or again.
    pub(super) fn pause(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Release);
    }

    /// Whether that was said.
    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }
}
