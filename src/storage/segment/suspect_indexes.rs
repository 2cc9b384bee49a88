//! Tracks the segments whose indexes disagree with their batches.
//!
//! A reader that hits a bad entry continues without the index and records the segment here. The
//! log's writer rebuilds the indexes in its next retention pass. Until then, each segment is logged
//! only once.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_wire::model::Offset;

/// The maximum number of segments tracked per log. Others are picked up in later passes.
const SUSPECTS_MAX: usize = 1024;

/// The base offsets of the segments whose indexes need a rebuild.
#[derive(Debug, Default)]
pub(crate) struct SuspectIndexes(Mutex<BTreeSet<Offset>>);

impl SuspectIndexes {
    /// Records that an index of the segment is inconsistent.
    pub(crate) fn note(&self, base_offset: Offset, why: &str) {
        let mut suspect = self.suspect();
        if suspect.len() < SUSPECTS_MAX && suspect.insert(base_offset) {
            log::warn!("segment {base_offset}: {why}; ignoring the index until it is rebuilt");
        }
    }

    /// Returns the recorded segments and clears the set.
    pub(crate) fn take(&self) -> BTreeSet<Offset> {
        std::mem::take(&mut *self.suspect())
    }

    pub(crate) fn contains(&self, base_offset: Offset) -> bool {
        self.suspect().contains(&base_offset)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.suspect().is_empty()
    }

    fn suspect(&self) -> MutexGuard<'_, BTreeSet<Offset>> {
        // The set stays valid after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
