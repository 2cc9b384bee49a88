//! A blocking cluster client that discovers leaders as Kafka's clients do. It tries another broker
//! after a timeout, and ignores metadata with a leader epoch below the highest it has seen.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use milena::message;
use milena::protocol::messages::create_topics_request::CreatableTopic;
use milena::protocol::messages::metadata_request::MetadataRequestTopic;
use milena::protocol::messages::{
    Answer, CreateTopicsRequest, CreateTopicsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, MetadataRequest,
    MetadataResponse, Request, Uuid,
};
use milena::protocol::{decode_response, encode_request};
use milena_random::SplitMix64;

use super::nodes::NODES;
use super::relay::Node;
use crate::history::Key;

pub(super) const TOPIC: &str = "letters";
/// The request timeout. A request that timed out may still take effect.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of requests that any broker can serve, such as Metadata.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The partition or group whose leader or coordinator receives a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Target {
    Partition(Key),
    Group(&'static str),
}

/// A leader and its leader epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Leader {
    pub(super) node: Node,
    pub(super) epoch: i32,
}

/// One connection per broker, and a cache of leaders and coordinators.
pub(super) struct Client {
    addresses: [SocketAddr; NODES],
    connections: [Option<TcpStream>; NODES],
    leaders: HashMap<Target, Leader>,
    epochs: HashMap<Target, i32>,
    /// The broker for the next lookup. It is random, so that an isolated one is not always chosen.
    next: Node,
    random: SplitMix64,
}

fn refused(error: i16) -> io::Error {
    io::Error::other(format!("error {error}"))
}

impl Client {
    pub(super) fn new(addresses: [SocketAddr; NODES]) -> Client {
        Client {
            addresses,
            connections: Default::default(),
            leaders: HashMap::new(),
            epochs: HashMap::new(),
            next: 0,
            random: SplitMix64::new(1),
        }
    }

    /// Sends a request to one broker. After an error the request may still take effect.
    pub(super) fn send_to<R: Request, A: Answer>(
        &mut self,
        node: Node,
        version: i16,
        request: &R,
    ) -> io::Result<A> {
        let frame = encode_request(7, version, Some("test"), request).expect("a request");
        let response = self.exchange(node, &frame, TIMEOUT);
        self.read(node, version, response)
    }

    fn read<A: Answer>(
        &mut self,
        node: Node,
        version: i16,
        response: io::Result<Vec<u8>>,
    ) -> io::Result<A> {
        if response.is_err() {
            self.connections[node] = None;
        }
        let (_, response) =
            decode_response(response?.into(), version).expect("decode the response");
        Ok(response)
    }

    fn exchange(&mut self, node: Node, frame: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
        let connection = match &mut self.connections[node] {
            Some(open) => open,
            none => {
                let stream = TcpStream::connect_timeout(&self.addresses[node], TIMEOUT)?;
                stream.set_nodelay(true)?;
                none.insert(stream)
            }
        };
        connection.set_read_timeout(Some(timeout))?;
        connection.write_all(frame)?;
        let mut size = [0; 4];
        connection.read_exact(&mut size)?;
        let mut response = vec![0; usize::try_from(i32::from_be_bytes(size)).expect("a size")];
        connection.read_exact(&mut response)?;
        Ok(response)
    }

    /// Sends a request to any broker.
    fn send_any<R: Request, A: Answer>(&mut self, version: i16, request: &R) -> io::Result<A> {
        let node = self.next;
        self.next = self.random.index(NODES);
        let frame = encode_request(7, version, Some("test"), request).expect("a request");
        let response = self.exchange(node, &frame, LOOKUP_TIMEOUT);
        self.read(node, version, response)
    }

    /// Returns the leader or coordinator of `target`, from the cache if possible.
    pub(super) fn leader(&mut self, target: Target) -> io::Result<Leader> {
        if let Some(known) = self.leaders.get(&target) {
            return Ok(*known);
        }
        let found = match target {
            Target::Partition(key) => self.find_leader(key),
            Target::Group(group) => self.find_coordinator(group),
        };
        let newest = self.epochs.entry(target).or_insert(-1);
        match found {
            Ok(leader) if leader.epoch >= *newest => {
                *newest = leader.epoch;
                self.leaders.insert(target, leader);
                Ok(leader)
            }
            _ => Err(io::Error::other("no known leader")),
        }
    }

