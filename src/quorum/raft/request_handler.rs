//! Handles the Raft requests that this node receives from its peers.
//!
//! A node with an empty log in an existing cluster has lost its Raft state: it may have voted, or
//! been part of the majority that committed an entry. It responds to every request with `Emptied`
//! until the leader has demoted it to a learner and admitted it. Invariant: a voter that lost its
//! log neither votes nor counts towards a majority.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tokio::time::Instant;

use super::disk::DiskFailure;
use super::elections;
use super::peer_messages::{
    Append, Appended, Candidacy, Incarnation, PeerRequest, PeerResponse, SnapshotPart, Transfer,
    Voted,
};
use super::recovery::{SUPERSEDED, is_recovery_between};
use super::safeguards::{CatchUp, CommitGuard};
use super::state::State;
use super::state_machine::Raft;
use super::stored::{SnapshotHead, StoredEntry, StoredLogId, StoredVote};
use super::types::{LogId, QuorumTypes, Snapshot, Vote, record_count};
use milena_actors::runtime::probe::{self, Point};
use milena_wire::codec::VALUE_LENGTH_MAX;

/// A partially received snapshot.
#[derive(Debug)]
struct PartialSnapshot {
    leader: StoredVote,
    head: SnapshotHead,
    bytes: Vec<u8>,
}

/// The handler of peer requests. Clones share their state.
#[derive(Clone)]
pub(super) struct RequestHandler {
    raft: Raft,
    state: Rc<State>,
    /// Set while this node waits to be admitted.
    emptied: Rc<Cell<Option<Incarnation>>>,
    incoming: Rc<RefCell<Option<PartialSnapshot>>>,
    /// The number of vote requests received; shared with [`super::peers::Network`].
    vote_requests: Rc<Cell<u64>>,
    catch_up: Rc<CatchUp>,
    guard: Rc<CommitGuard>,
}

/// The reason for rejecting a request, which is sent to the peer.
struct Rejection(String);

impl From<Fatal<QuorumTypes>> for Rejection {
    fn from(error: Fatal<QuorumTypes>) -> Rejection {
        Rejection(error.to_string())
    }
}

impl From<RaftError<QuorumTypes>> for Rejection {
    fn from(error: RaftError<QuorumTypes>) -> Rejection {
        Rejection(error.to_string())
    }
}

impl From<DiskFailure> for Rejection {
    fn from(error: DiskFailure) -> Rejection {
        Rejection(error.0)
    }
}

impl RequestHandler {
    pub(super) fn new(
        raft: Raft,
        state: Rc<State>,
        emptied: Option<Incarnation>,
        vote_requests: Rc<Cell<u64>>,
        catch_up: Rc<CatchUp>,
        guard: CommitGuard,
    ) -> RequestHandler {
        RequestHandler {
            raft,
            state,
            emptied: Rc::new(Cell::new(emptied)),
            incoming: Rc::default(),
            vote_requests,
            catch_up,
            guard: Rc::new(guard),
        }
    }

    /// Decodes and handles one request.
    pub(super) async fn handle(&self, bytes: &[u8]) -> PeerResponse {
        let response = match PeerRequest::read(bytes) {
            Ok(request) => self.handle_request(request).await,
            Err(error) => Err(Rejection(error.to_string())),
        };
        response.unwrap_or_else(|Rejection(reason)| PeerResponse::Refused(reason))
    }

    async fn handle_request(&self, request: PeerRequest) -> Result<PeerResponse, Rejection> {
        if let Some(incarnation) = self.emptied.get() {
            if request != PeerRequest::Admit(incarnation) {
                return Ok(PeerResponse::Emptied(incarnation));
            }
            log::info!("admitted to the metadata quorum; replicating the log from the leader");
            self.emptied.set(None);
            probe::reach(Point::EmptyNodeAdmitted);
        }
        self.check_recovery(&request)?;
        match request {
            PeerRequest::Append(append) => self.append(append).await,
            PeerRequest::PreVote(candidacy) => self.pre_vote(candidacy.into()).await,
            PeerRequest::Vote(candidacy) => self.vote(candidacy).await,
            PeerRequest::Snapshot(part) => self.receive_snapshot(part).await,
            PeerRequest::Transfer(Transfer { leader, to, last }) => {
                let last = last.map(LogId::from);
                let request = TransferLeaderRequest::new(leader.into(), to, last);
                match self.raft.handle_transfer_leader(request).await? {
                    Ok(()) => Ok(PeerResponse::Done(())),
                    Err(error) => Err(Rejection(error.to_string())),
                }
            }
            PeerRequest::Admit(_) => Ok(PeerResponse::Done(())),
        }
    }

