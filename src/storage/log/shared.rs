//! The state that a log's writer shares with its readers: the files and the [`View`].

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::offset_index::OffsetEntry;
use crate::segment::SegmentInfo;
use crate::segment::handles::Handles;
use crate::segment::names::{FileKind, FileName};
use crate::segment::search::SegmentSearch;
use crate::segment::suspect_indexes::SuspectIndexes;
use milena_wire::model::Offset;

use super::damaged_ranges::IntactRange;
use super::view::View;

/// The part of a log that the writer and all readers reference.
#[derive(Debug)]
pub(super) struct SharedLog {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    pub(super) handles: Handles,
    pub(super) suspects: Arc<SuspectIndexes>,
    /// The receiver of inspection requests.
    pub(super) watch: OnceLock<Arc<dyn DamageWatch>>,
    /// The log that replaced this one after a move to another directory.
    pub(super) successor: OnceLock<Arc<SharedLog>>,
    /// Whether the log has given up its directory.
    pub(super) is_retired: AtomicBool,
    view: Mutex<View>,
}

impl SharedLog {
    pub(super) fn new(disk: Arc<dyn Disk>, directory: PathBuf, view: View) -> SharedLog {
        SharedLog {
            disk,
            directory,
            handles: Handles::default(),
            suspects: Arc::default(),
            watch: OnceLock::new(),
            successor: OnceLock::new(),
            is_retired: AtomicBool::new(false),
            view: Mutex::new(view),
        }
    }

    /// Locks the view. Never hold the guard across file I/O.
    pub(super) fn view(&self) -> MutexGuard<'_, View> {
        // Every update leaves the view consistent, so it stays valid after a panic.
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn handle(
        &self,
        segment: Offset,
        kind: FileKind,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.handles
            .get(&*self.disk, &self.directory, segment, kind)
    }

    pub(super) fn path(&self, segment: Offset, kind: FileKind) -> PathBuf {
        self.directory
            .join(FileName::live(segment, kind).to_string())
    }

    /// Whether any segment has a transaction index.
    pub(super) fn has_aborts(&self) -> bool {
        self.view().segments.next_with_aborted(0).is_some()
    }

    /// Whether a segment should have a transaction index, but has none.
    pub(super) fn lacks_transaction_index(&self, segment: Offset) -> Result<bool, StorageError> {
        let is_expected = || {
            let view = self.view();
            let at = view.segments.position_of(segment);
            at.is_some_and(|at| view.segments[at].has_aborted)
        };
        // A deletion removes the segment from the view before it renames the files.
        Ok(is_expected()
            && !self
                .disk
                .exists(&self.path(segment, FileKind::TransactionIndex))?
            && is_expected())
    }

    /// Opens a segment for searching within one of its intact ranges.
    pub(super) fn search(
        &self,
        mut info: SegmentInfo,
        pending: Vec<OffsetEntry>,
        intact_range: &IntactRange,
    ) -> Result<SegmentSearch, StorageError> {
        if let Some(damage) = &intact_range.ends_at {
            info.size = info.size.min(damage.position);
        }
        let log = self.handle(info.base_offset, FileKind::Log)?;
        let index = match info.offset_entries {
            0 => None,
            _ => self.handle(info.base_offset, FileKind::OffsetIndex).ok(),
        };
        Ok(SegmentSearch {
            info,
            log,
            index,
            pending,
            suspects: Some(Arc::clone(&self.suspects)),
            begins_at: intact_range.start,
        })
    }

    /// Requests an inspection of the segment that covers `offset`.
    pub(super) fn suspect(self: &Arc<Self>, offset: Offset) {
        let mut view = self.view();
        let Some(at) = view.segment_at(offset) else {
            return;
        };
        let segment = view.segments[at].base_offset;
        match self.watch.get() {
            Some(watch) => {
                drop(view);
                watch.suspect(Suspect {
                    log: Arc::downgrade(self),
                    segment,
                });
            }
            None if view.damages.suspected.contains(&segment) => {}
            None => view.damages.suspected.push(segment),
        }
    }
}

/// Receives inspection requests from the logs of a directory. It is called from any thread, so it
/// must only queue the request.
pub trait DamageWatch: Send + Sync + fmt::Debug {
    /// Reports a segment in which invalid data was encountered.
    fn suspect(&self, suspect: Suspect);
}

/// A segment that should be inspected.
#[derive(Debug, Clone)]
pub struct Suspect {
    pub(super) log: Weak<SharedLog>,
    pub(super) segment: Offset,
}
