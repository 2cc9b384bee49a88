//! The actor of the metadata quorum: makes what the controller plans durable on a majority.
//!
//! Drives openraft, whose tasks run on the same arbiter. The controller sends [`Propose`]; everyone
//! who subscribed hears [`Committed`] in the order of the log, and of leadership. Proposals that
//! come while an entry is on its way are made one entry together, so that any number of them share
//! a write and a flush. Invariant: a proposal is answered with an index only after its records were
//! committed and told.

mod answers;
pub mod controller;
mod disk;
mod elections;
mod engine;
mod log_store;
mod member_changes;
mod members;
pub mod messages;
pub mod metadata;
mod peer_messages;
mod peers;
mod proposals;
mod runtime;
mod safeguards;
mod state;
mod state_machine;
mod stored;
mod stored_records;
mod topic_changes;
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

use answers::Answers;
use disk::QuorumDisk;
pub use member_changes::{ChangeMember, MemberError};
pub use peer_messages::PEER_MESSAGE_BYTES_MAX;
pub use peers::{NoPeers, PeerAnswer, PeerUnreachable, Peers};
use proposals::{Proposal, Proposals};
use state::{SnapshotDue, SnapshotLimits, State};
use state_machine::read_snapshot;
pub use types::{QuorumTypes, Records};
use types::{Raft, broker_id};

use self::messages::{LookForSpace, Propose, ProposeError, Subscriber};
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::unfinished::{Finished, unfinished};
use milena_storage::StorageError;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::model::BrokerId;

/// Messages that may wait before senders do.
const MAILBOX_MESSAGES: usize = 1024;
/// How often another voter may lead because there is no space here.
const GIVES_WAY_EVERY: Duration = Duration::from_secs(60);

/// How the quorum works.
#[derive(Debug, Clone)]
pub struct QuorumConfig {
    /// This node.
    pub node_id: BrokerId,
    /// The voters a new cluster starts with, each with its address if the transport needs one. From then on the log says
    /// who votes; one of these that lost its disk votes again once it has caught up.
    pub voters: BTreeMap<BrokerId, String>,
    /// No voter knows of this cluster: a node without a log begins it. Otherwise such a node
    /// has lost its log, and does nothing before the other voters have given it theirs.
    pub is_new_cluster: bool,
    /// How often a leader gives a sign of life.
    pub heartbeat: Duration,
    /// A voter that has not heard of a leader for so long stands for election. Votes are waited for
    /// as long: it must be longer than two flushes take, or nobody is ever elected.
    pub leader_timeout: Duration,
    /// A snapshot is built after so many entries.
    pub snapshot_entries: u64,
    /// Or after so many bytes of entries (`metadata.log.max.record.bytes.between.snapshots`).
    pub snapshot_bytes: u64,
    /// Entries kept behind a snapshot, so that a voter that was away briefly needs none.
    pub kept_entries: u64,
}

/// Adds a subscriber.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Subscribe(pub Subscriber);

/// Asks how the quorum is (DescribeQuorum).
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "QuorumDescription")]
pub struct QuorumStatus;

/// Asks to be answered when this node, as far as it knows, does not lead the quorum any more.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitAnotherLeader(pub BrokerId);

/// How the quorum is, seen from this node. Nodes send it to each other as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDescription {
    /// Who leads, if known.
    pub leader: Option<BrokerId>,
    /// The leader's epoch: the term.
    pub leader_epoch: u64,
    /// The offset behind the last committed entry.
    pub high_watermark: u64,
    /// The voters.
    pub voters: Vec<QuorumReplica>,
    /// Those who only listen.
    pub observers: Vec<QuorumReplica>,
    /// Where all of them are reached, `host:port`; empty where that is not known.
    pub addresses: BTreeMap<BrokerId, String>,
    /// How many milliseconds ago each answered last, as far as this node knows: only the leader does.
    pub silent_ms: BTreeMap<BrokerId, u64>,
}

impl QuorumDescription {
    /// Host and port at which a member is reached, if it is.
    pub fn address(&self, node: BrokerId) -> Option<(&str, u16)> {
        let (host, port) = self.addresses.get(&node)?.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']), port.parse().ok()?))
    }
}

/// One replica of the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReplica {
    /// Which node.
    pub id: BrokerId,
    /// The offset behind its last entry, as far as this node knows: only the leader does.
    pub log_end_offset: Option<u64>,
}

