//! Sends requests to the other nodes of the cluster.
//!
//! Votes, large entries, metadata changes, observer polls and heartbeats use separate connections,
//! so that none blocks another. Invariant: a request that may have taken effect is never reported
//! as not sent.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::controller_messages::{Message, Outcome};
use super::node::{Contact, Log, QuorumNode};
use super::node_messages::{self, Introduction, Question, Sender};
use super::rejections;
use crate::config::Address;
use milena_actors::quorum::controller::ControllerUnavailable;
use milena_actors::quorum::{ChangeMember, MemberError, PEER_MESSAGE_BYTES_MAX, QuorumDescription};
use milena_api::controller_listener;
use milena_metadata::controller::Request;
use milena_net::Network;
use milena_net::connector::{
    CallError, Connector, ConnectorOptions, EncodedRequest, PeerCheck, Random,
};
use milena_storage::quorum_log::codec::{decode, encode};
use milena_wire::model::BrokerId;
use milena_wire::protocol::ProtocolError;

/// Larger Raft messages use their own connection, so that they do not delay votes.
const SMALL_BYTES_MAX: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// How long a connection to a bootstrap server is reused. Any node responds there, so only a new connection shows that
/// the name leads to another node now.
const BOOTSTRAP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(1);
/// A voter that has not responded to its leader for this long does not count towards the majority,
/// as in Kafka's quorum check.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The maximum number of redirects while looking for the leader.
const REDIRECTS_MAX: usize = 4;

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Votes,
    LargeEntries,
    Changes,
    Fetches,
    /// The controller parks heartbeats, and detects this broker's exit when the connection closes.
    Heartbeats,
}

impl Purpose {
    fn of(question: Question, bytes: usize) -> Purpose {
        match question {
            Question::Introduce | Question::Describe => Purpose::Votes,
            Question::Vote if bytes <= SMALL_BYTES_MAX => Purpose::Votes,
            Question::Vote => Purpose::LargeEntries,
            Question::Change | Question::Members => Purpose::Changes,
            Question::Fetch => Purpose::Fetches,
            Question::Heartbeat => Purpose::Heartbeats,
        }
    }

    /// Returns the request timeout and the stall timeout.
    fn timeouts(self) -> (Duration, Duration) {
        let (request, stall) = match self {
            Purpose::Votes => (2_000, 500),
            Purpose::LargeEntries => (60_000, 5_000),
            Purpose::Changes => (30_000, 1_000),
            Purpose::Fetches => (3_000, 5_000),
            Purpose::Heartbeats => (5_000, 500),
        };
        (Duration::from_millis(request), Duration::from_millis(stall))
    }
}

/// The address, the node expected there if one is, and the purpose of a connection.
type ConnectorKey = (String, Option<BrokerId>, Purpose);

/// The connections to other nodes.
pub(super) struct Connectors {
    id: BrokerId,
    network: Arc<dyn Network>,
    random: Random,
    /// Each with the time of its creation.
    open: Mutex<BTreeMap<ConnectorKey, (Connector, Instant)>>,
}

impl Connectors {
    pub(super) fn new(id: BrokerId, network: Arc<dyn Network>, random: Random) -> Connectors {
        Connectors {
            id,
            network,
            random,
            open: Mutex::default(),
        }
    }

    fn get(&self, address: &Address, to: Option<BrokerId>, purpose: Purpose) -> Connector {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (address.to_string(), to, purpose);
        let is_old =
            |(_, created): &(Connector, Instant)| created.elapsed() >= BOOTSTRAP_CONNECTION_AGE_MAX;
        if to.is_none() && open.get(&key).is_some_and(is_old) {
            open.remove(&key);
        }
        let (connector, _) = open.entry(key).or_insert_with(|| {
            let (request_timeout, stall) = purpose.timeouts();
            let options = ConnectorOptions {
                client_id: format!("node-{}", self.id),
                connect_timeout: CONNECT_TIMEOUT,
                request_timeout,
                stall,
                backoff: BACKOFF,
                backoff_max: BACKOFF_MAX,
                requests_in_flight_max: 100,
                request_bytes_max: 2 * PEER_MESSAGE_BYTES_MAX,
                ..ConnectorOptions::default()
            };
            let network = Arc::clone(&self.network);
            let random = Arc::clone(&self.random);
            let check = PeerCheck::Responses(rejections::is_from_wrong_node);
            let address = (address.host.as_str(), address.port);
            let connector = Connector::start_checked(network, address, check, options, random);
            (connector, Instant::now())
        });
        connector.clone()
    }
}

