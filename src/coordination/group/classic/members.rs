//! The member set of a classic group, with derived indexes and counts.
//!
//! Invariant: `statics`, `supported`, `joining` and `bytes` equal what a scan of all members would
//! compute; they exist so that a join needs no scan. `leader` is a member or `None`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::member::Member;
use crate::Ticket;

/// Members by id.
#[derive(Debug, Default)]
pub(super) struct Members {
    by_id: BTreeMap<Arc<str>, Member>,
    /// Member ids by `group.instance.id`.
    statics: BTreeMap<Arc<str>, Arc<str>>,
    /// The number of members that support each protocol.
    supported: BTreeMap<Arc<str>, usize>,
    /// The number of members with a parked join.
    joining: usize,
    /// The approximate memory of all members.
    bytes: usize,
    leader: Option<Arc<str>>,
}

impl Members {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of members with a parked join.
    pub(super) fn joining(&self) -> usize {
        self.joining
    }

    pub(super) fn get(&self, member_id: &str) -> Option<&Member> {
        self.by_id.get(member_id)
    }

    pub(super) fn contains(&self, member_id: &str) -> bool {
        self.by_id.contains_key(member_id)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.by_id.values()
    }

    /// Copies the member ids, for loops that modify members.
    pub(super) fn ids(&self) -> Vec<Arc<str>> {
        self.by_id.keys().cloned().collect()
    }

    /// Returns the id of the member with this `group.instance.id`.
    pub(super) fn of_instance(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.statics.get(instance_id)
    }

    pub(super) fn leader(&self) -> Option<&Arc<str>> {
        self.leader.as_ref()
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    pub(super) fn set_leader(&mut self, leader: Option<Arc<str>>) {
        self.leader = leader.filter(|leader| self.contains(leader));
    }

    /// Returns the longest rebalance timeout of all members, or zero if there are none.
    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.iter()
            .map(Member::rebalance_timeout)
            .max()
            .unwrap_or_default()
    }

    /// Adds a member, replacing one with the same id. The first member becomes the leader.
    pub(super) fn insert(&mut self, member: Member) {
        self.remove(&member.id);
        if let Some(instance_id) = &member.instance_id {
            self.statics.insert(instance_id.clone(), member.id.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.count(&member.protocols);
        self.bytes += member.bytes();
        self.joining += usize::from(member.join.is_some());
        self.by_id.insert(member.id.clone(), member);
    }

    /// Removes a member. If it was the leader, another member becomes the leader.
    pub(super) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.by_id.remove(member_id)?;
        self.uncount(&member.protocols);
        self.bytes -= member.bytes();
        self.joining -= usize::from(member.join.is_some());
        if let Some(instance_id) = &member.instance_id
            && self.of_instance(instance_id) == Some(&member.id)
        {
            self.statics.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.by_id.keys().next().cloned();
        }
        Some(member)
    }

    /// Updates a member's protocols and timeouts from a join request.
    pub(super) fn update(
        &mut self,
        member_id: &str,
        protocols: Vec<(Arc<str>, Bytes)>,
        rebalance_timeout_ms: i32,
        session_timeout_ms: i32,
    ) {
        if !self.contains(member_id) {
            return;
        }
        self.count(&protocols);
        if let Some(member) = self.by_id.get_mut(member_id) {
            member.rebalance_timeout_ms = rebalance_timeout_ms;
            member.session_timeout_ms = session_timeout_ms;
            self.bytes -= member.bytes();
            let before = std::mem::replace(&mut member.protocols, protocols);
            self.bytes += member.bytes();
            self.uncount(&before);
        }
    }

    /// Parks a join and returns the previously parked one.
    pub(super) fn park_join(&mut self, member_id: &str, ticket: Ticket) -> Option<Ticket> {
        let member = self.by_id.get_mut(member_id)?;
        let before = member.join.replace(ticket);
        self.joining += usize::from(before.is_none());
        before
    }

    pub(super) fn take_join(&mut self, member_id: &str) -> Option<Ticket> {
        let ticket = self.by_id.get_mut(member_id)?.join.take();
        self.joining -= usize::from(ticket.is_some());
        ticket
    }

    /// Parks a sync and returns the previously parked one.
    pub(super) fn park_sync(&mut self, member_id: &str, ticket: Ticket) -> Option<Ticket> {
        self.by_id.get_mut(member_id)?.sync.replace(ticket)
    }

    pub(super) fn take_sync(&mut self, member_id: &str) -> Option<Ticket> {
        self.by_id.get_mut(member_id)?.sync.take()
    }

    pub(super) fn set_assignment(&mut self, member_id: &str, assignment: Bytes) {
        if let Some(member) = self.by_id.get_mut(member_id) {
            member.assignment = assignment;
        }
    }

    pub(super) fn clear_assignments(&mut self) {
        for member in self.by_id.values_mut() {
            member.assignment = Bytes::new();
        }
    }

    /// Marks a member as part of a generation.
    pub(super) fn mark_established(&mut self, member_id: &str) {
        if let Some(member) = self.by_id.get_mut(member_id) {
            member.is_new = false;
        }
    }

    /// Keeps the leader if it has rejoined, and otherwise elects a member that has. Returns `false`
    /// if no member has rejoined.
    pub(super) fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = self.leader.as_deref().and_then(|id| self.get(id)) else {
            return false;
        };
        if leader.join.is_some() {
            return true;
        }
        let joined = self.iter().find(|member| member.join.is_some());
        match joined.map(|member| member.id.clone()) {
            Some(member_id) => {
                self.leader = Some(member_id);
                true
            }
            None => false,
        }
    }

