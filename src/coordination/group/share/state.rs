//! The hard state of a share group: the result of replaying its records.
//!
//! Each record key has its own entry, so the result does not depend on the order in which
//! compaction leaves the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::share::{
    ShareCurrentValue, ShareMemberValue, ShareRecord, StatePartitionsValue,
};
use milena_wire::protocol::consumer_offsets::{Assignment, ConsumerGroupValue, TargetEpochValue};

/// The group epoch and target epoch of a new group. Member epoch 0 denotes a join.
const FIRST_EPOCH: i32 = 1;

/// Values by member id. They are reference-counted, because a plan copies the state.
type ByMember<Value> = BTreeMap<Arc<str>, Arc<Value>>;

/// The replayed state of a share group.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct State {
    group: Option<ConsumerGroupValue>,
    target: Option<TargetEpochValue>,
    pub(super) members: ByMember<ShareMemberValue>,
    pub(super) targets: ByMember<Assignment>,
    pub(super) currents: ByMember<ShareCurrentValue>,
    pub(super) partitions: Arc<StatePartitionsValue>,
    /// Whether the log has a record of `partitions`.
    has_partitions: bool,
}

impl State {
    pub(super) fn replay(&mut self, record: &ShareRecord) {
        match record {
            ShareRecord::Group { value, .. } => self.group = *value,
            ShareRecord::TargetEpoch { value, .. } => self.target = *value,
            ShareRecord::Member { member, value, .. } => {
                update(&mut self.members, member, value.as_ref());
            }
            ShareRecord::TargetMember { member, value, .. } => {
                update(&mut self.targets, member, value.as_ref());
            }
            ShareRecord::CurrentMember { member, value, .. } => {
                update(&mut self.currents, member, value.as_ref());
            }
            ShareRecord::StatePartitions { value, .. } => {
                self.has_partitions = value.is_some();
                self.partitions = Arc::new(value.clone().unwrap_or_default());
            }
        }
    }

    /// Checks that no member is ahead of the target assignment, and that is not ahead of the group.
    pub(super) fn assert_invariants(&self) {
        for id in self.members.keys() {
            let epoch = self.current(id).member_epoch;
            assert!(epoch <= self.target_epoch(), "{id} is ahead of its target");
        }
        assert!(self.target_epoch() <= self.epoch());
    }

    /// Whether the log has no records of the group.
    pub(super) fn is_gone(&self) -> bool {
        self.group.is_none()
            && self.target.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.currents.is_empty()
            && !self.has_partitions
    }

    pub(super) fn epoch(&self) -> i32 {
        self.group.map_or(FIRST_EPOCH, |group| group.epoch)
    }

    /// Returns the hash of the subscribed topics as of the group epoch.
    pub(super) fn metadata_hash(&self) -> i64 {
        self.group.map_or(0, |group| group.metadata_hash)
    }

    pub(super) fn target_epoch(&self) -> i32 {
        self.target.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    /// Returns when the target assignment was computed; 0 if unknown.
    pub(super) fn target_computed(&self) -> Timestamp {
        self.target.map_or(Timestamp(0), |target| target.computed)
    }

    /// Returns a member's epoch and assignment. A new member has epoch 0 and no partitions.
    pub(super) fn current(&self, member: &str) -> Arc<ShareCurrentValue> {
        self.currents.get(member).cloned().unwrap_or_default()
    }

    /// Whether a partition of the `subscribed` topics has delivery state but is in no member's target.
    pub(super) fn has_unassigned(&self, subscribed: &BTreeSet<Arc<str>>) -> bool {
        let mut topics = self.partitions.initialized.iter();
        topics.any(|(id, topic)| {
            let targets = self.targets.values().filter_map(|target| target.get(id));
            let assigned: BTreeSet<i32> = targets.flatten().copied().collect();
            subscribed.contains(&topic.name) && assigned != topic.partitions
        })
    }

    /// Returns the topics to which at least one member subscribes.
    pub(super) fn subscribed_topics(&self) -> BTreeSet<Arc<str>> {
        let mut topics = BTreeSet::new();
        let mut previous = None;
        for member in self.members.values() {
            // Most groups have one subscription for all members.
            if previous != Some(&member.subscribed_topics) {
                topics.extend(member.subscribed_topics.iter().cloned());
                previous = Some(&member.subscribed_topics);
            }
        }
        topics
    }
}

fn update<Value: Clone>(values: &mut ByMember<Value>, member: &Arc<str>, value: Option<&Value>) {
    match value {
        Some(value) => values.insert(Arc::clone(member), Arc::new(value.clone())),
        None => values.remove(member),
    };
}
