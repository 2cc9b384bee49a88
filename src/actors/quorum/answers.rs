//! What this node answers to other voters.
//!
//! A node whose log is empty although its cluster is not new has lost what it promised: it may have
//! voted, and may have been the second of three to hold an entry. Until the leader has taken its vote
//! from it, it answers nothing else than that. Invariant: an emptied voter neither votes nor counts.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tokio::time::Instant;

use super::disk::DiskFailure;
use super::peer_messages::{
    Append, Appended, Candidacy, Incarnation, PeerRequest, PeerResponse, SnapshotPart, Transfer,
    Voted,
};
use super::safeguards::{CatchUp, CommitGuard};
use super::state::State;
use super::stored::{SnapshotHead, StoredEntry, StoredLogId, StoredVote};
use super::types::{LogId, QuorumTypes, Raft, Snapshot, Vote};
use crate::runtime::probe::{self, Point};
use milena_storage::quorum_log::codec::VALUE_LENGTH_MAX;

/// A snapshot of which parts are missing.
#[derive(Debug)]
struct Incoming {
    leader: StoredVote,
    head: SnapshotHead,
    bytes: Vec<u8>,
}

/// See the module; clones are the same.
#[derive(Clone)]
pub(super) struct Answers {
    raft: Raft,
    state: Rc<State>,
    /// Set while this node waits to be admitted.
    emptied: Rc<Cell<Option<Incarnation>>>,
    incoming: Rc<RefCell<Option<Incoming>>>,
    /// Counts those who ask for a vote, see [`super::peers::Network`].
    asked_for_vote: Rc<Cell<u64>>,
    catch_up: Rc<CatchUp>,
    guard: Rc<CommitGuard>,
}

/// Why a question has no answer, as a sentence.
struct Refusal(String);

impl From<Fatal<QuorumTypes>> for Refusal {
    fn from(error: Fatal<QuorumTypes>) -> Refusal {
        Refusal(error.to_string())
    }
}

impl From<RaftError<QuorumTypes>> for Refusal {
    fn from(error: RaftError<QuorumTypes>) -> Refusal {
        Refusal(error.to_string())
    }
}

impl From<DiskFailure> for Refusal {
    fn from(error: DiskFailure) -> Refusal {
        Refusal(error.0)
    }
}

impl Answers {
    pub(super) fn new(
        raft: Raft,
        state: Rc<State>,
        emptied: Option<Incarnation>,
        asked_for_vote: Rc<Cell<u64>>,
        catch_up: Rc<CatchUp>,
        guard: CommitGuard,
    ) -> Answers {
        Answers {
            raft,
            state,
            emptied: Rc::new(Cell::new(emptied)),
            incoming: Rc::default(),
            asked_for_vote,
            catch_up,
            guard: Rc::new(guard),
        }
    }

    /// Answers a message with one.
    pub(super) async fn answer(&self, bytes: &[u8]) -> PeerResponse {
        let answered = match PeerRequest::read(bytes) {
            Ok(request) => self.answer_request(request).await,
            Err(error) => Err(Refusal(error.to_string())),
        };
        answered.unwrap_or_else(|Refusal(reason)| PeerResponse::Refused(reason))
    }

    async fn answer_request(&self, request: PeerRequest) -> Result<PeerResponse, Refusal> {
        if let Some(incarnation) = self.emptied.get() {
            if request != PeerRequest::Admit(incarnation) {
                return Ok(PeerResponse::Emptied(incarnation));
            }
            log::info!("the leader of the metadata quorum sends this node its log");
            self.emptied.set(None);
            probe::reach(Point::EmptyNodeAdmitted);
        }
        match request {
            PeerRequest::Append(append) => self.append(append).await,
            PeerRequest::PreVote(candidacy) => {
                let voted = self.raft.pre_vote(candidacy.into()).await?;
                Ok(PeerResponse::Voted(voted.into()))
            }
            PeerRequest::Vote(candidacy) => {
                self.asked_for_vote.set(self.asked_for_vote.get() + 1);
                let voted = self.raft.vote(candidacy.into()).await?;
                Ok(PeerResponse::Voted(voted.into()))
            }
            PeerRequest::Snapshot(part) => self.take_snapshot(part).await,
            PeerRequest::Transfer(Transfer { leader, to, last }) => {
                let last = last.map(LogId::from);
                let request = TransferLeaderRequest::new(leader.into(), to, last);
                match self.raft.handle_transfer_leader(request).await? {
                    Ok(()) => Ok(PeerResponse::Done(())),
                    Err(error) => Err(Refusal(error.to_string())),
                }
            }
            PeerRequest::Admit(_) => Ok(PeerResponse::Done(())),
        }
    }

