//! Tracks whether the missing offsets of a recovered log have been compared with other replicas.
//!
//! A lost segment looks like one that retention or compaction has removed. The opener marks such a
//! log as unchecked, and the repairer resolves that. Invariant: until then, a log start offset that
//! only the first segment's name supports is neither checkpointed nor sent to followers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use super::device::lock;
use milena_storage::ReadPlan;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

/// The state of the comparison for one log.
#[derive(Debug, Default)]
pub(crate) struct UncheckedGaps {
    /// Whether `state` is `Some`. Ordinary reads take no lock.
    is_pending: AtomicBool,
    state: Mutex<Option<Box<State>>>,
}

#[derive(Debug, Default)]
struct State {
    /// From the last confirmed log start offset to the one that recovery has found.
    start: Range<Offset>,
    /// The gaps that reads have reached: the first offset of each, by the segment that follows.
    reached: BTreeMap<Offset, Offset>,
    /// The followers whose logs end in a gap, with the leader epoch and the offset of that fetch.
    blocked: BTreeMap<BrokerId, (LeaderEpoch, Offset)>,
    /// The follower that may fetch past the gaps, so that it joins the ISR with its part of them.
    passing: Option<BrokerId>,
    is_lost: bool,
}

impl UncheckedGaps {
    /// Marks a log as unchecked whose start offset has moved from `start.start` to `start.end`.
    pub(crate) fn begin(&self, start: Range<Offset>) {
        self.set(Some(Box::new(State {
            start,
            ..State::default()
        })));
    }

    /// Records that no other replica has the missing offsets.
    pub(crate) fn confirm(&self) {
        self.set(None);
    }

    /// Records that another replica has some of the missing offsets.
    pub(crate) fn note_loss(&self) {
        let mut state = lock(&self.state);
        state.get_or_insert_default().is_lost = true;
        self.is_pending.store(true, Ordering::Release);
    }

    /// Records that the offsets below `before` were deleted on purpose.
    pub(crate) fn confirm_start(&self, before: Offset) {
        self.with(|state| state.start.start = state.start.start.max(before));
    }

    /// Records that a follower's log ends in a gap. Returns whether that is new.
    pub(crate) fn note_blocked(&self, follower: BrokerId, at: (LeaderEpoch, Offset)) -> bool {
        self.with(|state| state.blocked.insert(follower, at) != Some(at)) == Some(true)
    }

    /// Returns the missing offset that a follower has fetched in this leader epoch.
    pub(crate) fn blocked_at(&self, follower: BrokerId, epoch: LeaderEpoch) -> Option<Offset> {
        let (fetched_in, offset) = self.with(|state| state.blocked.get(&follower).copied())??;
        (fetched_in == epoch).then_some(offset)
    }

    /// Lets this follower alone fetch past the gaps.
    pub(crate) fn let_pass(&self, follower: BrokerId) {
        self.with(|state| state.passing = Some(follower));
    }

    pub(crate) fn may_pass(&self, follower: BrokerId) -> bool {
        self.with(|state| state.passing == Some(follower)) == Some(true)
    }

    /// Whether the log is unchecked, or is known to lack records.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// Whether the log is known to lack records.
    pub(crate) fn is_lost(&self) -> bool {
        self.with(|state| state.is_lost) == Some(true)
    }

    /// Returns `log_start`, or the earlier confirmed offset if segments before it may be lost. A
    /// later deletion covers those segments, and so confirms its own result.
    pub(crate) fn confirmed_start(&self, log_start: Offset) -> Offset {
        self.with(|state| state.start.clone())
            .filter(|start| start.end == log_start)
            .map_or(log_start, |start| start.start.min(log_start))
    }

    /// Returns whether a plan for offset `from` skips an unchecked gap, and remembers that gap.
    pub(crate) fn note_read(&self, from: Offset, plan: &ReadPlan) -> bool {
        let Some(segment) = plan.segment().filter(|it| *it > from) else {
            return false;
        };
        self.with(|state| {
            let first = state.reached.entry(segment).or_insert(from);
            *first = from.min(*first);
        })
        .is_some()
    }

    /// Whether an earlier read has found `offset` to be in an unchecked gap.
    pub(crate) fn contains(&self, offset: Offset) -> bool {
        let contains = |state: &mut State| {
            let mut gaps = state.reached.iter();
            gaps.any(|(end, first)| (*first..*end).contains(&offset))
        };
        self.with(contains) == Some(true)
    }

    fn set(&self, new: Option<Box<State>>) {
        let mut state = lock(&self.state);
        self.is_pending.store(new.is_some(), Ordering::Release);
        *state = new;
    }

    fn with<T>(&self, action: impl FnOnce(&mut State) -> T) -> Option<T> {
        if !self.is_pending() {
            return None;
        }
        lock(&self.state).as_deref_mut().map(action)
    }
}
