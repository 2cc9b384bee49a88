//! The hard state of a consumer group: the result of replaying its records.
//!
//! Owned by [`super::ConsumerGroup`] and changed only by [`State::replay`]. It also maintains
//! derived counts and indexes, so that no request has to scan all members.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::owned::OwnedPartitions;
use milena_wire::model::{Timestamp, TopicId};
use milena_wire::protocol::consumer_offsets::{
    Assignment, CurrentMemberValue, MemberState, MemberValue, Record, RegularExpressionValue,
    TargetEpochValue,
};

/// Reference counts by name.
pub(super) type Counts = BTreeMap<Arc<str>, usize>;

/// A group's subscription regexes, with the topics they resolved to.
pub(super) type ResolvedRegexes = BTreeMap<Arc<str>, Arc<RegularExpressionValue>>;

/// A member of a consumer group.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Member {
    /// The member's metadata and subscription.
    pub(super) value: Arc<MemberValue>,
    /// The member epoch; -1 after leaving, -2 while a static member has left temporarily.
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    /// The reconciliation state.
    pub(super) state: MemberState,
    pub(super) assigned: OwnedPartitions,
    pub(super) pending_revocation: OwnedPartitions,
}

impl Member {
    /// Creates a member with default metadata and no partitions.
    pub(super) fn new() -> Member {
        Member {
            value: Arc::new(MemberValue {
                instance_id: None,
                rack_id: None,
                client_id: Arc::from(""),
                client_host: Arc::from(""),
                subscribed_topics: Vec::new(),
                subscribed_regex: None,
                rebalance_timeout_ms: -1,
                server_assignor: None,
                classic: None,
            }),
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: OwnedPartitions::default(),
            pending_revocation: OwnedPartitions::default(),
        }
    }

    /// Whether the member uses the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.value.classic.is_some()
    }

    /// Whether the member owns its whole target assignment for that epoch.
    pub(super) fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Returns the value of the member's current-assignment record.
    pub(super) fn current(&self) -> CurrentMemberValue {
        CurrentMemberValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state,
            assigned: self.assigned.partitions(),
            pending_revocation: self.pending_revocation.partitions(),
            assigned_epochs: self.assigned.epochs(),
            pending_revocation_epochs: self.pending_revocation.epochs(),
        }
    }

    fn set_current(&mut self, value: &CurrentMemberValue) {
        self.epoch = value.member_epoch;
        self.previous_epoch = value.previous_member_epoch;
        self.state = value.state;
        self.assigned =
            OwnedPartitions::read(&value.assigned, &value.assigned_epochs, value.member_epoch);
        self.pending_revocation = OwnedPartitions::read(
            &value.pending_revocation,
            &value.pending_revocation_epochs,
            value.member_epoch,
        );
    }

    fn clear_current(&mut self) {
        self.epoch = -1;
        self.previous_epoch = -1;
        self.assigned = OwnedPartitions::default();
        self.pending_revocation = OwnedPartitions::default();
    }
}

/// Returns a member's subscription regex, treating an empty one as absent.
pub(super) fn regex_of(value: &MemberValue) -> Option<&Arc<str>> {
    value.subscribed_regex.as_ref().filter(|e| !e.is_empty())
}

/// Increments a count.
pub(super) fn count(counts: &mut Counts, key: &Arc<str>) {
    *counts.entry(Arc::clone(key)).or_default() += 1;
}

/// Decrements a count, and removes it at zero.
pub(super) fn discount(counts: &mut Counts, key: &Arc<str>) {
    if let Some(number) = counts.get_mut(key) {
        *number = number.saturating_sub(1);
        if *number == 0 {
            counts.remove(key);
        }
    }
}

