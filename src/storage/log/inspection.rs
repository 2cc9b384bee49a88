//! Inspects a segment for damage and records the damaged ranges.
//!
//! Code that encounters an invalid batch requests an inspection with [`LogReader::suspect`], and
//! the scrubber inspects all segments in turn. An inspection never modifies the file, so an
//! operator can examine or restore it.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::StorageError;
use crate::disk::{Attribute, OpenMode};
use crate::log_dir::META_PROPERTIES;
use crate::offset_index;
use crate::scrub::damage::Damage;
use crate::scrub::walk::{Gap, Step, Walk};
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use milena_wire::model::Offset;

use super::damaged_ranges::IntactRange;
use super::index_check::IndexCheck;
use super::shared::{DamageWatch, Suspect};
use super::{Log, LogReader};

/// The maximum number of ranges per segment. Further damage is merged into the last range.
const RANGES_MAX: usize = 256;

impl Suspect {
    /// Returns the log's reader and the segment's base offset, or `None` if the log was dropped.
    pub fn upgrade(&self) -> Option<(LogReader, Offset)> {
        let shared = self.log.upgrade()?;
        Some((LogReader { shared }, self.segment))
    }

    /// Returns whether both refer to the same segment of the same log.
    pub fn is(&self, other: &Suspect) -> bool {
        self.segment == other.segment && self.log.ptr_eq(&other.log)
    }
}

/// The result of an inspection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The segment's known damage is unchanged.
    AsKnown,
    /// New damage was found, or known damage is gone.
    Changed,
    /// The segment was replaced, truncated or deleted during the inspection.
    Outdated,
}

/// An incremental inspection of one segment. It has its own file handle and runs concurrently with
/// appends.
#[derive(Debug)]
pub struct Inspection {
    reader: LogReader,
    info: SegmentInfo,
    is_active: bool,
    inspection_generation: u32,
    walk: Walk,
    /// `None` if the indexes cannot be read now.
    indexes: Option<IndexCheck>,
    found: Vec<Damage>,
}

impl Inspection {
    /// Checks about a megabyte and returns whether the inspection is finished. Call this on a disk
    /// thread.
    ///
    /// # Errors
    /// Fails if the file is completely unreadable.
    pub fn step(&mut self) -> Result<bool, StorageError> {
        loop {
            match self.walk.next()? {
                Step::Batch(batch) => {
                    if let Some(indexes) = &mut self.indexes {
                        indexes.note(&batch, &**self.walk.file())?;
                    }
                }
                Step::Gap(gap) => self.note(&gap),
                Step::Pause => return Ok(false),
                Step::End => {
                    if let Some(indexes) = self.indexes.as_ref().filter(|_| self.found.is_empty()) {
                        indexes.protect(&self.reader, &**self.walk.file());
                    }
                    return Ok(true);
                }
            }
        }
    }

    fn note(&mut self, gap: &Gap) {
        let damage = Damage::of(self.info.base_offset, gap);
        let is_full = self.found.len() == RANGES_MAX;
        match self.found.last_mut() {
            Some(last) if is_full => {
                last.end = damage.end;
                last.next_offset = damage.next_offset;
            }
            _ => self.found.push(damage),
        }
    }

    /// Returns the number of bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.walk.bytes_read()
    }

    /// Publishes and logs the findings of a finished inspection. Does no disk I/O.
    pub fn conclude(self) -> Verdict {
        let base = self.info.base_offset;
        let path = self.walk.file().path().to_owned();
        let mut view = self.reader.shared.view();
        let now = view.segments.iter().find(|info| info.base_offset == base);
        let same = now.is_some_and(|now| {
            if self.is_active {
                now.size >= self.info.size
            } else {
                now.size == self.info.size
            }
        });
        if !same || view.inspection_generation != self.inspection_generation {
            return Verdict::Outdated;
        }
        if self.found.is_empty() && self.indexes.is_some_and(|it| !it.has_passed()) {
            let why = format!("an index of {} is damaged", path.display());
            self.reader.shared.suspects.note(base, &why);
        }
        let known = view.damages.of(base).to_vec();
        if known == self.found {
            return Verdict::AsKnown;
        }
        view.damages.replace(base, self.found.clone());
        drop(view);
        log_changes(&path, &known, &self.found);
        Verdict::Changed
    }
}

fn log_changes(path: &std::path::Path, known: &[Damage], found: &[Damage]) {
    for damage in found.iter().filter(|damage| !known.contains(damage)) {
        log::error!(
            "{}: bytes {} to {} are damaged: {}; fetches of offsets from {} up to {} wait for the repair from another replica, or else fail with CORRUPT_MESSAGE",
            path.display(),
            damage.position,
            damage.end,
            damage.why,
            damage.first_offset,
            damage.next_offset
        );
    }
    if found.is_empty() {
        log::info!("{}: the segment is no longer damaged", path.display());
    }
}

