//! Assigns offsets to a batch and appends it to the active segment.
//!
//! This is the broker's hot path: one vectored write of a rewritten 16-byte prefix and the rest of
//! the original batch, with no copy and no allocation per record.

use std::io::IoSlice;
use std::sync::{Arc, Weak};

use crate::StorageError;
use crate::disk::DiskFile;
use crate::offset_index::OffsetEntry;
use crate::producer_state::SequenceError;
use crate::segment::fits_relative;
use crate::segment::names::FileKind;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};
use milena_wire::record::{BatchHeader, ValidBatch, batches, verify_crc};

use super::Log;
use super::truncate::cut_durably;
use super::view::RecentBatch;

/// The size of the prefix that the broker rewrites: base offset, length and leader epoch.
pub(super) const HEAD_SIZE: usize = 16;
/// The segment size from which blocks are preallocated, doubling each time. Writing to preallocated
/// blocks costs a third less, and small segments waste no space.
const RESERVED_FROM: u64 = 1 << 20;
/// The maximum size of one preallocation.
const RESERVED_STEP_MAX: u64 = 64 << 20;
/// A preallocation must not take the last free space, which metadata and deletion need.
const FREE_AFTER_RESERVATION_MIN: u64 = 1 << 30;
/// The number of index entries buffered before they are written.
const INDEX_ENTRIES_PENDING_MAX: usize = 32;

/// The result of appending a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the first record.
    pub first_offset: Offset,
    /// The offset of the last record.
    pub last_offset: Offset,
    /// The largest timestamp, which is the append time on `LogAppendTime` topics.
    pub timestamp: Timestamp,
    /// Whether the batch was a duplicate, in which case nothing was written.
    pub duplicate: bool,
    /// Whether a segment was rolled. As in Kafka, the caller should then schedule a flush.
    pub rolled: bool,
    /// The log start offset.
    pub log_start_offset: Offset,
}

/// The reason why a batch was rejected. No part of it is in the log.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The write failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The producer's sequence number or epoch is invalid.
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    /// The batch exceeds the segment size (RECORD_LIST_TOO_LARGE).
    #[error("a batch of {size} bytes does not fit into a segment of {segment_bytes}")]
    LargerThanSegment {
        /// The size of the batch in bytes.
        size: usize,
        /// `segment.bytes`.
        segment_bytes: u64,
    },
    /// The leader sent a corrupt batch.
    #[error("the leader sent a damaged batch: {0}")]
    Damaged(String),
    /// The leader sent offsets below the log end offset.
    #[error("the leader sent offset {sent}, the log ends at {log_end_offset}")]
    OutOfOrder {
        /// The base offset of the batch.
        sent: Offset,
        /// The offset of the next record to be appended.
        log_end_offset: Offset,
    },
}

impl Log {
    /// Appends a client's batch, assigning its offsets and leader epoch. A duplicate from an
    /// idempotent producer is not written again.
    ///
    /// # Errors
    /// Nothing was appended. After a transient error such as [`StorageError::OutOfSpace`] a retry
    /// may succeed. Any other storage error poisons the log.
    pub fn append_as_leader(
        &mut self,
        batch: &ValidBatch,
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        self.refuse_if_poisoned()?;
        if let Some(known) = self.check_producer(&batch.header, &batch.bytes)? {
            return Ok(Appended {
                first_offset: known.first_offset(),
                last_offset: known.last_offset,
                timestamp: known.timestamp,
                duplicate: true,
                rolled: false,
                log_start_offset: self.log_start_offset(),
            });
        }
        let header = BatchHeader {
            base_offset: self.log_end_offset,
            // If a newer leader epoch has started meanwhile, use it: epochs must not decrease along
            // the log.
            partition_leader_epoch: epoch.max(self.latest_epoch),
            ..batch.header
        };
        self.store(&header, &batch.bytes, now)
    }

    /// Returns whether appending this batch would create the directory or a new segment, which can
    /// block for a long time.
    pub fn makes_files(&self, header: &BatchHeader, now: Timestamp) -> bool {
        let placed = BatchHeader {
            base_offset: self.log_end_offset,
            ..*header
        };
        self.active
            .as_ref()
            .is_none_or(|active| active.should_roll(&placed, &self.config, now))
    }

