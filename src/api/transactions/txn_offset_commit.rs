//! TxnOffsetCommit: stores offsets that take effect when the producer's transaction commits
//! (`KafkaApis.handleTxnOffsetCommitRequest`).
//!
//! Version 2 adds leader epochs, 3 the member identity, 4 TRANSACTION_ABORTABLE, 5 implicit
//! AddOffsetsToTxn (KIP-890) and 6 topic ids (KIP-1319).

use std::sync::Arc;

use crate::errors::{group_code, group_result_code, transaction_code};
use crate::gateway::Gateway;
use crate::groups::common::{failure, owned, owned_option};
use crate::groups::offset_commit::find_topic;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{
    CommitOffset, CommitOffsets, GroupError, Identity, Reply, Request, TransactionalProducer,
};
use milena_coordination::transaction::messages::TransactionError;
use milena_metadata::TopicImage;
use milena_wire::message;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use milena_wire::protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use milena_wire::protocol::messages::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, model_uuid,
};

/// The first version whose clients understand that a coordinator is loading (KAFKA-7296).
const FIRST_TO_KNOW_LOADING: i16 = 2;
/// The first version with TRANSACTION_ABORTABLE.
const FIRST_WITH_ABORTABLE: i16 = 4;
/// The first version that names topics by id.
const FIRST_WITH_TOPIC_IDS: i16 = 6;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: TxnOffsetCommitRequest,
    version: i16,
    context: &RequestContext,
) -> TxnOffsetCommitResponse {
    let id = Resource::TransactionalId(&request.transactional_id);
    if !authorize(context, Operation::Write, id) {
        return build_response(&request, || ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if !authorize(context, Operation::Read, Resource::Group(&request.group_id)) {
        return build_response(&request, || ErrorCode::GroupAuthorizationFailed);
    }
    let image = gateway.image.load_full();
    // The validation error of each partition, in request order.
    let mut refused: Vec<Option<ErrorCode>> = Vec::new();
    let mut offsets = Vec::new();
    for topic in &request.topics {
        let id = (version >= FIRST_WITH_TOPIC_IDS).then(|| model_uuid(topic.topic_id));
        let found = find_topic(&image, &topic.name, id, context);
        for partition in &topic.partitions {
            let known = found.and_then(|topic| {
                topic
                    .partition(partition.partition_index)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                Ok(commit_offset(topic, partition))
            });
            refused.push(known.as_ref().err().copied());
            offsets.extend(known.ok());
        }
    }
    let codes = if offsets.is_empty() {
        Vec::new()
    } else {
        commit_to_group(gateway, &request, version, offsets).await
    };
    let mut refused = refused.into_iter();
    let mut codes = codes.into_iter();
    build_response(&request, || {
        refused
            .next()
            .flatten()
            .or_else(|| codes.next())
            .unwrap_or_default()
    })
}

fn commit_offset(topic: &TopicImage, partition: &TxnOffsetCommitRequestPartition) -> CommitOffset {
    CommitOffset {
        topic: Arc::clone(&topic.name),
        topic_id: topic.id,
        partition: partition.partition_index,
        offset: Offset(partition.committed_offset),
        leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
        metadata: owned_option(partition.committed_metadata.as_ref()).unwrap_or_default(),
    }
}

/// Sends the commit to the group. Returns one error code per offset.
async fn commit_to_group(
    gateway: &Gateway,
    request: &TxnOffsetCommitRequest,
    version: i16,
    offsets: Vec<CommitOffset>,
) -> Vec<ErrorCode> {
    let count = offsets.len();
    let commit = Request::CommitOffsets(CommitOffsets {
        identity: Identity {
            member_id: owned(&request.member_id),
            instance_id: owned_option(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
        },
        retention_ms: None,
        version,
        transaction: Some(TransactionalProducer {
            id: ProducerId(request.producer_id),
            epoch: ProducerEpoch(request.producer_epoch),
        }),
        transactional_id: Some(owned(&request.transactional_id)),
        offsets,
    });
    let results = match gateway.groups.send(&request.group_id, commit).await {
        Reply::CommitOffsets(results) => results,
        other => Err(failure(other)),
    };
    match results {
        Ok(results) => results.iter().map(group_result_code).collect(),
        Err(error) => vec![refusal_code(&error, version); count],
    }
}

fn refusal_code(error: &GroupError, version: i16) -> ErrorCode {
    match error {
        GroupError::TooLarge => ErrorCode::InvalidCommitOffsetSize,
        GroupError::LoadInProgress if version < FIRST_TO_KNOW_LOADING => {
            ErrorCode::CoordinatorNotAvailable
        }
        GroupError::NotInTransaction(error) => match error {
            TransactionError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            TransactionError::TransactionAbortable if version < FIRST_WITH_ABORTABLE => {
                ErrorCode::InvalidTxnState
            }
            // Clients retry this code without looking up the group coordinator again.
            TransactionError::NotCoordinator
            | TransactionError::LoadInProgress
            | TransactionError::CoordinatorNotAvailable => ErrorCode::CoordinatorLoadInProgress,
            error => transaction_code(*error),
        },
        error => group_code(error),
    }
}

/// Builds the response. `code` is called once per partition, in request order.
fn build_response(
    request: &TxnOffsetCommitRequest,
    mut code: impl FnMut() -> ErrorCode,
) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            message!(TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code().code(),
            })
        });
        message!(TxnOffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name.clone(),
            topic_id: topic.topic_id,
        })
    });
    message!(TxnOffsetCommitResponse {
        topics: topics.collect()
    })
}
