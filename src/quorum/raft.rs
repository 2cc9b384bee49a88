//! The quorum actor, which replicates the controller's records to a majority of the voters.
//!
//! It drives openraft, whose tasks run on the same arbiter. The controller sends [`Propose`];
//! subscribers receive [`crate::messages::Committed`] in log order, and leadership changes.
//! Proposals that arrive while an entry is in flight are batched into the next entry and share its
//! write and flush. Invariant: a proposal returns an index only after its records are committed and
//! sent to the subscribers.

mod disk;
mod elections;
mod engine;
mod leader_watch;
mod log_store;
mod member_changes;
mod peer_messages;
mod peers;
mod proposals;
mod reconciler;
pub mod recovery;
mod request_handler;
mod runtime;
mod safeguards;
mod state;
mod state_machine;
mod stored;
mod stored_records;
mod types;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::prelude::*;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use disk::QuorumDisk;
pub use member_changes::{ChangeMember, MemberError};
pub use peer_messages::PEER_MESSAGE_BYTES_MAX;
pub use peers::{NoPeers, PeerResponseFuture, PeerUnreachable, Peers};
use proposals::{Proposal, Proposals};
use request_handler::RequestHandler;
use state::{SnapshotDue, SnapshotLimits, State};
use state_machine::{Raft, read_snapshot};
use types::broker_id;
pub use types::{QuorumTypes, Records};

use crate::messages::{CheckFreeSpace, Propose, ProposeError, Subscriber};
use crate::timeouts::{HEARTBEAT_INTERVAL, Timeouts};
use milena_actors::runtime::cancellable::CancellableResponse;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::panic_watch::PanicWatch;
use milena_actors::runtime::unfinished::{Finished, unfinished};
use milena_storage::StorageError;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::model::BrokerId;

/// The mailbox capacity, beyond which senders wait.
const MAILBOX_MESSAGES: usize = 1024;
/// The minimum interval between leadership transfers caused by a full disk.
const TRANSFER_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The configuration of the metadata quorum on one node.
#[derive(Debug, Clone)]
pub struct QuorumConfig {
    pub node_id: BrokerId,
    /// The initial voters of a new cluster, with their addresses if the transport needs them.
    /// Afterwards the log defines the membership, but one of these voters that loses its disk is
    /// promoted again once it has caught up.
    pub voters: BTreeMap<BrokerId, String>,
    /// Whether no voter knows of an existing cluster, so that a node without a log initializes one.
    /// Otherwise such a node has lost its log, and waits to replicate it from the other voters.
    pub is_new_cluster: bool,
    pub timeouts: Timeouts,
    /// The number of entries after which a snapshot is built.
    pub snapshot_entries: u64,
    /// The bytes of entries after which a snapshot is built
    /// (`metadata.log.max.record.bytes.between.snapshots`).
    pub snapshot_bytes: u64,
    /// The entries retained before a snapshot, so that a briefly absent voter does not need the
    /// snapshot.
    pub kept_entries: u64,
}

/// Adds a subscriber.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Subscribe(pub Subscriber);

/// Returns the state of the quorum (DescribeQuorum).
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "QuorumDescription")]
pub struct QuorumStatus;

/// Completes when the given node is no longer the leader known to this node.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitLeaderChange(pub BrokerId);

/// The state of the quorum as this node sees it. Nodes serialize this type as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDescription {
    /// The leader, if known.
    pub leader: Option<BrokerId>,
    /// The Raft term.
    pub leader_epoch: u64,
    /// The offset after the last committed entry.
    pub high_watermark: u64,
    pub voters: Vec<QuorumReplica>,
    /// The non-voting members (Raft learners).
    pub observers: Vec<QuorumReplica>,
    /// Each member's `host:port`; empty if it has no known address.
    pub addresses: BTreeMap<BrokerId, String>,
    /// The milliseconds since each member's last response. Known only on the leader.
    pub silent_ms: BTreeMap<BrokerId, u64>,
}

// Earlier releases decode the description, so it cannot gain a field. The describing node's own
// durations are in `silent_ms`, under keys that no node has.
const OWN_DISK: BrokerId = BrokerId::NONE;
const OWN_STEP: BrokerId = BrokerId(-2);

