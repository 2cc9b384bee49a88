//! The channel through which partitions report changes to a fetch session.
//!
//! A session shares one [`SessionWatch`] with all its partitions, across arbiters. `replica_watch`
//! and `consumer_watches` decide when a partition reports a change.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Notify;

use milena_replication::PartitionKey;
use milena_wire::model::Moment;

/// The session's side of the channel. The watch ends when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub struct SessionWatch(Arc<Inner>);

/// A partition's weak reference to a session's watch.
#[derive(Debug, Clone)]
pub struct WatchedBy(Weak<Inner>);

#[derive(Debug, Default)]
struct Inner {
    changed: Mutex<Vec<PartitionKey>>,
    woken: Notify,
    fetched_at: AtomicU64,
    /// Whether consumers read from the follower, so that high watermark changes are urgent.
    serves_consumers: bool,
}

impl SessionWatch {
    /// Creates the watch of a session. `serves_consumers` is set if consumers may read from the
    /// follower (KIP-392).
    pub fn new(serves_consumers: bool) -> SessionWatch {
        SessionWatch(Arc::new(Inner {
            serves_consumers,
            ..Inner::default()
        }))
    }

    /// Creates the handle for one partition.
    pub fn partition(&self) -> WatchedBy {
        WatchedBy(Arc::downgrade(&self.0))
    }

    /// Records the time of the session's latest fetch.
    pub fn note_fetch(&self, now: Moment) {
        self.0.fetched_at.store(now.0, Ordering::Relaxed);
    }

    /// Takes the changed partitions, possibly with duplicates, and clears the pending wake-up.
    pub fn take_changed(&self) -> Vec<PartitionKey> {
        pin!(self.0.woken.notified()).as_mut().enable();
        let mut changed = self
            .0
            .changed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *changed)
    }

    /// Waits until a partition has an urgent change.
    pub async fn woken(&self) {
        self.0.woken.notified().await;
    }
}

impl WatchedBy {
    /// Marks the partition as changed. Returns `false` if the session has ended.
    pub(super) fn notify(&self, key: PartitionKey, is_urgent: bool) -> bool {
        let Some(session) = self.0.upgrade() else {
            return false;
        };
        let mut changed = session
            .changed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        changed.push(key);
        drop(changed);
        if is_urgent || session.serves_consumers {
            session.woken.notify_one();
        }
        true
    }

    /// Returns the time of the session's last fetch, or `None` if the session has ended.
    pub(super) fn fetched_at(&self) -> Option<Moment> {
        let session = self.0.upgrade()?;
        Some(Moment(session.fetched_at.load(Ordering::Relaxed)))
    }

    pub(super) fn is_same(&self, other: &WatchedBy) -> bool {
        self.0.ptr_eq(&other.0)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }
}
