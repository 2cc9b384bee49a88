//! Sends requests to the other nodes of the cluster.
//!
//! Votes, large entries, metadata changes, observer polls and heartbeats use separate connections,
//! so that none blocks another. Invariant: a request that may have taken effect is never reported
//! as not sent.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::controller_messages::{Message, Outcome};
use super::node::{Contact, Log, QuorumNode};
use super::node_messages::{self, Introduction, Purpose, RequestKind, Sender};
use super::rejections::{self, PeerError};
use crate::node_request;
use crate::raft::{ChangeMember, MemberError, QuorumDescription};
use milena_actors::control_plane::ControllerUnavailable;
use milena_config::Address;
use milena_metadata::controller::Request;
use milena_net::connector::{CallError, EncodedRequest};
use milena_wire::CollectTree as _;
use milena_wire::codec::{decode, encode};
use milena_wire::model::BrokerId;
use milena_wire::model::health::NodeVersions;
use milena_wire::protocol::ProtocolError;
use milena_wire::release;

/// The maximum number of redirects while looking for the leader.
const REDIRECTS_MAX: usize = 4;

/// How long ago a majority of the voters last confirmed the leader of this status; `None` if it
/// never did.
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

impl QuorumNode {
    fn has_majority(&self, status: &QuorumDescription) -> bool {
        majority_silence(status).is_some_and(|silence| silence < self.timeouts.majority_silence())
    }

    /// Exchanges introductions with the node at an address, and learns the addresses that it knows.
    pub(super) async fn introduce_to(&self, contact: &Contact) -> Result<Introduction, PeerError> {
        let response = self
            .send_to(
                &contact.address,
                contact.node,
                RequestKind::Introduce,
                Bytes::new(),
            )
            .await?;
        let introduction: Introduction = decode(&response).map_err(|error| {
            let reason = format!("{} sent an invalid introduction: {error}", contact.address);
            PeerError::NotSent(reason)
        })?;
        // This address is known to work, even if other nodes use a different one.
        let address = contact.address.to_string();
        if matches!(self.state().log, Log::Empty) {
            // An earlier response may have come through a stale name, and founders write these
            // addresses to the log.
            self.learn(introduction.node, &address);
        } else {
            self.learn_from_others(introduction.node, &address);
        }
        for (node, address) in &introduction.addresses {
            self.learn_from_others(*node, address);
        }
        let mut state = self.state();
        if matches!(state.log, Log::Empty) && introduction.has_begun != Some(true) {
            state
                .founding_incarnations
                .insert(introduction.incarnation_id);
        }
        Ok(introduction)
    }

    /// Sends a request to the controller on another node.
    pub(super) async fn change(&self, node: BrokerId, request: &Request) -> Outcome {
        let request_kind = match request {
            Request::Heartbeat(_) => RequestKind::Heartbeat,
            _ => RequestKind::Controller,
        };
        let request = request.write().map_err(|error| {
            log::error!("cannot encode a request to the controller: {error}");
            ControllerUnavailable::Undecided
        })?;
        match self.send_request(node, request_kind, request.into()).await {
            Ok(response) => Outcome::read(&response).unwrap_or_else(|error| {
                log::warn!("node {node}: {error}");
                Err(ControllerUnavailable::Undecided)
            }),
            Err(PeerError::Unknown(_)) => Err(ControllerUnavailable::Undecided),
            Err(_) => Err(ControllerUnavailable::NotController { leader: None }),
        }
    }

    /// Returns the leader's view of the quorum, which includes the progress of all members. A
    /// leader that does not respond, or has lost its majority, is reported as no leader.
    pub(super) async fn status_of_leader(&self) -> QuorumDescription {
        let mut status = self.quorum_status().await;
        if let Some(leader) = status.leader.filter(|leader| *leader != self.id) {
            let response = self
                .send_request(leader, RequestKind::Describe, Bytes::new())
                .await;
            match response.ok().and_then(|response| decode(&response).ok()) {
                Some(of_leader) => status = of_leader,
                None => status.leader = None,
            }
        }
        if !self.has_majority(&status) {
            status.leader = None;
        }
        status
    }

    /// Returns the versions of the controllers that are not among `brokers`.
    pub async fn controller_versions(
        self: Arc<Self>,
        brokers: &[BrokerId],
        limit: Duration,
    ) -> NodeVersions {
        let version = |response: Option<Result<Bytes, PeerError>>| match response? {
            Ok(text) => String::from_utf8(text.into()).ok(),
            Err(PeerError::Unsupported(_)) => Some(release::UNREPORTED.to_owned()),
            Err(_) => None,
        };
        let responses = self.query_controllers(RequestKind::Version, brokers, limit);
        let responses = responses.await.into_iter();
        responses.map(|(id, it)| (id, version(it))).collect_tree()
    }

    /// Returns the encoded problems of the controllers that respond and are not among `excluded`.
    pub async fn controller_problems(
        self: Arc<Self>,
        excluded: &[BrokerId],
        limit: Duration,
    ) -> Vec<(BrokerId, Bytes)> {
        let responses = self.query_controllers(RequestKind::Problems, excluded, limit);
        let responses = responses.await.into_iter();
        responses
            .filter_map(|(id, it)| Some((id, it?.ok()?)))
            .collect()
    }

    /// Sends a request to the controllers that are not `excluded`. `None` stands for a timeout.
    async fn query_controllers(
        self: Arc<Self>,
        kind: RequestKind,
        excluded: &[BrokerId],
        limit: Duration,
    ) -> Vec<(BrokerId, Option<Result<Bytes, PeerError>>)> {
        let mut requests = JoinSet::new();
        for (id, address) in self.quorum_status().await.addresses {
            if !address.is_empty() && !excluded.contains(&id) {
                let node = Arc::clone(&self);
                requests.spawn_local(async move {
                    let request = node.send_request(id, kind, Bytes::new());
                    (id, tokio::time::timeout(limit, request).await.ok())
                });
            }
        }
        requests.join_all().await
    }

