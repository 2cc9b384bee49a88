//! Notifies a follower's fetch session when a partition that it has read to the end changes.
//!
//! The session does not read an idle partition again until notified, so idle partitions cost
//! nothing. While a partition is idle, the session's last fetch counts as the follower's last fetch
//! of that partition.
//!
//! Invariant: every change that the follower needs after an empty read causes a notification.

use super::session_watch::WatchedBy;
use milena_replication::PartitionKey;
use milena_wire::model::{BrokerId, Moment, Offset};

/// A follower that is at the log end.
#[derive(Debug)]
struct Watching {
    replica: BrokerId,
    session: WatchedBy,
    /// The bounds that the session already knows about.
    log_end: Offset,
    high_watermark: Offset,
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
        let is_other = |it: &mut Watching| it.replica == replica && !it.session.is_same(session);
        for watching in self.0.extract_if(.., is_other) {
            watching.session.notify(key, false);
        }
    }

    /// Returns each follower with the time of its session's last fetch.
    pub(super) fn fetched(&self) -> impl Iterator<Item = (BrokerId, Moment)> + '_ {
        self.0
            .iter()
            .filter_map(|watching| Some((watching.replica, watching.session.fetched_at()?)))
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
                watching.session.notify(key, true);
                return false;
            }
            let has_advanced = high_watermark > watching.high_watermark;
            watching.high_watermark = high_watermark;
            !has_advanced || watching.session.notify(key, false)
        });
    }

    /// Wakes all sessions, for example after a leader change, a topic deletion or a new log start
    /// offset.
    pub(super) fn wake_all(&mut self, key: PartitionKey) {
        for watching in self.0.drain(..) {
            watching.session.notify(key, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::session_watch::SessionWatch;
    use milena_wire::model::TopicId;

    const KEY: PartitionKey = (TopicId::ZERO, 7);

    fn ends(high_watermark: i64, log_end: i64) -> (Offset, Offset) {
        (Offset(high_watermark), Offset(log_end))
    }

    /// Returns whether the watch was woken, and the number of changed partitions.
    async fn poll(watch: &SessionWatch) -> (bool, usize) {
        let woken = tokio::select! {
            biased;
            () = watch.woken() => true,
            () = std::future::ready(()) => false,
        };
        (woken, watch.take_changed().len())
    }

    #[tokio::test]
    async fn records_wake_a_follower_and_commits_wait_for_its_next_response() {
        let watch = SessionWatch::default();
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
        let watch = SessionWatch::new(true);
        let mut watches = ReplicaWatches::default();
        watches.push(BrokerId(2), watch.partition(), ends(3, 5));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(poll(&watch).await, (true, 1));
        watches.advance(KEY, ends(5, 5));
        assert_eq!(poll(&watch).await, (false, 0));
    }

    #[tokio::test]
    async fn taking_the_changes_clears_the_pending_wake_up() {
        let watch = SessionWatch::default();
        let mut watches = ReplicaWatches::default();
        watches.push(BrokerId(2), watch.partition(), ends(5, 5));
        watches.wake_all(KEY);
        assert_eq!(watch.take_changed(), [KEY]);
        assert_eq!(poll(&watch).await, (false, 0));
    }

    #[test]
    fn a_late_fetch_of_an_old_session_does_not_silence_the_new_one() {
        let old = SessionWatch::default();
        let new = SessionWatch::default();
        let mut watches = ReplicaWatches::default();
        for (session, changes) in [(&new, 0), (&new, 0), (&old, 1), (&new, 0)] {
            watches.note_read(KEY, BrokerId(2), &session.partition());
            watches.push(BrokerId(2), session.partition(), ends(5, 5));
            assert_eq!(new.take_changed().len(), changes);
        }
    }

    #[test]
    fn a_follower_has_the_fetch_time_and_lifetime_of_its_session() {
        let watch = SessionWatch::default();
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
