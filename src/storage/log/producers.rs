//! Validates a batch against the producer state before an append, and updates that state and the
//! transaction index afterwards.

use std::sync::Arc;

use crate::StorageError;
use crate::producer_state::batches::{marker_of, note};
use crate::producer_state::{
    ProducerBatch, ProducerMemory, ProducerShare, RecentBatch, SequenceError, Verdict,
    snapshot_path, write_snapshot,
};
use crate::segment::names::FileKind;
use crate::transaction_index::mark::Mark;
use crate::transaction_index::summary::{self, Summary};
use crate::transaction_index::{AbortedTransaction, TransactionIndex};
use milena_wire::model::mirror::CopyBoundary;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchHeader, ValidBatch};

use super::Log;
use super::append::{AppendError, Appended};
use super::shared::SharedLog;

impl Log {
    /// Validates a batch's producer epoch and sequence. For a duplicate, returns the original
    /// batch.
    pub(super) fn check_producer(
        &self,
        header: &BatchHeader,
        bytes: &[u8],
    ) -> Result<Option<RecentBatch>, SequenceError> {
        if header.is_control() {
            if let Some(marker) = marker_of(header, bytes) {
                self.producers.check_marker(&marker)?;
            }
            return Ok(None);
        }
        let Some(batch) = ProducerBatch::of(header) else {
            return Ok(None);
        };
        match self.producers.check(&batch)? {
            Verdict::Append => Ok(None),
            Verdict::Duplicate(known) => Ok(Some(known)),
        }
    }

    /// Appends a transaction marker. Set `is_raised` if the marker's producer epoch was bumped
    /// above that of the transaction's records, as in transaction version 2.
    ///
    /// # Errors
    /// See [`Log::append_as_leader`]. Also rejects a late marker.
    pub fn append_marker_as_leader(
        &mut self,
        batch: &ValidBatch,
        is_raised: bool,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.check_segment_linked(now)?;
        if is_raised && let Some(marker) = marker_of(&batch.header, &batch.bytes) {
            self.producers.check_raised_marker(&marker)?;
        }
        self.append_as_leader(batch, epoch, now)
    }

    /// Applies a written batch to the producer state.
    pub(super) fn note_producer(&mut self, header: &BatchHeader, bytes: &[u8]) {
        // An aborted transaction was already indexed before the write.
        let _ = note(&mut self.producers, header, bytes);
        if let Some(share) = &mut self.producer_share {
            share.update(&mut self.producers);
        }
    }

    /// Makes this log's producers count towards a shared limit.
    #[doc(hidden)]
    pub fn bound_producers(&mut self, memory: &Arc<ProducerMemory>) {
        self.producer_share = Some(ProducerShare::new(memory, self.topic_id));
        self.note_replaced_producers();
    }

    /// Sets where the batches that a mirror has copied end. Call this before the log gets a batch or
    /// an epoch beyond them. A recovery needs the boundary in its options.
    #[doc(hidden)]
    pub fn set_copy_boundary(&mut self, boundary: Option<CopyBoundary>) {
        let mut view = self.shared.view();
        if view.boundary.as_deref() != boundary.as_ref() {
            self.producers.expect(boundary.as_ref(), &view.epochs);
            view.boundary = boundary.map(Box::new);
        }
    }

    /// Counts a producer state that has replaced the previous one.
    pub(super) fn note_replaced_producers(&mut self) {
        if let Some(share) = &mut self.producer_share {
            share.replace(&mut self.producers);
        }
    }

    /// If the batch is an abort marker, adds its transaction to the index and returns `true`. This
    /// happens before the marker is written, so that a written marker always has its entry.
    pub(super) fn index_abort_marker(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
    ) -> Result<bool, StorageError> {
        if !header.is_control() {
            return Ok(false);
        }
        let completed = marker_of(header, bytes)
            .and_then(|marker| self.producers.would_complete(&marker, header.base_offset))
            .filter(|(completed, _)| completed.aborted);
        let base_offset = self.shared.view().segments.last().map(|s| s.base_offset);
        let (Some((completed, stable)), Some(base_offset)) = (completed, base_offset) else {
            return Ok(false);
        };
        let entry = AbortedTransaction::new(&completed, stable);
        let added = self.index_aborted(base_offset, entry);
        if added.is_err() {
            // The entry may have been partially written.
            self.unindex_from(header.base_offset)?;
        }
        self.note_failure(added).map(|()| true)
    }

