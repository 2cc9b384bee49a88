//! Decodes records of `__consumer_offsets` and `__transaction_state` to JSON, with the field names
//! of Kafka's schemas.
//!
//! Used by `milena dump-log` and `milena consume`. As in Kafka's tools, tagged fields with their
//! default value are omitted.

use serde_json::{Value, json};

use super::streams_records::of_streams_group;
use crate::record_fields::{target_epoch, unless, with};
use milena_security::sasl::encode_base64;
use milena_wire::protocol::consumer_offsets::share::{
    ShareRecord, StatePartitionsValue, StateTopics,
};
use milena_wire::protocol::consumer_offsets::{
    Assignment, ClassicGroupValue, CurrentMemberValue, Decoder, GroupRecord, MemberState,
    MemberValue, OffsetValue, Record,
};
use milena_wire::protocol::consumer_protocol::{MemberAssignment, NamedPartitions, Subscription};
use milena_wire::protocol::transaction_state::{self, TransactionState, TransactionValue};

/// The internal topic that a record comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum InternalTopic {
    ConsumerOffsets,
    TransactionState,
}

/// Whether the subscriptions and assignments of classic groups are shown as Base64 or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Fields {
    AsStored,
    Explained,
}

/// A decoded record.
#[derive(Debug)]
#[doc(hidden)]
pub struct Decoded {
    /// The record type and the fields of the key.
    #[doc(hidden)]
    pub key: (i16, Value),
    /// The version and the fields of the value, or `None` for a tombstone.
    #[doc(hidden)]
    pub value: Option<(i16, Value)>,
}

impl InternalTopic {
    /// Decodes a record. Returns `None` for an unknown record type, and a message for a malformed
    /// record.
    #[doc(hidden)]
    pub fn decode(
        self,
        key: &[u8],
        value: Option<&[u8]>,
        fields: Fields,
    ) -> Result<Option<Decoded>, String> {
        let decoded = match self {
            InternalTopic::ConsumerOffsets => {
                Decoder::default()
                    .decode_any(key, value)
                    .map(|record| match record? {
                        GroupRecord::Base(record) => Some(of_group(record, fields)),
                        GroupRecord::Share(record) => Some(of_share_group(record)),
                        GroupRecord::Streams(record) => Some(of_streams_group(record)),
                    })
            }
            InternalTopic::TransactionState => {
                transaction_state::decode(key, value).map(|record| {
                    let transaction_state::Record { id, value } = record?;
                    let value = value.as_ref().map(transaction);
                    Some((json!({ "transactionalId": id }), value))
                })
            }
        };
        let number = |bytes: &[u8]| bytes.first_chunk().copied().map_or(0, i16::from_be_bytes);
        let decoded = decoded.map_err(|error| error.to_string())?;
        Ok(decoded.map(|(of_key, of_value)| Decoded {
            key: (number(key), of_key),
            value: value.map(number).zip(of_value),
        }))
    }
}

fn of_group(record: Record, fields: Fields) -> (Value, Option<Value>) {
    let of_member = |group, member| json!({ "groupId": group, "memberId": member });
    match record {
        Record::Offset { group, topic, partition, value } => (
            json!({ "group": group, "topic": topic, "partition": partition }),
            value.as_ref().map(offset),
        ),
        Record::ClassicGroup { group, value } => (json!({ "group": group }), value.map(|value| classic_group(&value, fields))),
        Record::ConsumerGroup { group, value } => (
            json!({ "groupId": group }),
            value.map(|value| {
                let hash = ("metadataHash", unless(0, value.metadata_hash));
                with(json!({ "epoch": value.epoch }), [hash])
            }),
        ),
        Record::TargetEpoch { group, value } => (json!({ "groupId": group }), value.map(target_epoch)),
        Record::Member { group, member, value } => (of_member(group, member), value.as_ref().map(subscriber)),
        Record::TargetMember { group, member, value } => (
            of_member(group, member),
            value.map(|value| json!({ "topicPartitions": assignment(&value, &Assignment::new()) })),
        ),
        Record::CurrentMember { group, member, value } => (of_member(group, member), value.as_ref().map(current)),
        Record::RegularExpression { group, expression, value } => (
            json!({ "groupId": group, "regularExpression": expression }),
            value.map(|it| json!({ "topics": it.topics, "version": it.version, "timestamp": it.resolved.0 })),
        ),
    }
}

