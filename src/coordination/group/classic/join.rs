//! JoinGroup: admission checks, and joins of existing members.
//!
//! `new_member` handles first joins, and `static_member` handles static members that rejoin without
//! a member id.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::member::duration;
use super::{ClassicGroup, Plan, State, reject_join, subscription};
use crate::config::GroupConfig;
use crate::group::decisions::Decision;
use crate::messages::{GroupError, Join, Joined, JoinedMember, Reply};
use crate::{Now, Step, Ticket};
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, Record};

impl ClassicGroup {
    /// Handles JoinGroup. The reply may come in a later step, when the join phase completes.
    pub fn handle_join(
        &mut self,
        now: Now,
        config: &GroupConfig,
        mut join: Join,
        ticket: Ticket,
    ) -> Step {
        let mut step = Step::none();
        let member_id = join.member_id.clone();
        let is_new = member_id.is_empty();
        if !is_session_timeout_allowed(config, join.session_timeout_ms) {
            let error = GroupError::InvalidSessionTimeout;
            reject_join(ticket, error, member_id, &mut step);
            return step;
        }
        if !is_new && !self.is_known() {
            reject_join(ticket, GroupError::UnknownMemberId, member_id, &mut step);
            return step;
        }
        own_protocols(&mut join.protocols);
        if !self.has_room_for(config, &member_id) {
            let error = GroupError::GroupMaxSizeReached;
            reject_join(ticket, error, Arc::from(""), &mut step);
            self.remove_member(&member_id, &mut step);
            self.complete_join_if_all_joined(now, &mut step);
        } else if !self.supports_protocols(&join) {
            let error = GroupError::InconsistentGroupProtocol;
            reject_join(ticket, error, member_id, &mut step);
        } else if is_new {
            self.join_new(now, config, join, ticket, &mut step);
        } else {
            self.join_known(now, config, join, ticket, &mut step);
        }
        self.persist_new_group(now, &mut step);
        step
    }

    /// Kafka's `acceptJoiningMember`. During a join phase only members that have rejoined count, so
    /// an oversized group rejects the last ones to rejoin.
    fn has_room_for(&self, config: &GroupConfig, member_id: &str) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            State::Empty => true,
            State::PreparingRebalance => {
                member.is_some_and(|member| member.join.is_some())
                    || self.members.joining() < config.members_max
            }
            State::CompletingRebalance | State::Stable => {
                member.is_some() || self.members.len() < config.members_max
            }
        }
    }

    /// Whether the member has the group's protocol type and a protocol that all members support.
    fn supports_protocols(&self, join: &Join) -> bool {
        if self.state == State::Empty {
            return !join.protocol_type.is_empty() && !join.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&join.protocol_type)
            && join
                .protocols
                .iter()
                .any(|(name, _)| self.members.all_support(name))
    }

    fn join_known(
        &mut self,
        now: Now,
        config: &GroupConfig,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        let member_id = join.member_id.clone();
        if self.pending.contains(&member_id) {
            self.join_pending(now, config, join, ticket, step);
            return;
        }
        if let Err(error) = self.check_member(&member_id, join.instance_id.as_deref()) {
            reject_join(ticket, error, member_id, step);
            return;
        }
        let member = self.members.get(&member_id);
        let is_same = member.is_some_and(|member| member.protocols == join.protocols);
        let is_leader = self.members.is_leader(&member_id);
        match self.state {
            // The member only missed its response, so no rebalance is needed.
            State::CompletingRebalance if is_same => {
                let joined = self.joined(&member_id, is_leader);
                step.replies.push((ticket, Reply::Join(Ok(joined))));
            }
            // Followers only: a leader rejoins to request a new assignment.
            State::Stable if is_same && !is_leader => {
                let joined = self.joined(&member_id, false);
                step.replies.push((ticket, Reply::Join(Ok(joined))));
            }
            State::Empty => reject_join(ticket, GroupError::UnknownMemberId, member_id, step),
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                if self.state != State::PreparingRebalance {
                    self.record_rebalance_reason(&join);
                }
                self.update_member(&member_id, join, ticket, step);
                self.rebalance_or_complete(now, step);
            }
        }
    }

    /// Records why a member triggered a rebalance by rejoining.
    fn record_rebalance_reason(&mut self, join: &Join) {
        let protocol = self.protocol.clone().unwrap_or_default();
        let requested = join.protocols.iter().find(|(name, _)| *name == protocol);
        self.record_decision(&join.member_id, |label, member| {
            let topics = |metadata: Option<&Bytes>| metadata.and_then(subscription::topics_of);
            let before = topics(member.metadata(&protocol));
            let now = topics(requested.map(|(_, metadata)| metadata));
            if before.is_some() && now.is_some() && before != now {
                Decision::Subscribed(label)
            } else {
                Decision::requested_rebalance(label, join.reason.as_ref())
            }
        });
    }

    /// Updates the member from its join request and parks the request. An earlier parked join is
    /// rejected, because the client has abandoned that connection.
    pub(super) fn update_member(
        &mut self,
        member_id: &Arc<str>,
        join: Join,
        ticket: Ticket,
        step: &mut Step,
    ) {
        self.members.update(
            member_id,
            join.protocols,
            join.rebalance_timeout_ms,
            join.session_timeout_ms,
        );
        if let Some(before) = self.members.park_join(member_id, ticket) {
            let error = GroupError::RebalanceInProgress;
            reject_join(before, error, member_id.clone(), step);
        }
    }

    /// Builds a JoinGroup response. `with_members` adds the member metadata that the leader needs.
    pub(super) fn joined(&self, member_id: &Arc<str>, with_members: bool) -> Joined {
        let protocol = self.protocol.clone().unwrap_or_default();
        let members = if with_members {
            self.members
                .iter()
                .map(|member| JoinedMember {
                    member_id: member.id.clone(),
                    instance_id: member.instance_id.clone(),
                    metadata: member.metadata(&protocol).cloned().unwrap_or_default(),
                })
                .collect()
        } else {
            Vec::new()
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol,
            leader: self.members.leader().cloned().unwrap_or_default(),
            member_id: member_id.clone(),
            skip_assignment: false,
            members,
        }
    }

    /// Persists a new group when its first member joins, so that it is listed and survives a
    /// coordinator change.
    fn persist_new_group(&mut self, now: Now, step: &mut Step) {
        if self.is_stored() || self.plan.is_some() || self.is_idle() {
            return;
        }
        self.plan = Some(Plan::Creation);
        self.state_since = now.wall;
        step.records.push(Record::ClassicGroup {
            group: self.id.clone(),
            value: Some(ClassicGroupValue {
                protocol_type: Arc::from(""),
                generation: 0,
                protocol: None,
                leader: None,
                state_since: now.wall,
                members: Vec::new(),
            }),
        });
    }
}

fn is_session_timeout_allowed(config: &GroupConfig, timeout_ms: i32) -> bool {
    let timeout = duration(timeout_ms);
    timeout_ms >= 0
        && timeout >= config.session_timeout_min
        && timeout <= config.session_timeout_max
}

/// Removes duplicate protocol names, keeping the first as Kafka does. Also copies the metadata, so
/// that a member does not pin the whole request buffer in memory.
pub(in crate::group) fn own_protocols(protocols: &mut Vec<(Arc<str>, Bytes)>) {
    let mut names = BTreeSet::new();
    protocols.retain(|(name, _)| names.insert(name.clone()));
    for (_, metadata) in protocols {
        *metadata = Bytes::copy_from_slice(metadata);
    }
}
