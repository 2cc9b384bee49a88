//! Moves partitions between the log directories of this broker (AlterReplicaLogDirs, KIP-113).
//!
//! [`Mover`] accepts the requests and runs one task per move. Invariants: a partition has at most
//! one move at a time, and a cancelled or failed move removes its copy, unless the source directory
//! has failed or the broker is stopping.

mod move_task;
pub(crate) mod switch;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::prelude::*;
use tokio::sync::{Semaphore, oneshot};

use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::open_logs::OpenLog;
use crate::log_dir::reporter::Assign;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::PanicWatch;
use milena_replication::PartitionKey;
use milena_wire::model::{TopicId, TopicPartition, Uuid};

use crate::runtime::byte_throttle::ByteThrottle;
pub use crate::runtime::byte_throttle::RateSource;
use move_task::{Move, MoveContext, MoveOutcome};

/// The dependencies of a [`Mover`].
pub struct MoverParts {
    pub dirs: Arc<LogDirs>,
    pub clock: Clock,
    /// Returns random bytes, for directory names.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub rate: RateSource,
    /// `num.replica.alter.log.dirs.threads`: how many moves copy at the same time.
    pub threads: usize,
    /// Reports a replica's new directory to the controller.
    pub assign: Recipient<Assign>,
    pub watch: PanicWatch,
}

/// A request to place a replica in a log directory.
#[derive(Debug, Clone)]
pub struct RequestedDirectory {
    pub name: TopicPartition,
    /// The partition's key, if the metadata assigns a replica to this broker.
    pub key: Option<PartitionKey>,
    /// The destination log directory.
    pub to: PathBuf,
}

/// Starts moves, and replies once they have started, in request order.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Result<(), NotMoved>>")]
pub struct MoveReplicas(pub Vec<RequestedDirectory>);

/// The reason why a move was not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotMoved {
    #[error("the broker has no such log directory")]
    UnknownDirectory,
    /// The destination directory has failed.
    #[error("the log directory is offline")]
    DirectoryOffline,
    /// The destination directory accepts no new replicas.
    #[error("the log directory is cordoned")]
    Cordoned,
    /// The replica is in a directory that has failed.
    #[error("the partition is offline")]
    PartitionOffline,
    /// This broker has no replica. One that is assigned later is placed in the requested directory.
    #[error("the broker has no such replica")]
    NotHere,
}

/// An unfinished copy that the previous run left in a log directory.
#[derive(Debug, Clone)]
pub struct UnfinishedCopy {
    pub name: TopicPartition,
    /// The log directory that contains the copy.
    pub dir: PathBuf,
    /// The copy's own directory.
    pub path: PathBuf,
}

/// Restarts the previous run's unfinished moves from scratch. The key is set if the partition still
/// has a replica on this broker.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Resume {
    pub copies: Vec<(UnfinishedCopy, Option<PartitionKey>)>,
    /// The topics that are known to have been deleted. Their copies are removed.
    pub deleted: Arc<BTreeSet<TopicId>>,
}

/// Stops all moves, and replies when they have ended. The copies stay on disk for the next start.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopMoves;

/// A move in progress.
struct ActiveMove {
    to: Arc<LogDir>,
    stop: Arc<AtomicBool>,
}

/// The actor that starts and cancels moves.
pub struct Mover {
    context: Rc<MoveContext>,
    moves: BTreeMap<TopicPartition, ActiveMove>,
    /// Moves that start when the cancelled move of the same partition has ended.
    next: BTreeMap<TopicPartition, (PartitionKey, Arc<LogDir>)>,
    /// Set when the broker shuts down.
    ended: Arc<AtomicBool>,
    awaiting_stop: Vec<oneshot::Sender<()>>,
    _watch: PanicWatch,
}

impl Mover {
    pub fn new(parts: MoverParts) -> Mover {
        Mover {
            context: Rc::new(MoveContext {
                dirs: parts.dirs,
                clock: parts.clock,
                random: parts.random,
                throttle: ByteThrottle::new(parts.clock, parts.rate),
                threads: Semaphore::new(parts.threads.max(1)),
                assign: parts.assign,
            }),
            moves: BTreeMap::new(),
            next: BTreeMap::new(),
            ended: Arc::default(),
            awaiting_stop: Vec::new(),
            _watch: parts.watch,
        }
    }