    /// Rejects a request if the quorum was recovered between the sender's term and this node's. The
    /// engine must not see it: an old voter that adopted the new term could win an election with
    /// the old membership, and depose the recovered leader.
    fn check_recovery(&self, request: &PeerRequest) -> Result<(), Rejection> {
        let theirs = match request {
            PeerRequest::Append(Append { leader, .. })
            | PeerRequest::Snapshot(SnapshotPart { leader, .. })
            | PeerRequest::Transfer(Transfer { leader, .. }) => *leader,
            PeerRequest::PreVote(candidacy) | PeerRequest::Vote(candidacy) => candidacy.vote,
            PeerRequest::Admit(_) => return Ok(()),
        };
        let theirs = Vote::from(theirs).leader_id.term;
        let Some(own) = self.state.vote().map(|vote| vote.leader_id.term) else {
            return Ok(());
        };
        if is_recovery_between(theirs, own) {
            return Err(Rejection(SUPERSEDED.to_owned()));
        }
        if is_recovery_between(own, theirs) {
            self.state.superseded.notify_one();
            return Err(Rejection("its log is from before a recovery".to_owned()));
        }
        Ok(())
    }

    /// Whether a leader is working, so that a candidate must not replace it. This takes the place
    /// of the engine's lease, whose length cannot change.
    fn has_leader(&self, candidate: Vote) -> bool {
        let watch = &self.state.leader_watch;
        watch.note_candidate(candidate.leader_id);
        let is_confirmed = elections::majority_silence(&self.raft, &self.state)
            .is_some_and(|silence| silence < self.state.timeouts.voter_silence());
        is_confirmed || watch.leader_deadline() > Some(Instant::now())
    }

    /// Returns a rejection, which has this node's vote and last entry.
    async fn rejection(&self) -> Result<VoteResponse<QuorumTypes>, Rejection> {
        let rejection = self.raft.with_raft_state(|state| {
            VoteResponse::new(*state.vote_ref(), state.log_ids.last().copied(), false)
        });
        Ok(rejection.await?)
    }

    /// Returns whether this node would vote for a candidate. It changes nothing.
    async fn pre_vote(&self, request: VoteRequest<QuorumTypes>) -> Result<PeerResponse, Rejection> {
        let mut response = self.rejection().await?;
        let is_electing = self.state.leader_watch.election_deadline() > Some(Instant::now());
        response.vote_granted = !self.has_leader(request.vote)
            && !is_electing
            && request.last_log_id >= response.last_log_id
            && request.vote >= response.vote;
        Ok(PeerResponse::Voted(response.into()))
    }

    async fn vote(&self, candidacy: Candidacy) -> Result<PeerResponse, Rejection> {
        self.vote_requests.set(self.vote_requests.get() + 1);
        let mut response = self.rejection().await?;
        if candidacy.is_transfer || !self.has_leader(candidacy.vote.into()) {
            let request = VoteRequest {
                // The engine ignores its lease only for a transfer from the leader that it follows.
                leadership_transfer_from: Some(response.vote),
                ..candidacy.into()
            };
            response = self.raft.vote(request).await?;
        }
        Ok(PeerResponse::Voted(response.into()))
    }

