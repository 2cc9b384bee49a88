//! Lists a partition directory and completes file operations that a crash interrupted.
//!
//! The rules follow Kafka's `LogLoader`: `.deleted` and `.cleaned` files are removed, and complete
//! `.swap` files replace the segments they cover.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::StorageError;
use crate::disk::{DirectoryEntry, OpenMode};
use crate::leader_epochs::LEADER_EPOCH_CHECKPOINT;
use crate::own_file::OwnFile;
use crate::partition_metadata::PARTITION_METADATA;
use crate::segment::names::{FileKind, FileName, Stage};
use crate::segment::scan::HeaderScan;
use crate::segment_times::SEGMENT_TIMES_FILE;
use milena_wire::model::{Offset, Timestamp};

use super::closed_log::ClosedLog;
use super::context::RecoveryContext;
use super::recovered::RecoveryReport;

/// The suffix of segments that were removed from the log but kept on disk.
const SET_ASIDE_SUFFIX: &str = ".set-aside";

/// The files of one segment, with their sizes in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentFiles {
    pub(super) length: u64,
    pub(super) modified: Option<Timestamp>,
    pub(super) offset_index: Option<u64>,
    pub(super) time_index: Option<u64>,
    pub(super) has_aborted: bool,
}

/// The segments of a directory by base offset.
pub(super) type Inventory = BTreeMap<Offset, SegmentFiles>;

/// The classified content of a partition directory.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) segments: Inventory,
    /// The offsets of the producer snapshots, ascending.
    pub(super) snapshots: Vec<Offset>,
    /// Unrecognised file names. These files are not touched.
    pub(super) strange: Vec<String>,
    /// Whether the `milena-segment-times` file exists.
    pub(super) has_times: bool,
    /// Whether an earlier recovery has set a segment aside.
    pub(super) has_set_aside: bool,
}

impl Listing {
    /// Excludes segments that appeared after the log was closed, provided that all of the log's own
    /// segments are unchanged. Otherwise a backup may have been restored, and all segments are
    /// kept.
    pub(super) fn exclude_foreign_segments(&mut self, closed: &ClosedLog) {
        let own: BTreeMap<Offset, u64> = closed.lengths().collect();
        let is_whole = own.iter().all(|(base_offset, length)| {
            let found = self.segments.get(base_offset);
            found.is_some_and(|found| found.length == *length)
        });
        if !is_whole {
            return;
        }
        let strange = &mut self.strange;
        self.segments.retain(|base_offset, _| {
            let is_own = own.contains_key(base_offset);
            if !is_own {
                let name = FileName::live(*base_offset, FileKind::Log);
                strange.push(name.to_string());
            }
            is_own
        });
    }
}

/// The metadata files of a partition directory.
const SMALL_FILES: [&str; 3] = [
    PARTITION_METADATA,
    LEADER_EPOCH_CHECKPOINT,
    OwnFile::Retained.name(),
];
const JOURNAL_ID_FILE: &str = OwnFile::JournalId.name();

/// Completes interrupted operations and lists the directory. Returns `None` if it does not exist.
///
/// # Errors
/// Fails if an entry has the name of a segment file but is not a regular file.
pub(super) fn take(context: &RecoveryContext<'_>) -> Result<Option<Listing>, StorageError> {
    let (entries, mut strange) = match list(context) {
        Ok(entries) => entries,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error),
    };
    let entries = if finish_interrupted(context, &entries)? {
        list(context)?.0
    } else {
        entries
    };
    let set_aside = strange.extract_if(.., |name| name.ends_with(SET_ASIDE_SUFFIX));
    let has_set_aside = set_aside.count() > 0;
    let mut has = |file: &str| strange.extract_if(.., |name| name == file).count() > 0;
    let has_times = has(SEGMENT_TIMES_FILE);
    if has(JOURNAL_ID_FILE) {
        // The log may come from a directory that is absent, and whose journal is replayed later.
        let path = context.directory.join(JOURNAL_ID_FILE);
        context.disk.remove_file_if_present(&path)?;
    }
    let mut inventory = Inventory::new();
    let mut snapshots = Vec::new();
    for (name, entry) in &entries {
        if name.kind == FileKind::Snapshot {
            snapshots.push(name.offset);
        }
        if name.kind == FileKind::Log {
            let found = SegmentFiles {
                length: entry.length,
                modified: entry.modified,
                offset_index: None,
                time_index: None,
                has_aborted: false,
            };
            inventory.insert(name.offset, found);
        }
    }
    for (name, entry) in &entries {
        match (name.kind, inventory.get_mut(&name.offset)) {
            (FileKind::OffsetIndex, Some(found)) => found.offset_index = Some(entry.length),
            (FileKind::TimeIndex, Some(found)) => found.time_index = Some(entry.length),
            // A segment swap always installs a transaction index, even an empty one, to overwrite
            // the old one.
            (FileKind::TransactionIndex, Some(_)) if entry.length == 0 => remove(context, name)?,
            (FileKind::TransactionIndex, Some(found)) => found.has_aborted = true,
            (FileKind::OffsetIndex | FileKind::TimeIndex | FileKind::TransactionIndex, None) => {
                log::warn!(
                    "{}: removing {name}, an index without its segment",
                    context.directory.display()
                );
                remove(context, name)?;
            }
            _ => {}
        }
    }
    Ok(Some(Listing {
        segments: inventory,
        snapshots,
        strange,
        has_times,
        has_set_aside,
    }))
}