/// The replayed state of a consumer group.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct State {
    /// The group epoch. It starts at 1, because member epoch 0 denotes a join.
    pub(super) epoch: i32,
    /// The hash of the subscribed topics as of `epoch`.
    pub(super) metadata_hash: i64,
    /// The epoch of the target assignment; -1 for none.
    pub(super) target_epoch: i32,
    /// When the target assignment was computed; 0 if unknown.
    pub(super) target_computed: Timestamp,
    /// Whether the log has a record of the group epoch.
    pub(super) is_recorded: bool,
    pub(super) members: BTreeMap<Arc<str>, Member>,
    /// The target assignment of each member.
    pub(super) targets: BTreeMap<Arc<str>, Arc<Assignment>>,
    pub(super) regexes: ResolvedRegexes,
    /// Derived: member ids by `group.instance.id`.
    pub(super) instances: BTreeMap<Arc<str>, Arc<str>>,
    /// Derived: for each topic, the members that list it plus the regexes that match it.
    pub(super) topics: Counts,
    /// Derived: the number of members per regex.
    pub(super) regex_members: Counts,
    /// Derived: the number of members that prefer each assignor.
    pub(super) votes: Counts,
    /// Derived: the number of classic members.
    pub(super) classic_members: usize,
    /// Derived: the number of classic members that support each protocol.
    pub(super) classic_protocols: Counts,
    /// Derived: the member that owns or is still revoking each partition.
    owners: BTreeMap<(TopicId, i32), Arc<str>>,
}

impl Default for State {
    fn default() -> State {
        State {
            epoch: 1,
            metadata_hash: 0,
            target_epoch: -1,
            target_computed: Timestamp(0),
            is_recorded: false,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            regexes: BTreeMap::new(),
            instances: BTreeMap::new(),
            topics: Counts::new(),
            regex_members: Counts::new(),
            votes: Counts::new(),
            classic_members: 0,
            classic_protocols: Counts::new(),
            owners: BTreeMap::new(),
        }
    }
}

impl State {
    /// Checks that each partition has one owner, and that the derived state matches the members.
    pub(super) fn assert_invariants(&self) {
        let mut owned = 0;
        for (id, member) in &self.members {
            let partitions = member
                .assigned
                .iter()
                .chain(member.pending_revocation.iter());
            for (topic, partition, _) in partitions {
                let owner = self.owners.get(&(topic, partition));
                assert_eq!(owner, Some(id), "the owner of {topic}-{partition}");
                owned += 1;
            }
            assert!(member.epoch <= self.epoch, "{id} is ahead of its group");
        }
        assert_eq!(self.owners.len(), owned);
        let classic = self.members.values().filter(|member| member.is_classic());
        assert_eq!(self.classic_members, classic.count());
        assert!(self.target_epoch <= self.epoch);
    }

    /// Applies a record. Offset and classic group records are ignored.
    pub(super) fn replay(&mut self, record: &Record) {
        match record {
            Record::ConsumerGroup { value, .. } => {
                self.is_recorded = value.is_some();
                self.epoch = value.map_or(1, |value| value.epoch);
                self.metadata_hash = value.map_or(0, |value| value.metadata_hash);
            }
            Record::Member { member, value, .. } => self.replay_member(member, value.as_ref()),
            Record::TargetEpoch { value, .. } => {
                let unknown = TargetEpochValue {
                    epoch: -1,
                    computed: Timestamp(0),
                };
                let value = value.unwrap_or(unknown);
                self.target_epoch = value.epoch;
                self.target_computed = value.computed;
            }
            Record::TargetMember { member, value, .. } => match value {
                Some(value) => {
                    let value = Arc::new(value.clone());
                    self.targets.insert(Arc::clone(member), value);
                }
                None => {
                    self.targets.remove(member);
                }
            },
            Record::CurrentMember { member, value, .. } => {
                self.replay_current(member, value.as_ref());
            }
            Record::RegularExpression {
                expression, value, ..
            } => self.replay_regex(expression, value.as_ref()),
            Record::Offset { .. } | Record::ClassicGroup { .. } => {}
        }
    }

    /// Whether the log has no records of the group.
    pub(super) fn is_gone(&self) -> bool {
        !self.is_recorded
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.regexes.is_empty()
            && self.target_epoch == -1
    }

    /// Returns tombstones for all records, in the order that Kafka's replay requires.
    pub(super) fn tombstones(&self, group: &Arc<str>) -> Vec<Record> {
        let group = || Arc::clone(group);
        let members = || self.members.keys().cloned();
        let mut records: Vec<Record> = Vec::new();
        records.extend(members().map(|member| Record::CurrentMember {
            group: group(),
            member,
            value: None,
        }));
        let targets = self.targets.keys().cloned();
        records.extend(targets.map(|member| Record::TargetMember {
            group: group(),
            member,
            value: None,
        }));
        records.push(Record::TargetEpoch {
            group: group(),
            value: None,
        });
        records.extend(members().map(|member| Record::Member {
            group: group(),
            member,
            value: None,
        }));
        let regexes = self.regexes.keys().cloned();
        records.extend(regexes.map(|expression| Record::RegularExpression {
            group: group(),
            expression,
            value: None,
        }));
        records.push(Record::ConsumerGroup {
            group: group(),
            value: None,
        });
        records
    }

