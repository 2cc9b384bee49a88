//! The `.txnindex` file: the aborted transactions whose markers are in one segment (Kafka's
//! `TransactionIndex`).
//!
//! Each segment of a `storage::Log` creates the file on its first abort. Fetch responses carry the
//! entries so that `read_committed` consumers can skip aborted records. Entries are ordered by last
//! offset, and the file always matches the entries in memory. A file that does not match its
//! checksum keeps that checksum through all changes, until it is rebuilt.

pub(crate) mod mark;
pub(crate) mod summary;

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::StorageError;
use super::checked_file::{self, CheckedFile};
use super::disk::{Attribute, Disk, DiskFile, OpenMode};
use super::producer_state::CompletedTransaction;
use milena_wire::codec::digest;
use milena_wire::model::{Offset, ProducerId};

/// The file name suffix of a transaction index.
pub const TRANSACTION_INDEX_SUFFIX: &str = ".txnindex";
/// The size of one entry in bytes.
pub const ENTRY_SIZE: usize = 34;

const VERSION: i16 = 0;
/// Maximum file size: two million aborted transactions in one segment.
const LENGTH_MAX: usize = 68 << 20;

/// An entry of the transaction index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer that owned the transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset after the abort.
    pub last_stable_offset: Offset,
}

impl AbortedTransaction {
    /// Creates the entry for a transaction that has just been aborted.
    pub fn new(completed: &CompletedTransaction, last_stable_offset: Offset) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: completed.producer_id,
            first_offset: completed.first_offset,
            last_offset: completed.last_offset,
            last_stable_offset,
        }
    }

    /// Whether the transaction overlaps `from..upper_bound`.
    #[doc(hidden)]
    pub fn overlaps(&self, from: Offset, upper_bound: Offset) -> bool {
        // A marker at offset 0 aborts nothing. Earlier releases kept a zeroed entry as one.
        let is_zeroed = self.last_offset == Offset::ZERO;
        !is_zeroed && self.last_offset >= from && self.first_offset < upper_bound
    }

    /// Whether a power loss may have zeroed the entry up to or from a byte of its marker offset.
    fn may_be_torn(&self) -> bool {
        self.first_offset == Offset::ZERO || self.last_stable_offset == Offset::ZERO
    }

    /// Encodes the entry in Kafka's format: a version and four big-endian integers.
    pub fn encode(&self) -> [u8; ENTRY_SIZE] {
        let mut bytes = [0; ENTRY_SIZE];
        bytes[..2].copy_from_slice(&VERSION.to_be_bytes());
        let numbers = [
            self.producer_id.0,
            self.first_offset.0,
            self.last_offset.0,
            self.last_stable_offset.0,
        ];
        for (place, number) in bytes[2..].as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *place = number.to_be_bytes();
        }
        bytes
    }

    /// Decodes an entry. Returns `None` if its version is unknown.
    pub fn decode(bytes: &[u8; ENTRY_SIZE]) -> Option<AbortedTransaction> {
        let (version, numbers) = bytes.split_first_chunk::<2>()?;
        if i16::from_be_bytes(*version) != VERSION {
            return None;
        }
        let [producer_id, first, last, stable] = numbers.as_chunks::<8>().0 else {
            return None;
        };
        Some(AbortedTransaction {
            producer_id: ProducerId(i64::from_be_bytes(*producer_id)),
            first_offset: Offset(i64::from_be_bytes(*first)),
            last_offset: Offset(i64::from_be_bytes(*last)),
            last_stable_offset: Offset(i64::from_be_bytes(*stable)),
        })
    }
}

/// Returns the checksum of a file that starts with `entries`.
pub(crate) fn checksum_of(entries: &[AbortedTransaction]) -> u64 {
    digest(&encode_all(entries))
}

fn encode_all(entries: &[AbortedTransaction]) -> Vec<u8> {
    Vec::from_iter(entries.iter().map(AbortedTransaction::encode)).into_flattened()
}

/// The aborted transactions of one segment.
#[derive(Debug, Clone)]
pub struct TransactionIndex {
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    entries: Vec<AbortedTransaction>,
    /// The checksum that the file did not match when it was opened.
    mismatch: Option<u64>,
}

impl TransactionIndex {
    /// Creates an empty index. The file is created by the first append.
    pub fn empty(path: PathBuf) -> TransactionIndex {
        TransactionIndex {
            path,
            file: None,
            entries: Vec::new(),
            mismatch: None,
        }
    }

    /// Opens the index of the segment at `base_offset`. A missing file yields an empty index.
    ///
    /// # Errors
    /// On [`StorageError::Corrupt`], the caller calls [`Self::reset`] and rebuilds the index from
    /// the log.
    pub fn open(
        disk: &dyn Disk,
        path: PathBuf,
        base_offset: Offset,
    ) -> Result<TransactionIndex, StorageError> {
        let Some(entries) = Self::read(disk, &path, base_offset)? else {
            return Ok(TransactionIndex::empty(path));
        };
        let file = Some(disk.open(&path, OpenMode::Write)?);
        Ok(TransactionIndex {
            path,
            file,
            entries,
            mismatch: None,
        })
    }