type Listed = Vec<(FileName, DirectoryEntry)>;

/// Returns the segment files sorted by name, and the unrecognised names.
fn list(context: &RecoveryContext<'_>) -> Result<(Listed, Vec<String>), StorageError> {
    let mut listed = Listed::new();
    let mut strange = Vec::new();
    for entry in context.disk.list(context.directory)? {
        match FileName::parse(&entry.name) {
            Some(name) if entry.is_file => listed.push((name, entry)),
            Some(name) if name.stage == Stage::Live => {
                let path = context.directory.join(&entry.name);
                let detail =
                    "it is named like a segment file but is not a regular file; move it away";
                return Err(StorageError::corrupt(&path, detail));
            }
            None if entry.is_file && is_small_file(&entry.name) => {}
            _ => strange.push(entry.name),
        }
    }
    Ok((listed, strange))
}

/// Returns whether `name` is a metadata file or a leftover temporary file.
fn is_small_file(name: &str) -> bool {
    let whole = name.strip_suffix(".tmp").unwrap_or(name);
    SMALL_FILES.contains(&whole)
        || ([SEGMENT_TIMES_FILE, JOURNAL_ID_FILE].contains(&whole) && whole != name)
}

/// A truncation recovers a running log, whose deleted files another thread may be unlinking.
fn remove(context: &RecoveryContext<'_>, name: &FileName) -> Result<(), StorageError> {
    context
        .disk
        .remove_file_if_present(&context.directory.join(name.to_string()))
}

/// Completes or rolls back interrupted deletions and swaps, and returns whether anything changed.
/// Each step is flushed before the next, so the next startup can resume after a crash here.
fn finish_interrupted(
    context: &RecoveryContext<'_>,
    entries: &Listed,
) -> Result<bool, StorageError> {
    let names = |stage| {
        entries
            .iter()
            .filter(move |(name, _)| name.stage == stage)
            .map(|(name, _)| name)
    };
    if entries.iter().all(|(name, _)| name.stage == Stage::Live) {
        return Ok(false);
    }
    let first_cleaned = names(Stage::Cleaned).map(|name| name.offset).min();
    // A `.swap` file at or after the first `.cleaned` file belongs to an incomplete replacement.
    let undone = |name: &FileName| first_cleaned.is_some_and(|first| name.offset >= first);
    let (undone, swaps): (Vec<&FileName>, Vec<&FileName>) =
        names(Stage::Swap).partition(|name| undone(name));
    if !undone.is_empty() {
        for name in undone {
            remove(context, name)?;
        }
        context.disk.sync_dir(context.directory)?;
    }
    for name in names(Stage::Deleted).chain(names(Stage::Cleaned)) {
        remove(context, name)?;
    }
    finish_replacing_with_empty(context, entries, &swaps)?;
    remove_replaced(context, entries, &swaps)?;
    context.disk.sync_dir(context.directory)?;
    if !swaps.is_empty() {
        for name in swaps {
            let live = FileName::live(name.offset, name.kind);
            context.disk.rename(
                &context.directory.join(name.to_string()),
                &context.directory.join(live.to_string()),
            )?;
        }
        context.disk.sync_dir(context.directory)?;
    }
    Ok(true)
}

/// Sets aside the log file that an interrupted [`replace_with_empty`] has left in place, so that the
/// empty `.swap` file does not overwrite it.
fn finish_replacing_with_empty(
    context: &RecoveryContext<'_>,
    entries: &Listed,
    swaps: &[&FileName],
) -> Result<(), StorageError> {
    let length_of = |wanted: FileName| {
        let found = entries.iter().find(|(name, _)| *name == wanted);
        found.map(|(_, entry)| entry.length)
    };
    match swaps {
        [swap]
            if swap.kind == FileKind::Log
                && length_of(**swap) == Some(0)
                && length_of(FileName::live(swap.offset, FileKind::Log)).is_some() =>
        {
            rename_aside(context, swap.offset).map(drop)
        }
        _ => Ok(()),
    }
}

