//! What a follower fetches from one leader, and what it makes of the answers.
//!
//! `actors::fetcher` is the shell. Each partition is in one state at a time: its own log is at work
//! for it, there is something to tell the leader, the leader knows where it stands, or it is left alone
//! for a while. The leader remembers what it was told (KIP-227), so a fetch names only what has changed,
//! and an idle partition costs nothing. Invariants: one fetch is under way at a time; a partition is in
//! none while its log is at work; one that is slow or fails holds back no other. Source: Kafka's
//! `AbstractFetcherThread` and `FetchSessionHandler`, KIP-595.

mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::messages::{
    Fetch, FetchAnswer, FetchEnd, FetchLimits, FetchSession, PartitionKey, Position, Step, Task,
};
use milena_wire::model::{ErrorCode, LeaderEpoch, Moment};

/// A fetch waits so long for partitions whose logs are at work; then it goes without them.
const SLOW_AFTER: Duration = Duration::from_millis(10);
/// How long a partition is left alone after its first failure; twice as long after each further one.
/// Usually one of both brokers has not heard of the other's epoch yet, and will in a moment.
const FIRST_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy)]
enum State {
    /// Its log is at work; `cut` is where it stood before it was cut back.
    Busy {
        since: Moment,
        cut: Option<Position>,
    },
    /// After a failure. Where its log stands, if that is known.
    LeftAlone {
        until: Moment,
        position: Option<Position>,
    },
    /// The next fetch tells the leader.
    Ready(Position),
    /// The leader was told.
    Told(Position),
}

#[derive(Debug)]
struct Followed {
    epoch: LeaderEpoch,
    number: u64,
    state: State,
    /// When it had records last, counted in answers.
    served: u64,
    /// Since it was well last.
    failures: u32,
    /// What the leader remembers.
    remembered: Option<Position>,
}

/// Partitions by state, so that thousands cost no search.
#[derive(Debug, Default)]
struct Queues {
    busy: BTreeSet<(Moment, PartitionKey)>,
    left_alone: BTreeSet<(Moment, PartitionKey)>,
    ready: BTreeSet<(u64, PartitionKey)>,
    /// How many there are of which the leader was told.
    told: usize,
}

impl Queues {
    fn enter(&mut self, key: PartitionKey, followed: &Followed) {
        match followed.state {
            State::Busy { since, .. } => self.busy.insert((since, key)),
            State::LeftAlone { until, .. } => self.left_alone.insert((until, key)),
            State::Ready(_) => self.ready.insert((followed.served, key)),
            State::Told(_) => {
                self.told += 1;
                true
            }
        };
    }

    fn leave(&mut self, key: PartitionKey, followed: &Followed) {
        match followed.state {
            State::Busy { since, .. } => self.busy.remove(&(since, key)),
            State::LeftAlone { until, .. } => self.left_alone.remove(&(until, key)),
            State::Ready(_) => self.ready.remove(&(followed.served, key)),
            State::Told(_) => {
                self.told -= 1;
                true
            }
        };
    }
}

/// The fetch that is under way.
#[derive(Debug, Clone, Copy)]
struct UnderWay {
    /// The leader was asked to answer it at once.
    is_hurried: bool,
}

/// The machine: everything that is fetched from one leader over one connection.
#[derive(Debug)]
pub struct Fetcher {
    limits: FetchLimits,
    followed: BTreeMap<PartitionKey, Followed>,
    queues: Queues,
    session: FetchSession,
    /// Partitions that the leader remembers, and that may have to be left out of the next fetch.
    left: BTreeSet<PartitionKey>,
    /// Partitions whose log start offset has moved since their position was read.
    stale: BTreeSet<PartitionKey>,
    under_way: Option<UnderWay>,
    /// Of fetches, since one was answered.
    failures: u32,
    /// After a fetch that failed.
    quiet_until: Option<Moment>,
    /// Counts followings and answers.
    count: u64,
}

impl Fetcher {
    /// One that follows nothing yet.
    pub fn new(limits: FetchLimits) -> Fetcher {
        Fetcher {
            limits,
            followed: BTreeMap::new(),
            queues: Queues::default(),
            session: FetchSession::default(),
            left: BTreeSet::new(),
            stale: BTreeSet::new(),
            under_way: None,
            failures: 0,
            quiet_until: None,
            count: 0,
        }
    }

    /// Whether it follows nothing.
    pub fn is_empty(&self) -> bool {
        self.followed.is_empty()
    }

    /// Follows a partition in this leader epoch from now on, whatever was before.
    pub fn follow(&mut self, key: PartitionKey, epoch: LeaderEpoch, now: Moment) -> Task {
        self.unfollow(&key);
        self.count += 1;
        let followed = Followed {
            epoch,
            number: self.count,
            state: State::Busy {
                since: now,
                cut: None,
            },
            served: 0,
            failures: 0,
            remembered: None,
        };
        self.queues.enter(key, &followed);
        let task = followed.task(key, Step::Look);
        self.followed.insert(key, followed);
        task
    }