    /// Whether this node is the leader of a quorum whose majority has stopped responding.
    pub(super) async fn leads_without_majority(&self) -> bool {
        let status = self.quorum_status().await;
        status.leader == Some(self.id) && !self.has_majority(&status)
    }

    /// Whether no metadata can be committed without this node: it is one of at most two voters.
    pub(super) async fn is_in_every_majority(&self) -> bool {
        let voters = self.quorum_status().await.voters;
        voters.len() <= 2 && voters.iter().any(|voter| voter.id == self.id)
    }

    /// Returns the leader according to the first contact that knows one.
    pub(super) async fn discover_leader(&self) -> Option<BrokerId> {
        for contact in self.contacts() {
            let introduction = self.introduce_to(&contact).await;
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
                leader = self.discover_leader().await;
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

    /// Sends an announcement to the leader that has replaced this node, if there is one. It contacts
    /// this node only if that is still a member.
    pub(super) async fn announce_to_successor(
        &self,
        announce: &ChangeMember,
    ) -> Result<(), MemberError> {
        match self.discover_leader().await.filter(|id| *id != self.id) {
            Some(successor) => self.change_member_at(successor, announce).await,
            None => Err(MemberError::NotLeader { leader: None }),
        }
    }

    async fn change_member_at(
        &self,
        leader: BrokerId,
        change: &ChangeMember,
    ) -> Result<(), MemberError> {
        let not_leader = MemberError::NotLeader { leader: None };
        if leader == self.id {
            let local_actors = self.local_actors().ok_or(not_leader.clone())?;
            return local_actors
                .quorum
                .send(change.clone())
                .await
                .unwrap_or(Err(not_leader));
        }
        let not_done = MemberError::NotDone;
        let change = encode(change).map_err(|error| not_done(error.to_string()))?;
        match self
            .send_request(leader, RequestKind::Membership, change.into())
            .await
        {
            Ok(response) => decode(&response).unwrap_or(Err(MemberError::Undecided)),
            // The node may be gone, and another may have become the leader.
            Err(PeerError::NotSent(_) | PeerError::Unsupported(_) | PeerError::OtherCluster(_)) => {
                Err(not_leader)
            }
            Err(PeerError::Refused(reason)) => Err(not_done(reason)),
            Err(PeerError::Unknown(_)) => Err(MemberError::Undecided),
        }
    }

    /// Whether connections to a node's address are refused, which shows that its process has
    /// exited. A stalled or partitioned node may still be alive.
    pub async fn has_ended(&self, node: BrokerId) -> bool {
        let Some(address) = self.address_of(node) else {
            return false;
        };
        let connecting = self.connectors.network.connect(&address.host, address.port);
        let connected = tokio::time::timeout(self.timeouts.request(), connecting).await;
        matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    pub(super) async fn send_request(
        &self,
        node: BrokerId,
        request_kind: RequestKind,
        bytes: Bytes,
    ) -> Result<Bytes, PeerError> {
        if request_kind == RequestKind::Raft
            && let Some(reason) = self.withdrawal()
        {
            return Err(PeerError::NotSent(reason));
        }
        let is_observer =
            request_kind == RequestKind::Raft && self.state().without_listener.contains(&node);
        if !is_observer && let Some(address) = self.address_of(node) {
            return self
                .send_to(&address, Some(node), request_kind, bytes)
                .await;
        }
        if request_kind != RequestKind::Raft {
            return Err(PeerError::NotSent(format!(
                "the address of node {node} is unknown"
            )));
        }
        self.observer_requests
            .send_request(node, bytes)
            .await
            .ok_or_else(|| PeerError::Unknown(format!("observer {node} is not polling this node")))
    }

    async fn send_to(
        &self,
        address: &Address,
        to: Option<BrokerId>,
        request_kind: RequestKind,
        bytes: Bytes,
    ) -> Result<Bytes, PeerError> {
        let purpose = Purpose::of(request_kind, bytes.len());
        let connector = self.connectors.get(address, to, purpose);
        let sender = Sender {
            cluster: self.state().cluster.clone(),
            node: self.id,
            incarnation_id: self.incarnation_id,
            to,
            address: self.address.clone(),
        };
        let request = EncodedRequest {
            api_key: node_request::NODE_REQUEST,
            versions: node_request::NODE_REQUEST_VERSIONS,
            bytes: bytes.len(),
            body: Box::new(move |_| {
                let head = node_messages::write_head(request_kind, &sender)
                    .map_err(|error| ProtocolError::Unencodable(error.to_string()))?;
                Ok(vec![head, bytes])
            }),
        };
        let timeout = purpose.request_timeout(&self.timeouts);
        let sent_at = Instant::now();
        let response =
            connector
                .send_encoded(request, timeout)
                .await
                .map_err(|error| match error {
                    CallError::OutcomeUnknown(_) => PeerError::Unknown(error.to_string()),
                    _ => PeerError::NotSent(error.to_string()),
                })?;
        if purpose == Purpose::Votes {
            self.timeouts.record_response(sent_at.elapsed());
        }
        if to.is_none() {
            self.connectors.expire_bootstrap(address, purpose);
        }
        let response = node_request::read_node_response(response.body);
        if let (Some(node), Err(refused)) = (to, &response)
            && rejections::is_wrong_node(refused)
        {
            self.forget_address(node, address);
        }
        self.state().rejections.record(address, purpose, response)
    }
}
