//! Runs one move of a log between directories.
//!
//! Each chunk is read on the source's disk threads and written on the destination's, so a slow disk
//! blocks no other. The throttle applies between chunks. When the copy has caught up, the move
//! reports the new directory to the controller and the log actor switches to the copy.
//!
//! Invariants: the source log is only read; the copy is kept for as long as the metadata may place
//! the replica in the destination.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::Semaphore;

use super::switch::{DescribeCopy, NotSwitched, Switch};
use crate::log::LogActor;
use crate::log::free_space::Writer;
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::reporter::Assign;
use crate::runtime::byte_throttle::ByteThrottle;
use crate::runtime::clock::Clock;
use milena_replication::PartitionKey;
use milena_storage::log_dir::{DirectoryRole, remove_renamed, suffixed_directory_name};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_storage::{Chunk, CopyError, Log, LogReader, StorageError};
use milena_wire::model::{TopicId, TopicPartition, Uuid};

/// The unflushed bytes at which the copy is flushed.
const UNFLUSHED_BYTES_MAX: u64 = 16 << 20;
/// The backoff when the destination disk is full.
const FULL_BACKOFF: Duration = Duration::from_secs(5);

const GAP_CHECK_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout after which a directory assignment is sent again.
const ASSIGN_RETRY: Duration = Duration::from_secs(1);

/// The dependencies that all moves share.
pub(super) struct MoveContext {
    pub(super) dirs: Arc<LogDirs>,
    pub(super) clock: Clock,
    pub(super) random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    pub(super) throttle: ByteThrottle,
    pub(super) threads: Semaphore,
    pub(super) assign: Recipient<Assign>,
}

impl MoveContext {
    /// Waits until the controller has assigned the replica to `dir`. Returns `false` if `is_over`
    /// ends the wait or the reporter has stopped.
    async fn assign_directory(
        &self,
        key: PartitionKey,
        dir: &LogDir,
        is_over: impl Fn() -> bool,
    ) -> bool {
        let directory = dir.device.id();
        loop {
            let reply = self.assign.send(Assign { key, directory });
            match tokio::time::timeout(ASSIGN_RETRY, reply).await {
                Ok(reply) => return reply.is_ok(),
                // The controller may be unavailable for a long time.
                Err(_) if is_over() => return false,
                Err(_) => {}
            }
        }
    }
}

/// The inputs of one move.
pub(super) struct Move {
    pub(super) context: Rc<MoveContext>,
    pub(super) name: TopicPartition,
    pub(super) key: PartitionKey,
    pub(super) from: Arc<LogDir>,
    pub(super) to: Arc<LogDir>,
    pub(super) log: Addr<LogActor>,
    pub(super) unique: Uuid,
    /// An unfinished copy from the previous run.
    pub(super) left: Option<PathBuf>,
    /// Set when the move is cancelled or the partition is deleted.
    pub(super) stop: Arc<AtomicBool>,
    /// Set when the broker stops.
    pub(super) ended: Arc<AtomicBool>,
}

/// The outcome of a move.
pub(super) enum MoveOutcome {
    /// The log is in the destination directory.
    Completed,
    /// The move was cancelled.
    Stopped,
    Failed(String),
}

impl From<CopyError> for MoveOutcome {
    fn from(error: CopyError) -> MoveOutcome {
        MoveOutcome::Failed(error.to_string())
    }
}

/// Runs a move, and cleans up if it does not complete.
pub(super) async fn run(task: Move) -> MoveOutcome {
    let unique = suffixed_directory_name(&task.name, DirectoryRole::Future, task.unique);
    let path = task.to.device.path().join(unique);
    log::info!(
        "{} moves from {} to {}",
        task.name,
        task.from.device.path().display(),
        task.to.device.path().display()
    );
    if let Some(left) = &task.left {
        if !task.revert_assignment().await {
            return MoveOutcome::Stopped;
        }
        task.remove(left.clone()).await;
    }
    let mut assigned = false;
    let outcome = task.copy(path.clone(), &mut assigned).await;
    if matches!(outcome, MoveOutcome::Completed) {
        return outcome;
    }
    task.to.logs.end_future(&task.name);
    // If the source directory has failed, the copy may be all that is left of the log.
    let is_kept = assigned && task.from.device.is_offline();
    let is_wanted = is_kept || task.context.dirs.open_log(&task.name).is_some();
    if assigned && is_wanted && !task.revert_assignment().await {
        return outcome;
    }
    if !is_kept && !task.ended.load(Ordering::Acquire) {
        task.remove(path).await;
    }
    outcome
}

/// Removes an unfinished copy in the background.
pub(super) fn remove_unwatched(dir: &LogDir, path: PathBuf) {
    let disk = Arc::clone(dir.device.disk());
    dir.device.threads().run_unwatched(move || {
        if let Err(error) = remove_renamed(&*disk, &path) {
            log::warn!("could not remove the unfinished copy of a moved log: {error}");
        }
    });
}

