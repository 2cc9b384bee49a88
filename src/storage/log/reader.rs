//! Reading a log beside its writer: which bytes answer a fetch.
//!
//! Owned by partitions and request handlers, as many clones as they like. Near the end of the log it
//! answers from memory; further back with a few small reads of index and headers.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::offset_index::OffsetEntry;
use crate::read_plan::ReadPlan;
use crate::scrub::damage::Damage;
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::Located;
use crate::segment::search::{Boundary, SegmentSearch};
use milena_wire::model::{LeaderEpoch, Offset};

use super::damages::Island;
use super::shared::Shared;
use super::view::{RecentBatch, View};

/// Bytes behind the tail that are taken for being in memory.
const WARM_BYTES: u64 = 16 << 20;
/// How often a plan is made anew because a segment vanished between the look and the open.
const ATTEMPTS: usize = 3;

/// Why a read is refused.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// OFFSET_OUT_OF_RANGE: the log has no such offset, and will not have it next.
    #[error(
        "offset {offset} is outside of the log, which has {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        /// What was asked for.
        offset: Offset,
        /// The first offset there is.
        log_start_offset: Offset,
        /// The offset of the next record to be appended.
        log_end_offset: Offset,
    },
    /// CORRUPT_MESSAGE: the next batch lies in bytes that are known to be damaged.
    #[error("{0}")]
    Damaged(Box<Damage>),
    /// The files could not be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A log for reading. Clones are cheap and may live on any thread.
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(super) shared: Arc<Shared>,
}

/// What a fetch asks of one log.
#[derive(Debug, Clone, Copy)]
struct Wanted {
    from: Offset,
    bytes_max: u64,
    /// The end of what may be read: the bound, or the end of the log.
    upper: Offset,
    min_one_batch: bool,
}

/// Whole batches, and what there is behind them.
struct Range {
    start: u64,
    /// Where its first batch ends.
    first_end: u64,
    end: Boundary,
    /// Up to where the segment may be read.
    readable: u64,
}

/// What one look at the view says about a fetch.
enum Look {
    /// There is nothing to read.
    Nothing,
    /// The range is among the newest batches.
    Tail {
        segment: Offset,
        range: Range,
        warm: bool,
    },
    /// The range is somewhere in this segment.
    Segment {
        info: SegmentInfo,
        pending: Vec<OffsetEntry>,
        /// Where the readable part of the segment ends, if that is known.
        end: Option<Boundary>,
        /// The segment behind it.
        next: Option<Offset>,
        /// From this position on, bytes are surely in memory.
        warm_from: u64,
        /// Where the range probably begins: where the read before it ended.
        begins: Option<u64>,
        /// The part of the segment that may be read.
        island: Island,
        /// Whether no append adds to what may be read of it.
        complete: bool,
        /// What of the view this is.
        replacements: u64,
    },
}

impl LogReader {
    /// The place where the log is now: it may have moved since this reader was made.
    fn current(&self) -> &Arc<Shared> {
        let mut current = &self.shared;
        while let Some(next) = current.successor.get() {
            current = next;
        }
        current
    }

    /// Whether the log lives in another directory now.
    pub(super) fn has_moved(&self) -> bool {
        self.shared.successor.get().is_some()
    }

    /// A reader of the place where the log is now, which does not follow it further: what it sees
    /// fits together.
    pub(super) fn pinned(&self) -> LogReader {
        LogReader {
            shared: Arc::clone(self.current()),
        }
    }

    /// Asks where the log is now, and once more if it moved meanwhile.
    pub(super) fn follow<T>(
        &self,
        question: impl Fn(&LogReader) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let reader = self.pinned();
        match question(&reader) {
            Err(_) if reader.shared.successor.get().is_some() => question(&self.pinned()),
            answer => answer,
        }
    }

    /// The first offset there is.
    pub fn log_start_offset(&self) -> Offset {
        self.current().view().log_start_offset
    }