impl LogReader {
    /// Returns the known damaged ranges, in log order, without those of deleted records.
    pub fn damages(&self) -> Vec<Damage> {
        let view = self.shared.view();
        let start = view.log_start_offset;
        let is_retained = |it: &&Damage| it.next_offset > start || it.first_offset >= start;
        view.damages
            .ranges
            .iter()
            .filter(is_retained)
            .cloned()
            .collect()
    }

    /// Returns a retained damaged range whose batches the producer state may lack.
    #[doc(hidden)]
    pub fn damage_in_producer_state(&self) -> Option<Damage> {
        let view = self.shared.view();
        let is_retained = |range: &&Damage| range.next_offset > view.log_start_offset;
        let mut ranges = view.damages.ranges.iter().filter(is_retained);
        ranges
            .find(|range| view.damages.affects_producer_state(range))
            .cloned()
    }

    /// Returns the number of known damaged ranges.
    pub fn damages_count(&self) -> usize {
        self.damages().len()
    }

    /// Whether a segment waits for [`Log::rebuild_indexes`].
    #[doc(hidden)]
    pub fn has_suspect_index(&self, segment: Offset) -> bool {
        self.shared.suspects.contains(segment)
    }

    /// Requests an inspection of the segment that covers `offset`. Can be called from any thread,
    /// and repeatedly.
    pub fn suspect(&self, offset: Offset) {
        self.shared.suspect(offset);
    }

    /// Verifies up to `bytes_max` bytes from `from`, and requests an inspection if a batch is
    /// damaged. Call this on a disk thread.
    pub fn check(&self, from: Offset, bytes_max: usize) {
        let _ = self.plan_verified(from, bytes_max, Offset(i64::MAX), true);
    }

    /// Returns the base offset of the first segment after `behind` that has batches.
    #[doc(hidden)]
    pub fn segment_behind(&self, behind: Option<Offset>) -> Option<Offset> {
        let view = self.shared.view();
        let from = view
            .segments
            .partition_point(|it| Some(it.base_offset) <= behind);
        let found = view.segments[from..].iter().find(|it| it.size > 0);
        found.map(|it| it.base_offset)
    }

    /// Returns the offset at which the batches of the segments before `next` end. Blocks.
    ///
    /// # Errors
    /// Fails if the last of those segments cannot be read.
    #[doc(hidden)]
    pub fn end_before(&self, next: Offset) -> Result<Offset, StorageError> {
        self.follow(|reader| {
            let view = reader.shared.view();
            let earlier = view.segments.partition_point(|it| it.base_offset < next);
            let Some(&info) = view.segments[..earlier].iter().rfind(|it| it.size > 0) else {
                return Ok(view.log_start_offset);
            };
            drop(view);
            let search = reader
                .shared
                .search(info, Vec::new(), &IntactRange::WHOLE)?;
            let mut scan = search.scan(search.scan_start(next + -1)?);
            let mut end = info.base_offset;
            while let Some(batch) = scan.next()? {
                end = batch.header.next_offset();
            }
            Ok(end)
        })
    }

    /// Records that no replica has the offsets of a gap before a segment. The attribute of that
    /// segment's time index holds the gap's start. Blocks.
    ///
    /// # Errors
    /// Fails if that index cannot be opened.
    #[doc(hidden)]
    pub fn accept_gap(&self, gap: &Range<Offset>) -> Result<(), StorageError> {
        if !self.is_accepted_gap(gap) {
            let path = self.current().path(gap.end, FileKind::TimeIndex);
            let index = self.shared.disk.open(&path, OpenMode::Write)?;
            Attribute::AcceptedGapStart.set(&*index, gap.start.0.cast_unsigned());
        }
        Ok(())
    }

    /// Whether [`LogReader::accept_gap`] was called for this gap. Blocks.
    #[doc(hidden)]
    pub fn is_accepted_gap(&self, gap: &Range<Offset>) -> bool {
        let path = self.current().path(gap.end, FileKind::TimeIndex);
        let index = self.shared.disk.open(&path, OpenMode::Read);
        let start = index
            .ok()
            .and_then(|index| Attribute::AcceptedGapStart.get(&*index));
        start.is_some_and(|it| it.cast_signed() <= gap.start.0)
    }

    /// Returns the base offset of the first closed segment after `behind`.
    pub fn rolled_segment_behind(&self, behind: Option<Offset>) -> Option<Offset> {
        let view = self.shared.view();
        let from = view
            .segments
            .partition_point(|info| behind.is_some_and(|behind| info.base_offset <= behind));
        let rolled = &view.segments[..view.segments.len().saturating_sub(1)];
        rolled.get(from).map(|info| info.base_offset)
    }

