//! The consumer's actor: a shell with timers around what decides.
//!
//! Lives on the client's thread. `partitions` says what is to be fetched and `group` what a member does; here
//! it is asked of brokers, and what comes of it is told to them and to the program ([`Event`]). Invariant:
//! after everything that happens, whatever can be begun is begun, and one timer wakes it for the rest.

mod fetching;
mod membership;
mod orders;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actix::prelude::*;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use self::fetching::Reader;
use super::coordinator::Coordinator;
use super::group::Member;
use super::intake::{Drained, Event, Failure};
use super::partitions::{Partitions, Ticket};
use super::pulse::Pulse;
use super::settings::ConsumerSettings;
use crate::ClientError;
use crate::cluster::{Cluster, FoundOffsets, OffsetSpec, Topics, list_offsets};
use milena_wire::model::topic_pattern::TopicPattern;
use milena_wire::model::{BrokerId, Offset, Timestamp, TopicPartition};

/// So many errors wait for the program; what comes meanwhile is only logged.
const ERRORS_WAITING_MAX: usize = 16;
/// A timer that is due already waits so long, so that nothing can keep the thread busy.
const TIMER_MIN: Duration = Duration::from_millis(1);

/// Where whoever asked is told.
pub(super) type Told<T> = oneshot::Sender<Result<T, ClientError>>;

/// Something that the program wants.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Order(pub(super) Work);

type Work = Box<dyn FnOnce(&mut ConsumerActor, &mut Ctx) + Send>;

/// A poll waits for records: it is to be told of its number when so much time is over.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Wake {
    pub(super) number: u64,
    pub(super) after: Option<Duration>,
}

pub(super) type Ctx = Context<ConsumerActor>;

/// Which topics the consumer knows of, and when it has to ask again.
struct Metadata {
    is_asking: bool,
    /// Something was not as it was known.
    is_stale: bool,
    not_before: Instant,
    pause: Duration,
    refresh_at: Instant,
}

/// Somebody who waits for a position.
struct AskedPosition {
    partition: TopicPartition,
    deadline: Instant,
    told: Told<Offset>,
}

/// See the module.
pub(super) struct ConsumerActor {
    cluster: Cluster,
    settings: Rc<ConsumerSettings>,
    events: mpsc::UnboundedSender<Event>,
    /// Held by each error that waits for the program.
    error_places: Arc<()>,
    pulse: Arc<Pulse>,
    partitions: Partitions,
    readers: BTreeMap<BrokerId, Reader>,
    metadata: Metadata,
    coordinator: Option<Coordinator>,
    member: Option<Box<dyn Member>>,
    /// How often it has left its group: what a member asked before is not answered to the next.
    left: u64,
    /// The topics that are subscribed to, by name.
    topics: Vec<Arc<str>>,
    /// Where the consumer looks for them itself.
    pattern: Option<TopicPattern>,
    /// Nothing is fetched before the first poll, which may come after a seek.
    is_polled: bool,
    /// Who waits until a position is known.
    asked_positions: Vec<AskedPosition>,
    commit_at: Option<Instant>,
    wake: Option<SpawnHandle>,
    timer: Option<(Instant, SpawnHandle)>,
}

impl ConsumerActor {
    /// One that reads nothing yet.
    pub(super) fn new(
        cluster: Cluster,
        settings: ConsumerSettings,
        events: mpsc::UnboundedSender<Event>,
        pulse: Arc<Pulse>,
    ) -> ConsumerActor {
        let now = Instant::now();
        let common = cluster.settings();
        let (pause, age_max) = (common.retry_backoff, common.metadata_max_age);
        // Whatever the limit, one piece is fetched.
        let bytes_max = usize::try_from(settings.fetch.bytes_max).unwrap_or(0);
        let bytes_max = bytes_max.max(1);
        let partitions = Partitions::new(settings.reset, pause, age_max, bytes_max);
        let metadata = Metadata {
            is_asking: false,
            is_stale: false,
            not_before: now,
            pause,
            refresh_at: now + age_max,
        };
        let coordinator = settings.group.clone().map(Rc::new);
        let coordinator = coordinator.map(|group| Coordinator::new(cluster.clone(), group));
        ConsumerActor {
            cluster,
            commit_at: settings.auto_commit.map(|interval| now + interval),
            settings: Rc::new(settings),
            events,
            error_places: Arc::default(),
            pulse,
            partitions,
            readers: BTreeMap::new(),
            metadata,
            coordinator,
            member: None,
            left: 0,
            topics: Vec::new(),
            pattern: None,
            is_polled: false,
            asked_positions: Vec::new(),
            wake: None,
            timer: None,
        }
    }

