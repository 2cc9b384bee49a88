//! How a node asks the others of its cluster.
//!
//! Votes, large entries, changes and fetches have connections of their own, so that none waits for what another
//! is for. Invariant: what may have happened is never told as not done.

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

/// A message between voters with more bytes has a connection of its own, on which it holds up no vote.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// How long another node may take to be connected.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// How long a connection to a bootstrap server is reused. Any node responds there, so only a new connection shows that
/// the name leads to another node now.
const BOOTSTRAP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(1);
/// A voter that has not answered its leader for so long counts for no majority: Kafka's check of the quorum.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How many nodes are asked one after the other for the one that leads.
const LEADERS_ASKED_MAX: usize = 4;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Votes,
    LargeEntries,
    Changes,
    Fetches,
    /// The controller keeps them, and learns from the end of the connection that this broker has ended.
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

    /// How long an answer may take, and how long the other end may then stand still.
    fn timeouts(self) -> (Duration, Duration) {
        let (answer, stall) = match self {
            Purpose::Votes => (2_000, 500),
            Purpose::LargeEntries => (60_000, 5_000),
            Purpose::Changes => (30_000, 1_000),
            Purpose::Fetches => (3_000, 5_000),
            Purpose::Heartbeats => (5_000, 500),
        };
        (Duration::from_millis(answer), Duration::from_millis(stall))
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
            let (network, random) = (Arc::clone(&self.network), Arc::clone(&self.random));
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

/// Why another node gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoAnswer {
    /// It was not asked.
    #[error("{0}")]
    NotAsked(String),
    /// It may have done what it was asked.
    #[error("{0}")]
    Unknown(String),
    /// A node of another cluster rejected the request, perhaps only because a name is stale.
    #[error("{0}")]
    OtherCluster(String),
    /// The two do not belong together.
    #[error("{0}")]
    Refused(String),
}

impl QuorumNode {
    /// Asks whoever is at an address who it is.
    pub(super) async fn meet(&self, contact: &Contact) -> Result<Introduction, NoAnswer> {
        let question = Question::Introduce;
        let answer = self.ask_at(&contact.address, contact.node, question, Bytes::new());
        let introduction: Introduction = decode(&answer.await?).map_err(|error| {
            let reason = format!("{} introduces itself as nobody: {error}", contact.address);
            NoAnswer::NotAsked(reason)
        })?;
        // It has just answered there, whatever others call it.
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

    /// Has the controller on another node carry out a request.
    pub(super) async fn change(&self, node: BrokerId, request: &Request) -> Outcome {
        let question = match request {
            Request::Heartbeat(_) => Question::Heartbeat,
            _ => Question::Change,
        };
        let request = request.write().map_err(|error| {
            log::error!("a request to the controller cannot be sent: {error}");
            ControllerUnavailable::Undecided
        })?;
        match self.ask(node, question, request.into()).await {
            Ok(answer) => Outcome::read(&answer).unwrap_or_else(|error| {
                log::warn!("node {node}: {error}");
                Err(ControllerUnavailable::Undecided)
            }),
            Err(NoAnswer::Unknown(_)) => Err(ControllerUnavailable::Undecided),
            Err(_) => Err(ControllerUnavailable::NotController { leader: None }),
        }
    }

    /// How the quorum is, seen from its leader, who alone knows how far the others are. One that does not say, or that
    /// no majority answers, is no leader.
    pub(super) async fn status_of_leader(&self) -> QuorumDescription {
        let mut status = self.quorum_status().await;
        if let Some(leader) = status.leader.filter(|leader| *leader != self.id) {
            let answer = self.ask(leader, Question::Describe, Bytes::new()).await;
            match answer.ok().and_then(|answer| decode(&answer).ok()) {
                Some(told) => status = told,
                None => status.leader = None,
            }
        }
        if majority_silence(&status).is_none_or(|silence| silence >= SILENCE_MAX) {
            status.leader = None;
        }
        status
    }

    /// Who leads the quorum, as the first says that knows.
    pub(super) async fn leader_as_others_say(&self) -> Option<BrokerId> {
        for contact in self.contacts() {
            let met = self.meet(&contact).await;
            if let Some(leader) = met.ok().and_then(|met| met.leader) {
                return Some(leader);
            }
        }
        None
    }

    /// Has the leader of the quorum change its members, wherever it is.
    pub(super) async fn change_member(&self, change: &ChangeMember) -> Result<(), MemberError> {
        let mut leader = self.quorum_status().await.leader;
        let mut outcome = Err(MemberError::NotLeader { leader: None });
        for _ in 0..LEADERS_ASKED_MAX {
            let Some(asked) = leader else {
                leader = self.leader_as_others_say().await;
                if leader.is_none() {
                    break;
                }
                continue;
            };
            outcome = self.change_member_at(asked, change).await;
            match &outcome {
                Err(MemberError::NotLeader { leader: other }) => {
                    leader = other.filter(|other| *other != asked);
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
            let asked = answering.quorum.send(change.clone()).await;
            return asked.unwrap_or(Err(not_leader));
        }
        let not_done = MemberError::NotDone;
        let change = encode(change).map_err(|error| not_done(error.to_string()))?;
        match self.ask(leader, Question::Members, change.into()).await {
            Ok(answer) => decode(&answer).unwrap_or(Err(MemberError::Undecided)),
            // It may be gone for good, and another one lead.
            Err(NoAnswer::NotAsked(_) | NoAnswer::OtherCluster(_)) => Err(not_leader),
            Err(NoAnswer::Refused(reason)) => Err(not_done(reason)),
            Err(NoAnswer::Unknown(_)) => Err(MemberError::Undecided),
        }
    }

    /// Whether nothing listens any more where another node was. One that stands still, or is cut off, may
    /// live.
    pub(super) async fn has_ended(&self, node: BrokerId) -> bool {
        let Some(address) = self.address_of(node) else {
            return false;
        };
        let connecting = self.connectors.network.connect(&address.host, address.port);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    pub(super) async fn ask(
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
        let fetches = question == Question::Vote && self.state().without_listener.contains(&node);
        if !fetches && let Some(address) = self.address_of(node) {
            return self.ask_at(&address, Some(node), question, bytes).await;
        }
        if question != Question::Vote {
            return Err(NoAnswer::NotAsked(format!(
                "it is not known where node {node} is"
            )));
        }
        let answer = self.visitors.ask(node, bytes).await;
        answer.ok_or_else(|| NoAnswer::Unknown(format!("node {node} does not ask for questions")))
    }

    async fn ask_at(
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
                let head = node_messages::write_head(question, &sender);
                let head = head.map_err(|error| ProtocolError::Unencodable(error.to_string()));
                Ok(vec![head?, bytes])
            }),
        };
        let (timeout, _) = purpose.timeouts();
        let answer = connector.send_encoded(request, timeout).await;
        let answer = answer.map_err(|error| match error {
            CallError::OutcomeUnknown(_) => NoAnswer::Unknown(error.to_string()),
            _ => NoAnswer::NotAsked(error.to_string()),
        })?;
        let response = controller_listener::read_node_response(answer.body);
        if let (Some(node), Err(refused)) = (to, &response)
            && rejections::is_wrong_node(refused)
        {
            self.forget_address(node, address);
        }
        self.state().rejections.record(address, purpose, response)
    }
}
