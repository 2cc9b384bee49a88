//! The state machine of a replica fetcher: builds the fetch requests for one leader and turns the
//! responses into tasks for the local logs.
//!
//! Driven by `actors::fetcher`. Requests use incremental fetch sessions (KIP-227), so they list
//! only the partitions that changed, and an idle partition costs nothing.
//!
//! Invariants: at most one fetch is in flight; a partition is not fetched while its log runs a
//! task; a slow or failing partition does not delay the others.
//!
//! Source: Kafka's `AbstractFetcherThread` and `FetchSessionHandler`, KIP-595.

mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::messages::{
    Fetch, FetchLimits, FetchOutcome, FetchSession, PartitionResponse, Position, Step, Task,
};
use crate::messages::PartitionKey;
use milena_wire::model::{ErrorCode, LeaderEpoch, Moment};

/// How long a fetch waits for partitions whose logs are busy before it is sent without them.
const SLOW_AFTER: Duration = Duration::from_millis(10);
/// The backoff after the first failure; it doubles with each further one. It is short because the
/// usual cause is that one of the two brokers has not received the new leader epoch yet.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy)]
enum State {
    /// The log is running a task. `truncated_from` is its position before a truncation or
    /// realignment.
    Busy {
        since: Moment,
        truncated_from: Option<Position>,
    },
    /// Backing off after a failure, or throttled. `position` is `None` if it must be read again.
    Delayed {
        until: Moment,
        position: Option<Position>,
    },
    /// Not fetched until [`Fetcher::resume`] is called.
    Paused(Position),
    /// The next fetch sends this position.
    Ready(Position),
    /// The leader's fetch session has this position.
    InSession(Position),
}

#[derive(Debug)]
struct PartitionState {
    epoch: LeaderEpoch,
    generation: u64,
    state: State,
    /// The value of the fetcher's counter when the partition last received records.
    last_served: u64,
    /// The number of consecutive failures.
    failures: u32,
    /// The position in the leader's fetch session. `None` if the partition must be added anew.
    session_position: Option<Position>,
}

/// Indexes the partitions by state, so that no step scans all of them.
#[derive(Debug, Default, PartialEq, Eq)]
struct Queues {
    busy: BTreeSet<(Moment, PartitionKey)>,
    delayed: BTreeSet<(Moment, PartitionKey)>,
    ready: BTreeSet<(u64, PartitionKey)>,
    /// The number of partitions in `State::InSession`.
    in_session: usize,
}

impl Queues {
    fn enter(&mut self, key: PartitionKey, followed: &PartitionState) {
        match followed.state {
            State::Busy { since, .. } => self.busy.insert((since, key)),
            State::Delayed { until, .. } => self.delayed.insert((until, key)),
            State::Paused(_) => true,
            State::Ready(_) => self.ready.insert((followed.last_served, key)),
            State::InSession(_) => {
                self.in_session += 1;
                true
            }
        };
    }

    fn leave(&mut self, key: PartitionKey, followed: &PartitionState) {
        match followed.state {
            State::Busy { since, .. } => self.busy.remove(&(since, key)),
            State::Delayed { until, .. } => self.delayed.remove(&(until, key)),
            State::Paused(_) => true,
            State::Ready(_) => self.ready.remove(&(followed.last_served, key)),
            State::InSession(_) => {
                self.in_session -= 1;
                true
            }
        };
    }
}

/// The fetch request in flight.
#[derive(Debug, Clone, Copy)]
struct InFlight {
    /// Whether the leader was already prompted to respond immediately.
    is_woken: bool,
}

/// The state of all partitions that are fetched from one leader over one connection.
#[derive(Debug)]
pub struct Fetcher {
    limits: FetchLimits,
    followed: BTreeMap<PartitionKey, PartitionState>,
    queues: Queues,
    session: FetchSession,
    /// Whether the next fetch replaces the session.
    replaces_session: bool,
    /// Partitions in the leader's session that the next fetch may have to remove from it.
    to_forget: BTreeSet<PartitionKey>,
    /// Partitions whose log start offset has moved since their position was read.
    stale: BTreeSet<PartitionKey>,
    in_flight: Option<InFlight>,
    /// The number of consecutive failed requests.
    failures: u32,
    /// The end of the backoff after a failed request.
    backoff_until: Option<Moment>,
    /// Increases with each `follow` call and each partition response that has records.
    count: u64,
}

