//! Replays the records of a classic group, resumes it after loading, and rolls back failed appends.
//!
//! Invariant: a record that this coordinator planned completes the pending [`Plan`]. Any other
//! record replaces the whole group state.

use std::sync::Arc;

use bytes::Bytes;

use super::join::own_protocols;
use super::member::Member;
use super::{ClassicGroup, Plan, State, subscription};
use crate::config::GroupConfig;
use crate::member::Client;
use crate::messages::GroupError;
use crate::{Now, Step};
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, ClassicMemberValue};

/// The rebalance timeout of old record versions, for which Kafka uses the session timeout.
const NO_TIMEOUT: i32 = -1;

impl ClassicGroup {
    /// Applies a group record; `None` is a tombstone. No request may be parked when a record is
    /// replayed that was not planned here (see [`Self::release_parked`]).
    pub fn replay(&mut self, value: Option<&ClassicGroupValue>) {
        let Some(value) = value else {
            *self = ClassicGroup::new(self.id.clone());
            return;
        };
        match self.plan.take() {
            Some(Plan::Assignment) => self.become_stable(value),
            // The replacement may have a different subscription.
            Some(Plan::Replacement { .. }) => {
                self.subscribed_topics = subscription::topics(self);
            }
            Some(Plan::Creation | Plan::EmptyGeneration | Plan::MemberIdChange) => {}
            None => self.load(value),
        }
        self.stored = Some(Box::new(value.clone()));
    }

    fn load(&mut self, value: &ClassicGroupValue) {
        *self = ClassicGroup::new(self.id.clone());
        self.generation = value.generation;
        self.protocol_type = Some(value.protocol_type.clone()).filter(|kind| !kind.is_empty());
        self.protocol = value.protocol.clone();
        self.state_since = value.state_since;
        for member in &value.members {
            let member = loaded_member(member, value.protocol.as_ref());
            self.members.insert(member);
        }
        if value
            .leader
            .as_ref()
            .is_some_and(|id| self.members.contains(id))
        {
            self.members.set_leader(value.leader.clone());
        }
        if !self.members.is_empty() {
            self.state = State::Stable;
        }
        self.subscribed_topics = subscription::topics(self);
    }

    /// Starts the members' sessions after loading or a downgrade. A group that now exceeds
    /// `group.max.size` rebalances.
    pub fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> Step {
        let mut step = Step::none();
        for member_id in self.members.ids() {
            self.restart_session(&member_id, now);
        }
        if self.members.len() > config.members_max {
            self.rebalance_or_complete(now, &mut step);
        }
        step
    }

    /// Restores a member's full protocol list after a downgrade. The record contains only the
    /// selected protocol.
    pub fn restore_protocols(&mut self, member_id: &str, mut protocols: Vec<(Arc<str>, Bytes)>) {
        own_protocols(&mut protocols);
        let Some(member) = self.members.get(member_id) else {
            return;
        };
        let keeps_the_chosen = self
            .protocol
            .as_deref()
            .is_none_or(|chosen| protocols.iter().any(|(name, _)| **name == *chosen));
        if keeps_the_chosen {
            let rebalance = member.rebalance_timeout_ms;
            let session = member.session_timeout_ms;
            self.members
                .update(member_id, protocols, rebalance, session);
        }
    }

    /// Starts a rebalance, for example after a downgrade that left the assignment incomplete.
    pub fn begin_rebalance(&mut self, now: Now) -> Step {
        let mut step = Step::none();
        self.rebalance_or_complete(now, &mut step);
        step
    }

    /// Rolls back the pending `Plan` after a failed append. The actor has already failed that
    /// step's replies.
    pub fn handle_append_failed(&mut self, now: Now) -> Step {
        match self.plan.take() {
            None => Step::none(),
            // No client has seen the group yet.
            Some(Plan::Creation) => {
                let step = self.release_parked(&GroupError::CoordinatorNotAvailable);
                *self = ClassicGroup::new(self.id.clone());
                step
            }
            // The generation has no assignment, so another rebalance is needed.
            Some(Plan::Assignment) => self.begin_rebalance(now),
            // A new coordinator would load the previous generation and expire its members.
            Some(Plan::EmptyGeneration) => Step::none(),
            // The next generation's assignment record will also contain the new id.
            Some(Plan::MemberIdChange) => Step::none(),
            Some(Plan::Replacement {
                old,
                new,
                was_leader,
            }) => {
                self.undo_replacement(now, *old, &new, was_leader);
                Step::none()
            }
        }
    }
}

fn loaded_member(value: &ClassicMemberValue, protocol: Option<&Arc<str>>) -> Member {
    let protocols = protocol.map(|name| (name.clone(), value.subscription.clone()));
    Member {
        id: value.member_id.clone(),
        instance_id: value.instance_id.clone(),
        client: Client {
            id: value.client_id.clone(),
            host: value.client_host.clone(),
        },
        rebalance_timeout_ms: match value.rebalance_timeout_ms {
            NO_TIMEOUT => value.session_timeout_ms,
            timeout => timeout,
        },
        session_timeout_ms: value.session_timeout_ms,
        protocols: protocols.into_iter().collect::<Vec<(Arc<str>, Bytes)>>(),
        assignment: value.assignment.clone(),
        join: None,
        sync: None,
        is_new: false,
    }
}
