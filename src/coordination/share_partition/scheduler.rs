//! Decides when the actor of a share-partition delivers, writes, verifies and stops.
//!
//! It is separate from [`SharePartition`] because requests arrive before the state is loaded.
//! Invariant: at most one verification and one write of dead letters are in flight.

use std::mem::take;

use super::{Checkpoint, DeadLetters, SharePartition};
use milena_wire::model::Offset;
use milena_wire::model::share::{StateSummary, StateWrite};

/// The maximum number of dead letters between two writes of the state.
const DEAD_LETTERS_MAX: i64 = 500;

/// The background work of one share-partition.
#[derive(Debug, Default)]
pub struct Scheduler {
    /// Whether the next write waits for the backoff after a failure.
    is_backing_off: bool,
    /// Whether a session has added the partition since the latest verification began.
    needs_verification: bool,
    /// The confirmed progress when the running verification began.
    verifying: Option<Checkpoint>,
    is_writing_dead_letters: bool,
    /// Whether a request has arrived in the current idle interval.
    is_used: bool,
}

impl Scheduler {
    /// Notes that a request has arrived, or is still waiting.
    pub fn handle_request(&mut self) {
        self.is_used = true;
    }

    /// Pauses delivery until the state has been compared with the coordinator's, because a session
    /// has added the partition.
    pub fn handle_attach(&mut self) {
        self.needs_verification = true;
    }

    /// Returns the offset at which the next delivery starts, if records may be delivered now.
    pub fn next_offset(&self, partition: &SharePartition) -> Option<Offset> {
        if self.needs_verification || self.verifying.is_some() {
            return None;
        }
        partition.next_offset()
    }

    /// Returns whether the caller must read the coordinator's summary now.
    pub fn start_verification(&mut self, partition: &SharePartition) -> bool {
        if !self.needs_verification || self.verifying.is_some() {
            return false;
        }
        self.verifying = partition.checkpoint();
        self.needs_verification = self.verifying.is_none();
        self.verifying.is_some()
    }

    /// Schedules another verification, because the summary could not be read.
    pub fn handle_verification_failed(&mut self) {
        debug_assert!(self.verifying.is_some());
        self.verifying = None;
        self.needs_verification = true;
    }

    /// Returns whether the coordinator still has the loaded state. A power loss can take progress
    /// from it without changing its epoch, so the progress is compared as well.
    pub fn verify(&mut self, partition: &SharePartition, summary: &StateSummary) -> bool {
        let confirmed = self.verifying.take();
        debug_assert!(confirmed.is_some());
        summary.start_offset.is_some_and(|start_offset| {
            let stored = Checkpoint {
                start_offset,
                delivery_complete_count: summary.delivery_complete_count,
            };
            summary.state_epoch == partition.state_epoch()
                && Some(stored) >= confirmed
                && start_offset <= partition.start_offset()
        })
    }

    /// Plans the next write of the state, if one is due.
    pub fn next_write(&self, partition: &mut SharePartition) -> Option<StateWrite> {
        if self.is_backing_off {
            return None;
        }
        partition.next_write()
    }

    /// Delays the retry of a write until [`Self::handle_backoff_ended`].
    pub fn handle_write_failed(&mut self, partition: &mut SharePartition) {
        partition.handle_write_result(false);
        self.is_backing_off = true;
    }

    pub fn handle_backoff_ended(&mut self) {
        self.is_backing_off = false;
    }

    /// Returns the dead letters that the caller must write now.
    pub fn next_dead_letters(&mut self, partition: &SharePartition) -> Option<Vec<DeadLetters>> {
        if self.is_writing_dead_letters {
            return None;
        }
        let letters = partition.next_dead_letters(DEAD_LETTERS_MAX);
        self.is_writing_dead_letters = !letters.is_empty();
        self.is_writing_dead_letters.then_some(letters)
    }

    pub fn handle_dead_letters_done(
        &mut self,
        partition: &mut SharePartition,
        letters: &[DeadLetters],
    ) {
        debug_assert!(self.is_writing_dead_letters);
        self.is_writing_dead_letters = false;
        partition.handle_dead_letters_done(letters);
    }

    /// Ends an idle interval, and returns whether the actor must stop.
    pub fn end_idle_interval(&mut self, partition: Option<&SharePartition>) -> bool {
        !take(&mut self.is_used) && partition.is_none_or(SharePartition::is_idle)
    }
}