/// How long ago a majority of the voters last confirmed the leader of this status; `None` if it never did.
pub(super) fn majority_silence(status: &QuorumDescription) -> Option<Duration> {
    let leader = status.leader?;
    let mut silent_ms: Vec<u64> = status
        .voters
        .iter()
        .filter_map(|voter| {
            if voter.id == leader {
                Some(0)
            } else {
                status.silent_ms.get(&voter.id).copied()
            }
        })
        .collect();
    silent_ms.sort_unstable();
    silent_ms
        .get(status.voters.len() / 2)
        .copied()
        .map(Duration::from_millis)
}

/// Why a request to another node failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoAnswer {
    /// The request was not sent, or was rejected without effect.
    #[error("{0}")]
    NotAsked(String),
    /// The request may have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// A node of another cluster rejected the request, perhaps only because a name is stale.
    #[error("{0}")]
    OtherCluster(String),
    /// The peer definitely rejects this node, because of its cluster, id or role.
    #[error("{0}")]
    Refused(String),
}

impl QuorumNode {
    /// Exchanges introductions with the node at an address, and learns the addresses that it knows.
    pub(super) async fn meet(&self, contact: &Contact) -> Result<Introduction, NoAnswer> {
        let response = self
            .send_to(
                &contact.address,
                contact.node,
                Question::Introduce,
                Bytes::new(),
            )
            .await?;
        let introduction: Introduction = decode(&response).map_err(|error| {
            let reason = format!("{} sent an invalid introduction: {error}", contact.address);
            NoAnswer::NotAsked(reason)
        })?;
        // This address is known to work, even if other nodes use a different one.
        let address = contact.address.to_string();
        if matches!(self.state().log, Log::Empty) {
            // An earlier response may have come through a stale name, and founders write these addresses to the log.
            self.learn(introduction.node, &address);
        } else {
            self.learn_from_others(introduction.node, &address);
        }
        for (node, address) in &introduction.addresses {
            self.learn_from_others(*node, address);
        }
        let mut state = self.state();
        if matches!(state.log, Log::Empty) && introduction.has_begun != Some(true) {
            state.first_runs.insert(introduction.run);
        }
        Ok(introduction)
    }

    /// Sends a request to the controller on another node.
    pub(super) async fn change(&self, node: BrokerId, request: &Request) -> Outcome {
        let question = match request {
            Request::Heartbeat(_) => Question::Heartbeat,
            _ => Question::Change,
        };
        let request = request.write().map_err(|error| {
            log::error!("cannot encode a request to the controller: {error}");
            ControllerUnavailable::Undecided
        })?;
        match self.send_request(node, question, request.into()).await {
            Ok(response) => Outcome::read(&response).unwrap_or_else(|error| {
                log::warn!("node {node}: {error}");
                Err(ControllerUnavailable::Undecided)
            }),
            Err(NoAnswer::Unknown(_)) => Err(ControllerUnavailable::Undecided),
            Err(_) => Err(ControllerUnavailable::NotController { leader: None }),
        }
    }

    /// Returns the leader's view of the quorum, which includes the progress of all members. A
    /// leader that does not respond, or has lost its majority, is reported as no leader.
    pub(super) async fn status_of_leader(&self) -> QuorumDescription {
        let mut status = self.quorum_status().await;
        if let Some(leader) = status.leader.filter(|leader| *leader != self.id) {
            let response = self
                .send_request(leader, Question::Describe, Bytes::new())
                .await;
            match response.ok().and_then(|response| decode(&response).ok()) {
                Some(of_leader) => status = of_leader,
                None => status.leader = None,
            }
        }
        if majority_silence(&status).is_none_or(|silence| silence >= SILENCE_MAX) {
            status.leader = None;
        }
        status
    }

    /// Returns the leader according to the first contact that knows one.
    pub(super) async fn leader_as_others_say(&self) -> Option<BrokerId> {
        for contact in self.contacts() {
            let introduction = self.meet(&contact).await;
            if let Some(leader) = introduction
                .ok()
                .and_then(|introduction| introduction.leader)
            {
                return Some(leader);
            }
        }
        None
    }

