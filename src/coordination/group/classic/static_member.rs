//! Static members that rejoin without a member id, typically after a restart (KIP-345, KIP-814).
//!
//! Called by `new_member`. Invariant: there is one member per `group.instance.id`. The newest wins
//! and fences its predecessor.

use std::sync::Arc;

use super::{ClassicGroup, Plan, State};
use crate::group::decisions::{Decision, MemberLabel};
use crate::messages::{GroupError, Join, Reply};
use crate::{Now, Step, Ticket};
use milena_wire::protocol::consumer_offsets::Record;

impl ClassicGroup {
    /// Whether a static member has this `group.instance.id`.
    pub(in crate::group) fn has_instance(&self, instance_id: &str) -> bool {
        self.members.of_instance(instance_id).is_some()
    }

    /// Replaces member `old` with `new`. If the group is stable and the selected protocol stays the
    /// same, the new id is persisted without a rebalance.
    pub(super) fn replace_static_member(
        &mut self,
        now: Now,
        old: &Arc<str>,
        new: Arc<str>,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        let leader = self.members.leader().cloned().unwrap_or_default();
        let can_skip = join.supports_skipping_assignment;
        let Some(plan) = self.swap(now, old, &new, step) else {
            return;
        };
        let label = MemberLabel::new(&new, &join.client);
        self.decisions.push(Decision::Replaced(label));
        let instance_id = join.instance_id.clone();
        self.update_member(&new, join, ticket, step);
        match self.state {
            State::Stable if self.members.select_protocol() == self.protocol => {
                self.members.take_join(&new);
                self.restart_session(&new, now);
                self.plan = Some(plan);
                step.records.push(self.record());
                let reply = self.replacement_reply(&new, leader, can_skip);
                step.replies.push((ticket, reply));
            }
            // The leader may already have the old id, so it must compute a new assignment.
            _ => {
                self.restart_session(&new, now);
                self.rebalance_or_complete(now, step);
                self.rename_stored(instance_id, new, step);
            }
        }
    }

    /// Rewrites the stored generation with the member's new id. Otherwise the next coordinator
    /// would load the old id and fence the member.
    fn rename_stored(&mut self, instance_id: Option<Arc<str>>, new: Arc<str>, step: &mut Step) {
        let Some(mut value) = self.stored.as_deref().cloned() else {
            return;
        };
        let mut members = value.members.iter_mut();
        let Some(member) = members.find(|member| member.instance_id == instance_id) else {
            return;
        };
        if value.leader.as_ref() == Some(&member.member_id) {
            value.leader = Some(new.clone());
        }
        member.member_id = new;
        self.plan = Some(Plan::MemberIdChange);
        step.records.push(Record::ClassicGroup {
            group: self.id.clone(),
            value: Some(value),
        });
    }

    /// Builds the response for a static member that rejoins without a rebalance. A client that
    /// cannot skip the assignment must not learn that it is the leader, or it would compute an
    /// assignment that is ignored. It gets the previous leader id instead, which is its own old id.
    fn replacement_reply(&self, member_id: &Arc<str>, leader: Arc<str>, can_skip: bool) -> Reply {
        let is_leader = can_skip && self.members.is_leader(member_id);
        let mut joined = self.joined(member_id, is_leader);
        joined.skip_assignment = is_leader;
        if !can_skip {
            joined.leader = leader;
        }
        Reply::Join(Ok(joined))
    }

    /// Changes a member's id and fences the requests that are parked under the old id.
    fn swap(&mut self, now: Now, old: &Arc<str>, new: &Arc<str>, step: &mut Step) -> Option<Plan> {
        let fenced = GroupError::FencedInstanceId;
        self.reject_parked_join(old, fenced.clone(), old.clone(), step);
        self.reject_parked_sync(old, fenced, step);
        let was_leader = self.members.is_leader(old);
        let member = self.members.remove(old)?;
        self.stop_session(old);
        let mut renamed = member.clone();
        renamed.id = new.clone();
        renamed.is_new = false;
        self.members.insert(renamed);
        if was_leader {
            self.members.set_leader(Some(new.clone()));
        }
        if self.pending_sync.remove(old) {
            self.pending_sync.insert(new.clone());
        }
        self.restart_session(new, now);
        Some(Plan::Replacement {
            old: Box::new(member),
            new: new.clone(),
            was_leader,
        })
    }

    /// Restores the member's old id after the replacement record failed to append.
    pub(super) fn undo_replacement(
        &mut self,
        now: Now,
        old: super::Member,
        new: &Arc<str>,
        was_leader: bool,
    ) {
        let old_id = old.id.clone();
        self.members.remove(new);
        self.stop_session(new);
        self.members.insert(old);
        if was_leader {
            self.members.set_leader(Some(old_id.clone()));
        }
        if self.pending_sync.remove(new) {
            self.pending_sync.insert(old_id.clone());
        }
        self.restart_session(&old_id, now);
    }
}
