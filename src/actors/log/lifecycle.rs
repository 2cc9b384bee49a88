//! Closing and deletion of a log, and the removal of deleted files.
//!
//! Requested by the log directory actor and the partition host. Blocking work runs on the
//! directory's disk threads. Invariant: files are renamed immediately and unlinked only after
//! `file.delete.delay.ms`, so that reads in progress can finish, or else when the disk is full.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::device::Device;
use super::{LogActor, publish_gauges};
use milena_storage::disk::Disk;
use milena_storage::log_dir::retained::CopyState;
use milena_storage::log_dir::{
    DirectoryRole, PartitionDirectory, remove_renamed, rename_partition, retire_partition,
};
use milena_storage::{ClosedLog, DeletedFiles, Log, StorageError};
use milena_wire::model::Uuid;

const REMOVAL_BACKOFF: Duration = Duration::from_secs(2);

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

/// Closes the log of a deleted topic, and stores `state` in its directory, which the caller renames.
#[derive(Message)]
#[rtype(result = "Result<(), StorageError>")]
pub(crate) struct Retain {
    pub(crate) state: CopyState,
    /// As in [`Close`].
    pub(crate) flush: bool,
}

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
pub(crate) struct Stop;

impl LogActor {
    pub(crate) fn file_delete_delay(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.config.file_delete_delay_ms).unwrap_or(0))
    }
}

pub(super) async fn unlink_later(deleted: Vec<DeletedFiles>, device: Arc<Device>, delay: Duration) {
    device.wait_for_need(true, delay).await;
    for files in deleted {
        // A new segment can have the live name by now, but recovery ignores this one.
        let is_renamed = |path: &PathBuf| path.extension().is_some_and(|end| end == "deleted");
        assert!(files.paths.iter().all(is_renamed), "{files:?} are live");
        remove(&device, Arc::new(move |disk| files.unlink(disk))).await;
    }
}

type Removal = Arc<dyn Fn(&dyn Disk) -> Result<(), StorageError> + Send + Sync>;

/// Retries a removal that lacks space or file descriptors. The next start repeats any other.
async fn remove(device: &Device, removal: Removal) {
    loop {
        let disk = Arc::clone(device.disk());
        let removal = Arc::clone(&removal);
        match device.threads().run(move || removal(&*disk)).await {
            Ok(Err(error)) if error.is_passing() => tokio::time::sleep(REMOVAL_BACKOFF).await,
            Ok(Err(error)) => {
                return log::warn!(
                    "could not remove deleted files, which stay until the next start: {error}"
                );
            }
            _ => return,
        }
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

impl Handler<Retain> for LogActor {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(
        &mut self,
        Retain { mut state, flush }: Retain,
        ctx: &mut Context<Self>,
    ) -> Self::Result {
        self.retired = true;
        let (reply, stored) = oneshot::channel();
        let disk = Arc::clone(self.device.disk());
        let gauges = Arc::clone(&self.gauges);
        let retain = move |log: &mut Log| {
            match state.close(log, flush) {
                Ok(()) => {
                    let start = &mut state.contents.start_offset;
                    *start = gauges.gaps().confirmed_start(*start);
                }
                Err(error) => {
                    let path = log.directory().display();
                    log::warn!("the copy of the deleted partition {path} is incomplete: {error}");
                    state.is_complete = false;
                }
            }
            let _ = reply.send(state.store(&*disk, log.directory(), flush));
        };
        self.on_disk_thread(retain, ctx);
        let device = Arc::clone(&self.device);
        Box::pin(async move { stored.await.unwrap_or_else(|_| Err(device.poisoned())) })
    }
}

impl Handler<Delete> for LogActor {
    type Result = ResponseFuture<Result<(), StorageError>>;

    fn handle(&mut self, Delete(unique, role): Delete, ctx: &mut Context<Self>) -> Self::Result {
        // The metadata has deleted the topic, or has moved this replica to brokers that are in sync.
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
    device.wait_for_need(true, delay).await;
    remove(&device, Arc::new(move |disk| remove_renamed(disk, &path))).await;
}

/// Renames a log's directory for deletion or as a stray. Returns its new path, or `None` if it no
/// longer exists.
pub(crate) fn rename_away(
    log: &mut Log,
    disk: &dyn Disk,
    role: DirectoryRole,
    unique: Uuid,
) -> Result<Option<PathBuf>, StorageError> {
    log.retire();
    // The journal is never replayed into a stray directory.
    if role == DirectoryRole::Stray
        && let Err(error) = log.leave_journal()
    {
        log::warn!("could not flush a log before it was set aside: {error}");
    }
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
    if role == DirectoryRole::Deleted {
        return retire_partition(disk, parent, &partition, unique);
    }
    let renamed = rename_partition(disk, parent, name, &partition, role, unique)?;
    Ok(Some(parent.join(renamed)))
}

impl Handler<Stop> for LogActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