    /// Appends batches from a leader, keeping their offsets and epochs. A partial batch at the end
    /// is ignored. If a batch is rejected, the ones before it remain appended.
    ///
    /// # Errors
    /// See [`Self::append_as_leader`]. Also fails if a batch is corrupt or out of order.
    pub fn append_as_follower(
        &mut self,
        bytes: &[u8],
        now: Timestamp,
    ) -> Result<Option<Appended>, AppendError> {
        self.refuse_if_poisoned()?;
        self.check_segment_linked(now)?;
        let mut whole: Option<Appended> = None;
        for batch in batches(bytes) {
            let (header, batch) = batch.map_err(|error| AppendError::Damaged(error.to_string()))?;
            if !verify_crc(batch) || header.last_offset_delta < 0 {
                let offset = header.base_offset;
                return Err(AppendError::Damaged(format!("at offset {offset}")));
            }
            if header.base_offset < self.log_end_offset {
                return Err(AppendError::OutOfOrder {
                    sent: header.base_offset,
                    log_end_offset: self.log_end_offset,
                });
            }
            let appended = self.store(&header, batch, now)?;
            whole = Some(match whole {
                None => appended,
                Some(earlier) => Appended {
                    last_offset: appended.last_offset,
                    timestamp: appended.timestamp.max(earlier.timestamp),
                    rolled: appended.rolled || earlier.rolled,
                    ..earlier
                },
            });
        }
        Ok(whole)
    }

    /// Writes a batch whose header has its final offset and epoch.
    fn store(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        now: Timestamp,
    ) -> Result<Appended, AppendError> {
        if bytes.len() as u64 > self.config.segment_bytes {
            return Err(AppendError::LargerThanSegment {
                size: bytes.len(),
                segment_bytes: self.config.segment_bytes,
            });
        }
        let rolled = self.prepare_segment(header, now)?;
        let new_epoch = header.partition_leader_epoch > self.latest_epoch;
        if new_epoch {
            self.note_epoch(header.partition_leader_epoch, header.base_offset);
        }
        if self.epochs_need_checkpoint() {
            self.write_epochs()?;
        }
        let indexed = self.index_abort_marker(header, bytes)?;
        let head = head_of(header);
        if let Err(error) = self.write(&[IoSlice::new(&head), IoSlice::new(body_of(bytes))]) {
            if indexed && !self.poisoned {
                self.unindex_from(header.base_offset)?;
            }
            return Err(error.into());
        }
        let appended = self.publish(header, bytes, now);
        Ok(Appended { rolled, ..appended })
    }

    /// Creates or rolls the active segment if the batch needs it. Returns whether it rolled.
    pub(super) fn prepare_segment(
        &mut self,
        header: &BatchHeader,
        now: Timestamp,
    ) -> Result<bool, StorageError> {
        // A new segment starts at the log end offset, so that recovery can find the log start and
        // detect holes. Only a follower of a compacted log can receive an offset too far ahead for
        // that.
        let base_offset = if fits_relative(self.log_end_offset, header.last_offset()) {
            self.log_end_offset.min(header.base_offset)
        } else {
            header.base_offset
        };
        match &self.active {
            Some(active) if !active.should_roll(header, &self.config, now) => Ok(false),
            Some(_) => self.roll_to(base_offset, now),
            None => {
                self.make_first_segment(base_offset, now)?;
                Ok(false)
            }
        }
    }