fn of_share_group(record: ShareRecord) -> (Value, Option<Value>) {
    let of_member = |group, member| json!({ "groupId": group, "memberId": member });
    let partitions = |partitions| assignment(&partitions, &Assignment::new());
    match record {
        ShareRecord::Group { group, value } => (
            json!({ "groupId": group }),
            value.map(|value| json!({ "epoch": value.epoch, "metadataHash": value.metadata_hash })),
        ),
        ShareRecord::TargetEpoch { group, value } => {
            (json!({ "groupId": group }), value.map(target_epoch))
        }
        ShareRecord::StatePartitions { group, value } => (
            json!({ "groupId": group }),
            value.as_ref().map(state_partitions),
        ),
        ShareRecord::Member {
            group,
            member,
            value,
        } => (
            of_member(group, member),
            value.map(|value| {
                json!({
                    "rackId": value.rack_id,
                    "clientId": value.client_id,
                    "clientHost": value.client_host,
                    "subscribedTopicNames": value.subscribed_topics,
                })
            }),
        ),
        ShareRecord::TargetMember {
            group,
            member,
            value,
        } => (
            of_member(group, member),
            value.map(|value| json!({ "topicPartitions": partitions(value) })),
        ),
        ShareRecord::CurrentMember {
            group,
            member,
            value,
        } => (
            of_member(group, member),
            value.map(|value| {
                json!({
                    "memberEpoch": value.member_epoch,
                    "previousMemberEpoch": value.previous_member_epoch,
                    "state": 0,
                    "assignedPartitions": partitions(value.assigned),
                })
            }),
        ),
    }
}

fn state_partitions(value: &StatePartitionsValue) -> Value {
    let topics = |topics: &StateTopics| -> Value {
        topics
            .iter()
            .map(|(id, topic)| json!({ "topicId": id.to_string(), "topicName": topic.name, "partitions": topic.partitions }))
            .collect()
    };
    let deleting = value
        .deleting
        .iter()
        .map(|(id, name)| json!({ "topicId": id.to_string(), "topicName": name }));
    json!({
        "initializingTopics": topics(&value.initializing),
        "initializedTopics": topics(&value.initialized),
        "deletingTopics": deleting.collect::<Value>(),
    })
}

fn offset(value: &OffsetValue) -> Value {
    let always = json!({
        "offset": value.offset.0,
        "leaderEpoch": value.leader_epoch.0,
        "metadata": value.metadata,
        "commitTimestamp": value.committed.0,
    });
    let topic = (!value.topic_id.is_zero()).then(|| value.topic_id.to_string().into());
    let expires = value.expires.map(|expires| expires.0.into());
    with(always, [("topicId", topic), ("expireTimestamp", expires)])
}

fn classic_group(value: &ClassicGroupValue, fields: Fields) -> Value {
    let explains = fields == Fields::Explained && &*value.protocol_type == "consumer";
    let shown = |bytes: &[u8], explain: fn(&[u8]) -> Option<Value>| {
        explains
            .then(|| explain(bytes))
            .flatten()
            .unwrap_or_else(|| encode_base64(bytes).into())
    };
    let members = value.members.iter().map(|member| {
        json!({
            "memberId": member.member_id,
            "groupInstanceId": member.instance_id,
            "clientId": member.client_id,
            "clientHost": member.client_host,
            "rebalanceTimeout": member.rebalance_timeout_ms,
            "sessionTimeout": member.session_timeout_ms,
            "subscription": shown(&member.subscription, classic_subscription),
            "assignment": shown(&member.assignment, classic_assignment),
        })
    });
    json!({
        "protocolType": value.protocol_type,
        "generation": value.generation,
        "protocol": value.protocol,
        "leader": value.leader,
        "currentStateTimestamp": value.state_since.0,
        "members": members.collect::<Value>(),
    })
}

