//! Moves partitions from one log directory of this broker to another (AlterReplicaLogDirs,
//! KIP-113).
//!
//! [`Mover`] takes the requests and keeps a list of what is under way; each move is carried out by
//! [`carry`]. Asked by request handlers through `api::gateway`. Invariant: a partition has one move at
//! most, and one that ends without having come to its end leaves nothing behind, unless the log's
//! directory has failed.

mod carry;
mod pace;

use std::collections::BTreeMap;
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
use crate::partition::messages::PartitionKey;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::PanicWatch;
use milena_wire::model::{TopicPartition, Uuid};

use carry::{Carried, Common, Move};
use pace::Pace;
pub use pace::RateSource;

/// What a mover is made of.
pub struct MoverParts {
    /// The directories.
    pub dirs: Arc<LogDirs>,
    /// The time.
    pub clock: Clock,
    /// Sixteen random bytes, for the names of directories.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    /// `replica.alter.log.dirs.io.max.bytes.per.second`.
    pub rate: RateSource,
    /// `num.replica.alter.log.dirs.threads`: how many moves copy at the same time.
    pub threads: usize,
    /// Tells the controller where a replica is about to be.
    pub assign: Recipient<Assign>,
    /// Sees to it that a panic is seen.
    pub watch: PanicWatch,
}

/// A replica and the directory it shall be in.
#[derive(Debug, Clone)]
pub struct RequestedDirectory {
    /// Whose.
    pub name: TopicPartition,
    /// Its identity, when the metadata has it with a replica on this broker.
    pub key: Option<PartitionKey>,
    /// Where to.
    pub to: PathBuf,
}

/// Put replicas into these directories; answers when that is begun. The answers are in the order of
/// the requests.
#[derive(Debug, Message)]
#[rtype(result = "Vec<Result<(), NotMoved>>")]
pub struct MoveReplicas(pub Vec<RequestedDirectory>);

/// Why a replica is not moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotMoved {
    /// There is no such directory.
    #[error("the broker has no such log directory")]
    UnknownDirectory,
    /// The directory has failed.
    #[error("the log directory is offline")]
    DirectoryOffline,
    /// The directory takes no new replicas.
    #[error("the log directory is cordoned")]
    Cordoned,
    /// The replica is in a directory that has failed.
    #[error("the partition is offline")]
    PartitionOffline,
    /// There is no replica here; one that comes will be put into the requested directory.
    #[error("the broker has no such replica")]
    NotHere,
}

/// A copy in a log directory that an earlier run of the broker had begun.
#[derive(Debug, Clone)]
pub struct LeftCopy {
    /// Whose.
    pub name: TopicPartition,
    /// In which directory.
    pub dir: PathBuf,
    /// Where it is.
    pub path: PathBuf,
}

/// Go on with moves that an earlier run had begun: the copies are made anew. `key` finds the
/// identity of a partition that has a replica here.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Resume(pub Vec<(LeftCopy, Option<PartitionKey>)>);

/// End all moves; answers when they have ended. What was copied stays, and is found at the next
/// start.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopMoves;

/// A move that is under way.
struct Underway {
    to: Arc<LogDir>,
    stop: Arc<AtomicBool>,
}

/// See the module.
pub struct Mover {
    common: Rc<Common>,
    moves: BTreeMap<TopicPartition, Underway>,
    /// Moves that begin when the one of the same partition has ended.
    next: BTreeMap<TopicPartition, (PartitionKey, Arc<LogDir>)>,
    /// The broker stops.
    ended: Arc<AtomicBool>,
    awaiting_stop: Vec<oneshot::Sender<()>>,
    _watch: PanicWatch,
}

impl Mover {
    /// A mover with nothing to do.
    pub fn new(parts: MoverParts) -> Mover {
        Mover {
            common: Rc::new(Common {
                dirs: parts.dirs,
                clock: parts.clock,
                random: parts.random,
                pace: Pace::new(parts.clock, parts.rate),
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
        let dirs = Arc::clone(&self.common.dirs);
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
        if let Some(underway) = self.moves.get(&name) {
            let same = Arc::ptr_eq(&underway.to, to) && !underway.stop.load(Ordering::Acquire);
            if same {
                return Ok(());
            }
            underway.stop.store(true, Ordering::Release);
            // Also when it is there already: the last step may just be under way.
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
        let Some((from, open_log)) = self.common.dirs.open_log(&name) else {
            return;
        };
        if Arc::ptr_eq(&from, &to) || self.ended.load(Ordering::Acquire) {
            return;
        }
        let stop = Arc::new(AtomicBool::new(false));
        self.common.dirs.note_move(&name, Arc::clone(&stop));
        let underway = Underway {
            to: Arc::clone(&to),
            stop: Arc::clone(&stop),
        };
        self.moves.insert(name.clone(), underway);
        let OpenLog { actor, .. } = open_log;
        let carried = carry::carry(Move {
            common: Rc::clone(&self.common),
            name: name.clone(),
            key,
            from,
            to,
            log: actor,
            left,
            unique: Uuid::from_random((self.common.random)()),
            stop: Arc::clone(&stop),
            ended: Arc::clone(&self.ended),
        });
        ctx.spawn(carried.into_actor(self).map(move |carried, mover, ctx| {
            mover.common.dirs.forget_move(&name, &stop);
            mover.moves.remove(&name);
            mover.end(name, carried, ctx);
        }));
    }

    fn end(&mut self, name: TopicPartition, carried: Carried, ctx: &mut Context<Self>) {
        match carried {
            Carried::Whole => log::info!("{name} is in another log directory now"),
            Carried::Stopped => log::info!("the move of {name} was stopped"),
            Carried::Failed(why) => {
                log::error!("{name} stays where it is, its move has failed: {why}");
            }
        }
        if let Some((key, to)) = self.next.remove(&name) {
            self.begin(name, key, to, None, ctx);
        }
        if self.moves.is_empty() {
            for told in self.awaiting_stop.drain(..) {
                // Who hung up does not wait any more.
                let _ = told.send(());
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

    fn handle(&mut self, Resume(left): Resume, ctx: &mut Context<Self>) {
        for (LeftCopy { name, dir, path }, key) in left {
            let dirs = Arc::clone(&self.common.dirs);
            let (Some(key), Some(to)) = (key, dirs.at(&dir)) else {
                log::warn!(
                    "{} belongs to no partition here; it is left alone",
                    path.display()
                );
                continue;
            };
            match dirs.open_log(&name) {
                Some((from, _)) if !Arc::ptr_eq(&from, to) && !self.moves.contains_key(&name) => {
                    log::info!("the move of {name} to {} begins anew", dir.display());
                    self.begin(name, key, Arc::clone(to), Some(path), ctx);
                }
                Some(_) => carry::remove_unwatched(to, path),
                // It may be all there is of the partition.
                None => log::warn!(
                    "{} is left alone: the log it is a copy of is not here",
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
        let (told, ended) = oneshot::channel();
        if self.moves.is_empty() {
            return Box::pin(std::future::ready(()));
        }
        self.awaiting_stop.push(told);
        for underway in self.moves.values() {
            underway.stop.store(true, Ordering::Release);
        }
        Box::pin(async move {
            // A mover that is gone moves nothing any more.
            let _ = ended.await;
        })
    }
}
