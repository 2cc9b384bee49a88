//! Drops the older part of a growing log from the page cache, so that the kernel reuses those pages
//! for new appends (`milena.log.cache.bytes`).
//!
//! The log actor requests a [`CacheTrim`] after each flush. A trim is only advice to the kernel,
//! which never drops unwritten data. Invariant: it covers nothing that a new read plan assumes to be
//! cached. The plan of a response that a slow client has not read yet can still be overtaken.

use std::path::PathBuf;
use std::sync::Arc;

use super::recency::{LogPosition, WARM_BYTES};
use crate::disk::{Disk, OpenMode};
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Timestamp;

use super::Log;
use super::view::View;

/// Trims end at a multiple of this size, which keeps them rare and splits no large page.
const STEP_BYTES: u64 = 4 << 20;

/// Segment files, each with the length of the prefix to drop from the page cache.
#[derive(Debug)]
pub struct CacheTrim {
    disk: Arc<dyn Disk>,
    pub(super) prefixes: Vec<(PathBuf, u64)>,
}

impl CacheTrim {
    /// Drops the ranges. This can block. Segments that were deleted meanwhile are skipped.
    pub fn run(&self) {
        for (path, length) in &self.prefixes {
            if let Ok(file) = self.disk.open(path, OpenMode::Read) {
                file.evict(0, *length);
            }
        }
    }
}

impl Log {
    /// Returns the trim that leaves about the last `cached_bytes` of the log in the page cache.
    /// Returns `None` if there is nothing new to drop, or if a reader has recently been behind.
    #[doc(hidden)]
    pub fn cache_trim(&mut self, cached_bytes: u64, now: Timestamp) -> Option<CacheTrim> {
        let mut view = self.shared.view();
        let (last, position) = position_before_end(&view, cached_bytes.max(WARM_BYTES))?;
        let first = view.cache_window.advance((last, position), now)?;
        let skipped = view.segments.partition_point(|it| it.base_offset < first);
        let prefixes = (skipped..view.segments.len())
            .map(|at| &view.segments[at])
            .take_while(|segment| segment.base_offset <= last)
            .map(|segment| {
                let name = FileName::live(segment.base_offset, FileKind::Log).to_string();
                let is_last = segment.base_offset == last;
                let length = if is_last { position } else { segment.size };
                (self.shared.directory.join(name), length)
            })
            .collect();
        let disk = Arc::clone(&self.shared.disk);
        Some(CacheTrim { disk, prefixes })
    }
}

/// Returns the last step that is at least `bytes` before the end of the log, if it is that long.
fn position_before_end(view: &View, mut bytes: u64) -> Option<LogPosition> {
    for at in (0..view.segments.len()).rev() {
        let segment = &view.segments[at];
        if let Some(position) = segment.size.checked_sub(bytes) {
            return Some((segment.base_offset, position - position % STEP_BYTES));
        }
        bytes -= segment.size;
    }
    None
}
