//! Transaction markers that a group shard has appended and must acknowledge once they are
//! committed.

use std::collections::VecDeque;

use crate::partition::messages::{AppendInfo, AppendReply, WriteError};
use crate::runtime::gather::Slot;
use milena_replication::WriteOutcome;
use milena_wire::model::{Moment, Offset};

/// An appended marker that waits for the high watermark.
pub(super) struct UncommittedMarker {
    /// The offset after the marker.
    pub(super) end: Offset,
    pub(super) deadline: Moment,
    pub(super) slot: Slot<AppendReply>,
    pub(super) reply: AppendInfo,
}

/// Appended markers that are not committed yet, oldest first.
#[derive(Default)]
pub(super) struct UncommittedMarkers {
    waiting: VecDeque<UncommittedMarker>,
    pub(super) has_timer: bool,
}

impl UncommittedMarkers {
    pub(super) fn push(&mut self, marker: UncommittedMarker) {
        self.waiting.push_back(marker);
    }

    /// Returns the deadline of the oldest marker.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.waiting.front().map(|marker| marker.deadline)
    }

    /// Acknowledges the markers below the high watermark.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        for marker in self.take_while(|marker| marker.end <= high_watermark) {
            marker.slot.reply(Ok(marker.reply));
        }
    }

    /// Fails all markers because the leader epoch has ended and their outcome is unknown.
    pub(super) fn fail_all(&mut self) {
        for marker in self.waiting.drain(..) {
            let outcome = WriteError::Ended(WriteOutcome::LeaderChanged);
            marker.slot.reply(Err(outcome));
        }
    }

    fn take_while(
        &mut self,
        is_due: impl Fn(&UncommittedMarker) -> bool,
    ) -> impl Iterator<Item = UncommittedMarker> {
        let due = self
            .waiting
            .iter()
            .take_while(|marker| is_due(marker))
            .count();
        self.waiting.drain(..due)
    }

    /// Fails the markers whose deadline has passed.
    pub(super) fn expire(&mut self, now: Moment) {
        for marker in self.take_while(|marker| marker.deadline <= now) {
            let outcome = WriteError::Ended(WriteOutcome::TimedOut);
            marker.slot.reply(Err(outcome));
        }
    }
}
