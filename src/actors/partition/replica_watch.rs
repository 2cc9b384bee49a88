//! Notifies a follower's fetch session when a partition that it has read to the end changes.
//!
//! The session shares one [`ReplicaWatch`] with all its partitions, across arbiters. It does not
//! read an idle partition again until notified, so idle partitions cost nothing. While a partition
//! is idle, the session's last fetch counts as the follower's last fetch of that partition.
//!
//! Invariant: every change that the follower needs after an empty read causes a notification.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Notify;

use milena_replication::PartitionKey;
use milena_wire::model::{BrokerId, Moment, Offset};

/// The session's end. The watch ends when the last clone is dropped.
#[derive(Debug, Clone, Default)]
pub struct ReplicaWatch(Arc<Inner>);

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

impl ReplicaWatch {
    /// Creates the watch of a session. `serves_consumers` is set if consumers may read from the
    /// follower (KIP-392).
    pub fn new(serves_consumers: bool) -> ReplicaWatch {
        ReplicaWatch(Arc::new(Inner {
            serves_consumers,
            ..Inner::default()
        }))
    }

    /// Creates the handle for one partition.
    pub fn partition(&self) -> WatchedBy {
        WatchedBy(Arc::downgrade(&self.0))
    }

    /// Records the time of the follower's latest fetch.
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

/// A follower that is at the log end.
#[derive(Debug)]
struct Watching {
    replica: BrokerId,
    session: WatchedBy,
    /// The bounds that the session already knows about.
    log_end: Offset,
    high_watermark: Offset,
}

impl Watching {
    /// Marks the partition as changed. Returns `false` if the session has ended.
    fn notify(&self, key: PartitionKey, is_urgent: bool) -> bool {
        let Some(session) = self.session.0.upgrade() else {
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
}

/// The followers of one partition that are at the log end.
#[derive(Debug, Default)]
pub(super) struct ReplicaWatches(Vec<Watching>);

impl ReplicaWatches {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Registers a follower that has read up to these bounds, replacing its earlier entry.
    pub(super) fn push(
        &mut self,
        replica: BrokerId,
        session: WatchedBy,
        (high_watermark, log_end): (Offset, Offset),
    ) {
        self.0.retain(|watching| watching.replica != replica);
        self.0.push(Watching {
            replica,
            session,
            log_end,
            high_watermark,
        });
    }

    /// Makes the follower's other session, if one is registered, read again. The current read may
    /// be a delayed fetch from a session that the follower has already abandoned.
    pub(super) fn note_read(&mut self, key: PartitionKey, replica: BrokerId, session: &WatchedBy) {
        let is_other =
            |it: &mut Watching| it.replica == replica && !it.session.0.ptr_eq(&session.0);
        for watching in self.0.extract_if(.., is_other) {
            watching.notify(key, false);
        }
    }

    /// Returns each follower with the time of its session's last fetch.
    pub(super) fn fetched(&self) -> impl Iterator<Item = (BrokerId, Moment)> + '_ {
        self.0.iter().filter_map(|watching| {
            let session = watching.session.0.upgrade()?;
            let fetched_at = session.fetched_at.load(Ordering::Relaxed);
            Some((watching.replica, Moment(fetched_at)))
        })
    }

    /// Notifies the sessions of new bounds. New records wake them immediately. As in Kafka, a new
    /// high watermark waits for the next response, unless the follower serves consumers.
    pub(super) fn advance(
        &mut self,
        key: PartitionKey,
        (high_watermark, log_end): (Offset, Offset),
    ) {
        self.0.retain_mut(|watching| {
            if log_end > watching.log_end {
                watching.notify(key, true);
                return false;
            }
            let has_advanced = high_watermark > watching.high_watermark;
            watching.high_watermark = high_watermark;
            !has_advanced || watching.notify(key, false)
        });
    }

    /// Wakes all sessions, for example after a leader change, a topic deletion or a new log start
    /// offset.
    pub(super) fn wake_all(&mut self, key: PartitionKey) {
        for watching in self.0.drain(..) {
            watching.notify(key, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::TopicId;

    const KEY: PartitionKey = (TopicId::ZERO, 7);

    fn ends(high_watermark: i64, log_end: i64) -> (Offset, Offset) {
        (Offset(high_watermark), Offset(log_end))
    }

    /// Returns whether the watch was woken, and the number of changed partitions.
    async fn poll(watch: &ReplicaWatch) -> (bool, usize) {
        let woken = tokio::select! {
            biased;
            () = watch.woken() => true,
            () = std::future::ready(()) => false,
        };
        (woken, watch.take_changed().len())
    }

    #[tokio::test]
    async fn records_wake_a_follower_and_commits_wait_for_its_next_response() {
        let watch = ReplicaWatch::default();
        let mut watches = ReplicaWatches::default();
        watches.push(BrokerId(2), watch.partition(), ends(3, 5));
        watches.advance(KEY, ends(3, 5));
        assert_eq!(poll(&watch).await, (false, 0));
        watches.advance(KEY, ends(5, 5));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(poll(&watch).await, (false, 1));
        watches.advance(KEY, ends(5, 6));
        assert!(watches.is_empty(), "the next read registers it again");
        assert_eq!(poll(&watch).await, (true, 1));
        assert_eq!(poll(&watch).await, (false, 0));
    }

    #[tokio::test]
    async fn commits_wake_a_follower_from_which_consumers_read() {
        let watch = ReplicaWatch::new(true);
        let mut watches = ReplicaWatches::default();
        watches.push(BrokerId(2), watch.partition(), ends(3, 5));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(poll(&watch).await, (true, 1));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(poll(&watch).await, (false, 0));
    }

    #[tokio::test]
    async fn taking_the_changes_clears_the_pending_wake_up() {
        let watch = ReplicaWatch::default();
        let mut watches = ReplicaWatches::default();
        watches.push(BrokerId(2), watch.partition(), ends(5, 5));
        watches.wake_all(KEY);
        assert_eq!(watch.take_changed(), [KEY]);
        assert_eq!(poll(&watch).await, (false, 0));
    }

    #[test]
    fn a_late_fetch_of_an_old_session_does_not_silence_the_new_one() {
        let old = ReplicaWatch::default();
        let new = ReplicaWatch::default();
        let mut watches = ReplicaWatches::default();
        for (session, changes) in [(&new, 0), (&new, 0), (&old, 1), (&new, 0)] {
            watches.note_read(KEY, BrokerId(2), &session.partition());
            watches.push(BrokerId(2), session.partition(), ends(5, 5));
            assert_eq!(new.take_changed().len(), changes);
        }
    }

    #[test]
    fn a_follower_has_the_fetch_time_and_lifetime_of_its_session() {
        let watch = ReplicaWatch::default();
        let mut watches = ReplicaWatches::default();
        for _ in 0..3 {
            watches.push(BrokerId(2), watch.partition(), ends(5, 5));
        }
        watch.note_fetch(Moment(70));
        assert!(watches.fetched().eq([(BrokerId(2), Moment(70))]));
        drop(watch);
        assert_eq!(watches.fetched().count(), 0);
        watches.advance(KEY, ends(6, 6));
        assert!(watches.is_empty());
    }
}