impl QuorumDescription {
    /// Returns how long the describing node has been waiting for its metadata disk, if it is.
    pub fn disk_delay(&self) -> Option<Duration> {
        self.duration(OWN_DISK)
    }

    /// Returns the describing node's [`Timeouts::delay`]. Earlier releases do not report it.
    pub fn step_delay(&self) -> Option<Duration> {
        self.duration(OWN_STEP)
    }

    fn duration(&self, key: BrokerId) -> Option<Duration> {
        self.silent_ms.get(&key).copied().map(Duration::from_millis)
    }

    fn set_duration(&mut self, key: BrokerId, duration: Duration) {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.silent_ms.insert(key, ms);
    }

    /// Returns the host and port of a member, if it has an address.
    pub fn address(&self, node: BrokerId) -> Option<(&str, u16)> {
        let (host, port) = self.addresses.get(&node)?.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

/// One replica of the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReplica {
    pub id: BrokerId,
    /// The offset after its last entry. Only the leader knows this for other nodes.
    pub log_end_offset: Option<u64>,
}

/// An encoded request that a peer passed to its [`Peers`]. Returns the encoded response. Requests
/// above [`PEER_MESSAGE_BYTES_MAX`] are rejected.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Result<Vec<u8>, PeerUnreachable>")]
pub struct HandlePeerRequest(pub Vec<u8>);

/// Stops the quorum. Completes after pending writes are flushed and the leadership, if held, is
/// transferred to another voter.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Shutdown;

/// A fatal failure of the quorum, which stops the broker. After a restart, the broker either
/// recovers from its log or reports the damage.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct QuorumFailed {
    pub reason: String,
}

/// The arguments of [`QuorumActor::new`].
pub struct QuorumParts {
    pub config: QuorumConfig,
    /// The open metadata log. Errors from opening it were already returned to the caller.
    pub log: QuorumLog,
    /// A dedicated thread for the log, or `None` to do I/O on the actor's thread.
    pub disk_thread: Option<DiskThreads>,
    /// The transport to other voters.
    pub peers: Rc<dyn Peers>,
    /// The random seed, which must differ at each start. The same seed reproduces a run.
    pub seed: u64,
    /// The initial subscribers.
    pub subscribers: Vec<Subscriber>,
    /// Notified when the quorum fails.
    pub failed: Recipient<QuorumFailed>,
    /// Reports a panic of the actor.
    pub panic_watch: Option<PanicWatch>,
}

/// Owns this node's Raft engine and metadata log.
pub struct QuorumActor {
    config: QuorumConfig,
    disk: QuorumDisk,
    peers: Rc<dyn Peers>,
    seed: u64,
    state: Rc<State>,
    failed: Recipient<QuorumFailed>,
    raft: Option<Raft>,
    request_handler: Option<RequestHandler>,
    proposals: Proposals,
    /// Signals that the last proposed entry has been committed or has failed.
    written: Option<Finished>,
    stopping: bool,
    /// When this node last transferred its leadership because of a full disk.
    last_transfer: Option<Instant>,
    _panic_watch: Option<PanicWatch>,
}

/// Converts a broker id to openraft's node id.
fn voter_id(id: BrokerId) -> u64 {
    u64::try_from(id.0).unwrap_or_default()
}

impl QuorumActor {
    /// Creates the actor and loads the newest snapshot.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be read or decoded.
    pub fn new(parts: QuorumParts) -> Result<QuorumActor, StorageError> {
        let snapshot = read_snapshot(&parts.log)
            .map_err(|failure| StorageError::corrupt(parts.log.directory(), failure.0))?;
        let limits = SnapshotLimits {
            entries: parts.config.snapshot_entries,
            bytes: parts.config.snapshot_bytes,
        };
        let own_id = voter_id(parts.config.node_id);
        let timeouts = parts.config.timeouts.clone();
        let state = Rc::new(State::new(own_id, snapshot.as_ref(), limits, timeouts));
        for subscriber in parts.subscribers {
            state.subscribe(subscriber);
        }
        Ok(QuorumActor {
            config: parts.config,
            disk: QuorumDisk::new(parts.log, parts.disk_thread),
            peers: parts.peers,
            seed: parts.seed,
            state,
            failed: parts.failed,
            raft: None,
            request_handler: None,
            proposals: Proposals::default(),
            written: None,
            stopping: false,
            last_transfer: None,
            _panic_watch: parts.panic_watch,
        })
    }

