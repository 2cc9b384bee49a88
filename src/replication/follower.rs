//! What a follower makes of its leader's answers.
//!
//! Part of the machine in `partition`. Source: KIP-101, KIP-279, KIP-320, KIP-595.

use milena_wire::model::{LeaderEpoch, Offset};

/// What the leader said last.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Told {
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    /// Up to where the start of the follower's own log was moved for it.
    log_start_moved: Offset,
}

impl Told {
    /// Where the follower's log is to begin from now on, if that changes: never above what is known to
    /// be committed.
    pub(super) fn log_start_to_move_to(&mut self, high_watermark: Offset) -> Option<Offset> {
        let log_start = self.log_start.min(high_watermark);
        let moves = log_start > self.log_start_moved;
        self.log_start_moved = self.log_start_moved.max(log_start);
        moves.then_some(log_start)
    }
}

/// Where a follower cuts its log back whose leader answered that both parted: `leader` is the last
/// leader epoch they may have in common and where it ended there; `own` is what the follower's own
/// log answers when it is asked for the end of that epoch, and `log_end` where it ends.
///
/// When the follower does not know that epoch either, it goes back to the end of the one before, and
/// its next fetch finds out about that one.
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