    /// Returns the member that owns a partition or is still revoking it.
    pub(super) fn owner(&self, topic: &TopicId, partition: i32) -> Option<&Arc<str>> {
        self.owners.get(&(*topic, partition))
    }

    fn replay_member(&mut self, id: &Arc<str>, value: Option<&MemberValue>) {
        let mut member = match self.members.remove(id) {
            Some(member) => {
                self.unindex_metadata(id, &member.value);
                member
            }
            None if value.is_none() => return,
            None => Member::new(),
        };
        match value {
            Some(value) => {
                member.value = Arc::new(value.clone());
                self.index_metadata(id, value);
                self.members.insert(Arc::clone(id), member);
            }
            None => self.release_partitions(id, &member),
        }
    }

    fn replay_current(&mut self, id: &Arc<str>, value: Option<&CurrentMemberValue>) {
        let Some((id, mut member)) = self.members.remove_entry(id).or_else(|| {
            // After compaction, the member's metadata record may come later in the log.
            value.map(|_| (Arc::clone(id), Member::new()))
        }) else {
            return;
        };
        self.release_partitions(&id, &member);
        match value {
            Some(value) => member.set_current(value),
            None => member.clear_current(),
        }
        for (topic, partition, _) in member
            .assigned
            .iter()
            .chain(member.pending_revocation.iter())
        {
            self.owners.insert((topic, partition), Arc::clone(&id));
        }
        self.members.insert(id, member);
    }

    fn release_partitions(&mut self, id: &Arc<str>, member: &Member) {
        for (topic, partition, _) in member
            .assigned
            .iter()
            .chain(member.pending_revocation.iter())
        {
            let key = (topic, partition);
            if self.owners.get(&key).is_some_and(|owner| owner == id) {
                self.owners.remove(&key);
            }
        }
    }

    fn index_metadata(&mut self, id: &Arc<str>, value: &MemberValue) {
        if let Some(instance) = &value.instance_id {
            self.instances.insert(Arc::clone(instance), Arc::clone(id));
        }
        for topic in &value.subscribed_topics {
            count(&mut self.topics, topic);
        }
        if let Some(expression) = regex_of(value) {
            count(&mut self.regex_members, expression);
        }
        if let Some(assignor) = &value.server_assignor {
            count(&mut self.votes, assignor);
        }
        if let Some(classic) = &value.classic {
            self.classic_members += 1;
            for (protocol, _) in &classic.supported_protocols {
                count(&mut self.classic_protocols, protocol);
            }
        }
    }

    fn unindex_metadata(&mut self, id: &Arc<str>, value: &MemberValue) {
        if let Some(instance) = &value.instance_id
            && self
                .instances
                .get(instance)
                .is_some_and(|owner| owner == id)
        {
            self.instances.remove(instance);
        }
        for topic in &value.subscribed_topics {
            discount(&mut self.topics, topic);
        }
        if let Some(expression) = regex_of(value) {
            discount(&mut self.regex_members, expression);
        }
        if let Some(assignor) = &value.server_assignor {
            discount(&mut self.votes, assignor);
        }
        if let Some(classic) = &value.classic {
            self.classic_members = self.classic_members.saturating_sub(1);
            for (protocol, _) in &classic.supported_protocols {
                discount(&mut self.classic_protocols, protocol);
            }
        }
    }

    fn replay_regex(&mut self, expression: &Arc<str>, value: Option<&RegularExpressionValue>) {
        if let Some(old) = self.regexes.remove(expression) {
            for topic in &old.topics {
                discount(&mut self.topics, topic);
            }
        }
        if let Some(value) = value {
            for topic in &value.topics {
                count(&mut self.topics, topic);
            }
            self.regexes
                .insert(Arc::clone(expression), Arc::new(value.clone()));
        }
    }
}
