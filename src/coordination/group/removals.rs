//! Deletions that may span several steps: DeleteGroups, offsets of deleted topics, and expired
//! offsets.
//!
//! The tombstones of a large group may not fit in one batch. The remaining work is kept here with
//! an immediate deadline, so the next timeout continues it. This state is not stored: a new
//! coordinator finds deleted topics by comparing the offsets with the metadata.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{GroupStep, Now, Step, Ticket};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::{GroupRecord, Record};

use super::Group;
use super::offsets::{BatchSpace, Removal};

/// The backoff after a failed append.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The backoff while an offset cannot move to its restored topic.
const BLOCKED_BACKOFF: Duration = Duration::from_millis(200);

/// The remaining deletion work of a group.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// Pending DeleteGroups requests.
    deleting: Vec<Ticket>,
    /// The names and aliases whose offsets may have to be removed or moved.
    pub(super) topics: BTreeSet<Arc<str>>,
    /// Whether expired offsets remain.
    expiring: bool,
    /// When to continue. `None` if no work remains.
    due: Option<Moment>,
}

impl Removals {
    pub(super) fn next_timeout(&self) -> Option<Moment> {
        self.due
    }

    pub(super) fn is_idle(&self) -> bool {
        self.due.is_none()
    }

    fn is_deleting(&self) -> bool {
        !self.deleting.is_empty()
    }

    /// Fails pending DeleteGroups requests and schedules a retry of the background deletions.
    pub(super) fn handle_append_failed(&mut self, now: Now) -> GroupStep {
        let deleting = std::mem::take(&mut self.deleting);
        if self.due.is_some() {
            self.reschedule(Now {
                moment: now.moment + RETRY_AFTER,
                ..now
            });
        }
        let error = GroupError::CoordinatorNotAvailable;
        Step {
            replies: delete_replies(deleting, &Err(error)),
            ..Step::default()
        }
    }

    fn reschedule(&mut self, now: Now) {
        let idle = !self.is_deleting() && self.topics.is_empty() && !self.expiring;
        self.due = (!idle).then_some(now.moment);
    }
}

fn delete_replies(tickets: Vec<Ticket>, result: &Result<(), GroupError>) -> Vec<(Ticket, Reply)> {
    tickets
        .into_iter()
        .map(|ticket| (ticket, Reply::Delete(result.clone())))
        .collect()
}

impl Group {
    /// Handles DeleteGroups. The reply is sent with the last batch of tombstones.
    pub(super) fn delete(&mut self, now: Now, ticket: Ticket) -> GroupStep {
        self.removals.deleting.push(ticket);
        self.delete_more(now)
    }

    fn delete_more(&mut self, now: Now) -> GroupStep {
        if let Err(error) = self.check_delete() {
            return self.reject_deletion(now, error);
        }
        let mut space = BatchSpace::new(self.config.batch_bytes_max);
        let removal = self.offsets.plan_all(&self.id, &mut space);
        if removal.has_more && removal.records.is_empty() {
            return self.reject_deletion(now, GroupError::TooLarge);
        }
        let mut step = Step::append(removal.records).widen();
        if !removal.has_more && self.add_own_tombstones(&mut step.records, &mut space) {
            step.replies = delete_replies(std::mem::take(&mut self.removals.deleting), &Ok(()));
        }
        self.removals.reschedule(now);
        step
    }

    fn reject_deletion(&mut self, now: Now, error: GroupError) -> GroupStep {
        let tickets = std::mem::take(&mut self.removals.deleting);
        self.removals.reschedule(now);
        Step {
            replies: delete_replies(tickets, &Err(error)),
            ..Step::default()
        }
    }

    fn check_delete(&self) -> Result<(), GroupError> {
        if self.has_members() {
            return Err(GroupError::NonEmptyGroup);
        }
        if self.exists() {
            Ok(())
        } else {
            Err(self.not_found("group"))
        }
    }

    /// Whether the group has members or a rebalance in progress.
    pub fn has_members(&self) -> bool {
        self.kinds.current().is_some_and(|kind| !kind.is_empty())
    }

