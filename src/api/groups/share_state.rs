//! The five requests that other brokers send to the share coordinator: Initialize-, Read-, Write-
//! and DeleteShareGroupState, and ReadShareGroupStateSummary (`ShareCoordinatorService`).
//!
//! All need ClusterAction. Each partition has its own result. As in Kafka, a request without a group
//! id, or with a topic without partitions, gets an empty response.

use std::sync::Arc;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::runtime::gather::gather;
use milena_actors::share_state::shard::StateCall;
use milena_actors::share_state::state_partition;
use milena_coordination::share_state::messages::{Request, Response, StateError};
use milena_wire::message;
use milena_wire::model::share::{DeliveryState, SharePartitionKey, StateBatch, StateWrite};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};
use milena_wire::protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
    delete_share_group_state_response as deleted,
    initialize_share_group_state_response as initialized, model_uuid,
    read_share_group_state_response as read, read_share_group_state_summary_response as summarized,
    write_share_group_state_request, write_share_group_state_response as written,
};
use milena_wire::protocol::share_group_state::{
    UNKNOWN_COUNT, extension, read_epochs_extension, read_extension, start_offset,
};

/// The first version of ReadShareGroupStateSummary with the delivery complete count (KIP-1226).
const FIRST_WITH_COMPLETE_COUNT: i16 = 1;

/// Serves a request and evaluates to the topics of its response. The five requests have the same
/// shape but no common trait. `$to_request` converts a partition of the request, and `$to_result`
/// an `Option<Response>` to a partition of the response.
macro_rules! serve {
    ($gateway:expr, $context:expr, $request:expr, $topic:ty, $to_request:expr, $to_result:expr) => {{
        let is_allowed = authorize($context, Operation::ClusterAction, Resource::Cluster);
        let group: Arc<str> = Arc::from(&*$request.group_id);
        let mut topics = $request.topics;
        if is_allowed && (group.is_empty() || topics.iter().any(|t| t.partitions.is_empty())) {
            topics.clear();
        }
        let mut calls = Vec::new();
        for topic in &topics {
            calls.extend(topic.partitions.iter().map(|partition| {
                let key = SharePartitionKey {
                    group: Arc::clone(&group),
                    topic_id: model_uuid(topic.topic_id),
                    partition: partition.partition,
                };
                (key, convert(partition, $to_request))
            }));
        }
        let mut outcomes = execute($gateway, is_allowed, calls).await.into_iter();
        let results = topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(&mut outcomes);
            let partitions = partitions.map(|(partition, outcome)| {
                let error = outcome.as_ref().err().cloned();
                let mut result = convert(outcome.ok(), $to_result);
                result.partition = partition.partition;
                if let Some(error) = error {
                    result.error_code = error.code.code();
                    result.error_message = error.message;
                }
                result
            });
            message!($topic {
                topic_id: topic.topic_id,
                partitions: partitions.collect()
            })
        });
        results.collect()
    }};
}

/// Calls a closure. Passing the argument first lets the compiler infer the closure's parameter.
fn convert<T, U>(value: T, function: impl FnOnce(T) -> U) -> U {
    function(value)
}

/// Sends the calls to the local shards, and returns their outcomes in order.
async fn execute(
    gateway: &Gateway,
    is_allowed: bool,
    calls: Vec<(SharePartitionKey, Result<Request, StateError>)>,
) -> Vec<Result<Response, ApiError>> {
    if !is_allowed {
        let error = ApiError::new(
            ErrorCode::ClusterAuthorizationFailed,
            "Cluster authorization failed.",
        );
        return vec![Err(error); calls.len()];
    }
    let image = gateway.image.load_full();
    let (slots, results) = gather(calls.len());
    for ((key, request), slot) in calls.into_iter().zip(slots) {
        match (request, state_partition(&image, &key)) {
            (Ok(request), Some((index, _))) => {
                let call = StateCall { key, request, slot };
                gateway.share_state.router.send(index, call);
            }
            (Ok(_), None) => slot.reply(Err(StateError::NotCoordinator)),
            (Err(error), _) => slot.reply(Err(error)),
        }
    }
    let results = results.all().await.into_iter().map(|result| {
        result
            .unwrap_or(Err(StateError::NotCoordinator))
            .map_err(|error| ApiError::new(error.code(), error.to_string()))
    });
    results.collect()
}

