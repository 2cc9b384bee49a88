//! Keyed deadlines of one state machine. Its actor keeps a single real timer for the earliest.

use std::collections::{BTreeMap, BTreeSet};

use milena_wire::model::Moment;

/// A set of deadlines, at most one per key.
#[derive(Debug)]
pub struct Timers<Key> {
    deadlines: BTreeMap<Key, Moment>,
    /// The same pairs, earliest first.
    order: BTreeSet<(Moment, Key)>,
}

impl<Key> Default for Timers<Key> {
    fn default() -> Self {
        Timers {
            deadlines: BTreeMap::new(),
            order: BTreeSet::new(),
        }
    }
}

impl<Key: Ord + Clone> Timers<Key> {
    /// Sets or moves a deadline.
    pub fn set(&mut self, key: Key, at: Moment) {
        self.stop(&key);
        self.order.insert((at, key.clone()));
        self.deadlines.insert(key, at);
    }

    /// Cancels a deadline.
    pub fn stop(&mut self, key: &Key) {
        if let Some((key, at)) = self.deadlines.remove_entry(key) {
            self.order.remove(&(at, key));
        }
    }

    pub fn get(&self, key: &Key) -> Option<Moment> {
        self.deadlines.get(key).copied()
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<Moment> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Removes the earliest deadline if it is due, and returns its key. Only one is returned per
    /// call, because handling it may move the others.
    pub fn expire(&mut self, now: Moment) -> Option<Key> {
        let (at, _) = self.order.first()?;
        if *at > now {
            return None;
        }
        let (_, key) = self.order.pop_first()?;
        self.deadlines.remove(&key);
        Some(key)
    }

    pub fn clear(&mut self) {
        self.deadlines.clear();
        self.order.clear();
    }
}
