//! The description of a damaged byte range, as it is reported and persisted.

use std::fmt;

use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Offset;

use super::walk::Gap;

/// A range of a segment that does not contain valid batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the first damaged byte.
    pub position: u64,
    /// The position of the next valid batch, or the end of the segment.
    pub end: u64,
    /// The first offset that the range may have contained.
    pub first_offset: Offset,
    /// The first offset after the range.
    pub next_offset: Offset,
    /// A description of the damage.
    pub why: String,
}

impl Damage {
    pub(crate) fn of(segment: Offset, gap: &Gap) -> Damage {
        Damage {
            segment,
            position: gap.position,
            end: gap.end,
            first_offset: gap.first_offset,
            next_offset: gap.next_offset,
            why: gap.fault.to_string(),
        }
    }

    /// Returns whether the range may have contained `offset`.
    pub(crate) fn holds(&self, offset: Offset) -> bool {
        (self.first_offset..self.next_offset).contains(&offset)
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: bytes {} to {} are damaged, which should hold the offsets from {} up to {}: {}",
            FileName::live(self.segment, FileKind::Log),
            self.position,
            self.end,
            self.first_offset,
            self.next_offset,
            self.why
        )
    }
}
