//! The last step of a move between log directories: replaces the log with its copy.
//!
//! Requested when the copy has nearly caught up. Appends are queued during the switch and then go
//! to the copy. The steps are:
//!
//! 1. Copy the remaining records and flush the copy.
//! 2. Write the log's offsets into the destination's checkpoints.
//! 3. Rename the copy to the partition's directory name.
//! 4. Rename the old log for deletion.
//!
//! Invariant: the old log is authoritative and unchanged until step 3, and is never written after
//! it. If a crash leaves both, the one with the later end is therefore correct.

use std::sync::Arc;

use actix::prelude::*;
use tokio::sync::oneshot;

use crate::log::device::Device;
use crate::log::lifecycle::{remove_later, rename_away};
use crate::log::messages::FromLog;
use crate::log::{LogActor, Ownership, publish_gauges};
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::open_logs::OpenLog;
use crate::runtime::probe::{self, Point};
use milena_storage::log_dir::{DirectoryRole, current_directory_name};
use milena_storage::replica_state::{ReplicaOffsets, ReplicaState};
use milena_storage::{CleaningHold, CopyError, CopySettings, Log, LogReader, StorageError};
use milena_wire::model::{Offset, Timestamp, TopicId, TopicPartition, Uuid};

/// The maximum bytes to copy while appends are blocked.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Returns the inputs for copying the log. Compaction is paused while the hold exists, because it
/// could remove the tombstones of keys that are already in the copy.
#[derive(Message)]
#[rtype(result = "Option<(CopySettings, LogReader, CleaningHold)>")]
pub struct DescribeCopy;

/// Replaces the log with its copy.
#[derive(Message)]
#[rtype(result = "Result<(), NotSwitched>")]
pub struct Switch {
    pub copy: Box<Log>,
    pub name: TopicPartition,
    /// The source directory, which has the log.
    pub from: Arc<LogDir>,
    /// The destination directory, which has the copy.
    pub to: Arc<LogDir>,
    /// The placement of all partitions, which the switch updates.
    pub dirs: Arc<LogDirs>,
    /// Makes the name of the old directory unique.
    pub unique: Uuid,
}

/// The reason why a switch did not happen.
pub enum NotSwitched {
    /// The copy is too far behind, and is returned to the caller.
    Behind(Box<Log>),
    /// The copy cannot replace the log.
    Failed(CopyError),
    /// The log is closed, deleted, or has failed.
    Gone,
}

/// The reply channel of a [`Switch`].
type SwitchReply = oneshot::Sender<Result<(), NotSwitched>>;

/// The partition and the two directories of a move.
struct Route {
    name: TopicPartition,
    from: Arc<LogDir>,
    to: Arc<LogDir>,
    dirs: Arc<LogDirs>,
}

/// The inputs of the part of the switch that runs in the destination directory.
struct Finalizer {
    name: TopicPartition,
    to: Arc<LogDir>,
    high_watermark: Offset,
    now: Timestamp,
}

