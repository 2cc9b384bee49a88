//! The client side of incremental fetch sessions (KIP-227), in which a request lists only the
//! partitions that changed.
//!
//! The actor keeps one session per broker. The broker's session state and the next request together
//! always describe exactly the wanted partitions and their offsets.

use std::collections::BTreeMap;

use milena_wire::model::{LeaderEpoch, Offset, TopicId};

/// A partition as identified in a Fetch request.
pub(super) type PartitionKey = (TopicId, i32);

/// The fetch parameters of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchFrom {
    /// The fetch offset.
    pub(super) offset: Offset,
    /// The leader epoch of the last fetched record.
    pub(super) last_epoch: LeaderEpoch,
    /// The current leader epoch, according to the cached metadata.
    pub(super) leader_epoch: LeaderEpoch,
}

/// The session fields of one Fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionFetch {
    /// The session id, or 0 to create a session.
    pub(super) id: i32,
    /// The sequence number of the request within the session.
    pub(super) epoch: i32,
    /// The partitions that were added or changed.
    pub(super) partitions: Vec<(PartitionKey, FetchFrom)>,
    /// The partitions to remove from the session.
    pub(super) forgotten: Vec<PartitionKey>,
}

/// The client's copy of one broker's fetch session.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    epoch: i32,
    sent: BTreeMap<PartitionKey, FetchFrom>,
}

impl FetchSession {
    /// Returns the request that changes the session to `wanted`.
    pub(super) fn next(&mut self, wanted: &BTreeMap<PartitionKey, FetchFrom>) -> SessionFetch {
        if self.epoch == 0 {
            self.sent.clear();
        }
        let is_changed =
            |(key, from): &(&PartitionKey, &FetchFrom)| self.sent.get(key) != Some(from);
        let partitions = wanted
            .iter()
            .filter(is_changed)
            .map(|(key, from)| (*key, *from))
            .collect();
        let forgotten = self
            .sent
            .keys()
            .copied()
            .filter(|key| !wanted.contains_key(key))
            .collect();
        self.sent.clone_from(wanted);
        SessionFetch {
            id: self.id,
            epoch: self.epoch,
            partitions,
            forgotten,
        }
    }

    /// Advances the session after a response. `id` is 0 if the broker did not create a session.
    pub(super) fn answered(&mut self, id: i32) {
        (self.id, self.epoch) = match (id, self.epoch) {
            (0, _) => (0, 0),
            (id, i32::MAX) => (id, 1),
            (id, epoch) => (id, epoch + 1),
        };
    }

    /// Resets the session after the broker has rejected or evicted it.
    pub(super) fn lost(&mut self) {
        self.id = 0;
        self.epoch = 0;
    }

    /// Handles a request with an unknown outcome. The next request closes the session and creates a
    /// new one.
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

    fn summary(fetch: &SessionFetch) -> (i32, i32, Vec<(PartitionKey, i64)>, Vec<PartitionKey>) {
        let partitions = fetch
            .partitions
            .iter()
            .map(|(key, from)| (*key, from.offset.0));
        let forgotten = fetch.forgotten.clone();
        (fetch.id, fetch.epoch, partitions.collect(), forgotten)
    }

    #[test]
    fn incremental_fetch_lists_only_changed_partitions() {
        let mut session = FetchSession::default();
        let mut wanted = BTreeMap::from([(A, from(0)), (B, from(5))]);
        let first = session.next(&wanted);
        assert_eq!(summary(&first), (0, 0, vec![(A, 0), (B, 5)], vec![]));
        session.answered(9);
        wanted.insert(A, from(7));
        let second = session.next(&wanted);
        assert_eq!(summary(&second), (9, 1, vec![(A, 7)], vec![]));
        session.answered(9);
        wanted.remove(&B);
        let third = session.next(&wanted);
        assert_eq!(summary(&third), (9, 2, vec![], vec![B]));
        session.answered(9);
        wanted.insert(B, from(5));
        assert_eq!(
            summary(&session.next(&wanted)),
            (9, 3, vec![(B, 5)], vec![])
        );
    }

    #[test]
    fn failure_closes_the_session_and_sends_a_full_fetch() {
        let mut session = FetchSession::default();
        let wanted = BTreeMap::from([(A, from(0))]);
        session.next(&wanted);
        session.answered(9);
        session.next(&wanted);
        session.failed();
        assert_eq!(
            summary(&session.next(&wanted)),
            (9, 0, vec![(A, 0)], vec![])
        );
        session.lost();
        assert_eq!(
            summary(&session.next(&wanted)),
            (0, 0, vec![(A, 0)], vec![])
        );
    }

    #[test]
    fn every_fetch_is_full_if_the_broker_creates_no_session() {
        let mut session = FetchSession::default();
        let wanted = BTreeMap::from([(A, from(0))]);
        for _ in 0..2 {
            assert_eq!(
                summary(&session.next(&wanted)),
                (0, 0, vec![(A, 0)], vec![])
            );
            session.answered(0);
        }
    }
}
