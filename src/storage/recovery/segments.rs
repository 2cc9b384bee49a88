//! Loads the segments of a log. Segments below the recovery point are trusted from the directory
//! listing. Above it, every batch is validated.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::{DiskFile, OpenMode};
use crate::index_file::IndexEntry;
use crate::offset_index::{self, OffsetEntry};
use crate::segment::SegmentInfo;
use crate::segment::names::FileKind;
use crate::segment::scan::{BatchScan, HeaderScan, Located, Torn};
use crate::segment::search::SegmentSearch;
use crate::time_index::{self, TimeEntry};
use milena_wire::model::Offset;

use super::context::{DamagedTail, RecoveryContext};
use super::damaged_segment::{index_valid_batches, walk_over_damage};
use super::damaged_tail::{Plausibility, classify, permit_cut};
use super::epoch_scan::EpochScan;
use super::existing_indexes::ExistingIndexes;
use super::index_builder::{IndexBuilder, later, no_timestamp};
use super::inventory::{Inventory, SegmentFiles, replace_with_empty, set_aside};
use super::recovered::{ActiveSegmentState, RecoveryInput, RecoveryReport};

/// The number of scanned bytes between two progress reports.
const PROGRESS_INTERVAL_BYTES: u64 = 8 << 20;

/// How much of the first removed batch a truncation keeps until it is durable. If the process ends
/// before that, this incomplete batch makes recovery flush the file, which would otherwise look
/// intact.
pub(crate) const TRUNCATION_MARK_BYTES: u64 = 1;

/// Loads the segments of one log.
pub(super) struct Loader<'a> {
    pub(super) context: &'a RecoveryContext<'a>,
    pub(super) input: &'a RecoveryInput,
    pub(super) epochs: EpochScan,
    pub(super) report: &'a mut RecoveryReport,
}

/// The loaded segments in offset order. The last one becomes the active segment.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    pub(super) segments: Vec<SegmentInfo>,
    pub(super) active: Option<ActiveSegmentState>,
    pub(super) log_end_offset: Offset,
    /// The base offset of the segment that `active` and `log_end_offset` were read from.
    inspected_base: Option<Offset>,
}

impl Loaded {
    fn push(&mut self, inspected: Inspected) {
        self.log_end_offset = inspected.next_offset;
        self.active = Some(inspected.active);
        self.inspected_base = Some(inspected.info.base_offset);
        self.segments.push(inspected.info);
    }
}

/// A segment whose content has been read.
struct Inspected {
    info: SegmentInfo,
    active: ActiveSegmentState,
    next_offset: Offset,
    torn: Option<Torn>,
}

