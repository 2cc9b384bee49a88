//! State machines of the group coordinator and the transaction coordinator.
//!
//! `actors::groups::group` drives one group, `actors::groups::shard` one partition of
//! `__consumer_offsets`, and `actors::transactions::shard` the [`transaction`] state machines. This
//! crate uses no actors, clocks, files or randomness.
//!
//! Invariant: *hard state* (state that is persisted) changes only in `replay`, so it always equals
//! the result of replaying the log. Pending joins, sessions and deadlines are *soft state* and are
//! lost when the coordinator moves.

pub mod config;
pub mod group;
pub mod lag;
pub mod messages;
pub mod timers;
pub mod topic_access;
pub mod topics;
pub mod transaction;

use milena_wire::model::{Moment, Timestamp};
use milena_wire::protocol::consumer_offsets::Record;

/// Identifies a request that is waiting for its reply. The actor maps it to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The current time, passed to every step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, for deadlines.
    pub moment: Moment,
    /// Wall-clock time, for records.
    pub wall: Timestamp,
}

/// The output of a group for one input: records to append and replies to send.
///
/// The actor appends `records` as one batch and replays them into the group once they are in the
/// leader's log. It delays every reply until all records appended so far are committed. That
/// includes replies of steps without records, because they may expose the effect of an earlier,
/// uncommitted step.
///
/// If the append fails, the step has no effect: its replies are replaced with
/// [`messages::GroupError::CoordinatorNotAvailable`], and the actor calls
/// [`group::Group::handle_append_failed`].
#[derive(Debug, Default, PartialEq)]
pub struct Step {
    /// Appended atomically.
    pub records: Vec<Record>,
    /// The producer whose transaction the records belong to. Only offsets can be transactional.
    pub transaction: Option<messages::TransactionalProducer>,
    /// Sent once the records are committed.
    pub replies: Vec<(Ticket, messages::Reply)>,
}

impl Step {
    /// Returns a step without records or replies.
    pub fn none() -> Step {
        Step::default()
    }

    /// Returns a step with a single reply and no records.
    pub fn reply(ticket: Ticket, reply: messages::Reply) -> Step {
        Step {
            replies: vec![(ticket, reply)],
            ..Step::default()
        }
    }

    /// Appends the records and replies of `other` to this step.
    pub fn then(mut self, other: Step) -> Step {
        self.records.extend(other.records);
        self.replies.extend(other.replies);
        self
    }
}
