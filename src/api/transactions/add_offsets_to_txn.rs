//! AddOffsetsToTxn: adds the group's partition of `__consumer_offsets` to a transaction, before the
//! producer commits offsets in it.

use std::sync::Arc;

use super::common::{CLIENT_WAIT, code_for, failure, send_to_coordinator};
use crate::gateway::Gateway;
use crate::internal_topics::ensure_exists;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::coordinator::router::partition_of;
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, Reply, Request};
use milena_wire::message;
use milena_wire::model::{CONSUMER_OFFSETS, ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

const FIRST_FENCED: i16 = 2;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AddOffsetsToTxnRequest,
    version: i16,
    context: &RequestContext,
) -> AddOffsetsToTxnResponse {
    let error = add(gateway, request, version, context).await;
    message!(AddOffsetsToTxnResponse {
        error_code: error.code(),
    })
}

async fn add(
    gateway: &Gateway,
    request: AddOffsetsToTxnRequest,
    version: i16,
    context: &RequestContext,
) -> ErrorCode {
    let id = &*request.transactional_id;
    let group = &*request.group_id;
    if !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        return ErrorCode::TransactionalIdAuthorizationFailed;
    }
    if !authorize(context, Operation::Read, Resource::Group(group)) {
        return ErrorCode::GroupAuthorizationFailed;
    }
    ensure_exists(gateway, CONSUMER_OFFSETS).await;
    let image = gateway.image.load_full();
    let Some(partition) = image
        .topic(CONSUMER_OFFSETS)
        .and_then(|topic| i32::try_from(topic.partitions.len()).ok())
        .and_then(|count| partition_of(group, count))
    else {
        return ErrorCode::CoordinatorNotAvailable;
    };
    let add = Request::AddPartitions(AddPartitions {
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        partitions: vec![(Arc::from(CONSUMER_OFFSETS), partition)],
        verify_only: false,
        version: ClientVersion::V1,
    });
    match send_to_coordinator(gateway, id, add, CLIENT_WAIT).await {
        Reply::AddPartitions(_) => ErrorCode::None,
        reply => code_for(failure(reply), version, FIRST_FENCED),
    }
}