    /// The offset of the next record to be appended.
    pub fn log_end_offset(&self) -> Offset {
        self.current().view().log_end_offset
    }

    /// Where the log starts and ends, both of the same moment.
    pub fn bounds(&self) -> (Offset, Offset) {
        let view = self.current().view();
        (view.log_start_offset, view.log_end_offset)
    }

    /// The segments in which offsets lie, or will lie, by the offsets in their names.
    pub fn segments_of<const N: usize>(&self, offsets: [Offset; N]) -> [Offset; N] {
        let view = self.current().view();
        offsets.map(|offset| {
            let segment = view.segment_at(offset).and_then(|at| view.segments.get(at));
            // The first segment begins with the first append.
            segment.map_or(offset, |segment| segment.base_offset)
        })
    }

    /// Bytes of all segments.
    pub fn size(&self) -> u64 {
        self.current().view().size()
    }

    /// How many segments there are.
    pub fn segments_count(&self) -> usize {
        self.current().view().segments.len()
    }

    /// The newest leader epoch that has, or is about to have, records.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.current()
            .view()
            .epochs
            .latest()
            .map(|entry| entry.epoch)
    }

    /// Where the records of `epoch`, or of the last one before it, end (OffsetForLeaderEpoch, KIP-101).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let view = self.current().view();
        view.epochs.end_offset_for(epoch, view.log_end_offset)
    }

    /// The leader epoch in which an offset was written.
    pub fn epoch_for(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.current().view().epochs.epoch_for(offset)
    }

    /// Finds the batches from the one that contains `from`, or the next that exists, on: at most
    /// `bytes_max` bytes of whole batches below `bound`, from one segment. When the first batch
    /// alone is larger, it comes whole if `min_one_batch` says so (KIP-74), else nothing does.
    ///
    /// # Errors
    /// When the log does not reach `from`, or the next batch is damaged, or files cannot be read.
    pub fn plan(
        &self,
        from: Offset,
        bytes_max: usize,
        bound: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, ReadError> {
        let mut attempt = 1;
        loop {
            let reader = self.pinned();
            match reader.try_plan(from, bytes_max, bound, min_one_batch) {
                // The segment was deleted, cut or moved between the look and the reading: look again.
                Err(ReadError::Storage(
                    StorageError::NotFound { .. } | StorageError::Corrupt { .. },
                )) if attempt < ATTEMPTS => attempt += 1,
                Err(error @ ReadError::Storage(StorageError::Corrupt { .. })) => {
                    reader.shared.suspect(from);
                    return Err(error);
                }
                other => return other,
            }
        }
    }

    fn try_plan(
        &self,
        from: Offset,
        bytes_max: usize,
        bound: Offset,
        min_one_batch: bool,
    ) -> Result<ReadPlan, ReadError> {
        let (mut wanted, mut plan) = {
            let view = self.shared.view();
            let plan = empty_plan(&view, from)?;
            let wanted = Wanted {
                from,
                bytes_max: bytes_max as u64,
                upper: bound.min(view.log_end_offset),
                min_one_batch,
            };
            (wanted, plan)
        };
        while let Some(next) = self.look_once(&wanted, &mut plan)? {
            wanted.from = next;
        }
        Ok(plan)
    }

    /// Fills the plan from one segment; the next segment's base when compaction took all that this
    /// one had from the wanted offset on.
    fn look_once(&self, wanted: &Wanted, plan: &mut ReadPlan) -> Result<Option<Offset>, ReadError> {
        let look = look(&mut self.shared.view(), wanted)?;
        match look {
            Look::Nothing => Ok(None),
            Look::Tail {
                segment,
                range,
                warm,
            } => {
                let log = self.shared.handle(segment, FileKind::Log)?;
                fill(plan, log, &range, wanted, warm);
                Ok(None)
            }
            Look::Segment {
                info,
                pending,
                end,
                next,
                warm_from,
                begins,
                island,
                complete,
                replacements,
            } => {
                let search = self.shared.search(info, pending, &island)?;
                if self.shared.view().replacements != replacements {
                    // The files may be those of the segment that took the place of this one.
                    let path = search.log.path().to_owned();
                    return Err(StorageError::NotFound { path }.into());
                }
                let Some(first) = first_of(&search, begins, wanted.from)? else {
                    return match island.ends_at {
                        Some(damage) => Err(ReadError::Damaged(damage)),
                        None => Ok(next),
                    };
                };
                let range = range_from(&search, first, end, &wanted.up_to(&island))?;
                let warm = first.position >= warm_from;
                let mut view = self.shared.view();
                let (offset, position) = (range.end.next_offset, range.end.position);
                if view.replacements == replacements {
                    view.tail.note_sequel(info.base_offset, offset, position);
                }
                drop(view);
                fill(plan, search.log, &range, wanted, warm);
                plan.complete = complete;
                Ok(None)
            }
        }
    }
}

