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

    /// Reserves `entries`, or returns `None` if they exceed the limit.
    pub(crate) fn try_acquire(&self, entries: usize) -> Option<QuotaPermit> {
        let add = |held: usize| held.checked_add(entries).filter(|sum| *sum <= self.max);
        self.held
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .ok()
            .map(|_| self.permit(entries))
    }

    /// Reserves `entries` regardless of the limit, for state loaded from the log.
    pub(crate) fn acquire_loaded(&self, entries: usize) -> QuotaPermit {
        self.held.fetch_add(entries, Ordering::Relaxed);
        self.permit(entries)
    }

    fn permit(&self, entries: usize) -> QuotaPermit {
        QuotaPermit {
            held: Arc::clone(&self.held),
            entries,
        }
    }

    /// Whether a permit may be resized to `entries`. Existing permits may grow to twice the limit,
    /// so that they keep working when new ones are refused.
    pub(crate) fn allows_resize(&self, permit: &QuotaPermit, entries: usize) -> bool {
        entries <= permit.entries || self.held() / 2 < self.max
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

/// The reservation of one group or id, released on drop. A large one counts as several entries.
#[derive(Debug)]
pub(crate) struct QuotaPermit {
    held: Arc<AtomicUsize>,
    entries: usize,
}

impl QuotaPermit {
    pub(crate) fn resize(&mut self, entries: usize) {
        if entries != self.entries {
            self.held.fetch_add(entries, Ordering::Relaxed);
            self.held.fetch_sub(self.entries, Ordering::Relaxed);
            self.entries = entries;
        }
    }
}

impl Drop for QuotaPermit {
    fn drop(&mut self) {
        self.resize(0);
    }
}
