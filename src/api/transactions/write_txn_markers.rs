//! WriteTxnMarkers: appends commit or abort markers to partitions that this broker leads
//! (`KafkaApis.handleWriteTxnMarkersRequest`). It is sent by transaction coordinators, and by
//! administrators to abort a hanging transaction.
//!
//! Version 2 adds the transaction version, which is used to detect late markers (KIP-1228).

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::data::partition_queries::{Target, target};
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_actors::partition::messages::{AppendReply, Marker, PartitionKey, WriteMarker};
use milena_actors::runtime::gather::{Gathered, gather};
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::messages::write_txn_markers_request::WritableTxnMarker;
use milena_wire::protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use milena_wire::protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// The range of a partition's timeout. The coordinator retries the marker afterwards.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// The number of slow partitions that are remembered.
const SLOW_MAX: usize = 10_000;

/// The longer timeouts of the partitions whose last marker was committed late. A retry appends
/// another marker, so with a fixed timeout no attempt would succeed there.
#[derive(Default)]
pub(crate) struct MarkerTimeouts(RefCell<HashMap<PartitionKey, Duration>>);

impl MarkerTimeouts {
    fn of(&self, key: PartitionKey) -> Duration {
        self.0.borrow().get(&key).copied().unwrap_or(TIMEOUT_MIN)
    }

    fn note_commit(&self, key: PartitionKey, time: Duration) {
        let mut timeouts = self.0.borrow_mut();
        if time * 2 <= TIMEOUT_MIN {
            timeouts.remove(&key);
            return;
        }
        if timeouts.len() == SLOW_MAX {
            timeouts.clear();
        }
        timeouts.insert(key, TIMEOUT_MAX.min(time * 2));
    }
}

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
    let deadline = gateway.data.clock.now() + TIMEOUT_MAX;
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
    let start = Instant::now();
    let mut codes = Vec::with_capacity(pending.len());
    for reply in pending {
        codes.push(match reply {
            Err(error) => error,
            Ok((key, reply)) => await_commit(gateway, key, reply, start).await,
        });
    }
    codes
}

async fn await_commit(
    gateway: &Gateway,
    key: PartitionKey,
    reply: Gathered<AppendReply>,
    start: Instant,
) -> ErrorCode {
    let timeouts = &gateway.data.marker_timeouts;
    let timeout = timeouts.of(key);
    let mut reply = Box::pin(reply.all());
    let Ok(mut replies) = timeout_at(start + timeout, &mut reply).await else {
        let data = Rc::clone(&gateway.data);
        milena_net::spawn(async move {
            if let Ok([Some(Ok(_))]) = timeout_at(start + TIMEOUT_MAX, reply).await.as_deref() {
                data.marker_timeouts.note_commit(key, start.elapsed());
            }
        });
        return ErrorCode::RequestTimedOut;
    };
    match replies.pop().flatten() {
        Some(Ok(_)) => {
            // Otherwise the time may be that of another partition in the request.
            if timeout > TIMEOUT_MIN {
                timeouts.note_commit(key, start.elapsed());
            }
            ErrorCode::None
        }
        Some(Err(error)) => errors::write_code(&error),
        None => {
            let newest = gateway.data.router.newest(&gateway.image);
            errors::absent_partition_code(&newest, &TopicKey::Id(key.0), key.1)
        }
    }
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