impl Fetcher {
    pub fn new(limits: FetchLimits) -> Fetcher {
        Fetcher {
            limits,
            followed: BTreeMap::new(),
            queues: Queues::default(),
            session: FetchSession::default(),
            replaces_session: false,
            to_forget: BTreeSet::new(),
            stale: BTreeSet::new(),
            in_flight: None,
            failures: 0,
            backoff_until: None,
            count: 0,
        }
    }

    /// Whether no partition is followed.
    pub fn is_empty(&self) -> bool {
        self.followed.is_empty()
    }

    /// Starts following a partition in `epoch`, replacing any earlier state. Returns the task that
    /// reads its position.
    pub fn follow(&mut self, key: PartitionKey, epoch: LeaderEpoch, now: Moment) -> Task {
        self.unfollow(&key);
        self.count += 1;
        let followed = PartitionState {
            epoch,
            generation: self.count,
            state: State::Busy {
                since: now,
                truncated_from: None,
            },
            last_served: 0,
            failures: 0,
            session_position: None,
        };
        self.queues.enter(key, &followed);
        let task = followed.task(key, Step::ReadPosition);
        self.followed.insert(key, followed);
        task
    }

    /// Stops following a partition.
    pub fn unfollow(&mut self, key: &PartitionKey) {
        self.stale.remove(key);
        if let Some(followed) = self.followed.remove(key) {
            self.queues.leave(*key, &followed);
            if followed.session_position.is_some() {
                self.to_forget.insert(*key);
            }
        }
    }

    /// Makes the next fetch a full one, which replaces the leader's session.
    pub fn replace_session(&mut self) {
        self.replaces_session = true;
    }

    /// Completes a task with the log's new position, or with `None` if the task failed.
    pub fn handle_done(&mut self, task: &Task, position: Option<Position>, now: Moment) {
        let followed = self.followed.get_mut(&task.key);
        let Some(followed) = followed.filter(|followed| followed.generation == task.generation)
        else {
            return;
        };
        let State::Busy { truncated_from, .. } = followed.state else {
            return;
        };
        // Back off if a truncation changed nothing: an immediate retry would get the same response.
        let position = position.filter(|at| {
            truncated_from.is_none_or(|truncated_from| !at.has_same_end(&truncated_from))
        });
        // Only an append applies the offsets of a response, and a session sends them only once. The
        // partition therefore leaves the session, so that the leader sends them again.
        if position.is_none() || truncated_from.is_some() {
            followed.session_position = None;
        }
        let Some(position) = position else {
            return self.back_off(task.key, None, now);
        };
        if let Step::Append { .. } = task.step {
            followed.failures = 0;
        }
        self.set_state(task.key, State::Ready(position));
    }

    /// Delays the next fetch of a ready partition, without counting a failure.
    pub fn delay(&mut self, key: PartitionKey, until: Moment) {
        let state = self.followed.get(&key).map(|followed| followed.state);
        if let Some(State::Ready(position)) = state {
            let position = Some(position);
            self.set_state(key, State::Delayed { until, position });
        }
    }

    /// Stops fetching a ready partition until [`Self::resume`] is called.
    pub fn pause(&mut self, key: PartitionKey) {
        if let Some(State::Ready(position)) = self.followed.get(&key).map(|it| it.state) {
            self.set_state(key, State::Paused(position));
        }
    }

    /// Makes a partition ready again if it is paused.
    pub fn resume(&mut self, key: PartitionKey) {
        if let Some(State::Paused(position)) = self.followed.get(&key).map(|it| it.state) {
            self.set_state(key, State::Ready(position));
        }
    }

    /// Records that retention has moved the local log start offset. The leader needs it even if the
    /// partition is idle, because it selects the preferred read replica by that offset.
    pub fn handle_log_start_moved(&mut self, key: PartitionKey) {
        if self.followed.contains_key(&key) {
            self.stale.insert(key);
        }
    }

    /// Returns tasks that read stale positions again. Returns none while a fetch is in flight,
    /// because the response for a busy partition would be dropped.
    fn refresh_stale(&mut self, now: Moment) -> Vec<Task> {
        if self.in_flight.is_some() {
            return Vec::new();
        }
        let mut tasks = Vec::new();
        for key in std::mem::take(&mut self.stale) {
            match self.followed.get(&key).map(|followed| followed.state) {
                Some(State::Ready(_) | State::InSession(_)) => {
                    tasks.extend(self.start_task(key, Step::ReadPosition, None, now));
                }
                _ => {
                    self.stale.insert(key);
                }
            }
        }
        tasks
    }

