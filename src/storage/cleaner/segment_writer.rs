//! Writes a compacted segment as `.cleaned` files, which become a `storage::log::Replacement`.
//!
//! A finished segment is durable, including its directory entries. Dropping it before the swap
//! deletes its files.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::LogConfig;
use crate::StorageError;
use crate::disk::{Attribute, Disk, DiskFile, OpenMode};
use crate::index_file::IndexEntry;
use crate::offset_index::{self, OffsetEntry};
use crate::recovery::IndexBuilder;
use crate::segment::SegmentInfo;
use crate::segment::names::{FileKind, FileName, Stage};
use crate::segment::scan::Located;
use crate::time_index::TimeEntry;
use crate::transaction_index::AbortedTransaction;
use crate::transaction_index::mark::Mark;
use milena_wire::codec::digest;
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::BatchHeader;

use super::{CleaningError, Pace};

/// The number of bytes buffered before a write.
const OUT_BYTES: usize = 1 << 20;
/// Positions in a segment are 31 bits in Kafka's indexes.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// The files of a new segment, in the order in which they are renamed to `.swap`. The log file is
/// last, so its `.swap` name implies the others. Final names are assigned in reverse order.
pub(crate) const KINDS: [FileKind; 4] = [
    FileKind::TransactionIndex,
    FileKind::TimeIndex,
    FileKind::OffsetIndex,
    FileKind::Log,
];

/// A guard that deletes a new segment's `.cleaned` files when it is dropped.
#[derive(Debug)]
pub(crate) struct Files {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    pub(crate) base_offset: Offset,
    kept: bool,
}

impl Files {
    pub(crate) fn path(&self, kind: FileKind, stage: Stage) -> PathBuf {
        let offset = self.base_offset;
        let name = FileName {
            offset,
            kind,
            stage,
        };
        self.directory.join(name.to_string())
    }

    fn create(&self, kind: FileKind) -> Result<Arc<dyn DiskFile>, StorageError> {
        let path = self.path(kind, Stage::Cleaned);
        self.disk.open(&path, OpenMode::Truncate)
    }

    /// Disarms the guard once the files have been renamed.
    pub(crate) fn keep(&mut self) {
        self.kept = true;
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.kept {
            return;
        }
        for kind in KINDS {
            let path = self.path(kind, Stage::Cleaned);
            match self.disk.remove_file(&path) {
                Err(error) if !error.is_not_found() => {
                    log::warn!(
                        "cannot delete an unfinished compacted segment; the next startup removes it: {error}"
                    );
                }
                _ => {}
            }
        }
    }
}

/// A compacted segment being written.
pub(crate) struct SegmentWriter {
    files: Files,
    log: Arc<dyn DiskFile>,
    /// Whole batches waiting to be written.
    pub(crate) out: Vec<u8>,
    /// The number of bytes written to the file.
    position: u64,
    indexes: IndexBuilder,
    gap_entries: GapEntries,
}

/// The additional offset index entries of the first batch and of those that are next to a gap.
struct GapEntries {
    entries: Vec<OffsetEntry>,
    entries_max: usize,
    previous: Option<OffsetEntry>,
    next_offset: Offset,
    starts_with_gap: bool,
}

impl GapEntries {
    fn add(&mut self, header: &BatchHeader, position: u32) {
        let offset = header.last_offset();
        let entry = OffsetEntry { offset, position };
        let follows_gap = header.base_offset > self.next_offset;
        // Readers do not open an empty index, so the second batch gets an entry as well.
        let is_second = self.previous.is_some_and(|it| it.position == 0) && self.starts_with_gap;
        if position == 0 || (follows_gap || is_second) && self.entries.len() < self.entries_max {
            let previous = self.previous.filter(|it| self.entries.last() != Some(it));
            self.entries.extend(previous.into_iter().chain([entry]));
        }
        self.starts_with_gap |= position == 0 && follows_gap;
        self.previous = Some(entry);
        self.next_offset = header.next_offset();
    }

    /// Returns the first batch's entry and `ordinary`, with as many others as the index can hold.
    fn merge(mut self, ordinary: &[OffsetEntry]) -> Vec<OffsetEntry> {
        let room = self.entries_max.saturating_sub(ordinary.len());
        self.entries.truncate(1 + room);
        self.entries.extend(ordinary);
        self.entries.sort_by_key(|it| it.position);
        self.entries.dedup();
        self.entries
    }
}

/// A compacted segment that is completely written and flushed.
#[derive(Debug)]
pub(crate) struct CleanedSegment {
    pub(crate) files: Files,
    pub(crate) info: SegmentInfo,
    /// The open files, which serve reads until they have their final names.
    pub(crate) open: Vec<(FileKind, Arc<dyn DiskFile>)>,
}

