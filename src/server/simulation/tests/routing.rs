//! Request routing for the clients of a trial: one connection per broker, and a cache of partition
//! leaders and group coordinators.
//!
//! Invariant: a failed request invalidates the cache entry that it used.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_wire::protocol::messages::RequestResponsePair;

use crate::simulation::Simulation;
use milena_net::connector::{CallError, Connector, ConnectorOptions, EncodedRequest, NODE_STATUS};
use milena_quorum::node_request::{Refused, read_node_response};
use milena_wire::message;
use milena_wire::model::health::StatusRequest;
use milena_wire::model::{ErrorCode, TopicId};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{FindCoordinatorRequest, MetadataRequest, model_uuid};

/// The timeout of Metadata and FindCoordinator requests.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// The partition or group whose leader or coordinator receives a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Partition(&'static str, i32),
    Group(String),
}

/// Routes one client's requests to the brokers.
pub(super) struct Router {
    connections: Vec<Connector>,
    /// The index in `connections` and the leader epoch of each known leader.
    leaders: RefCell<BTreeMap<Target, (usize, i32)>>,
    /// The highest leader epoch seen for each partition. Metadata with a lower one is stale.
    epochs: RefCell<BTreeMap<(TopicId, i32), i32>>,
    /// The topics that the client has deleted. Metadata that lists one is stale too.
    deleted: RefCell<BTreeSet<TopicId>>,
    /// The broker for the next lookup: one of the first three, which never leave the cluster.
    current: Cell<usize>,
}

impl Router {
    /// Connects the client `name` to `hosts`. If there are several, they must be the brokers 1, 2,
    /// 3 and so on, in that order.
    pub(super) fn new(simulation: &Simulation, name: &str, hosts: &[(&str, u16)]) -> Router {
        let network = Arc::new(simulation.network().host(name));
        let connect = |(host, port): &(&str, u16)| {
            let options = ConnectorOptions {
                client_id: name.to_owned(),
                request_timeout: Duration::from_secs(20),
                ..ConnectorOptions::default()
            };
            // Only used for the jitter of the reconnect backoff.
            let seed = simulation.number().to_le_bytes();
            let random = move || [seed, seed].concat().try_into().unwrap_or_default();
            let network = network.clone();
            Connector::start(network, host, *port, options, Arc::new(random))
        };
        Router {
            connections: hosts.iter().map(connect).collect(),
            leaders: RefCell::default(),
            epochs: RefCell::default(),
            deleted: RefCell::default(),
            current: Cell::new(0),
        }
    }

