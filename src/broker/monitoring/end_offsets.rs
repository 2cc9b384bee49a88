//! Up to where partitions are committed, wherever they are led: what this broker leads shows it, other leaders are
//! asked with ListOffsets, one request each.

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

/// How long a leader may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timestamp that asks for the end.
const LATEST: i64 = -1;

/// A set of partitions, or what is known of each.
pub(super) type Partitions = BTreeSet<TopicPartition>;
pub(super) type Ends = BTreeMap<TopicPartition, Offset>;

/// With what other leaders are asked.
pub(super) struct Peers {
    pub(super) cluster_id: ClusterId,
    pub(super) network: Arc<dyn Network>,
    pub(super) random: Random,
    /// The listener through which brokers reach each other.
    pub(super) listener: Arc<str>,
}

/// See the module.
pub(super) struct EndOffsets {
    broker: BrokerId,
    log_dirs: Arc<LogDirs>,
    peers: Peers,
    leaders: BTreeMap<BrokerId, Leader>,
}

/// Another broker. Its connection ends when this is dropped.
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

    /// The ends that can be found out now.
    pub(super) async fn find(&mut self, image: &Image, partitions: Partitions) -> Ends {
        let mut ends = Ends::new();
        let mut elsewhere: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for name in partitions {
            let topic = image.topic(&name.topic);
            match topic.and_then(|topic| topic.partition(name.partition)) {
                Some(partition) if partition.leader == self.broker => {
                    if let Some((_, log)) = self.log_dirs.open_log(&name) {
                        ends.insert(name, log.gauges.high_watermark());
                    }
                }
                Some(partition) => elsewhere.entry(partition.leader).or_default().push(name),
                None => {}
            }
        }
        self.leaders
            .retain(|leader, _| elsewhere.contains_key(leader));
        let asked = elsewhere.into_iter().filter_map(|(leader, partitions)| {
            let connector = self.reach(image, leader)?;
            let request = request(&partitions);
            let asked = async move { connector.send_within(request, TIMEOUT).await };
            Some(actix_rt::spawn(asked))
        });
        for asked in asked.collect::<Vec<_>>() {
            match asked.await {
                Ok(Ok(answer)) => ends.extend(read(&answer)),
                Ok(Err(error)) => log::debug!("a leader did not say where its logs end: {error}"),
                Err(error) => log::debug!("no leader was asked where its logs end: {error}"),
            }
        }
        ends
    }

    /// The way to another leader.
    fn reach(&mut self, image: &Image, leader: BrokerId) -> Option<Connector> {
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
        let (network, random) = (
            Arc::clone(&self.peers.network),
            Arc::clone(&self.peers.random),
        );
        let check = PeerCheck::broker(&self.peers.cluster_id, leader);
        let connector =
            Connector::start_checked(network, (&address.0, address.1), check, options, random);
        let kept = connector.clone();
        let known = Leader {
            address,
            connector: kept,
        };
        self.leaders.insert(leader, known);
        Some(connector)
    }
}

/// Asks for the ends of partitions, which are in order of topic.
fn request(partitions: &[TopicPartition]) -> ListOffsetsRequest {
    let topics = partitions.chunk_by(|one, next| one.topic == next.topic);
    let topics = topics.map(|partitions| {
        let asked = partitions.iter().map(|name| {
            message!(ListOffsetsPartition {
                partition_index: name.partition,
                current_leader_epoch: -1,
                timestamp: LATEST,
            })
        });
        message!(ListOffsetsTopic {
            name: (&*partitions[0].topic).into(),
            partitions: asked.collect(),
        })
    });
    message!(ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
    })
}

fn read(answer: &ListOffsetsResponse) -> Vec<(TopicPartition, Offset)> {
    let topics = answer.topics.iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(topic.name.as_str());
        let found = topic
            .partitions
            .iter()
            .filter(|partition| partition.error_code == 0);
        found.map(move |partition| {
            let name = TopicPartition::new(Arc::clone(&name), partition.partition_index);
            (name, Offset(partition.offset))
        })
    });
    topics.collect()
}
