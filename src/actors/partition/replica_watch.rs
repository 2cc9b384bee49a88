//! What the session of a follower is told by the partitions that it has read to their end.
//!
//! The session shares one [`ReplicaWatch`] with all its partitions, across arbiters. A partition that has
//! nothing for the follower remembers it and says when that changes; until then nobody asks it, so that
//! idle partitions cost nothing, however many there are. Invariant: between the read that found nothing
//! and the next one, whatever the follower must hear of is told. While nothing happens the follower is
//! as alive as its session: it fetched last when that did.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Notify;

use super::messages::PartitionKey;
use milena_wire::model::{BrokerId, Moment, Offset};

/// The end of the session. It is over for the partitions when its last clone is dropped.
#[derive(Debug, Clone, Default)]
pub struct ReplicaWatch(Arc<Inner>);

/// The end of one partition.
#[derive(Debug, Clone)]
pub struct WatchedBy(Weak<Inner>);

#[derive(Debug, Default)]
struct Inner {
    changed: Mutex<Vec<PartitionKey>>,
    woken: Notify,
    fetched_at: AtomicU64,
    /// Consumers read from the follower, so what is committed must not wait.
    serves_consumers: bool,
}

impl ReplicaWatch {
    /// For the session of a follower, from which consumers may read (KIP-392).
    pub fn new(serves_consumers: bool) -> ReplicaWatch {
        ReplicaWatch(Arc::new(Inner {
            serves_consumers,
            ..Inner::default()
        }))
    }

    /// The end of a partition.
    pub fn partition(&self) -> WatchedBy {
        WatchedBy(Arc::downgrade(&self.0))
    }

    /// The follower fetches now.
    pub fn note_fetch(&self, now: Moment) {
        self.0.fetched_at.store(now.0, Ordering::Relaxed);
    }

    /// The partitions that have news, each at least once. What woke for them is settled with it.
    pub fn take_changed(&self) -> Vec<PartitionKey> {
        pin!(self.0.woken.notified()).as_mut().enable();
        let mut changed = self
            .0
            .changed
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *changed)
    }

    /// Waits until a partition has news that must not wait.
    pub async fn woken(&self) {
        self.0.woken.notified().await;
    }
}

/// A follower that has all there is.
#[derive(Debug)]
struct Watching {
    replica: BrokerId,
    session: WatchedBy,
    /// Up to where it has been told of everything.
    log_end: Offset,
    high_watermark: Offset,
}

impl Watching {
    /// Whether the session is still there to hear it.
    fn tell(&self, key: PartitionKey, is_urgent: bool) -> bool {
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

/// The followers of one partition that have all there is.
#[derive(Debug, Default)]
pub(super) struct ReplicaWatches(Vec<Watching>);

impl ReplicaWatches {
    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A follower has read all up to there, and is told when there is more.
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

    /// A follower reads in this session. Another one that watches for it reads again: this may be a fetch that the
    /// network has held back, of a session that the follower has given up since.
    pub(super) fn note_read(&mut self, key: PartitionKey, replica: BrokerId, session: &WatchedBy) {
        let is_other =
            |it: &mut Watching| it.replica == replica && !it.session.0.ptr_eq(&session.0);
        for watching in self.0.extract_if(.., is_other) {
            watching.tell(key, false);
        }
    }

    /// Which they are, and when each fetched last.
    pub(super) fn fetched(&self) -> impl Iterator<Item = (BrokerId, Moment)> + '_ {
        self.0.iter().filter_map(|watching| {
            let session = watching.session.0.upgrade()?;
            let fetched_at = session.fetched_at.load(Ordering::Relaxed);
            Some((watching.replica, Moment(fetched_at)))
        })
    }

    /// The log ends there now, and is committed up to there. Records are told at once; that others have
    /// them can wait for the next answer, as with Kafka, unless consumers read there.
    pub(super) fn advance(
        &mut self,
        key: PartitionKey,
        (high_watermark, log_end): (Offset, Offset),
    ) {
        self.0.retain_mut(|watching| {
            if log_end > watching.log_end {
                watching.tell(key, true);
                return false;
            }
            let is_news = high_watermark > watching.high_watermark;
            watching.high_watermark = high_watermark;
            !is_news || watching.tell(key, false)
        });
    }

    /// Something happened that everybody must see: a new leader, a deleted topic, another log start.
    pub(super) fn wake_all(&mut self, key: PartitionKey) {
        for watching in self.0.drain(..) {
            watching.tell(key, true);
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

    /// Whether it was woken, and how many partitions have news.
    async fn heard(watch: &ReplicaWatch) -> (bool, usize) {
        let woken = tokio::select! {
            biased;
            () = watch.woken() => true,
            () = std::future::ready(()) => false,
        };
        (woken, watch.take_changed().len())
    }

    #[tokio::test]
    async fn records_wake_a_follower_and_commits_wait_for_its_next_answer() {
        let (watch, mut watches) = (ReplicaWatch::default(), ReplicaWatches::default());
        watches.push(BrokerId(2), watch.partition(), ends(3, 5));
        watches.advance(KEY, ends(3, 5));
        assert_eq!(heard(&watch).await, (false, 0));
        watches.advance(KEY, ends(5, 5));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(heard(&watch).await, (false, 1));
        watches.advance(KEY, ends(5, 6));
        assert!(watches.is_empty(), "it reads now, and comes again");
        assert_eq!(heard(&watch).await, (true, 1));
        assert_eq!(heard(&watch).await, (false, 0));
    }

    #[tokio::test]
    async fn commits_wake_a_follower_from_which_consumers_read() {
        let (watch, mut watches) = (ReplicaWatch::new(true), ReplicaWatches::default());
        watches.push(BrokerId(2), watch.partition(), ends(3, 5));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(heard(&watch).await, (true, 1));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(heard(&watch).await, (false, 0));
    }

    #[tokio::test]
    async fn what_was_taken_already_wakes_nobody_later() {
        let (watch, mut watches) = (ReplicaWatch::default(), ReplicaWatches::default());
        watches.push(BrokerId(2), watch.partition(), ends(5, 5));
        watches.wake_all(KEY);
        assert_eq!(watch.take_changed(), [KEY]);
        assert_eq!(heard(&watch).await, (false, 0));
    }

    #[test]
    fn a_late_fetch_of_an_old_session_does_not_silence_the_new_one() {
        let (old, new) = (ReplicaWatch::default(), ReplicaWatch::default());
        let mut watches = ReplicaWatches::default();
        for (session, news) in [(&new, 0), (&new, 0), (&old, 1), (&new, 0)] {
            watches.note_read(KEY, BrokerId(2), &session.partition());
            watches.push(BrokerId(2), session.partition(), ends(5, 5));
            assert_eq!(new.take_changed().len(), news);
        }
    }

    #[test]
    fn a_follower_is_as_alive_as_its_session_and_gone_with_it() {
        let (watch, mut watches) = (ReplicaWatch::default(), ReplicaWatches::default());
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