    /// Sends a request to any broker, and switches to the next broker after a failure.
    pub(super) async fn send_any<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let response = self.connections[self.current.get()].send(request).await;
        if response.is_err() {
            self.rotate();
        }
        response
    }

    /// Sends a request to the leader or coordinator of `target`.
    pub(super) async fn send_to<R>(
        &self,
        target: &Target,
        request: R,
    ) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let (leader, _) = self.leader(target).await?;
        let response = self.connections[leader].send(request).await;
        if response.is_err() {
            self.invalidate(target);
        }
        response
    }

    /// Removes the cached leader of `target`, so that the next request looks it up again.
    pub(super) fn invalidate(&self, target: &Target) {
        self.leaders.borrow_mut().remove(target);
    }

    /// Ignores this topic's leaders from now on. They may be followers of a new topic of the same
    /// name, and would serve its fetches with an outdated high watermark.
    pub(super) fn note_deleted(&self, topic: TopicId) {
        self.deleted.borrow_mut().insert(topic);
    }

    /// Accepts this topic's leaders again, and forgets those of other topics with its name.
    pub(super) fn note_restored(&self, topic: TopicId) {
        self.deleted.borrow_mut().remove(&topic);
        self.leaders.borrow_mut().clear();
    }

    /// Sends one of Milena's status requests to any broker. An error is a refusal, or `None` if the
    /// outcome is unknown.
    pub(super) async fn send_status(
        &self,
        request: &StatusRequest,
    ) -> Result<Bytes, Option<Refused>> {
        let connection = &self.connections[self.current.get()];
        let result = send_status(connection, request, STATUS_TIMEOUT).await;
        if result.is_err() {
            self.rotate();
        }
        result
    }

    fn rotate(&self) {
        self.current
            .set((self.current.get() + 1) % self.connections.len().min(3));
    }

    /// Returns the epoch of the leader that would receive a request, or -1 if there is none.
    pub(super) async fn epoch(&self, target: &Target) -> Result<i32, CallError> {
        Ok(self.leader(target).await?.1)
    }

    async fn leader(&self, target: &Target) -> Result<(usize, i32), CallError> {
        if self.connections.len() == 1 {
            return Ok((0, -1));
        }
        let known = self.leaders.borrow().get(target).copied();
        if let Some(known) = known {
            return Ok(known);
        }
        let response = match target {
            Target::Partition(topic, partition) => self.find_leader(topic, *partition).await,
            Target::Group(group) => self.find_coordinator(group).await.map(|id| (id, -1)),
        };
        let leader = response.and_then(|(id, epoch)| {
            let at = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
            at.map(|at| (at, epoch))
                .ok_or_else(|| CallError::NotSent("no leader".to_owned()))
        });
        match &leader {
            Ok(leader) => drop(self.leaders.borrow_mut().insert(target.clone(), *leader)),
            Err(_) => self.rotate(),
        }
        // The lookup failed, so the actual request was never sent.
        leader.map_err(|error| CallError::NotSent(error.to_string()))
    }

    async fn find_leader(&self, topic: &str, partition: i32) -> Result<(i32, i32), CallError> {
        let topic = message!(MetadataRequestTopic {
            name: Some(topic.into()),
        });
        let request = message!(MetadataRequest {
            topics: Some(vec![topic]),
            // A delayed lookup would create a deleted topic again.
            allow_auto_topic_creation: false,
        });
        let response = self.connections[self.current.get()]
            .send_within(request, LOOKUP_TIMEOUT)
            .await?;
        let Some(topic) = response.topics.first() else {
            return Ok((-1, -1));
        };
        let Some(found) = topic
            .partitions
            .iter()
            .find(|found| found.partition_index == partition)
        else {
            return Ok((-1, -1));
        };
        let id = model_uuid(topic.topic_id);
        let mut epochs = self.epochs.borrow_mut();
        let newest = epochs.entry((id, partition)).or_insert(found.leader_epoch);
        if found.leader_epoch < *newest || self.deleted.borrow().contains(&id) {
            return Ok((-1, -1));
        }
        *newest = found.leader_epoch;
        Ok((found.leader_id, found.leader_epoch))
    }

    async fn find_coordinator(&self, group: &str) -> Result<i32, CallError> {
        let request = message!(FindCoordinatorRequest {
            coordinator_keys: vec![group.into()],
        });
        let response = self.connections[self.current.get()]
            .send_within(request, LOOKUP_TIMEOUT)
            .await?;
        Ok(response
            .coordinators
            .first()
            .map_or(-1, |found| found.node_id))
    }
}

/// See [`Router::send_status`].
pub(super) async fn send_status(
    connection: &Connector,
    request: &StatusRequest,
    timeout: Duration,
) -> Result<Bytes, Option<Refused>> {
    let body = Bytes::from(serde_json::to_vec(request).unwrap());
    let (api_key, version) = NODE_STATUS;
    let request = EncodedRequest {
        api_key,
        versions: (version, version),
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let response = connection
        .send_encoded(request, timeout)
        .await
        .map_err(|_| None)?;
    read_node_response(response.body).map_err(|refused| {
        Some(refused).filter(|refused| refused.code != ErrorCode::RequestTimedOut)
    })
}
