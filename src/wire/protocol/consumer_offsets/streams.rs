//! The records of streams groups (KIP-1071), in Kafka's schemas (`StreamsGroup*.json`).
//!
//! Kafka stores a member's tasks as one list per role. Here they are a single set of [`Task`]s, so
//! that reconciliation treats all roles alike.

#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::BytesMut;

use super::key::{self, Key};
use super::{MemberState, TargetEpochValue, consumer_value};
use crate::protocol::ProtocolError;

/// A record of a streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsRecord {
    /// The group id.
    pub group: Arc<str>,
    /// The rest of the key, and the value.
    pub entry: Entry,
}

/// The type of a [`StreamsRecord`], the member id in its key, and its value. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The group epoch (key 17).
    Group(Option<GroupValue>),
    /// The metadata of a member (key 19).
    Member(Arc<str>, Option<Arc<MemberValue>>),
    /// The epoch of the target assignment (key 20).
    TargetEpoch(Option<TargetEpochValue>),
    /// The target assignment of a member (key 21).
    TargetMember(Arc<str>, Option<Arc<Tasks>>),
    /// The current assignment of a member (key 22).
    CurrentMember(Arc<str>, Option<Arc<CurrentValue>>),
    /// The group's topology (key 23).
    Topology(Option<Arc<Topology>>),
}

/// Keys and values, such as client tags or a topic's configuration.
pub type Pairs = BTreeMap<Arc<str>, Arc<str>>;

/// The value of an [`Entry::Group`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupValue {
    /// The group epoch.
    pub epoch: i32,
    /// A hash of the metadata of the topology's topics at that epoch.
    pub metadata_hash: i64,
    /// The topology epoch if all its topics exist and are partitioned correctly, otherwise -1.
    pub validated_topology_epoch: i32,
    /// The settings that affect the assignment, at that epoch.
    pub assignment_configs: Pairs,
}

/// The value of an [`Entry::Member`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberValue {
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// `client.id`.
    pub client_id: Arc<str>,
    /// The member's address, with a leading slash as in Kafka.
    pub client_host: Arc<str>,
    /// How long the member may take to revoke tasks, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology with which the member joined.
    pub topology_epoch: i32,
    /// The application instance. Each of its stream threads is a member.
    pub process_id: Arc<str>,
    /// `application.server`.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` settings.
    pub client_tags: Pairs,
}

/// The address at which an application instance serves interactive queries.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The host name.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
}

/// The role in which a member runs a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The member processes the task's input.
    Active,
    /// The member replicates the task's state.
    Standby,
    /// The member restores the task's state before the task becomes active on it.
    Warmup,
}

impl Role {
    /// The roles in the order in which messages and records list them.
    pub const ALL: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
}

/// One partition of a subtopology, in one role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The role.
    pub role: Role,
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The index of the input partitions.
    pub partition: i32,
}

/// A set of tasks.
pub type Tasks = BTreeSet<Task>;

/// Tasks with the member epoch at which each was assigned. Only active tasks have such an epoch;
/// that of the others is 0.
pub type TaskEpochs = BTreeMap<Task, i32>;

/// Groups the partitions of the tasks in `role` by subtopology. `tasks` must be sorted.
pub fn by_subtopology<'a>(
    tasks: impl IntoIterator<Item = &'a Task>,
    role: Role,
) -> Vec<(&'a Arc<str>, Vec<i32>)> {
    let mut groups: Vec<(&Arc<str>, Vec<i32>)> = Vec::new();
    for task in tasks.into_iter().filter(|task| task.role == role) {
        match groups.last_mut() {
            Some((id, partitions)) if **id == task.subtopology => partitions.push(task.partition),
            _ => groups.push((&task.subtopology, vec![task.partition])),
        }
    }
    groups
}

/// The value of an [`Entry::CurrentMember`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentValue {
    /// The member epoch.
    pub epoch: i32,
    /// The previous epoch, which is still accepted from a member that missed a response.
    pub previous_epoch: i32,
    /// The reconciliation state.
    pub state: MemberState,
    /// The tasks that the member owns.
    pub assigned: TaskEpochs,
    /// The tasks that the member must revoke.
    pub pending_revocation: TaskEpochs,
}

/// The topics of a Kafka Streams application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// The topology epoch, which the client chooses.
    pub epoch: i32,
    /// Sorted by [`Topology::new`].
    pub subtopologies: Vec<Subtopology>,
}

impl Topology {
    /// Creates a topology. The subtopologies are sorted in the numerical order of their ids.
    pub fn new(epoch: i32, mut subtopologies: Vec<Subtopology>) -> Topology {
        subtopologies.sort_by(|a, b| (a.id.len(), &a.id).cmp(&(b.id.len(), &b.id)));
        Topology {
            epoch,
            subtopologies,
        }
    }

    /// Finds a subtopology by its id.
    pub fn subtopology(&self, id: &str) -> Option<&Subtopology> {
        let index = self
            .subtopologies
            .binary_search_by(|other| (other.id.len(), &*other.id).cmp(&(id.len(), id)));
        self.subtopologies.get(index.ok()?)
    }