impl LogActor {
    /// Runs the switch. The actor must hold the log.
    fn switch(&mut self, switch: Switch, reply: SwitchReply, ctx: &mut Context<Self>) {
        if self.retired || self.gauges.has_failed() {
            let _ = reply.send(Err(NotSwitched::Gone));
            return self.resume(ctx);
        }
        let Ownership::Here(log) = std::mem::replace(&mut self.ownership, Ownership::DiskThread)
        else {
            return;
        };
        self.switching.in_progress = true;
        probe::reach(Point::DirectorySwitching);
        let Switch { copy, unique, .. } = switch;
        let route = Route {
            name: switch.name,
            from: switch.from,
            to: switch.to,
            dirs: switch.dirs,
        };
        let step = Finalizer {
            name: route.name.clone(),
            to: Arc::clone(&route.to),
            high_watermark: self.gauges.high_watermark(),
            now: self.clock.wall(),
        };
        let to = Arc::clone(&route.to.device);
        let from = Arc::clone(&route.from.device);
        let job = async move {
            let threads = to.threads().clone();
            let settled = threads.run(move || {
                let settled = step.finish(copy, &log);
                (log, settled)
            });
            let (log, settled) = settled.await?;
            let new = match settled {
                Ok(new) => new,
                Err(refused) => return Ok((log, Err(refused))),
            };
            // The copy is flushed and has the partition's name, so the old log can go.
            assert_eq!(new.log_end_offset(), log.log_end_offset());
            let threads = from.threads().clone();
            // If these threads have stopped, the next start resolves the leftover directory.
            let left = threads
                .run(move || retire_old_log(log, &from, unique))
                .await;
            Ok((new, Ok(left.ok().flatten())))
        };
        ctx.spawn(job.into_actor(self).map(move |done, actor, ctx| {
            let (log, outcome) = match done {
                Ok(done) => done,
                Err(failure) => return actor.handle_job_failure(failure, ctx),
            };
            actor.switching.in_progress = false;
            let result = match outcome {
                Err(refused) => {
                    actor.ownership = Ownership::Here(log);
                    Err(refused)
                }
                // The next start finds the log and its checkpoints in the destination.
                Ok(_) if actor.switching.abandoned => Err(NotSwitched::Gone),
                Ok(left) => {
                    actor.adopt_moved_log(log, &route, left, ctx);
                    Ok(())
                }
            };
            // A caller that has stopped waiting sees the result in `LogDirs`.
            let _ = reply.send(result);
            if actor.switching.abandoned {
                ctx.stop()
            } else {
                actor.resume(ctx)
            }
        }));
    }

    /// Adopts the log in the destination directory.
    fn adopt_moved_log(
        &mut self,
        mut log: Box<Log>,
        Route {
            name,
            from,
            to,
            dirs,
        }: &Route,
        left: Option<std::path::PathBuf>,
        ctx: &Context<Self>,
    ) {
        self.device = Arc::clone(&to.device);
        log.set_config(Arc::clone(&self.config));
        let reader = log.reader();
        let topic_id = topic_id_of(&log);
        publish_gauges(&log, &self.gauges);
        self.bytes_unflushed = 0;
        self.dirty = Default::default();
        self.ownership = Ownership::Here(log);
        let open_log = OpenLog {
            topic_id,
            reader: reader.clone(),
            gauges: Arc::clone(&self.gauges),
            actor: ctx.address(),
            config: Arc::clone(&self.config),
            cleaned: from.logs.cleaned(name, topic_id).unwrap_or(Offset::ZERO),
            intact_copy: from.logs.open_log(name).and_then(|log| log.intact_copy),
        };
        dirs.move_log(name, from, to, open_log);
        if let Some(partition) = &self.partition {
            let threads = to.device.threads().clone();
            partition.do_send(FromLog::Moved { reader, threads });
        }
        if let Some(path) = left {
            let from = Arc::clone(&from.device);
            milena_net::spawn(remove_later(path, from, self.file_delete_delay()));
        }
    }
}

impl Finalizer {
    /// Completes the copy and gives it the partition's directory name. Blocks; runs on the
    /// destination's disk threads.
    fn finish(&self, mut copy: Box<Log>, log: &Log) -> Result<Box<Log>, NotSwitched> {
        let failed = |error: CopyError| NotSwitched::Failed(error);
        let reader = log.reader();
        copy.follow_truncation(log, self.now).map_err(failed)?;
        let mut held = 0;
        while copy.log_end_offset() < log.log_end_offset() {
            if held >= HELD_BYTES_MAX {
                return Err(NotSwitched::Behind(copy));
            }
            let chunk = match reader.chunk(copy.log_end_offset(), HELD_BYTES_MAX) {
                Err(CopyError::Overtaken { .. }) => return Err(NotSwitched::Behind(copy)),
                chunk => chunk.map_err(failed)?,
            };
            if chunk.bytes.is_empty() {
                break;
            }
            held += chunk.bytes.len();
            copy.append_chunk(&chunk, self.now).map_err(failed)?;
        }
        copy.take_over(log).map_err(failed)?;
        self.rename(&copy, log).map_err(failed)
    }

