//! Estimates the memory of a group, so that a broker can limit what all of its groups hold.
//!
//! Stored state is counted per record key as it is replayed. Each type of group adds the state that
//! it has not stored. Only a streams group has to visit its members for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Group;
use super::classic::ClassicGroup;
use super::interface::Membership;
use super::share::messages::ShareRequest;
use super::sizes::{ENTRY_BYTES, RECORD_BYTES, classic_member_bytes, protocols_bytes, texts};
use crate::GroupStep;
use crate::messages::{Join, Request};
use milena_wire::protocol::consumer_offsets::share::{ShareRecord, StatePartitionsValue};
use milena_wire::protocol::consumer_offsets::streams::{self, Entry, Pairs, Subtopology};
use milena_wire::protocol::consumer_offsets::{
    Assignment, ClassicMemberValue, GroupRecord, MemberValue, Record,
};

/// A group without members, including its actor.
const GROUP_BYTES: usize = 2048;
/// A share-partition. Its coordinator and its leader hold the memory, but only the group can refuse
/// a new one.
const SHARE_PARTITION_BYTES: usize = 1024;

/// The sender of a request, which decides how much memory its group may take for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    /// An admitted member that rejoins, syncs or sends a heartbeat.
    Member,
    /// A client that asks to become a member.
    NewMember,
    Other,
}

/// The type of a record, and the member id or regular expression in its key.
type Key = (u8, Option<Arc<str>>);

/// The size of a group's live records, apart from committed offsets.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    by_key: BTreeMap<Key, usize>,
    bytes: usize,
}

impl Footprint {
    pub(super) fn replay(&mut self, record: &GroupRecord) {
        let Some((key, bytes)) = measure(record) else {
            return;
        };
        let replaced = match bytes {
            0 => self.by_key.remove(&key),
            _ => self.by_key.insert(key, bytes),
        };
        self.bytes = self.bytes + bytes - replaced.unwrap_or(0);
    }
}

impl Group {
    /// Returns the approximate memory of the group.
    pub fn memory_bytes(&self) -> usize {
        let unstored: usize = self.kinds.all().map(Membership::unstored_bytes).sum();
        GROUP_BYTES + self.id.len() + self.footprint.bytes + self.offsets.bytes() + unstored
    }

    /// Whether members have been admitted, and the result of their rebalance is not stored yet.
    pub fn awaits_assignment(&self) -> bool {
        let group = self.kinds.get::<ClassicGroup>();
        group.is_some_and(|group| !group.is_empty() && !group.is_stable())
    }

    pub fn requester(&self, request: &Request) -> Requester {
        let by_epoch = |member_epoch: i32| match member_epoch {
            1.. => Requester::Member,
            0 => Requester::NewMember,
            _ => Requester::Other,
        };
        match request {
            Request::Join(join) => match self.kinds.current() {
                Some(kind) if kind.unstored_bytes_of(&join.member_id) > 0 => Requester::Member,
                _ if self.replaces_static_member(join) => Requester::Member,
                _ => Requester::NewMember,
            },
            // These change nothing unless the group knows the member.
            Request::Sync(_) => Requester::Member,
            Request::ConsumerHeartbeat(heartbeat) => by_epoch(heartbeat.member_epoch),
            Request::Share(ShareRequest::Heartbeat(heartbeat)) => by_epoch(heartbeat.member_epoch),
            Request::StreamsHeartbeat(heartbeat) => by_epoch(heartbeat.member_epoch),
            _ => Requester::Other,
        }
    }

    fn replaces_static_member(&self, join: &Join) -> bool {
        let group = self.kinds.get::<ClassicGroup>();
        let instance = group.zip(join.instance_id.as_deref());
        instance.is_some_and(|(group, instance_id)| group.has_instance(instance_id))
    }

