//! Records in the extended attribute of a `.log` file that its segment has a transaction index.
//!
//! A missing index otherwise looks like a segment without aborts after a crash. The last segment
//! also shows whether any earlier one has aborts, so recovery opens one file of most logs.
//! Invariant: a mark only causes a rebuild from the segment, so a stale one is harmless.

use crate::disk::{Attribute, DiskFile};

/// The values of the attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// This segment has aborts. Earlier ones may have some too.
    Here = 1,
    /// Only earlier segments may have aborts.
    Earlier = 2,
}

impl Mark {
    pub(crate) fn of(segment: &dyn DiskFile) -> Option<Mark> {
        let value = Attribute::AbortMark.get(segment)?;
        [Mark::Here, Mark::Earlier]
            .into_iter()
            .find(|it| *it as u64 == value)
    }

    pub(crate) fn set(self, segment: &dyn DiskFile) {
        if Mark::of(segment) != Some(self) {
            Attribute::AbortMark.set(segment, self as u64);
        }
    }
}
