//! Sequential scans of a segment: over batch headers only, or over whole batches with CRC checks.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;
use milena_wire::model::Offset;
use milena_wire::record::{BatchError, BatchHeader, HEADER_SIZE, verify_crc};

/// The read size of a header scan. It covers the batches between two index entries.
const WINDOW_BYTES: usize = 4096;

/// A batch header and the batch's position in its segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Located {
    pub(crate) header: BatchHeader,
    pub(crate) position: u64,
}

impl Located {
    /// Returns the position just after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.header.size() as u64
    }
}

/// Iterates over batch headers with as little I/O as possible.
#[derive(Debug)]
pub(crate) struct HeaderScan {
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    window: [u8; WINDOW_BYTES],
    window_position: u64,
    window_length: usize,
}

impl HeaderScan {
    /// Creates a scan from the batch at `position` to `end`, the size of the segment.
    pub(crate) fn new(file: Arc<dyn DiskFile>, position: u64, end: u64) -> HeaderScan {
        HeaderScan {
            file,
            position,
            end,
            window: [0; WINDOW_BYTES],
            window_position: 0,
            window_length: 0,
        }
    }

    /// Returns the position of the next batch, or the end of the last complete one.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Rewinds the scan to a batch that it has already returned.
    pub(crate) fn rewind_to(&mut self, batch: &Located) {
        self.position = batch.position;
    }

    /// Returns the next header, or `None` at the end or at an incomplete batch.
    pub(crate) fn next(&mut self) -> Result<Option<Located>, StorageError> {
        if self.end.saturating_sub(self.position) < HEADER_SIZE as u64 {
            return Ok(None);
        }
        let header = match BatchHeader::parse(self.head()?) {
            Ok(header) => header,
            Err(error) => return Err(damaged(&*self.file, self.position, &error)),
        };
        let located = Located {
            header,
            position: self.position,
        };
        if located.end() > self.end {
            return Ok(None);
        }
        self.position = located.end();
        Ok(Some(located))
    }

    fn head(&mut self) -> Result<&[u8], StorageError> {
        let inside = self
            .position
            .checked_sub(self.window_position)
            .and_then(|skipped| usize::try_from(skipped).ok())
            .filter(|skipped| skipped + HEADER_SIZE <= self.window_length);
        if let Some(skipped) = inside {
            return Ok(&self.window[skipped..skipped + HEADER_SIZE]);
        }
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        let wanted = left.min(WINDOW_BYTES);
        let read = self
            .file
            .read_at(&mut self.window[..wanted], self.position)?;
        self.window_position = self.position;
        self.window_length = read;
        Ok(&self.window[..read.min(HEADER_SIZE)])
    }
}

fn damaged(file: &dyn DiskFile, position: u64, error: &BatchError) -> StorageError {
    StorageError::corrupt(file.path(), format!("no batch at byte {position}: {error}"))
}

/// The size of the offset and length fields that start a batch in every message format.
const LENGTH_END: u64 = 12;
/// The position of the magic byte in every message format.
const MAGIC_POSITION: usize = 16;

/// The read size of a full batch scan.
const CHUNK_BYTES: usize = 1 << 20;

/// The reason why a [`BatchScan`] stopped before the end of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Torn {
    /// The file ends inside a batch.
    #[error("the last batch is incomplete")]
    Partial,
    /// The next bytes are not a valid batch header.
    #[error("{0}")]
    NoBatch(BatchError),
    /// The batch's CRC does not match.
    #[error("the checksum of the batch at offset {0} is wrong")]
    Checksum(Offset),
    /// The next bytes look like a batch in an unsupported message format.
    #[error("a batch of format {0} follows, and only 2 is supported")]
    Format(i8),
    /// The batch's offsets overlap the previous batch or lie outside the segment.
    #[error("the batch claims offset {0}, where {1} or more was expected")]
    Offsets(Offset, Offset),
    /// The base offset or the leader epoch, which no checksum covers, is probably wrong.
    #[error("the batch after offset {0} has an implausible offset or leader epoch")]
    Implausible(Offset),
}

/// Iterates over whole batches and validates each one. Used by recovery.
#[derive(Debug)]
pub(crate) struct BatchScan {
    file: Arc<dyn DiskFile>,
    base_offset: Offset,
    expected: Offset,
    end: u64,
    /// The file's content starting at `buffer_position`.
    buffer: Vec<u8>,
    buffer_position: u64,
    /// The number of buffered bytes already returned.
    used: usize,
    torn: Option<Torn>,
}