    fn engine_started(
        &mut self,
        raft: Raft,
        request_handler: RequestHandler,
        ctx: &mut Context<Self>,
    ) {
        let end = engine::watch(Rc::clone(&self.state), raft.clone()).into_actor(self);
        ctx.spawn(end.map(|reason, actor, _| actor.fail(&reason)));
        self.raft = Some(raft);
        self.request_handler = Some(request_handler);
        self.write_next(ctx);
    }

    /// Reports a failure to the owner once, unless the engine stopped on request.
    fn fail(&mut self, reason: &str) {
        if std::mem::replace(&mut self.stopping, true) {
            return;
        }
        let reason = match self.disk.first_failure() {
            Some(failure) => failure.0,
            None => reason.to_owned(),
        };
        log::error!("the metadata quorum failed: {reason}");
        self.state.resigned();
        self.proposals.drop_all();
        self.failed.do_send(QuorumFailed { reason });
    }

    /// Writes the queued proposals as one entry, unless an entry is in flight.
    fn write_next(&mut self, ctx: &mut Context<Self>) {
        let Some(raft) = self.raft.clone().filter(|_| !self.stopping) else {
            return;
        };
        let Some((records, waiting)) = self.proposals.take_next(self.state.records_level()) else {
            return;
        };
        let (in_flight, written) = unfinished();
        self.written = Some(written);
        let written = write(raft, Rc::clone(&self.state), Records(records)).into_actor(self);
        ctx.spawn(written.map(move |answer, actor, ctx| {
            actor.proposals.answer(waiting, &answer);
            drop(in_flight);
            actor.write_next(ctx);
        }));
    }
}

/// Appends an entry, and returns its index once it is committed.
async fn write(raft: Raft, state: Rc<State>, records: Records) -> Result<u64, ProposeError> {
    if elections::has_lost_majority(&raft, &state, state.timeouts.majority_silence()) {
        // This node may remain the leader.
        return Err(ProposeError::Undecided);
    }
    match raft.client_write(records).await {
        Ok(response) => Ok(response.log_id.index),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
            if to.reason == ForwardReason::NotLeader =>
        {
            let leader = to.leader_id.map(broker_id);
            Err(ProposeError::NotLeader { leader })
        }
        Err(_) => Err(ProposeError::Undecided),
    }
}

impl Actor for QuorumActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(MAILBOX_MESSAGES);
        self.state.set_snapshot_due(ctx.address().recipient());
        let engine = engine::start(
            self.config.clone(),
            self.disk.clone(),
            Rc::clone(&self.state),
            Rc::clone(&self.peers),
            self.seed,
        )
        .into_actor(self);
        ctx.spawn(engine.map(|result, actor, ctx| match result {
            Ok((raft, request_handler)) => actor.engine_started(raft, request_handler, ctx),
            Err(reason) => actor.fail(&reason),
        }));
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.state.stopped.begin();
    }
}

impl Handler<Propose> for QuorumActor {
    type Result = ResponseFuture<Result<u64, ProposeError>>;

    fn handle(&mut self, Propose(records): Propose, ctx: &mut Context<Self>) -> Self::Result {
        let (reply, answer) = oneshot::channel();
        if self.stopping {
            // Cannot fail: the receiver is still in scope.
            let _ = reply.send(Err(ProposeError::NotLeader { leader: None }));
        } else {
            self.proposals.push(Proposal { records, reply });
            self.write_next(ctx);
        }
        Box::pin(async move { answer.await.unwrap_or(Err(ProposeError::Undecided)) })
    }
}

impl Handler<Subscribe> for QuorumActor {
    type Result = ();

    fn handle(&mut self, Subscribe(subscriber): Subscribe, _: &mut Context<Self>) {
        self.state.subscribe(subscriber);
    }
}

impl Handler<QuorumStatus> for QuorumActor {
    type Result = MessageResult<QuorumStatus>;

