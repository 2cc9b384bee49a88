//! A sliding read buffer over a segment file, used by `walk`.
//!
//! Memory use is one buffer, regardless of the lengths found in the file. Unreadable sectors are
//! returned as zeroes, and the read error is recorded.

use std::sync::Arc;

use crate::StorageError;
use crate::disk::DiskFile;

/// The size of one read, and thus of the walk's read-ahead and its page cache footprint.
const WINDOW_BYTES: usize = 256 << 10;
/// The granularity of device read errors.
const SECTOR_BYTES: usize = 4096;

#[derive(Debug)]
pub(crate) struct Window {
    file: Arc<dyn DiskFile>,
    end: u64,
    buffer: Vec<u8>,
    position: u64,
    /// The total number of bytes read.
    read: u64,
    read_error: Option<String>,
    /// Whether the bytes stay in the page cache, because a client is about to receive them.
    pub(super) caches: bool,
}

impl Window {
    /// Creates a window over the first `end` bytes of a file.
    pub(crate) fn new(file: Arc<dyn DiskFile>, end: u64) -> Window {
        Window {
            file,
            end,
            buffer: Vec::new(),
            position: 0,
            read: 0,
            read_error: None,
            caches: false,
        }
    }

    pub(crate) fn file(&self) -> &Arc<dyn DiskFile> {
        &self.file
    }

    pub(crate) fn bytes_read(&self) -> u64 {
        self.read
    }

    /// Returns and clears the last read error.
    pub(crate) fn take_read_error(&mut self) -> Option<String> {
        self.read_error.take()
    }

    /// Returns the buffered bytes from `position` on: at least `least`, unless the file ends
    /// earlier.
    pub(crate) fn get(&mut self, position: u64, least: usize) -> Result<&[u8], StorageError> {
        let left = usize::try_from(self.end.saturating_sub(position)).unwrap_or(usize::MAX);
        let least = least.min(left).min(WINDOW_BYTES);
        let skipped = self.skipped(position);
        let held = skipped.is_some_and(|skipped| skipped + least <= self.buffer.len());
        if !held {
            self.load(position, left.min(WINDOW_BYTES))?;
        }
        let skipped = self.skipped(position).unwrap_or(0);
        Ok(self.buffer.get(skipped..).unwrap_or_default())
    }

    fn skipped(&self, position: u64) -> Option<usize> {
        let skipped = position.checked_sub(self.position)?;
        usize::try_from(skipped).ok()
    }

    fn load(&mut self, position: u64, length: usize) -> Result<(), StorageError> {
        self.buffer.resize(length, 0);
        self.position = position;
        let read = if self.caches {
            let read = self.file.read_at(&mut self.buffer, position);
            read.inspect(|read| self.file.keep_cached(position, *read))
        } else {
            self.file.read_aside(&mut self.buffer, position)
        };
        let read = match read {
            Err(error @ StorageError::Failed { .. }) => self.load_sectors(error)?,
            read => read?,
        };
        self.buffer.truncate(read);
        self.read += read as u64;
        Ok(())
    }

    /// Retries a failed read sector by sector, filling unreadable sectors with zeroes.
    fn load_sectors(&mut self, error: StorageError) -> Result<usize, StorageError> {
        let mut readable = 0;
        for (at, sector) in self.buffer.chunks_mut(SECTOR_BYTES).enumerate() {
            let position = self.position + (at * SECTOR_BYTES) as u64;
            match self.file.read_at(sector, position) {
                Ok(read) => {
                    readable += read;
                    sector[read..].fill(0);
                }
                Err(StorageError::Failed { .. }) => sector.fill(0),
                Err(error) => return Err(error),
            }
        }
        if readable == 0 && self.read == 0 {
            // The whole file is unreadable, not just a few sectors.
            return Err(error);
        }
        self.read_error = Some(error.to_string());
        Ok(self.buffer.len())
    }
}