    async fn append(&self, append: Append) -> Result<PeerResponse, Rejection> {
        let leader = Vote::from(append.leader);
        let contact = self.state.leader_watch.begin_request(leader.leader_id);
        let entries = append
            .entries
            .into_iter()
            .map(StoredEntry::into_entry)
            .collect::<Result<Vec<_>, _>>();
        let request = AppendEntriesRequest::<QuorumTypes> {
            vote: leader,
            prev_log_id: append.previous.map(LogId::from),
            entries: entries.map_err(DiskFailure::from)?,
            leader_commit: append.committed.map(LogId::from),
        };
        let ids = request.entries.iter().map(|entry| entry.log_id);
        let ids: Vec<LogId> = request.prev_log_id.into_iter().chain(ids).collect();
        let has_entries = !request.entries.is_empty();
        let records = request.entries.iter().map(record_count).sum();
        self.check_leader(leader, &ids).await?;
        let committed = request.leader_commit;
        let appended = match self.raft.append_entries(request).await? {
            Ok(stored) => {
                debug_assert_eq!(stored.as_ref(), ids.last(), "all entries are appended");
                self.catch_up.note_stored(leader, stored, committed).await?;
                probe::reach_if(Point::MetadataCatchingUp, || {
                    has_entries && stored < committed
                });
                Appended::All
            }
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote.into()),
        };
        if !matches!(appended, Appended::HigherVote(_)) {
            contact.accept(records);
        }
        Ok(PeerResponse::Appended(appended))
    }

    /// Stops this node if the leader's log contradicts what is committed here.
    async fn check_leader(&self, leader: Vote, entries: &[LogId]) -> Result<(), DiskFailure> {
        let applied = self.state.last_applied();
        self.guard.check(&self.raft, leader, entries, applied).await
    }

    async fn receive_snapshot(&self, part: SnapshotPart) -> Result<PeerResponse, Rejection> {
        let leader = part.leader;
        let Some(snapshot) = self.buffer_part(part)? else {
            return Ok(PeerResponse::SnapshotTaken(leader));
        };
        let last = snapshot.meta.last_log_id;
        self.check_leader(leader.into(), last.as_slice()).await?;
        let installed = self
            .raft
            .install_full_snapshot(leader.into(), snapshot)
            .await?;
        Ok(PeerResponse::SnapshotTaken(installed.vote.into()))
    }

    /// Buffers one part, and returns the snapshot once it is complete.
    fn buffer_part(&self, part: SnapshotPart) -> Result<Option<Snapshot>, Rejection> {
        if part.length > VALUE_LENGTH_MAX as u64 {
            return Err(Rejection(format!(
                "a snapshot of {} bytes is too large",
                part.length
            )));
        }
        let mut incoming = self.incoming.borrow_mut();
        if part.position == 0 {
            *incoming = Some(PartialSnapshot {
                leader: part.leader,
                head: part.head.clone(),
                bytes: Vec::new(),
            });
        }
        let is_next_part = |partial: &PartialSnapshot| {
            let have = partial.bytes.len() as u64;
            let end = have.saturating_add(part.bytes.len() as u64);
            (partial.leader, &partial.head) == (part.leader, &part.head)
                && have == part.position
                && end <= part.length
        };
        let Some(mut partial) = incoming.take().filter(is_next_part) else {
            return Err(Rejection("a part of the snapshot is missing".to_owned()));
        };
        partial.bytes.extend_from_slice(&part.bytes);
        if (partial.bytes.len() as u64) < part.length {
            *incoming = Some(partial);
            return Ok(None);
        }
        Ok(Some(Snapshot {
            meta: partial.head.into(),
            snapshot: partial.bytes,
        }))
    }
}

impl From<Candidacy> for VoteRequest<QuorumTypes> {
    fn from(candidacy: Candidacy) -> VoteRequest<QuorumTypes> {
        VoteRequest::new(candidacy.vote.into(), candidacy.last.map(LogId::from))
    }
}

impl From<VoteResponse<QuorumTypes>> for Voted {
    fn from(response: VoteResponse<QuorumTypes>) -> Voted {
        Voted {
            vote: response.vote.into(),
            is_granted: response.vote_granted,
            last: response.last_log_id.map(StoredLogId::from),
        }
    }
}
