//! Upgrades a classic group to a consumer group when a consumer-protocol member joins (Kafka's
//! `ConsumerGroup.fromClassicGroup`). The existing members continue as [`super::classic_members`].
//!
//! Called by [`crate::group::migration`].

use std::sync::Arc;

use super::ConsumerGroup;
use super::owned::OwnedPartitions;
use super::state::{Counts, Member, count};
use crate::Now;
use crate::config::GroupConfig;
use crate::group::classic::{ClassicGroup, Member as ClassicMember};
use crate::group::topic_cache::TopicCache;
use crate::topics::Topics;
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::{
    Assignment, ClassicMemberMetadata, ConsumerGroupValue, MemberState, MemberValue, Record,
    TargetEpochValue,
};
use milena_wire::protocol::consumer_protocol::{MemberAssignment, Subscription};

/// The reason why a classic group cannot be upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CannotUpgrade {
    /// A member's subscription or assignment is not in the consumer protocol format.
    Malformed,
    /// The assignor stores user data in the assignments, which an upgrade would lose.
    CustomAssignor,
}

/// A classic member after conversion.
struct ConvertedMember {
    id: Arc<str>,
    member: Member,
    target: Assignment,
}

impl ConsumerGroup {
    /// Converts a classic group, and returns the new group with the records that create it. Each
    /// member's last assignment becomes both its current and its target assignment.
    pub fn from_classic(
        id: &Arc<str>,
        now: Now,
        config: &GroupConfig,
        classic: &ClassicGroup,
        topics: &dyn Topics,
    ) -> Result<(ConsumerGroup, Vec<Record>), CannotUpgrade> {
        let mut known = TopicCache::default();
        known.refresh(topics);
        let mut members = Vec::with_capacity(classic.members().len());
        for member in classic.members() {
            members.push(convert_member(member, classic, &mut known, topics)?);
        }
        let mut subscribed = Counts::new();
        for topic in members
            .iter()
            .flat_map(|one| &one.member.value.subscribed_topics)
        {
            count(&mut subscribed, topic);
        }
        let value = ConsumerGroupValue {
            epoch: classic.generation(),
            metadata_hash: known.hash(topics, subscribed.keys()),
        };
        let records = creation_records(id, value, &members);
        let mut group = ConsumerGroup::new(Arc::clone(id));
        records.iter().for_each(|record| group.replay(record));
        group.handle_loaded(now, config);
        Ok((group, records))
    }

    /// Keeps the soft state of `planned` and clears its hard state, ready for its records to be
    /// replayed.
    pub fn from_planned(planned: ConsumerGroup) -> ConsumerGroup {
        ConsumerGroup {
            state: super::State::default(),
            ..planned
        }
    }
}

fn convert_member(
    classic: &ClassicMember,
    group: &ClassicGroup,
    known: &mut TopicCache,
    topics: &dyn Topics,
) -> Result<ConvertedMember, CannotUpgrade> {
    let subscription = group
        .protocol()
        .and_then(|name| classic.metadata(name))
        .or_else(|| classic.protocols.first().map(|(_, metadata)| metadata))
        .and_then(|metadata| Subscription::parse(metadata).ok())
        .ok_or(CannotUpgrade::Malformed)?;
    let target = read_assignment(&classic.assignment, known, topics)?;
    let mut subscribed_topics = subscription.topics;
    subscribed_topics.sort_unstable();
    subscribed_topics.dedup();
    let epoch = group.generation();
    let value = MemberValue {
        instance_id: classic.instance_id.clone(),
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: Arc::clone(&classic.client.id),
        client_host: Arc::clone(&classic.client.host),
        subscribed_topics,
        subscribed_regex: None,
        rebalance_timeout_ms: classic.rebalance_timeout_ms,
        server_assignor: None,
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.clone(),
        }),
    };
    Ok(ConvertedMember {
        id: Arc::clone(&classic.id),
        member: Member {
            value: Arc::new(value),
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned: OwnedPartitions::at_epoch(&target, epoch),
            pending_revocation: OwnedPartitions::default(),
        },
        target,
    })
}

/// Parses a classic assignment, skipping unknown topics. It is empty if the member has not synced.
fn read_assignment(
    bytes: &[u8],
    known: &mut TopicCache,
    topics: &dyn Topics,
) -> Result<Assignment, CannotUpgrade> {
    let mut assignment = Assignment::new();
    if bytes.is_empty() {
        return Ok(assignment);
    }
    let read = MemberAssignment::parse(bytes).map_err(|_| CannotUpgrade::Malformed)?;
    if read
        .user_data
        .is_some_and(|user_data| !user_data.is_empty())
    {
        return Err(CannotUpgrade::CustomAssignor);
    }
    for (name, partitions) in read.partitions {
        if let Some(known) = known.by_name(topics, &name) {
            assignment.entry(known.id).or_default().extend(partitions);
        }
    }
    for partitions in assignment.values_mut() {
        partitions.sort_unstable();
        partitions.dedup();
    }
    assignment.retain(|_, partitions| !partitions.is_empty());
    Ok(assignment)
}

fn creation_records(
    id: &Arc<str>,
    value: ConsumerGroupValue,
    members: &[ConvertedMember],
) -> Vec<Record> {
    let group = || Arc::clone(id);
    let mut records = Vec::with_capacity(3 * members.len() + 2);
    records.extend(members.iter().map(|one| Record::Member {
        group: group(),
        member: Arc::clone(&one.id),
        value: Some(MemberValue::clone(&one.member.value)),
    }));
    records.push(Record::ConsumerGroup {
        group: group(),
        value: Some(value),
    });
    records.extend(members.iter().map(|one| Record::TargetMember {
        group: group(),
        member: Arc::clone(&one.id),
        value: Some(one.target.clone()),
    }));
    records.push(Record::TargetEpoch {
        group: group(),
        value: Some(TargetEpochValue {
            epoch: value.epoch,
            computed: Timestamp(0),
        }),
    });
    records.extend(members.iter().map(|one| Record::CurrentMember {
        group: group(),
        member: Arc::clone(&one.id),
        value: Some(one.member.current()),
    }));
    records
}