    /// Removes the index entry of a marker that could not be written.
    pub(super) fn unindex_from(&mut self, offset: Offset) -> Result<(), StorageError> {
        let base_offset = self.shared.view().segments.last().map(|s| s.base_offset);
        let Some(base_offset) = base_offset else {
            return Ok(());
        };
        let cut = cut_transaction_index(&self.shared, base_offset, offset);
        self.note_failure(cut)
    }

    fn index_aborted(
        &mut self,
        base_offset: Offset,
        entry: AbortedTransaction,
    ) -> Result<(), StorageError> {
        let path = self.shared.path(base_offset, FileKind::TransactionIndex);
        let checksum = self
            .shared
            .view()
            .abort_summaries()
            .get(base_offset)
            .and_then(|it| it.checksum_before(&entry));
        // The removal of a partial entry must be flushed too.
        self.directory_dirty = true;
        self.note_unflushed(&path);
        if let Some(checksum) = checksum
            && summary::append(&*self.shared.disk, &path, checksum, &entry)?
        {
            self.shared
                .view()
                .abort_summaries()
                .note_append(base_offset, checksum, &entry);
        } else {
            self.load_index_and_append(base_offset, entry)?;
        }
        if let Some(info) = self.shared.view().segments.last_mut() {
            info.has_aborted = true;
        }
        Ok(())
    }

    /// Appends to a transaction index that has no valid summary, and builds one.
    fn load_index_and_append(
        &self,
        base_offset: Offset,
        entry: AbortedTransaction,
    ) -> Result<(), StorageError> {
        let disk = &*self.shared.disk;
        let path = self.shared.path(base_offset, FileKind::TransactionIndex);
        if self.shared.lacks_transaction_index(base_offset)? {
            self.shared.view().abort_summaries().invalidate(base_offset);
            self.rebuild_transaction_index(base_offset)?;
            if self.shared.lacks_transaction_index(base_offset)? {
                // The segment is damaged. The rebuild after its repair also finds this abort.
                return Ok(());
            }
        }
        Mark::Here.set(&*self.shared.handle(base_offset, FileKind::Log)?);
        let mut index = match TransactionIndex::open(disk, path.clone(), base_offset) {
            Err(StorageError::Corrupt { .. }) => {
                self.rebuild_transaction_index(base_offset)?;
                TransactionIndex::open(disk, path, base_offset)?
            }
            index => index?,
        };
        index.append(disk, entry)?;
        let summary = Summary::of(index.entries());
        let mut view = self.shared.view();
        let summaries = view.abort_summaries();
        summaries.invalidate(base_offset);
        summaries.insert(base_offset, summary, summaries.version());
        Ok(())
    }

    /// Writes a producer snapshot at the log end offset. A transient error is only logged, and the
    /// next startup then replays more of the log.
    pub(super) fn write_snapshot(&mut self) -> Result<(), StorageError> {
        self.producers.set_end_offset(self.log_end_offset);
        let disk = Arc::clone(&self.shared.disk);
        // Retention and the metadata log need the last inodes.
        if disk
            .inodes(self.directory())
            .is_some_and(|it| it.free <= crate::reserve::FILES)
        {
            return Ok(());
        }
        match write_snapshot(&*disk, &self.shared.directory, &self.producers, false) {
            Err(error) if error.is_passing() => {
                log::warn!(
                    "cannot write the producer snapshot at offset {}: {error}",
                    self.log_end_offset
                );
                Ok(())
            }
            Err(error) => self.note_failure(Err(error)),
            Ok(offset) => {
                self.directory_dirty = true;
                // Otherwise a crash could restore a pre-truncation snapshot with the same name.
                self.note_unflushed(&snapshot_path(self.directory(), offset));
                Ok(())
            }
        }
    }
}

/// Removes the entries at or above `offset`, and any partial entry, from a segment's transaction
/// index.
pub(super) fn cut_transaction_index(
    shared: &SharedLog,
    base_offset: Offset,
    offset: Offset,
) -> Result<(), StorageError> {
    let path = shared.path(base_offset, FileKind::TransactionIndex);
    let cut = TransactionIndex::cut(&*shared.disk, path, base_offset, offset);
    shared.view().abort_summaries().invalidate(base_offset);
    cut
}
