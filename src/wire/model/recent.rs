//! Bounded histories of recent decisions about a group, partition or transactional id, for
//! `milena why`.
//!
//! The state machines record decisions as small values and format them only on request. Invariant:
//! a history has at most [`RECENT_MAX`] entries, and histories that share a [`RecentCount`] shrink
//! once their total reaches a limit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Timestamp;

/// The maximum number of entries in one history.
pub const RECENT_MAX: usize = 32;
/// The number of entries per history once the shared total has reached [`COUNTED_MAX`].
const RECENT_MIN: usize = 4;
/// The shared total at which histories shrink.
const COUNTED_MAX: usize = 200_000;

/// The total number of entries in a set of histories. Clones share the counter.
#[derive(Debug, Clone, Default)]
pub struct RecentCount(Arc<AtomicUsize>);

/// A bounded history of timestamped decisions.
#[derive(Debug)]
pub struct Recent<T> {
    /// Oldest first.
    entries: VecDeque<(Timestamp, T)>,
    has_forgotten: bool,
    count: Option<RecentCount>,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Recent {
            entries: VecDeque::new(),
            has_forgotten: false,
            count: None,
        }
    }
}

impl<T> Recent<T> {
    /// Adds this history's entries to the shared `count`, now and from now on.
    pub fn count_in(&mut self, count: RecentCount) {
        self.uncount(self.entries.len());
        count.0.fetch_add(self.entries.len(), Ordering::Relaxed);
        self.count = Some(count);
    }

    /// Records a decision, evicting the oldest entries if the history is full.
    pub fn note(&mut self, at: Timestamp, decision: T) {
        let total = self
            .count
            .as_ref()
            .map_or(0, |count| count.0.load(Ordering::Relaxed));
        let capacity = if total < COUNTED_MAX {
            RECENT_MAX
        } else {
            RECENT_MIN
        };
        let over = (self.entries.len() + 1).saturating_sub(capacity);
        self.entries.drain(..over);
        self.has_forgotten |= over > 0;
        self.uncount(over);
        self.entries.push_back((at, decision));
        if let Some(count) = &self.count {
            count.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Iterates over the entries, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(Timestamp, T)> {
        self.entries.iter()
    }

    /// Iterates mutably over the entries, oldest first.
    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut (Timestamp, T)> {
        self.entries.iter_mut()
    }

    /// Returns the newest entry for amendment.
    pub fn last_mut(&mut self) -> Option<&mut (Timestamp, T)> {
        self.entries.back_mut()
    }

    /// Whether any entry has been evicted.
    pub fn has_forgotten(&self) -> bool {
        self.has_forgotten
    }

    fn uncount(&self, fewer: usize) {
        if let Some(count) = &self.count {
            count.0.fetch_sub(fewer, Ordering::Relaxed);
        }
    }
}

impl<T> Drop for Recent<T> {
    fn drop(&mut self) {
        self.uncount(self.entries.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(recent: &Recent<i64>) -> Vec<i64> {
        recent.iter().map(|(_, number)| *number).collect()
    }

    #[test]
    fn oldest_entries_are_evicted() {
        let mut recent = Recent::default();
        (1..=32).for_each(|number| recent.note(Timestamp(0), number));
        assert!(!recent.has_forgotten());
        recent.note(Timestamp(0), 33);
        assert!(recent.has_forgotten());
        assert_eq!(numbers(&recent), (2..=33).collect::<Vec<_>>());
    }

    #[test]
    fn histories_shrink_when_the_shared_total_is_reached() {
        let count = RecentCount::default();
        let note = |recent: &mut Recent<i64>, times| {
            (0..times).for_each(|number| recent.note(Timestamp(0), number));
        };
        let mut first = Recent::default();
        note(&mut first, 10);
        first.count_in(count.clone());
        // Simulates the entries of other histories.
        count.0.fetch_add(COUNTED_MAX, Ordering::Relaxed);
        note(&mut first, 1);
        assert_eq!(numbers(&first), [7, 8, 9, 0]);
        count.0.fetch_sub(COUNTED_MAX, Ordering::Relaxed);
        note(&mut first, 6);
        assert_eq!(numbers(&first).len(), 10);
        assert_eq!(count.0.load(Ordering::Relaxed), 10);
        drop(first);
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
    }
}