    /// Removes the cached leader of `target`, so that the next request looks it up again.
    pub(super) fn invalidate(&mut self, target: Target) {
        self.leaders.remove(&target);
    }

    fn metadata(&mut self) -> io::Result<MetadataResponse> {
        let topic = message!(MetadataRequestTopic {
            name: Some(TOPIC.into()),
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![topic]),
        });
        self.send_any(12, &request)
    }

    /// Returns whether every broker reports a full ISR for every partition.
    pub(super) fn is_fully_replicated(&mut self) -> bool {
        let request = message!(MetadataRequest { topics: None });
        (0..NODES).all(|node| {
            self.next = node;
            let response = self.send_any::<_, MetadataResponse>(12, &request);
            response.is_ok_and(|response| {
                response
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .all(|one| one.isr_nodes.len() == one.replica_nodes.len())
            })
        })
    }

    fn find_leader(&mut self, key: Key) -> io::Result<Leader> {
        let response = self.metadata()?;
        let mut found = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|found| i64::from(found.partition_index) == i64::from(key));
        let found = found.next().ok_or_else(|| refused(3))?;
        let node = Node::try_from(found.leader_id - 1).map_err(|_| refused(found.error_code))?;
        Ok(Leader {
            node,
            epoch: found.leader_epoch,
        })
    }

    fn find_coordinator(&mut self, group: &str) -> io::Result<Leader> {
        let request = message!(FindCoordinatorRequest {
            coordinator_keys: vec![group.into()],
        });
        let response: FindCoordinatorResponse = self.send_any(4, &request)?;
        let found = &response.coordinators[0];
        let node = Node::try_from(found.node_id - 1).map_err(|_| refused(found.error_code))?;
        Ok(Leader { node, epoch: -1 })
    }

    /// Returns the live brokers according to `node`.
    pub(super) fn brokers(&mut self, node: Node) -> io::Result<Vec<Node>> {
        self.next = node;
        let nodes = self
            .metadata()?
            .brokers
            .into_iter()
            .filter_map(|broker| Node::try_from(broker.node_id - 1).ok());
        Ok(nodes.collect())
    }

    /// Describes each broker's view of the partitions, for failure messages.
    pub(super) fn describe(&mut self) -> String {
        let mut text = String::new();
        for node in 0..NODES {
            self.next = node;
            let Ok(metadata) = self.metadata() else {
                continue;
            };
            let brokers: Vec<i32> = metadata
                .brokers
                .iter()
                .map(|broker| broker.node_id)
                .collect();
            text += &format!("node {} knows {brokers:?}:", node + 1);
            for one in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
                let leader = one.leader_id;
                let epoch = one.leader_epoch;
                let isr = &one.isr_nodes;
                text += &format!(" {leader} leads in epoch {epoch}, in sync {isr:?};");
            }
            text.push('\n');
        }
        text
    }

    /// Returns the id of the test topic.
    pub(super) fn topic_id(&mut self) -> io::Result<Uuid> {
        let response = self.metadata()?;
        match response.topics.first() {
            Some(topic) if topic.error_code == 0 => Ok(topic.topic_id),
            _ => Err(refused(3)),
        }
    }

    /// Creates the test topic with the cluster's defaults.
    pub(super) fn create_topic(&mut self) -> io::Result<()> {
        let topic = message!(CreatableTopic {
            name: TOPIC.into(),
            num_partitions: -1,
            replication_factor: -1,
        });
        let request = message!(CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: 10_000,
        });
        let response: CreateTopicsResponse = self.send_any(7, &request)?;
        match response.topics[0].error_code {
            // TOPIC_ALREADY_EXISTS: an earlier attempt may have succeeded.
            0 | 36 => Ok(()),
            error => Err(refused(error)),
        }
    }

    /// Requests a producer id for an idempotent producer. Its epoch is 0.
    pub(super) fn new_producer(&mut self) -> io::Result<i64> {
        let request = message!(InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response: InitProducerIdResponse = self.send_any(4, &request)?;
        match response.error_code {
            0 => Ok(response.producer_id),
            error => Err(refused(error)),
        }
    }
}
