//! Files of index entries, each of one size and about a later offset than the one before: searched
//! without mapping them into memory, read and written.
//!
//! What an entry says is up to the offset index and the time index. Files are exactly as long as
//! their entries; those of a Kafka that was running when they were copied have a tail of zeroes,
//! which counts as "behind everything". The caller says how many entries a file has.

use std::io::IoSlice;

use milena_wire::model::Offset;

use super::StorageError;
use super::disk::DiskFile;

/// Entries that are fetched by one read at the end of a search: a page of the offset index, which
/// costs little more than one entry.
const BLOCK_ENTRIES: u32 = 512;
/// Bytes of the largest entry there is.
const ENTRY_BYTES_MAX: usize = 12;

/// An entry of `SIZE` bytes, with its offset relative to the segment's base.
pub(crate) trait IndexEntry<const SIZE: usize>: Copy {
    /// Reads one.
    fn decode(bytes: &[u8; SIZE], base_offset: Offset) -> Self;

    /// Its bytes.
    fn encode(self, base_offset: Offset) -> [u8; SIZE];

    /// What it is about.
    fn offset(&self) -> Offset;

    /// Whether what stands at this index is no entry, but room that Kafka had reserved.
    fn is_reserved_room(&self, index: u32) -> bool;

    /// The last entry for which `before` holds; it must hold for a prefix only.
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

    /// The last entry.
    fn last_entry(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
    ) -> Result<Option<Self>, StorageError> {
        Self::floor(file, entries, base_offset, |_| true)
    }

    /// How many entries are meant: all but reserved room at the end.
    fn entries_in_use(file: &dyn DiskFile, entries: u32) -> Result<u32, StorageError> {
        Self::partition_point(file, entries, Offset::ZERO, |_| true)
    }

    /// How many leading entries are below `offset`.
    fn entries_below(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        offset: Offset,
    ) -> Result<u32, StorageError> {
        Self::partition_point(file, entries, base_offset, |entry| entry.offset() < offset)
    }

    /// The number of leading entries for which `before` holds. A few small reads narrow the range,
    /// one more brings in what is left of it.
    fn partition_point(
        file: &dyn DiskFile,
        entries: u32,
        base_offset: Offset,
        before: impl Fn(&Self) -> bool,
    ) -> Result<u32, StorageError> {
        const { assert!(SIZE <= ENTRY_BYTES_MAX) };
        let before = |index, bytes: &[u8; SIZE]| {
            let entry = Self::decode(bytes, base_offset);
            !entry.is_reserved_room(index) && before(&entry)
        };
        let (mut low, mut high) = (0, entries);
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
        let found = block.iter().zip(low..);
        let found = found.take_while(|(bytes, index)| before(*index, bytes));
        Ok(low + u32::try_from(found.count()).unwrap_or(0))
    }

    /// The first `entries` entries, from a file that is known to have them.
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

    /// The bytes of some entries.
    fn encode_entries(base_offset: Offset, entries: &[Self]) -> Vec<u8> {
        let encoded = entries.iter().flat_map(|entry| entry.encode(base_offset));
        encoded.collect()
    }

    /// Writes entries behind the first `entries` ones.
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

/// One entry; a file that ends before it is damaged.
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
