//! WriteTxnMarkers: appends commit or abort markers to partitions that this broker leads
//! (`KafkaApis.handleWriteTxnMarkersRequest`). It is sent by transaction coordinators, and by
//! administrators to abort a hanging transaction.
//!
//! Version 2 adds the transaction version, which is used to detect late markers (KIP-1228).

use std::time::Duration;

use crate::data::partition_queries::{Target, target};
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_actors::partition::messages::{Marker, WriteMarker};
use milena_actors::runtime::gather::gather;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::messages::write_txn_markers_request::WritableTxnMarker;
use milena_wire::protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use milena_wire::protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// The timeout for each partition. The coordinator retries the marker afterwards.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn handle(
    gateway: &Gateway,
    request: WriteTxnMarkersRequest,
    _version: i16,
    context: &RequestContext,
) -> WriteTxnMarkersResponse {
    if !authorize_quietly(context, Operation::Alter, Resource::Cluster)
        && !authorize(context, Operation::ClusterAction, Resource::Cluster)
    {
        return build_response(&request, &mut || ErrorCode::ClusterAuthorizationFailed);
    }
    let image = gateway.image.load_full();
    let mut targets = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            let found = image
                .topic(&topic.name)
                .ok_or(ErrorCode::UnknownTopicOrPartition);
            let indexes = topic.partition_indexes.iter();
            targets.extend(indexes.map(|index| (target(found, *index), marker_of(marker))));
        }
    }
    let mut written = write(gateway, targets).await.into_iter();
    build_response(&request, &mut || {
        written.next().unwrap_or(ErrorCode::UnknownServerError)
    })
}

/// Writes the markers. Each partition has its own result, so that a stalled partition does not fail
/// the markers of other transactions.
async fn write(gateway: &Gateway, targets: Vec<(Target, Marker)>) -> Vec<ErrorCode> {
    let deadline = gateway.data.clock.now() + PARTITION_TIMEOUT;
    let mut messages = Vec::new();
    let mut pending = Vec::new();
    for (target, marker) in targets {
        pending.push(target.map(|key| {
            let (slots, reply) = gather(1);
            messages.extend(slots.into_iter().map(|slot| {
                let write = WriteMarker {
                    marker,
                    deadline,
                    slot,
                };
                (key, write)
            }));
            (key, reply)
        }));
    }
    gateway.data.router.send(messages);
    let until = tokio::time::Instant::now() + PARTITION_TIMEOUT;
    let mut codes = Vec::with_capacity(pending.len());
    for reply in pending {
        let code = match reply {
            Err(error) => error,
            Ok(((topic, index), reply)) => {
                match tokio::time::timeout_at(until, reply.all()).await {
                    Err(_) => ErrorCode::RequestTimedOut,
                    Ok(mut replies) => match replies.pop().flatten() {
                        Some(Ok(_)) => ErrorCode::None,
                        Some(Err(error)) => errors::write_code(&error),
                        None => {
                            let newest = gateway.data.router.newest(&gateway.image);
                            errors::absent_partition_code(&newest, &TopicKey::Id(topic), index)
                        }
                    },
                }
            }
        };
        codes.push(code);
    }
    codes
}

fn marker_of(marker: &WritableTxnMarker) -> Marker {
    Marker {
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: ProducerEpoch(marker.producer_epoch),
        coordinator_epoch: marker.coordinator_epoch,
        committed: marker.transaction_result,
        transaction_version: marker.transaction_version,
    }
}

/// Builds the response. `code` is called once per partition, in request order.
fn build_response(
    request: &WriteTxnMarkersRequest,
    code: &mut dyn FnMut() -> ErrorCode,
) -> WriteTxnMarkersResponse {
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in &request.markers {
        let mut topics = Vec::with_capacity(marker.topics.len());
        for topic in &marker.topics {
            let partitions = topic.partition_indexes.iter().map(|index| {
                message!(WritableTxnMarkerPartitionResult {
                    partition_index: *index,
                    error_code: code().code(),
                })
            });
            topics.push(message!(WritableTxnMarkerTopicResult {
                partitions: partitions.collect(),
                name: topic.name.clone(),
            }));
        }
        markers.push(message!(WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics,
        }));
    }
    message!(WriteTxnMarkersResponse { markers: markers })
}