/// The bytes of another voter's question, as they were given to its [`Peers`]; answered with those of
/// the answer. At most [`PEER_MESSAGE_BYTES_MAX`] are read.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Result<Vec<u8>, PeerUnreachable>")]
pub struct AnswerPeer(pub Vec<u8>);

/// Stops; answered once everything on its way to the disk is there, and another voter leads if there
/// is one.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Shutdown;

/// The quorum cannot go on, and neither can this broker: restarted, it reads its log and is right
/// again, or says what is wrong with it.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct QuorumFailed {
    /// Why, as a sentence.
    pub reason: String,
}

/// What the actor is made of.
pub struct QuorumParts {
    /// How it works.
    pub config: QuorumConfig,
    /// Its log, opened: whatever is wrong with it was told to the one who opened it.
    pub log: QuorumLog,
    /// A thread of its own for the log, or none to use the log on the actor's thread.
    pub disk_thread: Option<DiskThreads>,
    /// The transport to other voters.
    pub peers: Rc<dyn Peers>,
    /// Where its random numbers begin, another one at each start: the same seed gives the same run.
    pub seed: u64,
    /// Told from the beginning on.
    pub subscribers: Vec<Subscriber>,
    /// Told when the quorum fails.
    pub failed: Recipient<QuorumFailed>,
    /// Speaks when the actor panics.
    pub panic_watch: Option<PanicWatch>,
}

/// The actor.
pub struct QuorumActor {
    config: QuorumConfig,
    disk: QuorumDisk,
    peers: Rc<dyn Peers>,
    seed: u64,
    state: Rc<State>,
    failed: Recipient<QuorumFailed>,
    raft: Option<Raft>,
    answers: Option<Answers>,
    proposals: Proposals,
    /// The end of the last entry's way.
    written: Option<Finished>,
    stopping: bool,
    /// When another voter led last because there was no space here.
    gave_way: Option<Instant>,
    _panic_watch: Option<PanicWatch>,
}

/// The number openraft knows a node by.
fn voter_id(id: BrokerId) -> u64 {
    u64::try_from(id.0).unwrap_or_default()
}

impl QuorumActor {
    /// Reads the newest snapshot.
    ///
    /// # Errors
    /// When it cannot be read, or says nothing that this version understands.
    pub fn new(parts: QuorumParts) -> Result<QuorumActor, StorageError> {
        let snapshot = read_snapshot(&parts.log)
            .map_err(|failure| StorageError::corrupt(parts.log.directory(), failure.0))?;
        let limits = SnapshotLimits {
            entries: parts.config.snapshot_entries,
            bytes: parts.config.snapshot_bytes,
        };
        let own_id = voter_id(parts.config.node_id);
        let state = Rc::new(State::new(own_id, snapshot.as_ref(), limits));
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
            answers: None,
            proposals: Proposals::default(),
            written: None,
            stopping: false,
            gave_way: None,
            _panic_watch: parts.panic_watch,
        })
    }

    fn engine_started(&mut self, raft: Raft, answers: Answers, ctx: &mut Context<Self>) {
        let end = engine::watch(Rc::clone(&self.state), raft.clone()).into_actor(self);
        ctx.spawn(end.map(|reason, actor, _| actor.fail(&reason)));
        self.raft = Some(raft);
        self.answers = Some(answers);
        self.write_next(ctx);
    }

    /// Tells the owner, once, unless the engine ended because it was asked to.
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

    /// Writes the proposals that wait as one entry, unless one is on its way.
    fn write_next(&mut self, ctx: &mut Context<Self>) {
        let Some(raft) = self.raft.clone().filter(|_| !self.stopping) else {
            return;
        };
        let Some((records, waiting)) = self.proposals.take_next(self.state.records_level()) else {
            return;
        };
        let (on_its_way, written) = unfinished();
        self.written = Some(written);
        let written = async move { raft.client_write(Records(records)).await }.into_actor(self);
        ctx.spawn(written.map(move |result, actor, ctx| {
            let answer = match result {
                Ok(response) => Ok(response.log_id.index),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
                    if to.reason == ForwardReason::NotLeader =>
                {
                    let leader = to.leader_id.map(broker_id);
                    Err(ProposeError::NotLeader { leader })
                }
                // A leader that has not heard a majority lately refuses, too, and may go on to lead.
                Err(_) => Err(ProposeError::Undecided),
            };
            actor.proposals.answer(waiting, &answer);
            drop(on_its_way);
            actor.write_next(ctx);
        }));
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
        );
        let engine = engine.into_actor(self);
        ctx.spawn(engine.map(|result, actor, ctx| match result {
            Ok((raft, answers)) => actor.engine_started(raft, answers, ctx),
            Err(reason) => actor.fail(&reason),
        }));
    }
}