fn empty_plan(view: &View, from: Offset) -> Result<ReadPlan, ReadError> {
    let (log_start_offset, log_end_offset) = (view.log_start_offset, view.log_end_offset);
    if from < log_start_offset || from > log_end_offset {
        return Err(ReadError::OffsetOutOfRange {
            offset: from,
            log_start_offset,
            log_end_offset,
        });
    }
    Ok(ReadPlan {
        range: None,
        length: 0,
        first_length: 0,
        available: 0,
        complete: false,
        next_offset: from,
        warm: true,
        log_start_offset,
        log_end_offset,
    })
}

fn fill(plan: &mut ReadPlan, log: Arc<dyn DiskFile>, range: &Range, wanted: &Wanted, warm: bool) {
    let bytes = |end: u64| end.saturating_sub(range.start);
    plan.length = usize::try_from(bytes(range.end.position)).unwrap_or(0);
    plan.first_length = usize::try_from(bytes(range.first_end)).unwrap_or(usize::MAX);
    let available = bytes(range.readable).min(wanted.bytes_max);
    plan.available = usize::try_from(available).map_or(plan.length, |some| some.max(plan.length));
    if plan.length > 0 {
        plan.range = Some((log, range.start));
        plan.next_offset = range.end.next_offset;
        plan.warm = warm;
    }
}

impl Wanted {
    /// The same, but no further than the damaged range behind.
    fn up_to(&self, island: &Island) -> Wanted {
        let stop = island.ends_at.as_ref().map(|damage| damage.first_offset);
        Wanted {
            upper: stop.map_or(self.upper, |stop| self.upper.min(stop)),
            ..*self
        }
    }
}

fn look(view: &mut View, wanted: &Wanted) -> Result<Look, ReadError> {
    if wanted.from >= wanted.upper {
        return Ok(Look::Nothing);
    }
    let Some(at) = view.segment_at(wanted.from) else {
        return Ok(Look::Nothing);
    };
    let info = view.segments[at];
    let next = view.segments.get(at + 1).map(|next| next.base_offset);
    let warm_from = match next {
        Some(_) => u64::MAX,
        None => view
            .tail
            .written_from
            .max(info.size.saturating_sub(WARM_BYTES)),
    };
    let island = view.damages.island(info.base_offset, wanted.from);
    let island = island.map_err(ReadError::Damaged)?;
    let damage = island.ends_at.as_ref().map(|damage| damage.first_offset);
    let complete = next.is_some_and(|next| next <= wanted.upper)
        || damage.is_some_and(|damage| damage < wanted.upper);
    let wanted = wanted.up_to(&island);
    if next.is_none()
        && !view.damages.touch(info.base_offset)
        && let Some(range) = in_tail(view, &wanted)
    {
        return Ok(Look::Tail {
            segment: info.base_offset,
            warm: range.start >= warm_from,
            range,
        });
    }
    let mut end = readable_end(view, &info, next, wanted.upper);
    if let (Some(end), Some(damage)) = (&mut end, &island.ends_at) {
        end.position = end.position.min(damage.position);
    }
    Ok(Look::Segment {
        info,
        pending: view.pending_of(at),
        end,
        next,
        warm_from,
        begins: view.tail.take_sequel(info.base_offset, wanted.from),
        island,
        complete,
        replacements: view.replacements,
    })
}

