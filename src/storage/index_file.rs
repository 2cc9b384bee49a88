//! Searches, reads and writes index files: arrays of fixed-size entries in ascending offset order.
//! The files are not memory-mapped.
//!
//! The offset index and the time index define the entries. Milena's files are exactly as long as
//! their entries. A file copied from a running Kafka broker has a preallocated tail of zeroes,
//! which sorts after every real entry. The caller supplies the entry count.

use std::io::IoSlice;

use milena_wire::model::Offset;

use super::StorageError;
use super::disk::DiskFile;

/// The number of entries loaded by the last read of a search. That is one page of the offset index,
/// which costs little more to read than one entry.
const BLOCK_ENTRIES: u32 = 512;
/// The size of the largest entry type.
const ENTRY_BYTES_MAX: usize = 12;

/// An index entry of `SIZE` bytes whose offset is stored relative to the segment's base offset.
pub(crate) trait IndexEntry<const SIZE: usize>: Copy {
    fn decode(bytes: &[u8; SIZE], base_offset: Offset) -> Self;

    fn encode(self, base_offset: Offset) -> [u8; SIZE];

    /// Returns the absolute offset that the entry refers to.
    fn offset(&self) -> Offset;

    /// Returns whether the entry at `index` is zeroed space that Kafka preallocated.
    fn is_preallocated(&self, index: u32) -> bool;

    /// Returns the last entry that satisfies `before`. The matching entries must form a prefix.
    fn floor(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        before: impl Fn(&Self) -> bool,
    ) -> Result<Option<Self>, StorageError> {
        let above = Self::partition_point(file, entries, base_offset, before)?;
        let Some(index) = above.checked_sub(1) else {
            return Ok(None);
        };
        let bytes = read_entry(file, index)?;
        Ok(Some(Self::decode(&bytes, base_offset)))
    }

    fn last_entry(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
    ) -> Result<Option<Self>, StorageError> {
        Self::floor(file, entries, base_offset, |_| true)
    }

    /// Returns the number of entries, excluding preallocated space at the end.
    fn entries_in_use(file: &dyn DiskFile, entries: u32) -> Result<u32, StorageError> {
        Self::partition_point(file, entries, Offset::ZERO, |_| true)
    }

    /// Returns the number of entries below `offset`.
    fn entries_below(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        offset: Offset,
    ) -> Result<u32, StorageError> {
        Self::partition_point(file, entries, base_offset, |entry| entry.offset() < offset)
    }

    /// Returns the number of leading entries that satisfy `before`. A binary search with
    /// single-entry reads narrows the range, then one read loads the remaining block.
    fn partition_point(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        before: impl Fn(&Self) -> bool,
    ) -> Result<u32, StorageError> {
        const { assert!(SIZE <= ENTRY_BYTES_MAX) };
        let before = |index, bytes: &[u8; SIZE]| {
            let entry = Self::decode(bytes, base_offset);
            !entry.is_preallocated(index) && before(&entry)
        };
        let mut low = 0;
        let mut high = entries;
        while high - low > BLOCK_ENTRIES {
            let middle = low + (high - low) / 2;
            if before(middle, &read_entry(file, middle)?) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let mut block = [0; BLOCK_ENTRIES as usize * ENTRY_BYTES_MAX];
        let block = &mut block[..(high - low) as usize * SIZE];
        file.read_exact_at(block, position::<SIZE>(low))?;
        let (block, _) = block.as_chunks::<SIZE>();
        let found = block
            .iter()
            .zip(low..)
            .take_while(|(bytes, index)| before(*index, bytes));
        Ok(low + u32::try_from(found.count()).unwrap_or(0))
    }

    /// Reads the first `entries` entries. The file must contain at least that many.
    fn read_entries(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
    ) -> Result<Vec<Self>, StorageError> {
        let mut bytes = vec![0; entries as usize * SIZE];
        file.read_exact_at(&mut bytes, 0)?;
        let (entries, _) = bytes.as_chunks();
        let decoded = entries.iter().map(|entry| Self::decode(entry, base_offset));
        Ok(decoded.collect())
    }

    fn encode_entries(base_offset: Offset, entries: &[Self]) -> Vec<u8> {
        entries
            .iter()
            .flat_map(|entry| entry.encode(base_offset))
            .collect()
    }

    /// Writes `new` after the first `entries` entries.
    fn write_entries(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        new: &[Self],
    ) -> Result<(), StorageError> {
        let bytes = Self::encode_entries(base_offset, new);
        file.write_at(&[IoSlice::new(&bytes)], position::<SIZE>(entries))
    }
}

/// Reads one entry. A file that is too short is reported as corrupt.
fn read_entry<const SIZE: usize>(
    file: &dyn DiskFile,
    index: u32,
) -> Result<[u8; SIZE], StorageError> {
    let mut entry = [0; SIZE];
    file.read_exact_at(&mut entry, position::<SIZE>(index))?;
    Ok(entry)
}

fn position<const SIZE: usize>(index: u32) -> u64 {
    u64::from(index) * SIZE as u64
}
