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
pub mod member;
pub mod messages;
pub mod share_partition;
pub mod share_state;
pub mod timers;
pub mod topic_access;
pub mod topic_watch;
pub mod topics;
pub mod transaction;
pub mod work;

use milena_wire::model::{Moment, Timestamp};
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record};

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

/// The output of a group for one input: records to append, replies to send and work to start.
///
/// The actor appends `records` as one batch and replays them into the group once they are in the
/// leader's log. It delays every reply until all records appended so far are committed. That
/// includes replies of steps without records, because they may expose the effect of an earlier,
/// uncommitted step.
///
/// If the append fails, the step has no effect: its replies are replaced with
/// [`messages::GroupError::CoordinatorNotAvailable`], and the actor calls
/// [`group::Group::handle_append_failed`].
///
/// `R` is the record type of the group type that planned the step.
#[derive(Debug, PartialEq)]
pub struct Step<R = Record> {
    /// Appended atomically.
    pub records: Vec<R>,
    /// The producer whose transaction the records belong to. Only offsets can be transactional.
    pub transaction: Option<messages::TransactionalProducer>,
    /// Sent once the records are committed.
    pub replies: Vec<(Ticket, messages::Reply)>,
    /// Started once the records are committed, and never if their append fails.
    pub work: Vec<work::Work>,
}

/// A step with records of any group type.
pub type GroupStep = Step<GroupRecord>;

impl<R> Default for Step<R> {
    fn default() -> Self {
        Step {
            records: Vec::new(),
            transaction: None,
            replies: Vec::new(),
            work: Vec::new(),
        }
    }
}

impl<R> Step<R> {
    /// Returns an empty step.
    pub fn none() -> Self {
        Step::default()
    }

    /// Returns a step with a single reply and no records.
    pub fn reply(ticket: Ticket, reply: messages::Reply) -> Self {
        Step {
            replies: vec![(ticket, reply)],
            ..Step::default()
        }
    }

    /// Returns a step that only appends records.
    pub fn append(records: Vec<R>) -> Self {
        Step {
            records,
            ..Step::default()
        }
    }

    /// Appends the records, replies and work of `other` to this step.
    pub fn then(mut self, other: Self) -> Self {
        self.records.extend(other.records);
        self.replies.extend(other.replies);
        self.work.extend(other.work);
        self
    }

    /// Converts the records to [`GroupRecord`]s.
    pub fn widen(self) -> GroupStep
    where
        R: Into<GroupRecord>,
    {
        Step {
            records: self.records.into_iter().map(Into::into).collect(),
            transaction: self.transaction,
            replies: self.replies,
            work: self.work,
        }
    }
}
