//! Rebuilds the indexes that readers have found to be inconsistent with their batches.
//!
//! Runs on a disk thread as part of the retention pass. It never truncates a segment: damaged
//! batches are left to inspections and readers.

use crate::StorageError;
use crate::recovery::{self, RecoveryContext};
use milena_wire::model::Offset;

use super::{Log, unless_transient};

impl Log {
    /// Rebuilds the suspect indexes of closed segments and returns the number of segments handled.
    /// The active segment is skipped until it is closed.
    ///
    /// # Errors
    /// Fails and poisons the log if a file cannot be read or written.
    pub fn rebuild_indexes(&mut self) -> Result<usize, StorageError> {
        self.refuse_if_poisoned()?;
        if self.shared.suspects.is_empty() {
            return Ok(0);
        }
        let mut count = 0;
        for base_offset in self.shared.suspects.take() {
            let rebuilt = self.rebuild(base_offset);
            if unless_transient(rebuilt)? == Some(true) {
                count += 1;
            }
        }
        Ok(count)
    }

    /// A deprecated alias of [`Self::rebuild_indexes`].
    ///
    /// # Errors
    /// See [`Self::rebuild_indexes`].
    #[deprecated(note = "use `rebuild_indexes`")]
    pub fn mend_indexes(&mut self) -> Result<usize, StorageError> {
        self.rebuild_indexes()
    }

    fn rebuild(&mut self, base_offset: Offset) -> Result<bool, StorageError> {
        let segment = {
            let view = self.shared.view();
            let at = view.segments.position_of(base_offset);
            at.filter(|at| at + 1 < view.segments.len())
                .map(|at| view.segments[at])
        };
        let Some(segment) = segment else {
            return Ok(false);
        };
        let context = RecoveryContext::of(&self.shared.disk, &self.shared.directory, &self.config);
        let indexed = recovery::rebuild_indexes(&context, segment);
        let (indexed, is_intact) = self.note_failure(indexed)?;
        if !is_intact {
            self.shared.suspect(base_offset);
        }
        log::info!("rebuilt the indexes of segment {base_offset}");
        self.shared.handles.forget(base_offset);
        self.directory_dirty = true;
        let mut view = self.shared.view();
        if let Some(at) = view.segments.position_of(base_offset) {
            view.segments.change(|all| all[at] = indexed);
        }
        Ok(true)
    }
}
