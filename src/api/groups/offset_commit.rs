//! OffsetCommit: stores a group's offsets (`KafkaApis.handleOffsetCommitRequest`).
//!
//! Version 5 drops the retention time, 6 adds leader epochs, 7 static members, 9 the consumer
//! protocol and 10 topic ids.

use std::iter::repeat;

use super::commit_path::{Commit, RequestedOffset, find_topic};
use super::common::{owned, owned_option};
use crate::errors::group_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{CommitOffsets, Identity};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use milena_wire::protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, model_uuid};

/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 10;
/// The versions with a retention time of their own.
const WITH_RETENTION: std::ops::RangeInclusive<i16> = 2..=4;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: OffsetCommitRequest,
    version: i16,
    context: &RequestContext,
) -> OffsetCommitResponse {
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return build_response(&request, repeat(ErrorCode::GroupAuthorizationFailed));
    }
    let image = gateway.image.load_full();
    let mut commit = Commit::default();
    for topic in &request.topics {
        let id = (version >= FIRST_WITH_TOPIC_IDS).then(|| model_uuid(topic.topic_id));
        let partitions = topic.partitions.iter().map(|partition| RequestedOffset {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_ref(),
        });
        commit.add(find_topic(&image, &topic.name, id, context), partitions);
    }
    let own_retention = WITH_RETENTION.contains(&version) && request.retention_time_ms >= 0;
    let build = |offsets| CommitOffsets {
        identity: Identity {
            member_id: owned(&request.member_id),
            instance_id: owned_option(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
        },
        retention_ms: own_retention.then_some(request.retention_time_ms),
        version,
        transaction: None,
        transactional_id: None,
        offsets,
    };
    let codes = commit.send(gateway, &request.group_id, build, group_code);
    build_response(&request, codes.await)
}

/// Builds the response from the code of each partition, in request order.
fn build_response(
    request: &OffsetCommitRequest,
    mut codes: impl Iterator<Item = ErrorCode>,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            message!(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: codes.next().unwrap_or_default().code(),
            })
        });
        message!(OffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name.clone(),
            topic_id: topic.topic_id,
        })
    });
    message!(OffsetCommitResponse {
        topics: topics.collect()
    })
}
