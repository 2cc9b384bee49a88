//! Implements openraft's network traits on top of a byte transport.
//!
//! A transport implements [`Peers`]; a single node uses [`NoPeers`]. Invariant: every request has a
//! timeout, and an unreachable peer is an error that openraft retries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::peer_messages::{
    Append, Appended, Candidacy, Incarnation, PeerRequest, PeerResponse, SnapshotPart, Transfer,
    Voted,
};
use super::recovery::SUPERSEDED;
use super::state::State;
use super::stored::{SnapshotHead, StoredEntry, StoredLogId};
use super::types::{LogId, QuorumTypes, Snapshot, Vote};
use crate::timeouts::Timeouts;
use milena_net::Shutdown;
use milena_wire::codec::CodecError;

/// The timeout of AppendEntries with entries, which includes their transfer and the peer's flush.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a snapshot part. The peer installs the snapshot before it responds to the last
/// one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of one snapshot part.
const SNAPSHOT_PART_BYTES: usize = 1 << 20;

/// A request to a peer failed or timed out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("voter {peer} is unreachable: {reason}")]
pub struct PeerUnreachable {
    pub peer: u64,
    pub reason: String,
}

/// The future of an encoded response.
pub type PeerResponseFuture = Pin<Box<dyn Future<Output = Result<Vec<u8>, PeerUnreachable>>>>;

/// The transport for Raft requests to other nodes.
pub trait Peers: std::fmt::Debug {
    /// Sends a request to `peer` at `address`, whose quorum actor receives it as
    /// [`super::HandlePeerRequest`]. The caller drops the future on timeout.
    fn send_request(&self, peer: u64, address: &str, request: Bytes) -> PeerResponseFuture;

    /// Whether this transport can reach other nodes at all.
    fn reaches_others(&self) -> bool {
        true
    }
}

/// The transport of a single node, on which every request fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn send_request(&self, peer: u64, _address: &str, _request: Bytes) -> PeerResponseFuture {
        Box::pin(async move {
            let reason = "this node has no transport to other voters".to_owned();
            Err(PeerUnreachable { peer, reason })
        })
    }

    fn reaches_others(&self) -> bool {
        false
    }
}

/// The peers whose last response reported an empty log.
pub(super) type Emptied = Rc<RefCell<BTreeMap<u64, Incarnation>>>;

/// Identifies an AppendEntries request: the leader, and its previous, last and committed entries.
type AppendKey = (Vote, [Option<LogId>; 3]);

/// The encoded AppendEntries requests that are in flight.
type AppendsInFlight = Rc<RefCell<Vec<(AppendKey, Weak<Bytes>)>>>;

/// The connection factory for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Rc<dyn Peers>,
    pub(super) emptied: Emptied,
    /// The number of vote requests that this node has received.
    pub(super) vote_requests: Rc<Cell<u64>>,
    /// Notified when a peer rejects this node's log as one from before a recovery.
    superseded: Rc<Notify>,
    stopped: Shutdown,
    timeouts: Timeouts,
    appends: AppendsInFlight,
}

impl Network {
    pub(super) fn new(peers: Rc<dyn Peers>, state: &State) -> Network {
        Network {
            peers,
            emptied: Rc::default(),
            vote_requests: Rc::default(),
            superseded: Rc::clone(&state.superseded),
            stopped: state.stopped.clone(),
            timeouts: state.timeouts.clone(),
            appends: Rc::default(),
        }
    }

    /// Encodes a request. Nodes that keep up all get the same one, and share its bytes.
    fn encode_append(
        &self,
        rpc: &AppendEntriesRequest<QuorumTypes>,
    ) -> Result<Rc<Bytes>, CodecError> {
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let key = (rpc.vote, [rpc.prev_log_id, last, rpc.leader_commit]);
        let mut appends = self.appends.borrow_mut();
        appends.retain(|(_, bytes)| bytes.strong_count() > 0);
        let equal = appends.iter().find(|(known, _)| *known == key);
        if let Some(bytes) = equal.and_then(|(_, bytes)| bytes.upgrade()) {
            return Ok(bytes);
        }
        let entries = rpc.entries.iter().map(StoredEntry::of);
        let request = PeerRequest::Append(Append {
            leader: rpc.vote.into(),
            previous: rpc.prev_log_id.map(StoredLogId::from),
            entries: entries.collect::<Result<_, _>>()?,
            committed: rpc.leader_commit.map(StoredLogId::from),
        });
        let bytes = Rc::new(Bytes::from(request.write()?));
        appends.push((key, Rc::downgrade(&bytes)));
        Ok(bytes)
    }

    pub(super) fn connect(&self, peer: u64, node: &BasicNode) -> Connection {
        Connection {
            network: self.clone(),
            peer,
            address: node.addr.clone(),
        }
    }
}

impl RaftNetworkFactory<QuorumTypes> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        self.connect(target, node)
    }
}

/// openraft's client for one peer.
#[derive(Debug)]
pub(super) struct Connection {
    network: Network,
    peer: u64,
    address: String,
}

type CallError = RPCError<QuorumTypes>;

impl Connection {
    fn unreachable(&self, reason: &str) -> PeerUnreachable {
        PeerUnreachable {
            peer: self.peer,
            reason: reason.to_owned(),
        }
    }

    /// Sends a request that has no entries.
    pub(super) async fn send_request(
        &self,
        request: &PeerRequest,
    ) -> Result<PeerResponse, PeerUnreachable> {
        let bytes = request
            .write()
            .map_err(|error| self.unreachable(&error.to_string()))?;
        let deadline = match request {
            PeerRequest::Snapshot(_) => SNAPSHOT_TIMEOUT,
            _ => self.network.timeouts.request(),
        };
        self.send_encoded(bytes.into(), deadline).await
    }