pub(crate) async fn initialize(
    gateway: &Gateway,
    request: InitializeShareGroupStateRequest,
    _version: i16,
    context: &RequestContext,
) -> InitializeShareGroupStateResponse {
    let results = serve!(
        gateway,
        context,
        request,
        initialized::InitializeStateResult,
        |partition| Ok(Request::Initialize {
            state_epoch: partition.state_epoch,
            start_offset: start_offset(partition.start_offset),
            log_epoch: read_extension(&partition.unknown_tagged_fields).map(LeaderEpoch),
            epochs: Vec::new(),
        }),
        |_| initialized::PartitionResult::default()
    );
    message!(InitializeShareGroupStateResponse { results: results })
}

pub(crate) async fn read(
    gateway: &Gateway,
    request: ReadShareGroupStateRequest,
    _version: i16,
    context: &RequestContext,
) -> ReadShareGroupStateResponse {
    let results = serve!(
        gateway,
        context,
        request,
        read::ReadStateResult,
        |partition| Ok(Request::Read(
            LeaderEpoch(partition.leader_epoch),
            read_epochs_extension(&partition.unknown_tagged_fields)
        )),
        read_result
    );
    message!(ReadShareGroupStateResponse { results: results })
}

fn read_result(response: Option<Response>) -> read::PartitionResult {
    let Some(Response::State(state)) = response else {
        return read::PartitionResult::default();
    };
    let batches = state.batches.iter().map(|batch| {
        message!(read::StateBatch {
            first_offset: batch.first_offset.0,
            last_offset: batch.last_offset.0,
            delivery_state: batch.state.code(),
            delivery_count: batch.delivery_count,
        })
    });
    message!(read::PartitionResult {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset.unwrap_or(Offset::NONE).0,
        state_batches: batches.collect(),
        unknown_tagged_fields: extension(state.log_epoch.map(|epoch| epoch.0)),
    })
}

pub(crate) async fn write(
    gateway: &Gateway,
    request: WriteShareGroupStateRequest,
    _version: i16,
    context: &RequestContext,
) -> WriteShareGroupStateResponse {
    let results = serve!(
        gateway,
        context,
        request,
        written::WriteStateResult,
        write_request,
        |_| written::PartitionResult::default()
    );
    message!(WriteShareGroupStateResponse { results: results })
}

fn write_request(
    partition: &write_share_group_state_request::PartitionData,
) -> Result<Request, StateError> {
    if let Some(end) = read_extension(&partition.unknown_tagged_fields) {
        return Ok(Request::Truncate {
            state_epoch: partition.state_epoch,
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            end: start_offset(end).ok_or(StateError::InvalidBatch)?,
        });
    }
    let batches = partition.state_batches.iter().map(|batch| {
        Some(StateBatch {
            first_offset: Offset(batch.first_offset),
            last_offset: Offset(batch.last_offset),
            state: DeliveryState::from_code(batch.delivery_state)?,
            delivery_count: batch.delivery_count,
        })
    });
    let batches: Option<Vec<StateBatch>> = batches.collect();
    Ok(Request::Write(StateWrite {
        state_epoch: partition.state_epoch,
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        start_offset: start_offset(partition.start_offset),
        delivery_complete_count: partition.delivery_complete_count,
        batches: batches.ok_or(StateError::InvalidBatch)?,
    }))
}

pub(crate) async fn delete(
    gateway: &Gateway,
    request: DeleteShareGroupStateRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteShareGroupStateResponse {
    let results = serve!(
        gateway,
        context,
        request,
        deleted::DeleteStateResult,
        |partition| Ok(Request::Delete {
            state_epoch: read_extension(&partition.unknown_tagged_fields),
        }),
        |_| deleted::PartitionResult::default()
    );
    message!(DeleteShareGroupStateResponse { results: results })
}

pub(crate) async fn read_summary(
    gateway: &Gateway,
    request: ReadShareGroupStateSummaryRequest,
    version: i16,
    context: &RequestContext,
) -> ReadShareGroupStateSummaryResponse {
    let results = serve!(
        gateway,
        context,
        request,
        summarized::ReadStateSummaryResult,
        |_| Ok(Request::ReadSummary),
        |response| summary_result(response, version)
    );
    message!(ReadShareGroupStateSummaryResponse { results: results })
}

fn summary_result(response: Option<Response>, version: i16) -> summarized::PartitionResult {
    let Some(Response::Summary(summary)) = response else {
        return summarized::PartitionResult::default();
    };
    message!(summarized::PartitionResult {
        state_epoch: summary.state_epoch,
        leader_epoch: summary.leader_epoch.0,
        start_offset: summary.start_offset.unwrap_or(Offset::NONE).0,
        delivery_complete_count: if version >= FIRST_WITH_COMPLETE_COUNT {
            summary.delivery_complete_count
        } else {
            UNKNOWN_COUNT
        },
        unknown_tagged_fields: extension(summary.is_missing.then_some(1)),
    })
}