    /// Appends the tombstones of the group metadata, which are few because the group is empty.
    /// Returns `false` if they need a batch of their own.
    fn add_own_tombstones(&self, records: &mut Vec<GroupRecord>, space: &mut BatchSpace) -> bool {
        let own = self.own_tombstones();
        let fits = own
            .iter()
            .all(|record| space.take_record(record.key_bytes_max()));
        if fits || records.is_empty() {
            records.extend(own);
            return true;
        }
        false
    }

    /// Whether [`Group::handle_expiry`] would remove an offset.
    pub fn has_expired_offsets(&self, now: Now) -> bool {
        let mut space = BatchSpace::new(self.config.batch_bytes_max);
        !self.plan_expiry(now, &mut space).records.is_empty()
    }

    fn plan_expiry(&self, now: Now, space: &mut BatchSpace) -> Removal {
        self.offsets.plan_expiry(
            &self.id,
            self.offset_expiry(),
            self.config.offsets_retention,
            now.wall,
            &|topic| self.is_subscribed_to(topic),
            space,
        )
    }

    /// Enforces `offsets.retention.minutes`: removes expired offsets, and the group itself once it
    /// has neither members nor offsets.
    pub fn handle_expiry(&mut self, now: Now) -> GroupStep {
        let mut space = BatchSpace::new(self.config.batch_bytes_max);
        let removal = self.plan_expiry(now, &mut space);
        let mut step = Step::append(removal.records).widen();
        let mut has_more = removal.has_more;
        // A share group never expires, because its delivery state would be lost with it.
        let is_share = self.share_partitions().is_some();
        if !has_more && !removal.keeps_some && !self.has_members() && !is_share {
            has_more = !self.add_own_tombstones(&mut step.records, &mut space);
        }
        // A tombstone that fits in no batch is retried at the next periodic check.
        self.removals.expiring = has_more && !step.records.is_empty();
        self.removals.reschedule(now);
        step
    }

    /// Schedules the removal of offsets whose topic was deleted while no coordinator had the group
    /// loaded. `topics` must be at least as new as this coordinator's election.
    pub fn find_deleted_topics(&mut self, now: Now, topics: &dyn Topics) {
        let id_now = |topic: &str| topics.by_name(topic).map(|facts| facts.id);
        let deleted = self.offsets.deleted_topics(&id_now);
        self.queue_deleted_topics(now, &deleted);
    }

    pub(super) fn queue_deleted_topics(&mut self, now: Now, deleted: &[Arc<str>]) {
        for topic in deleted {
            if self.offsets.has_topic(topic) {
                self.removals.topics.insert(Arc::clone(topic));
            }
        }
        self.removals.reschedule(now);
    }

    /// Plans the next batch of the remaining deletions.
    pub(super) fn remove_more(&mut self, now: Now, topics: &dyn Topics) -> GroupStep {
        if self.removals.is_deleting() {
            return self.delete_more(now);
        }
        if !self.removals.topics.is_empty() {
            return self.remove_deleted_topic_offsets(now, topics);
        }
        if self.removals.expiring {
            self.handle_expiry(now)
        } else {
            Step::none()
        }
    }

    fn remove_deleted_topic_offsets(&mut self, now: Now, topics: &dyn Topics) -> GroupStep {
        let mut space = BatchSpace::new(self.config.batch_bytes_max);
        let mut plan =
            self.offsets
                .plan_topics_gone(&self.id, &self.removals.topics, topics, &mut space);
        let is_idle = plan.removal.records.is_empty();
        // Keep the topics until a pass finds no offsets, because this append may still fail.
        if is_idle && !plan.is_blocked {
            self.removals.topics.clear();
        }
        self.removals.topics.append(&mut plan.names);
        let delay = if is_idle && plan.is_blocked {
            BLOCKED_BACKOFF
        } else {
            Duration::ZERO
        };
        self.removals.reschedule(Now {
            moment: now.moment + delay,
            ..now
        });
        Step::append(plan.removal.records).widen()
    }

    /// Adds the records that save the offsets of deleted topics from being overwritten by `commits`.
    pub(super) fn save_displaced_offsets(
        &mut self,
        commits: &mut Vec<Record>,
        topics: &dyn Topics,
    ) {
        if self.removals.topics.is_empty() {
            return;
        }
        for record in self.offsets.plan_displaced(commits, topics) {
            if let Record::Offset { topic, .. } = &record {
                self.removals.topics.insert(Arc::clone(topic));
            }
            commits.push(record);
        }
    }
}
