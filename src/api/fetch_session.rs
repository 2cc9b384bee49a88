//! The cache of incremental fetch sessions (KIP-227). A session lets requests and responses omit
//! unchanged partitions.
//!
//! The Fetch handler calls [`FetchSessions::begin`] for the partitions to read and their order, and
//! then [`FetchSessions::finish`] for those to include in the response. There is one cache per data
//! arbiter, so a client that reconnects to another arbiter gets FETCH_SESSION_ID_NOT_FOUND and
//! sends a full fetch. Invariant: the cache holds at most `slots` sessions and `partitions_max`
//! partitions.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;

use milena_actors::partition::session_watch::SessionWatch;
use milena_wire::model::{ErrorCode, Moment, Offset};

mod session;

#[cfg(test)]
mod tests;

use session::Session;
pub use session::{FetchParams, PartitionKey, PartitionOutcome};

/// The age at which a session may be evicted for a bigger one, and the idle time after which it may
/// be evicted for any (`ServerConfigs.MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
pub const EVICTION_AGE: Duration = Duration::from_secs(120);

const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// The parts of a Fetch request that concern sessions.
#[derive(Debug, Clone)]
pub struct SessionRequest {
    /// The session id, or 0 for none.
    pub session_id: i32,
    /// 0 opens a session, -1 requests none, and any other value continues one.
    pub session_epoch: i32,
    /// Whether the request's version names topics by id.
    pub uses_topic_ids: bool,
    /// Whether a follower sent the request. Its sessions have priority over those of consumers.
    pub from_follower: bool,
    /// Whether the session watches its partitions and reads only those that report a change. Set
    /// for requests that any amount of data completes.
    pub is_watching: bool,
    /// Whether consumers may read from that follower.
    pub serves_consumers: bool,
    /// The partitions named in the request.
    pub partitions: Vec<(PartitionKey, FetchParams)>,
    /// The partitions to forget.
    pub forgotten: Vec<PartitionKey>,
}

/// The partitions to read for one Fetch. It is passed back to [`FetchSessions::finish`].
#[derive(Debug)]
pub struct FetchContext {
    kind: Kind,
    /// The partitions to read, in the order in which they share the request's limits.
    pub partitions: Vec<(PartitionKey, FetchParams)>,
    /// The channel through which partitions report changes, if the fetch uses one.
    pub watch: Option<SessionWatch>,
    /// Whether the fetch began without some of the session's partitions, because they were idle.
    pub skips_partitions: bool,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Sessionless,
    Full {
        uses_topic_ids: bool,
        privileged: bool,
    },
    Incremental {
        session_id: i32,
        epoch: i32,
    },
}

/// The session's contribution to a Fetch response.
#[derive(Debug, PartialEq, Eq)]
pub struct Finished {
    pub session_id: i32,
    /// The top-level error. If it is set, no partition is included.
    pub error: ErrorCode,
    /// For each partition of the context, in order, whether the response includes it.
    pub include: Vec<bool>,
}

/// Why a session cannot be continued. The client then sends a full fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The session does not exist or was evicted.
    #[error("the fetch session is unknown")]
    UnknownSession,
    /// The epoch is not the expected one, because a request or response was lost.
    #[error("the fetch session epoch is not the next one")]
    WrongEpoch,
    /// The request uses topic ids and the session topic names, or vice versa.
    #[error("the fetch session mixes topic names and ids")]
    MixedTopicIds,
}

/// The cache of sessions.
#[derive(Debug)]
pub struct FetchSessions {
    slots: usize,
    partitions_max: usize,
    partitions: usize,
    sessions: HashMap<i32, Session>,
    /// The metric of open sessions, shared by all arbiters.
    shown: Gauge,
    last_used: BTreeSet<(Moment, i32)>,
    /// The sessions that a follower may evict: those of consumers, and old ones.
    evictable_by_followers: BTreeSet<EvictionKey>,
    /// The sessions that any client may evict: old ones.
    evictable_by_all: BTreeSet<EvictionKey>,
}

