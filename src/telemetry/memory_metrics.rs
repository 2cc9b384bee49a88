//! The use and the limit of each memory pool.
//!
//! A pool keeps its own count, and registers a function that a scrape calls. Invariant: that
//! function neither blocks nor keeps a stopped broker's actors or files alive.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PoolLabel {
    pool: &'static str,
}

struct Pool {
    /// `None` if the pool has no limit.
    limit: Option<u64>,
    used: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// The pools by name. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryMetrics(Arc<Mutex<BTreeMap<&'static str, Pool>>>);

impl std::fmt::Debug for MemoryMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.pools().keys()).finish()
    }
}

impl MemoryMetrics {
    /// Adds a pool, in place of one with the same name from an earlier start.
    pub fn add_pool(
        &self,
        name: &'static str,
        limit: Option<u64>,
        used: impl Fn() -> u64 + Send + Sync + 'static,
    ) {
        let used = Box::new(used);
        self.pools().insert(name, Pool { limit, used });
    }

    /// Changes the limit of a pool, if it has been added.
    pub fn set_limit(&self, name: &str, limit: u64) {
        if let Some(pool) = self.pools().get_mut(name) {
            pool.limit = Some(limit);
        }
    }

    fn pools(&self) -> MutexGuard<'_, BTreeMap<&'static str, Pool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn register(&self, to: &mut Registry) {
        let used = Family::<PoolLabel, Gauge>::default();
        let limits = Family::<PoolLabel, Gauge>::default();
        let gauge = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        for (&pool, it) in self.pools().iter() {
            let label = PoolLabel { pool };
            used.get_or_create(&label).set(gauge((it.used)()));
            if let Some(limit) = it.limit {
                limits.get_or_create(&label).set(gauge(limit));
            }
        }
        let help = "Memory that a pool holds";
        to.register_with_unit("memory_pool_used", help, Unit::Bytes, used);
        let help = "Memory that a pool may hold";
        to.register_with_unit("memory_pool_limit", help, Unit::Bytes, limits);
    }
}

/// Bytes that a gauge counts until this is dropped.
#[derive(Debug)]
pub struct Counted(Gauge, i64);

impl Counted {
    /// Adds `bytes` to the gauge.
    pub fn new(gauge: &Gauge, bytes: usize) -> Counted {
        let bytes = i64::try_from(bytes).unwrap_or(0);
        gauge.inc_by(bytes);
        Counted(gauge.clone(), bytes)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec_by(self.1);
    }
}