    /// Returns how much a request can add to the state that is not stored. For a new classic member
    /// that includes the result of the rebalance, which must not fail once the member is admitted.
    pub fn growth_by_request(&self, request: &Request) -> usize {
        let current = self.kinds.current();
        let (member, bytes) = match request {
            Request::Join(join) => {
                let names = [&join.client.id].into_iter().chain(&join.instance_id);
                let mut bytes = classic_member_bytes(names, &join.protocols);
                if self.requester(request) == Requester::NewMember {
                    // The rebalance stores each member's subscription for one protocol, and an
                    // assignment of about that size. With a sticky assignor, later subscriptions
                    // also repeat the assignment.
                    let members = bytes + current.map_or(0, Membership::unstored_bytes);
                    let is_sticky = join
                        .protocols
                        .iter()
                        .any(|(name, _)| name.ends_with("sticky"));
                    let copies = if is_sticky { 4 } else { 2 };
                    let stored = copies * members / join.protocols.len().max(1);
                    bytes += stored.saturating_sub(self.footprint.bytes);
                }
                (&join.member_id, bytes)
            }
            Request::StreamsHeartbeat(heartbeat) => {
                let offsets = heartbeat.task_offsets.iter();
                let offsets = offsets.chain(&heartbeat.task_end_offsets);
                let count: usize = offsets.map(BTreeMap::len).sum();
                (&heartbeat.member_id, count * 2 * ENTRY_BYTES)
            }
            _ => return 0,
        };
        bytes.saturating_sub(current.map_or(0, |kind| kind.unstored_bytes_of(member)))
    }

    /// Returns how much the records of a step add to the memory of the group.
    pub fn growth_by_step(&self, step: &GroupStep) -> usize {
        let mut added = 0;
        let mut removed = 0;
        let mut last_topic = None;
        for record in &step.records {
            if let Some((key, bytes)) = measure(record) {
                added += bytes;
                removed += self.footprint.by_key.get(&key).copied().unwrap_or(0);
            } else if let GroupRecord::Base(Record::Offset {
                topic,
                partition,
                value: Some(value),
                ..
            }) = record
            {
                let starts_topic = last_topic.replace(topic) != Some(topic);
                let is_pending = step.transaction.is_some();
                let key = (&**topic, *partition);
                added += self.offsets.growth(key, value, starts_topic, is_pending);
            }
        }
        added.saturating_sub(removed)
    }
}

/// Returns the key of a record and the size of its value, which is 0 for a tombstone. Returns
/// `None` for a committed offset.
fn measure(record: &GroupRecord) -> Option<(Key, usize)> {
    let (kind, second, bytes) = match record {
        GroupRecord::Base(record) => measure_base(record)?,
        GroupRecord::Share(record) => measure_share(record),
        GroupRecord::Streams(record) => measure_streams(&record.entry),
    };
    let bytes = bytes.map_or(0, |bytes| RECORD_BYTES + texts(second) + bytes);
    Some(((kind, second.cloned()), bytes))
}

/// The parts of a [`Key`], and the size of the value if there is one.
type Measured<'a> = (u8, Option<&'a Arc<str>>, Option<usize>);

fn measure_base(record: &Record) -> Option<Measured<'_>> {
    Some(match record {
        Record::ClassicGroup { value, .. } => {
            let members = value.as_ref().map(|it| it.members.iter());
            (0, None, members.map(|it| it.map(stored_member).sum()))
        }
        Record::Member { member, value, .. } => (1, Some(member), value.as_ref().map(consumer)),
        Record::TargetMember { member, value, .. } => {
            (2, Some(member), value.as_ref().map(assignment))
        }
        Record::CurrentMember { member, value, .. } => {
            let parts = value
                .as_ref()
                .map(|it| [&it.assigned, &it.pending_revocation]);
            // Each partition also has an epoch, and an entry in the index of owners.
            (
                3,
                Some(member),
                parts.map(|it| 4 * (assignment(it[0]) + assignment(it[1]))),
            )
        }
        Record::RegularExpression {
            expression, value, ..
        } => (
            4,
            Some(expression),
            value.as_ref().map(|it| texts(&it.topics)),
        ),
        Record::Offset { .. } | Record::ConsumerGroup { .. } | Record::TargetEpoch { .. } => {
            return None;
        }
    })
}