/// A session, with its id, whose connection is moving to another arbiter.
#[derive(Debug)]
pub(crate) struct MovedSession(i32, Session);

/// The eviction order, as (is follower, size, id). The smallest is evicted first.
type EvictionKey = (bool, usize, i32);

impl FetchSessions {
    /// Creates a cache of at most `slots` sessions (`max.incremental.fetch.session.cache.slots`)
    /// with at most `partitions_max` partitions in total. `shown` counts the sessions.
    pub fn new(slots: usize, partitions_max: usize, shown: Gauge) -> FetchSessions {
        FetchSessions {
            slots,
            partitions_max,
            partitions: 0,
            sessions: HashMap::new(),
            shown,
            last_used: BTreeSet::new(),
            evictable_by_followers: BTreeSet::new(),
            evictable_by_all: BTreeSet::new(),
        }
    }

    /// The number of sessions (`NumIncrementalFetchSessions`).
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// The number of cached partitions (`NumIncrementalFetchPartitionsCached`).
    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// Removes a session, for [`FetchSessions::adopt`] on another arbiter.
    pub(crate) fn take(&mut self, id: i32) -> Option<MovedSession> {
        self.remove(id).map(|session| MovedSession(id, session))
    }

    /// Adds a session if a new one of its size would be admitted. Otherwise it counts as evicted.
    pub(crate) fn adopt(&mut self, MovedSession(id, session): MovedSession, now: Moment) {
        if !self.sessions.contains_key(&id)
            && self.make_room(session.privileged, session.len(), now)
        {
            self.insert(id, session, now);
        }
    }

    /// Applies a request to its session and returns the partitions to read.
    pub fn begin(
        &mut self,
        request: SessionRequest,
        now: Moment,
    ) -> Result<FetchContext, SessionError> {
        match request.session_epoch {
            INITIAL_EPOCH | FINAL_EPOCH => Ok(self.begin_full(request, now)),
            _ => self.begin_incremental(request, now),
        }
    }

    /// A full fetch closes the session it names, and opens another unless its epoch is final.
    fn begin_full(&mut self, request: SessionRequest, now: Moment) -> FetchContext {
        if request.session_id != NO_SESSION {
            self.remove(request.session_id);
        }
        let kind = if request.session_epoch == FINAL_EPOCH {
            Kind::Sessionless
        } else {
            Kind::Full {
                uses_topic_ids: request.uses_topic_ids,
                privileged: request.from_follower,
            }
        };
        let watch = || SessionWatch::new(request.serves_consumers);
        // A consumer starts to watch with its first incremental fetch. The cache's slots then limit
        // the number of sessions that a partition has to notify.
        let watch = (request.is_watching && request.from_follower).then(watch);
        if let Some(watch) = &watch {
            watch.note_fetch(now);
        }
        FetchContext {
            kind,
            partitions: without_repeats(request.partitions),
            watch,
            skips_partitions: false,
        }
    }

