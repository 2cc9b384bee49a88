//! DescribeQuorum: returns the state of the metadata quorum (KIP-595).
//!
//! Milena's quorum does not use Kafka's `__cluster_metadata` log, but it is described under that
//! name. Leader, voters and progress mean the same to an operator.

use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_quorum::raft::{QuorumDescription, QuorumReplica};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, Timestamp};
use milena_wire::protocol::messages::describe_quorum_request;
use milena_wire::protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use milena_wire::protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

/// The topic name that Kafka's tools request.
const METADATA_TOPIC: &str = "__cluster_metadata";
const METADATA_PARTITION: i32 = 0;
/// The first version with error messages and node endpoints (KIP-853). Directory ids stay empty.
const FIRST_WITH_MESSAGES: i16 = 2;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeQuorumRequest,
    version: i16,
    context: &RequestContext,
) -> DescribeQuorumResponse {
    if !authorize(context, Operation::Describe, Resource::Cluster) {
        return refused();
    }
    let status = gateway.quorum.status().await;
    describe(&status, gateway.data.clock.wall(), request, version)
}

/// The response to an unauthorized client.
pub(crate) fn refused() -> DescribeQuorumResponse {
    message!(DescribeQuorumResponse {
        error_code: ErrorCode::ClusterAuthorizationFailed.code()
    })
}

/// Builds the response from the quorum's status.
pub(crate) fn describe(
    status: &QuorumDescription,
    now: Timestamp,
    request: DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    let describe = |topic: &str, partition: i32| match status.leader {
        _ if topic != METADATA_TOPIC || partition != METADATA_PARTITION => {
            failed(ErrorCode::UnknownTopicOrPartition, partition, version)
        }
        Some(leader) => describe_status(status, leader, now, version),
        None => failed(ErrorCode::LeaderNotAvailable, partition, version),
    };
    let topics = request
        .topics
        .into_iter()
        .map(|topic| describe_topic(topic, &describe));
    let mut response = message!(DescribeQuorumResponse {
        topics: topics.collect()
    });
    if version >= FIRST_WITH_MESSAGES {
        response.error_message = Some("".into());
        response.nodes = describe_nodes(status);
    }
    response
}

/// Returns the controller endpoints of the members.
fn describe_nodes(status: &QuorumDescription) -> Vec<Node> {
    let node = |id: &BrokerId| {
        let (host, port) = status.address(*id)?;
        let listener = message!(Listener {
            name: "CONTROLLER".into(),
            host: host.into(),
            port: port,
        });
        Some(message!(Node {
            node_id: id.0,
            listeners: vec![listener],
        }))
    };
    status.addresses.keys().filter_map(node).collect()
}

fn describe_topic(
    topic: describe_quorum_request::TopicData,
    describe: &impl Fn(&str, i32) -> PartitionData,
) -> TopicData {
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| describe(&topic.topic_name, partition.partition_index))
        .collect();
    message!(TopicData {
        topic_name: topic.topic_name,
        partitions: partitions,
    })
}

fn failed(code: ErrorCode, partition: i32, version: i16) -> PartitionData {
    let mut data = message!(PartitionData {
        partition_index: partition,
        error_code: code.code(),
    });
    if version >= FIRST_WITH_MESSAGES {
        let message = match code {
            ErrorCode::LeaderNotAvailable => "This node cannot reach an active controller.",
            _ => code.message(),
        };
        data.error_message = Some(message.into());
    }
    data
}

fn describe_status(
    status: &QuorumDescription,
    leader: BrokerId,
    now: Timestamp,
    version: i16,
) -> PartitionData {
    let offset = |offset: u64| i64::try_from(offset).unwrap_or(i64::MAX);
    let replica = |replica: &QuorumReplica| {
        // The leader never fetches and is always caught up.
        let silent = status.silent_ms.get(&replica.id);
        let seen = match silent.and_then(|silent| i64::try_from(*silent).ok()) {
            _ if replica.id == leader => now,
            Some(silent) => Timestamp(now.0.saturating_sub(silent)),
            None => Timestamp::NONE,
        };
        let has_all = replica.log_end_offset >= Some(status.high_watermark);
        let caught_up = if has_all { seen } else { Timestamp::NONE };
        message!(ReplicaState {
            replica_id: replica.id.0,
            log_end_offset: replica.log_end_offset.map_or(-1, offset),
            last_fetch_timestamp: seen.0,
            last_caught_up_timestamp: caught_up.0,
        })
    };
    let mut data = message!(PartitionData {
        partition_index: METADATA_PARTITION,
        leader_id: leader.0,
        leader_epoch: i32::try_from(status.leader_epoch).unwrap_or(i32::MAX),
        high_watermark: offset(status.high_watermark),
        current_voters: status.voters.iter().map(replica).collect(),
        observers: status.observers.iter().map(replica).collect(),
    });
    if version >= FIRST_WITH_MESSAGES {
        data.error_message = Some("".into());
    }
    data
}
