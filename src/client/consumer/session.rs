//! What a broker remembers of a consumer's fetches, so that each names only what has changed (KIP-227).
//!
//! Told by `reading` what is to be fetched, and what became of it. Invariant: a request and what the broker
//! remembers together name exactly the partitions that are wanted, each where it is wanted from.

use std::collections::{BTreeMap, BTreeSet};

use milena_wire::model::{LeaderEpoch, Offset, TopicId};

/// A partition on the wire.
pub(super) type PartitionKey = (TopicId, i32);

/// What a partition is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchFrom {
    /// The next offset.
    pub(super) offset: Offset,
    /// The leader epoch of the record before it.
    pub(super) last_epoch: LeaderEpoch,
    /// The epoch of the leader that is known.
    pub(super) leader_epoch: LeaderEpoch,
}

/// What one request says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionFetch {
    /// The session, 0 for a new one.
    pub(super) id: i32,
    /// Which of its requests this is.
    pub(super) epoch: i32,
    /// What is new.
    pub(super) partitions: Vec<(PartitionKey, FetchFrom)>,
    /// What is not wanted any more.
    pub(super) forgotten: Vec<PartitionKey>,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    told: BTreeMap<PartitionKey, FetchFrom>,
}

impl FetchSession {
    /// The request that asks for all of these.
    pub(super) fn next(&mut self, wanted: &BTreeMap<PartitionKey, FetchFrom>) -> SessionFetch {
        if self.epoch == 0 {
            self.told.clear();
        }
        let is_news = |(key, from): &(&PartitionKey, &FetchFrom)| self.told.get(key) != Some(from);
        let news = wanted.iter().filter(is_news);
        let partitions = news.map(|(key, from)| (*key, *from)).collect();
        let told: BTreeSet<_> = self.told.keys().copied().collect();
        let forgotten = told.into_iter().filter(|key| !wanted.contains_key(key));
        let forgotten = forgotten.collect();
        self.told.clone_from(wanted);
        SessionFetch {
            id: self.id,
            epoch: self.epoch,
            partitions,
            forgotten,
        }
    }

    /// The broker answered, in this session; 0 if it keeps none.
    pub(super) fn answered(&mut self, id: i32) {
        (self.id, self.epoch) = match (id, self.epoch) {
            (0, _) => (0, 0),
            (id, i32::MAX) => (id, 1),
            (id, epoch) => (id, epoch + 1),
        };
    }

    /// The broker does not know the session any more.
    pub(super) fn lost(&mut self) {
        (self.id, self.epoch) = (0, 0);
    }

    /// Nobody knows what the broker remembers: the next request ends the session and begins another.
    pub(super) fn failed(&mut self) {
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::Uuid;

    const A: PartitionKey = (Uuid([1; 16]), 0);
    const B: PartitionKey = (Uuid([1; 16]), 1);

    fn from(offset: i64) -> FetchFrom {
        FetchFrom {
            offset: Offset(offset),
            last_epoch: LeaderEpoch::NONE,
            leader_epoch: LeaderEpoch(3),
        }
    }

    fn said(fetch: &SessionFetch) -> (i32, i32, Vec<(PartitionKey, i64)>, Vec<PartitionKey>) {
        let partitions = fetch.partitions.iter();
        let partitions = partitions.map(|(key, from)| (*key, from.offset.0));
        let forgotten = fetch.forgotten.clone();
        (fetch.id, fetch.epoch, partitions.collect(), forgotten)
    }

    #[test]
    fn only_what_has_changed_is_said_again() {
        let mut session = FetchSession::default();
        let mut wanted = BTreeMap::from([(A, from(0)), (B, from(5))]);
        let first = session.next(&wanted);
        assert_eq!(said(&first), (0, 0, vec![(A, 0), (B, 5)], vec![]));
        session.answered(9);
        wanted.insert(A, from(7));
        let second = session.next(&wanted);
        assert_eq!(said(&second), (9, 1, vec![(A, 7)], vec![]));
        session.answered(9);
        wanted.remove(&B);
        let third = session.next(&wanted);
        assert_eq!(said(&third), (9, 2, vec![], vec![B]));
        session.answered(9);
        wanted.insert(B, from(5));
        assert_eq!(said(&session.next(&wanted)), (9, 3, vec![(B, 5)], vec![]));
    }

    #[test]
    fn after_a_failure_everything_is_said_and_the_old_session_ended() {
        let mut session = FetchSession::default();
        let wanted = BTreeMap::from([(A, from(0))]);
        session.next(&wanted);
        session.answered(9);
        session.next(&wanted);
        session.failed();
        assert_eq!(said(&session.next(&wanted)), (9, 0, vec![(A, 0)], vec![]));
        session.lost();
        assert_eq!(said(&session.next(&wanted)), (0, 0, vec![(A, 0)], vec![]));
    }

    #[test]
    fn a_broker_without_sessions_is_told_everything_each_time() {
        let mut session = FetchSession::default();
        let wanted = BTreeMap::from([(A, from(0))]);
        for _ in 0..2 {
            assert_eq!(said(&session.next(&wanted)), (0, 0, vec![(A, 0)], vec![]));
            session.answered(0);
        }
    }
}
