//! How many groups, or transactional ids, a broker may hold.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_wire::model::RecentCount;

/// See the module. Clones count together.
#[derive(Debug, Clone)]
pub struct Places {
    held: Arc<AtomicUsize>,
    max: usize,
    decisions: RecentCount,
}

impl Places {
    /// At most this many.
    pub fn new(max: usize) -> Places {
        Places {
            held: Arc::default(),
            max,
            decisions: RecentCount::default(),
        }
    }

    /// A place for one more; `None` when all are taken.
    pub(crate) fn place(&self) -> Option<Place> {
        let add = |held| (held < self.max).then_some(held + 1);
        let taken = self
            .held
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken.ok().map(|_| Place(Arc::clone(&self.held)))
    }

    /// A place for one that is there already, whatever the limit.
    pub(crate) fn place_loaded(&self) -> Place {
        self.held.fetch_add(1, Ordering::Relaxed);
        Place(Arc::clone(&self.held))
    }

    /// How many decisions are remembered about all of them.
    pub(crate) fn decisions(&self) -> &RecentCount {
        &self.decisions
    }

    /// How many there are.
    pub fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

/// A place, given back when dropped.
#[derive(Debug)]
pub(crate) struct Place(Arc<AtomicUsize>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