impl BatchScan {
    /// Creates a scan over the `length` bytes of the segment at `base_offset`.
    pub(crate) fn new(file: Arc<dyn DiskFile>, base_offset: Offset, length: u64) -> BatchScan {
        BatchScan {
            file,
            base_offset,
            expected: base_offset,
            end: length,
            buffer: Vec::new(),
            buffer_position: 0,
            used: 0,
            torn: None,
        }
    }

    /// Starts the scan after `batch`.
    pub(crate) fn behind(self, batch: &Located) -> BatchScan {
        BatchScan {
            expected: batch.header.next_offset(),
            buffer_position: batch.end(),
            ..self
        }
    }

    /// Returns the end of the last returned batch. All data before it is valid.
    pub(crate) fn position(&self) -> u64 {
        self.buffer_position + self.used as u64
    }

    /// Returns the reason why the scan stopped early, if it did.
    pub(crate) fn torn(&self) -> Option<&Torn> {
        self.torn.as_ref()
    }

    /// Returns the next valid batch, or `None` at the end or at the first invalid one.
    pub(crate) fn next(&mut self) -> Result<Option<(Located, &[u8])>, StorageError> {
        if self.torn.is_some() || self.position() == self.end {
            return Ok(None);
        }
        let Some(size) = self.fill_batch()? else {
            return Ok(None);
        };
        let position = self.position();
        let bytes = &self.buffer[self.used..self.used + size];
        let header = match check(bytes, self.base_offset, self.expected) {
            Ok(header) => header,
            Err(torn) => {
                self.torn = Some(torn);
                return Ok(None);
            }
        };
        self.expected = header.next_offset();
        self.used += size;
        Ok(Some((Located { header, position }, bytes)))
    }

    /// Buffers the whole next batch and returns its size, or `None` if it is incomplete or invalid.
    fn fill_batch(&mut self) -> Result<Option<usize>, StorageError> {
        if !self.fill(HEADER_SIZE)? {
            return Ok(None);
        }
        match BatchHeader::parse(&self.buffer[self.used..]) {
            Ok(header) => Ok(self.fill(header.size())?.then_some(header.size())),
            Err(BatchError::Magic(magic)) if self.looks_like_batch() => {
                self.torn = Some(Torn::Format(magic));
                Ok(None)
            }
            Err(error) => {
                self.torn = Some(Torn::NoBatch(error));
                Ok(None)
            }
        }
    }

    /// Returns whether the next bytes have a plausible offset and length, with which every Kafka
    /// message format starts. Random garbage does not pass.
    ///
    /// A power loss can leave zeroes that start right after the length. They are not mistaken for
    /// format 0.
    fn looks_like_batch(&self) -> bool {
        let from_format = &self.buffer[self.used..][MAGIC_POSITION..HEADER_SIZE];
        if from_format.iter().all(|byte| *byte == 0) {
            return false;
        }
        let Some((offset, rest)) = self.buffer[self.used..].split_first_chunk() else {
            return false;
        };
        let Some(length) = rest.first_chunk() else {
            return false;
        };
        let offset = Offset(i64::from_be_bytes(*offset));
        let left = self.end - self.position();
        let fits = |length| length > 0 && u64::from(length) + LENGTH_END <= left;
        offset >= self.expected
            && super::fits_relative(self.base_offset, offset)
            && u32::try_from(i32::from_be_bytes(*length)).is_ok_and(fits)
    }

    /// Buffers at least `wanted` unread bytes. Returns `false` if the file is too short.
    fn fill(&mut self, wanted: usize) -> Result<bool, StorageError> {
        let unused = self.buffer.len() - self.used;
        if unused >= wanted {
            return Ok(true);
        }
        // Check against the file size first, so that a corrupt length cannot force an allocation.
        if self.end - self.position() < wanted as u64 {
            self.torn = Some(Torn::Partial);
            return Ok(false);
        }
        self.buffer_position = self.position();
        self.buffer.drain(..self.used);
        self.used = 0;
        let left = usize::try_from(self.end - self.buffer_position).unwrap_or(usize::MAX);
        self.buffer.resize(left.min(wanted.max(CHUNK_BYTES)), 0);
        let position = self.buffer_position + unused as u64;
        self.file
            .read_exact_at(&mut self.buffer[unused..], position)?;
        Ok(true)
    }
}

fn check(bytes: &[u8], base_offset: Offset, expected: Offset) -> Result<BatchHeader, Torn> {
    let header = BatchHeader::parse(bytes).map_err(Torn::NoBatch)?;
    if !verify_crc(bytes) {
        return Err(Torn::Checksum(header.base_offset));
    }
    let in_order = header.base_offset >= expected && header.last_offset_delta >= 0;
    if !in_order || !super::fits_relative(base_offset, header.last_offset()) {
        return Err(Torn::Offsets(header.base_offset, expected));
    }
    Ok(header)
}
