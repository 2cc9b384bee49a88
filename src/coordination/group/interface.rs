//! The interface that every type of group implements.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::decisions::Decision;
use super::history::CurrentStatus;
use crate::config::GroupConfig;
use crate::messages::{CommitOffsets, GroupError, Summary};
use crate::topic_watch::Interests;
use crate::topics::Topics;
use crate::work::Outcome;
use crate::{GroupStep, Now, Step};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::GroupRecord;

/// The operations that [`super::Group`] needs from every type of group.
pub(super) trait Membership {
    /// Whether nothing is stored and nothing is pending, so that the state can be dropped.
    fn is_gone(&self) -> bool;

    /// Panics if an invariant does not hold between two steps. It scans all members, so only debug
    /// builds call it.
    fn assert_invariants(&self);

    /// Whether the group has no members and no rebalance in progress.
    fn is_empty(&self) -> bool;

    fn member_count(&self) -> usize;

    /// Whether any member subscribes to the topic, which protects its committed offsets.
    fn is_subscribed_to(&self, topic: &str) -> bool;

    /// Returns the topics that the members subscribe to and commit offsets for, if they are known.
    fn consumed_topics(&self) -> BTreeSet<Arc<str>> {
        BTreeSet::new()
    }

    /// Returns the approximate memory of the state that no record contains.
    fn unstored_bytes(&self) -> usize {
        0
    }

    /// Returns the part of [`Membership::unstored_bytes`] that belongs to one member.
    fn unstored_bytes_of(&self, _member: &str) -> usize {
        0
    }

    /// Returns the group's ListGroups entry.
    fn summary(&self) -> Summary;

    /// Describes the current state for `milena why group`.
    fn explain(&self, now: Now) -> CurrentStatus;

    /// Returns the decisions made since the last call.
    fn take_decisions(&mut self) -> Vec<Decision>;

    /// Returns tombstones for all stored records, in the order that Kafka's replay requires.
    fn tombstones(&self) -> Vec<GroupRecord>;

    /// Validates the committer of an OffsetCommit or TxnOffsetCommit.
    fn check_commit(&mut self, now: Now, request: &CommitOffsets) -> Result<(), GroupError>;

    /// Validates an OffsetFetch, which may contain a member id and epoch.
    fn check_fetch(&self, _member: Option<(&str, i32)>) -> Result<(), GroupError> {
        Ok(())
    }

    /// Validates an OffsetDelete.
    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        Ok(())
    }

    /// Returns when [`Membership::handle_timeout`] must be called next.
    fn next_timeout(&self) -> Option<Moment>;

    /// Handles expired deadlines.
    fn handle_timeout(&mut self, now: Now, config: &GroupConfig, topics: &dyn Topics) -> GroupStep;

    /// Returns the topics and regexes for which [`Membership::handle_topics_changed`] must be
    /// called. The topics may be in any order.
    fn interests(&self) -> Interests {
        Interests::default()
    }

    /// Handles created, expanded or deleted topics.
    fn handle_topics_changed(&mut self, _: Now, _: &GroupConfig, _: &dyn Topics) -> GroupStep {
        Step::none()
    }

    /// Handles the outcome of requested work. The work may have been requested by an earlier group
    /// with the same id, even by one of another type.
    fn handle_outcome(&mut self, _: Now, _: &GroupConfig, _: Outcome, _: &dyn Topics) -> GroupStep {
        Step::none()
    }

    /// Starts the sessions and resumes unfinished work, once all records are loaded.
    fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> GroupStep;

    /// Rolls back the soft state of a step whose append failed. Only the replies of the returned
    /// step are used.
    fn handle_append_failed(&mut self, now: Now, config: &GroupConfig) -> GroupStep;
}
