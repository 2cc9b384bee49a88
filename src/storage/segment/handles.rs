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

use super::held::{Held, Open};
use super::names::{FileKind, FileName};
use super::open_files::OpenFiles;

/// Open files per log: three for the active segment and three for a segment being read.
const OPEN_MAX: usize = 6;

/// The file handles of one log.
#[derive(Debug, Default)]
pub(crate) struct Handles {
    held: Arc<Held>,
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
        self.held.mark_used();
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
        let known = self.held.with(|held| {
            held.lent(offset, kind)
                .or_else(|| find(&mut held.open, offset, kind))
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
        let (closed, enters) = self.held.with(|held| {
            let before = held.open.len();
            held.open
                .retain(|held| (held.offset, held.kind) != (offset, kind));
            if held.open.len() >= OPEN_MAX {
                let at = least_wanted(&held.open);
                held.open.remove(at);
            }
            let closed = before - held.open.len();
            held.open.push(Open { offset, kind, file });
            let bounded = self.limit.get().is_some();
            (
                closed,
                bounded && !std::mem::replace(&mut held.entered, bounded),
            )
        });
        if let Some(limit) = self.limit.get() {
            limit.note_opened(1);
            limit.note_closed(closed);
            if enters {
                limit.enter(&self.held);
            }
            limit.make_room();
        }
    }

    /// Pins the handles of a segment, so that it stays readable while its files are renamed.
    pub(crate) fn lend(&self, offset: Offset, files: Vec<(FileKind, Arc<dyn DiskFile>)>) {
        let lent = files
            .into_iter()
            .map(|(kind, file)| Open { offset, kind, file });
        self.held.with(|held| held.lent = lent.collect());
    }

    /// Returns a pinned handle.
    pub(crate) fn lent(&self, offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        self.held.with(|held| held.lent(offset, kind))
    }

    /// Drops the pinned handles. Files are opened by name again.
    pub(crate) fn end_lending(&self) {
        self.held.with(|held| held.lent = Vec::new());
    }

    /// Closes the files of a segment that is being deleted or is no longer written.
    pub(crate) fn forget(&self, offset: Offset) {
        let closed: Vec<Open> = self.held.with(|held| {
            held.open
                .extract_if(.., |held| held.offset == offset)
                .collect()
        });
        self.note_closed(closed.len());
    }

    /// Closes all files and frees the cache's memory.
    pub(crate) fn clear(&self) {
        let closed = self.held.with(|held| std::mem::take(&mut held.open));
        self.note_closed(closed.len());
    }

    fn note_closed(&self, count: usize) {
        if let Some(limit) = self.limit.get() {
            limit.note_closed(count);
        }
    }

    /// Returns the number of open files.
    pub(crate) fn count(&self) -> usize {
        self.held.with(|held| held.open.len())
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        // Remove the files rather than only counting them: another thread may be evicting them.
        self.clear();
    }
}

fn find(open: &mut [Open], offset: Offset, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
    let at = open
        .iter()
        .rposition(|held| (held.offset, held.kind) == (offset, kind))?;
    open[at..].rotate_left(1);
    open.last().map(|held| Arc::clone(&held.file))
}

/// Returns the index of the least recently used file. The active segment's log file is exempt,
/// because the writer uses it without going through the cache.
fn least_wanted(open: &[Open]) -> usize {
    let newest = open.iter().map(|held| held.offset).max();
    open.iter()
        .position(|held| held.kind != FileKind::Log || Some(held.offset) != newest)
        .unwrap_or(0)
}

#[cfg(test)]
#[path = "handles_tests.rs"]
mod tests;