    /// Returns the names of all topics, with repetitions.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subtopologies.iter().flat_map(|subtopology| {
            subtopology
                .inputs()
                .chain(&subtopology.repartition_sinks)
                .chain(subtopology.changelogs.iter().map(|topic| &topic.name))
        })
    }
}

/// A part of a [`Topology`] that is connected to the others only through topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// The id, which is unique in the topology.
    pub id: Arc<str>,
    /// The topics that it reads, other than repartition topics.
    pub sources: Vec<Arc<str>>,
    /// The changelog topics of its state stores.
    pub changelogs: Vec<InternalTopic>,
    /// The repartition topics that it writes.
    pub repartition_sinks: Vec<Arc<str>>,
    /// The repartition topics that it reads.
    pub repartition_sources: Vec<InternalTopic>,
    /// The sets of inputs that must have the same number of partitions.
    pub copartition_groups: Vec<CopartitionGroup>,
}

impl Subtopology {
    /// Returns the source topics and the repartition source topics.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        let repartition_sources = self.repartition_sources.iter().map(|topic| &topic.name);
        self.sources.iter().chain(repartition_sources)
    }

    /// Returns the repartition source topics and the changelog topics.
    pub fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

/// A repartition or changelog topic, which the broker creates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InternalTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The partition count, or 0 if the broker derives it.
    pub partitions: i32,
    /// The replication factor, or 0 for the broker's default.
    pub replication_factor: i16,
    /// The topic's configuration.
    pub configs: Pairs,
}

/// Inputs of a [`Subtopology`] that are joined.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    /// Indexes into [`Subtopology::sources`].
    pub sources: Vec<i16>,
    /// Indexes into [`Subtopology::repartition_sources`].
    pub repartition_sources: Vec<i16>,
}

impl StreamsRecord {
    /// Returns the group id in the record's key.
    pub fn group(&self) -> &Arc<str> {
        &self.group
    }

    /// Whether the record deletes its key.
    pub fn is_tombstone(&self) -> bool {
        matches!(
            self.entry,
            Entry::Group(None)
                | Entry::Member(_, None)
                | Entry::TargetEpoch(None)
                | Entry::TargetMember(_, None)
                | Entry::CurrentMember(_, None)
                | Entry::Topology(None)
        )
    }

    pub(super) fn key(&self) -> Key<'_> {
        let group = &*self.group;
        let part = |id, second| Key::Part { id, group, second };
        let whole = |id| Key::Group { id, group };
        match &self.entry {
            Entry::Group(_) => whole(key::STREAMS_GROUP),
            Entry::Member(member, _) => part(key::STREAMS_MEMBER, member),
            Entry::TargetEpoch(_) => whole(key::STREAMS_TARGET_EPOCH),
            Entry::TargetMember(member, _) => part(key::STREAMS_TARGET_MEMBER, member),
            Entry::CurrentMember(member, _) => part(key::STREAMS_CURRENT_MEMBER, member),
            Entry::Topology(_) => whole(key::STREAMS_TOPOLOGY),
        }
    }

    /// Writes the value, or nothing for a tombstone.
    pub(super) fn put_value(&self, buffer: &mut BytesMut) -> Result<(), ProtocolError> {
        match &self.entry {
            Entry::Group(Some(value)) => values::put_group(buffer, value),
            Entry::Member(_, Some(value)) => values::put_member(buffer, value),
            Entry::TargetEpoch(Some(value)) => consumer_value::put_target_epoch(buffer, value),
            Entry::TargetMember(_, Some(value)) => values::put_target(buffer, value),
            Entry::CurrentMember(_, Some(value)) => values::put_current(buffer, value),
            Entry::Topology(Some(value)) => values::put_topology(buffer, value),
            _ => Ok(()),
        }
    }

    /// Decodes a record of type `id`. `member` is empty if the key has none.
    pub(super) fn decode(
        id: i16,
        group: Arc<str>,
        member: Arc<str>,
        value: Option<&[u8]>,
    ) -> Result<StreamsRecord, ProtocolError> {
        let entry = match id {
            key::STREAMS_GROUP => Entry::Group(value.map(values::parse_group).transpose()?),
            key::STREAMS_MEMBER => {
                Entry::Member(member, value.map(values::parse_member).transpose()?)
            }
            key::STREAMS_TARGET_EPOCH => {
                Entry::TargetEpoch(value.map(consumer_value::parse_target_epoch).transpose()?)
            }
            key::STREAMS_TARGET_MEMBER => {
                Entry::TargetMember(member, value.map(values::parse_target).transpose()?)
            }
            key::STREAMS_CURRENT_MEMBER => {
                Entry::CurrentMember(member, value.map(values::parse_current).transpose()?)
            }
            _ => Entry::Topology(value.map(values::parse_topology).transpose()?),
        };
        Ok(StreamsRecord { group, entry })
    }
}
