//! Plans fetches: finds the byte range to return, concurrently with the writer.
//!
//! Partitions and request handlers hold clones of [`LogReader`]. Near the log end a plan comes from
//! memory. Further back it takes a few small reads of the index and of batch headers, which an
//! arbiter leaves to a disk thread (`deferred_read`).

use std::sync::Arc;

use super::recency::WARM_BYTES;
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

use super::damaged_ranges::IntactRange;
use super::first_batch;
use super::shared::SharedLog;
use super::view::{RecentBatch, View};

/// The number of planning attempts when segments disappear between lookup and open.
const ATTEMPTS: usize = 3;

/// An error from reading a log.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the log start or above the log end (OFFSET_OUT_OF_RANGE).
    #[error(
        "offset {offset} is outside of the log, which has {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset of the log.
        log_start_offset: Offset,
        /// The offset of the next record to be appended.
        log_end_offset: Offset,
    },
    /// The next batch is in a known damaged range (CORRUPT_MESSAGE).
    #[error("{0}")]
    Damaged(Box<Damage>),
    /// The files could not be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A read handle to a log. It is cheap to clone and usable on any thread.
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(super) shared: Arc<SharedLog>,
}

/// The parameters of a read.
#[derive(Debug, Clone, Copy)]
struct ReadRequest {
    from: Offset,
    bytes_max: u64,
    /// The exclusive upper offset: the caller's bound or the log end offset, whichever is lower.
    upper: Offset,
    min_one_batch: bool,
}

/// A byte range of whole batches in a segment.
struct Range {
    start: u64,
    /// The end position of the first batch.
    first_end: u64,
    end: Boundary,
    /// The position up to which the segment is readable, ignoring the size limit.
    readable: u64,
}

/// The location of a read, as far as the in-memory view determines it.
enum Location {
    /// There is nothing to read.
    Nothing,
    /// The range is among the newest batches.
    Tail {
        segment: Offset,
        range: Range,
        warm: bool,
    },
    /// The range has to be searched for in this segment.
    Segment {
        info: SegmentInfo,
        pending: Vec<OffsetEntry>,
        /// The end of the segment's readable part, if known.
        end: Option<Boundary>,
        /// The base offset of the next segment.
        next: Option<Offset>,
        /// The position from which data is assumed to be in the page cache.
        warm_from: u64,
        /// The likely start position, where the previous read ended.
        begins: Option<u64>,
        /// The intact part of the segment.
        intact_range: IntactRange,
        /// Whether appends can no longer extend the readable part.
        complete: bool,
        /// The view's replacement count at the time of the lookup.
        replacements: u64,
    },
}

impl LogReader {
    /// Returns the log's current state, following any moves between directories.
    pub(super) fn current(&self) -> &Arc<SharedLog> {
        let mut current = &self.shared;
        while let Some(next) = current.successor.get() {
            current = next;
        }
        current
    }

    /// Returns whether the log has moved to another directory.
    pub(super) fn has_moved(&self) -> bool {
        self.shared.successor.get().is_some()
    }

    /// Returns a reader bound to the log's current directory, for consistent multi-step reads.
    pub(super) fn pinned(&self) -> LogReader {
        LogReader {
            shared: Arc::clone(self.current()),
        }
    }

    /// Runs a query on the current log, and retries once if it failed because the log moved.
    pub(super) fn follow<T>(
        &self,
        query: impl Fn(&LogReader) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let reader = self.pinned();
        match query(&reader) {
            Err(_) if reader.shared.successor.get().is_some() => query(&self.pinned()),
            result => result,
        }
    }

    /// Returns the first offset of the log.
    pub fn log_start_offset(&self) -> Offset {
        self.current().view().log_start_offset
    }

    /// Returns the offset of the next record to be appended.
    pub fn log_end_offset(&self) -> Offset {
        self.current().view().log_end_offset
    }

    /// Returns the log start and end offsets, read atomically.
    pub fn bounds(&self) -> (Offset, Offset) {
        let view = self.current().view();
        (view.log_start_offset, view.log_end_offset)
    }

    /// Returns the base offset of the segment that contains, or will contain, each offset.
    pub fn segments_of<const N: usize>(&self, offsets: [Offset; N]) -> [Offset; N] {
        let view = self.current().view();
        offsets.map(|offset| {
            let segment = view.segment_at(offset).and_then(|at| view.segments.get(at));
            // An empty log's first segment will start at the first appended offset.
            segment.map_or(offset, |segment| segment.base_offset)
        })
    }