/// Removes an unfinished copy in the background, if its topic is among the `deleted` ones.
pub(super) fn remove_if_deleted(dir: &Arc<LogDir>, path: PathBuf, deleted: Arc<BTreeSet<TopicId>>) {
    let target = Arc::clone(dir);
    dir.device.threads().run_unwatched(move || {
        match read_partition_metadata(target.device.disk().as_ref(), &path) {
            Ok(Some(id)) if deleted.contains(&id) => remove_unwatched(&target, path),
            _ => log::warn!(
                "ignoring {}, which belongs to no partition of this broker",
                path.display()
            ),
        }
    });
}

/// The reason why a move ends early.
enum Halt {
    Stopped,
    Failed(CopyError),
    Ended(&'static str),
}

impl From<Halt> for MoveOutcome {
    fn from(halt: Halt) -> MoveOutcome {
        match halt {
            Halt::Stopped => MoveOutcome::Stopped,
            Halt::Failed(error) => error.into(),
            Halt::Ended(why) => MoveOutcome::Failed(why.to_owned()),
        }
    }
}

impl From<CopyError> for Halt {
    fn from(error: CopyError) -> Halt {
        Halt::Failed(error)
    }
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Halt {
        Halt::Failed(error.into())
    }
}

const THREADS_ENDED: Halt = Halt::Ended("the disk threads of a log directory have stopped");
const CONTROLLER_GONE: Halt =
    Halt::Ended("the new directory could not be reported to the controller");

impl Move {
    async fn copy(&self, path: PathBuf, assigned: &mut bool) -> MoveOutcome {
        match self.try_copy(path, assigned).await {
            Ok(()) => MoveOutcome::Completed,
            Err(halt) => halt.into(),
        }
    }

    async fn try_copy(&self, path: PathBuf, assigned: &mut bool) -> Result<(), Halt> {
        self.await_gap_check().await?;
        let gone = Halt::Ended("the partition is gone");
        let described = self.log.send(DescribeCopy).await.ok().flatten();
        let (blueprint, reader, _not_cleaned) = described.ok_or(gone)?;
        let source = reader.clone();
        let start = self.on_source(move || source.copy_start()).await??;
        let now = self.context.clock.wall();
        let begun = self.on_target(move || blueprint.begin(path, start, now));
        let mut copy = Box::new(begun.await??);
        self.to.logs.begin_future(self.name.clone(), copy.reader());
        let mut flushed = false;
        loop {
            self.check_running()?;
            let (next, caught_up) = self.copy_chunk(copy, &reader).await?;
            copy = next;
            if !caught_up {
                continue;
            }
            if !*assigned {
                copy = self.flush(copy).await?;
                *assigned = true;
                self.announce().await?;
                continue;
            }
            if !flushed {
                // Flush now, so that the switch, which blocks appends, has little left to flush.
                flushed = true;
                copy = self.flush(copy).await?;
                continue;
            }
            match self.switch(copy).await? {
                None => return Ok(()),
                Some(behind) => (copy, flushed) = (behind, false),
            }
        }
    }

