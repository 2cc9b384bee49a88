//! The hard state of a streams group: the last value of each of its record keys.
//!
//! Invariant: the keys are independent, so replay gives the same state in whatever order compaction
//! leaves the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::streams::{
    CurrentValue, Entry, GroupValue, MemberValue, Pairs, Role, TaskEpochs, Tasks, Topology,
};
use milena_wire::protocol::consumer_offsets::{MemberState, TargetEpochValue};

/// The group epoch and target epoch of a new group. A member epoch is never 0, which means a join.
const FIRST_EPOCH: i32 = 1;
/// The validated topology epoch of a group whose topics are missing or incorrectly partitioned.
pub(super) const NOT_VALIDATED: i32 = -1;

static NEW_GROUP: GroupValue = GroupValue {
    epoch: FIRST_EPOCH,
    metadata_hash: 0,
    validated_topology_epoch: NOT_VALIDATED,
    assignment_configs: Pairs::new(),
};

static NEW_MEMBER: CurrentValue = CurrentValue {
    epoch: 0,
    previous_epoch: 0,
    state: MemberState::Stable,
    assigned: TaskEpochs::new(),
    pending_revocation: TaskEpochs::new(),
};

static NO_TASKS: Tasks = Tasks::new();

/// The stored values. They are shared, so that a plan can copy the state cheaply.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct State {
    group: Option<GroupValue>,
    target_epoch: Option<TargetEpochValue>,
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) members: BTreeMap<Arc<str>, Arc<MemberValue>>,
    pub(super) targets: BTreeMap<Arc<str>, Arc<Tasks>>,
    currents: BTreeMap<Arc<str>, Arc<CurrentValue>>,
}

impl State {
    pub(super) fn replay(&mut self, entry: &Entry) {
        fn set<V: Clone>(map: &mut BTreeMap<Arc<str>, V>, id: &Arc<str>, value: Option<&V>) {
            match value {
                Some(value) => map.insert(Arc::clone(id), value.clone()),
                None => map.remove(id),
            };
        }
        match entry {
            Entry::Group(value) => self.group.clone_from(value),
            Entry::TargetEpoch(value) => self.target_epoch = *value,
            Entry::Topology(value) => self.topology.clone_from(value),
            Entry::Member(id, value) => set(&mut self.members, id, value.as_ref()),
            Entry::TargetMember(id, value) => set(&mut self.targets, id, value.as_ref()),
            Entry::CurrentMember(id, value) => set(&mut self.currents, id, value.as_ref()),
        }
    }

    /// Checks that a task is active on at most one member, and that no member is ahead of its group.
    pub(super) fn assert_invariants(&self) {
        let mut active = BTreeSet::new();
        for id in self.members.keys() {
            let current = self.current(id);
            let tasks = current
                .assigned
                .keys()
                .chain(current.pending_revocation.keys());
            for task in tasks.filter(|task| task.role == Role::Active) {
                assert!(active.insert(task), "{task:?} is active twice");
            }
            assert!(
                current.epoch <= self.group().epoch,
                "{id} is ahead of its group"
            );
        }
        assert!(self.target_epoch().epoch <= self.group().epoch);
    }

    /// Whether the log has no records of the group.
    pub(super) fn is_gone(&self) -> bool {
        *self == State::default()
    }

    /// Returns tombstones for all records, in the order that Kafka's replay requires.
    pub(super) fn tombstones(&self) -> Vec<Entry> {
        if self.is_gone() {
            return Vec::new();
        }
        let currents = self.currents.keys().cloned();
        let targets = self.targets.keys().cloned();
        let members = self.members.keys().cloned();
        currents
            .map(|id| Entry::CurrentMember(id, None))
            .chain(targets.map(|id| Entry::TargetMember(id, None)))
            .chain([Entry::TargetEpoch(None)])
            .chain(members.map(|id| Entry::Member(id, None)))
            .chain([Entry::Group(None), Entry::Topology(None)])
            .collect()
    }

    pub(super) fn group(&self) -> &GroupValue {
        self.group.as_ref().unwrap_or(&NEW_GROUP)
    }

    pub(super) fn target_epoch(&self) -> TargetEpochValue {
        self.target_epoch.unwrap_or(TargetEpochValue {
            epoch: FIRST_EPOCH,
            computed: Timestamp(0),
        })
    }

    pub(super) fn target(&self, id: &str) -> &Tasks {
        self.targets.get(id).map_or(&NO_TASKS, |tasks| tasks)
    }

    pub(super) fn current(&self, id: &str) -> &CurrentValue {
        self.currents.get(id).map_or(&NEW_MEMBER, |value| value)
    }

    /// Returns the id of the static member with this instance id. `hint` is checked first.
    pub(super) fn static_member(&self, instance_id: &str, hint: &str) -> Option<&Arc<str>> {
        self.members
            .get_key_value(hint)
            .into_iter()
            .chain(&self.members)
            .find(|(_, value)| value.instance_id.as_deref() == Some(instance_id))
            .map(|(id, _)| id)
    }

    /// Whether a member owns exactly its target assignment.
    pub(super) fn is_reconciled(&self, id: &str) -> bool {
        let current = self.current(id);
        current.state == MemberState::Stable && current.epoch == self.target_epoch().epoch
    }

    /// Whether the topology's topics were complete at the last heartbeat.
    pub(super) fn is_ready(&self) -> bool {
        let validated = self.group().validated_topology_epoch;
        self.topology
            .as_ref()
            .is_some_and(|it| it.epoch == validated)
    }

    /// Whether the target assignment is older than the group epoch.
    pub(super) fn is_assigning(&self) -> bool {
        self.group().epoch > self.target_epoch().epoch
    }

    /// Returns the state as ListGroups and StreamsGroupDescribe name it.
    pub(super) fn name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if !self.is_ready() {
            "NotReady"
        } else if self.is_assigning() {
            "Assigning"
        } else if self.members.keys().all(|id| self.is_reconciled(id)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }
}
