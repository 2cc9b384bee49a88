//! Sends WriteTxnMarkers to the leaders of remote partitions. Each leader has one request in
//! flight; markers that arrive meanwhile are batched into the next.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::markers::{MarkerParts, Partition};
use crate::partition::messages::Marker;
use milena_metadata::Image;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, ProducerId};
use milena_wire::protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use milena_wire::protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

/// The limits of one request. The partition limit is approximate.
const MARKERS_MAX: usize = 1_000;
const PARTITIONS_MAX: usize = 50_000;

/// A broker's inter-broker endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeaderAddress {
    host: String,
    port: u16,
}

impl LeaderAddress {
    pub(super) fn find(image: &Image, broker: BrokerId, listener: &str) -> Option<LeaderAddress> {
        let endpoints = &image.brokers.get(&broker)?.endpoints;
        let endpoint = endpoints.iter().find(|it| it.listener == listener)?;
        Some(LeaderAddress {
            host: endpoint.host.clone(),
            port: endpoint.port,
        })
    }
}

/// The markers of one transaction for one broker.
struct Entry {
    marker: Marker,
    partitions: Vec<Partition>,
    /// Receives the partitions whose marker was not acknowledged.
    left: oneshot::Sender<Vec<Partition>>,
}

/// The connection to another broker, closed on drop.
pub(super) struct Leader {
    address: LeaderAddress,
    entries: mpsc::UnboundedSender<Entry>,
}

impl Leader {
    pub(super) fn start(parts: &MarkerParts, broker: BrokerId, address: LeaderAddress) -> Leader {
        let (entries, queue) = mpsc::unbounded_channel();
        let options = ConnectorOptions {
            client_id: format!("transactions-{}", parts.broker),
            request_timeout: parts.timeout,
            ..ConnectorOptions::default()
        };
        let (network, random) = (Arc::clone(&parts.network), Arc::clone(&parts.random));
        let check = PeerCheck::broker(&parts.cluster_id, broker);
        let connector = Connector::start_checked(
            network,
            (&address.host, address.port),
            check,
            options,
            random,
        );
        actix_rt::spawn(send_requests(connector, queue));
        Leader { address, entries }
    }

    pub(super) fn is_at(&self, address: &LeaderAddress) -> bool {
        self.address == *address
    }

    /// Queues markers. The receiver yields the partitions whose marker was not acknowledged.
    pub(super) fn write(
        &self,
        marker: Marker,
        partitions: Vec<Partition>,
    ) -> oneshot::Receiver<Vec<Partition>> {
        let (left, answer) = oneshot::channel();
        // If the sender task has stopped, the entry is dropped and the receiver fails.
        let _ = self.entries.send(Entry {
            marker,
            partitions,
            left,
        });
        answer
    }
}

async fn send_requests(connector: Connector, mut queue: mpsc::UnboundedReceiver<Entry>) {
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
        let answer = connector.send(request).await;
        let settled = match &answer {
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

fn marker(entry: &Entry) -> WritableTxnMarker {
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
