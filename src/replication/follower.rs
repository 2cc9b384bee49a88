//! The follower side of the partition state machine: the leader's offsets and log truncation.
//!
//! Source: KIP-101, KIP-279, KIP-320, KIP-595.

use std::ops::Range;

use milena_wire::model::{LeaderEpoch, Offset};

/// The offsets in the leader's most recent fetch response.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LeaderOffsets {
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    /// The highest offset to which the follower has already moved its own log start.
    log_start_moved: Offset,
}

impl LeaderOffsets {
    /// Returns the follower's new log start offset if it advances. It never passes the high
    /// watermark.
    pub(super) fn log_start_to_move_to(&mut self, high_watermark: Offset) -> Option<Offset> {
        let log_start = self.log_start.min(high_watermark);
        let moves = log_start > self.log_start_moved;
        self.log_start_moved = self.log_start_moved.max(log_start);
        moves.then_some(log_start)
    }
}

/// Returns the offset to which a follower truncates its log after a diverging epoch response.
///
/// `leader` is the last epoch that both logs may share, with its end offset on the leader. `own` is
/// the result of looking up that epoch in the follower's epoch cache, and `log_end` is the
/// follower's log end offset.
///
/// If the follower does not have that epoch, it truncates to the end of the previous one, and its
/// next fetch checks that epoch in turn.
pub fn truncation_offset(
    leader: (LeaderEpoch, Offset),
    own: Option<(LeaderEpoch, Offset)>,
    log_end: Offset,
) -> Offset {
    let (epoch, end) = leader;
    match own {
        Some((known, own_end)) if known != epoch => own_end.min(log_end),
        Some((_, own_end)) => own_end.min(end).min(log_end),
        None => end.min(log_end),
    }
}

/// The extent of a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truncation {
    /// Removes the batch that contains this offset and everything after it.
    To(Offset),
    /// Removes everything and restarts the log at this offset, which is the leader's log start.
    RestartAt(Offset),
    /// Sets a damaged log aside, so that all of it is copied again.
    Replace,
}

impl Truncation {
    /// Returns the truncation of a follower whose log end offset is outside the leader's log, which
    /// has the offsets `leader`.
    pub fn for_out_of_range(log_end: Offset, leader: Range<Offset>) -> Truncation {
        if log_end < leader.start {
            Truncation::RestartAt(leader.start)
        } else {
            Truncation::To(leader.end)
        }
    }
}
