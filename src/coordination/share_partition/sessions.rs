//! The share sessions of one broker (KIP-932).
//!
//! A session belongs to a member of a group, and lists the partitions that the member fetches from
//! this broker. It ends with its final request, or with the connection that opened it. When a limit
//! is reached, the connection that uses the most loses sessions to one that uses less.
//! Invariant: a rejected request changes no session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_wire::model::TopicId;
use milena_wire::model::ledger::{Level, largest_sum};

/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub const FINAL_EPOCH: i32 = -1;

/// A topic id and a partition index.
type Partition = (TopicId, i32);

/// A closed session and its partitions.
pub type ClosedSession = (SessionKey, Arc<[Partition]>);

/// Identifies a share session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub group: Arc<str>,
    pub member: Arc<str>,
}

/// Identifies a connection that has opened sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(u64);

/// The reason why a request does not fit a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShareSessionError {
    #[error("the share session does not exist")]
    NotFound,
    #[error("the share session epoch is not the expected one")]
    WrongEpoch,
    #[error("the broker has too many share sessions, or they have too many partitions")]
    LimitReached,
}

/// The partitions of a session after a ShareFetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionPartitions {
    /// All partitions, sorted.
    pub all: Arc<[Partition]>,
    /// The partitions that the request added, sorted.
    pub added: Vec<Partition>,
    /// The sessions that were closed to make room, with their partitions.
    pub evicted: Vec<ClosedSession>,
}

#[derive(Debug)]
struct Session {
    /// The epoch of the next request.
    epoch: i32,
    connection: ConnectionId,
    /// Sorted.
    partitions: Arc<[Partition]>,
}

/// The two limits of a broker's sessions.
#[derive(Debug, Clone, Copy)]
pub enum SessionLimit {
    Sessions,
    Partitions,
}

/// The open sessions.
#[derive(Debug)]
pub struct ShareSessions {
    sessions: BTreeMap<SessionKey, Session>,
    sessions_max: usize,
    partitions_max: usize,
    partition_count: usize,
    connection_count: u64,
    /// How often each [`SessionLimit`] has refused or evicted a session.
    refusals: [u64; 2],
}

impl ShareSessions {
    /// `sessions_max` is `group.share.max.share.sessions`, and `partitions_max` limits the
    /// partitions of all sessions together.
    pub fn new(sessions_max: usize, partitions_max: usize) -> ShareSessions {
        ShareSessions {
            sessions: BTreeMap::new(),
            sessions_max,
            partitions_max,
            partition_count: 0,
            connection_count: 0,
            refusals: [0; 2],
        }
    }

    /// Returns the number of open sessions.
    pub fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the use of a limit.
    pub fn level(&self, limit: SessionLimit) -> Level {
        let level = match limit {
            SessionLimit::Sessions => Level::new(self.count(), self.sessions_max),
            SessionLimit::Partitions => Level::new(self.partition_count, self.partitions_max),
        };
        Level {
            refusals: self.refusals[limit as usize],
            ..level
        }
    }

    /// Returns the group that has the most of a limit, and its amount.
    pub fn largest(&self, limit: SessionLimit) -> Option<(String, usize)> {
        let amounts = self.sessions.iter().map(|(key, session)| match limit {
            SessionLimit::Sessions => (&key.group, 1),
            SessionLimit::Partitions => (&key.group, session.partitions.len()),
        });
        largest_sum(amounts).map(|(group, amount)| (format!("group {group}"), amount))
    }

    /// Returns an id that no other connection has.
    pub fn new_connection_id(&mut self) -> ConnectionId {
        self.connection_count += 1;
        ConnectionId(self.connection_count)
    }

    /// Opens a session. It replaces the member's previous one, whose records the member keeps.
    ///
    /// # Errors
    /// [`ShareSessionError::LimitReached`].
    pub fn open(
        &mut self,
        key: &SessionKey,
        connection: ConnectionId,
        partitions: &BTreeSet<Partition>,
    ) -> Result<SessionPartitions, ShareSessionError> {
        let evicted = self.make_room(key, connection, partitions.len())?;
        let added: Vec<Partition> = partitions.iter().copied().collect();
        let all: Arc<[Partition]> = added.as_slice().into();
        let session = Session {
            epoch: next_epoch(INITIAL_EPOCH),
            connection,
            partitions: Arc::clone(&all),
        };
        let replaced = self.sessions.insert(key.clone(), session);
        self.partition_count -= replaced.map_or(0, |it| it.partitions.len());
        self.partition_count += all.len();
        Ok(SessionPartitions {
            all,
            added,
            evicted,
        })
    }

