//! Stores a downloaded chunk in a local file, and plans reads from it.
//!
//! A cache file is unlinked as soon as it is created. Closing it therefore frees its space, a read
//! plan keeps it alive after eviction, and a crash leaves nothing to clean up.

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::locks::lock;
use milena_storage::disk::{Disk, DiskFile, MemoryDisk, OpenMode};
use milena_storage::log_dir::TIER_CACHE_FILE;
use milena_storage::{ReadPlan, StorageError};
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::Offset;
use milena_wire::record::batches;

use super::CacheSettings;

/// A byte of memory counts as this many bytes of the cache, which bounds the memory use.
const MEMORY_WEIGHT: u64 = 16;
/// The number of chunks, and so of open files, that even a small cache may hold.
const FILES_MAX: u64 = 256;
/// A larger cache holds at most one chunk for this many bytes.
const BYTES_PER_FILE: u64 = 2 << 20;

/// The end of a batch in its chunk.
#[derive(Debug, Clone, Copy)]
struct BatchEnd {
    position: usize,
    next_offset: Offset,
}

/// A chunk in the cache.
#[derive(Debug)]
pub(super) struct CachedChunk {
    file: Arc<dyn DiskFile>,
    ends: Box<[BatchEnd]>,
    /// The share of the cache that the chunk occupies.
    pub(super) weight: u64,
}

impl CachedChunk {
    /// Plans a read of whole batches that starts with the batch containing `from`, or the next one,
    /// and ends at or below `upper`. The first batch is included even if it exceeds `bytes_max`.
    pub(super) fn plan(&self, from: Offset, upper: Offset, bytes_max: usize) -> Option<ReadPlan> {
        let first = self.ends.partition_point(|end| end.next_offset <= from);
        let start = first.checked_sub(1).map_or(0, |at| self.ends[at].position);
        let rest = &self.ends[first..];
        let readable = &rest[..rest.partition_point(|end| end.next_offset <= upper)];
        let fitting = readable.partition_point(|end| end.position - start <= bytes_max);
        let last = readable.get(fitting.saturating_sub(1))?;
        Some(ReadPlan::of_file(
            Arc::clone(&self.file),
            start..last.position,
            readable[0].position - start,
            last.next_offset,
        ))
    }
}

/// Returns the weight of a chunk of `length` bytes on disk.
pub(super) fn weight_on_disk(length: u64, cache_bytes: u64) -> u64 {
    length.max((cache_bytes / FILES_MAX).min(BYTES_PER_FILE))
}

/// Creates cache files. Its methods block.
#[derive(Debug)]
pub(super) struct ChunkFiles {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    cache_bytes: u64,
    /// Held from the creation of a file until it is unlinked, because all use the same name.
    name_in_use: Mutex<()>,
    warnings: RateLimitedWarnings,
}

impl ChunkFiles {
    pub(super) fn new(disk: Arc<dyn Disk>, settings: &CacheSettings) -> ChunkFiles {
        ChunkFiles {
            disk,
            directory: settings.directory.clone(),
            cache_bytes: settings.bytes,
            name_in_use: Mutex::default(),
            warnings: RateLimitedWarnings::new("milena::tier", Duration::from_secs(300)),
        }
    }

    /// Stores verified batches. They are kept in memory if the directory is unusable or nearly
    /// full, so that the cache neither stops reads nor takes the space that appends need.
    pub(super) fn store(&self, bytes: &[u8]) -> Result<CachedChunk, StorageError> {
        let mut position = 0;
        let ends: Box<[BatchEnd]> = batches(bytes)
            .map_while(Result::ok)
            .map(|(header, batch)| {
                position += batch.len();
                BatchEnd {
                    position,
                    next_offset: header.next_offset(),
                }
            })
            .collect();
        let mut memory = size_of_val(&*ends);
        let file = self.write_to_disk(bytes).or_else(|error| {
            self.warnings.warn(format_args!(
                "the tiered storage cache uses memory instead of milena.tier.cache.dir: {error}"
            ));
            memory += bytes.len();
            let disk = MemoryDisk::volatile();
            disk.create_dir_all(&self.directory)?;
            self.write(&disk, bytes)
        })?;
        let weight = weight_on_disk(bytes.len() as u64, self.cache_bytes);
        Ok(CachedChunk {
            file,
            ends,
            weight: weight.max(memory as u64 * MEMORY_WEIGHT),
        })
    }

    fn write_to_disk(&self, bytes: &[u8]) -> Result<Arc<dyn DiskFile>, StorageError> {
        if self.disk.space(&self.directory)?.free < self.cache_bytes {
            let path = self.directory.clone();
            return Err(StorageError::OutOfSpace { path });
        }
        self.write(&*self.disk, bytes)
    }

    fn write(&self, disk: &dyn Disk, bytes: &[u8]) -> Result<Arc<dyn DiskFile>, StorageError> {
        let path = self.directory.join(TIER_CACHE_FILE);
        let name_in_use = lock(&self.name_in_use);
        let file = disk.open(&path, OpenMode::Truncate)?;
        disk.remove_file(&path)?;
        drop(name_in_use);
        file.write_at(&[IoSlice::new(bytes)], 0)?;
        Ok(file)
    }
}