    /// Waits while the log may have lost segments, because a copy would hide that loss.
    async fn await_gap_check(&self) -> Result<(), Halt> {
        let log = self.from.logs.open_log(&self.name);
        while log.as_ref().is_some_and(|it| it.gauges.gaps().is_pending()) {
            self.check_running()?;
            tokio::time::sleep(GAP_CHECK_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Copies the next chunk once the throttle allows it. Also returns whether the copy has reached
    /// the log end as of that read.
    async fn copy_chunk(
        &self,
        mut copy: Box<Log>,
        reader: &LogReader,
    ) -> Result<(Box<Log>, bool), Halt> {
        while let Some(wait) = self.context.throttle.wait() {
            tokio::time::sleep(wait).await;
            self.check_running()?;
        }
        let permit = self.context.threads.acquire().await;
        let _permit = permit.map_err(|_| Halt::Stopped)?;
        let from = copy.log_end_offset();
        let size = self.context.throttle.chunk_size();
        let source = reader.clone();
        let read = self.on_source(move || {
            let chunk = source.chunk(from, size);
            (chunk, source.log_end_offset())
        });
        let (chunk, end) = read.await?;
        let now = self.context.clock.wall();
        let chunk = match chunk {
            Err(CopyError::Overtaken { .. }) => {
                let source = reader.clone();
                let start = self.on_source(move || source.copy_start()).await??;
                let restarted = self.on_target(move || (copy.restart_copy(start, now), copy));
                let (restarted, copy) = restarted.await?;
                restarted?;
                return Ok((copy, false));
            }
            chunk => chunk?,
        };
        let bytes = chunk.bytes.len();
        self.context.throttle.record(bytes);
        let device = Arc::clone(&self.to.device);
        let written = self.on_target(move || {
            let admitted = device
                .space()
                .admit(|| Writer::Producer, bytes)
                .map_err(CopyError::from);
            let written = admitted.and_then(|()| write(&mut copy, &chunk, now));
            (copy, written)
        });
        let (next, written) = written.await?;
        copy = next;
        match written {
            Err(CopyError::Storage(error)) if error.is_passing() => {
                log::warn!(
                    "the move of {} is paused and will be retried: {error}",
                    self.name
                );
                tokio::time::sleep(FULL_BACKOFF).await;
            }
            written => self.check_device(written)?,
        }
        let caught_up = copy.log_end_offset() >= end || bytes == 0;
        Ok((copy, caught_up))
    }

    /// Fails the destination directory if `result` is a device error.
    fn check_device(&self, result: Result<(), CopyError>) -> Result<(), Halt> {
        if let Err(CopyError::Storage(error)) = &result
            && error.is_of_device()
        {
            self.to.device.fail(error);
        }
        Ok(result?)
    }

    /// Has the log actor switch to the copy. Returns the copy if it has fallen too far behind.
    async fn switch(&self, copy: Box<Log>) -> Result<Option<Box<Log>>, Halt> {
        self.check_running()?;
        let switch = Switch {
            copy,
            name: self.name.clone(),
            from: Arc::clone(&self.from),
            to: Arc::clone(&self.to),
            dirs: Arc::clone(&self.context.dirs),
            unique: Uuid::from_random((self.context.random)()),
        };
        match self.log.send(switch).await {
            Ok(Ok(())) => Ok(None),
            Ok(Err(NotSwitched::Behind(copy))) => Ok(Some(copy)),
            Ok(Err(NotSwitched::Failed(error))) => {
                self.check_device(Err(error))?;
                Ok(None)
            }
            Ok(Err(NotSwitched::Gone)) | Err(_) => Err(Halt::Ended("the partition is gone")),
        }
    }

    async fn flush(&self, mut copy: Box<Log>) -> Result<Box<Log>, Halt> {
        let (done, copy) = self.on_target(move || (flush(&mut copy), copy)).await?;
        self.check_device(done).map(|()| copy)
    }

    /// Waits until the controller has recorded the destination. Both directories are synced first,
    /// so that a start that finds only the copy can detect that the log is missing.
    async fn announce(&self) -> Result<(), Halt> {
        for dir in [&self.from, &self.to] {
            let device = Arc::clone(&dir.device);
            let sync = move || device.disk().sync_dir(device.path());
            dir.device.run(sync).await?;
        }
        let is_over = || self.check_running().is_err();
        if self
            .context
            .assign_directory(self.key, &self.to, is_over)
            .await
        {
            Ok(())
        } else {
            self.check_running().and(Err(CONTROLLER_GONE))
        }
    }

    /// Waits until the controller has assigned the replica to the source again. Returns `false` if
    /// the broker stops first.
    async fn revert_assignment(&self) -> bool {
        let is_over = || self.ended.load(Ordering::Acquire);
        self.context
            .assign_directory(self.key, &self.from, is_over)
            .await
    }

    fn check_running(&self) -> Result<(), Halt> {
        if self.stop.load(Ordering::Acquire) || self.ended.load(Ordering::Acquire) {
            return Err(Halt::Stopped);
        }
        if self.from.device.is_offline() || self.to.device.is_offline() {
            return Err(Halt::Ended("a log directory has failed"));
        }
        if self
            .from
            .logs
            .open_log(&self.name)
            .is_some_and(|log| log.gauges.is_being_replaced())
        {
            return Err(Halt::Ended(
                "the replica is damaged, and is being copied from its leader",
            ));
        }
        Ok(())
    }

    async fn on_source<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Halt> {
        let done = self.from.device.threads().run(job).await;
        done.map_err(|_| THREADS_ENDED)
    }

    async fn on_target<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Halt> {
        let done = self.to.device.threads().run(job).await;
        done.map_err(|_| THREADS_ENDED)
    }

    /// Removes the copy.
    async fn remove(&self, path: PathBuf) {
        let disk = Arc::clone(self.to.device.disk());
        let removed = self.on_target(move || match disk.exists(&path) {
            Ok(true) => remove_renamed(&*disk, &path),
            exists => exists.map(|_| ()),
        });
        if let Ok(Err(error)) = removed.await {
            log::warn!("could not remove the unfinished copy of a moved log: {error}");
        }
    }
}

/// Appends a chunk to the copy, and flushes it if enough is dirty.
fn write(
    copy: &mut Log,
    chunk: &Chunk,
    now: milena_wire::model::Timestamp,
) -> Result<(), CopyError> {
    copy.append_chunk(chunk, now)?;
    if copy.unflushed_bytes() >= UNFLUSHED_BYTES_MAX {
        flush(copy)
    } else {
        Ok(())
    }
}

fn flush(copy: &mut Log) -> Result<(), CopyError> {
    if let Some(job) = copy.flush_job() {
        let flushed = job.run()?;
        copy.flushed(&flushed);
    }
    Ok(())
}
