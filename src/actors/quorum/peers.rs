//! The other voters as openraft sees them.
//!
//! A transport implements [`Peers`] and carries bytes; a quorum of one has [`NoPeers`]. Invariant: an
//! unreachable peer is an error that openraft tries again, never a wait without end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::time::timeout;

use super::peer_messages::{
    Append, Appended, Candidacy, Incarnation, PeerRequest, PeerResponse, SnapshotPart, Transfer,
    Voted,
};
use super::stored::{SnapshotHead, StoredEntry, StoredLogId};
use super::types::{LogId, QuorumTypes, Snapshot, Vote};

/// How long an answer may take that waits for the other's disk. Signs of life do not wait for it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the last part of a snapshot may take: then the other makes its state of it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of a snapshot that are sent at once.
const SNAPSHOT_PART_BYTES: usize = 1 << 20;

/// A peer did not answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the voter {peer} is not reached: {reason}")]
pub struct PeerUnreachable {
    /// Which one.
    pub peer: u64,
    /// Why.
    pub reason: String,
}

/// An answer to come.
pub type PeerAnswer = Pin<Box<dyn Future<Output = Result<Vec<u8>, PeerUnreachable>>>>;

/// Carries questions to other voters, and their answers back.
pub trait Peers: std::fmt::Debug {
    /// Asks the voter `peer`, which is reached at `address`: its actor is sent the bytes as
    /// [`super::AnswerPeer`]. Who asks drops the future when it takes too long.
    fn ask(&self, peer: u64, address: &str, request: Vec<u8>) -> PeerAnswer;

    /// Whether there is a way to others at all.
    fn reaches_others(&self) -> bool {
        true
    }
}

/// There is nobody else.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn ask(&self, peer: u64, _address: &str, _request: Vec<u8>) -> PeerAnswer {
        Box::pin(async move {
            let reason = "this node has no transport to other voters".to_owned();
            Err(PeerUnreachable { peer, reason })
        })
    }

    fn reaches_others(&self) -> bool {
        false
    }
}

/// The peers whose last answer was that they have lost what they had.
pub(super) type Emptied = Rc<RefCell<BTreeMap<u64, Incarnation>>>;

/// Makes connections for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Rc<dyn Peers>,
    pub(super) emptied: Emptied,
    /// How often others asked this node for its vote.
    pub(super) asked_for_vote: Rc<Cell<u64>>,
}

impl Network {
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

/// One peer.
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

    pub(super) async fn ask(
        &self,
        request: &PeerRequest,
        deadline: Duration,
    ) -> Result<PeerResponse, PeerUnreachable> {
        let bytes = request.write();
        let bytes = bytes.map_err(|error| self.unreachable(&error.to_string()))?;
        let answer = self.network.peers.ask(self.peer, &self.address, bytes);
        let answer = timeout(deadline, answer).await;
        let bytes = answer.map_err(|_| self.unreachable("it does not answer in time"))??;
        match PeerResponse::read(&bytes) {
            Ok(PeerResponse::Emptied(incarnation)) => {
                let mut emptied = self.network.emptied.borrow_mut();
                emptied.insert(self.peer, incarnation);
                Err(self.unreachable("it has lost its log"))
            }
            Ok(PeerResponse::Refused(reason)) => Err(self.unreachable(&reason)),
            Ok(answer) => {
                self.network.emptied.borrow_mut().remove(&self.peer);
                Ok(answer)
            }
            Err(error) => Err(self.unreachable(&error.to_string())),
        }
    }

    fn another_answer(&self) -> CallError {
        failed(self.unreachable("it answered another question"))
    }

    async fn ask_for_vote(
        &self,
        ask: fn(Candidacy) -> PeerRequest,
        request: VoteRequest<QuorumTypes>,
        option: &RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        let request = ask(Candidacy {
            vote: request.vote.into(),
            last: request.last_log_id.map(StoredLogId::from),
            is_transfer: request.leadership_transfer,
        });
        match self
            .ask(&request, option.hard_ttl())
            .await
            .map_err(failed)?
        {
            PeerResponse::Voted(Voted {
                vote,
                is_granted,
                last,
            }) => Ok(VoteResponse {
                vote: vote.into(),
                vote_granted: is_granted,
                last_log_id: last.map(LogId::from),
            }),
            _ => Err(self.another_answer()),
        }
    }
}

/// openraft's word for it.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn failed(error: PeerUnreachable) -> CallError {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl RaftNetworkV2<QuorumTypes> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<QuorumTypes>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<QuorumTypes>, CallError> {
        let entries = rpc.entries.iter().map(StoredEntry::of);
        let entries = entries.collect::<Result<Vec<StoredEntry>, _>>();
        let request = PeerRequest::Append(Append {
            leader: rpc.vote.into(),
            previous: rpc.prev_log_id.map(StoredLogId::from),
            entries: entries.map_err(|error| failed(self.unreachable(&error.to_string())))?,
            committed: rpc.leader_commit.map(StoredLogId::from),
        });
        match self.ask(&request, ANSWER_TIMEOUT).await.map_err(failed)? {
            PeerResponse::Appended(appended) => Ok(match appended {
                Appended::All => AppendEntriesResponse::Success,
                Appended::UpTo(last) => {
                    AppendEntriesResponse::PartialSuccess(last.map(LogId::from))
                }
                Appended::Conflict => AppendEntriesResponse::Conflict,
                Appended::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
            }),
            _ => Err(self.another_answer()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        self.ask_for_vote(PeerRequest::Vote, rpc, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<QuorumTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<QuorumTypes>, CallError> {
        let asked = self.network.asked_for_vote.get();
        let answer = self.ask_for_vote(PeerRequest::PreVote, rpc, &option).await;
        match self.network.asked_for_vote.get() == asked {
            true => answer,
            // To stand now would unseat whom it has just elected.
            false => Err(failed(self.unreachable("another one stands for election"))),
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
        option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<QuorumTypes>, CallError> {
        let request = PeerRequest::Transfer(Transfer {
            leader: (*rpc.from_leader()).into(),
            to: *rpc.to_node_id(),
            last: rpc.last_log_id().copied().map(StoredLogId::from),
        });
        match self
            .ask(&request, option.hard_ttl())
            .await
            .map_err(failed)?
        {
            PeerResponse::Done(()) => Ok(Ok(())),
            _ => Err(self.another_answer()),
        }
    }
}

impl Connection {
    /// Sends the parts in their order, the next when the one before has arrived.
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
            let PeerResponse::SnapshotTaken(vote) = self.ask(&part, SNAPSHOT_TIMEOUT).await? else {
                return Err(self.unreachable("it answered another question"));
            };
            let vote: Vote = vote.into();
            if end == bytes.len() || vote > leader {
                return Ok(SnapshotResponse { vote });
            }
            position = end;
        }
    }
}
