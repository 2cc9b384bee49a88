//! SyncGroup: the leader submits the assignment, and every member fetches its part.
//!
//! The assignment is written as a record, and the group becomes stable when that is replayed. The
//! step that plans the record also replies to all parked syncs.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{ClassicGroup, Deadline, Plan, State};
use crate::messages::{GroupError, Reply, Sync, Synced};
use crate::{Now, Step, Ticket};
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, ClassicMemberValue, Record};

impl ClassicGroup {
    /// Handles SyncGroup. The reply may come in a later step, when the leader submits the
    /// assignment.
    pub fn handle_sync(&mut self, now: Now, sync: Sync, ticket: Ticket) -> Step {
        if let Err(error) = self.check_sync(&sync) {
            return Step::reply(ticket, Reply::Sync(Err(error)));
        }
        let member_id = sync.identity.member_id.clone();
        self.pending_sync.remove(&member_id);
        if self.pending_sync.is_empty() {
            self.deadlines.stop(&Deadline::Sync);
        }
        if self.state == State::Stable {
            let assignment = self
                .members
                .get(&member_id)
                .map(|member| member.assignment.clone());
            let reply = self.synced(assignment.unwrap_or_default());
            return Step::reply(ticket, reply);
        }
        let mut step = Step::none();
        if let Some(before) = self.members.park_sync(&member_id, ticket) {
            let reply = Reply::Sync(Err(GroupError::RebalanceInProgress));
            step.replies.push((before, reply));
        }
        if self.members.is_leader(&member_id) {
            self.plan_assignment(now, &sync.assignments, &mut step);
        }
        step
    }

    fn check_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        let identity = &sync.identity;
        self.check_member(&identity.member_id, identity.instance_id.as_deref())?;
        if identity.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if differ(&sync.protocol_type, &self.protocol_type)
            || differ(&sync.protocol_name, &self.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        match self.state {
            State::Empty => Err(GroupError::UnknownMemberId),
            State::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Plans the generation's record and replies to all parked syncs. Members that the leader
    /// omitted get an empty assignment, and unknown member ids are ignored.
    fn plan_assignment(&mut self, now: Now, assignments: &[(Arc<str>, Bytes)], step: &mut Step) {
        let by_member: HashMap<&str, &Bytes> = assignments
            .iter()
            .map(|(member_id, assignment)| (&**member_id, assignment))
            .collect();
        let mut value = self.value();
        for member in &mut value.members {
            let assignment = by_member.get(&*member.member_id);
            // Copy the bytes, so that members do not pin the leader's whole request in memory.
            member.assignment =
                assignment.map_or_else(Bytes::new, |assignment| Bytes::copy_from_slice(assignment));
            if let Some(ticket) = self.members.take_sync(&member.member_id) {
                let reply = self.synced(member.assignment.clone());
                step.replies.push((ticket, reply));
                self.restart_session(&member.member_id, now);
            }
        }
        self.plan = Some(Plan::Assignment);
        step.records.push(Record::ClassicGroup {
            group: self.id.clone(),
            value: Some(value),
        });
    }

    /// Applies the replayed assignment record.
    pub(super) fn become_stable(&mut self, value: &ClassicGroupValue) {
        for member in &value.members {
            let assignment = member.assignment.clone();
            self.members.set_assignment(&member.member_id, assignment);
        }
        self.previous = self.state;
        self.state = State::Stable;
    }

    fn synced(&self, assignment: Bytes) -> Reply {
        Reply::Sync(Ok(Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment,
        }))
    }

    /// Returns a record of the live state.
    pub(super) fn record(&self) -> Record {
        Record::ClassicGroup {
            group: self.id.clone(),
            value: Some(self.value()),
        }
    }

    /// Returns the live state as a record value, with member metadata for the selected protocol
    /// only.
    pub(super) fn value(&self) -> ClassicGroupValue {
        let protocol = self.protocol.clone();
        let members = self.members.iter().map(|member| ClassicMemberValue {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client.id.clone(),
            client_host: member.client.host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: protocol
                .as_deref()
                .and_then(|protocol| member.metadata(protocol).cloned())
                .unwrap_or_default(),
            assignment: member.assignment.clone(),
        });
        ClassicGroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            leader: self.members.leader().cloned(),
            state_since: self.state_since,
            members: members.collect(),
            protocol,
        }
    }
}

/// Whether both values are present and differ.
fn differ(requested: &Option<Arc<str>>, ours: &Option<Arc<str>>) -> bool {
    matches!((requested, ours), (Some(requested), Some(ours)) if requested != ours)
}