    /// Reads the entries without keeping the file open. Returns `None` if there is no file.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn read(
        disk: &dyn Disk,
        path: &Path,
        base_offset: Offset,
    ) -> Result<Option<Vec<AbortedTransaction>>, StorageError> {
        checked_file::read(disk, path, LENGTH_MAX)?
            .map(|bytes| TransactionIndex::parse_entries(&bytes, path, base_offset))
            .transpose()
    }

    /// Whether the file matches its checksum. `None` if it has none, or does not exist.
    pub(crate) fn is_intact(disk: &dyn Disk, path: &Path) -> Result<Option<bool>, StorageError> {
        let file = CheckedFile::read(disk, path, LENGTH_MAX)?;
        Ok(file.and_then(|file| file.checksum.map(|_| file.mismatch().is_none())))
    }

    /// Replaces all entries in place, which needs no space. A missing file appears atomically,
    /// because readers would accept an empty one.
    pub(crate) fn overwrite(
        disk: &dyn Disk,
        path: &Path,
        entries: &[AbortedTransaction],
    ) -> Result<(), StorageError> {
        let bytes = encode_all(entries);
        let file = match disk.open(path, OpenMode::Write) {
            Err(error) if error.is_not_found() => return disk.write_file_atomically(path, &bytes),
            file => file?,
        };
        file.write_at(&[IoSlice::new(&bytes)], 0)?;
        file.truncate(bytes.len() as u64)?;
        Attribute::Checksum.set(&*file, digest(&bytes));
        file.sync_data()
    }

    /// Makes the file count as corrupt until it is rebuilt.
    pub(crate) fn invalidate(&self) {
        if let Some(file) = &self.file {
            Attribute::Checksum.set(&**file, u64::MAX);
        }
    }

    fn update_checksum(&mut self) {
        let bytes = encode_all(&self.entries);
        self.mismatch
            .take_if(|it| checked_file::matches(&bytes, *it));
        if let Some(file) = self.file.as_ref().filter(|_| self.mismatch.is_none()) {
            Attribute::Checksum.set(&**file, digest(&bytes));
        }
    }

    /// Parses the content of an index file into a read-only index.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn of_bytes(
        bytes: &[u8],
        path: PathBuf,
        base_offset: Offset,
    ) -> Result<TransactionIndex, StorageError> {
        let entries = TransactionIndex::parse_entries(bytes, &path, base_offset)?;
        Ok(TransactionIndex {
            path,
            file: None,
            entries,
            mismatch: None,
        })
    }

    fn parse_entries(
        bytes: &[u8],
        path: &Path,
        base_offset: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let corrupt = |detail: &str| StorageError::corrupt(path, detail);
        let (chunks, rest) = bytes.as_chunks::<ENTRY_SIZE>();
        if !rest.is_empty() {
            return Err(corrupt("it ends within an entry"));
        }
        let mut entries: Vec<AbortedTransaction> = Vec::new();
        for bytes in chunks {
            let entry = AbortedTransaction::decode(bytes)
                .ok_or_else(|| corrupt("it has an entry of an unknown version"))?;
            let after = entries.last().map_or(Offset(i64::MIN), |e| e.last_offset);
            if entry.last_offset < base_offset || entry.last_offset <= after {
                return Err(corrupt("its offsets are out of order or below the segment"));
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Removes the entries whose markers are at or above `offset` from the file at `path`, along
    /// with a partially written last entry. A missing file is not an error.
    pub fn cut(
        disk: &dyn Disk,
        path: PathBuf,
        base_offset: Offset,
        offset: Offset,
    ) -> Result<(), StorageError> {
        let file = match disk.open(&path, OpenMode::Write) {
            Ok(file) => file,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error),
        };
        let length = file.length()?;
        let whole = length - length % ENTRY_SIZE as u64;
        if whole < length {
            file.truncate(whole)?;
        }
        drop(file);
        if TransactionIndex::is_intact(disk, &path)? == Some(false) {
            return TransactionIndex::open_below(disk, path, base_offset, offset).map(drop);
        }
        TransactionIndex::open(disk, path, base_offset)?.truncate_to(offset)
    }

    /// Opens the index with the entries whose markers are below `from`, stopping at the first
    /// invalid entry, and truncates the file after them. A power loss may have torn the latest
    /// appends.
    pub fn open_below(
        disk: &dyn Disk,
        path: PathBuf,
        base_offset: Offset,
        from: Offset,
    ) -> Result<TransactionIndex, StorageError> {
        let mut index = TransactionIndex::open_ordered(disk, path, base_offset)?;
        index.truncate_to(from)?;
        Ok(index)
    }

    /// Like [`Self::open_below`], and appends `entries`. Those that the file already has stay in
    /// place, so that an intact index needs no space.
    ///
    /// A torn entry can have a marker offset below `from`, so the last entries below it are removed
    /// if they contain zeros and the log `contradicts` them.
    pub(crate) fn replace_from(
        disk: &dyn Disk,
        path: PathBuf,
        base_offset: Offset,
        from: Offset,
        entries: &[AbortedTransaction],
        contradicts: impl Fn(&AbortedTransaction) -> Result<bool, StorageError>,
    ) -> Result<TransactionIndex, StorageError> {
        let mut index = TransactionIndex::open_ordered(disk, path, base_offset)?;
        let mut kept = index.entries.partition_point(|e| e.last_offset < from);
        while let Some(last) = index.entries[..kept].last()
            && last.may_be_torn()
            && contradicts(last)?
        {
            kept -= 1;
        }
        let pairs = index.entries[kept..].iter().zip(entries);
        let present = pairs.take_while(|(found, entry)| found == entry).count();
        index.truncate(kept + present)?;
        for entry in &entries[present..] {
            index.write_entry(disk, *entry)?;
        }
        if present < entries.len() {
            index.update_checksum();
        }
        Ok(index)
    }

    /// Opens the index, and truncates it at the first entry that is invalid or out of order.
    fn open_ordered(
        disk: &dyn Disk,
        path: PathBuf,
        base_offset: Offset,
    ) -> Result<TransactionIndex, StorageError> {
        let mut index = TransactionIndex::empty(path);
        let Some(stored) = CheckedFile::read(disk, &index.path, LENGTH_MAX)? else {
            return Ok(index);
        };
        index.mismatch = stored.mismatch();
        let bytes = stored.bytes;
        let entries = bytes.as_chunks::<ENTRY_SIZE>().0;
        for entry in entries.iter().map_while(AbortedTransaction::decode) {
            let last = index.entries.last().map(|last| last.last_offset);
            if entry.last_offset < base_offset || Some(entry.last_offset) <= last {
                break;
            }
            index.entries.push(entry);
        }
        let file = disk.open(&index.path, OpenMode::Write)?;
        if index.length() < bytes.len() as u64 {
            file.truncate(index.length())?;
        }
        index.file = Some(file);
        Ok(index)
    }

    /// Appends an entry. Its marker must come after that of every existing entry.
    pub fn append(
        &mut self,
        disk: &dyn Disk,
        entry: AbortedTransaction,
    ) -> Result<(), StorageError> {
        self.write_entry(disk, entry)?;
        self.update_checksum();
        Ok(())
    }

    fn write_entry(
        &mut self,
        disk: &dyn Disk,
        entry: AbortedTransaction,
    ) -> Result<(), StorageError> {
        if self
            .entries
            .last()
            .is_some_and(|last| last.last_offset >= entry.last_offset)
        {
            return Err(self.corrupt("aborted transactions are not in marker offset order"));
        }
        let file = match &self.file {
            Some(file) => Arc::clone(file),
            None => disk.open(&self.path, OpenMode::Truncate)?,
        };
        file.write_at(&[IoSlice::new(&entry.encode())], self.length())?;
        self.file = Some(file);
        self.entries.push(entry);
        Ok(())
    }

    /// Adds the aborted transactions that overlap `from..upper_bound` to `found`. Returns `true` if
    /// later segments cannot contain any more.
    pub fn collect(
        &self,
        from: Offset,
        upper_bound: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> bool {
        for entry in &self.entries {
            if entry.overlaps(from, upper_bound) {
                found.push(*entry);
            }
            if entry.last_stable_offset >= upper_bound {
                return true;
            }
        }
        false
    }

    /// Removes the entries whose markers are at or above `offset`, after a log truncation.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.truncate(self.entries.partition_point(|e| e.last_offset < offset))
    }

    fn truncate(&mut self, kept: usize) -> Result<(), StorageError> {
        if kept == self.entries.len() {
            return Ok(());
        }
        self.entries.truncate(kept);
        self.update_checksum();
        match &self.file {
            Some(file) => file.truncate(self.length()),
            None => Ok(()),
        }
    }

    /// Removes all entries, so that the index can be rebuilt.
    pub fn reset(&mut self) -> Result<(), StorageError> {
        self.truncate_to(Offset(i64::MIN))
    }

    /// Returns the entries in marker order.
    pub fn entries(&self) -> &[AbortedTransaction] {
        &self.entries
    }

    /// Returns the file, if it exists, so that it can be flushed or deleted with its segment.
    pub fn file(&self) -> Option<&Arc<dyn DiskFile>> {
        self.file.as_ref()
    }

    /// Returns the path of the file, which may not exist yet.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the size of the file in bytes.
    pub fn length(&self) -> u64 {
        (self.entries.len() as u64).saturating_mul(ENTRY_SIZE as u64)
    }

    fn corrupt(&self, detail: &str) -> StorageError {
        StorageError::corrupt(&self.path, detail)
    }
}

#[cfg(test)]
mod tests;
