//! The location of the bytes that a fetch returns.
//!
//! The log reader builds a plan without reading the records, and the caller executes it on a thread
//! of its choice. A plan keeps its file open, so it stays readable after the segment is deleted.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use milena_wire::model::Offset;

use super::StorageError;
use super::disk::DiskFile;
use super::segment::scan::HeaderScan;
use milena_wire::protocol::{FileRange, RangeSource};
use milena_wire::record::BatchHeader;

/// The size of each read that loads a range into the page cache.
const WARM_UP_CHUNK: usize = 256 << 10;

/// Adapts a segment file to the [`RangeSource`] that a fetch response holds.
struct SegmentBytes(Arc<dyn DiskFile>);

impl RangeSource for SegmentBytes {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.0
            .read_exact_at(buffer, position)
            .map_err(io::Error::other)
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.descriptor()
    }
}

/// A range of whole batches in one segment file.
#[derive(Debug, Clone)]
pub struct ReadPlan {
    /// The segment file and the start position, or `None` if there is nothing to read.
    pub(crate) range: Option<(Arc<dyn DiskFile>, u64)>,
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    pub(crate) length: usize,
    pub(crate) first_length: usize,
    pub(crate) available: usize,
    pub(crate) complete: bool,
    pub(crate) next_offset: Offset,
    pub(crate) warm: bool,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
}

impl ReadPlan {
    /// Creates a plan with nothing to read at `offset`, and without the offsets of a log.
    #[doc(hidden)]
    pub fn empty(offset: Offset) -> ReadPlan {
        ReadPlan {
            range: None,
            segment: Offset::NONE,
            length: 0,
            first_length: 0,
            available: 0,
            complete: false,
            next_offset: offset,
            warm: true,
            log_start_offset: Offset::NONE,
            log_end_offset: Offset::NONE,
        }
    }

    /// Creates a plan for whole batches in a file that is not part of a log.
    #[doc(hidden)]
    pub fn of_file(
        file: Arc<dyn DiskFile>,
        range: Range<usize>,
        first_length: usize,
        next_offset: Offset,
    ) -> ReadPlan {
        ReadPlan {
            range: Some((file, range.start as u64)),
            length: range.len(),
            first_length,
            available: range.len(),
            complete: true,
            warm: false,
            ..ReadPlan::empty(next_offset)
        }
    }

    /// Returns the length of the range in bytes.
    pub fn length(&self) -> usize {
        self.length
    }

    /// Returns whether there is nothing to read.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Returns the size of the first batch, which is the smallest useful read.
    pub fn first_batch_length(&self) -> usize {
        self.first_length
    }

    /// Returns the number of readable bytes in the segment from the start of the range, capped at
    /// the requested limit. This exceeds [`Self::length`] when the limit falls inside a batch.
    pub fn available(&self) -> usize {
        self.available
    }

    /// Returns whether appends can never extend the range, because it is in a closed segment or is
    /// followed by damaged bytes.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Returns the file and the start position of the range.
    pub fn range(&self) -> Option<(&Arc<dyn DiskFile>, u64)> {
        self.range.as_ref().map(|(file, at)| (file, *at))
    }

    /// Returns the offset at which the next read should start.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Returns whether the range is recent enough to be assumed in the page cache. Other ranges may
    /// need device I/O, which belongs on a disk thread.
    pub fn is_warm(&self) -> bool {
        self.warm
    }

    /// Returns the log start offset at the time of planning.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// Returns the base offset of the segment, unless there is nothing to read.
    #[doc(hidden)]
    pub fn segment(&self) -> Option<Offset> {
        self.range.as_ref().map(|_| self.segment)
    }

    /// Returns the log end offset at the time of planning.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// Iterates over the headers of the batches, each with its position relative to the start of
    /// the range. The headers are read on demand. The caller must stop at the first error.
    #[doc(hidden)]
    pub fn headers(
        &self,
    ) -> impl Iterator<Item = Result<(usize, BatchHeader), StorageError>> + use<> {
        let mut scan = self.range.as_ref().map(|(file, start)| {
            let end = start + self.length as u64;
            (HeaderScan::new(Arc::clone(file), *start, end), *start)
        });
        std::iter::from_fn(move || {
            let (scan, start) = scan.as_mut()?;
            let located = scan.next().transpose()?;
            Some(located.map(|batch| ((batch.position - *start) as usize, batch.header)))
        })
    }

    /// Returns a plan for some of the batches. `bytes` is relative to the start of the range, and
    /// only the location of the new plan is meaningful.
    #[doc(hidden)]
    pub fn slice(&self, bytes: Range<usize>) -> ReadPlan {
        debug_assert!(bytes.end <= self.length);
        let mut part = self.clone();
        if let Some((_, position)) = &mut part.range {
            *position += bytes.start as u64;
        }
        part.length = bytes.len();
        part
    }

    /// Appends the range to `buffer`.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the log was truncated and the file no longer covers the range.
    /// The buffer is then unchanged.
    pub fn read(&self, buffer: &mut BytesMut) -> Result<(), StorageError> {
        let start = buffer.len();
        buffer.resize(start + self.length, 0);
        let result = self.read_into(&mut buffer[start..]);
        if result.is_err() {
            buffer.truncate(start);
        }
        result
    }

    /// Returns whether the range is in memory, so that reading it will not block an arbiter.
    pub fn is_in_memory(&self) -> bool {
        self.warm
            || self
                .range
                .as_ref()
                .is_none_or(|(file, at)| file.is_cached(*at, self.length))
    }

    /// Returns the range without copying, if the file holds it in one contiguous buffer.
    pub fn share(&self) -> Option<Bytes> {
        let (file, position) = self.range.as_ref()?;
        file.share_at(*position, self.length)
    }

    /// Reads the range to load it into the page cache. Call this on a disk thread.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn warm_up(&self) -> Result<(), StorageError> {
        let Some((file, position)) = &self.range else {
            return Ok(());
        };
        let mut chunk = Vec::new();
        for done in (0..self.length).step_by(WARM_UP_CHUNK) {
            let at = position + done as u64;
            let length = WARM_UP_CHUNK.min(self.length - done);
            if !file.load(at, length) {
                chunk.resize(length, 0);
                file.read_exact_at(&mut chunk, at)?;
            }
            file.keep_cached(at, length);
        }
        Ok(())
    }

    /// Returns the range for sendfile(2), or `None` if it is not backed by a file descriptor.
    pub fn file_range(&self) -> Option<FileRange> {
        let (file, position) = self.range.as_ref()?;
        file.descriptor()?;
        let file: Arc<dyn RangeSource> = Arc::new(SegmentBytes(Arc::clone(file)));
        Some(FileRange {
            file,
            position: *position,
            length: self.length,
        })
    }

    /// Reads as much of the range as fits into `buffer`.
    ///
    /// # Errors
    /// See [`Self::read`].
    pub fn read_into(&self, buffer: &mut [u8]) -> Result<(), StorageError> {
        let length = buffer.len().min(self.length);
        match &self.range {
            Some((file, position)) => file.read_exact_at(&mut buffer[..length], *position),
            None => Ok(()),
        }
    }
}
