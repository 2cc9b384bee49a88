//! Closes and flushes the logs of a partition host during a clean shutdown.
//!
//! Normally each log flushes its own files. If many logs in a directory are dirty, the whole file
//! system is synced once instead, which takes one pass over the disk rather than several waits per
//! log. Invariant: a recovery point advances only after the records below it are on the device.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::opener::HostedPartition;
use crate::log_dir::LogDir;
use milena_storage::StorageError;
use milena_storage::journal::FLUSHED_TOGETHER_MIN;
use milena_wire::model::{DirectoryId, TopicPartition};

/// The logs of one directory that are flushed together.
struct SharedFlush {
    dir: Arc<LogDir>,
    closed: Vec<TopicPartition>,
}

/// Closes all logs and returns the first error. A log that fails marks its directory as unclean.
pub(super) async fn close_all(partitions: Vec<HostedPartition>) -> Result<(), StorageError> {
    let mut shared: BTreeMap<DirectoryId, Option<SharedFlush>> = BTreeMap::new();
    let mut closings = Vec::with_capacity(partitions.len());
    for hosted in partitions {
        let dir = hosted.dir();
        let shared = shared.entry(dir.device.id()).or_insert_with(|| {
            let many =
                dir.logs.unflushed_logs() >= FLUSHED_TOGETHER_MIN && dir.device.can_flush_whole();
            many.then(|| SharedFlush {
                dir: Arc::clone(&dir),
                closed: Vec::new(),
            })
        });
        closings.push((dir.device.id(), hosted.close(shared.is_none())));
    }
    let mut first_error = Ok(());
    for (dir, closing) in closings {
        match closing.await {
            Ok(Some(name)) => {
                if let Some(Some(shared)) = shared.get_mut(&dir) {
                    shared.closed.push(name);
                }
            }
            Ok(None) => {}
            Err(error) => first_error = first_error.and(Err(error)),
        }
    }
    for shared in shared.into_values().flatten() {
        first_error = first_error.and(shared.flush().await);
    }
    first_error
}

impl SharedFlush {
    async fn flush(self) -> Result<(), StorageError> {
        let device = Arc::clone(&self.dir.device);
        let flushed = self.dir.device.run(move || device.flush_whole()).await;
        match &flushed {
            Ok(()) => self.dir.logs.note_flushed(&self.closed),
            Err(_) => self.dir.device.mark_unclean(),
        }
        flushed
    }
}