    async fn send_encoded(
        &self,
        bytes: Bytes,
        deadline: Duration,
    ) -> Result<PeerResponse, PeerUnreachable> {
        let response = self
            .network
            .peers
            .send_request(self.peer, &self.address, bytes);
        let bytes = tokio::select! {
            biased;
            // openraft lets its requests run to their end, which would delay the broker's exit.
            () = self.network.stopped.begun() => Err(self.unreachable("this node has stopped")),
            response = timeout(deadline, response) => {
                response.unwrap_or_else(|_| Err(self.unreachable("the request timed out")))
            }
        }?;
        match PeerResponse::read(&bytes) {
            Ok(PeerResponse::Emptied(incarnation)) => {
                let mut emptied = self.network.emptied.borrow_mut();
                emptied.insert(self.peer, incarnation);
                Err(self.unreachable("it has lost its log"))
            }
            Ok(PeerResponse::Refused(reason)) => {
                if reason == SUPERSEDED {
                    self.network.superseded.notify_one();
                }
                Err(self.unreachable(&reason))
            }
            Ok(response) => {
                self.network.emptied.borrow_mut().remove(&self.peer);
                Ok(response)
            }
            Err(error) => Err(self.unreachable(&error.to_string())),
        }
    }

    fn unexpected_response(&self) -> CallError {
        failed(self.unreachable("unexpected response type"))
    }

    async fn request_vote(
        &self,
        kind: fn(Candidacy) -> PeerRequest,
        request: VoteRequest<QuorumTypes>,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        let request = kind(Candidacy {
            vote: request.vote.into(),
            last: request.last_log_id.map(StoredLogId::from),
            is_transfer: request.leadership_transfer_from.is_some(),
        });
        match self.send_request(&request).await.map_err(failed)? {
            PeerResponse::Voted(Voted {
                vote,
                is_granted,
                last,
            }) => Ok(VoteResponse {
                vote: vote.into(),
                vote_granted: is_granted,
                last_log_id: last.map(LogId::from),
            }),
            _ => Err(self.unexpected_response()),
        }
    }
}

/// Converts the error to openraft's type.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: PeerUnreachable) -> CallError {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// Converts a follower's response to openraft's form. Returns `None` if it does not fit the request.
fn append_result(
    request: &AppendEntriesRequest<QuorumTypes>,
    response: Appended,
) -> Option<AppendResult<QuorumTypes>> {
    let previous = request.prev_log_id;
    let last = request
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(previous);
    match response {
        Appended::All => Some(Ok(last)),
        Appended::UpTo(stored) => {
            let stored = stored.map(LogId::from);
            (previous..=last).contains(&stored).then_some(Ok(stored))
        }
        // The response has no room for a hint, so the leader searches for the common entry.
        Appended::Conflict => {
            previous.map(|log_id| Err(AppendError::Conflict { log_id, hint: None }))
        }
        Appended::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote.into()))),
    }
}

impl RaftNetworkV2<QuorumTypes> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<AppendResult<QuorumTypes>, CallError> {
        let timeouts = &self.network.timeouts;
        let deadline = if rpc.entries.is_empty() {
            timeouts.request()
        } else {
            // TCP needs several round trips to reach its speed.
            timeouts.extend(APPEND_TIMEOUT, 10)
        };
        let bytes = self.network.encode_append(&rpc);
        let bytes = bytes.map_err(|error| failed(self.unreachable(&error.to_string())))?;
        let response = self.send_encoded(Bytes::clone(&bytes), deadline).await;
        let result = match response.map_err(failed)? {
            PeerResponse::Appended(appended) => append_result(&rpc, appended),
            _ => None,
        };
        result.ok_or_else(|| self.unexpected_response())
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        self.request_vote(PeerRequest::Vote, rpc).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        let requests_before = self.network.vote_requests.get();
        let response = self.request_vote(PeerRequest::PreVote, rpc).await;
        if self.network.vote_requests.get() == requests_before {
            response
        } else {
            // Starting an election now would depose the candidate that this node just voted for.
            Err(failed(
                self.unreachable("another node is running an election"),
            ))
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<QuorumTypes>, StreamingError<QuorumTypes>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, &snapshot) => {
                sent.map_err(|error| StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<QuorumTypes>, CallError> {
        let request = PeerRequest::Transfer(Transfer {
            leader: (*rpc.from_leader()).into(),
            to: *rpc.to_node_id(),
            last: rpc.last_log_id().copied().map(StoredLogId::from),
        });
        match self.send_request(&request).await.map_err(failed)? {
            PeerResponse::Done(()) => Ok(Ok(())),
            _ => Err(self.unexpected_response()),
        }
    }
}

impl Connection {
    /// Sends the snapshot's parts in order, one at a time.
    async fn send_snapshot(
        &self,
        leader: Vote,
        snapshot: &Snapshot,
    ) -> Result<SnapshotResponse<QuorumTypes>, PeerUnreachable> {
        let bytes = &snapshot.snapshot;
        let mut position = 0;
        loop {
            let end = bytes.len().min(position + SNAPSHOT_PART_BYTES);
            let part = PeerRequest::Snapshot(SnapshotPart {
                leader: leader.into(),
                head: SnapshotHead::from(&snapshot.meta),
                length: bytes.len() as u64,
                position: position as u64,
                bytes: bytes[position..end].to_vec(),
            });
            let PeerResponse::SnapshotTaken(vote) = self.send_request(&part).await? else {
                return Err(self.unreachable("unexpected response type"));
            };
            let vote: Vote = vote.into();
            if end == bytes.len() || vote > leader {
                return Ok(SnapshotResponse { vote });
            }
            position = end;
        }
    }
}