impl Loader<'_> {
    pub(super) fn load(&mut self, inventory: &Inventory) -> Result<Loaded, StorageError> {
        let mut loaded = Loaded::default();
        let progress = self.context.options.progress;
        progress.found(self.bytes_to_scan(inventory));
        let mut rest = inventory.iter().peekable();
        while let Some((base_offset, found)) = rest.next() {
            let next = rest.peek().map(|(next, _)| **next);
            if self.is_trusted(next) {
                let info = if has_indexes(found) {
                    listed(*base_offset, found)
                } else {
                    self.rebuild_indexes(*base_offset, found)?
                };
                loaded.segments.push(info);
                continue;
            }
            let inspected = self.inspect(*base_offset, found, next)?;
            let end = inspected.next_offset;
            let torn = inspected.torn.is_some();
            if self.belongs(&inspected) {
                loaded.push(inspected);
            } else if loaded.segments.is_empty() && *base_offset > self.input.log_start_offset {
                // Only this name shows that earlier offsets were used, and then deleted.
                if let Some(empty) = replace_with_empty(self.context, *base_offset, self.report)? {
                    loaded.push(self.scan(*base_offset, &empty, None)?);
                }
            } else {
                set_aside(self.context, *base_offset, self.report)?;
            }
            if next.is_some_and(|next| torn || end > next || self.is_hole(end, next)) {
                // Segments after a hole or an offset overlap cannot be part of the log. Keep their
                // files for the operator.
                for (base_offset, _) in rest {
                    set_aside(self.context, *base_offset, self.report)?;
                }
                break;
            }
        }
        self.finish_last(inventory, &mut loaded)?;
        Ok(loaded)
    }

    /// Ensures that the active segment has been read. If the last file was set aside, its
    /// predecessor may be known only from the listing.
    fn finish_last(
        &mut self,
        inventory: &Inventory,
        loaded: &mut Loaded,
    ) -> Result<(), StorageError> {
        let Some(last) = loaded.segments.last().map(|last| last.base_offset) else {
            return Ok(());
        };
        if loaded.inspected_base == Some(last) {
            return Ok(());
        }
        if let Some(found) = inventory.get(&last) {
            let inspected = self.inspect(last, found, None)?;
            loaded.segments.pop();
            loaded.push(inspected);
        }
        Ok(())
    }

    /// Returns whether batches were lost between `end` and the next segment. Only unflushed data
    /// can be lost, and gaps are expected in compacted logs.
    fn is_hole(&self, end: Offset, next: Offset) -> bool {
        end < next && next > self.input.recovery_point && !self.context.config.compacts
    }

    /// Returns the total size of the segments that will be scanned.
    fn bytes_to_scan(&self, inventory: &Inventory) -> u64 {
        if self.input.clean_shutdown {
            return 0;
        }
        let mut bytes = 0;
        for (base_offset, found) in inventory.iter().rev() {
            bytes += found.length;
            if *base_offset <= self.input.recovery_point {
                break;
            }
        }
        bytes
    }

    /// Returns whether the segment followed by `next` can be trusted without reading it. A recovery
    /// point equal to `next` is not enough: it may predate the roll, whose index writes may have
    /// been lost.
    fn is_trusted(&self, next: Option<Offset>) -> bool {
        next.is_some_and(|next| self.input.clean_shutdown || next < self.input.recovery_point)
    }

    fn inspect(
        &mut self,
        base_offset: Offset,
        found: &SegmentFiles,
        next: Option<Offset>,
    ) -> Result<Inspected, StorageError> {
        if self.input.clean_shutdown {
            if has_indexes(found)
                && let Some(inspected) = self.read_end(base_offset, found)?
                && (!self.has_other_copy() || inspected.next_offset == self.input.recovery_point)
            {
                return Ok(inspected);
            }
            self.note_rebuilt(base_offset);
        }
        self.scan(base_offset, found, next)
    }

    fn has_other_copy(&self) -> bool {
        self.context.options.damaged_tail != DamagedTail::Salvage
    }

    fn note_rebuilt(&mut self, base_offset: Offset) {
        log::warn!(
            "{}: the indexes of segment {base_offset} are missing or damaged; rebuilding them",
            self.context.directory.display()
        );
        self.report.indexes_rebuilt += 1;
    }

    /// Rebuilds the indexes of a flushed segment without truncating it. A damaged segment is
    /// reported as suspect.
    fn rebuild_indexes(
        &mut self,
        base_offset: Offset,
        found: &SegmentFiles,
    ) -> Result<SegmentInfo, StorageError> {
        self.note_rebuilt(base_offset);
        let (info, is_intact) = rebuild_indexes(self.context, listed(base_offset, found))?;
        if !is_intact {
            self.report.suspects.push(base_offset);
        }
        Ok(info)
    }

    /// Finds the end of the last segment from its indexes, after a clean shutdown. Returns `None`
    /// if the indexes do not match the log file.
    fn read_end(
        &mut self,
        base_offset: Offset,
        found: &SegmentFiles,
    ) -> Result<Option<Inspected>, StorageError> {
        let mut info = listed(base_offset, found);
        let log = self.open(base_offset, FileKind::Log)?;
        let index = self.open(base_offset, FileKind::OffsetIndex)?;
        let times = self.open(base_offset, FileKind::TimeIndex)?;
        info.offset_entries = OffsetEntry::entries_in_use(&*index, info.offset_entries)?;
        info.time_entries = TimeEntry::entries_in_use(&*times, info.time_entries)?;
        let last_entry = OffsetEntry::last_entry(&*index, info.offset_entries, base_offset)?;
        let last_time_entry = TimeEntry::last_entry(&*times, info.time_entries, base_offset)?;
        let search = SegmentSearch {
            info,
            log,
            index: Some(index),
            pending: Vec::new(),
            suspects: None,
            begins_at: 0,
        };
        let Some(first) = unless_corrupt(search.scan(0).next())? else {
            return Ok(None);
        };
        let max = last_time_entry.unwrap_or(no_timestamp(base_offset));
        let Some((max, next_offset)) = walk_end(&search, last_entry, max)? else {
            return Ok(None);
        };
        // A recovery on a full disk leaves the time index empty, so earlier batches are unknown.
        if info.time_entries == 0 && last_entry.is_some() {
            return Ok(None);
        }
        info.max_timestamp = Some(max);
        Ok(Some(Inspected {
            info,
            active: ActiveSegmentState {
                first_timestamp: first.map(|first| first.header.max_timestamp),
                last_time_entry,
            },
            next_offset,
            torn: None,
        }))
    }

    /// Validates every batch above the recovery point, truncates an invalid tail and repairs the
    /// indexes.
    fn scan(
        &mut self,
        base_offset: Offset,
        found: &SegmentFiles,
        next: Option<Offset>,
    ) -> Result<Inspected, StorageError> {
        let log = self.open(base_offset, FileKind::Log)?;
        let config = self.context.config;
        let existing = ExistingIndexes::read(self.context, base_offset, found)?;
        let mut scan = BatchScan::new(log.clone(), base_offset, found.length);
        let mut first_timestamp = None;
        let mut next_offset = base_offset;
        let mut indexes = match self.flushed_part(&log, base_offset, found, &existing)? {
            Some((first, indexed)) => {
                first_timestamp = Some(first.header.max_timestamp);
                next_offset = indexed.header.next_offset();
                scan = scan.behind(&indexed);
                IndexBuilder::behind(config, base_offset, existing, &indexed)
            }
            None => IndexBuilder::new(config, base_offset, existing),
        };
        let begin = scan.position();
        let boundary = self.context.options.boundary;
        let boundary = boundary.filter(|boundary| boundary.is_mirrored);
        let mut plausibility = self.has_other_copy().then(|| Plausibility {
            epochs: self.epochs.clone().finish(),
            file: log.clone(),
            is_complete: self.context.options.is_complete,
            known_end: next.unwrap_or(self.input.recovery_point),
            first_own_epoch: boundary.map(|boundary| boundary.first_own_epoch),
        });
        let (size, mut torn) = self.read_batches(scan, found.length, &mut |located| {
            if let Some(rules) = &mut plausibility
                && !rules.accepts(located, next_offset)
            {
                return Err(Torn::Implausible(next_offset));
            }
            first_timestamp.get_or_insert(located.header.max_timestamp);
            next_offset = located.header.next_offset();
            indexes.add(located);
            Ok(())
        })?;
        if let Some(torn) = &mut torn
            && let Some(inspected) =
                self.handle_torn(&log, base_offset, found, (size, next_offset), torn)?
        {
            return Ok(inspected);
        }
        self.report.segments_scanned += 1;
        self.report.bytes_scanned += size - begin;
        self.report.indexes_wrong += usize::from(indexes.was_wrong);
        let mut info = SegmentInfo {
            size,
            max_timestamp: Some(indexes.max),
            ..listed(base_offset, found)
        };
        // If the very first batch is invalid, leave the file intact. It will be set aside.
        let keeps = size > 0 || matches!(torn, None | Some(Torn::Partial | Torn::Implausible(_)));
        if let Some(torn) = torn.as_ref().filter(|_| keeps) {
            self.cut(&*log, base_offset, found.length, size, &torn.to_string())?;
        }
        let mut last_time_entry = indexes.finish();
        if keeps {
            let sync = self.input.clean_shutdown;
            (info.offset_entries, info.time_entries) = indexes.write(self.context, sync)?;
            last_time_entry = indexes.time_entry_before(info.time_entries);
        }
        Ok(Inspected {
            info,
            active: ActiveSegmentState {
                first_timestamp,
                last_time_entry,
            },
            next_offset,
            torn,
        })
    }

    /// Passes the valid batches to `take`. Returns the position after the last one that it has
    /// accepted, and the reason if the file continues.
    fn read_batches(
        &mut self,
        mut scan: BatchScan,
        length: u64,
        take: &mut dyn FnMut(&Located) -> Result<(), Torn>,
    ) -> Result<(u64, Option<Torn>), StorageError> {
        let progress = self.context.options.progress;
        let mut reported = scan.position();
        let end = loop {
            let Some((located, _)) = scan.next()? else {
                break (scan.position(), scan.torn().cloned());
            };
            if let Err(torn) = take(&located) {
                break (located.position, Some(torn));
            }
            if located.end() - reported >= PROGRESS_INTERVAL_BYTES {
                progress.scanned(located.end() - reported);
                reported = located.end();
            }
            let epoch = located.header.partition_leader_epoch;
            self.epochs.add(epoch, located.header.base_offset);
        };
        progress.scanned(length - reported);
        Ok(end)
    }

    /// Decides on a segment whose scan has stopped early. Returns `None` if it is to be truncated.
    fn handle_torn(
        &mut self,
        log: &Arc<dyn DiskFile>,
        base_offset: Offset,
        found: &SegmentFiles,
        (position, next_offset): (u64, Offset),
        torn: &mut Torn,
    ) -> Result<Option<Inspected>, StorageError> {
        if self.has_other_copy() {
            *torn = classify(torn.clone(), &**log, position)?;
        }
        let is_damage = self.context.options.is_complete && *torn != Torn::Partial;
        let written = if self.input.clean_shutdown || is_damage {
            Offset(i64::MAX)
        } else {
            self.input.recovery_point
        };
        if next_offset < written
            && !matches!(torn, Torn::Implausible(_))
            && let Some(inspected) = self.load_damaged(log, base_offset, found, written)?
        {
            return Ok(Some(inspected));
        }
        if let Torn::Format(_) = torn {
            // This may be valid data in another message format, so do not truncate it.
            let path = log.path().to_owned();
            let version = format!("unknown from byte {position} on ({torn})");
            return Err(StorageError::UnknownVersion { path, version });
        }
        if is_damage {
            permit_cut(self.context, &torn.to_string())?;
        }
        Ok(None)
    }

    /// Loads a segment that is damaged below offset `flushed`. That data was stored intact and must
    /// not be truncated. Returns `None` if no valid batch follows the damage.
    fn load_damaged(
        &mut self,
        log: &Arc<dyn DiskFile>,
        base_offset: Offset,
        found: &SegmentFiles,
        flushed: Offset,
    ) -> Result<Option<Inspected>, StorageError> {
        let mut indexes =
            IndexBuilder::new(self.context.config, base_offset, ExistingIndexes::default());
        let file = Arc::clone(log);
        let length = found.length;
        let walked = walk_over_damage(file, base_offset, length, flushed, &mut |located| {
            indexes.add(located);
            let epoch = located.header.partition_leader_epoch;
            self.epochs.add(epoch, located.header.base_offset);
        })?;
        let Some(walked) = walked else {
            return Ok(None);
        };
        self.report.segments_scanned += 1;
        self.report.bytes_scanned += found.length;
        let mut info = SegmentInfo {
            max_timestamp: Some(indexes.max),
            ..listed(base_offset, found)
        };
        if let Some((size, why)) = &walked.ends {
            permit_cut(self.context, why)?;
            self.cut(&**log, base_offset, found.length, *size, why)?;
            info.size = *size;
        }
        indexes.finish();
        (info.offset_entries, info.time_entries) = indexes.write(self.context, true)?;
        for damage in walked.damages {
            log::error!(
                "{}: {damage}; the file was not modified",
                log.path().display()
            );
            self.report.damages.push(damage);
        }
        Ok(Some(Inspected {
            info,
            active: ActiveSegmentState {
                first_timestamp: walked.first.map(|first| first.header.max_timestamp),
                last_time_entry: indexes.time_entry_before(info.time_entries),
            },
            next_offset: walked.next_offset,
            torn: None,
        }))
    }

    /// Returns the first batch and the last indexed batch below the recovery point. The data
    /// between them was validated on append and has been flushed, so the scan can skip it. Returns
    /// `None` if the indexes cannot be used.
    fn flushed_part(
        &self,
        log: &Arc<dyn DiskFile>,
        base_offset: Offset,
        found: &SegmentFiles,
        existing: &ExistingIndexes,
    ) -> Result<Option<(Located, Located)>, StorageError> {
        let recovery_point = self.input.recovery_point;
        if self.input.clean_shutdown || recovery_point <= base_offset || existing.was_wrong {
            return Ok(None);
        }
        let Some(indexed) = existing.complete_upto(Offset(recovery_point.0 - 1)) else {
            return Ok(None);
        };
        let at = |position| {
            let mut scan = HeaderScan::new(Arc::clone(log), position, found.length);
            unless_corrupt(scan.next()).map(Option::flatten)
        };
        let batch = at(indexed.position.into())?;
        let batch = batch.filter(|batch| batch.header.last_offset() == indexed.offset);
        let first = at(0)?.filter(|first| existing.agrees_with_first(&first.header));
        Ok(first.zip(batch))
    }

    /// Truncates the log file from `length` to `size` bytes. The bytes follow the last valid batch. The
    /// loader then compares the end with the checkpoints, and keeps a log that is too short offline.
    fn cut(
        &mut self,
        log: &dyn DiskFile,
        base_offset: Offset,
        length: u64,
        size: u64,
        why: &str,
    ) -> Result<(), StorageError> {
        assert!(size <= length, "{size} is beyond the file's {length} bytes");
        let bytes = length - size;
        log::warn!(
            "{}: truncating {bytes} bytes at position {size} of segment {base_offset}: {why}",
            self.context.directory.display()
        );
        if bytes == TRUNCATION_MARK_BYTES {
            log.sync_data()?;
        }
        log.truncate(size)?;
        // Otherwise a second power loss could restore the truncated bytes over newer appends.
        log.sync_data()?;
        self.report.bytes_cut += bytes;
        self.report.cut_because = Some(why.to_owned());
        Ok(())
    }

    /// Returns whether the segment belongs to this log. It does not if its first batch is corrupt
    /// or has offsets outside the segment's range.
    fn belongs(&self, inspected: &Inspected) -> bool {
        !matches!(
            inspected.torn,
            Some(Torn::NoBatch(_) | Torn::Checksum(_) | Torn::Offsets(..))
        ) || inspected.info.size > 0
    }

    fn open(&self, base_offset: Offset, kind: FileKind) -> Result<Arc<dyn DiskFile>, StorageError> {
        let path = self.context.path(base_offset, kind);
        self.context.disk.open(&path, OpenMode::Write)
    }
}

