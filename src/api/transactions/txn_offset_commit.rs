//! TxnOffsetCommit: stores offsets that take effect when the producer's transaction commits
//! (`KafkaApis.handleTxnOffsetCommitRequest`).
//!
//! Version 2 adds leader epochs, 3 the member identity, 4 TRANSACTION_ABORTABLE, 5 implicit
//! AddOffsetsToTxn (KIP-890) and 6 topic ids (KIP-1319).

use std::iter::repeat;

use crate::errors::{group_code, transaction_code};
use crate::gateway::Gateway;
use crate::groups::commit_path::{Commit, RequestedOffset, find_topic};
use crate::groups::common::{owned, owned_option};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{CommitOffsets, GroupError, Identity, TransactionalProducer};
use milena_coordination::transaction::messages::TransactionError;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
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
        return build_response(
            &request,
            repeat(ErrorCode::TransactionalIdAuthorizationFailed),
        );
    }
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
    let build = |offsets| CommitOffsets {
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
    };
    let codes = commit.send(gateway, &request.group_id, build, |error| {
        refusal_code(error, version)
    });
    build_response(&request, codes.await)
}

fn refusal_code(error: &GroupError, version: i16) -> ErrorCode {
    match error {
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

/// Builds the response from the code of each partition, in request order.
fn build_response(
    request: &TxnOffsetCommitRequest,
    mut codes: impl Iterator<Item = ErrorCode>,
) -> TxnOffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            message!(TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: codes.next().unwrap_or_default().code(),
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