    /// Closes sessions until the session `key` of a connection can have `size` partitions.
    fn make_room(
        &mut self,
        key: &SessionKey,
        connection: ConnectionId,
        size: usize,
    ) -> Result<Vec<ClosedSession>, ShareSessionError> {
        let replaced = self.sessions.get(key).map(|it| it.partitions.len());
        let total = self.partition_count - replaced.unwrap_or(0) + size;
        let count = self.sessions.len() + usize::from(replaced.is_none());
        let excess = total.saturating_sub(self.partitions_max);
        let victims = if excess > 0 {
            self.refusals[SessionLimit::Partitions as usize] += 1;
            self.victims((key, connection, size), excess, |it| it.partitions.len())?
        } else if count > self.sessions_max {
            self.refusals[SessionLimit::Sessions as usize] += 1;
            self.victims((key, connection, 1), 1, |_| 1)?
        } else {
            Vec::new()
        };
        let close = |victim| Some((self.close(&victim).ok()?, victim));
        let closed = victims.into_iter().filter_map(close);
        Ok(closed.map(|(partitions, key)| (key, partitions)).collect())
    }

    /// Selects sessions with a weight of `excess` from the heaviest connection, provided that it
    /// is heavier than the requesting connection will be.
    fn victims(
        &self,
        (key, connection, requested): (&SessionKey, ConnectionId, usize),
        mut excess: usize,
        weight: fn(&Session) -> usize,
    ) -> Result<Vec<SessionKey>, ShareSessionError> {
        let others = || self.sessions.iter().filter(|(other, _)| *other != key);
        let mut weights = BTreeMap::from([(connection, requested)]);
        for (_, session) in others() {
            *weights.entry(session.connection).or_default() += weight(session);
        }
        // The margin keeps two similar connections from evicting each other in turn.
        let own = weights[&connection];
        let heaviest = weights.into_iter().max_by_key(|(_, weight)| *weight);
        let (heaviest, _) = heaviest
            .filter(|(_, weight)| *weight >= 2 * own.max(1))
            .ok_or(ShareSessionError::LimitReached)?;
        let mut victims = Vec::new();
        for (key, session) in others().filter(|(_, it)| it.connection == heaviest) {
            if excess > 0 {
                excess = excess.saturating_sub(weight(session));
                victims.push(key.clone());
            }
        }
        Ok(victims)
    }

    /// Continues a session: checks the epoch, adds the `requested` partitions and removes the
    /// `forgotten` ones.
    ///
    /// # Errors
    /// If there is no such session, the epoch is wrong, or there would be too many partitions.
    pub fn advance(
        &mut self,
        key: &SessionKey,
        epoch: i32,
        requested: &BTreeSet<Partition>,
        forgotten: &BTreeSet<Partition>,
    ) -> Result<SessionPartitions, ShareSessionError> {
        let session = self.sessions.get(key).ok_or(ShareSessionError::NotFound)?;
        if session.epoch != epoch {
            return Err(ShareSessionError::WrongEpoch);
        }
        let added: Vec<Partition> = requested
            .difference(forgotten)
            .filter(|partition| session.partitions.binary_search(partition).is_err())
            .copied()
            .collect();
        let mut all = Arc::clone(&session.partitions);
        let mut evicted = Vec::new();
        if !added.is_empty() || !forgotten.is_empty() {
            let mut changed = [&*all, added.as_slice()].concat();
            changed.retain(|partition| !forgotten.contains(partition));
            changed.sort_unstable();
            evicted = self.make_room(key, session.connection, changed.len())?;
            self.partition_count = self.partition_count - all.len() + changed.len();
            all = changed.into();
        }
        if let Some(session) = self.sessions.get_mut(key) {
            session.epoch = next_epoch(epoch);
            session.partitions = Arc::clone(&all);
        }
        Ok(SessionPartitions {
            all,
            added,
            evicted,
        })
    }

    /// Closes a session and returns its partitions.
    ///
    /// # Errors
    /// [`ShareSessionError::NotFound`].
    pub fn close(&mut self, key: &SessionKey) -> Result<Arc<[Partition]>, ShareSessionError> {
        let session = self.sessions.remove(key);
        let session = session.ok_or(ShareSessionError::NotFound)?;
        self.partition_count -= session.partitions.len();
        Ok(session.partitions)
    }