    /// Returns the total size of all segments.
    pub fn size(&self) -> u64 {
        self.current().view().size()
    }

    /// Returns the number of segments.
    pub fn segments_count(&self) -> usize {
        self.current().view().segments.len()
    }

    /// Returns the latest leader epoch, which may have no records yet.
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.current()
            .view()
            .epochs
            .latest()
            .map(|entry| entry.epoch)
    }

    /// Returns the largest epoch at or below `epoch` and its end offset (OffsetForLeaderEpoch,
    /// KIP-101).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let view = self.current().view();
        view.epochs.end_offset_for(epoch, view.log_end_offset)
    }

    /// Returns the newest `count` leader epochs with their start offsets, oldest first.
    #[doc(hidden)]
    pub fn epoch_starts(&self, count: usize) -> Vec<(LeaderEpoch, Offset)> {
        let view = self.current().view();
        let entries = view.epochs.entries();
        let newest = &entries[entries.len().saturating_sub(count)..];
        newest
            .iter()
            .map(|it| (it.epoch, it.start_offset))
            .collect()
    }

    /// Returns the leader epoch in which `offset` was written.
    pub fn epoch_for(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.current().view().epochs.epoch_for(offset)
    }

    /// Plans a read that starts at the batch containing `from`, or at the next existing one.
    ///
    /// The plan covers at most `bytes_max` bytes of whole batches below `bound`, from one segment.
    /// If the first batch alone exceeds the limit, it is included only with `min_one_batch`
    /// (KIP-74).
    ///
    /// # Errors
    /// Fails if `from` is out of range, the next batch is damaged, or a file cannot be read.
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
                // The segment was deleted, truncated or moved after the lookup, so retry.
                Err(ReadError::Storage(
                    StorageError::NotFound { .. } | StorageError::Corrupt { .. },
                )) if attempt < ATTEMPTS => attempt += 1,
                Err(
                    error @ ReadError::Storage(
                        StorageError::NotFound { .. } | StorageError::Corrupt { .. },
                    ),
                ) => {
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
            let wanted = ReadRequest {
                from,
                bytes_max: bytes_max as u64,
                upper: bound.min(view.log_end_offset),
                min_one_batch,
            };
            (wanted, plan)
        };
        while let Some(next) = self.plan_segment(&wanted, &mut plan)? {
            wanted.from = next;
        }
        Ok(plan)
    }

    /// Fills the plan from one segment. If compaction has removed all its batches from the
    /// requested offset on, returns the next segment's base offset instead.
    fn plan_segment(
        &self,
        wanted: &ReadRequest,
        plan: &mut ReadPlan,
    ) -> Result<Option<Offset>, ReadError> {
        let location = locate(&mut self.shared.view(), wanted)?;
        match location {
            Location::Nothing => Ok(None),
            Location::Tail {
                segment,
                range,
                warm,
            } => {
                let log = self.shared.handle(segment, FileKind::Log)?;
                plan.segment = segment;
                fill(plan, log, &range, wanted, warm);
                Ok(None)
            }
            Location::Segment {
                info,
                pending,
                end,
                next,
                warm_from,
                begins,
                intact_range,
                complete,
                replacements,
            } => {
                let search = self.shared.search(info, pending, &intact_range)?;
                if self.shared.view().replacements != replacements {
                    // The opened files may belong to the segment that replaced this one.
                    let path = search.log.path().to_owned();
                    return Err(StorageError::NotFound { path }.into());
                }
                let first = first_of(&search, begins, wanted.from)?;
                if first.is_none_or(|first| first.header.base_offset > wanted.from) {
                    first_batch::confirm(&search, wanted.from, first, next)?;
                }
                let Some(first) = first else {
                    return match intact_range.ends_at {
                        Some(damage) => Err(ReadError::Damaged(damage)),
                        None => Ok(next),
                    };
                };
                let range = range_from(&search, first, end, &wanted.up_to(&intact_range))?;
                let warm = first.position >= warm_from;
                let mut view = self.shared.view();
                view.cache_window.note_read((info.base_offset, range.start));
                let offset = range.end.next_offset;
                let position = range.end.position;
                if view.replacements == replacements {
                    view.tail.add_read_hint(info.base_offset, offset, position);
                }
                drop(view);
                fill(plan, search.log, &range, wanted, warm);
                plan.segment = info.base_offset;
                plan.complete = complete;
                Ok(None)
            }
        }
    }
}

