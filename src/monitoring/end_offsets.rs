//! Finds the high watermarks of partitions for lag monitoring. Locally led partitions are read
//! directly; each other leader gets one ListOffsets request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_actors::log_dir::assignment::LogDirs;
use milena_metadata::Image;
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_wire::message;
use milena_wire::model::{BrokerId, ClusterId, Offset, TopicPartition};
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// The timeout of a ListOffsets request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The ListOffsets timestamp for the latest offset.
const LATEST: i64 = -1;

pub(super) type Partitions = BTreeSet<TopicPartition>;
pub(super) type Ends = BTreeMap<TopicPartition, Offset>;

/// The settings for connections to other brokers.
pub(super) struct Peers {
    pub(super) cluster_id: ClusterId,
    pub(super) network: Arc<dyn Network>,
    pub(super) random: Random,
    /// The listener through which brokers reach each other.
    pub(super) listener: Arc<str>,
}

/// Looks up high watermarks, and keeps its connections to other leaders between rounds.
pub(super) struct EndOffsets {
    broker: BrokerId,
    log_dirs: Arc<LogDirs>,
    peers: Peers,
    leaders: BTreeMap<BrokerId, Leader>,
}

/// The connection to another broker, which closes when this is dropped.
struct Leader {
    address: (String, u16),
    connector: Connector,
}

impl EndOffsets {
    pub(super) fn new(broker: BrokerId, log_dirs: Arc<LogDirs>, peers: Peers) -> EndOffsets {
        EndOffsets {
            broker,
            log_dirs,
            peers,
            leaders: BTreeMap::new(),
        }
    }

    /// Returns the high watermarks of these partitions, omitting those that are unavailable.
    pub(super) async fn find(&mut self, image: &Image, partitions: Partitions) -> Ends {
        let mut ends = Ends::new();
        let mut remote: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for name in partitions {
            let topic = image.topic(&name.topic);
            match topic.and_then(|topic| topic.partition(name.partition)) {
                Some(partition) if partition.leader == self.broker => {
                    if let Some((_, log)) = self.log_dirs.open_log(&name) {
                        ends.insert(name, log.gauges.high_watermark());
                    }
                }
                Some(partition) => remote.entry(partition.leader).or_default().push(name),
                None => {}
            }
        }
        self.leaders.retain(|leader, _| remote.contains_key(leader));
        let requested = remote.into_iter().filter_map(|(leader, partitions)| {
            let connector = self.connector_for(image, leader)?;
            let request = request(&partitions);
            Some(actix_rt::spawn(async move {
                connector.send_within(request, TIMEOUT).await
            }))
        });
        for pending in requested.collect::<Vec<_>>() {
            match pending.await {
                Ok(Ok(response)) => ends.extend(read(&response)),
                Ok(Err(error)) => log::debug!("ListOffsets for lag monitoring failed: {error}"),
                Err(error) => {
                    log::debug!("the ListOffsets task for lag monitoring failed: {error}")
                }
            }
        }
        ends
    }

    /// Returns the connector to a leader, creating it if its address is new.
    fn connector_for(&mut self, image: &Image, leader: BrokerId) -> Option<Connector> {
        let endpoint = image.brokers.get(&leader)?.endpoint(&self.peers.listener)?;
        let address = (endpoint.host.clone(), endpoint.port);
        if let Some(known) = self.leaders.get(&leader)
            && known.address == address
        {
            return Some(known.connector.clone());
        }
        let options = ConnectorOptions {
            client_id: format!("lag-{}", self.broker),
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&self.peers.network);
        let random = Arc::clone(&self.peers.random);
        let check = PeerCheck::broker(&self.peers.cluster_id, leader);
        let connector =
            Connector::start_checked(network, (&address.0, address.1), check, options, random);
        let known = Leader {
            address,
            connector: connector.clone(),
        };
        self.leaders.insert(leader, known);
        Some(connector)
    }
}

/// Builds the ListOffsets request. `partitions` must be sorted by topic.
fn request(partitions: &[TopicPartition]) -> ListOffsetsRequest {
    let topics = partitions
        .chunk_by(|one, next| one.topic == next.topic)
        .map(|partitions| {
            let requested = partitions.iter().map(|name| {
                message!(ListOffsetsPartition {
                    partition_index: name.partition,
                    current_leader_epoch: -1,
                    timestamp: LATEST,
                })
            });
            message!(ListOffsetsTopic {
                name: (&*partitions[0].topic).into(),
                partitions: requested.collect(),
            })
        });
    message!(ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
    })
}

fn read(response: &ListOffsetsResponse) -> Vec<(TopicPartition, Offset)> {
    response
        .topics
        .iter()
        .flat_map(|topic| {
            let name: Arc<str> = Arc::from(topic.name.as_str());
            topic
                .partitions
                .iter()
                .filter(|partition| partition.error_code == 0)
                .map(move |partition| {
                    let name = TopicPartition::new(Arc::clone(&name), partition.partition_index);
                    (name, Offset(partition.offset))
                })
        })
        .collect()
}
