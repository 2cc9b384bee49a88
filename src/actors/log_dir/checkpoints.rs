//! Passes the offsets of a directory's open logs to its [`ReplicaStore`], and flushes that.
//!
//! The store is flushed periodically, after a truncation or a deletion of records, and at the end of a
//! clean shutdown. Invariants: only disk threads lock the store, and they do so before they lock the
//! registry. A write contains the offsets and topic ids of one moment.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::{Arc, MutexGuard};

use super::open_logs::OpenLogs;
use crate::log::device::lock;
use milena_storage::StorageError;
use milena_storage::replica_state::{ReplicaState, ReplicaStore};
use milena_wire::model::{Offset, TopicId, TopicPartition};

/// The requests that the next write must cover. Those that arrive during a write share the next one.
#[derive(Default)]
pub(super) struct Requests {
    /// The number of writes that have taken their requests.
    taken: u64,
    /// Whether all offsets must be written, and not only `starts`.
    all: bool,
    /// The logs whose start offset must be written.
    starts: BTreeSet<TopicPartition>,
}

/// The reason for a request.
enum Purpose {
    /// Any start offset or recovery point may have changed.
    Bounds,
    /// Records of this log were deleted.
    Deletion(TopicPartition),
}

impl OpenLogs {
    /// Writes the checkpoints that changed, or all of them if `force` is set. Blocks.
    ///
    /// # Errors
    /// If a file cannot be written. Stale checkpoints are safe, but make recovery slower.
    pub fn write_checkpoints(&self, force: bool) -> Result<(), StorageError> {
        let mut store = self.lock_store();
        if force {
            store.rewrite_checkpoints();
        }
        self.write_all(&mut store)
    }

    /// Makes earlier changes of log start offsets and lowered recovery points durable.
    ///
    /// # Errors
    /// As [`OpenLogs::write_checkpoints`].
    pub async fn checkpoint_bounds(self: &Arc<Self>) -> Result<(), StorageError> {
        self.request(Purpose::Bounds).await
    }

    /// Makes the log start offset of a partition durable, at a cost that does not depend on the
    /// number of logs.
    ///
    /// # Errors
    /// As [`OpenLogs::write_checkpoints`].
    pub(crate) async fn checkpoint_log_start(
        self: &Arc<Self>,
        name: &TopicPartition,
    ) -> Result<(), StorageError> {
        self.request(Purpose::Deletion(name.clone())).await
    }

    /// Waits for a write that has begun after this call. The store keeps the changes of a write that
    /// has failed, so any later one covers them too.
    async fn request(self: &Arc<Self>, purpose: Purpose) -> Result<(), StorageError> {
        let is_deletion = matches!(purpose, Purpose::Deletion(_));
        let earlier = {
            let requests = &mut self.registry().requests;
            match purpose {
                Purpose::Bounds => requests.all = true,
                Purpose::Deletion(name) => requests.starts.extend([name]),
            }
            requests.taken
        };
        let mut completed = self.completed_writes.lock().await;
        if *completed <= earlier {
            let logs = Arc::clone(self);
            let write = move || logs.write_requested(is_deletion);
            *completed = self.device().run(write).await?;
        }
        Ok(())
    }

    /// Performs the write that the requests wait for, and returns its number. Blocks.
    fn write_requested(&self, is_deletion: bool) -> Result<u64, StorageError> {
        let mut store = lock(&self.store);
        let (number, all, starts) = {
            let requests = &mut self.registry().requests;
            requests.taken += 1;
            (
                requests.taken,
                take(&mut requests.all),
                take(&mut requests.starts),
            )
        };
        let mut write = || {
            if all || !self.write_starts(&mut store, &starts)? {
                self.apply_removals(&mut store);
                self.write_all(&mut store)?;
            }
            Ok(())
        };
        // The reserve is for deletions, which must be able to free a full disk.
        if is_deletion || !starts.is_empty() {
            self.device().space().with_reserve(write)?;
        } else {
            write()?;
        }
        Ok(number)
    }

    fn write_all(&self, store: &mut ReplicaStore) -> Result<(), StorageError> {
        {
            let registry = self.registry();
            store.update(registry.open.iter().map(|(name, log)| log.state(name)));
        }
        self.refuse_if_offline()?;
        store.flush()?;
        self.device().note_checkpoint();
        Ok(())
    }

    /// Returns `false` if all checkpoints must be written instead.
    fn write_starts(
        &self,
        store: &mut ReplicaStore,
        names: &BTreeSet<TopicPartition>,
    ) -> Result<bool, StorageError> {
        let states: Vec<ReplicaState<'_>> = {
            let registry = self.registry();
            // A log that has moved away is in the checkpoints of its new directory.
            let state = |name| Some(registry.open.get(name)?.state(name));
            names.iter().filter_map(state).collect()
        };
        self.refuse_if_offline()?;
        store.flush_starts(&states)
    }

    /// Checkpoints a log that is about to move here, so that its log start offset survives a crash
    /// right after the move. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`].
    pub(crate) fn expect_log(&self, log: ReplicaState<'_>) -> Result<(), StorageError> {
        let mut store = self.lock_store();
        store.update([log]);
        self.write_all(&mut store)
    }

    /// Keeps the offsets of an earlier log of this name from being applied to a new one, even after a
    /// crash. Blocks.
    ///
    /// # Errors
    /// As [`ReplicaStore::flush_before_creating`].
    pub(super) fn prepare_new_log(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), StorageError> {
        let mut store = self.lock_store();
        if !store.remove(name) {
            return Ok(());
        }
        self.refuse_if_offline()?;
        store.flush_before_creating(name, topic_id)
    }

    /// Durably drops the offsets that lie beyond the `end` of a recovered log. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_checkpoints`]. The log must then stay closed.
    pub(super) fn limit_checkpoints(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
        end: Offset,
    ) -> Result<(), StorageError> {
        let mut store = self.lock_store();
        store.limit_to(name, topic_id, end);
        self.write_all(&mut store)
    }

    /// Locks the store, and applies the removals that have waited for it.
    fn lock_store(&self) -> MutexGuard<'_, ReplicaStore> {
        let mut store = lock(&self.store);
        self.apply_removals(&mut store);
        store
    }

    fn apply_removals(&self, store: &mut ReplicaStore) {
        let removed = take(&mut self.registry().removed);
        for name in &removed {
            store.remove(name);
        }
    }

    /// Fails if the directory is offline or gone, so that nothing is written to whatever has replaced
    /// it. Call it after reading the registry, which has no logs once the directory is offline.
    fn refuse_if_offline(&self) -> Result<(), StorageError> {
        if self.device().fail_if_gone() {
            Err(self.device().poisoned())
        } else {
            Ok(())
        }
    }
}

/// Writes a directory's checkpoints on one of its disk threads.
///
/// # Errors
/// As [`OpenLogs::write_checkpoints`].
pub async fn write_checkpoints(logs: Arc<OpenLogs>, force: bool) -> Result<(), StorageError> {
    let device = Arc::clone(logs.device());
    device.run(move || logs.write_checkpoints(force)).await
}

#[cfg(test)]
mod tests;
