//! The offsets up to which consumers may read a partition, published for the Fetch handlers of all
//! arbiters. A handler answers for a consumer at the end of the log from them, and leaves the
//! consumer's waker there, so an idle partition receives no message.
//!
//! Invariant: the bounds change, and the partition takes over the waiters, under one lock. A waiter
//! therefore either sees the new bounds or is notified of them. Nobody is woken under the lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::delayed_fetch::{DelayedFetch, FetchWaker};
use super::session_watch::{SessionWatch, WatchedBy};
use milena_replication::PartitionKey;
use milena_wire::model::{LeaderEpoch, Offset};

/// The state of a replica that serves consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) is_leader: bool,
    /// The leader epoch of the last committed record.
    pub(super) last_epoch: Option<LeaderEpoch>,
}

/// The part of a consumer's fetch that concerns one partition.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    pub offset: Offset,
    pub bytes_max: usize,
    pub committed_only: bool,
    /// Whether a follower may serve the read.
    pub any_replica: bool,
    pub current_epoch: Option<LeaderEpoch>,
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

impl Bounds {
    /// Returns the first offset that a consumer must not see.
    pub(super) fn end(&self, committed_only: bool) -> Offset {
        if committed_only {
            self.last_stable_offset
        } else {
            self.high_watermark
        }
    }

    /// Whether the partition would certainly return neither records nor an error for `position`.
    fn is_idle_at(&self, position: &Position) -> bool {
        let continues_log = position.last_fetched_epoch.is_none_or(|epoch| {
            position.offset == self.high_watermark && Some(epoch) == self.last_epoch
        });
        position.offset == self.end(position.committed_only)
            && (self.is_leader || position.any_replica)
            && position
                .current_epoch
                .is_none_or(|it| it == self.leader_epoch)
            && continues_log
    }
}

/// The consumers that have begun to wait since the bounds last changed. The flag of each is whether
/// it reads only committed transactions.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    pub(super) fetches: Vec<(FetchWaker, bool)>,
    /// At most one entry per session.
    pub(super) sessions: Vec<(WatchedBy, bool)>,
}

impl Waiters {
    fn add_fetch(&mut self, fetch: &DelayedFetch, position: &Position) {
        let mut waker = fetch.waker();
        waker.begin(0, position.bytes_max);
        make_room(&mut self.fetches, |(waker, _)| !waker.is_over());
        self.fetches.push((waker, position.committed_only));
    }

    fn add_session(&mut self, session: &SessionWatch, position: &Position) {
        let session = session.partition();
        self.sessions.retain(|(known, _)| !known.is_same(&session));
        make_room(&mut self.sessions, |(session, _)| !session.has_ended());
        self.sessions.push((session, position.committed_only));
    }
}

/// Prunes a list that is full, and leaves as much room as the next pruning will cost.
fn make_room<T>(list: &mut Vec<T>, is_alive: impl FnMut(&T) -> bool) {
    if list.len() == list.capacity() {
        list.retain(is_alive);
        list.reserve(list.len());
    }
}

#[derive(Debug, Default)]
struct State {
    /// `None` while only the partition can answer, for example during a leader change.
    bounds: Option<Bounds>,
    waiters: Waiters,
    is_closed: bool,
}

/// A handler's view of one partition.
#[derive(Debug, Clone, Default)]
pub struct PublishedBounds(Arc<Mutex<State>>);

impl PublishedBounds {
    /// Returns the bounds if there is nothing else to report for `position`. In that case `fetch`
    /// and `session` are notified of the next change, as after a [`Read`](super::messages::Read).
    pub fn wait_if_idle(
        &self,
        position: &Position,
        fetch: Option<&DelayedFetch>,
        session: Option<&SessionWatch>,
    ) -> Option<Bounds> {
        let mut state = self.lock();
        let bounds = state.bounds.filter(|bounds| bounds.is_idle_at(position))?;
        if let Some(fetch) = fetch {
            state.waiters.add_fetch(fetch, position);
        }
        if let Some(session) = session {
            state.waiters.add_session(session, position);
        }
        Some(bounds)
    }

    /// Whether the partition has stopped. If it is opened again, it publishes new bounds.
    pub fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The partition's side. Dropping it withdraws the bounds and wakes the waiters.
#[derive(Debug)]
pub(super) struct Publisher {
    key: PartitionKey,
    shared: PublishedBounds,
    /// A copy of the shared bounds, which is compared without the lock.
    bounds: Option<Bounds>,
}

impl Publisher {
    pub(super) fn new(key: PartitionKey) -> Publisher {
        Publisher {
            key,
            shared: PublishedBounds::default(),
            bounds: None,
        }
    }

