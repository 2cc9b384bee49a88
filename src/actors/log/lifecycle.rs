//! Retention, closing and deletion of a log.
//!
//! Requested by the log directory actor and the partition host. Blocking work runs on the
//! directory's disk threads. Invariant: files are renamed immediately and unlinked only after
//! `file.delete.delay.ms`, so that reads in progress can finish.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::device::Device;
use super::messages::FromLog;
use super::{LogActor, publish_gauges};
use milena_replication::Role;
use milena_storage::disk::Disk;
use milena_storage::log_dir::{DirectoryRole, PartitionDirectory, rename_partition};
use milena_storage::{ClosedLog, DeletedFiles, Log, StorageError};
use milena_wire::model::{Offset, Uuid};

/// The maximum segments that one disk job deletes. Each needs a flush, and appends wait for the job.
const SEGMENTS_PER_JOB_MAX: usize = 16;

/// Deletes expired segments, expires idle producers and closes idle files. Replies when done.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ApplyRetention {
    /// Records at or above it are not deleted.
    pub high_watermark: Offset,
}

/// Expires idle producers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ExpireProducers;

impl Handler<ExpireProducers> for LogActor {
    type Result = ();

    fn handle(&mut self, _: ExpireProducers, _: &mut Context<Self>) {
        let now = self.clock.wall();
        if !self.retired {
            self.with_log(move |log| log.expire_producers(now));
        }
    }
}

/// Closes the log for a clean shutdown, and returns the state that lets the next start skip
/// recovery. Nothing is written afterwards.
#[derive(Message)]
#[rtype(result = "Result<Option<ClosedLog>, StorageError>")]
pub struct Close {
    /// Whether to flush the log. If not, the caller must sync the whole device and update the
    /// recovery points.
    pub flush: bool,
}

/// Deletes the log: renames its directory immediately, using this id, and removes it after a delay.
/// With [`DirectoryRole::Stray`] the directory is kept. The caller must sync the rename.
#[derive(Message)]
#[rtype(result = "Result<(), StorageError>")]
pub struct Delete(pub Uuid, pub DirectoryRole);

/// Stops the actor and leaves the files untouched, because the log directory has failed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Abandon;

impl Handler<Abandon> for LogActor {
    type Result = ();

    fn handle(&mut self, _: Abandon, ctx: &mut Context<Self>) {
        self.abandon(ctx);
    }
}

/// Stops the actor of a deleted log.
#[derive(Message)]
#[rtype(result = "()")]
struct Stop;

impl LogActor {
    pub(crate) fn file_delete_delay(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.config.file_delete_delay_ms).unwrap_or(0))
    }
}

impl Handler<ApplyRetention> for LogActor {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        ApplyRetention { high_watermark }: ApplyRetention,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        if self.retired {
            return Box::pin(std::future::ready(()));
        }
        let now = self.clock.wall();
        let idle = !std::mem::replace(&mut self.written_to, false);
        let gauges = Arc::clone(&self.gauges);
        let (reply, deleted) = oneshot::channel();
        let device = Arc::clone(&self.device);
        let hanging = Arc::clone(&self.hanging);
        let leads = self.leadership.is_some_and(|it| it.role == Role::Leader);
        let idle_ms = leads.then_some(self.config.hanging_transaction_ms);
        let local_retention = self.local_retention.clone();
        self.on_disk_thread(
            move |log| {
                gauges.set_hanging_transaction(hanging.check(log, idle_ms, now));
                log.advance_high_watermark(high_watermark);
                log.expire_producers(now);
                let job_end = log.end_of_oldest(SEGMENTS_PER_JOB_MAX);
                let limit = job_end.map_or(high_watermark, |end| end.min(high_watermark));
                let deleted = match local_retention {
                    Some(retention) => retention.apply(log, now, limit),
                    // DeleteRecords must still free space.
                    None if device.hold().is_held() => {
                        log.delete_retained(now, limit.min(log.log_start_offset()))
                    }
                    None => log.delete_retained(now, limit),
                };
                let deleted = deleted.unwrap_or_else(|error| {
                    log::warn!("retention failed and will be retried: {error}");
                    device.fail_if_device(&error);
                    Vec::new()
                });
                log_deleted_segments(log, &deleted);
                if let Err(error) = log.rebuild_indexes() {
                    log::warn!("could not rebuild corrupt indexes: {error}");
                }
                if idle && let Err(error) = log.close_idle() {
                    log::warn!("could not close the files of an idle log: {error}");
                }
                publish_gauges(log, &gauges);
                // If the actor has stopped, the next start removes the files.
                let _ = reply.send(deleted);
            },
            ctx,
        );
        let delay = self.file_delete_delay();
        let device = Arc::clone(&self.device);
        let partition = self.partition.clone();
        let actor = ctx.address();
        let gauges = Arc::clone(&self.gauges);
        Box::pin(async move {
            let deleted = deleted.await.unwrap_or_default();
            let may_have_more = deleted.len() >= SEGMENTS_PER_JOB_MAX;
            if !deleted.is_empty() {
                if let Some(partition) = partition {
                    partition.do_send(FromLog::SegmentsDeleted);
                }
                device
                    .metrics()
                    .segments_deleted
                    .inc_by(deleted.len() as u64);
                milena_net::spawn(unlink_later(deleted, device, delay));
            }
            if may_have_more {
                // The log may have been truncated in the meantime.
                let high_watermark = high_watermark.min(gauges.high_watermark());
                // A log whose actor has stopped needs no retention.
                let _ = actor.send(ApplyRetention { high_watermark }).await;
            }
        })
    }
}

