//! Opens and caches the file handles of one log.
//!
//! The log's writer and all its readers share the cache. An idle log has no open files. A busy log
//! keeps its most recently used ones, within the broker-wide [`OpenFiles`] limit. A read plan holds
//! its own handle, so its segment can be deleted during the read.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use crate::StorageError;
use crate::disk::{Disk, DiskFile, OpenMode};
use milena_wire::model::Offset;

use super::cache::{FileCache, OpenFile};
use super::names::{FileKind, FileName};
use super::open_files::OpenFiles;

/// Open files per log: three for the active segment and three for a segment being read.
const OPEN_MAX: usize = 6;

/// The file handles of one log.
#[derive(Debug, Default)]
pub(crate) struct Handles {
    cache: Arc<FileCache>,
    limit: OnceLock<Arc<OpenFiles>>,
}

impl Handles {
    /// Makes this log's files count towards the broker-wide limit.
    pub(crate) fn set_limit(&self, limit: Arc<OpenFiles>) {
        // Set once, before a file is opened.
        let _ = self.limit.set(limit);
    }

    /// Marks the log as recently used. Called by a writer that bypasses [`Self::get`].
    pub(crate) fn mark_used(&self) {
        self.cache.mark_used();
    }

    /// Returns the handle of a segment file, opening it if necessary.
    pub(crate) fn get(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        offset: Offset,
        kind: FileKind,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.mark_used();
        let known = self.cache.with(|cache| {
            cache
                .pinned(offset, kind)
                .or_else(|| find(&mut cache.open, offset, kind))
        });
        if let Some(file) = known {
            return Ok(file);
        }
        let name = FileName::live(offset, kind).to_string();
        let file = disk.open(&directory.join(name), OpenMode::Write)?;
        self.insert(offset, kind, Arc::clone(&file));
        Ok(file)
    }

    /// Adds an open file to the cache, evicting others if a limit is exceeded.
    pub(crate) fn insert(&self, offset: Offset, kind: FileKind, file: Arc<dyn DiskFile>) {
        self.mark_used();
        let (closed, enqueue) = self.cache.with(|cache| {
            let is_replaced = |entry: &mut OpenFile| (entry.offset, entry.kind) == (offset, kind);
            let mut closed: Vec<OpenFile> = cache.open.extract_if(.., is_replaced).collect();
            if cache.open.len() >= OPEN_MAX {
                let at = eviction_candidate(&cache.open);
                closed.push(cache.open.remove(at));
            }
            cache.open.push(OpenFile { offset, kind, file });
            let bounded = self.limit.get().is_some();
            (
                closed,
                bounded && !std::mem::replace(&mut cache.queued, bounded),
            )
        });
        if let Some(limit) = self.limit.get() {
            limit.note_opened(1);
            limit.close(closed);
            if enqueue {
                limit.enqueue(&self.cache);
            }
            limit.enforce_limit();
        }
    }

    /// Pins the handles of a segment, so that it stays readable while its files are renamed.
    pub(crate) fn pin(&self, offset: Offset, files: Vec<(FileKind, Arc<dyn DiskFile>)>) {
        let pinned = files
            .into_iter()
            .map(|(kind, file)| OpenFile { offset, kind, file });
        self.cache.with(|cache| cache.pinned = pinned.collect());
    }

    /// Returns a pinned handle.
    pub(crate) fn pinned(&self, offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        self.cache.with(|cache| cache.pinned(offset, kind))
    }

    /// Drops the pinned handles. Files are opened by name again.
    pub(crate) fn unpin(&self) {
        self.cache.with(|cache| cache.pinned = Vec::new());
    }

    /// Closes the files of a segment that is being deleted or is no longer written.
    pub(crate) fn forget(&self, offset: Offset) {
        let closed: Vec<OpenFile> = self.cache.with(|cache| {
            cache
                .open
                .extract_if(.., |entry| entry.offset == offset)
                .collect()
        });
        self.close(closed);
    }

    /// Closes all files and frees the cache's memory.
    pub(crate) fn clear(&self) {
        let closed = self.cache.with(|cache| std::mem::take(&mut cache.open));
        self.close(closed);
    }

    fn close(&self, files: Vec<OpenFile>) {
        if let Some(limit) = self.limit.get() {
            limit.close(files);
        }
    }

    /// See [`OpenFiles::are_scarce`].
    pub(crate) fn are_scarce(&self) -> bool {
        self.limit.get().is_some_and(|limit| limit.are_scarce())
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> usize {
        self.cache.with(|cache| cache.open.len())
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        // Remove the files rather than only counting them: another thread may be evicting them.
        self.clear();
    }
}

fn find(open: &mut [OpenFile], offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
    let at = open
        .iter()
        .rposition(|entry| (entry.offset, entry.kind) == (offset, kind))?;
    open[at..].rotate_left(1);
    open.last().map(|entry| Arc::clone(&entry.file))
}

/// Returns the index of the least recently used file. The active segment's log file is exempt,
/// because the writer uses it without going through the cache.
fn eviction_candidate(open: &[OpenFile]) -> usize {
    let newest = open.iter().map(|entry| entry.offset).max();
    open.iter()
        .position(|entry| entry.kind != FileKind::Log || Some(entry.offset) != newest)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests;
