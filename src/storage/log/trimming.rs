//! Frees part of the oldest segment, for a full disk whose logs have no whole segment to delete.
//!
//! The retained batches are copied and swapped in like a compacted segment. Invariant: that segment
//! is committed, and is below the checkpointed recovery point, where recovery accepts a gap.

use std::sync::Arc;

use crate::StorageError;
use crate::cleaner::segment_writer::SegmentWriter;
use crate::cleaner::{CleaningError, CleaningStopped, Pace};
use crate::segment::scan::Located;
use crate::segment::search::SegmentSearch;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::verify_crc;

use super::damaged_ranges::IntactRange;
use super::{DeletedFiles, DeletionReason, Expiry, Log, Replacement, first_batch};

/// The limits of one call, because appends wait for it.
const EXPIRED_BATCHES_MAX: usize = 100_000;
const COPIED_BYTES_MAX: u64 = 64 << 20;

struct Unthrottled;

impl Pace for Unthrottled {
    fn moved(&mut self, _: u64) -> Result<(), CleaningStopped> {
        Ok(())
    }
}

impl Log {
    /// Returns the oldest segment and its first retained batch, unless it has none or is damaged.
    fn first_retained(&self) -> Result<Option<(SegmentSearch, Located)>, StorageError> {
        let view = self.shared.view();
        let intact = view
            .segments
            .first()
            .filter(|it| it.size > 0 && !view.damages.touch(it.base_offset));
        let Some(info) = intact.copied() else {
            return Ok(None);
        };
        let pending = view.pending_of(0);
        drop(view);
        let search = self.shared.search(info, pending, &IntactRange::WHOLE)?;
        Ok(search
            .batch_reaching(self.log_start_offset())?
            .map(|first| (search, first)))
    }

    /// Advances the log start offset past the committed batches of the oldest segment that exceed
    /// the topic's retention, if [`Self::trim`] can then free them with `free_bytes`.
    #[doc(hidden)]
    pub fn expire_batches(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        expiry: Expiry,
        free_bytes: u64,
    ) -> Result<(), StorageError> {
        let retention = self.retention(expiry);
        let excess = retention
            .bytes
            .map_or(0, |max| self.size().saturating_sub(max));
        if self.config.compacts || excess == 0 && retention.ms.is_none() {
            return Ok(());
        }
        let Some((search, first)) = self.first_retained()? else {
            return Ok(());
        };
        let expired = 0..retention.ms.map_or(0, |ms| now.0.saturating_sub(ms));
        let size = search.info.size;
        let frees_space = |position: u64| {
            self.is_worth_trimming(size, position)
                && size.saturating_sub(position) <= free_bytes.min(COPIED_BYTES_MAX)
        };
        // One call may not reach the last batch that is due, so the indexes predict its position.
        let mut due = excess;
        if retention.ms.is_some() {
            due = due.max(self.position_of_time(&search, Timestamp(expired.end))?);
        }
        if !frees_space(due) {
            return Ok(());
        }
        let mut scan = search.scan(first.position);
        let mut start = self.log_start_offset();
        let mut batch = scan.next()?;
        for _ in 0..EXPIRED_BATCHES_MAX {
            let is_due =
                |it: &Located| it.end() <= excess || expired.contains(&it.header.max_timestamp.0);
            if batch.is_some_and(|it| !is_due(&it) && !frees_space(it.position)) {
                return Ok(());
            }
            let Some(end) = batch.filter(is_due).map(|it| it.header.next_offset()) else {
                break;
            };
            batch = scan.next()?;
            // No checksum is read, so the next header must confirm the offset.
            if end > high_watermark
                || end > batch.map_or(self.end_of_first(), |it| it.header.base_offset)
            {
                break;
            }
            start = end;
        }
        assert!(
            start <= high_watermark.max(self.log_start_offset()),
            "retention would move the start to {start}, beyond the high watermark {high_watermark}"
        );
        self.advance_start(start);
        Ok(())
    }