    fn rename(&self, copy: &Log, log: &Log) -> Result<Box<Log>, CopyError> {
        let disk = self.to.device.disk().as_ref();
        let parent = self.to.device.path();
        let from = copy.directory();
        let into = parent.join(current_directory_name(&self.name));
        if disk.exists(&into)? {
            return Err(CopyError::Damaged(format!(
                "{} already exists; move it away",
                into.display()
            )));
        }
        let expected = self.to.logs.expect_log(ReplicaState {
            name: &self.name,
            topic_id: topic_id_of(log),
            end: log.log_end_offset(),
            offsets: ReplicaOffsets {
                recovery_point: log.log_end_offset(),
                log_start: log.log_start_offset(),
                high_watermark: self.high_watermark,
                cleaned: Offset::ZERO,
            },
        });
        let renamed = expected.and_then(|()| {
            disk.rename(from, &into)?;
            disk.sync_dir(parent)
        });
        let opened = match renamed {
            Ok(()) => log.hand_over_to(into.clone(), self.now),
            Err(error) => Err(error.into()),
        };
        match opened {
            Ok(mut new) => {
                new.bound_open_files(Arc::clone(self.to.device.open_files()));
                new.bound_producers(self.to.device.producer_memory());
                new.watch_damage(Arc::clone(self.to.logs.suspects()) as Arc<_>);
                log.refer_to(&new);
                Ok(Box::new(new))
            }
            Err(error) => {
                self.to.logs.remove(&self.name);
                if let Err(worse) = disk.rename(&into, from)
                    && !worse.is_not_found()
                {
                    // The next start sees a duplicate, and this one will be the shorter.
                    log::error!(
                        "could not rename {} back after a failed move: {worse}",
                        into.display()
                    );
                }
                Err(error)
            }
        }
    }
}

fn topic_id_of(log: &Log) -> TopicId {
    log.topic_id()
        .expect("the loader opens each log with its topic id")
}

/// Renames the old log's directory for deletion and returns its new path. Blocks; runs on the
/// source's disk threads.
fn retire_old_log(mut log: Box<Log>, from: &Device, unique: Uuid) -> Option<std::path::PathBuf> {
    let disk = from.disk().as_ref();
    let renamed = rename_away(&mut log, disk, DirectoryRole::Deleted, unique).and_then(|path| {
        disk.sync_dir(from.path())?;
        Ok(path)
    });
    match renamed {
        Ok(path) => path,
        Err(error) => {
            // The next start sees a duplicate, and this one will be the shorter.
            report_rename_failure(&log, &error, from);
            None
        }
    }
}

fn report_rename_failure(log: &Log, error: &StorageError, from: &Device) {
    log::error!(
        "could not rename {} for deletion after its log was moved: {error}",
        log.directory().display()
    );
    if !error.is_passing() {
        from.fail(error);
    }
}

impl Handler<DescribeCopy> for LogActor {
    type Result = ResponseFuture<Option<(CopySettings, LogReader, CleaningHold)>>;

    fn handle(&mut self, _: DescribeCopy, _: &mut Context<Self>) -> Self::Result {
        let (reply, described) = oneshot::channel();
        self.with_log(move |log| {
            let hold = log.hold_cleaning();
            let _ = reply.send((log.blueprint(), log.reader(), hold));
        });
        Box::pin(async move { described.await.ok() })
    }
}

impl Handler<Switch> for LogActor {
    type Result = ResponseFuture<Result<(), NotSwitched>>;

    fn handle(&mut self, switch: Switch, ctx: &mut Context<Self>) -> Self::Result {
        let (reply, switched) = oneshot::channel();
        // This replaces an earlier pending switch, whose caller gets `Gone`.
        let begin = move |actor: &mut LogActor, ctx: &mut Context<LogActor>| {
            actor.switch(switch, reply, ctx);
        };
        self.switching.wanted = Some(Box::new(begin));
        self.begin_switch(ctx);
        Box::pin(async move { switched.await.unwrap_or(Err(NotSwitched::Gone)) })
    }
}