/// The batch with which a range begins.
fn first_of(
    search: &SegmentSearch,
    begins: Option<u64>,
    from: Offset,
) -> Result<Option<Located>, StorageError> {
    if let Some(position) = begins
        && let Some(first) = search.batch_at(position, from)?
    {
        return Ok(Some(first));
    }
    search.batch_reaching(from)
}

/// Answers from the newest batches, if they reach back far enough.
fn in_tail(view: &View, wanted: &Wanted) -> Option<Range> {
    let recent = &view.tail.recent;
    if recent.front()?.base_offset > wanted.from {
        return None;
    }
    let first = recent.partition_point(|batch| batch.next_offset <= wanted.from);
    let RecentBatch {
        position: start,
        end: first_end,
        ..
    } = *recent.get(first)?;
    let limit = start.saturating_add(wanted.bytes_max);
    let readable = recent.partition_point(|batch| batch.next_offset <= wanted.upper);
    let fitting = recent.partition_point(|batch| batch.end <= limit);
    let at_least = if wanted.min_one_batch { first + 1 } else { 0 };
    let behind = readable.min(fitting.max(at_least));
    let last = recent.get(behind.checked_sub(1)?)?;
    Some(Range {
        start,
        first_end,
        end: Boundary {
            position: last.end.max(start),
            next_offset: last.next_offset,
        },
        readable: recent.get(readable.checked_sub(1)?)?.end,
    })
}

/// Where the readable part of a segment ends, as far as the view knows.
fn readable_end(
    view: &View,
    info: &SegmentInfo,
    next: Option<Offset>,
    upper: Offset,
) -> Option<Boundary> {
    let end = next.unwrap_or(view.log_end_offset);
    if end <= upper {
        return Some(Boundary {
            position: info.size,
            next_offset: end,
        });
    }
    let recent = &view.tail.recent;
    if next.is_some() || recent.front()?.base_offset > upper {
        return None;
    }
    let behind = recent.partition_point(|batch| batch.next_offset <= upper);
    recent.get(behind).map(|batch| Boundary {
        position: batch.position,
        next_offset: batch.base_offset,
    })
}

/// The range that begins with the batch `first`.
fn range_from(
    search: &SegmentSearch,
    first: Located,
    readable: Option<Boundary>,
    wanted: &Wanted,
) -> Result<Range, StorageError> {
    let readable = match readable {
        Some(boundary) => boundary,
        None => match search.batch_reaching(wanted.upper)? {
            Some(batch) => Boundary {
                position: batch.position,
                next_offset: batch.header.base_offset,
            },
            None => Boundary {
                position: search.info.size,
                next_offset: wanted.upper,
            },
        },
    };
    Ok(Range {
        start: first.position,
        first_end: first.end(),
        end: end_of(search, first, readable, wanted)?,
        readable: readable.position,
    })
}

/// Where a range that begins with the batch `first` ends.
fn end_of(
    search: &SegmentSearch,
    first: Located,
    readable: Boundary,
    wanted: &Wanted,
) -> Result<Boundary, StorageError> {
    let nothing = Boundary {
        position: first.position,
        next_offset: wanted.from,
    };
    if readable.position <= first.position {
        return Ok(nothing);
    }
    let limit = first.position.saturating_add(wanted.bytes_max);
    if readable.position <= limit {
        return Ok(readable);
    }
    if first.end() > limit {
        return Ok(match wanted.min_one_batch {
            true => Boundary {
                position: first.end(),
                next_offset: first.header.next_offset(),
            },
            false => nothing,
        });
    }
    search.boundary_before(first, limit)
}