pub(super) fn empty_plan(view: &View, from: Offset) -> Result<ReadPlan, ReadError> {
    let log_start_offset = view.log_start_offset;
    let log_end_offset = view.log_end_offset;
    if from < log_start_offset || from > log_end_offset {
        return Err(ReadError::OffsetOutOfRange {
            offset: from,
            log_start_offset,
            log_end_offset,
        });
    }
    Ok(ReadPlan {
        log_start_offset,
        log_end_offset,
        ..ReadPlan::empty(from)
    })
}

fn fill(
    plan: &mut ReadPlan,
    log: Arc<dyn DiskFile>,
    range: &Range,
    wanted: &ReadRequest,
    warm: bool,
) {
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

impl ReadRequest {
    /// Returns the request with its upper bound lowered to the next damaged range.
    fn up_to(&self, intact_range: &IntactRange) -> ReadRequest {
        let stop = intact_range
            .ends_at
            .as_ref()
            .map(|damage| damage.first_offset);
        ReadRequest {
            upper: stop.map_or(self.upper, |stop| self.upper.min(stop)),
            ..*self
        }
    }
}

fn locate(view: &mut View, wanted: &ReadRequest) -> Result<Location, ReadError> {
    if wanted.from >= wanted.upper {
        return Ok(Location::Nothing);
    }
    let Some(at) = view.segment_at(wanted.from) else {
        return Ok(Location::Nothing);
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
    let intact_range = view
        .damages
        .intact_range(info.base_offset, wanted.from)
        .map_err(ReadError::Damaged)?;
    let damage = intact_range
        .ends_at
        .as_ref()
        .map(|damage| damage.first_offset);
    let complete = next.is_some_and(|next| next <= wanted.upper)
        || damage.is_some_and(|damage| damage < wanted.upper);
    let wanted = wanted.up_to(&intact_range);
    if next.is_none()
        && !view.damages.touch(info.base_offset)
        && let Some(range) = in_tail(view, &wanted)
    {
        view.cache_window.note_read((info.base_offset, range.start));
        return Ok(Location::Tail {
            segment: info.base_offset,
            warm: range.start >= warm_from,
            range,
        });
    }
    let mut end = readable_end(view, &info, next, wanted.upper);
    if let (Some(end), Some(damage)) = (&mut end, &intact_range.ends_at) {
        end.position = end.position.min(damage.position);
    }
    Ok(Location::Segment {
        info,
        pending: view.pending_of(at),
        end,
        next,
        warm_from,
        begins: view.tail.take_read_hint(info.base_offset, wanted.from),
        intact_range,
        complete,
        replacements: view.replacements,
    })
}

/// Finds the first batch of a read, trying the hinted position before the index.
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

/// Returns the bytes from `from` up to `upper`, if the cached recent batches reach back far enough.
pub(super) fn bytes_in_tail(view: &View, from: Offset, upper: Offset) -> Option<u64> {
    let wanted = ReadRequest {
        from,
        bytes_max: u64::MAX,
        upper,
        min_one_batch: true,
    };
    in_tail(view, &wanted).map(|range| range.readable.saturating_sub(range.start))
}

/// Finds the range among the cached recent batches, if they reach back far enough.
fn in_tail(view: &View, wanted: &ReadRequest) -> Option<Range> {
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

/// Returns the end of a segment's readable part, if the view alone determines it.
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

/// Computes the range that starts with batch `first`.
fn range_from(
    search: &SegmentSearch,
    first: Located,
    readable: Option<Boundary>,
    wanted: &ReadRequest,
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

/// Returns the end of the range that starts with batch `first`.
fn end_of(
    search: &SegmentSearch,
    first: Located,
    readable: Boundary,
    wanted: &ReadRequest,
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
        return Ok(if wanted.min_one_batch {
            Boundary {
                position: first.end(),
                next_offset: first.header.next_offset(),
            }
        } else {
            nothing
        });
    }
    search.boundary_before(first, limit)
}