/// Rebuilds a segment's indexes without truncating it, skipping damaged ranges. The flag is `true`
/// if all batch headers were valid.
pub(crate) fn rebuild_indexes(
    context: &RecoveryContext<'_>,
    mut info: SegmentInfo,
) -> Result<(SegmentInfo, bool), StorageError> {
    let base_offset = info.base_offset;
    let path = context.path(base_offset, FileKind::Log);
    let mut scan = HeaderScan::new(context.disk.open(&path, OpenMode::Read)?, 0, info.size);
    let mut indexes = IndexBuilder::new(context.config, base_offset, ExistingIndexes::default());
    while let Some(Some(located)) = unless_corrupt(scan.next())? {
        indexes.add(&located);
    }
    let is_intact = scan.position() == info.size;
    if !is_intact {
        indexes = index_valid_batches(context, &info)?;
    }
    indexes.finish();
    (info.offset_entries, info.time_entries) = indexes.write(context, true)?;
    info.max_timestamp = Some(indexes.max);
    Ok((info, is_intact))
}

/// Maps a corruption error to `None`.
fn unless_corrupt<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match result {
        Err(StorageError::Corrupt { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Scans from the last indexed batch to the end of the file, and returns the largest timestamp and
/// the next offset. Returns `None` if the index entry is wrong or the file has a torn tail.
fn walk_end(
    search: &SegmentSearch,
    last_entry: Option<OffsetEntry>,
    mut max: TimeEntry,
) -> Result<Option<(TimeEntry, Offset)>, StorageError> {
    let mut indexed = last_entry.map(|entry| entry.offset);
    let mut scan = search.scan(last_entry.map_or(0, |entry| entry.position.into()));
    let mut next_offset = search.info.base_offset;
    loop {
        let Some(next) = unless_corrupt(scan.next())? else {
            return Ok(None);
        };
        let Some(located) = next else {
            let whole = scan.position() == search.info.size && indexed.is_none();
            return Ok(whole.then_some((max, next_offset)));
        };
        let expected = indexed.take();
        if expected.is_some_and(|offset| offset != located.header.last_offset()) {
            return Ok(None);
        }
        max = later(max, &located);
        next_offset = located.header.next_offset();
    }
}

fn has_indexes(found: &SegmentFiles) -> bool {
    let whole = |length: Option<u64>, entry: usize| {
        length.is_some_and(|length| length.is_multiple_of(entry as u64))
    };
    whole(found.offset_index, offset_index::ENTRY_SIZE)
        && whole(found.time_index, time_index::ENTRY_SIZE)
}

/// Builds a segment's metadata from the directory listing alone.
fn listed(base_offset: Offset, found: &SegmentFiles) -> SegmentInfo {
    let entries = |length: Option<u64>, entry: usize| {
        let entries = length.unwrap_or(0) / entry as u64;
        u32::try_from(entries).unwrap_or(u32::MAX)
    };
    SegmentInfo {
        base_offset,
        size: found.length,
        offset_entries: entries(found.offset_index, offset_index::ENTRY_SIZE),
        time_entries: entries(found.time_index, time_index::ENTRY_SIZE),
        max_timestamp: None,
        modified: found.modified,
        has_aborted: found.has_aborted,
    }
}
