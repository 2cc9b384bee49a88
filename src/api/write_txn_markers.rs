//! WriteTxnMarkers: a transaction coordinator, or an admin who aborts a hanging transaction, ends
//! transactions in partitions that are led here (`KafkaApis.handleWriteTxnMarkersRequest`).
//!
//! Version 2 has the transaction version, by which late markers are told (KIP-1228).

use std::time::Duration;

use super::errors;
use super::gateway::Gateway;
use super::partition_queries::{Target, target};
use super::request_context::{Operation, RequestContext, Resource, authorize, may_see};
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

/// How long a partition may take; its coordinator writes the marker again.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);

/// Handles one request.
pub(super) async fn handle(
    gateway: &Gateway,
    request: WriteTxnMarkersRequest,
    _version: i16,
    context: &RequestContext,
) -> WriteTxnMarkersResponse {
    if !may_see(context, Operation::Alter, Resource::Cluster)
        && !authorize(context, Operation::ClusterAction, Resource::Cluster)
    {
        return answer(&request, &mut || ErrorCode::ClusterAuthorizationFailed);
    }
    let image = gateway.image.load_full();
    let mut asked = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            let found = image.topic(&topic.name);
            let found = found.ok_or(ErrorCode::UnknownTopicOrPartition);
            let indexes = topic.partition_indexes.iter();
            asked.extend(indexes.map(|index| (target(found, *index), marker_of(marker))));
        }
    }
    let mut written = write(gateway, asked).await.into_iter();
    answer(&request, &mut || {
        written.next().unwrap_or(ErrorCode::UnknownServerError)
    })
}

/// Writes them. Each partition is answered for by itself, so that one that stands still does not hold up
/// the transactions of others.
async fn write(gateway: &Gateway, asked: Vec<(Target, Marker)>) -> Vec<ErrorCode> {
    let deadline = gateway.data.clock.now() + PARTITION_TIMEOUT;
    let (mut questions, mut answers) = (Vec::new(), Vec::new());
    for (target, marker) in asked {
        answers.push(target.map(|key| {
            let (slots, answer) = gather(1);
            questions.extend(slots.into_iter().map(|slot| {
                let write = WriteMarker {
                    marker,
                    deadline,
                    slot,
                };
                (key, write)
            }));
            (key, answer)
        }));
    }
    gateway.data.router.send(questions);
    let until = tokio::time::Instant::now() + PARTITION_TIMEOUT;
    let mut codes = Vec::with_capacity(answers.len());
    for answer in answers {
        let code = match answer {
            Err(error) => error,
            Ok(((topic, index), answer)) => {
                match tokio::time::timeout_at(until, answer.all()).await {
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

/// The answer with a code per partition, asked for in the request's order.
fn answer(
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
