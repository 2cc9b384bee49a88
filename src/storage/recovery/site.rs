//! Where a log is opened, and who is told how far that is.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::LogConfig;
use crate::disk::Disk;
use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Offset;

use super::closed::ClosedLog;

/// Where and with which settings recovery works.
#[derive(Clone, Copy)]
pub(crate) struct Site<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) directory: &'a Path,
    pub(crate) config: &'a LogConfig,
    pub(crate) progress: &'a dyn Progress,
    /// How the previous run left the log, when it was closed and that is known.
    pub(crate) closed: Option<&'a ClosedLog>,
}

/// Told how far a recovery is, from the thread that recovers.
pub trait Progress: Sync {
    /// So many bytes are above the recovery point of a log, or in a file with it.
    fn found(&self, bytes: u64);

    /// So many more of them are done with.
    fn scanned(&self, bytes: u64);
}

/// Tells nobody.
struct Silence;

impl Progress for Silence {
    fn found(&self, _: u64) {}

    fn scanned(&self, _: u64) {}
}

impl<'a> Site<'a> {
    /// A site whose recovery is nobody's business.
    pub(crate) fn of(
        disk: &'a Arc<dyn Disk>,
        directory: &'a Path,
        config: &'a LogConfig,
    ) -> Site<'a> {
        Site {
            disk,
            directory,
            config,
            progress: &Silence,
            closed: None,
        }
    }

    pub(crate) fn path(&self, offset: Offset, kind: FileKind) -> PathBuf {
        self.directory
            .join(FileName::live(offset, kind).to_string())
    }
}