/// Logs one line for all segments that a retention run deleted from a log.
fn log_deleted_segments(log: &Log, deleted: &[DeletedFiles]) {
    let (Some(first), Some(last)) = (deleted.first(), deleted.last()) else {
        return;
    };
    let mut reasons: Vec<&str> = Vec::new();
    for reason in deleted.iter().map(|deleted| deleted.reason.as_str()) {
        if reasons.last() != Some(&reason) {
            reasons.push(reason);
        }
    }
    log::info!(
        "{}: deleted {} segments of {} bytes, from {} to {}, because of {}; the local log starts at {}",
        log.directory().display(),
        deleted.len(),
        deleted.iter().map(|deleted| deleted.size).sum::<u64>(),
        first.base_offset,
        last.base_offset,
        reasons.join(" and "),
        log.log_start_offset()
    );
}

pub(super) async fn unlink_later(deleted: Vec<DeletedFiles>, device: Arc<Device>, delay: Duration) {
    tokio::time::sleep(delay).await;
    for files in deleted {
        let disk = Arc::clone(device.disk());
        let unlink = move || {
            if let Err(error) = files.unlink(disk.as_ref()) {
                log::warn!(
                    "could not remove a deleted segment, which stays until the next start: {error}"
                );
            }
        };
        // If the threads have stopped, the next start removes the files.
        let _ = device.threads().run(unlink).await;
    }
}

impl Handler<Close> for LogActor {
    type Result = ResponseFuture<Result<Option<ClosedLog>, StorageError>>;

    fn handle(&mut self, Close { flush }: Close, ctx: &mut Context<Self>) -> Self::Result {
        self.retired = true;
        let (reply, closed) = oneshot::channel();
        let gauges = Arc::clone(&self.gauges);
        let close = move |log: &mut Log| {
            let closed = if flush {
                log.close()
            } else {
                log.close_unflushed()
            };
            publish_gauges(log, &gauges);
            let _ = reply.send(closed.and_then(|()| log.closed()));
        };
        if self.closes_at_once() {
            self.with_log(close);
        } else {
            self.on_disk_thread(close, ctx);
        }
        let device = Arc::clone(&self.device);
        Box::pin(async move {
            // If the job panicked, the log was not closed.
            let closed = closed.await.unwrap_or_else(|_| {
                let path = device.path().clone();
                Err(StorageError::Poisoned { path })
            });
            if closed.is_err() {
                device.mark_unclean();
            }
            closed
        })
    }
}

impl Handler<Delete> for LogActor {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(&mut self, Delete(unique, role): Delete, ctx: &mut Context<Self>) -> Self::Result {
        self.retired = true;
        let (reply, renamed) = oneshot::channel();
        let disk = Arc::clone(self.device.disk());
        let rename = move |log: &mut Log| {
            let _ = reply.send(rename_away(log, disk.as_ref(), role, unique));
        };
        self.on_disk_thread(rename, ctx);
        let delay = self.file_delete_delay();
        let device = Arc::clone(&self.device);
        let actor = ctx.address();
        Box::pin(async move {
            let gone = Err(StorageError::Poisoned {
                path: device.path().clone(),
            });
            let renamed = renamed.await.unwrap_or(gone);
            actor.do_send(Stop);
            match renamed? {
                Some(path) if role == DirectoryRole::Stray => log::warn!(
                    "kept {} as a stray directory: its replica was reassigned during a change of leaders, and an unclean election may have left the new replicas without its records",
                    path.display()
                ),
                Some(path) => {
                    milena_net::spawn(remove_later(path, device, delay));
                }
                None => {}
            }
            Ok(())
        })
    }
}

pub(crate) async fn remove_later(path: PathBuf, device: Arc<Device>, delay: Duration) {
    tokio::time::sleep(delay).await;
    let disk = Arc::clone(device.disk());
    let remove = move || {
        if let Err(error) = disk.remove_dir_all(&path) {
            log::warn!("could not remove the directory of a deleted partition: {error}");
        }
    };
    // If the threads have stopped, the next start removes the directory.
    let _ = device.threads().run(remove).await;
}

/// Renames a log's directory for deletion or as a stray. Returns its new path, or `None` if it was
/// never created.
pub(crate) fn rename_away(
    log: &mut Log,
    disk: &dyn Disk,
    role: DirectoryRole,
    unique: Uuid,
) -> Result<Option<PathBuf>, StorageError> {
    if let Err(error) = log.close_idle() {
        // The log is being deleted, so the error does not matter.
        log::debug!("closing a deleted log: {error}");
    }
    let parent = log.directory().parent();
    let name = log.directory().file_name();
    let name = name.and_then(|name| name.to_str()).unwrap_or_default();
    let parsed = PartitionDirectory::parse(name);
    let (Some(parent), Some(partition)) = (parent, parsed) else {
        return Ok(None);
    };
    if !disk.exists(log.directory()).unwrap_or(true) {
        return Ok(None);
    }
    let partition = partition.partition;
    let renamed = rename_partition(disk, parent, name, &partition, role, unique)?;
    Ok(Some(parent.join(renamed)))
}

impl Handler<Stop> for LogActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