    /// Returns the position in the oldest segment of the first batch that reaches `time`.
    fn position_of_time(
        &self,
        search: &SegmentSearch,
        time: Timestamp,
    ) -> Result<u64, StorageError> {
        let found = self.reader().offset_for_timestamp(time)?;
        let Some(found) = found.filter(|it| it.offset < self.end_of_first()) else {
            return Ok(search.info.size);
        };
        let batch = search.batch_reaching(found.offset)?;
        Ok(batch.map_or(search.info.size, |it| it.position))
    }

    /// Whether the bytes before `position` are most of a segment of `size` bytes.
    fn is_worth_trimming(&self, size: u64, position: u64) -> bool {
        position
            >= size
                .saturating_sub(position)
                .max(self.config.index_interval_bytes)
    }

    fn end_of_first(&self) -> Offset {
        self.end_of_oldest(1).unwrap_or(self.log_end_offset)
    }

    /// Removes the deleted records from the oldest segment, if they are most of it and the others
    /// fit into `free_bytes`. The segment is first closed and flushed, and is replaced by a later
    /// call whose `durable` offset, which must be committed and checkpointed, has passed it.
    #[doc(hidden)]
    pub fn trim(
        &mut self,
        now: Timestamp,
        durable: Offset,
        free_bytes: u64,
    ) -> Result<Vec<DeletedFiles>, StorageError> {
        self.refuse_if_poisoned()?;
        let has_deleted = self
            .end_of_oldest(0)
            .is_some_and(|base| base < self.log_start_offset());
        if !has_deleted || self.config.compacts || self.is_cleaning_held() {
            return Ok(Vec::new());
        }
        let Some((search, first)) = self.first_retained()? else {
            return Ok(Vec::new());
        };
        let retained = search.info.size - first.position;
        if !self.is_worth_trimming(search.info.size, first.position) {
            return Ok(Vec::new());
        }
        let end = self.end_of_first();
        if self.segments() == 1 {
            self.roll(now)?;
        } else if end <= durable.min(self.recovery_point)
            && retained <= free_bytes.min(COPIED_BYTES_MAX)
            && !self.directory_dirty
        {
            // The copy omits only batches below the log start offset, which are deleted already.
            return match self.copy_retained(&search, first) {
                Ok(replacement) => {
                    let mut deleted = self.replace_segments(replacement)?;
                    for files in &mut deleted {
                        files.reason = DeletionReason::StartOffset;
                    }
                    Ok(deleted)
                }
                Err(CleaningError::Storage(error)) => Err(error),
                Err(error) => Err(StorageError::corrupt(search.log.path(), error.to_string())),
            };
        }
        if self.recovery_point < end || self.directory_dirty {
            self.flush_now()?;
        }
        Ok(Vec::new())
    }

    fn copy_retained(
        &mut self,
        search: &SegmentSearch,
        first: Located,
    ) -> Result<Replacement, CleaningError> {
        let info = search.info;
        let offsets = first.header.base_offset..self.end_of_first();
        first_batch::confirm(
            search,
            self.log_start_offset(),
            Some(first),
            Some(offsets.end),
        )?;
        let mut aborted = self
            .reader()
            .aborted_transactions(offsets.start, offsets.end)?;
        aborted.retain(|it| offsets.contains(&it.last_offset));
        let shared = &self.shared;
        let mut writer = SegmentWriter::create(
            &shared.disk,
            &shared.directory,
            info.base_offset,
            &self.config,
            Vec::new(),
        )?;
        let mut scan = search.scan(first.position);
        let mut end = first.position;
        while let Some(batch) = scan.next()? {
            let at = writer.out.len();
            writer.out.resize(at + batch.header.size(), 0);
            search
                .log
                .read_exact_at(&mut writer.out[at..], batch.position)?;
            if !verify_crc(&writer.out[at..]) || !offsets.contains(&batch.header.last_offset()) {
                break;
            }
            writer.added(batch.header, &mut Unthrottled)?;
            end = batch.end();
        }
        if end != info.size {
            shared.suspect(info.base_offset);
            return Err(
                StorageError::corrupt(search.log.path(), "a retained batch is invalid").into(),
            );
        }
        let (new, _) = writer.finish(&aborted, info.modified, &mut Unthrottled)?;
        self.cleanings += 1;
        Ok(Replacement::new(
            new,
            vec![info],
            self.identity(),
            Arc::default(),
        ))
    }
}
