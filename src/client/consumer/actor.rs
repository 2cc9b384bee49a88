//! The consumer's actor, which performs the I/O and runs the timers on the client thread.
//!
//! `Partitions` decides what to fetch and the `Member` decides how to take part in the group. The
//! actor sends their requests, feeds the responses back, and passes records, rebalances and errors
//! to the application as [`Event`]s. After every message it starts all work that is due and sets a
//! single timer for the rest.

mod commands;
mod fetch;
mod membership;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use self::fetch::BrokerFetchState;
use super::coordinator::Coordinator;
use super::fetch_buffer::{Drained, Event, Failure};
use super::group::Member;
use super::partitions::{Partitions, Ticket};
use super::poll_timer::PollTimer;
use super::settings::ConsumerSettings;
use crate::ClientError;
use crate::cluster::{Cluster, FoundOffsets, OffsetSpec, Topics, list_offsets};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::{BrokerId, Offset, Timestamp, TopicPartition};

/// The maximum number of errors queued for the application. Further errors are only logged.
const ERRORS_WAITING_MAX: usize = 16;
/// The minimum timer delay, which keeps an overdue deadline from causing a busy loop.
const TIMER_MIN: Duration = Duration::from_millis(1);

/// The reply channel of a command.
pub(super) type Reply<T> = oneshot::Sender<Result<T, ClientError>>;

/// A command from the application, executed on the actor.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Command(pub(super) Work);

type Work = Box<dyn FnOnce(&mut ConsumerActor, &mut Ctx) + Send>;

/// Sent by a poll that starts waiting for records. The actor responds with `Event::Woken(number)`
/// when the poll times out.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Wake {
    pub(super) number: u64,
    pub(super) after: Option<Duration>,
}

pub(super) type Ctx = Context<ConsumerActor>;

/// The schedule of metadata refreshes.
struct Metadata {
    is_in_flight: bool,
    /// A response or a missing leader showed that the cached metadata is out of date.
    is_stale: bool,
    not_before: Instant,
    backoff: Duration,
    refresh_at: Instant,
}

/// A pending call of `Consumer::position`.
struct PositionQuery {
    partition: TopicPartition,
    deadline: Instant,
    reply: Reply<Offset>,
}

/// The background half of a `Consumer`.
pub(super) struct ConsumerActor {
    cluster: Cluster,
    settings: Rc<ConsumerSettings>,
    events: mpsc::UnboundedSender<Event>,
    /// Each queued error holds a clone, so the reference count is the queue length.
    error_permits: Arc<()>,
    poll_timer: Arc<PollTimer>,
    partitions: Partitions,
    fetch_states: BTreeMap<BrokerId, BrokerFetchState>,
    metadata: Metadata,
    coordinator: Option<Coordinator>,
    member: Option<Box<dyn Member>>,
    /// The number of times the consumer has left the group. Used to discard responses that belong
    /// to an earlier membership.
    left: u64,
    /// The subscribed topics.
    topics: Vec<Arc<str>>,
    /// The subscription pattern, if it is matched on the client (classic protocol).
    pattern: Option<TopicPattern>,
    /// Fetching starts only with the first poll, so that the application can seek first.
    is_polled: bool,
    position_queries: Vec<PositionQuery>,
    commit_at: Option<Instant>,
    wake: Option<SpawnHandle>,
    timer: Option<(Instant, SpawnHandle)>,
}

impl ConsumerActor {
    /// Creates an actor with no subscription and no assignment.
    pub(super) fn new(
        cluster: Cluster,
        settings: ConsumerSettings,
        events: mpsc::UnboundedSender<Event>,
        poll_timer: Arc<PollTimer>,
    ) -> ConsumerActor {
        let now = Instant::now();
        let common = cluster.settings();
        let backoff = common.retry_backoff;
        let age_max = common.metadata_max_age;
        // Always allow one fetch, even if the limit is zero.
        let bytes_max = usize::try_from(settings.fetch.bytes_max).unwrap_or(0);
        let bytes_max = bytes_max.max(1);
        let partitions = Partitions::new(settings.reset, backoff, age_max, bytes_max);
        let metadata = Metadata {
            is_in_flight: false,
            is_stale: false,
            not_before: now,
            backoff,
            refresh_at: now + age_max,
        };
        let coordinator = settings
            .group
            .clone()
            .map(Rc::new)
            .map(|group| Coordinator::new(cluster.clone(), group));
        ConsumerActor {
            cluster,
            commit_at: settings.auto_commit.map(|interval| now + interval),
            settings: Rc::new(settings),
            events,
            error_permits: Arc::default(),
            poll_timer,
            partitions,
            fetch_states: BTreeMap::new(),
            metadata,
            coordinator,
            member: None,
            left: 0,
            topics: Vec::new(),
            pattern: None,
            is_polled: false,
            position_queries: Vec::new(),
            wake: None,
            timer: None,
        }
    }

    /// Sends an event to the application. It is dropped if the consumer handle is gone.
    fn notify(&self, event: Event) {
        let _ = self.events.send(event);
    }

