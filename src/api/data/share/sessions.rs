//! The handlers' access to the share sessions and the share-partitions of a broker.
//!
//! A member may continue its session on any connection, so all arbiters share one table. Its lock
//! is held only for a lookup. Invariant: the records of a member are released when its session
//! ends, including when the connection that opened it closes.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use milena_actors::partition::messages::PartitionKey;
use milena_actors::share_partition::ShareRouter;
use milena_actors::share_partition::messages::ShareRequest;
use milena_coordination::share_partition::sessions::{
    ConnectionId, SessionKey, SessionLimit, SessionPartitions, ShareSessionError, ShareSessions,
};
use milena_telemetry::limits::Limit;
use milena_telemetry::problems::Problems;
use milena_telemetry::share_metrics::ShareMetrics;
use milena_wire::model::ledger::Level;

/// The share sessions and share-partitions of a broker. Clones share them.
#[derive(Clone)]
pub struct ShareDelivery {
    pub(super) router: ShareRouter,
    pub(crate) metrics: ShareMetrics,
    sessions: Arc<Mutex<ShareSessions>>,
}

impl ShareDelivery {
    /// The limits are those of [`ShareSessions::new`].
    pub fn new(
        router: ShareRouter,
        (sessions_max, partitions_max): (usize, usize),
        metrics: ShareMetrics,
    ) -> ShareDelivery {
        ShareDelivery {
            router,
            metrics,
            sessions: Arc::new(Mutex::new(ShareSessions::new(sessions_max, partitions_max))),
        }
    }

    /// Watches the limits of the sessions. That of their partitions follows from the memory budget.
    pub fn watch(&self, problems: &Problems, budget_bytes: usize) {
        let count = ("group.share.max.share.sessions", "share sessions", None);
        let size = (
            "milena.memory.bytes",
            "partitions in share sessions",
            Some(budget_bytes),
        );
        for (limit, (key, unit, setting)) in [
            (SessionLimit::Sessions, count),
            (SessionLimit::Partitions, size),
        ] {
            let total = Arc::downgrade(&self.sessions);
            let holders = total.clone();
            let level = move || {
                let level = total.upgrade()?.lock().ok()?.level(limit);
                let setting = setting.unwrap_or(level.max);
                Some(Level { setting, ..level })
            };
            Limit::new(key, unit, "run fewer share consumers")
                .needing_restart()
                .watch(
                    problems,
                    move || level().unwrap_or_default(),
                    move || holders.upgrade()?.lock().ok()?.largest(limit),
                );
        }
    }

    /// Runs an operation on the sessions.
    pub(super) fn with_sessions<T>(&self, operation: impl FnOnce(&mut ShareSessions) -> T) -> T {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let result = operation(&mut sessions);
        self.metrics.sessions.set(sessions.count() as i64);
        result
    }

    /// Opens a session that ends with the connection that has `owner`.
    pub(super) fn open(
        &self,
        owner: &OnceCell<Arc<SessionOwner>>,
        key: &SessionKey,
        partitions: &BTreeSet<PartitionKey>,
    ) -> Result<SessionPartitions, ShareSessionError> {
        let owner = owner.get_or_init(|| {
            Arc::new(SessionOwner {
                id: self.with_sessions(ShareSessions::new_connection_id),
                delivery: self.clone(),
            })
        });
        self.with_sessions(|sessions| sessions.open(key, owner.id, partitions))
    }

    /// Releases the records of a member whose session had these partitions.
    pub(super) fn release(&self, key: &SessionKey, partitions: &[PartitionKey]) {
        let release =
            |partition: &PartitionKey| (*partition, ShareRequest::Release(Arc::clone(&key.member)));
        self.router.send(&key.group, partitions.iter().map(release));
    }
}

/// A field of a connection that closes the connection's share sessions when it is dropped.
pub(crate) struct SessionOwner {
    id: ConnectionId,
    delivery: ShareDelivery,
}

impl fmt::Debug for SessionOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

impl Drop for SessionOwner {
    fn drop(&mut self) {
        let delivery = &self.delivery;
        for (key, partitions) in delivery.with_sessions(|all| all.close_connection(self.id)) {
            delivery.release(&key, &partitions);
        }
    }
}
