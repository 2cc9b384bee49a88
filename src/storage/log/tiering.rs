//! The operations that a tiered partition needs from its local log: listing and opening the
//! segments to copy, local retention, and restarting at the end of the remote tier.
//!
//! The log itself knows nothing about the tier. Its start offset and leader epochs cover only the
//! local segments.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::batches::note_batch;
use crate::producer_state::{ProducerStates, load_snapshot, write_snapshot};
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::HeaderScan;
use crate::transaction_index::AbortedTransaction;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::BatchHeader;

use super::damaged_ranges::IntactRange;
use super::retention::{DeletedFiles, Retention};
use super::{Log, LogReader, unless_transient};

/// A closed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentSummary {
    /// The base offset.
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
    /// The size of the log file.
    pub size: u64,
    /// The largest timestamp, or else the modification time, if either is known.
    pub timestamp: Option<Timestamp>,
}

/// The segments that end above an offset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The log start offset at the time of the listing.
    pub log_start_offset: Offset,
    /// The oldest closed segments.
    pub oldest: Vec<SegmentSummary>,
    /// The number of all closed segments.
    pub closed_segments: u64,
    /// The size of all closed segments.
    pub closed_bytes: u64,
    /// The size of the active segment.
    pub active_bytes: u64,
}

/// A closed segment that is open for copying. The file stays readable if the segment is deleted.
#[derive(Debug)]
#[non_exhaustive]
pub struct SegmentExport {
    /// The log file.
    pub file: Arc<dyn DiskFile>,
    /// The leader epoch of the segment's last offset, if a record has that offset.
    pub last_epoch: Option<LeaderEpoch>,
    /// The aborted transactions that overlap the segment.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer state at the end of the segment, in the format of a snapshot file.
    pub producer_snapshot: Vec<u8>,
    /// The leader epochs of the log.
    pub leader_epochs: LeaderEpochs,
}

impl LogReader {
    /// Lists the segments that end above `from`, with details of the oldest `count_max` closed
    /// ones. May read a segment's largest timestamp from disk, once per segment.
    ///
    /// # Errors
    /// Fails if a timestamp cannot be read.
    #[doc(hidden)]
    pub fn backlog(&self, from: Offset, count_max: usize) -> Result<Backlog, StorageError> {
        self.follow(|reader| {
            let mut backlog = Backlog::default();
            let mut oldest = Vec::new();
            {
                let view = reader.shared.view();
                let segments = &view.segments[view.segment_at(from).unwrap_or(0)..];
                backlog.log_start_offset = view.log_start_offset;
                backlog.active_bytes = segments.last().map_or(0, |active| active.size);
                for pair in segments.windows(2) {
                    backlog.closed_segments += 1;
                    backlog.closed_bytes += pair[0].size;
                    if oldest.len() < count_max {
                        oldest.push((pair[0], pair[1].base_offset));
                    }
                }
            }
            for (segment, end_offset) in oldest {
                backlog.oldest.push(SegmentSummary {
                    base_offset: segment.base_offset,
                    end_offset,
                    size: segment.size,
                    timestamp: reader.retention_timestamp(&segment)?,
                });
            }
            Ok(backlog)
        })
    }

    /// Opens the closed segment with this base offset for copying. All of its transactions must be
    /// complete.
    ///
    /// # Errors
    /// Fails if the segment is gone, has a known damaged range, or cannot be read.
    #[doc(hidden)]
    pub fn export_segment(&self, base_offset: Offset) -> Result<SegmentExport, StorageError> {
        self.follow(|reader| {
            let (segment, end_offset, leader_epochs) = reader.intact_segment(base_offset)?;
            let export = SegmentExport {
                file: reader.shared.handle(base_offset, FileKind::Log)?,
                last_epoch: reader
                    .batch_header_in(segment, end_offset + -1)?
                    .and_then(epoch_of),
                aborted: reader.aborted_transactions(base_offset, end_offset)?,
                producer_snapshot: reader.producers_at(end_offset)?.to_snapshot(),
                leader_epochs,
            };
            // If the segment was deleted meanwhile, its aborted transactions may be incomplete.
            reader.intact_segment(base_offset)?;
            Ok(export)
        })
    }

    /// Returns the leader epoch in the header of the batch that contains `offset`, if there is one.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    #[doc(hidden)]
    pub fn batch_epoch(&self, offset: Offset) -> Result<Option<LeaderEpoch>, StorageError> {
        Ok(self.batch_header(offset)?.and_then(epoch_of))
    }

    /// Returns the header of the batch that contains `offset`, if there is one.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    #[doc(hidden)]
    pub fn batch_header(&self, offset: Offset) -> Result<Option<BatchHeader>, StorageError> {
        self.follow(|reader| {
            let segment = {
                let view = reader.shared.view();
                view.segment_at(offset).map(|at| view.segments[at])
            };
            segment.map_or(Ok(None), |segment| reader.batch_header_in(segment, offset))
        })
    }