    /// Queues an error for the next poll.
    fn fail(&self, error: ClientError) {
        if Arc::strong_count(&self.error_permits) > ERRORS_WAITING_MAX {
            log::warn!("consumer dropped an error because it is not being polled: {error}");
            return;
        }
        self.notify(Event::Failed(Failure {
            error,
            _permit: Arc::clone(&self.error_permits),
        }));
    }

    /// Spawns `work`, passes its output to `then`, and then advances the actor.
    fn after<T: 'static>(
        &self,
        work: impl Future<Output = T> + 'static,
        then: impl FnOnce(&mut ConsumerActor, T, &mut Ctx) + 'static,
        ctx: &mut Ctx,
    ) {
        let work = work.into_actor(self).map(|done, actor, ctx| {
            then(actor, done, ctx);
            actor.advance(ctx);
        });
        ctx.spawn(work);
    }

    /// Returns the deadline of an operation that starts now (`default.api.timeout.ms`).
    fn deadline(&self, now: Instant) -> Instant {
        let timeout = self.cluster.settings().api_timeout;
        now.checked_add(timeout).unwrap_or(now)
    }

    /// Starts all work that is due and resets the timer.
    fn advance(&mut self, ctx: &mut Ctx) {
        let now = Instant::now();
        self.drive_member(now, ctx);
        self.find_positions(now, ctx);
        self.fetch(now, ctx);
        self.update_metadata(now, ctx);
        self.auto_commit(now, ctx);
        self.complete_position_queries(now);
        self.reset_timer(now, ctx);
    }

    /// Starts the offset lookups for partitions that have no position.
    fn find_positions(&mut self, now: Instant, ctx: &mut Ctx) {
        let lookups = {
            let view = self.cluster.view();
            self.partitions.lookups(&view, wall_clock(), now)
        };
        self.search(lookups.searched, now, ctx);
        self.find_committed(lookups.committed, now, ctx);
    }

    /// Runs a separate lookup per leader, so that an unreachable leader does not delay other
    /// partitions.
    fn search(&self, searched: Vec<(Ticket, OffsetSpec)>, now: Instant, ctx: &mut Ctx) {
        let mut by_leader: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (ticket, spec) in searched {
            let TopicPartition { topic, partition } = &ticket.partition;
            let leader = self.cluster.view().leader(topic, *partition);
            let leader = leader.map(|(leader, _)| leader);
            by_leader.entry(leader).or_default().push((ticket, spec));
        }
        for searched in by_leader.into_values() {
            self.search_together(searched, now, ctx);
        }
    }

    fn search_together(&self, searched: Vec<(Ticket, OffsetSpec)>, now: Instant, ctx: &mut Ctx) {
        let cluster = self.cluster.clone();
        let committed_only = self.settings.committed_only;
        let deadline = now + cluster.settings().request_timeout;
        let query = searched
            .iter()
            .map(|(ticket, spec)| (ticket.partition.clone(), *spec))
            .collect();
        let work = async move { list_offsets(&cluster, query, committed_only, deadline).await };
        let then =
            move |actor: &mut ConsumerActor, found: Result<_, ClientError>, ctx: &mut Ctx| {
                let is_fatal = found
                    .as_ref()
                    .err()
                    .filter(|error| error.code().is_some())
                    .is_some_and(|error| !error.is_retriable());
                if !is_fatal || searched.len() == 1 {
                    actor.handle_found(&searched, found);
                    return;
                }
                // The error may concern only one partition. Look them up separately so that the
                // others can start.
                for lookup in searched {
                    actor.search_together(vec![lookup], Instant::now(), ctx);
                }
            };
        self.after(work, then, ctx);
    }

    fn handle_found(
        &mut self,
        searched: &[(Ticket, OffsetSpec)],
        found: Result<FoundOffsets, ClientError>,
    ) {
        for (ticket, _) in searched {
            match &found {
                Ok(found) => {
                    let found = found.get(&ticket.partition).copied().flatten();
                    let offset = found.map(|found| found.offset);
                    self.partitions.handle_found(ticket, offset);
                }
                Err(_) => self
                    .partitions
                    .handle_lookup_failure(ticket, Instant::now()),
            }
        }
        if let Err(error) = found {
            self.metadata.is_stale = true;
            self.report(error);
        }
    }

    /// Logs a retriable error, and passes any other error to the application.
    fn report(&self, error: ClientError) {
        if error.is_retriable() || matches!(error, ClientError::Undecided(_)) {
            log::info!("consumer request failed, retrying: {error}");
        } else {
            self.fail(error);
        }
    }

    /// Refreshes the metadata if it is stale or older than `metadata.max.age.ms`.
    fn update_metadata(&mut self, now: Instant, ctx: &mut Ctx) {
        let is_due = self.metadata.is_stale || now >= self.metadata.refresh_at;
        if self.metadata.is_in_flight || !is_due || now < self.metadata.not_before {
            return;
        }
        let Some(topics) = self.topics_of_interest() else {
            self.metadata.is_stale = false;
            self.metadata.refresh_at = now + self.cluster.settings().metadata_max_age;
            return;
        };
        self.metadata.is_in_flight = true;
        let cluster = self.cluster.clone();
        let deadline = self.deadline(now);
        let work = async move { cluster.update_metadata(topics, deadline).await };
        self.after(
            work,
            |actor, refreshed, _| actor.handle_refreshed(refreshed),
            ctx,
        );
    }

    fn topics_of_interest(&self) -> Option<Topics> {
        if self.pattern.is_some() {
            return Some(Topics::All);
        }
        let partitions = self.partitions.names().map(|partition| &partition.topic);
        let led = self
            .member
            .as_ref()
            .map(|member| member.led_topics())
            .unwrap_or_default();
        let mut names: Vec<_> = partitions
            .chain(&self.topics)
            .chain(&led)
            .map(ToString::to_string)
            .collect();
        names.sort_unstable();
        names.dedup();
        let create = self.settings.creates_topics;
        (!names.is_empty()).then_some(Topics::Named { names, create })
    }

    fn handle_refreshed(&mut self, refreshed: Result<(), ClientError>) {
        let now = Instant::now();
        let common = self.cluster.settings();
        let backoff_min = common.retry_backoff;
        let backoff_max = common.retry_backoff_max;
        let age_max = common.metadata_max_age;
        let metadata = &mut self.metadata;
        metadata.is_in_flight = false;
        metadata.refresh_at = now + age_max;
        metadata.not_before = now + metadata.backoff;
        metadata.backoff = (metadata.backoff * 2).min(backoff_max.max(backoff_min));
        match refreshed {
            Ok(()) => {
                metadata.is_stale = false;
                self.handle_topics(now);
            }
            Err(error) => self.fail(error),
        }
    }

    /// Completes the position queries whose position is known or whose deadline has passed.
    fn complete_position_queries(&mut self, now: Instant) {
        for query in std::mem::take(&mut self.position_queries) {
            let partition = &query.partition;
            let position = match self.partitions.progress_of(partition) {
                Some(progress) => Ok(progress.taken().offset),
                None if now >= query.deadline => {
                    let reason = format!("timed out looking up the position of {partition}");
                    Err(ClientError::Unreachable(reason))
                }
                None => {
                    self.position_queries.push(query);
                    continue;
                }
            };
            // The caller may have stopped waiting.
            let _ = query.reply.send(position);
        }
    }

    /// Sets the timer to the earliest deadline.
    fn reset_timer(&mut self, now: Instant, ctx: &mut Ctx) {
        let metadata = &self.metadata;
        let refresh_at = if metadata.is_stale {
            metadata.not_before
        } else {
            metadata.refresh_at
        };
        let due = [
            (!metadata.is_in_flight).then_some(refresh_at),
            self.partitions.next_timeout(now),
            self.member
                .as_ref()
                .and_then(|member| member.next_timeout()),
            self.next_fetch(now),
            self.poll_deadline(now),
            self.commit_at,
            self.position_queries
                .iter()
                .map(|query| query.deadline)
                .min(),
        ];
        let Some(at) = due.into_iter().flatten().min() else {
            return;
        };
        if let Some((armed, timer)) = self.timer {
            if armed <= at && armed > now {
                return;
            }
            ctx.cancel_future(timer);
        }
        let wait = at.saturating_duration_since(now).max(TIMER_MIN);
        let timer = ctx.run_later(wait, |actor, ctx| {
            actor.timer = None;
            actor.advance(ctx);
        });
        self.timer = Some((now + wait, timer));
    }
}

