//! Limits the number of groups, or of transactional ids, on a broker.
//!
//! The ledger counts bytes, so that a large entry counts as several and a compact one as a part.

use milena_wire::model::RecentCount;
use milena_wire::model::ledger::{Family, Holding, Ledger, Level};

/// The memory that one entry stands for.
pub(crate) const ENTRY_BYTES: usize = 512;

/// The reservation of one group or id in bytes, released on drop.
pub(crate) type QuotaPermit = Holding<Family>;

/// A broker-wide count of entries with an upper limit. Clones share the count.
#[derive(Debug, Clone)]
pub struct EntryQuota {
    pub(crate) bytes: Ledger<Family>,
    decisions: RecentCount,
}

impl EntryQuota {
    pub fn new(max: usize) -> EntryQuota {
        EntryQuota {
            bytes: Ledger::new(max.saturating_mul(ENTRY_BYTES)),
            decisions: RecentCount::default(),
        }
    }

    pub fn set_max(&self, max: usize) {
        self.bytes.set_max(max.saturating_mul(ENTRY_BYTES));
    }

    /// Reserves `bytes` for a name, or returns `None` if its family may not grow.
    pub(crate) fn try_acquire(&self, name: &str, bytes: usize) -> Option<QuotaPermit> {
        let mut permit = self.bytes.open_named(name);
        permit.try_add(bytes).then_some(permit)
    }

    /// Reserves `bytes` regardless of the limit, for state loaded from the log.
    pub(crate) fn acquire_loaded(&self, name: &str, bytes: usize) -> QuotaPermit {
        let mut permit = self.bytes.open_named(name);
        permit.resize(bytes);
        permit
    }

    /// Whether a permit may be resized to `bytes`. Existing permits may grow to twice the limit,
    /// so that they keep working when new ones are refused.
    pub(crate) fn allows_resize(&self, permit: &QuotaPermit, bytes: usize) -> bool {
        bytes <= permit.amount() || self.bytes.level().percent() < 200
    }

    /// Returns the budget that the `milena why` histories of all entries share.
    pub(crate) fn decisions(&self) -> &RecentCount {
        &self.decisions
    }

    /// Returns the number of reserved entries.
    pub fn held(&self) -> usize {
        self.level().used
    }

    /// Returns the level in entries.
    pub fn level(&self) -> Level {
        let bytes = self.bytes.level();
        Level {
            refusals: bytes.refusals,
            ..Level::new(bytes.used.div_ceil(ENTRY_BYTES), bytes.max / ENTRY_BYTES)
        }
    }

    /// Returns the family with the most entries, and their number.
    pub fn largest(&self) -> Option<(String, usize)> {
        let (family, bytes) = self.bytes.largest()?;
        Some((family.to_string(), bytes.div_ceil(ENTRY_BYTES)))
    }
}
