//! Verifies the batches of a read before they are served: their checksums, offsets and epochs.
//!
//! Invariant: a verified plan ends before the first damaged batch.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::offset_index;
use crate::read_plan::ReadPlan;
use crate::scrub::walk::{Extent, Walk};
use crate::segment::names::FileKind;
use crate::segment::scan::Located;
use milena_wire::model::Offset;

use super::{LogReader, ReadError, first_batch};

impl LogReader {
    /// Like [`LogReader::plan`], but reads and verifies the range. Blocks.
    ///
    /// # Errors
    /// Also fails if the first batch turns out to be damaged.
    #[doc(hidden)]
    pub fn plan_verified(
        &self,
        from: Offset,
        bytes_max: usize,
        bound: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, ReadError> {
        let attempt = || {
            self.pinned()
                .verify(self.plan(from, bytes_max, bound, min_one_batch)?, from)
        };
        // Compaction or a move may have replaced the segment during the first attempt.
        attempt().or_else(|_| attempt()).inspect_err(|error| {
            if let ReadError::Storage(
                StorageError::Corrupt { .. } | StorageError::NotFound { .. },
            ) = error
            {
                self.current().suspect(from);
            }
        })
    }

    /// Returns the intact part of a plan for offset `from`.
    pub(super) fn verify(&self, mut plan: ReadPlan, from: Offset) -> Result<ReadPlan, ReadError> {
        let Some((file, start)) = plan.range.clone() else {
            return Ok(plan);
        };
        let extent = Extent {
            base_offset: plan.segment,
            length: start + plan.length as u64,
            next: Some(plan.next_offset),
            epochs: self.shared.view().epochs.clone(),
        };
        let end = extent.length;
        let intact = self.intact_batches(&file, extent, start)?;
        if intact.is_none_or(|(_, last)| last.end() < end) {
            self.shared.suspect(plan.segment);
            plan.complete = true;
        }
        let Some((first, last)) = intact.filter(|(it, _)| it.header.last_offset() >= from) else {
            let detail = format!("the batch for offset {from} is invalid");
            return Err(StorageError::corrupt(file.path(), detail).into());
        };
        if first.header.base_offset < from {
            self.confirm_start(plan.segment, first, from)?;
        }
        Ok(ReadPlan {
            length: (last.end() - start) as usize,
            next_offset: last.header.next_offset(),
            warm: true,
            ..plan
        })
    }

    /// Walks a range, and compares its batches with the index of a compacted segment. The whole
    /// index is verified only if they differ.
    fn intact_batches(
        &self,
        file: &Arc<dyn DiskFile>,
        extent: Extent,
        start: u64,
    ) -> Result<Option<(Located, Located)>, StorageError> {
        let (base, end) = (extent.base_offset, extent.length);
        let walk = |entries| {
            Walk::new(Arc::clone(file), extent.clone())
                .trusting(entries)
                .intact_batches(start)
        };
        let view = self.shared.view();
        let info = view.segments.position_of(base).map(|at| view.segments[at]);
        drop(view);
        let indexed = info.filter(|it| it.offset_entries > 0).and_then(|info| {
            let index = self.shared.handle(base, FileKind::OffsetIndex).ok()?;
            let entries =
                offset_index::entries_within(&*index, info.offset_entries, base, start..end)?;
            Some((entries, index, info.size))
        });
        let Some((entries, index, size)) = indexed else {
            return walk(Vec::new());
        };
        let intact = walk(entries)?;
        if intact.is_some_and(|(_, last)| last.end() == end)
            || offset_index::read_verified(&*index, base, size).is_some()
        {
            return Ok(intact);
        }
        walk(Vec::new())
    }

    /// Checks that a read really starts inside the batch `first`.
    fn confirm_start(
        &self,
        segment: Offset,
        first: Located,
        from: Offset,
    ) -> Result<(), ReadError> {
        let view = self.shared.view();
        let Some(at) = view.segments.position_of(segment) else {
            return Ok(());
        };
        let intact = view
            .damages
            .intact_range(segment, from)
            .map_err(ReadError::Damaged)?;
        let info = view.segments[at];
        let pending = view.pending_of(at);
        let end = view.extent(at).next;
        drop(view);
        let search = self.shared.search(info, pending, &intact)?;
        Ok(first_batch::confirm(&search, from, Some(first), end)?)
    }

    /// Inspects the segment of `from` and, if that is intact, the next one, in which a read may
    /// have continued. Returns whether the known damage has changed. Blocks.
    pub(super) fn locate_damage(&self, from: Offset) -> Result<bool, StorageError> {
        let known = self.damages();
        let [segment] = self.segments_of([from]);
        for segment in std::iter::once(segment).chain(self.segment_behind(Some(segment))) {
            if let Some(mut inspection) = self.inspect(segment)? {
                while !inspection.step()? {}
                inspection.conclude();
            }
            if self.damages() != known {
                // The scrubber stores the ranges, and starts their repair.
                self.shared.suspect(segment);
                return Ok(true);
            }
        }
        Ok(false)
    }
}