    fn request(
        &mut self,
        request: RequestedDirectory,
        ctx: &mut Context<Self>,
    ) -> Result<(), NotMoved> {
        let RequestedDirectory { name, key, to } = request;
        let dirs = Arc::clone(&self.context.dirs);
        if dirs.unusable().contains(&to) {
            return Err(NotMoved::DirectoryOffline);
        }
        let to = dirs.at(&to).ok_or(NotMoved::UnknownDirectory)?;
        if to.device.is_offline() {
            return Err(NotMoved::DirectoryOffline);
        }
        if to.device.is_cordoned() {
            return Err(NotMoved::Cordoned);
        }
        let (from, key) = match (dirs.open_log(&name), key) {
            (Some((from, _)), Some(key)) if !from.device.is_offline() => (from, key),
            (_, Some(_)) => return Err(NotMoved::PartitionOffline),
            (_, None) => {
                dirs.request(&name, to);
                return Err(NotMoved::NotHere);
            }
        };
        self.next.remove(&name);
        if let Some(active) = self.moves.get(&name) {
            let same = Arc::ptr_eq(&active.to, to) && !active.stop.load(Ordering::Acquire);
            if same {
                return Ok(());
            }
            active.stop.store(true, Ordering::Release);
            // Queue it even if the log is in that directory now, because the switch may be running.
            self.next.insert(name, (key, Arc::clone(to)));
        } else if !Arc::ptr_eq(&from, to) {
            self.begin(name, key, Arc::clone(to), None, ctx);
        }
        Ok(())
    }

    fn begin(
        &mut self,
        name: TopicPartition,
        key: PartitionKey,
        to: Arc<LogDir>,
        left: Option<PathBuf>,
        ctx: &mut Context<Self>,
    ) {
        let Some((from, open_log)) = self.context.dirs.open_log(&name) else {
            return;
        };
        if Arc::ptr_eq(&from, &to) || self.ended.load(Ordering::Acquire) {
            return;
        }
        let stop = Arc::new(AtomicBool::new(false));
        self.context.dirs.note_move(&name, Arc::clone(&stop));
        let active = ActiveMove {
            to: Arc::clone(&to),
            stop: Arc::clone(&stop),
        };
        self.moves.insert(name.clone(), active);
        let OpenLog { actor, .. } = open_log;
        let outcome = move_task::run(Move {
            context: Rc::clone(&self.context),
            name: name.clone(),
            key,
            from,
            to,
            log: actor,
            left,
            unique: Uuid::from_random((self.context.random)()),
            stop: Arc::clone(&stop),
            ended: Arc::clone(&self.ended),
        });
        ctx.spawn(outcome.into_actor(self).map(move |outcome, mover, ctx| {
            mover.context.dirs.forget_move(&name, &stop);
            mover.moves.remove(&name);
            mover.end(name, outcome, ctx);
        }));
    }

    fn end(&mut self, name: TopicPartition, outcome: MoveOutcome, ctx: &mut Context<Self>) {
        match outcome {
            MoveOutcome::Completed => log::info!("{name} was moved to another log directory"),
            MoveOutcome::Stopped => log::info!("the move of {name} was stopped"),
            MoveOutcome::Failed(why) => {
                log::error!("the move of {name} failed, so it stays in its log directory: {why}");
            }
        }
        if let Some((key, to)) = self.next.remove(&name) {
            self.begin(name, key, to, None, ctx);
        }
        if self.moves.is_empty() {
            for reply in self.awaiting_stop.drain(..) {
                // The caller may have stopped waiting.
                let _ = reply.send(());
            }
        }
    }
}

impl Actor for Mover {
    type Context = Context<Self>;
}

impl Handler<MoveReplicas> for Mover {
    type Result = MessageResult<MoveReplicas>;

    fn handle(
        &mut self,
        MoveReplicas(requested): MoveReplicas,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        let begun = requested
            .into_iter()
            .map(|request| self.request(request, ctx));
        MessageResult(begun.collect())
    }
}

impl Handler<Resume> for Mover {
    type Result = ();

    fn handle(&mut self, Resume { copies, deleted }: Resume, ctx: &mut Context<Self>) {
        for (UnfinishedCopy { name, dir, path }, key) in copies {
            let dirs = Arc::clone(&self.context.dirs);
            let Some(to) = dirs.at(&dir) else { continue };
            let Some(key) = key else {
                move_task::remove_if_deleted(to, path, Arc::clone(&deleted));
                continue;
            };
            match dirs.open_log(&name) {
                Some((from, _)) if !Arc::ptr_eq(&from, to) && !self.moves.contains_key(&name) => {
                    log::info!("restarting the move of {name} to {}", dir.display());
                    self.begin(name, key, Arc::clone(to), Some(path), ctx);
                }
                Some(_) => move_task::remove_unwatched(to, path),
                // The copy may be all that is left of the partition.
                None => log::warn!(
                    "keeping the copy {}, because its source log is missing",
                    path.display()
                ),
            }
        }
    }
}

impl Handler<StopMoves> for Mover {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: StopMoves, _: &mut Context<Self>) -> Self::Result {
        self.ended.store(true, Ordering::Release);
        self.next.clear();
        let (reply, ended) = oneshot::channel();
        if self.moves.is_empty() {
            return Box::pin(std::future::ready(()));
        }
        self.awaiting_stop.push(reply);
        for active in self.moves.values() {
            active.stop.store(true, Ordering::Release);
        }
        Box::pin(async move {
            // If the mover has stopped, so have its moves.
            let _ = ended.await;
        })
    }
}