    /// Closes the sessions that a connection has opened, and returns them with their partitions.
    pub fn close_connection(&mut self, id: ConnectionId) -> Vec<ClosedSession> {
        let mut closed = Vec::new();
        self.sessions.retain(|key, session| {
            if session.connection == id {
                self.partition_count -= session.partitions.len();
                closed.push((key.clone(), Arc::clone(&session.partitions)));
            }
            session.connection != id
        });
        closed
    }
}

/// Returns the following epoch. After the highest one comes 1.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::Uuid;

    fn key(member: &str) -> SessionKey {
        SessionKey {
            group: "g".into(),
            member: member.into(),
        }
    }

    fn set(indexes: impl IntoIterator<Item = i32>) -> BTreeSet<Partition> {
        indexes.into_iter().map(|it| (Uuid([1; 16]), it)).collect()
    }

    fn indexes(partitions: &[Partition]) -> Vec<i32> {
        partitions.iter().map(|(_, index)| *index).collect()
    }

    #[test]
    fn a_session_changes_only_with_the_expected_epoch() {
        let mut sessions = ShareSessions::new(1, 9);
        let connection = sessions.new_connection_id();
        let unknown = sessions.advance(&key("a"), 1, &set([]), &set([]));
        assert_eq!(unknown, Err(ShareSessionError::NotFound));
        sessions.open(&key("a"), connection, &set([2, 5])).unwrap();
        let stale = sessions.advance(&key("a"), 2, &set([9]), &set([2]));
        assert_eq!(stale, Err(ShareSessionError::WrongEpoch));
        let after = sessions.advance(&key("a"), 1, &set([0, 2]), &set([5]));
        let after = after.unwrap();
        assert_eq!(indexes(&after.all), [0, 2]);
        assert_eq!(indexes(&after.added), [0]);
        assert_eq!(indexes(&sessions.close(&key("a")).unwrap()), [0, 2]);
        assert_eq!(sessions.partition_count, 0);
    }

    #[test]
    fn a_full_broker_lets_a_member_replace_its_session() {
        let mut sessions = ShareSessions::new(1, 9);
        let old = sessions.new_connection_id();
        let new = sessions.new_connection_id();
        sessions.open(&key("a"), old, &set([0])).unwrap();
        let other = sessions.open(&key("b"), new, &set([0]));
        assert_eq!(other, Err(ShareSessionError::LimitReached));
        sessions.open(&key("a"), new, &set([1])).unwrap();
        assert_eq!(sessions.close_connection(old), []);
        assert_eq!(sessions.close_connection(new).len(), 1);
        assert_eq!((sessions.count(), sessions.partition_count), (0, 0));
    }

    #[test]
    fn the_partitions_of_all_sessions_are_limited() {
        let mut sessions = ShareSessions::new(9, 2);
        let connection = sessions.new_connection_id();
        sessions.open(&key("a"), connection, &set(0..2)).unwrap();
        let opened = sessions.open(&key("b"), connection, &set([0]));
        assert_eq!(opened, Err(ShareSessionError::LimitReached));
        let grown = sessions.advance(&key("a"), 1, &set([2]), &set([]));
        assert_eq!(grown, Err(ShareSessionError::LimitReached));
        let swapped = sessions.advance(&key("a"), 1, &set([2]), &set([0]));
        assert_eq!(indexes(&swapped.unwrap().all), [1, 2]);
    }

    #[test]
    fn a_connection_that_uses_up_a_limit_gives_way_to_another() {
        // One large session, and many small ones.
        for (members, partitions) in [(1, 100), (4, 1)] {
            let mut sessions = ShareSessions::new(4, 100);
            let greedy = sessions.new_connection_id();
            let modest = sessions.new_connection_id();
            for member in 0..members {
                let key = key(&member.to_string());
                sessions.open(&key, greedy, &set(0..partitions)).unwrap();
            }
            let opened = sessions.open(&key("modest"), modest, &set(0..3)).unwrap();
            assert_eq!(opened.evicted.len(), 1);
            let again = sessions.open(&key("0"), greedy, &set(0..partitions));
            assert_eq!(again, Err(ShareSessionError::LimitReached));
            let kept = sessions.advance(&key("modest"), 1, &set([]), &set([]));
            assert_eq!(indexes(&kept.unwrap().all), [0, 1, 2]);
        }
    }
}
