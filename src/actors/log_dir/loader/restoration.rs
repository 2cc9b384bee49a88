//! Brings back the copy of a replica whose topic has been restored, before its log is opened.
//!
//! Runs on a disk thread. Invariant: the verdict on a copy survives a restart. A log that is not
//! intact says so in its `milena-retained`, or has no directory.

use std::path::Path;

use super::LogLoader;
use crate::runtime::probe::{self, Point};
use milena_storage::log_dir::retained::{self, CopyState};
use milena_storage::replica_state::ReplicaOffsets;
use milena_storage::{Log, StorageError};

impl LogLoader {
    /// Renames the replica's copy to `path`, if it has one and no log. Returns the state that a
    /// restored log has brought along.
    pub(super) fn take_back_copy(&self, path: &Path) -> Result<Option<CopyState>, StorageError> {
        let disk = self.dir.device.disk().as_ref();
        let copies = &self.dirs.retained;
        let is_here = copies.directory_of(self.key()) == Some(self.dir.device.id());
        let is_moved =
            is_here && !(disk.exists(path)? && self.is_known(path)?) && copies.take(self.key());
        if is_moved {
            self.rename_copy()
                .inspect_err(|_| copies.insert(self.key(), self.dir.device.id()))?;
            // The journal and the checkpoints refer to the new name.
            disk.sync_dir(self.dir.device.path())?;
            probe::reach(Point::CopyRestored);
        } else if self.restored_from.is_none() {
            return Ok(None);
        }
        let state = CopyState::read(disk, path, self.topic_id)?;
        // Once the checkpoints have the log, they are more recent.
        if is_moved || state.is_some() && !self.stored_in(&self.dir).is_own() {
            let offsets = state
                .as_ref()
                .map_or(ReplicaOffsets::ZERO, CopyState::offsets);
            self.dir
                .startup
                .set_stored(&self.name, self.topic_id, offsets);
        }
        Ok(state)
    }

    fn rename_copy(&self) -> Result<(), StorageError> {
        let disk = self.dir.device.disk().as_ref();
        let parent = self.dir.device.path();
        let path = retained::path(parent, self.key());
        if !disk.exists(&path)? {
            log::error!(
                "{} is missing, so {} starts without its copy",
                path.display(),
                self.name
            );
            return Ok(());
        }
        // Retention and compaction change the size of an open log, so it is compared now.
        if let Some(mut state) = CopyState::read(disk, &path, self.topic_id)?
            && state.is_complete
            && !state.is_intact(disk, &path)?
        {
            log::error!(
                "the segments in {} have changed since its topic was deleted",
                path.display()
            );
            state.is_complete = false;
            state.store(disk, &path, true)?;
        }
        self.dir.logs.prepare_new_log(&self.name, self.topic_id)?;
        retained::restore(disk, parent, &self.name, self.topic_id)
    }

    /// Whether the log ends beyond its copy although its partition has had no leader since. Only a
    /// damaged base offset in its last batch can cause that.
    pub(super) fn has_false_end(&self, state: &CopyState, log: &Log) -> bool {
        self.is_restoring
            && self.restored_from == Some(state.copy_epoch)
            && state.is_complete
            && log.log_end_offset() > state.contents.end_offset
            && log.reader().latest_epoch() <= Some(state.copy_epoch)
    }

    /// Whether the log may become the first leader of its restored partition. `state` is the result
    /// of [`Self::take_back_copy`].
    pub(super) fn is_intact_copy(
        &self,
        state: Option<CopyState>,
        log: &Log,
    ) -> Result<bool, StorageError> {
        let Some(copy_epoch) = self.restored_from.filter(|_| self.may_lead_restored) else {
            return Ok(false);
        };
        if let Some(state) = state.filter(|state| state.copy_epoch == copy_epoch) {
            let is_long_enough = log.log_end_offset() >= state.contents.end_offset;
            return Ok(state.is_complete && is_long_enough && !self.has_false_end(&state, log));
        }
        // The next start would take it for a log whose deletion the broker has missed.
        let topic = (&*self.name.topic, self.topic_id);
        let mut state = CopyState::new(topic, 0, copy_epoch, self.stored_offsets(true));
        state.store(self.dir.device.disk().as_ref(), log.directory(), true)?;
        Ok(false)
    }
}