fn measure_share(record: &ShareRecord) -> Measured<'_> {
    match record {
        ShareRecord::Member { member, value, .. } => {
            let bytes = value.as_ref().map(|it| {
                texts(it.subscribed_topics.iter().chain(&it.rack_id)) + it.client_id.len()
            });
            (10, Some(member), bytes)
        }
        ShareRecord::TargetMember { member, value, .. } => {
            (11, Some(member), value.as_ref().map(assignment))
        }
        ShareRecord::CurrentMember { member, value, .. } => (
            12,
            Some(member),
            value.as_ref().map(|it| assignment(&it.assigned)),
        ),
        ShareRecord::StatePartitions { value, .. } => {
            (13, None, value.as_ref().map(share_partitions))
        }
        ShareRecord::Group { .. } | ShareRecord::TargetEpoch { .. } => (14, None, None),
    }
}

/// A partition whose offset is being reset is in both lists, and counts once.
fn share_partitions(value: &StatePartitionsValue) -> usize {
    let initialized = value.initialized.values().map(|it| it.partitions.len());
    let new = value
        .initializing
        .iter()
        .map(|(id, topic)| match value.initialized.get(id) {
            Some(known) => topic.partitions.difference(&known.partitions).count(),
            None => topic.partitions.len(),
        });
    initialized
        .chain(new)
        .map(|count| RECORD_BYTES + SHARE_PARTITION_BYTES * count)
        .sum()
}

fn measure_streams(entry: &Entry) -> Measured<'_> {
    match entry {
        Entry::Member(id, value) => (20, Some(id), value.as_deref().map(streams_member)),
        Entry::TargetMember(id, tasks) => (
            21,
            Some(id),
            tasks.as_ref().map(|it| it.len() * ENTRY_BYTES),
        ),
        Entry::CurrentMember(id, value) => {
            let tasks = value.as_ref();
            let tasks = tasks.map(|it| it.assigned.len() + it.pending_revocation.len());
            (22, Some(id), tasks.map(|count| count * ENTRY_BYTES))
        }
        Entry::Topology(topology) => {
            let parts = topology.as_ref().map(|it| it.subtopologies.iter());
            // The resolved topology is as large again.
            (
                23,
                None,
                parts.map(|it| 2 * it.map(subtopology).sum::<usize>()),
            )
        }
        Entry::Group(_) | Entry::TargetEpoch(_) => (24, None, None),
    }
}

fn pairs(pairs: &Pairs) -> usize {
    texts(pairs.keys().chain(pairs.values()))
}

fn assignment(assignment: &Assignment) -> usize {
    let topics = assignment.values();
    topics.map(|it| ENTRY_BYTES + 8 * it.len()).sum()
}

fn stored_member(member: &ClassicMemberValue) -> usize {
    RECORD_BYTES + member.subscription.len() + member.assignment.len()
}

fn consumer(member: &MemberValue) -> usize {
    let optional = [
        &member.instance_id,
        &member.rack_id,
        &member.subscribed_regex,
    ];
    let classic = member.classic.as_ref();
    texts(
        optional
            .into_iter()
            .flatten()
            .chain(&member.subscribed_topics),
    ) + member.client_id.len()
        + classic.map_or(0, |it| protocols_bytes(&it.supported_protocols))
}

fn streams_member(member: &streams::MemberValue) -> usize {
    let host = member.endpoint.iter().map(|it| &it.host);
    let optional = host.chain(&member.instance_id).chain(&member.rack_id);
    texts(optional.chain([&member.client_id, &member.process_id])) + pairs(&member.client_tags)
}

fn subtopology(it: &Subtopology) -> usize {
    let internal = it.changelogs.iter().chain(&it.repartition_sources);
    let internal = internal.map(|it| ENTRY_BYTES + it.name.len() + pairs(&it.configs));
    let groups = it.copartition_groups.iter();
    let groups =
        groups.map(|it| ENTRY_BYTES + 2 * (it.sources.len() + it.repartition_sources.len()));
    RECORD_BYTES
        + texts(it.sources.iter().chain(&it.repartition_sinks))
        + internal.chain(groups).sum::<usize>()
}