    /// Follows it no more.
    pub fn unfollow(&mut self, key: &PartitionKey) {
        self.stale.remove(key);
        if let Some(followed) = self.followed.remove(key) {
            self.queues.leave(*key, &followed);
            if followed.remembered.is_some() {
                self.left.insert(*key);
            }
        }
    }

    /// A task is done, and the log stands there now; `None` when it failed.
    pub fn handle_done(&mut self, task: &Task, position: Option<Position>, now: Moment) {
        let followed = self.followed.get_mut(&task.key);
        let Some(followed) = followed.filter(|followed| followed.number == task.number) else {
            return;
        };
        let State::Busy { cut, .. } = followed.state else {
            return;
        };
        // Where cutting it back has not brought it nearer to the leader's, do not ask without a pause.
        let position = position.filter(|at| cut.is_none_or(|cut| !at.is_at(&cut)));
        let Some(position) = position else {
            return self.leave_alone(task.key, None, now);
        };
        if let Step::Append { .. } = task.step {
            followed.failures = 0;
        }
        self.change(task.key, State::Ready(position));
    }

    /// A partition is not to be fetched before that moment, though nothing is wrong with it.
    pub fn hold_back(&mut self, key: PartitionKey, until: Moment) {
        let state = self.followed.get(&key).map(|followed| followed.state);
        if let Some(State::Ready(position)) = state {
            let position = Some(position);
            self.change(key, State::LeftAlone { until, position });
        }
    }

    /// Notes that retention has moved the start of the local log. The leader must learn of it even if
    /// the partition is idle, because it chooses the read replica of consumers by that offset.
    pub fn handle_log_start_moved(&mut self, key: PartitionKey) {
        if self.followed.contains_key(&key) {
            self.stale.insert(key);
        }
    }