    /// Writes whole batches to the active segment. After an error, either the file is unchanged or
    /// the log is poisoned.
    pub(super) fn write(&mut self, slices: &[IoSlice<'_>]) -> Result<(), StorageError> {
        if self.was_cut_short {
            self.require_space(slices.iter().map(|slice| slice.len() as u64).sum())?;
        }
        let (log, position) = self.writable_log()?;
        log.write_at(slices, position)
            .map_err(|error| self.roll_back_write(&*log, position, error))?;
        self.was_cut_short = false;
        Ok(())
    }

    /// Fails unless the disk has room for `bytes`. A full file system still accepts the rest of a
    /// file's last block, and each removal of such a partial write needs flushes.
    fn require_space(&self, bytes: u64) -> Result<(), StorageError> {
        let path = &self.shared.directory;
        match self.shared.disk.space(path) {
            Ok(space) if space.free < bytes => Err(StorageError::OutOfSpace { path: path.clone() }),
            // The write itself reports a broken disk.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns the active segment's file and the write position, preallocating if necessary.
    fn writable_log(&mut self) -> Result<(Arc<dyn DiskFile>, u64), StorageError> {
        let Some(active) = &mut self.active else {
            return Err(StorageError::NotFound {
                path: self.shared.directory.clone(),
            });
        };
        let log = match active.log.as_ref().and_then(Weak::upgrade) {
            Some(log) => {
                self.shared.handles.mark_used();
                log
            }
            None => {
                let log = self.shared.handle(active.base_offset, FileKind::Log);
                let log = match log {
                    Ok(log) => log,
                    Err(error) => return self.note_failure(Err(error)),
                };
                active.log = Some(Arc::downgrade(&log));
                log
            }
        };
        let position = active.size;
        let whole = self.config.preallocate.then_some(self.config.segment_bytes);
        let outgrown = position >= RESERVED_FROM && position >= active.allocated;
        let reserve = match whole {
            Some(whole) if active.allocated < whole => Some(whole - active.allocated),
            _ if outgrown => {
                let left = self.config.segment_bytes.saturating_sub(position);
                Some(position.min(RESERVED_STEP_MAX).min(left))
            }
            _ => None,
        };
        if let Some(length) = reserve.filter(|length| *length > 0) {
            let from = active.allocated.max(position);
            active.allocated = from + length;
            let space = self.shared.disk.space(&self.shared.directory);
            if space.is_ok_and(|it| it.free >= length + FREE_AFTER_RESERVATION_MIN) {
                let allocated = log.allocate(from, length);
                self.note_failure(allocated)?;
            }
        }
        Ok((log, position))
    }

    /// Handles a failed write. On a full disk, truncates the file to `size`, which also frees
    /// preallocated blocks. Any other error poisons the log.
    fn roll_back_write(
        &mut self,
        log: &dyn DiskFile,
        size: u64,
        error: StorageError,
    ) -> StorageError {
        if !error.is_out_of_space() || self.remove_partial_write(log, size).is_err() {
            self.poisoned = true;
            return error;
        }
        if let Some(active) = &mut self.active {
            active.allocated = size;
        }
        error
    }

    /// Truncates the file to `size`. If the write left any bytes, this blocks until that is durable:
    /// a power loss could otherwise restore the rejected batches in place of later ones.
    fn remove_partial_write(&mut self, log: &dyn DiskFile, size: u64) -> Result<(), StorageError> {
        // Only the bytes of the rejected write lie beyond the batches that were published.
        let published = self.active.as_ref().map(|active| active.size);
        assert!(
            published.is_none_or(|published| published <= size),
            "{published:?} bytes of batches would be cut to {size}"
        );
        let length = log.length()?;
        if length <= size {
            return log.truncate(size);
        }
        self.was_cut_short = true;
        (self.flush_guard).run(log.path(), || cut_durably(log, size, length))
    }

    /// Makes a written batch visible to readers and updates the indexes and producer state.
    pub(super) fn publish(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        now: Timestamp,
    ) -> Appended {
        let mut appended = Appended {
            first_offset: header.base_offset,
            last_offset: header.last_offset(),
            timestamp: header.max_timestamp,
            duplicate: false,
            rolled: false,
            log_start_offset: Offset::ZERO,
        };
        let size = bytes.len() as u64;
        debug_assert!(
            header.next_offset() > self.log_end_offset,
            "an append advances the log end offset"
        );
        self.log_end_offset = header.next_offset();
        self.bytes_appended += size;
        self.unflushed_since.get_or_insert(now);
        let Some(active) = &mut self.active else {
            appended.log_start_offset = self.log_start_offset();
            return appended;
        };
        let position = active.size;
        let due = active.note(header, &self.config);
        let size = active.size;
        let max_timestamp = active.max_timestamp;
        let pending = {
            let mut view = self.shared.view();
            view.log_end_offset = self.log_end_offset;
            if let Some(info) = view.segments.last_mut() {
                info.size = size;
                info.max_timestamp = Some(max_timestamp);
            }
            view.tail.fresh.note(header.base_offset, position, now);
            view.tail.push(RecentBatch {
                base_offset: header.base_offset,
                next_offset: header.next_offset(),
                position,
                end: size,
            });
            if due.offset {
                view.tail.pending_offsets.push(OffsetEntry {
                    offset: header.last_offset(),
                    // `segment.bytes` is a 32-bit int, so positions fit in 31 bits.
                    position: u32::try_from(position).unwrap_or(u32::MAX),
                });
            }
            view.tail.pending_times.extend(due.time);
            appended.log_start_offset = view.log_start_offset;
            view.tail.pending_offsets.len()
        };
        self.note_producer(header, bytes);
        if pending >= INDEX_ENTRIES_PENDING_MAX {
            self.write_pending_indexes_or_keep();
        }
        appended
    }

    /// Writes buffered index entries without failing the append, which has already succeeded. On a
    /// full disk they stay in memory. After any other error the next append finds the log poisoned.
    fn write_pending_indexes_or_keep(&mut self) {
        if let Err(error) = self.write_pending_indexes() {
            log::warn!("cannot write index entries: {error}");
        }
    }
}

/// Encodes the batch prefix that the broker rewrites.
pub(super) fn head_of(header: &BatchHeader) -> [u8; HEAD_SIZE] {
    let mut head = [0; HEAD_SIZE];
    head[..8].copy_from_slice(&header.base_offset.0.to_be_bytes());
    head[8..12].copy_from_slice(&header.batch_length.to_be_bytes());
    head[12..].copy_from_slice(&header.partition_leader_epoch.0.to_be_bytes());
    head
}

/// Returns the bytes of a batch after that prefix.
pub(super) fn body_of(bytes: &[u8]) -> &[u8] {
    bytes.get(HEAD_SIZE..).unwrap_or_default()
}
