//! Rebuilds the indexes that readers have found to be inconsistent with their batches.
//!
//! Runs on a disk thread after an inspection or a retention pass. It never truncates a segment:
//! damaged batches are left to inspections and readers.

use std::sync::Arc;

use crate::ClosedLog;
use crate::StorageError;
use crate::disk::OpenMode;
use crate::producer_state::batches::replay_batch;
use crate::recovery::{self, RecoveryContext};
use crate::segment::names::{FileKind, FileName};
use crate::segment::scan::BatchScan;
use crate::transaction_index::TransactionIndex;
use crate::transaction_index::mark::Mark;
use milena_wire::model::Offset;

use super::{Log, unless_transient};

impl Log {
    /// Rebuilds the suspect indexes of closed segments and returns the number of segments handled.
    /// Of the active segment, only the transaction index is rebuilt.
    ///
    /// # Errors
    /// Fails and poisons the log if a file cannot be read or written.
    pub fn rebuild_indexes(&mut self) -> Result<usize, StorageError> {
        self.refuse_if_poisoned()?;
        if self.shared.suspects.is_empty() {
            return Ok(0);
        }
        let mut count = 0;
        for base_offset in self.shared.suspects.take() {
            let rebuilt = self.rebuild(base_offset);
            if unless_transient(rebuilt)? == Some(true) {
                count += 1;
            }
        }
        Ok(count)
    }

    /// A deprecated alias of [`Self::rebuild_indexes`].
    ///
    /// # Errors
    /// See [`Self::rebuild_indexes`].
    #[deprecated(note = "use `rebuild_indexes`")]
    pub fn mend_indexes(&mut self) -> Result<usize, StorageError> {
        self.rebuild_indexes()
    }

    /// Rebuilds the transaction indexes that recovery has written, if they do not match their
    /// checksums. A power loss causes that too. Also restores those that are missing.
    pub(super) fn verify_recovered_transaction_indexes(
        &self,
        closed: Option<&ClosedLog>,
    ) -> Result<(), StorageError> {
        for base in closed.into_iter().flat_map(ClosedLog::with_aborts) {
            if !self
                .shared
                .disk
                .exists(&self.shared.path(base, FileKind::TransactionIndex))?
            {
                self.rebuild_transaction_index(base)?;
            }
        }
        self.restore_marked_transaction_indexes()?;
        let written = self
            .unflushed_files
            .iter()
            .filter_map(|it| FileName::parse(it));
        for name in written.filter(|it| it.kind == FileKind::TransactionIndex) {
            let path = self.shared.path(name.offset, name.kind);
            if TransactionIndex::is_intact(&*self.shared.disk, &path)? == Some(false) {
                self.rebuild_transaction_index(name.offset)?;
            }
        }
        Ok(())
    }

    /// Rebuilds the missing index of each segment whose [`Mark`] shows aborts, and adds missing
    /// marks. Call this after each recovery, which knows only the files that exist.
    pub(super) fn restore_marked_transaction_indexes(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let open = |base| {
            shared
                .disk
                .open(&shared.path(base, FileKind::Log), OpenMode::Read)
        };
        let Some(last) = shared.view().segments.last().map(|it| it.base_offset) else {
            return Ok(());
        };
        let active = open(last)?;
        if Mark::of(&*active).is_none() {
            if !shared.has_aborts() {
                return Ok(());
            }
            Mark::Earlier.set(&*active);
        }
        drop(active);
        let segments = shared.view().segments.to_vec();
        for segment in segments {
            let file = open(segment.base_offset)?;
            if segment.has_aborted {
                Mark::Here.set(&*file);
            } else if Mark::of(&*file) == Some(Mark::Here) {
                self.restore_transaction_index(segment.base_offset)?;
            }
        }
        Ok(())
    }

    /// Rebuilds a missing index. If damage or a full disk prevents that, lookups fail until a later
    /// rebuild, instead of finding no aborts.
    fn restore_transaction_index(&self, base_offset: Offset) -> Result<(), StorageError> {
        self.set_has_aborted(base_offset, true);
        match self.rebuild_transaction_index(base_offset) {
            Err(error) if error.is_passing() || matches!(error, StorageError::Corrupt { .. }) => {
                self.shared.suspects.note(base_offset, &error.to_string());
                Ok(())
            }
            result => result,
        }
    }

    fn set_has_aborted(&self, base_offset: Offset, has_aborted: bool) {
        let mut view = self.shared.view();
        if let Some(at) = view.segments.position_of(base_offset) {
            view.segments
                .change(|all| all[at].has_aborted = has_aborted);
        }
    }

    /// Replays a segment, and replaces its transaction index. If a batch is damaged, the index
    /// stays as it is until that has been repaired.
    pub(super) fn rebuild_transaction_index(
        &self,
        base_offset: Offset,
    ) -> Result<(), StorageError> {
        let size = {
            let view = self.shared.view();
            view.segments
                .position_of(base_offset)
                .map(|at| view.segments[at].size)
        };
        let Some(size) = size else { return Ok(()) };
        let file = self.shared.handle(base_offset, FileKind::Log)?;
        let mut states = self.reader().producers_at(base_offset)?;
        let mut scan = BatchScan::new(Arc::clone(&file), base_offset, size);
        let mut entries = Vec::new();
        while let Some((located, _)) = scan.next()? {
            entries.extend(replay_batch(&mut states, &located, &*file)?);
        }
        if scan.torn().is_some() {
            self.shared.suspect(base_offset);
            return Ok(());
        }
        let path = self.shared.path(base_offset, FileKind::TransactionIndex);
        let disk = &*self.shared.disk;
        let stored = TransactionIndex::read(disk, &path, base_offset);
        if entries.is_empty() && matches!(stored, Ok(None)) {
            Mark::Earlier.set(&*file);
            self.set_has_aborted(base_offset, false);
            return Ok(());
        }
        if stored.is_ok_and(|it| it.unwrap_or_default() == entries)
            && TransactionIndex::is_intact(disk, &path)? != Some(false)
        {
            return Ok(());
        }
        log::info!("rebuilding {} from its segment", path.display());
        let written = TransactionIndex::overwrite(disk, &path, &entries);
        self.shared.view().abort_summaries().invalidate(base_offset);
        written?;
        Mark::Here.set(&*file);
        self.set_has_aborted(base_offset, true);
        disk.sync_dir(&self.shared.directory)
    }

    fn rebuild(&mut self, base_offset: Offset) -> Result<bool, StorageError> {
        self.rebuild_transaction_index(base_offset)?;
        let segment = {
            let view = self.shared.view();
            let at = view.segments.position_of(base_offset);
            at.filter(|at| at + 1 < view.segments.len())
                .map(|at| view.segments[at])
        };
        let Some(segment) = segment else {
            return Ok(false);
        };
        let context = RecoveryContext::of(&self.shared.disk, &self.shared.directory, &self.config);
        let indexed = recovery::rebuild_indexes(&context, segment);
        let (indexed, is_intact) = self.note_failure(indexed)?;
        if !is_intact {
            self.shared.suspect(base_offset);
        }
        log::info!("rebuilt the indexes of segment {base_offset}");
        self.shared.handles.forget(base_offset);
        self.directory_dirty = true;
        let mut view = self.shared.view();
        if let Some(at) = view.segments.position_of(base_offset) {
            view.segments.change(|all| all[at] = indexed);
        }
        Ok(true)
    }
}
