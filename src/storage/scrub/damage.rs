//! A range of damaged bytes, as it is told, kept and written down.

use std::fmt;

use crate::segment::names::{FileKind, FileName};
use milena_wire::model::Offset;

use super::walk::Gap;

/// Bytes of a log that are not the batches they should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The offset in the segment's name.
    pub segment: Offset,
    /// The first byte of the segment's file that cannot be believed.
    pub position: u64,
    /// Where the next whole and right batch begins, or the segment ends.
    pub end: u64,
    /// The first offset that may be in these bytes.
    pub first_offset: Offset,
    /// The first offset behind them.
    pub next_offset: Offset,
    /// What is wrong.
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

    /// Whether an offset may be in these bytes.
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
