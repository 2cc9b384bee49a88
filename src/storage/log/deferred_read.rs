//! Decides which reads an arbiter may do itself, and defers the others to a thread that may wait.
//!
//! Asking the kernel whether a range is cached makes the asking thread read ahead, so age decides:
//! records that were appended within the last moments count as cached. All others are verified.
//! Invariant: a deferred read returns nothing from a log that was truncated after the read was
//! deferred.

use milena_wire::model::{Offset, Timestamp};

use super::reader::{LogReader, ReadError, bytes_in_tail, empty_plan};
use crate::StorageError;
use crate::read_plan::ReadPlan;

/// The largest older range at the end of a log for which the kernel is asked. It spares consumers
/// that poll rarely a detour for each of their partitions.
const PROBED_BYTES_MAX: u64 = 128 << 10;

/// A read that may have to wait for the device.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct DeferredRead {
    reader: LogReader,
    from: Offset,
    bytes_max: usize,
    bound: Offset,
    min_one_batch: bool,
    /// The log's count of truncations and compaction swaps when the read was deferred.
    generation: u32,
}

impl LogReader {
    /// Like [`LogReader::plan`], but never waits for the device. If the records may not be in
    /// memory, the plan is empty apart from an estimate of the available bytes, and the caller must
    /// run the deferred read.
    ///
    /// # Errors
    /// As [`LogReader::plan`].
    #[doc(hidden)]
    pub fn plan_or_defer(
        &self,
        (from, bound): (Offset, Offset),
        bytes_max: usize,
        min_one_batch: bool,
        now: Timestamp,
    ) -> Result<(ReadPlan, Option<DeferredRead>), ReadError> {
        let shared = self.current();
        let plan = |warm| {
            let plan = self.plan(from, bytes_max, bound, min_one_batch)?;
            Ok::<_, ReadError>(ReadPlan { warm, ..plan })
        };
        let view = shared.view();
        let mut estimate = empty_plan(&view, from)?;
        let upper = bound.min(view.log_end_offset);
        if from >= upper {
            return Ok((estimate, None));
        }
        if let Some(damage) = view.damages.ranges.iter().find(|it| it.holds(from)) {
            return Err(ReadError::Damaged(Box::new(damage.clone())));
        }
        // A plan keeps its file open, and the caller limits how many deferred reads it runs.
        let may_plan = !shared.handles.are_scarce();
        if may_plan && view.tail.fresh.contain(from, now) || !shared.disk.waits() {
            drop(view);
            return Ok((plan(true)?, None));
        }
        let in_tail = bytes_in_tail(&view, from, upper);
        let generation = view.inspection_generation;
        drop(view);
        let is_small = in_tail.is_some_and(|bytes| bytes <= PROBED_BYTES_MAX);
        // After an error, the deferred read locates the damage.
        if may_plan
            && is_small
            && shared.handles.count() > 0
            && let Ok(plan) = plan(false)
            && plan.is_in_memory()
            && let Ok(plan) = self.pinned().verify(plan, from)
        {
            return Ok((ReadPlan { warm: true, ..plan }, None));
        }
        let known = in_tail.and_then(|bytes| usize::try_from(bytes).ok());
        estimate.available = known.unwrap_or(usize::MAX).min(bytes_max).max(1);
        estimate.complete = known.is_none();
        let deferred = DeferredRead {
            reader: self.pinned(),
            from,
            bytes_max,
            bound: upper,
            min_one_batch,
            generation,
        };
        Ok((estimate, Some(deferred)))
    }
}

impl DeferredRead {
    /// Returns the log and the first offset of the read.
    pub fn source(&self) -> (&LogReader, Offset) {
        (&self.reader, self.from)
    }

    /// Plans and verifies the read, which loads it into the page cache. Blocks. Returns `None` if
    /// the log has changed or new damage is found, so that the partition must be asked again.
    ///
    /// # Errors
    /// If the next batch is damaged, or a file cannot be read.
    pub fn run(&self) -> Result<Option<ReadPlan>, ReadError> {
        let reader = &self.reader;
        let known = reader.damages_count();
        let loaded =
            reader.plan_verified(self.from, self.bytes_max, self.bound, self.min_one_batch);
        let has_changed =
            reader.has_moved() || reader.shared.view().inspection_generation != self.generation;
        match loaded {
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(None),
            _ if has_changed => Ok(None),
            Err(ReadError::Damaged(damage)) if damage.holds(self.from) => Ok(None),
            Err(ReadError::Storage(
                StorageError::Corrupt { .. } | StorageError::NotFound { .. },
            )) if reader.damages_count() != known || reader.locate_damage(self.from)? => Ok(None),
            loaded => loaded.map(Some),
        }
    }
}
