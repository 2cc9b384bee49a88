//! The last things that were decided about one thing, with their times, for people who will ask why it is
//! as it is.
//!
//! The machines that decide keep them, as small values; they become text when somebody asks. Invariant:
//! one thing has at most [`RECENT_MAX`], and all that are counted together have a limit too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::Timestamp;

/// How many decisions are kept about one thing.
pub const RECENT_MAX: usize = 32;
/// How many, once there are [`COUNTED_MAX`] in all.
const RECENT_MIN: usize = 4;
/// From how many on each thing keeps fewer.
const COUNTED_MAX: usize = 200_000;

/// Counts the decisions that are kept about many things. Clones count together.
#[derive(Debug, Clone, Default)]
pub struct RecentCount(Arc<AtomicUsize>);

/// See the module.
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
    /// Counts what is kept here together with that of others.
    pub fn count_in(&mut self, count: RecentCount) {
        self.uncount(self.entries.len());
        count.0.fetch_add(self.entries.len(), Ordering::Relaxed);
        self.count = Some(count);
    }

    /// Keeps a decision. Older ones give way.
    pub fn note(&mut self, at: Timestamp, decision: T) {
        let counted = self.count.as_ref();
        let counted = counted.map_or(0, |count| count.0.load(Ordering::Relaxed));
        let most = match counted < COUNTED_MAX {
            true => RECENT_MAX,
            false => RECENT_MIN,
        };
        let over = (self.entries.len() + 1).saturating_sub(most);
        self.entries.drain(..over);
        self.has_forgotten |= over > 0;
        self.uncount(over);
        self.entries.push_back((at, decision));
        if let Some(count) = &self.count {
            count.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(Timestamp, T)> {
        self.entries.iter()
    }

    /// The same, to be added to what is there already.
    pub fn iter_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut (Timestamp, T)> {
        self.entries.iter_mut()
    }

    /// The newest, to be added to.
    pub fn last_mut(&mut self) -> Option<&mut (Timestamp, T)> {
        self.entries.back_mut()
    }

    /// Whether there were more.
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
    fn the_last_ones_are_kept() {
        let mut recent = Recent::default();
        (1..=32).for_each(|number| recent.note(Timestamp(0), number));
        assert!(!recent.has_forgotten());
        recent.note(Timestamp(0), 33);
        assert!(recent.has_forgotten());
        assert_eq!(numbers(&recent), (2..=33).collect::<Vec<_>>());
    }

    #[test]
    fn where_very_many_things_have_decisions_each_keeps_a_few() {
        let count = RecentCount::default();
        let note = |recent: &mut Recent<i64>, times| {
            (0..times).for_each(|number| recent.note(Timestamp(0), number));
        };
        let mut first = Recent::default();
        note(&mut first, 10);
        first.count_in(count.clone());
        // Those of others.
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