    /// Tells the program; one that is gone hears nothing.
    fn tell(&self, event: Event) {
        let _ = self.events.send(event);
    }

    /// Has the next poll say something.
    fn fail(&self, error: ClientError) {
        if Arc::strong_count(&self.error_places) > ERRORS_WAITING_MAX {
            log::warn!("a consumer that is not polled: {error}");
            return;
        }
        self.tell(Event::Failed(Failure {
            error,
            _place: Arc::clone(&self.error_places),
        }));
    }

    /// Waits for something, and goes on with what came of it.
    fn after<T: 'static>(
        &self,
        work: impl Future<Output = T> + 'static,
        then: impl FnOnce(&mut ConsumerActor, T, &mut Ctx) + 'static,
        ctx: &mut Ctx,
    ) {
        let work = work.into_actor(self).map(|done, actor, ctx| {
            then(actor, done, ctx);
            actor.go_on(ctx);
        });
        ctx.spawn(work);
    }

    /// When a question that begins now has to be over.
    fn deadline(&self, now: Instant) -> Instant {
        let timeout = self.cluster.settings().api_timeout;
        now.checked_add(timeout).unwrap_or(now)
    }

    /// Begins whatever can be begun now.
    fn go_on(&mut self, ctx: &mut Ctx) {
        let now = Instant::now();
        self.be_member(now, ctx);
        self.find_positions(now, ctx);
        self.fetch(now, ctx);
        self.learn(now, ctx);
        self.commit_done(now, ctx);
        self.answer_positions(now);
        self.rearm(now, ctx);
    }

    /// Asks where partitions are to be read from.
    fn find_positions(&mut self, now: Instant, ctx: &mut Ctx) {
        let questions = {
            let view = self.cluster.view();
            self.partitions.questions(&view, today(), now)
        };
        self.search(questions.searched, now, ctx);
        self.find_committed(questions.committed, now, ctx);
    }

    /// Asks each leader by itself, so that one that is not reached keeps back nobody else's partitions.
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
        let asked = searched.iter();
        let asked = asked.map(|(ticket, spec)| (ticket.partition.clone(), *spec));
        let asked = asked.collect();
        let work = async move { list_offsets(&cluster, asked, committed_only, deadline).await };
        let then =
            move |actor: &mut ConsumerActor, found: Result<_, ClientError>, ctx: &mut Ctx| {
                let refusal = found.as_ref().err().filter(|error| error.code().is_some());
                let is_lasting = refusal.is_some_and(|error| !error.is_retriable());
                if !is_lasting || searched.len() == 1 {
                    actor.handle_found(&searched, found);
                    return;
                }
                // It may be about one of them, and the others can begin.
                for one in searched {
                    actor.search_together(vec![one], Instant::now(), ctx);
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
                Err(_) => self.partitions.handle_unanswered(ticket, Instant::now()),
            }
        }
        if let Err(error) = found {
            self.metadata.is_stale = true;
            self.report(error);
        }
    }

    /// Says what does not pass by itself; the rest is tried again, and only noted.
    fn report(&self, error: ClientError) {
        if error.is_retriable() || matches!(error, ClientError::Undecided(_)) {
            log::info!("a consumer tries again: {error}");
        } else {
            self.fail(error);
        }
    }

    /// Asks who leads what, if that is not known or was long ago.
    fn learn(&mut self, now: Instant, ctx: &mut Ctx) {
        let is_wanted = self.metadata.is_stale || now >= self.metadata.refresh_at;
        if self.metadata.is_asking || !is_wanted || now < self.metadata.not_before {
            return;
        }
        let Some(topics) = self.topics_of_interest() else {
            self.metadata.is_stale = false;
            self.metadata.refresh_at = now + self.cluster.settings().metadata_max_age;
            return;
        };
        self.metadata.is_asking = true;
        let (cluster, deadline) = (self.cluster.clone(), self.deadline(now));
        let work = async move { cluster.learn(topics, deadline).await };
        self.after(work, |actor, learnt, _| actor.handle_learnt(learnt), ctx);
    }

    fn topics_of_interest(&self) -> Option<Topics> {
        if self.pattern.is_some() {
            return Some(Topics::All);
        }
        let partitions = self.partitions.names().map(|partition| &partition.topic);
        let led = self.member.as_ref().map(|member| member.led_topics());
        let led = led.unwrap_or_default();
        let names = partitions.chain(&self.topics).chain(&led);
        let mut names: Vec<_> = names.map(ToString::to_string).collect();
        names.sort_unstable();
        names.dedup();
        let create = self.settings.creates_topics;
        (!names.is_empty()).then_some(Topics::Named { names, create })
    }

    fn handle_learnt(&mut self, learnt: Result<(), ClientError>) {
        let now = Instant::now();
        let (pause_min, pause_max, age_max) = {
            let common = self.cluster.settings();
            (
                common.retry_backoff,
                common.retry_backoff_max,
                common.metadata_max_age,
            )
        };
        let metadata = &mut self.metadata;
        metadata.is_asking = false;
        metadata.refresh_at = now + age_max;
        metadata.not_before = now + metadata.pause;
        metadata.pause = (metadata.pause * 2).min(pause_max.max(pause_min));
        match learnt {
            Ok(()) => {
                metadata.is_stale = false;
                self.handle_topics(now);
            }
            Err(error) => self.fail(error),
        }
    }

    /// Tells whoever waits for a position that is known now, or has waited long enough.
    fn answer_positions(&mut self, now: Instant) {
        for asked in std::mem::take(&mut self.asked_positions) {
            let partition = &asked.partition;
            let position = match self.partitions.progress_of(partition) {
                Some(progress) => Ok(progress.taken().offset),
                None if now >= asked.deadline => {
                    let reason = format!("the position of {partition} was not found in time");
                    Err(ClientError::Unreachable(reason))
                }
                None => {
                    self.asked_positions.push(asked);
                    continue;
                }
            };
            // Who does not wait any more hears nothing.
            let _ = asked.told.send(position);
        }
    }

    /// Sees to it that the timer fires when something is due.
    fn rearm(&mut self, now: Instant, ctx: &mut Ctx) {
        let metadata = &self.metadata;
        let refresh_at = match metadata.is_stale {
            true => metadata.not_before,
            false => metadata.refresh_at,
        };
        let due = [
            (!metadata.is_asking).then_some(refresh_at),
            self.partitions.next_timeout(now),
            self.member
                .as_ref()
                .and_then(|member| member.next_timeout()),
            self.next_fetch(now),
            self.next_missed_poll(now),
            self.commit_at,
            self.asked_positions
                .iter()
                .map(|asked| asked.deadline)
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
            actor.go_on(ctx);
        });
        self.timer = Some((now + wait, timer));
    }
}

impl Actor for ConsumerActor {
    type Context = Ctx;
}

impl Handler<Order> for ConsumerActor {
    type Result = ();

    fn handle(&mut self, Order(order): Order, ctx: &mut Ctx) {
        order(self, ctx);
        self.go_on(ctx);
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
        for reader in self.readers.values_mut() {
            reader.is_held_up = false;
        }
        self.go_on(ctx);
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
                actor.tell(Event::Woken(number));
            });
            self.wake = Some(wake);
        }
        if !self.is_polled || self.pulse.is_missed() {
            self.is_polled = true;
            self.go_on(ctx);
        }
    }
}

/// The wall's time, for `auto.offset.reset=by_duration`.
#[expect(clippy::disallowed_methods, reason = "records carry the wall's time")]
fn today() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let since = since.map_or(0, |since| since.as_millis());
    Timestamp(i64::try_from(since).unwrap_or(i64::MAX))
}