impl Handler<Propose> for QuorumActor {
    type Result = ResponseFuture<Result<u64, ProposeError>>;

    fn handle(&mut self, Propose(records): Propose, ctx: &mut Context<Self>) -> Self::Result {
        let (reply, answer) = oneshot::channel();
        if self.stopping {
            // The receiver is here.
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
        MessageResult(described.unwrap_or_default())
    }
}

impl Handler<AwaitAnotherLeader> for QuorumActor {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        AwaitAnotherLeader(leader): AwaitAnotherLeader,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let raft = self.raft.clone();
        Box::pin(async move {
            if let Some(raft) = raft {
                engine::another_leads(raft, leader).await;
            }
        })
    }
}

impl Handler<SnapshotDue> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: SnapshotDue, ctx: &mut Context<Self>) {
        if let Some(raft) = self.raft.clone() {
            let triggered = async move {
                // An engine that has ended says so by its metrics.
                let _ = raft.trigger().snapshot().await;
            };
            ctx.spawn(triggered.into_actor(self));
        }
    }
}

impl Handler<AnswerPeer> for QuorumActor {
    type Result = ResponseFuture<Result<Vec<u8>, PeerUnreachable>>;

    fn handle(&mut self, AnswerPeer(request): AnswerPeer, _: &mut Context<Self>) -> Self::Result {
        let (answers, peer) = (self.answers.clone(), voter_id(self.config.node_id));
        Box::pin(async move {
            let unreachable = |reason: String| PeerUnreachable { peer, reason };
            let answers = answers.ok_or_else(|| unreachable("it is starting".to_owned()))?;
            let answer = answers.answer(&request).await.write();
            answer.map_err(|error| unreachable(error.to_string()))
        })
    }
}

impl Handler<LookForSpace> for QuorumActor {
    type Result = ResponseActFuture<Self, bool>;

    /// Another voter may have space, and leads then. If that has none either, they do not take turns.
    fn handle(&mut self, _: LookForSpace, _: &mut Context<Self>) -> Self::Result {
        let disk = self.disk.clone();
        let may_give_way = self
            .gave_way
            .is_none_or(|at| at.elapsed() > GIVES_WAY_EVERY);
        let (raft, deadline) = (self.raft.clone(), self.config.leader_timeout);
        let looked = async move {
            let looked = disk.run(|log| {
                log.keep_space_back();
                Ok(log.is_short().load(Ordering::Acquire))
            });
            // A thread that has ended was told of where it happened.
            let is_short = looked.await.unwrap_or(true);
            let Some(raft) = raft.filter(|_| is_short) else {
                return (is_short, false);
            };
            let gives_way = may_give_way && elections::leads(&raft);
            if gives_way {
                elections::hand_over(&raft, deadline).await;
            }
            (elections::leads(&raft), gives_way)
        };
        let looked = looked.into_actor(self);
        Box::pin(looked.map(|(is_short, gives_way), actor, _| {
            if gives_way && !is_short {
                log::warn!("no space for the metadata log: another voter leads the quorum");
                actor.gave_way = Some(Instant::now());
            }
            is_short
        }))
    }
}

impl Handler<Shutdown> for QuorumActor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Shutdown, _: &mut Context<Self>) -> Self::Result {
        self.stopping = true;
        let (raft, deadline) = (self.raft.take(), self.config.leader_timeout);
        let (written, heartbeat) = (self.written.take(), self.config.heartbeat);
        let stopped = async move {
            if let Some(written) = written {
                // Without a majority its fate stays unknown.
                let _ = tokio::time::timeout(heartbeat, written.wait()).await;
            }
            if let Some(raft) = raft {
                elections::hand_over(&raft, deadline).await;
                // The engine's task panicked before; that was told by its metrics.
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