    fn batch_header_in(
        &self,
        segment: SegmentInfo,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, StorageError> {
        let search = self
            .shared
            .search(segment, Vec::new(), &IntactRange::WHOLE)?;
        let batch = search.batch_reaching(offset)?.map(|batch| batch.header);
        Ok(batch.filter(|header| header.base_offset <= offset))
    }

    /// Returns a closed segment with its end offset, and the log's leader epochs.
    fn intact_segment(
        &self,
        base_offset: Offset,
    ) -> Result<(SegmentInfo, Offset, LeaderEpochs), StorageError> {
        let directory = &self.shared.directory;
        let view = self.shared.view();
        let at = view.segments.position_of(base_offset);
        let Some([segment, next]) = at.and_then(|at| view.segments.get(at..at + 2)) else {
            let path = directory.clone();
            return Err(StorageError::NotFound { path });
        };
        if let Some(damage) = view.damages.of(base_offset).first() {
            return Err(StorageError::corrupt(directory, damage.to_string()));
        }
        Ok((*segment, next.base_offset, view.epochs.clone()))
    }

    /// Returns the producer state at the base offset of a segment. Every roll writes a snapshot. If
    /// that is missing, the state is replayed from an older one.
    pub(super) fn producers_at(&self, offset: Offset) -> Result<ProducerStates, StorageError> {
        let disk = &*self.shared.disk;
        let mut skipped = Vec::new();
        let mut from = offset;
        let mut states = loop {
            let snapshot =
                load_snapshot(disk, &self.shared.directory, from, i64::MAX, Timestamp(0));
            if let Some(states) = snapshot? {
                break states;
            }
            let view = self.shared.view();
            let below = view.segments.partition_point(|it| it.base_offset < from);
            let Some(previous) = below.checked_sub(1).map(|at| view.segments[at]) else {
                break ProducerStates::new(i64::MAX);
            };
            skipped.push(previous);
            from = previous.base_offset;
        };
        self.shared.view().expect_boundary(&mut states);
        for segment in skipped.iter().rev() {
            let file = self.shared.handle(segment.base_offset, FileKind::Log)?;
            let mut scan = HeaderScan::new(Arc::clone(&file), 0, segment.size);
            while let Some(batch) = scan.next()? {
                note_batch(&mut states, &batch, &*file)?;
            }
        }
        Ok(states)
    }
}

fn epoch_of(header: BatchHeader) -> Option<LeaderEpoch> {
    Some(header.partition_leader_epoch).filter(|epoch| epoch.0 >= 0)
}

impl Log {
    /// Applies local retention instead of [`Self::delete_retained`]. Deletes nothing above
    /// `copied_end` that is not below the log start offset. Rolls an active segment that has
    /// expired or is older than `segment.ms`, so that it can be copied.
    ///
    /// # Errors
    /// See [`Self::delete_retained`].
    #[doc(hidden)]
    pub fn delete_copied(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        copied_end: Offset,
        (ms, bytes): (Option<i64>, Option<u64>),
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        let retention = Retention {
            ms,
            bytes,
            is_local: true,
        };
        let is_old = self
            .active
            .as_ref()
            .is_some_and(|it| it.is_overdue(&self.config, now));
        let active = self.shared.view().segments.last().copied();
        if let Some(active) = active.filter(|active| active.size > 0)
            && (is_old || self.is_expired(&active, retention, now)?)
        {
            let rolled = self.roll(now);
            unless_transient(rolled)?;
        }
        let limit = copied_end.max(self.log_start_offset()).min(high_watermark);
        self.delete_below(limit, retention, now)
    }

    /// Like [`Self::restart_at`], and takes the producer state from a snapshot at `offset`. The
    /// caller must checkpoint the log start offset before the next append.
    ///
    /// Open transactions are dropped. They are complete, the remote tier has their outcome, and
    /// their markers may be lost.
    ///
    /// # Errors
    /// Fails if the snapshot is invalid, which changes nothing, or if a file cannot be written.
    #[doc(hidden)]
    pub fn restart_with_producers(
        &mut self,
        offset: Offset,
        snapshot: &[u8],
        now: Timestamp,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        let expiration_ms = self.config.producer_id_expiration_ms;
        let mut producers = ProducerStates::from_snapshot(snapshot, offset, expiration_ms, now)
            .map_err(|error| StorageError::corrupt(self.directory(), error.to_string()))?;
        producers.forget_open_transactions();
        let deleted = self.restart_at(offset)?;
        self.shared.view().expect_boundary(&mut producers);
        self.producers = producers;
        self.note_replaced_producers();
        let written = write_snapshot(&*self.shared.disk, self.directory(), &self.producers, true);
        // On a full disk the state stays in memory, and the next roll writes it.
        let written = self.note_failure(written);
        unless_transient(written)?;
        Ok(deleted)
    }
}
