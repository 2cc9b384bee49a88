//! Notifies a consumer's fetch session when a partition that it has read to the end has more
//! records. Until then the session skips the partition, so a fetch costs only as much as the
//! partitions that have changed.
//!
//! Invariant: a session is notified whenever its entry is removed, also when the partition stops.

use super::session_watch::WatchedBy;
use milena_replication::PartitionKey;
use milena_wire::model::Offset;

/// The offsets up to which consumers may read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
}

impl Bounds {
    fn of(self, committed_only: bool) -> Offset {
        if committed_only {
            self.last_stable_offset
        } else {
            self.high_watermark
        }
    }
}

#[derive(Debug)]
struct Watching {
    key: PartitionKey,
    session: WatchedBy,
    committed_only: bool,
    /// The bound at the session's last read.
    seen: Offset,
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.session.notify(self.key, true);
    }
}

/// The consumer sessions that wait for records in one partition. Each has at most one entry.
#[derive(Debug, Default)]
pub(super) struct ConsumerWatches(Vec<Watching>);

impl ConsumerWatches {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Registers a session whose read has found nothing within `bounds`.
    pub(super) fn push(
        &mut self,
        key: PartitionKey,
        session: WatchedBy,
        committed_only: bool,
        bounds: Bounds,
    ) {
        let seen = bounds.of(committed_only);
        if let Some(known) = self.0.iter_mut().find(|it| it.session.is_same(&session)) {
            known.committed_only = committed_only;
            known.seen = seen;
            return;
        }
        if self.0.len() == self.0.capacity() {
            self.0.retain(|watching| !watching.session.has_ended());
        }
        self.0.push(Watching {
            key,
            session,
            committed_only,
            seen,
        });
    }

    /// Notifies the sessions whose bound has changed.
    pub(super) fn advance(&mut self, bounds: Bounds) {
        self.0
            .retain(|watching| watching.seen == bounds.of(watching.committed_only));
    }

    /// Notifies all sessions, for example after a leader change or a topic deletion.
    pub(super) fn wake_all(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::session_watch::SessionWatch;
    use milena_wire::model::TopicId;

    const KEY: PartitionKey = (TopicId::ZERO, 7);

    fn bounds(high_watermark: i64, last_stable_offset: i64) -> Bounds {
        Bounds {
            high_watermark: Offset(high_watermark),
            last_stable_offset: Offset(last_stable_offset),
        }
    }

    #[test]
    fn a_session_is_notified_once_when_the_bound_of_its_isolation_level_moves() {
        let uncommitted = SessionWatch::default();
        let committed = SessionWatch::default();
        let mut watches = ConsumerWatches::default();
        for _ in 0..3 {
            watches.push(KEY, uncommitted.partition(), false, bounds(5, 5));
            watches.push(KEY, committed.partition(), true, bounds(5, 5));
        }
        let notifications = [(5, 5), (6, 5), (7, 7), (8, 8)].map(|(high_watermark, stable)| {
            watches.advance(bounds(high_watermark, stable));
            [&uncommitted, &committed].map(|watch| watch.take_changed().len())
        });
        assert_eq!(notifications, [[0, 0], [1, 0], [0, 1], [0, 0]]);
    }

    #[test]
    fn a_partition_that_stops_notifies_its_sessions() {
        let watch = SessionWatch::default();
        let mut watches = ConsumerWatches::default();
        watches.push(KEY, watch.partition(), false, bounds(5, 5));
        drop(watches);
        assert_eq!(watch.take_changed(), [KEY]);
    }

    #[test]
    fn ended_sessions_are_pruned_on_an_idle_partition() {
        let mut watches = ConsumerWatches::default();
        for _ in 0..1000 {
            let ends = SessionWatch::default();
            watches.push(KEY, ends.partition(), false, bounds(5, 5));
        }
        assert!(watches.0.len() < 10);
    }
}
