//! Summaries of transaction indexes, with which a lookup reads only the blocks that it needs, and
//! an append reads nothing.
//!
//! A log builds a summary when it first reads an index, and keeps it in its view. It takes less than
//! 1 % of the file's size. Invariant: every block that is read is verified against its summary.

use std::io::IoSlice;
use std::path::Path;

use super::{AbortedTransaction, ENTRY_SIZE};
use crate::disk::{Attribute, Disk, OpenMode};
use crate::{StorageError, checked_file};
use milena_wire::codec::digest;
use milena_wire::model::Offset;

const BLOCK_BYTES: usize = 128 * ENTRY_SIZE;

/// Consecutive entries of an index.
#[derive(Debug)]
struct Block {
    first_offset_min: Offset,
    last_offset: Offset,
    last_stable_offset_max: Offset,
    checksum: u64,
}

/// The summary of one index.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    blocks: Vec<Block>,
    /// The checksum of the whole file, whose high half is its length.
    checksum: u64,
}

impl Summary {
    pub(crate) fn of(entries: &[AbortedTransaction]) -> Summary {
        let mut summary = Summary::default();
        entries.iter().for_each(|entry| summary.push(entry));
        summary
    }

    fn push(&mut self, entry: &AbortedTransaction) {
        let bytes = entry.encode();
        self.checksum = checked_file::extend(self.checksum, &bytes);
        match self.blocks.last_mut() {
            Some(block) if block.checksum >> 32 < BLOCK_BYTES as u64 => {
                block.first_offset_min = block.first_offset_min.min(entry.first_offset);
                block.last_offset = entry.last_offset;
                block.last_stable_offset_max =
                    block.last_stable_offset_max.max(entry.last_stable_offset);
                block.checksum = checked_file::extend(block.checksum, &bytes);
            }
            _ => self.blocks.push(Block {
                first_offset_min: entry.first_offset,
                last_offset: entry.last_offset,
                last_stable_offset_max: entry.last_stable_offset,
                checksum: digest(&bytes),
            }),
        }
    }

    /// Returns the checksum of the file, if `entry` may follow its entries.
    pub(crate) fn checksum_before(&self, entry: &AbortedTransaction) -> Option<u64> {
        (self.blocks.last()?.last_offset < entry.last_offset).then_some(self.checksum)
    }

    /// Selects the blocks that may have transactions which overlap `from..upper`.
    pub(crate) fn plan(&self, from: Offset, upper: Offset) -> Lookup {
        let mut lookup = Lookup {
            from,
            upper,
            blocks: Vec::new(),
            is_last: false,
        };
        let first = self.blocks.partition_point(|it| it.last_offset < from);
        for (index, block) in (first..).zip(&self.blocks[first..]) {
            if block.first_offset_min < upper {
                lookup
                    .blocks
                    .push(((index * BLOCK_BYTES) as u64, block.checksum));
            }
            if block.last_stable_offset_max >= upper {
                lookup.is_last = true;
                break;
            }
        }
        lookup
    }
}

/// The reads of one lookup in one index.
pub(crate) struct Lookup {
    from: Offset,
    upper: Offset,
    /// The position and the checksum of each block.
    blocks: Vec<(u64, u64)>,
    /// Whether later segments cannot contain any more results.
    pub(crate) is_last: bool,
}

impl Lookup {
    /// Returns the transactions, or `None` if the file is missing or differs from its summary.
    pub(crate) fn read(
        &self,
        disk: &dyn Disk,
        path: &Path,
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        let mut found = Vec::new();
        if self.blocks.is_empty() {
            return Ok(Some(found));
        }
        let file = match disk.open(path, OpenMode::Read) {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        let mut buffer = [0; BLOCK_BYTES];
        for &(position, checksum) in &self.blocks {
            let length = file.read_at(&mut buffer[..(checksum >> 32) as usize], position)?;
            let bytes = &buffer[..length];
            if digest(bytes) != checksum {
                return Ok(None);
            }
            let entries = bytes
                .as_chunks()
                .0
                .iter()
                .filter_map(AbortedTransaction::decode);
            found.extend(entries.filter(|entry| entry.overlaps(self.from, self.upper)));
        }
        Ok(Some(found))
    }
}

/// Appends an entry to a file that should have `checksum`. Earlier damage stays detectable. Returns
/// `false`, and writes nothing, if the file is missing or has another length.
pub(crate) fn append(
    disk: &dyn Disk,
    path: &Path,
    checksum: u64,
    entry: &AbortedTransaction,
) -> Result<bool, StorageError> {
    let file = match disk.open(path, OpenMode::Write) {
        Err(error) if error.is_not_found() => return Ok(false),
        file => file?,
    };
    let length = file.length()?;
    if length != checksum >> 32 {
        return Ok(false);
    }
    let bytes = entry.encode();
    file.write_at(&[IoSlice::new(&bytes)], length)?;
    Attribute::Checksum.set(&*file, checked_file::extend(checksum, &bytes));
    Ok(true)
}

/// The summaries of one log.
#[derive(Debug, Default)]
pub(crate) struct Summaries {
    /// Ordered by the base offset of the segment.
    by_segment: Vec<(Offset, Summary)>,
    /// The generation of the segments to which the summaries belong.
    generation: u32,
    /// Counts the invalidations, so that a reader does not add the summary of an outdated file.
    version: u32,
}

impl Summaries {
    /// Drops the summaries of the segments before `first`, or all if the generation has changed.
    pub(crate) fn follow(&mut self, generation: u32, first: Offset) {
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.by_segment = Vec::new();
            self.version = self.version.wrapping_add(1);
        }
        let (Ok(deleted) | Err(deleted)) = self.position(first);
        self.by_segment.drain(..deleted);
    }

    pub(crate) fn version(&self) -> u32 {
        self.version
    }

    pub(crate) fn get(&self, segment: Offset) -> Option<&Summary> {
        Some(&self.by_segment[self.position(segment).ok()?].1)
    }

    /// Adds the summary of a file that was read at `version`, unless it may have changed since.
    pub(crate) fn insert(&mut self, segment: Offset, summary: Summary, version: u32) {
        if let Err(at) = self.position(segment)
            && version == self.version
        {
            self.by_segment.insert(at, (segment, summary));
        }
    }

    /// Drops a summary. The writer calls it after every change of a file, except [`append`].
    pub(crate) fn invalidate(&mut self, segment: Offset) {
        self.by_segment.retain(|(base, _)| *base != segment);
        self.version = self.version.wrapping_add(1);
    }

    /// Records an [`append`] to a file that had `checksum`.
    pub(crate) fn note_append(
        &mut self,
        segment: Offset,
        checksum: u64,
        entry: &AbortedTransaction,
    ) {
        match self.position(segment) {
            Ok(at) if self.by_segment[at].1.checksum == checksum => {
                self.by_segment[at].1.push(entry)
            }
            _ => self.invalidate(segment),
        }
    }

    fn position(&self, segment: Offset) -> Result<usize, usize> {
        self.by_segment
            .binary_search_by_key(&segment, |(base, _)| *base)
    }
}