    /// Returns the tasks of partitions whose backoff has ended, or whose position is stale.
    pub fn due(&mut self, now: Moment) -> Vec<Task> {
        let due: Vec<PartitionKey> = self
            .queues
            .delayed
            .iter()
            .take_while(|(until, _)| *until <= now)
            .map(|(_, key)| *key)
            .collect();
        let mut tasks = self.refresh_stale(now);
        for key in due {
            match self.followed.get(&key).map(|followed| followed.state) {
                Some(State::Delayed {
                    position: Some(position),
                    ..
                }) => self.set_state(key, State::Ready(position)),
                _ => tasks.extend(self.start_task(key, Step::ReadPosition, None, now)),
            }
        }
        tasks
    }

    /// Returns the request to send now, if any. The caller must report its outcome to
    /// [`Self::handle_fetched`].
    pub fn next_fetch(&mut self, now: Moment) -> Option<Fetch> {
        let is_backing_off = self.backoff_until.is_some_and(|until| now < until);
        let has_any = !self.queues.ready.is_empty() || self.queues.in_session > 0;
        if self.in_flight.is_some() || is_backing_off || !has_any || self.awaits_busy_log(now) {
            return None;
        }
        self.backoff_until = None;
        if std::mem::take(&mut self.replaces_session) {
            self.session.epoch = 0;
        }
        if !self.session.is_open() {
            self.reset_session();
        }
        let forgotten = self.take_forgotten();
        let mut partitions = Vec::new();
        for (_, key) in std::mem::take(&mut self.queues.ready) {
            let Some(followed) = self.followed.get_mut(&key) else {
                continue;
            };
            // A partition that is followed again leaves the session first, so that the leader sends
            // its full state.
            if let State::Ready(position) = followed.state
                && forgotten.binary_search(&key).is_err()
            {
                let session_position = followed.session_position.replace(position);
                if session_position
                    .is_none_or(|session_position| !position.has_same_request(&session_position))
                {
                    partitions.push((key, followed.epoch, position));
                }
                followed.state = State::InSession(position);
            }
            self.queues.enter(key, followed);
        }
        debug_assert!(self.queues_match_states(), "{self:?}");
        self.in_flight = Some(InFlight { is_woken: false });
        Some(Fetch {
            session: self.session,
            partitions,
            forgotten,
        })
    }

    fn queues_match_states(&self) -> bool {
        let mut expected = Queues::default();
        for (key, followed) in &self.followed {
            expected.enter(*key, followed);
        }
        self.queues == expected
    }

    /// Whether the leader should be prompted to complete the fetch in flight, because more
    /// partitions have become ready. Returns `true` at most once per fetch.
    pub fn should_wake_fetch(&mut self, now: Moment) -> bool {
        let waits = self.has_unsent_positions() && !self.awaits_busy_log(now);
        if let Some(in_flight) = self.in_flight.as_mut().filter(|_| waits) {
            in_flight.is_woken = true;
            return true;
        }
        false
    }

    /// Handles one partition of a fetch response. Returns the task for its log, if there is one.
    pub fn handle_partition_response(
        &mut self,
        key: PartitionKey,
        response: &PartitionResponse,
        now: Moment,
    ) -> Option<Task> {
        let followed = self.followed.get_mut(&key)?;
        let State::InSession(position) = followed.state else {
            return None;
        };
        if response.has_records {
            self.count += 1;
            followed.last_served = self.count;
        }
        match (response.error, response.diverging) {
            (ErrorCode::None, Some(diverging)) => {
                self.start_task(key, Step::Truncate(diverging), Some(position), now)
            }
            (ErrorCode::None, None)
                if !response.has_records && position.is_up_to_date_with(response) =>
            {
                followed.failures = 0;
                None
            }
            (ErrorCode::None, None) => {
                let append = Step::Append {
                    from: position.log_end,
                    high_watermark: response.high_watermark,
                    log_start: response.log_start,
                };
                self.start_task(key, append, None, now)
            }
            (ErrorCode::OffsetOutOfRange, _) => {
                self.start_task(key, Step::Realign, Some(position), now)
            }
            (ErrorCode::OffsetMovedToTieredStorage, _) => {
                self.start_task(key, Step::ResumeFromTier, Some(position), now)
            }
            // One of the two brokers has stale metadata. Retry after a backoff.
            _ => {
                self.back_off(key, Some(position), now);
                None
            }
        }
    }