    /// Begins to read stale positions again. This waits for the fetch in flight, because the response
    /// for a busy partition would be dropped.
    fn refresh_stale(&mut self, now: Moment) -> Vec<Task> {
        if self.under_way.is_some() {
            return Vec::new();
        }
        let mut tasks = Vec::new();
        for key in std::mem::take(&mut self.stale) {
            match self.followed.get(&key).map(|followed| followed.state) {
                Some(State::Ready(_) | State::Told(_)) => {
                    tasks.extend(self.begin(key, Step::Look, None, now));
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
        let left_alone = self.queues.left_alone.iter();
        let due = left_alone.take_while(|(until, _)| *until <= now);
        let due: Vec<PartitionKey> = due.map(|(_, key)| *key).collect();
        let mut looks = self.refresh_stale(now);
        for key in due {
            match self.followed.get(&key).map(|followed| followed.state) {
                Some(State::LeftAlone {
                    position: Some(position),
                    ..
                }) => self.change(key, State::Ready(position)),
                _ => looks.extend(self.begin(key, Step::Look, None, now)),
            }
        }
        looks
    }

    /// What is to be fetched now, if anything. Whatever becomes of it, [`Self::handle_fetched`] is to
    /// be told in the end.
    pub fn next_fetch(&mut self, now: Moment) -> Option<Fetch> {
        let is_quiet = self.quiet_until.is_some_and(|until| now < until);
        let has_any = !self.queues.ready.is_empty() || self.queues.told > 0;
        if self.under_way.is_some() || is_quiet || !has_any || self.is_too_early(now) {
            return None;
        }
        self.quiet_until = None;
        if !self.session.is_open() {
            self.tell_all_anew();
        }
        let forgotten = self.forget();
        let mut partitions = Vec::new();
        for (_, key) in std::mem::take(&mut self.queues.ready) {
            let Some(followed) = self.followed.get_mut(&key) else {
                continue;
            };
            // Who is followed anew is forgotten first, so that the leader tells all of it again.
            if let State::Ready(position) = followed.state
                && forgotten.binary_search(&key).is_err()
            {
                let remembered = followed.remembered.replace(position);
                if remembered.is_none_or(|remembered| !position.is_asked_as(&remembered)) {
                    partitions.push((key, followed.epoch, position));
                }
                followed.state = State::Told(position);
            }
            self.queues.enter(key, followed);
        }
        self.under_way = Some(UnderWay { is_hurried: false });
        Some(Fetch {
            session: self.session,
            partitions,
            forgotten,
        })
    }

    /// Whether the leader is to be asked to answer the fetch that is under way at once, because there is
    /// more to tell it. Says so once.
    pub fn hurries(&mut self, now: Moment) -> bool {
        let waits = self.has_more_to_tell() && !self.is_too_early(now);
        if let Some(under_way) = self.under_way.as_mut().filter(|_| waits) {
            under_way.is_hurried = true;
            return true;
        }
        false
    }

    /// The leader answered about a partition.
    pub fn handle_answer(
        &mut self,
        key: PartitionKey,
        answer: &FetchAnswer,
        now: Moment,
    ) -> Option<Task> {
        let followed = self.followed.get_mut(&key)?;
        let State::Told(position) = followed.state else {
            return None;
        };
        if answer.has_records {
            self.count += 1;
            followed.served = self.count;
        }
        match (answer.error, answer.diverging) {
            (ErrorCode::None, Some(diverging)) => {
                self.begin(key, Step::Truncate(diverging), Some(position), now)
            }
            (ErrorCode::None, None) if !answer.has_records && position.knows(answer) => {
                followed.failures = 0;
                None
            }
            (ErrorCode::None, None) => {
                let append = Step::Append {
                    high_watermark: answer.high_watermark,
                    log_start: answer.log_start,
                };
                self.begin(key, append, None, now)
            }
            (ErrorCode::OffsetOutOfRange, _) => self.begin(key, Step::Realign, Some(position), now),
            // The metadata brings another leader or epoch, or has not reached the leader yet.
            _ => {
                self.leave_alone(key, Some(position), now);
                None
            }
        }
    }

    /// The fetch is over, and what was answered has been told. About all others there is no news.
    pub fn handle_fetched(&mut self, end: FetchEnd, now: Moment) {
        self.under_way = None;
        if let FetchEnd::Answered(session_id) = end {
            self.failures = 0;
            self.session = self.session.answered(session_id);
            return;
        }
        self.failures = self.failures.saturating_add(1);
        // If the leader still has the session, the next fetch ends it.
        self.session.epoch = 0;
        let is_forgotten = end == FetchEnd::SessionLost;
        if is_forgotten {
            self.session.id = 0;
        }
        if !is_forgotten || self.failures > 1 {
            self.quiet_until = Some(now + pause(self.failures, self.limits.backoff));
        }
    }

    /// When to look for tasks and for the next fetch again, if nothing happens before.
    pub fn next_timeout(&self) -> Option<Moment> {
        let left_alone = self.queues.left_alone.first().map(|(until, _)| *until);
        let may_fetch = self.under_way.is_none() && self.queues.told > 0;
        let slow_from = self.busy_since().map(|since| since + SLOW_AFTER);
        let quiet_until = self.quiet_until.filter(|_| self.under_way.is_none());
        // Both have to be over, and who has nothing to ask waits for neither.
        let next_fetch = slow_from.max(quiet_until);
        let next_fetch = next_fetch.filter(|_| may_fetch || self.has_more_to_tell());
        left_alone.into_iter().chain(next_fetch).min()
    }

    fn has_more_to_tell(&self) -> bool {
        let is_hurried = self.under_way.is_some_and(|fetch| fetch.is_hurried);
        !is_hurried && !self.queues.ready.is_empty()
    }

    /// The leader remembers nothing.
    fn tell_all_anew(&mut self) {
        self.left.clear();
        for (key, followed) in &mut self.followed {
            followed.remembered = None;
            if let State::Told(position) = followed.state {
                self.queues.leave(*key, followed);
                followed.state = State::Ready(position);
                self.queues.enter(*key, followed);
            }
        }
    }

    /// What the leader remembers of partitions that it is not to answer about now, in order.
    fn forget(&mut self) -> Vec<PartitionKey> {
        let left = std::mem::take(&mut self.left).into_iter();
        let left = left.filter(|key| match self.followed.get_mut(key) {
            Some(followed) if matches!(followed.state, State::Ready(_)) => {
                followed.remembered.is_none()
            }
            Some(followed) => {
                followed.remembered = None;
                true
            }
            None => true,
        });
        left.collect()
    }

    fn leave_alone(&mut self, key: PartitionKey, position: Option<Position>, now: Moment) {
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.failures = followed.failures.saturating_add(1);
            let until = now + pause(followed.failures, self.limits.backoff);
            self.change(key, State::LeftAlone { until, position });
        }
    }

    fn begin(
        &mut self,
        key: PartitionKey,
        step: Step,
        cut: Option<Position>,
        now: Moment,
    ) -> Option<Task> {
        self.change(key, State::Busy { since: now, cut });
        let followed = self.followed.get(&key);
        followed.map(|followed| followed.task(key, step))
    }

    fn change(&mut self, key: PartitionKey, state: State) {
        if let Some(followed) = self.followed.get_mut(&key) {
            if let State::Told(_) = followed.state {
                self.left.insert(key);
            }
            self.queues.leave(key, followed);
            followed.state = state;
            self.queues.enter(key, followed);
        }
    }

    /// When the last of the logs began that are at work.
    fn busy_since(&self) -> Option<Moment> {
        self.queues.busy.last().map(|(since, _)| *since)
    }

    /// Whether a log is at work that may be done in a moment.
    fn is_too_early(&self, now: Moment) -> bool {
        let since = self.busy_since();
        since.is_some_and(|since| now < since + SLOW_AFTER)
    }
}

/// How long to wait after so many failures.
fn pause(failures: u32, longest: Duration) -> Duration {
    let doubled = 2u32.saturating_pow(failures.saturating_sub(1));
    let pause = FIRST_PAUSE.saturating_mul(doubled);
    pause.min(longest.max(Duration::from_millis(1)))
}

impl Followed {
    fn task(&self, key: PartitionKey, step: Step) -> Task {
        Task {
            key,
            epoch: self.epoch,
            step,
            number: self.number,
        }
    }
}

#[cfg(test)]
#[path = "fetcher_tests.rs"]
mod tests;