fn classic_subscription(bytes: &[u8]) -> Option<Value> {
    let subscription = Subscription::parse(bytes).ok()?;
    Some(json!({
        "topics": subscription.topics,
        "userData": subscription.user_data.as_deref().map(encode_base64),
        "ownedPartitions": named(&subscription.owned),
        "generationId": subscription.generation,
        "rackId": subscription.rack_id,
    }))
}

fn classic_assignment(bytes: &[u8]) -> Option<Value> {
    let assignment = MemberAssignment::parse(bytes).ok()?;
    Some(json!({
        "assignedPartitions": named(&assignment.partitions),
        "userData": assignment.user_data.as_deref().map(encode_base64),
    }))
}

fn named(topics: &NamedPartitions) -> Value {
    let topic = |(topic, partitions): &(_, _)| json!({ "topic": topic, "partitions": partitions });
    topics.iter().map(topic).collect()
}

fn subscriber(value: &MemberValue) -> Value {
    let always = json!({
        "instanceId": value.instance_id,
        "rackId": value.rack_id,
        "clientId": value.client_id,
        "clientHost": value.client_host,
        "subscribedTopicNames": value.subscribed_topics,
        "subscribedTopicRegex": value.subscribed_regex,
        "rebalanceTimeoutMs": value.rebalance_timeout_ms,
        "serverAssignor": value.server_assignor,
    });
    let classic = value.classic.as_ref().map(|classic| {
        let protocols = classic
            .supported_protocols
            .iter()
            .map(|(name, bytes)| json!({ "name": name, "metadata": encode_base64(bytes) }));
        json!({
            "sessionTimeoutMs": classic.session_timeout_ms,
            "supportedProtocols": protocols.collect::<Value>(),
        })
    });
    with(always, [("classicMemberMetadata", classic)])
}

fn assignment(partitions: &Assignment, epochs: &Assignment) -> Value {
    partitions
        .iter()
        .map(|(topic, partitions)| {
            let always = json!({ "topicId": topic.to_string(), "partitions": partitions });
            let epochs = epochs.get(topic).map(|epochs| json!(epochs));
            with(always, [("assignmentEpochs", epochs)])
        })
        .collect()
}

fn current(value: &CurrentMemberValue) -> Value {
    let state = match value.state {
        MemberState::Stable => 0,
        MemberState::UnrevokedPartitions => 1,
        MemberState::UnreleasedPartitions => 2,
        MemberState::Unknown(state) => state,
    };
    let pending = assignment(&value.pending_revocation, &value.pending_revocation_epochs);
    json!({
        "memberEpoch": value.member_epoch,
        "previousMemberEpoch": value.previous_member_epoch,
        "state": state,
        "assignedPartitions": assignment(&value.assigned, &value.assigned_epochs),
        "partitionsPendingRevocation": pending,
    })
}

fn transaction(value: &TransactionValue) -> Value {
    let topics = value
        .partitions
        .iter()
        .map(|(topic, ids)| json!({ "topic": topic, "partitionIds": ids }));
    let topics = (value.state != TransactionState::Empty).then(|| topics.collect::<Value>());
    let always = json!({
        "producerId": value.producer_id.0,
        "producerEpoch": value.producer_epoch.0,
        "transactionTimeoutMs": value.timeout_ms,
        "transactionStatus": value.state.name(),
        "transactionPartitions": topics,
        "transactionLastUpdateTimestampMs": value.updated.0,
        "transactionStartTimestampMs": value.started.0,
    });
    let tagged = [
        (
            "previousProducerId",
            unless(-1, value.previous_producer_id.0),
        ),
        ("nextProducerId", unless(-1, value.next_producer_id.0)),
        ("nextProducerEpoch", unless(-1, value.next_producer_epoch.0)),
        (
            "clientTransactionVersion",
            unless(0, value.client_version.level()),
        ),
    ];
    with(always, tagged)
}