/// Removes the segments that complete `.swap` files replace. A live file with the same offset as a
/// swap is kept: either the rename overwrites it, or it is part of the swap and already renamed.
fn remove_replaced(
    context: &RecoveryContext<'_>,
    entries: &Listed,
    swaps: &[&FileName],
) -> Result<(), StorageError> {
    let mut replaced: Option<(Offset, Offset)> = None;
    let mut firsts = Vec::new();
    for (name, entry) in entries {
        if name.kind == FileKind::Log && swaps.contains(&name) {
            let end = end_of(context, name, entry.length)?;
            let (first, last) = replaced.unwrap_or((name.offset, end));
            replaced = Some((first.min(name.offset), last.max(end)));
            firsts.push(name.offset);
        }
    }
    let Some((first, end)) = replaced else {
        return Ok(());
    };
    let live = |name: &FileName| name.stage == Stage::Live && name.kind != FileKind::Snapshot;
    let has = |offset, kind, stage| {
        let wanted = FileName {
            offset,
            kind,
            stage,
        };
        entries.iter().any(|(name, _)| *name == wanted)
    };
    for (name, _) in entries.iter().filter(|(name, _)| live(name)) {
        let is_replaced = if firsts.contains(&name.offset) {
            // Kafka omits an empty index from a swap, so no rename overwrites the old one.
            name.kind != FileKind::Log
                && has(name.offset, FileKind::Log, Stage::Live)
                && !has(name.offset, name.kind, Stage::Swap)
        } else {
            (first..end).contains(&name.offset)
        };
        if is_replaced {
            remove(context, name)?;
        }
    }
    Ok(())
}

/// Returns the offset after the last batch of a file.
fn end_of(
    context: &RecoveryContext<'_>,
    name: &FileName,
    length: u64,
) -> Result<Offset, StorageError> {
    let path = context.directory.join(name.to_string());
    let mut scan = HeaderScan::new(context.disk.open(&path, OpenMode::Read)?, 0, length);
    let mut end = name.offset;
    while let Some(located) = scan.next()? {
        end = located.header.next_offset();
    }
    Ok(end)
}

/// Sets a segment aside and leaves an empty one in its place, in one step even after a crash.
/// Returns the files of the empty segment, or `None` if the disk has no space for it.
pub(super) fn replace_with_empty(
    context: &RecoveryContext<'_>,
    base_offset: Offset,
    report: &mut RecoveryReport,
) -> Result<Option<SegmentFiles>, StorageError> {
    let swap = FileName {
        stage: Stage::Swap,
        ..FileName::live(base_offset, FileKind::Log)
    };
    let swap = context.directory.join(swap.to_string());
    match context.disk.open(&swap, OpenMode::Truncate) {
        Err(error) if error.is_out_of_space() => {
            return set_aside(context, base_offset, report).map(|()| None);
        }
        created => drop(created?),
    }
    context.disk.sync_dir(context.directory)?;
    set_aside(context, base_offset, report)?;
    context.disk.sync_dir(context.directory)?;
    let live = context.path(base_offset, FileKind::Log);
    context.disk.rename(&swap, &live)?;
    Ok(Some(SegmentFiles {
        length: 0,
        modified: None,
        offset_index: None,
        time_index: None,
        has_aborted: false,
    }))
}

/// Renames a segment's log file, and returns its new path.
fn rename_aside(
    context: &RecoveryContext<'_>,
    base_offset: Offset,
) -> Result<PathBuf, StorageError> {
    let path = context.path(base_offset, FileKind::Log);
    let mut aside = path.clone().into_os_string();
    aside.push(SET_ASIDE_SUFFIX);
    let aside = PathBuf::from(aside);
    log::warn!(
        "segment {base_offset} does not fit into the recovered log; keeping it as {}",
        aside.display()
    );
    context.disk.rename(&path, &aside)?;
    Ok(aside)
}

/// Removes a segment from the log by renaming its log file and deleting its indexes.
pub(super) fn set_aside(
    context: &RecoveryContext<'_>,
    base_offset: Offset,
    report: &mut RecoveryReport,
) -> Result<(), StorageError> {
    report.set_aside.push(rename_aside(context, base_offset)?);
    for kind in [
        FileKind::OffsetIndex,
        FileKind::TimeIndex,
        FileKind::TransactionIndex,
    ] {
        remove(context, &FileName::live(base_offset, kind))?;
    }
    Ok(())
}