    async fn append(&self, append: Append) -> Result<PeerResponse, Refusal> {
        let heard = Instant::now();
        let entries = append.entries.into_iter().map(StoredEntry::into_entry);
        let entries = entries.collect::<Result<Vec<_>, _>>();
        let request = AppendEntriesRequest::<QuorumTypes> {
            vote: append.leader.into(),
            prev_log_id: append.previous.map(LogId::from),
            entries: entries.map_err(DiskFailure::from)?,
            leader_commit: append.committed.map(LogId::from),
        };
        let ids = request.entries.iter().map(|entry| entry.log_id);
        let ids: Vec<LogId> = request.prev_log_id.into_iter().chain(ids).collect();
        let has_entries = !request.entries.is_empty();
        let leader = request.vote;
        self.check_leader(leader, &ids).await?;
        let committed = request.leader_commit;
        let appended = match self.raft.append_entries(request).await? {
            AppendEntriesResponse::Success => {
                let stored = ids.last().copied();
                self.catch_up.note_stored(leader, stored, committed).await?;
                probe::reach_if(Point::MetadataCatchingUp, || {
                    has_entries && stored < committed
                });
                Appended::All
            }
            AppendEntriesResponse::PartialSuccess(last) => {
                Appended::UpTo(last.map(StoredLogId::from))
            }
            AppendEntriesResponse::Conflict => Appended::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Appended::HigherVote(vote.into()),
        };
        if !matches!(appended, Appended::HigherVote(_)) {
            self.state.heard_leader(heard);
        }
        Ok(PeerResponse::Appended(appended))
    }

    /// Stops this node if the leader's log contradicts what is committed here.
    async fn check_leader(&self, leader: Vote, entries: &[LogId]) -> Result<(), DiskFailure> {
        let applied = self.state.last_applied();
        self.guard.check(&self.raft, leader, entries, applied).await
    }

    async fn take_snapshot(&self, part: SnapshotPart) -> Result<PeerResponse, Refusal> {
        let leader = part.leader;
        let Some(snapshot) = self.take_part(part)? else {
            return Ok(PeerResponse::SnapshotTaken(leader));
        };
        let last = snapshot.meta.last_log_id;
        self.check_leader(leader.into(), last.as_slice()).await?;
        let taken = self.raft.install_full_snapshot(leader.into(), snapshot);
        Ok(PeerResponse::SnapshotTaken(taken.await?.vote.into()))
    }

    /// The snapshot, when this was its last part.
    fn take_part(&self, part: SnapshotPart) -> Result<Option<Snapshot>, Refusal> {
        if part.length > VALUE_LENGTH_MAX as u64 {
            return Err(Refusal(format!("{} bytes are too many", part.length)));
        }
        let mut incoming = self.incoming.borrow_mut();
        if part.position == 0 {
            *incoming = Some(Incoming {
                leader: part.leader,
                head: part.head.clone(),
                bytes: Vec::new(),
            });
        }
        let fits = |known: &Incoming| {
            let have = known.bytes.len() as u64;
            let end = have.saturating_add(part.bytes.len() as u64);
            (known.leader, &known.head) == (part.leader, &part.head)
                && have == part.position
                && end <= part.length
        };
        let Some(mut known) = incoming.take().filter(fits) else {
            return Err(Refusal("a part of the snapshot is missing".to_owned()));
        };
        known.bytes.extend_from_slice(&part.bytes);
        if (known.bytes.len() as u64) < part.length {
            *incoming = Some(known);
            return Ok(None);
        }
        Ok(Some(Snapshot {
            meta: known.head.into(),
            snapshot: known.bytes,
        }))
    }
}

impl From<Candidacy> for VoteRequest<QuorumTypes> {
    fn from(candidacy: Candidacy) -> VoteRequest<QuorumTypes> {
        VoteRequest {
            vote: Vote::from(candidacy.vote),
            last_log_id: candidacy.last.map(LogId::from),
            leadership_transfer: candidacy.is_transfer,
        }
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
