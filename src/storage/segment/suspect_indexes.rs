//! Segments whose indexes were found to say what their batches do not.
//!
//! A reader that meets such an entry goes on without the index and notes its segment here; the log's
//! writer makes the indexes anew in its next round. Each segment is said once in the log of the
//! broker until then.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_wire::model::Offset;

/// Of one log: more segments than this are remembered in later rounds.
const SUSPECTS_MAX: usize = 1024;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct SuspectIndexes(Mutex<BTreeSet<Offset>>);

impl SuspectIndexes {
    /// Notes that an index of a segment is wrong.
    pub(crate) fn note(&self, base_offset: Offset, why: &str) {
        let mut suspect = self.suspect();
        if suspect.len() < SUSPECTS_MAX && suspect.insert(base_offset) {
            log::warn!("segment {base_offset}: {why}; reading without it until it is made anew");
        }
    }

    /// All of them, which are then forgotten.
    pub(crate) fn take(&self) -> BTreeSet<Offset> {
        std::mem::take(&mut *self.suspect())
    }

    /// Whether there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.suspect().is_empty()
    }

    fn suspect(&self) -> MutexGuard<'_, BTreeSet<Offset>> {
        // A set of numbers is right whoever panicked.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