    pub(super) fn shared(&self) -> PublishedBounds {
        self.shared.clone()
    }

    pub(super) fn bounds(&self) -> Option<Bounds> {
        self.bounds
    }

    /// Replaces the bounds, and returns the waiters that saw the previous ones.
    pub(super) fn publish(&mut self, bounds: Option<Bounds>) -> Waiters {
        self.bounds = bounds;
        let mut state = self.shared.lock();
        state.bounds = bounds;
        std::mem::take(&mut state.waiters)
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        let waiters = self.publish(None);
        self.shared.lock().is_closed = true;
        for (waker, _) in waiters.fetches {
            waker.wake();
        }
        for (session, _) in waiters.sessions {
            session.notify(self.key, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::TopicId;

    const KEY: PartitionKey = (TopicId::ZERO, 7);
    const BOUNDS: Bounds = Bounds {
        high_watermark: Offset(9),
        last_stable_offset: Offset(5),
        log_start_offset: Offset(2),
        leader_epoch: LeaderEpoch(3),
        is_leader: true,
        last_epoch: Some(LeaderEpoch(2)),
    };
    const AT_END: Position = Position {
        offset: Offset(9),
        bytes_max: 1 << 20,
        committed_only: false,
        any_replica: false,
        current_epoch: Some(LeaderEpoch(3)),
        last_fetched_epoch: None,
    };

    fn publisher() -> Publisher {
        let mut publisher = Publisher::new(KEY);
        publisher.publish(Some(BOUNDS));
        publisher
    }

    #[test]
    fn only_a_consumer_at_the_end_of_its_isolation_level_is_idle() {
        let idle_offsets = |committed_only| {
            let at = |offset| Position {
                offset: Offset(offset),
                committed_only,
                ..AT_END
            };
            Vec::from_iter((0..12).filter(|offset| BOUNDS.is_idle_at(&at(*offset))))
        };
        assert_eq!(idle_offsets(false), [9]);
        assert_eq!(idle_offsets(true), [5]);
    }

    #[test]
    fn other_epochs_and_roles_are_left_to_the_partition() {
        for (epoch, is_current, is_last) in [(1, false, false), (2, false, true), (3, true, false)]
        {
            let epoch = Some(LeaderEpoch(epoch));
            let current = Position {
                current_epoch: epoch,
                ..AT_END
            };
            let last = Position {
                last_fetched_epoch: epoch,
                ..AT_END
            };
            assert_eq!(BOUNDS.is_idle_at(&current), is_current);
            assert_eq!(BOUNDS.is_idle_at(&last), is_last);
        }
        let follower = Bounds {
            is_leader: false,
            ..BOUNDS
        };
        let anywhere = Position {
            any_replica: true,
            ..AT_END
        };
        assert!(!follower.is_idle_at(&AT_END));
        assert!(follower.is_idle_at(&anywhere));
    }

    #[test]
    fn the_waiters_of_an_idle_partition_do_not_accumulate() {
        let mut publisher = publisher();
        let shared = publisher.shared();
        let stays = (DelayedFetch::new(1), SessionWatch::default());
        shared.wait_if_idle(&AT_END, Some(&stays.0), None);
        for _ in 0..1000 {
            let ends = (DelayedFetch::new(1), SessionWatch::default());
            shared.wait_if_idle(&AT_END, Some(&ends.0), Some(&ends.1));
            shared.wait_if_idle(&AT_END, None, Some(&stays.1));
        }
        let Waiters { fetches, sessions } = publisher.publish(None);
        assert!(fetches.len() < 10 && sessions.len() < 10);
        assert_eq!(fetches.iter().filter(|it| !it.0.is_over()).count(), 1);
        assert_eq!(sessions.iter().filter(|it| !it.0.has_ended()).count(), 1);
    }

    #[test]
    fn a_partition_that_stops_wakes_its_waiters_and_withdraws_its_bounds() {
        let publisher = publisher();
        let shared = publisher.shared();
        let fetch = DelayedFetch::new(1 << 20);
        let session = SessionWatch::default();
        let found = shared.wait_if_idle(&AT_END, Some(&fetch), Some(&session));
        assert_eq!(found, Some(BOUNDS));
        drop(publisher);
        assert!(fetch.waker().is_over());
        assert_eq!(session.take_changed(), [KEY]);
        assert!(shared.is_closed());
        assert_eq!(shared.wait_if_idle(&AT_END, None, None), None);
    }
}