    /// Sends a membership change to the quorum's leader, following redirects.
    pub(super) async fn change_member(&self, change: &ChangeMember) -> Result<(), MemberError> {
        let mut leader = self.quorum_status().await.leader;
        let mut outcome = Err(MemberError::NotLeader { leader: None });
        for _ in 0..REDIRECTS_MAX {
            let Some(target) = leader else {
                leader = self.leader_as_others_say().await;
                if leader.is_none() {
                    break;
                }
                continue;
            };
            outcome = self.change_member_at(target, change).await;
            match &outcome {
                Err(MemberError::NotLeader { leader: other }) => {
                    leader = other.filter(|other| *other != target);
                }
                _ => break,
            }
        }
        outcome
    }

    async fn change_member_at(
        &self,
        leader: BrokerId,
        change: &ChangeMember,
    ) -> Result<(), MemberError> {
        let not_leader = MemberError::NotLeader { leader: None };
        if leader == self.id {
            let answering = self.answering().ok_or(not_leader.clone())?;
            return answering
                .quorum
                .send(change.clone())
                .await
                .unwrap_or(Err(not_leader));
        }
        let not_done = MemberError::NotDone;
        let change = encode(change).map_err(|error| not_done(error.to_string()))?;
        match self
            .send_request(leader, Question::Members, change.into())
            .await
        {
            Ok(response) => decode(&response).unwrap_or(Err(MemberError::Undecided)),
            // The node may be gone, and another may have become the leader.
            Err(NoAnswer::NotAsked(_) | NoAnswer::OtherCluster(_)) => Err(not_leader),
            Err(NoAnswer::Refused(reason)) => Err(not_done(reason)),
            Err(NoAnswer::Unknown(_)) => Err(MemberError::Undecided),
        }
    }

    /// Whether connections to a node's address are refused, which shows that its process has
    /// exited. A stalled or partitioned node may still be alive.
    pub(super) async fn has_ended(&self, node: BrokerId) -> bool {
        let Some(address) = self.address_of(node) else {
            return false;
        };
        let connecting = self.connectors.network.connect(&address.host, address.port);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    pub(super) async fn send_request(
        &self,
        node: BrokerId,
        question: Question,
        bytes: Bytes,
    ) -> Result<Bytes, NoAnswer> {
        if question == Question::Vote
            && let Some(reason) = self.withdrawal()
        {
            return Err(NoAnswer::NotAsked(reason));
        }
        let is_observer =
            question == Question::Vote && self.state().without_listener.contains(&node);
        if !is_observer && let Some(address) = self.address_of(node) {
            return self.send_to(&address, Some(node), question, bytes).await;
        }
        if question != Question::Vote {
            return Err(NoAnswer::NotAsked(format!(
                "the address of node {node} is unknown"
            )));
        }
        self.visitors
            .send_request(node, bytes)
            .await
            .ok_or_else(|| NoAnswer::Unknown(format!("observer {node} is not polling this node")))
    }

    async fn send_to(
        &self,
        address: &Address,
        to: Option<BrokerId>,
        question: Question,
        bytes: Bytes,
    ) -> Result<Bytes, NoAnswer> {
        let purpose = Purpose::of(question, bytes.len());
        let connector = self.connectors.get(address, to, purpose);
        let sender = Sender {
            cluster: self.state().cluster.clone(),
            node: self.id,
            run: self.run,
            to,
            address: self.address.clone(),
        };
        let request = EncodedRequest {
            api_key: controller_listener::NODE_REQUEST,
            versions: controller_listener::NODE_REQUEST_VERSIONS,
            bytes: bytes.len(),
            body: Box::new(move |_| {
                let head = node_messages::write_head(question, &sender)
                    .map_err(|error| ProtocolError::Unencodable(error.to_string()))?;
                Ok(vec![head, bytes])
            }),
        };
        let (timeout, _) = purpose.timeouts();
        let response =
            connector
                .send_encoded(request, timeout)
                .await
                .map_err(|error| match error {
                    CallError::OutcomeUnknown(_) => NoAnswer::Unknown(error.to_string()),
                    _ => NoAnswer::NotAsked(error.to_string()),
                })?;
        let response = controller_listener::read_node_response(response.body);
        if let (Some(node), Err(refused)) = (to, &response)
            && rejections::is_wrong_node(refused)
        {
            self.forget_address(node, address);
        }
        self.state().rejections.record(address, purpose, response)
    }
}