    fn handle(&mut self, _: QuorumStatus, _: &mut Context<Self>) -> Self::Result {
        let described = self.raft.as_ref().map(engine::describe);
        let mut described = described.unwrap_or_default();
        if let Some(delay) = self.disk.delay() {
            described.set_duration(OWN_DISK, delay);
        }
        described.set_duration(OWN_STEP, self.config.timeouts.delay());
        MessageResult(described)
    }
}

impl Handler<AwaitLeaderChange> for QuorumActor {
    type Result = CancellableResponse<()>;

    fn handle(
        &mut self,
        AwaitLeaderChange(leader): AwaitLeaderChange,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let raft = self.raft.clone();
        CancellableResponse::new(async move {
            if let Some(raft) = raft {
                engine::wait_for_leader_change(raft, leader).await;
            }
        })
    }
}

impl Handler<SnapshotDue> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: SnapshotDue, ctx: &mut Context<Self>) {
        if let Some(raft) = self.raft.clone() {
            let triggered = async move {
                // A stopped engine is reported through its metrics.
                let _ = raft.trigger().snapshot().await;
            };
            ctx.spawn(triggered.into_actor(self));
        }
    }
}

impl Handler<HandlePeerRequest> for QuorumActor {
    type Result = ResponseFuture<Result<Vec<u8>, PeerUnreachable>>;

    fn handle(
        &mut self,
        HandlePeerRequest(request): HandlePeerRequest,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let request_handler = self.request_handler.clone();
        let peer = voter_id(self.config.node_id);
        Box::pin(async move {
            let unreachable = |reason: String| PeerUnreachable { peer, reason };
            let request_handler = request_handler
                .ok_or_else(|| unreachable("the node is still starting".to_owned()))?;
            let answer = request_handler.handle(&request).await.write();
            answer.map_err(|error| unreachable(error.to_string()))
        })
    }
}

impl Handler<CheckFreeSpace> for QuorumActor {
    type Result = ResponseActFuture<Self, bool>;

    /// Transfers the leadership if the disk is still full, since another voter may have space.
    /// Transfers are rate-limited in case all disks are full.
    fn handle(&mut self, _: CheckFreeSpace, _: &mut Context<Self>) -> Self::Result {
        let disk = self.disk.clone();
        let may_transfer = self
            .last_transfer
            .is_none_or(|at| at.elapsed() > TRANSFER_INTERVAL_MIN);
        let raft = self.raft.clone();
        let timeouts = self.config.timeouts.clone();
        let check = async move {
            let check = disk.run(|log| {
                log.keep_space_back();
                Ok(log.is_short().load(Ordering::Acquire))
            });
            // A failure of the disk thread is reported elsewhere.
            let is_short = check.await.unwrap_or(true);
            let Some(raft) = raft.filter(|_| is_short) else {
                return (is_short, false);
            };
            let transfers = may_transfer && elections::leads(&raft);
            if transfers {
                elections::transfer_leadership(&raft, &timeouts).await;
            }
            (elections::leads(&raft), transfers)
        };
        let check = check.into_actor(self);
        Box::pin(check.map(|(is_short, transfers), actor, _| {
            if transfers && !is_short {
                log::warn!("no space for the metadata log; transferred the quorum leadership to another voter");
                actor.last_transfer = Some(Instant::now());
            }
            is_short
        }))
    }
}

impl Handler<Shutdown> for QuorumActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Shutdown, _: &mut Context<Self>) -> Self::Result {
        self.stopping = true;
        let raft = self.raft.take();
        let timeouts = self.config.timeouts.clone();
        let written = self.written.take();
        let stopped = async move {
            if let Some(written) = written {
                // Without a majority the entry never completes, and its outcome stays unknown.
                let deadline = timeouts.extend(HEARTBEAT_INTERVAL, 2);
                let _ = tokio::time::timeout(deadline, written.wait()).await;
            }
            if let Some(raft) = raft {
                elections::transfer_leadership(&raft, &timeouts).await;
                // An error means that the engine panicked earlier, which its metrics reported.
                let _ = raft.shutdown().await;
            }
        };
        Box::pin(stopped.into_actor(self).map(|(), actor, ctx| {
            actor.state.resigned();
            actor.proposals.drop_all();
            ctx.stop();
        }))
    }
}