    /// Whether all members support a protocol. Always true for an empty group.
    pub(super) fn all_support(&self, protocol: &str) -> bool {
        self.supported.get(protocol).copied().unwrap_or(0) == self.len()
    }

    /// Selects the protocol with the most votes. Each member votes for its most preferred protocol
    /// that all members support, and ties are broken by name. Returns `None` if there is no common
    /// protocol.
    pub(super) fn select_protocol(&self) -> Option<Arc<str>> {
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for member in self.iter() {
            let mut names = member.protocols.iter().map(|(name, _)| name);
            if let Some(vote) = names.find(|name| self.all_support(name)) {
                *votes.entry(vote).or_default() += 1;
            }
        }
        votes
            .into_iter()
            .max_by(|one, other| one.1.cmp(&other.1).then_with(|| other.0.cmp(one.0)))
            .map(|(name, _)| name.clone())
    }

    /// Compares the indexes and counts with a scan of all members.
    pub(super) fn assert_invariants(&self) {
        let joining = self.iter().filter(|member| member.join.is_some());
        assert_eq!(self.joining, joining.count());
        assert_eq!(self.bytes, self.iter().map(Member::bytes).sum::<usize>());
        let protocols = self.iter().map(|member| member.protocols.len());
        assert_eq!(
            self.supported.values().sum::<usize>(),
            protocols.sum::<usize>()
        );
        for member in self.iter() {
            let holder = member.instance_id.as_ref().map(|id| self.of_instance(id));
            assert!(
                holder.is_none_or(|holder| holder == Some(&member.id)),
                "{} does not hold its instance id",
                member.id
            );
        }
        assert_eq!(self.is_empty(), self.leader.is_none());
        assert!(self.leader().is_none_or(|id| self.contains(id)));
        assert!(self.is_empty() || self.select_protocol().is_some());
    }

    fn count(&mut self, protocols: &[(Arc<str>, Bytes)]) {
        for (name, _) in protocols {
            *self.supported.entry(name.clone()).or_default() += 1;
        }
    }

    fn uncount(&mut self, protocols: &[(Arc<str>, Bytes)]) {
        for (name, _) in protocols {
            if let Some(count) = self.supported.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(name);
                }
            }
        }
    }
}