    fn begin_incremental(
        &mut self,
        request: SessionRequest,
        now: Moment,
    ) -> Result<FetchContext, SessionError> {
        let session_id = request.session_id;
        let session = self
            .sessions
            .get(&session_id)
            .ok_or(SessionError::UnknownSession)?;
        if session.epoch != request.session_epoch {
            return Err(SessionError::WrongEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(SessionError::MixedTopicIds);
        }
        let Some(mut session) = self.remove(session_id) else {
            return Err(SessionError::UnknownSession);
        };
        if let Some(watch) = session.watch.clone() {
            watch.note_fetch(now);
            for (topic, partition) in watch.take_changed() {
                session.mark_changed(PartitionKey::of_id(topic, partition));
            }
        }
        session.update(&request.partitions, &request.forgotten);
        if session.len() == 0 {
            return Ok(FetchContext {
                kind: Kind::Sessionless,
                partitions: Vec::new(),
                watch: None,
                skips_partitions: false,
            });
        }
        if self.partitions.saturating_add(session.len()) > self.partitions_max {
            return Err(SessionError::UnknownSession);
        }
        session.epoch = next_epoch(session.epoch);
        if !session.privileged {
            session.update_consumer_watch(request.is_watching, now);
        }
        let partitions = session.to_read();
        let context = FetchContext {
            kind: Kind::Incremental {
                session_id,
                epoch: session.epoch,
            },
            watch: session.watch.clone(),
            skips_partitions: partitions.len() < session.len(),
            partitions,
        };
        self.insert(session_id, session, now);
        Ok(context)
    }

    /// Adds the partitions that changed while a Fetch was waiting.
    pub fn add_changed(&mut self, context: &mut FetchContext) {
        let changed = context.watch.as_ref().map(SessionWatch::take_changed);
        // A full fetch reads every partition anyway.
        if let Kind::Incremental { session_id, .. } = context.kind
            && let Some(session) = self.sessions.get_mut(&session_id)
        {
            let changed = changed
                .into_iter()
                .flatten()
                .map(|(topic, partition)| PartitionKey::of_id(topic, partition))
                .filter_map(|key| session.mark_changed(key));
            context.partitions.extend(changed);
        }
    }

    /// Whether the session has yet to send one of `high_watermarks`, which has one entry per
    /// partition of the context. It is `false` for a full fetch, because a client that gets no
    /// session would otherwise never wait.
    pub(crate) fn has_unsent_high_watermark(
        &self,
        context: &FetchContext,
        high_watermarks: impl Iterator<Item = Offset>,
    ) -> bool {
        let Kind::Incremental { session_id, .. } = context.kind else {
            return false;
        };
        let Some(session) = self.sessions.get(&session_id) else {
            return false;
        };
        context
            .partitions
            .iter()
            .zip(high_watermarks)
            .any(|((key, _), current)| session.sent_high_watermark(key) != Some(current))
    }

    /// Extends a Fetch to all partitions of its session.
    pub fn add_all(&mut self, context: &mut FetchContext, now: Moment) {
        if let Kind::Incremental { session_id, epoch } = context.kind
            && let Some(session) = self.sessions.get_mut(&session_id)
            && session.epoch == epoch
        {
            session.refresh(now);
            context.partitions = session.to_read();
        }
        context.skips_partitions = false;
    }

    /// Records the results in the session and selects the partitions for the response. `outcomes`
    /// has one entry per partition of the context, in order. `random` generates session ids.
    pub fn finish(
        &mut self,
        context: &FetchContext,
        outcomes: &[PartitionOutcome],
        now: Moment,
        random: &mut dyn FnMut() -> u32,
    ) -> Finished {
        let include_all = |session_id| Finished {
            session_id,
            error: ErrorCode::None,
            include: vec![true; outcomes.len()],
        };
        match context.kind {
            Kind::Sessionless => include_all(NO_SESSION),
            Kind::Full { .. } => include_all(self.open(context, outcomes, now, random)),
            Kind::Incremental { session_id, epoch } => {
                self.finish_incremental(session_id, epoch, context, outcomes)
            }
        }
    }

    /// Fails if the session was closed, or its epoch advanced, while the partitions were read.
    fn finish_incremental(
        &mut self,
        session_id: i32,
        epoch: i32,
        context: &FetchContext,
        outcomes: &[PartitionOutcome],
    ) -> Finished {
        let refuse = |error| Finished {
            session_id: NO_SESSION,
            error,
            include: vec![false; outcomes.len()],
        };
        match self.sessions.get_mut(&session_id) {
            None => refuse(ErrorCode::FetchSessionIdNotFound),
            Some(session) if session.epoch != epoch => refuse(ErrorCode::InvalidFetchSessionEpoch),
            Some(session) => Finished {
                session_id,
                error: ErrorCode::None,
                include: context
                    .partitions
                    .iter()
                    .zip(outcomes)
                    .map(|((key, _), outcome)| session.finish(key, outcome))
                    .collect(),
            },
        }
    }

    /// Opens a session, evicting others if needed. Returns its id, or 0 if the cache is full.
    fn open(
        &mut self,
        context: &FetchContext,
        outcomes: &[PartitionOutcome],
        now: Moment,
        random: &mut dyn FnMut() -> u32,
    ) -> i32 {
        let Kind::Full {
            uses_topic_ids,
            privileged,
        } = context.kind
        else {
            return NO_SESSION;
        };
        let size = context.partitions.len();
        if size == 0 || !self.make_room(privileged, size, now) {
            return NO_SESSION;
        }
        let mut session = Session::new(privileged, uses_topic_ids, now);
        session.epoch = next_epoch(INITIAL_EPOCH);
        session.watch = context.watch.clone();
        for ((key, params), outcome) in context.partitions.iter().zip(outcomes) {
            session.add(key.clone(), *params, Some(outcome));
        }
        let session_id = self.unused_id(random);
        self.insert(session_id, session, now);
        session_id
    }

    fn unused_id(&self, random: &mut dyn FnMut() -> u32) -> i32 {
        loop {
            // Dropping one bit keeps the id non-negative.
            let id = (random() >> 1) as i32;
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    fn make_room(&mut self, privileged: bool, size: usize, now: Moment) -> bool {
        if self.slots == 0 || size > self.partitions_max {
            return false;
        }
        let full = |cache: &FetchSessions| {
            cache.sessions.len() >= cache.slots
                || cache.partitions.saturating_add(size) > cache.partitions_max
        };
        while full(self) {
            let Some(victim) = self.victim(privileged, size, now) else {
                return false;
            };
            self.remove(victim);
        }
        true
    }

    /// Selects a session to evict: an idle one, or else one with lower priority than the new
    /// session.
    fn victim(&self, privileged: bool, size: usize, now: Moment) -> Option<i32> {
        let (used, id) = self.last_used.first()?;
        if now.since(*used) > EVICTION_AGE {
            return Some(*id);
        }
        let evictable = if privileged {
            &self.evictable_by_followers
        } else {
            &self.evictable_by_all
        };
        let rank = evictable.first()?;
        ((privileged, size, NO_SESSION) >= *rank).then_some(rank.2)
    }

    fn insert(&mut self, id: i32, mut session: Session, now: Moment) {
        session.used = now;
        let rank = (session.privileged, session.len(), id);
        let old = now.since(session.created) > EVICTION_AGE;
        if old || !session.privileged {
            self.evictable_by_followers.insert(rank);
        }
        if old {
            self.evictable_by_all.insert(rank);
        }
        self.last_used.insert((now, id));
        self.partitions = self.partitions.saturating_add(session.len());
        self.sessions.insert(id, session);
        self.shown.inc();
    }

    fn remove(&mut self, id: i32) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.shown.dec();
        let rank = (session.privileged, session.len(), id);
        self.evictable_by_followers.remove(&rank);
        self.evictable_by_all.remove(&rank);
        self.last_used.remove(&(session.used, id));
        self.partitions = self.partitions.saturating_sub(session.len());
        Some(session)
    }
}

/// The epoch after this one; it wraps to 1, because 0 opens a session.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Deduplicates partitions. As in Kafka, a duplicate keeps its first position and its last
/// parameters.
fn without_repeats(
    partitions: Vec<(PartitionKey, FetchParams)>,
) -> Vec<(PartitionKey, FetchParams)> {
    let mut places: HashMap<PartitionKey, usize> = HashMap::with_capacity(partitions.len());
    let mut kept: Vec<(PartitionKey, FetchParams)> = Vec::with_capacity(partitions.len());
    for (key, params) in partitions {
        match places.get(&key) {
            Some(place) => {
                if let Some(entry) = kept.get_mut(*place) {
                    entry.1 = params;
                }
            }
            None => {
                places.insert(key.clone(), kept.len());
                kept.push((key, params));
            }
        }
    }
    kept
}