    /// Starts an inspection of a segment. Returns `None` if the segment no longer exists. If only
    /// its file is gone, the whole segment is recorded as damaged.
    ///
    /// # Errors
    /// Fails if the segment's file cannot be opened.
    pub fn inspect(&self, segment: Offset) -> Result<Option<Inspection>, StorageError> {
        let (info, extent, is_active, inspection_generation) = {
            let view = self.shared.view();
            let found = view
                .segments
                .binary_search_by_key(&segment, |info| info.base_offset);
            let Some((at, info)) = found.ok().and_then(|at| Some((at, view.segments.get(at)?)))
            else {
                return Ok(None);
            };
            let is_active = at + 1 == view.segments.len();
            (
                *info,
                view.extent(at),
                is_active,
                view.inspection_generation,
            )
        };
        let path = self.shared.path(segment, FileKind::Log);
        // During a compaction swap, the path may still refer to the old segment.
        let pinned = self.shared.handles.pinned(segment, FileKind::Log);
        let is_swapping = pinned.is_some();
        let opened = pinned.map_or_else(|| self.shared.disk.open(&path, OpenMode::Read), Ok);
        let file = match opened {
            Err(error) if error.is_not_found() => {
                self.note_missing(segment, inspection_generation)?;
                return Ok(None);
            }
            file => file?,
        };
        let mut trusted =
            offset_index::trusted_entries(&*self.shared.disk, &path, segment, info.size);
        trusted.retain(|_| !is_swapping);
        Ok(Some(Inspection {
            reader: self.clone(),
            info,
            is_active,
            inspection_generation,
            indexes: IndexCheck::begin(self, &info, extent.next.filter(|_| is_active))
                .filter(|_| !is_swapping),
            walk: Walk::new(file, extent).trusting(trusted),
            found: Vec::new(),
        }))
    }

    /// Records a segment whose file was not found as damaged, unless the log has removed it. The
    /// log takes a segment out of the view, or changes the generation, before it renames the file.
    fn note_missing(&self, segment: Offset, generation: u32) -> Result<(), StorageError> {
        let shared = &self.shared;
        // A disk that was unmounted fails as a whole.
        let is_mounted = || {
            shared
                .disk
                .exists(&shared.directory.with_file_name(META_PROPERTIES))
        };
        if shared.is_retired.load(Ordering::Acquire)
            || self.has_moved()
            || !(shared.disk.exists(&shared.directory)? || is_mounted()?)
        {
            return Ok(());
        }
        let mut view = self.shared.view();
        let at = view.segments.position_of(segment);
        let Some(at) = at.filter(|_| view.inspection_generation == generation) else {
            return Ok(());
        };
        let extent = view.extent(at);
        let found = [Damage {
            segment,
            position: 0,
            end: extent.length,
            first_offset: segment,
            next_offset: extent.next.unwrap_or(segment),
            why: "the file is missing".to_owned(),
        }];
        let known = view.damages.of(segment).to_vec();
        if extent.length > 0 && known != found {
            view.damages.replace(segment, found.to_vec());
            drop(view);
            log_changes(&self.shared.path(segment, FileKind::Log), &known, &found);
        }
        Ok(())
    }

    /// Restores the damaged ranges recorded by an earlier run and requests a new inspection of
    /// each.
    pub fn expect_damages(&self, ranges: &[Damage]) {
        let mut segments = Vec::new();
        {
            let mut view = self.shared.view();
            for range in ranges {
                let info = view
                    .segments
                    .iter()
                    .find(|info| info.base_offset == range.segment);
                let inside = info.is_some_and(|info| range.end <= info.size);
                if !inside || range.next_offset > view.log_end_offset {
                    continue;
                }
                log::error!(
                    "{}/{range}; recorded before this startup, inspecting it again",
                    self.shared.directory.display()
                );
                let mut known = view.damages.of(range.segment).to_vec();
                if !known.iter().any(|known| known.position == range.position) {
                    known.push(range.clone());
                    view.damages.replace(range.segment, known);
                }
                segments.push(range.segment);
            }
        }
        segments.dedup();
        for segment in segments {
            self.suspect(segment);
        }
    }

    /// Returns the log's directory, which identifies it.
    pub fn directory(&self) -> &PathBuf {
        &self.shared.directory
    }
}

impl Log {
    /// Announces that the directory is about to be renamed or removed, which is then no damage.
    #[doc(hidden)]
    pub fn retire(&self) {
        self.shared.is_retired.store(true, Ordering::Release);
    }

    /// Registers `watch` to receive suspect segments, starting with those reported so far.
    pub fn watch_damage(&self, watch: Arc<dyn DamageWatch>) {
        // Set once, when the log is opened.
        let _ = self.shared.watch.set(watch);
        let suspected = std::mem::take(&mut self.shared.view().damages.suspected);
        for segment in suspected {
            self.shared.suspect(segment);
        }
    }
}
