//! Sends WriteTxnMarkers to the leaders of remote partitions. Each leader has one request in
//! flight; markers that arrive meanwhile are batched into the next.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::partition::messages::Marker;
use milena_net::connector::Connector;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerId};
use milena_wire::protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use milena_wire::protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// The limits of one request. The partition limit is approximate.
const MARKERS_MAX: usize = 1_000;
const PARTITIONS_MAX: usize = 50_000;

/// A topic name and a partition index.
pub(super) type Partition = (Arc<str>, i32);

/// The markers of one transaction for one broker.
pub(super) struct QueuedMarkers {
    pub(super) marker: Marker,
    pub(super) partitions: Vec<Partition>,
    /// Receives the partitions whose marker was not acknowledged.
    pub(super) left: oneshot::Sender<Vec<Partition>>,
}

/// Serves the queue of one broker until it is closed.
pub(super) async fn send_requests(
    connector: Connector,
    mut queue: mpsc::UnboundedReceiver<QueuedMarkers>,
) {
    while let Some(first) = queue.recv().await {
        let mut partitions = first.partitions.len();
        let mut entries = vec![first];
        while entries.len() < MARKERS_MAX
            && partitions < PARTITIONS_MAX
            && let Ok(next) = queue.try_recv()
        {
            partitions += next.partitions.len();
            entries.push(next);
        }
        let markers = entries.iter().map(marker).collect();
        let request = message!(WriteTxnMarkersRequest { markers: markers });
        let result = connector.send(request).await;
        let settled = match &result {
            Ok(response) => settled(response),
            Err(error) => {
                log::debug!("WriteTxnMarkers request failed: {error}");
                HashSet::new()
            }
        };
        for mut entry in entries {
            let id = entry.marker.producer_id;
            let is_left = |(topic, index): &Partition| !settled.contains(&(id, &**topic, *index));
            entry.partitions.retain(is_left);
            // The caller may have stopped with its shard.
            let _ = entry.left.send(entry.partitions);
        }
    }
}

fn marker(entry: &QueuedMarkers) -> WritableTxnMarker {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in &entry.partitions {
        topics.entry(topic).or_default().push(*index);
    }
    let topics = topics.into_iter().map(|(name, indexes)| {
        message!(WritableTxnMarkerTopic {
            name: name.into(),
            partition_indexes: indexes,
        })
    });
    let marker = entry.marker;
    message!(WritableTxnMarker {
        producer_id: marker.producer_id.0,
        producer_epoch: marker.producer_epoch.0,
        transaction_result: marker.committed,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version,
    })
}

/// Returns the partitions that no longer need their marker: they have it, or have seen a newer
/// producer epoch.
fn settled(response: &WriteTxnMarkersResponse) -> HashSet<(ProducerId, &str, i32)> {
    let is_settled = |code| {
        matches!(
            ErrorCode::from_code(code),
            Some(ErrorCode::None | ErrorCode::InvalidProducerEpoch)
        )
    };
    response
        .markers
        .iter()
        .flat_map(|marker| {
            let id = ProducerId(marker.producer_id);
            marker.topics.iter().flat_map(move |topic| {
                topic
                    .partitions
                    .iter()
                    .filter(move |partition| is_settled(partition.error_code))
                    .map(move |partition| (id, &*topic.name, partition.partition_index))
            })
        })
        .collect()
}