impl SegmentWriter {
    /// Creates the segment's log file, reusing `out` as the write buffer.
    pub(crate) fn create(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        base_offset: Offset,
        config: &LogConfig,
        mut out: Vec<u8>,
    ) -> Result<SegmentWriter, StorageError> {
        out.clear();
        out.shrink_to(2 * OUT_BYTES);
        let files = Files {
            disk: Arc::clone(disk),
            directory: directory.to_owned(),
            base_offset,
            kept: false,
        };
        Ok(SegmentWriter {
            log: files.create(FileKind::Log)?,
            files,
            out,
            position: 0,
            indexes: IndexBuilder::for_new(config, base_offset),
            gap_entries: GapEntries {
                entries: Vec::new(),
                entries_max: config.index_bytes_max as usize / offset_index::ENTRY_SIZE,
                previous: None,
                next_offset: base_offset,
                starts_with_gap: false,
            },
        })
    }

    /// Indexes the batch that was just appended to `out`, and writes the buffer if it is full.
    pub(crate) fn added(
        &mut self,
        header: BatchHeader,
        pace: &mut dyn Pace,
    ) -> Result<(), CleaningError> {
        let end = self.position + self.out.len() as u64;
        if end > SEGMENT_BYTES_MAX {
            return Err(CleaningError::TooLarge {
                path: self.log.path().to_owned(),
                position: self.position,
                bytes: end,
                bytes_max: SEGMENT_BYTES_MAX,
            });
        }
        let position = end - header.size() as u64;
        self.gap_entries.add(&header, position as u32);
        self.indexes.add(&Located { header, position });
        if self.out.len() >= OUT_BYTES {
            self.write_out(pace)
        } else {
            Ok(())
        }
    }

    fn write_out(&mut self, pace: &mut dyn Pace) -> Result<(), CleaningError> {
        if self.out.is_empty() {
            return Ok(());
        }
        self.log
            .write_at(&[IoSlice::new(&self.out)], self.position)?;
        let bytes = self.out.len() as u64;
        self.position += bytes;
        self.out.clear();
        pace.moved(bytes)?;
        Ok(())
    }

    /// Writes the remaining batches and the indexes, flushes everything and returns the buffer.
    /// `modified` is the latest modification time of the input segments, and `aborted` lists the
    /// transactions whose markers were retained.
    pub(crate) fn finish(
        mut self,
        aborted: &[AbortedTransaction],
        modified: Option<Timestamp>,
        pace: &mut dyn Pace,
    ) -> Result<(CleanedSegment, Vec<u8>), CleaningError> {
        self.write_out(pace)?;
        self.indexes.finish();
        let base_offset = self.files.base_offset;
        let entries = self.gap_entries.merge(self.indexes.offsets());
        let checksum = offset_index::checksum_of(base_offset, &entries);
        let entries = entries.get(1..).unwrap_or_default();
        let offsets = OffsetEntry::encode_entries(base_offset, entries);
        let times = TimeEntry::encode_entries(base_offset, self.indexes.times());
        let count = |entries: usize| u32::try_from(entries).unwrap_or(u32::MAX);
        let info = SegmentInfo {
            size: self.position,
            offset_entries: count(entries.len()),
            time_entries: count(self.indexes.times().len()),
            max_timestamp: Some(self.indexes.max()),
            modified,
            has_aborted: !aborted.is_empty(),
            ..SegmentInfo::empty(base_offset, Timestamp::NONE)
        };
        let aborted: Vec<u8> = aborted
            .iter()
            .flat_map(AbortedTransaction::encode)
            .collect();
        if info.has_aborted {
            Mark::Here.set(&*self.log);
        }
        let mut open = vec![(FileKind::Log, Arc::clone(&self.log))];
        for (kind, bytes) in [
            (FileKind::OffsetIndex, &offsets),
            (FileKind::TimeIndex, &times),
            (FileKind::TransactionIndex, &aborted),
        ] {
            let file = self.files.create(kind)?;
            file.write_at(&[IoSlice::new(bytes)], 0)?;
            match kind {
                FileKind::OffsetIndex => Attribute::IndexChecksum.set(&*file, checksum),
                FileKind::TransactionIndex => Attribute::Checksum.set(&*file, digest(bytes)),
                _ => {}
            }
            open.push((kind, file));
            pace.moved(bytes.len() as u64)?;
        }
        for (_, file) in &open {
            file.sync_data()?;
        }
        if let Some(modified) = modified {
            self.log.set_modified(modified)?;
        }
        // All four directory entries must be durable before any of them is renamed.
        self.files.disk.sync_dir(&self.files.directory)?;
        let finished = CleanedSegment {
            files: self.files,
            info,
            open,
        };
        Ok((finished, self.out))
    }
}