impl Actor for ConsumerActor {
    type Context = Ctx;
}

impl Handler<Command> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, Command(command): Command, ctx: &mut Ctx) {
        command(self, ctx);
        self.advance(ctx);
    }
}

impl Handler<Drained> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, drained: Drained, ctx: &mut Ctx) {
        let Drained {
            progress,
            bytes,
            is_damaged,
        } = drained;
        self.partitions.handle_drained(&progress, bytes, is_damaged);
        for fetch_state in self.fetch_states.values_mut() {
            fetch_state.is_backpressured = false;
        }
        self.advance(ctx);
    }
}

impl Handler<Wake> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, Wake { number, after }: Wake, ctx: &mut Ctx) {
        if let Some(earlier) = self.wake.take() {
            ctx.cancel_future(earlier);
        }
        if let Some(after) = after {
            let wake = ctx.run_later(after, move |actor, _| {
                actor.wake = None;
                actor.notify(Event::Woken(number));
            });
            self.wake = Some(wake);
        }
        if !self.is_polled || self.poll_timer.is_expired() {
            self.is_polled = true;
            self.advance(ctx);
        }
    }
}

/// Returns the wall-clock time, for `auto.offset.reset=by_duration`.
#[expect(
    clippy::disallowed_methods,
    reason = "record timestamps are wall-clock time"
)]
fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let since = since.map_or(0, |since| since.as_millis());
    Timestamp(i64::try_from(since).unwrap_or(i64::MAX))
}
