//! Limits the number of groups, or of transactional ids, on a broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_wire::model::RecentCount;

/// A broker-wide count of entries with an upper limit. Clones share the count.
#[derive(Debug, Clone)]
pub struct EntryQuota {
    held: Arc<AtomicUsize>,
    max: usize,
    decisions: RecentCount,
}

impl EntryQuota {
    pub fn new(max: usize) -> EntryQuota {
        EntryQuota {
            held: Arc::default(),
            max,
            decisions: RecentCount::default(),
        }
    }

    /// Reserves one entry, or returns `None` if the limit is reached.
    pub(crate) fn try_acquire(&self) -> Option<QuotaPermit> {
        let add = |held| (held < self.max).then_some(held + 1);
        self.held
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()
            .map(|_| QuotaPermit(Arc::clone(&self.held)))
    }

    /// Reserves one entry regardless of the limit, for an entry loaded from the log.
    pub(crate) fn acquire_loaded(&self) -> QuotaPermit {
        self.held.fetch_add(1, Ordering::Relaxed);
        QuotaPermit(Arc::clone(&self.held))
    }

    /// Returns the budget that the `milena why` histories of all entries share.
    pub(crate) fn decisions(&self) -> &RecentCount {
        &self.decisions
    }

    /// Returns the number of reserved entries.
    pub fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

/// The reservation for one entry, released on drop.
#[derive(Debug)]
pub(crate) struct QuotaPermit(Arc<AtomicUsize>);

impl Drop for QuotaPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