    /// Ends the fetch in flight, after each partition in the response has been passed to
    /// [`Self::handle_partition_response`]. Partitions that were not in the response are unchanged.
    pub fn handle_fetched(&mut self, end: FetchOutcome, now: Moment) {
        self.in_flight = None;
        if let FetchOutcome::Response(session_id) = end {
            self.failures = 0;
            self.session = self.session.next(session_id);
            return;
        }
        self.failures = self.failures.saturating_add(1);
        // The next request is a full fetch, which closes the session if the leader still has it.
        self.session.epoch = 0;
        let is_forgotten = end == FetchOutcome::SessionLost;
        if is_forgotten {
            self.session.id = 0;
        }
        if !is_forgotten || self.failures > 1 {
            self.backoff_until = Some(now + backoff(self.failures, self.limits.backoff));
        }
    }

    /// Returns the time at which to call [`Self::due`] and [`Self::next_fetch`] again.
    pub fn next_timeout(&self) -> Option<Moment> {
        let delayed = self.queues.delayed.first().map(|(until, _)| *until);
        let may_fetch = self.in_flight.is_none() && self.queues.in_session > 0;
        let slow_from = self.busy_since().map(|since| since + SLOW_AFTER);
        let backoff_until = self.backoff_until.filter(|_| self.in_flight.is_none());
        // A fetch waits for both deadlines. Neither matters if there is nothing to fetch.
        let next_fetch = slow_from.max(backoff_until);
        let next_fetch = next_fetch.filter(|_| may_fetch || self.has_unsent_positions());
        delayed.into_iter().chain(next_fetch).min()
    }

    fn has_unsent_positions(&self) -> bool {
        let is_woken = self.in_flight.is_some_and(|fetch| fetch.is_woken);
        !is_woken && !self.queues.ready.is_empty()
    }

    /// Prepares a full fetch: every partition in the old session becomes ready again.
    fn reset_session(&mut self) {
        self.to_forget.clear();
        for (key, followed) in &mut self.followed {
            followed.session_position = None;
            if let State::InSession(position) = followed.state {
                self.queues.leave(*key, followed);
                followed.state = State::Ready(position);
                self.queues.enter(*key, followed);
            }
        }
    }

    /// Returns the partitions to remove from the leader's session, sorted.
    fn take_forgotten(&mut self) -> Vec<PartitionKey> {
        std::mem::take(&mut self.to_forget)
            .into_iter()
            .filter(|key| match self.followed.get_mut(key) {
                Some(followed) if matches!(followed.state, State::Ready(_)) => {
                    followed.session_position.is_none()
                }
                Some(followed) => {
                    followed.session_position = None;
                    true
                }
                None => true,
            })
            .collect()
    }

    fn back_off(&mut self, key: PartitionKey, position: Option<Position>, now: Moment) {
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.failures = followed.failures.saturating_add(1);
            let until = now + backoff(followed.failures, self.limits.backoff);
            self.set_state(key, State::Delayed { until, position });
        }
    }

    fn start_task(
        &mut self,
        key: PartitionKey,
        step: Step,
        truncated_from: Option<Position>,
        now: Moment,
    ) -> Option<Task> {
        self.set_state(
            key,
            State::Busy {
                since: now,
                truncated_from,
            },
        );
        let followed = self.followed.get(&key);
        followed.map(|followed| followed.task(key, step))
    }

    fn set_state(&mut self, key: PartitionKey, state: State) {
        if let Some(followed) = self.followed.get_mut(&key) {
            if let State::InSession(_) = followed.state {
                self.to_forget.insert(key);
            }
            self.queues.leave(key, followed);
            followed.state = state;
            self.queues.enter(key, followed);
        }
    }

    /// Returns the start time of the most recent running task.
    fn busy_since(&self) -> Option<Moment> {
        self.queues.busy.last().map(|(since, _)| *since)
    }

    /// Whether a task started so recently that the next fetch should wait for it.
    fn awaits_busy_log(&self, now: Moment) -> bool {
        let since = self.busy_since();
        since.is_some_and(|since| now < since + SLOW_AFTER)
    }
}

/// Returns the exponential backoff after `failures` consecutive failures.
fn backoff(failures: u32, longest: Duration) -> Duration {
    let doubled = 2u32.saturating_pow(failures.saturating_sub(1));
    let backoff = INITIAL_BACKOFF.saturating_mul(doubled);
    backoff.min(longest.max(Duration::from_millis(1)))
}

impl PartitionState {
    fn task(&self, key: PartitionKey, step: Step) -> Task {
        Task {
            key,
            epoch: self.epoch,
            step,
            generation: self.generation,
        }
    }
}

#[cfg(test)]
mod tests;
