//! A throttled, validating batch reader for compaction.
//!
//! Every batch returned is complete, has a valid CRC and follows the previous one in offset order.
//! The caller's buffer is reused across segments, and its size is bounded.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use crate::offset_index::{self, OffsetEntry};
use crate::scrub::walk::Fault;
use crate::segment::scan::Located;
use crate::segment::{SegmentInfo, fits_relative};
use milena_wire::model::Offset;
use milena_wire::record::{BatchHeader, HEADER_SIZE, verify_crc};

use super::{CleaningError, Pace};

/// The size of one read.
const CHUNK_BYTES: usize = 1 << 20;
/// The largest batch loaded into memory. Appends are separately bounded by `segment.bytes`.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 29;

/// Reads the batches of one segment in order.
#[derive(Debug)]
pub(crate) struct BatchReader<'a> {
    file: Arc<dyn DiskFile>,
    base_offset: Offset,
    expected: Offset,
    end: u64,
    /// The entries of an offset index that is known to be intact.
    pub(super) trusted: Vec<OffsetEntry>,
    /// The file's content from `buffer_position`, valid up to `filled`.
    buffer: &'a mut Vec<u8>,
    buffer_position: u64,
    filled: usize,
    used: usize,
}

impl<'a> BatchReader<'a> {
    /// Reads from the batch at `position` to the end of the segment.
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        info: &SegmentInfo,
        position: u64,
        buffer: &'a mut Vec<u8>,
    ) -> BatchReader<'a> {
        if buffer.len() > CHUNK_BYTES {
            buffer.truncate(CHUNK_BYTES);
            buffer.shrink_to_fit();
        }
        BatchReader {
            file,
            base_offset: info.base_offset,
            expected: info.base_offset,
            end: info.size,
            trusted: Vec::new(),
            buffer,
            buffer_position: position,
            filled: 0,
            used: 0,
        }
    }

    /// Returns the position of the next batch.
    fn position(&self) -> u64 {
        self.buffer_position + self.used as u64
    }

    /// Returns the next batch, or `None` at the end of the segment.
    pub(crate) fn next(
        &mut self,
        pace: &mut dyn Pace,
    ) -> Result<Option<(Located, &[u8])>, CleaningError> {
        let position = self.position();
        if position >= self.end {
            return Ok(None);
        }
        self.fill(HEADER_SIZE, pace)?;
        let header = BatchHeader::parse(&self.buffer[self.used..self.filled])
            .map_err(|error| self.damaged(error.to_string()))?;
        let size = header.size();
        if size > BATCH_BYTES_MAX && self.end - position >= size as u64 {
            return Err(self.too_large(size as u64, BATCH_BYTES_MAX as u64));
        }
        self.fill(size, pace)?;
        let bytes = self.used..self.used + size;
        self.check(&header, &self.buffer[bytes.clone()])?;
        self.expected = header.next_offset();
        self.used += size;
        Ok(Some((Located { header, position }, &self.buffer[bytes])))
    }

    fn check(&self, header: &BatchHeader, bytes: &[u8]) -> Result<(), CleaningError> {
        if !verify_crc(bytes) {
            let offset = header.base_offset;
            return Err(self.damaged(format!("the checksum of the batch at {offset} is wrong")));
        }
        if let Some(indexed) = offset_index::contradiction(&self.trusted, self.position(), header) {
            let claimed = header.last_offset();
            return Err(self.damaged(Fault::Moved { claimed, indexed }.to_string()));
        }
        let in_order = header.base_offset >= self.expected && header.last_offset_delta >= 0;
        if !in_order || !fits_relative(self.base_offset, header.last_offset()) {
            return Err(self.damaged(format!(
                "the batch claims offset {}, where {} or more was expected",
                header.base_offset, self.expected
            )));
        }
        Ok(())
    }

    /// Buffers at least `wanted` unread bytes.
    fn fill(&mut self, wanted: usize, pace: &mut dyn Pace) -> Result<(), CleaningError> {
        let unused = self.filled - self.used;
        if unused >= wanted {
            return Ok(());
        }
        // Check against the file size first, so that a corrupt length cannot force an allocation.
        if self.end - self.position() < wanted as u64 {
            return Err(self.damaged("the last batch is incomplete".to_owned()));
        }
        self.buffer_position = self.position();
        self.buffer.copy_within(self.used..self.filled, 0);
        self.used = 0;
        self.filled = unused;
        let left = usize::try_from(self.end - self.buffer_position).unwrap_or(usize::MAX);
        let length = left.min(wanted.max(CHUNK_BYTES));
        if self.buffer.len() < length {
            self.buffer.resize(length, 0);
        }
        let position = self.buffer_position + unused as u64;
        match self
            .file
            .read_exact_at(&mut self.buffer[unused..length], position)
        {
            Ok(()) => self.filled = length,
            Err(StorageError::Corrupt { detail, .. }) => return Err(self.damaged(detail)),
            Err(error) => return Err(error.into()),
        }
        pace.moved((length - unused) as u64)?;
        Ok(())
    }

    /// Returns a corruption error for the next batch.
    fn damaged(&self, detail: String) -> CleaningError {
        damaged(&*self.file, self.position(), self.expected, detail)
    }

    fn too_large(&self, bytes: u64, bytes_max: u64) -> CleaningError {
        CleaningError::TooLarge {
            path: self.file.path().to_owned(),
            position: self.position(),
            bytes,
            bytes_max,
        }
    }

    /// Returns the segment's path, for error messages.
    pub(crate) fn path(&self) -> PathBuf {
        self.file.path().to_owned()
    }
}

fn damaged(file: &dyn DiskFile, position: u64, offset: Offset, detail: String) -> CleaningError {
    CleaningError::Damaged {
        path: file.path().to_owned(),
        position,
        offset,
        detail,
    }
}
