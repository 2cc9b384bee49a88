//! The consumer: reads partitions, alone or as a member of a group.
//!
//! Made by [`Client::consumer`](super::Client::consumer). Its [`actor`] lives on the client's thread and
//! fetches ahead; records are taken out of what came on the program's own thread ([`intake`]). What is to be
//! fetched decide [`partitions`] and [`session`], what a member of a group does [`group`]. Invariants: each
//! record comes once and in its order as long as nobody seeks; and what is committed by itself was given by
//! an earlier poll than the last.

mod actor;
mod coordinator;
mod group;
mod intake;
mod listener;
mod offsets;
mod partitions;
mod progress;
mod pulse;
mod session;
mod settings;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::{Mutex, MutexGuard, mpsc, oneshot};
use tokio::time::Instant;

pub use self::listener::ConsumerRebalanceListener;
pub use self::offsets::OffsetAndTimestamp;
pub use self::stream::ConsumerStream;

use self::actor::{ConsumerActor, Ctx, Order, Told, Wake};
use self::group::Subscribed;
use self::intake::Intake;
use self::listener::{AnyListener, Change};
use self::pulse::Pulse;
use self::settings::ConsumerSettings;
use super::cluster::Cluster;
use super::{Client, ClientError, ConsumerGroupMetadata, Place};
use milena_wire::model::TopicPartition;
use milena_wire::record::ConsumerRecord;

/// Kafka's `Consumer`: reads the records of partitions that it is assigned, or gets from its group.
///
/// Clones are the same consumer; it may be used on any thread and any runtime, and one task at a time polls.
/// When the last clone is dropped it leaves its group; [`close`](Consumer::close) waits for that.
///
/// ```
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// use std::time::Duration;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// # broker.create_topic("letters", 1, &[]).await?;
/// # broker.partition("letters", 0).send("dear Milena").await?;
/// # let client = broker.client(&[])?;
/// let consumer = client.consumer(&[("group.id", "readers"), ("auto.offset.reset", "earliest")])?;
/// consumer.subscribe(["letters"]).await?;
/// for record in consumer.poll(Duration::from_secs(10)).await? {
///     println!("{}-{} {}: {:?}", record.topic, record.partition, record.offset, record.value);
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Consumer(Arc<Shared>);

struct Shared {
    actor: Addr<ConsumerActor>,
    intake: Mutex<Intake>,
    pulse: Arc<Pulse>,
    poll_records_max: usize,
    commits: bool,
}

impl Client {
    /// A consumer with connections of its own. The settings are keys of Kafka's consumers, with the same
    /// defaults, on top of the client's.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for a value that cannot be.
    pub fn consumer(&self, settings: &[(&str, &str)]) -> Result<Consumer, ClientError> {
        let settings = self.settings.configure(settings)?;
        let (common, settings) = (settings.common()?, ConsumerSettings::new(&settings)?);
        let (events, to_come) = mpsc::unbounded_channel();
        let pulse = Arc::new(Pulse::new(Instant::now()));
        let (poll_records_max, commits) =
            (settings.poll_records_max, settings.auto_commit.is_some());
        let there: (Place, _) = (self.place.clone(), Arc::clone(&pulse));
        let begin = move |_: &mut Ctx| {
            let (place, pulse) = there;
            ConsumerActor::new(Cluster::new(place, common), settings, events, pulse)
        };
        let actor = ConsumerActor::start_in_arbiter(self.place.thread.arbiter(), begin);
        Ok(Consumer(Arc::new(Shared {
            actor,
            intake: Mutex::new(Intake::new(to_come)),
            pulse,
            poll_records_max,
            commits,
        })))
    }
}

impl Consumer {
    /// Reads these partitions and no others, each from where its group was, or else from where
    /// `auto.offset.reset` says. No other member of the group is asked.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] as long as it is subscribed to topics.
    pub async fn assign(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<(), ClientError> {
        let mut partitions: Vec<_> = partitions.into_iter().collect();
        partitions.sort_unstable();
        partitions.dedup();
        self.ask(move |actor, _, told| drop(told.send(actor.assign(&partitions))))
            .await
    }

    /// Reads the share of these topics, and of no others, that its group gives it.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] without a `group.id`, or as long as partitions are assigned.
    pub async fn subscribe<T: AsRef<str>>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ClientError> {
        self.subscribe_to(named(topics), None).await
    }

    /// The same, with somebody who is told when partitions come and go.
    ///
    /// # Errors
    /// As [`subscribe`](Consumer::subscribe).
    pub async fn subscribe_with<T: AsRef<str>>(
        &self,
        topics: impl IntoIterator<Item = T>,
        listener: impl ConsumerRebalanceListener,
    ) -> Result<(), ClientError> {
        self.subscribe_to(named(topics), Some(Box::new(listener)))
            .await
    }

    /// Reads its share of all topics whose whole names match this pattern (RE2/J's syntax), also of those to
    /// come.
    ///
    /// # Errors
    /// As [`subscribe`](Consumer::subscribe), and for a text that is no pattern.
    pub async fn subscribe_pattern(&self, pattern: &str) -> Result<(), ClientError> {
        let pattern = Subscribed::Pattern(pattern.to_owned());
        self.subscribe_to(pattern, None).await
    }

    /// The same, with somebody who is told when partitions come and go.
    ///
    /// # Errors
    /// As [`subscribe_pattern`](Consumer::subscribe_pattern).
    pub async fn subscribe_pattern_with(
        &self,
        pattern: &str,
        listener: impl ConsumerRebalanceListener,
    ) -> Result<(), ClientError> {
        let pattern = Subscribed::Pattern(pattern.to_owned());
        self.subscribe_to(pattern, Some(Box::new(listener))).await
    }

    async fn subscribe_to(
        &self,
        subscribed: Subscribed,
        listener: Option<Box<dyn AnyListener>>,
    ) -> Result<(), ClientError> {
        self.ask(move |actor, _, told| drop(told.send(actor.subscribe(subscribed, listener))))
            .await
    }

    /// Reads nothing any more, and leaves the group. What it was given is committed before, if
    /// `enable.auto.commit`.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] while another task polls.
    pub async fn unsubscribe(&self) -> Result<(), ClientError> {
        self.give_up().await?;
        let leave = |actor: &mut ConsumerActor, ctx: &mut Ctx, told: Told<()>| {
            actor.leave(move |_| drop(told.send(Ok(()))), ctx);
        };
        self.ask(leave).await
    }

    /// Leaves the group, after what it was given is committed if `enable.auto.commit`, and ends. Whoever
    /// uses it later hears [`ClientError::Closed`], and so does a task that polls: what that was given last
    /// is not committed.
    ///
    /// # Errors
    /// [`ClientError::Closed`] if it was closed before.
    pub async fn close(&self) -> Result<(), ClientError> {
        match self.give_up().await {
            // Another task polls.
            Ok(()) | Err(ClientError::Invalid(_)) => {}
            Err(error) => return Err(error),
        }
        self.ask(|actor, ctx, told| actor.close(Some(told), ctx))
            .await
    }

    /// The program has done with everything it was given, and hears that its partitions go.
    async fn give_up(&self) -> Result<(), ClientError> {
        let mut intake = self.intake()?;
        intake.begin();
        intake.receive();
        let given = self.ask(|actor, _, told| {
            let partitions = match actor.is_member() {
                true => actor.assignment(),
                false => Vec::new(),
            };
            drop(told.send(Ok(partitions)));
        });
        let partitions = given.await?;
        if let Some(listener) = &mut intake.listener
            && !partitions.is_empty()
        {
            listener.tell(Change::Revoked, self, &partitions).await;
        }
        intake.rebalances.clear();
        Ok(())
    }

    /// The next records, at most `max.poll.records` of them; none if none come within the timeout. Records
    /// are parts of what was fetched, which stays in memory as long as one of them does.
    ///
    /// Here the program hears of partitions that come and go ([`ConsumerRebalanceListener`]). Whoever does not
    /// poll for `max.poll.interval.ms` loses its partitions. Nothing is lost when the future is dropped
    /// before it is done.
    ///
    /// # Errors
    /// What went wrong meanwhile and does not pass by itself; the next poll goes on.
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ClientError> {
        self.fill(self.0.poll_records_max, Some(timeout)).await
    }

    async fn fill(
        &self,
        records_max: usize,
        timeout: Option<Duration>,
    ) -> Result<Vec<ConsumerRecord>, ClientError> {
        let mut intake = self.intake()?;
        let _polling = self.beat();
        intake.begin();
        let (mut records, mut wait) = (Vec::new(), None);
        loop {
            intake.receive();
            self.rebalance(&mut intake).await;
            if let Some(error) = intake.take_error() {
                return Err(error);
            }
            intake.take(records_max, &mut records);
            if !records.is_empty() {
                return Ok(records);
            }
            if intake.is_interrupted() {
                continue;
            }
            match wait {
                Some(number) if intake.is_woken(number) => return Ok(records),
                Some(_) => {}
                None => {
                    let number = intake.wait();
                    self.0.actor.do_send(Wake {
                        number,
                        after: timeout,
                    });
                    wait = Some(number);
                    if timeout == Some(Duration::ZERO) {
                        return match intake.events.is_closed() {
                            true => Err(ClientError::Closed),
                            false => Ok(records),
                        };
                    }
                }
            }
            match intake.events.recv().await {
                Some(event) => intake.handle(event),
                None => return Err(ClientError::Closed),
            }
        }
    }

    fn intake(&self) -> Result<MutexGuard<'_, Intake>, ClientError> {
        self.0.intake.try_lock().map_err(|_| {
            let reason =
                "the consumer is being polled already, by another task or around this call";
            ClientError::Invalid(reason.to_owned())
        })
    }

    /// A poll begins.
    fn beat(&self) -> pulse::Polling<'_> {
        if self.0.pulse.is_missed() {
            self.order(|actor, _| actor.come_back());
        }
        self.0.pulse.beat()
    }

    /// Tells the program of partitions that come and go. What it was not told to the end it is told again.
    async fn rebalance(&self, intake: &mut Intake) {
        while let Some(rebalance) = intake.rebalances.front() {
            if rebalance.change == Change::Revoked
                && self.0.commits
                && let Err(error) = self.commit().await
            {
                log::warn!("what was read last is read again by others: {error}");
            }
            if let Some(listener) = &mut intake.listener {
                let told = listener.tell(rebalance.change, self, &rebalance.partitions);
                told.await;
            }
            if let Some(rebalance) = intake.rebalances.pop_front() {
                rebalance.ended.iter().for_each(|progress| progress.end());
                if rebalance.change != Change::Assigned {
                    // Also what has come since the program began to be told.
                    intake.receive();
                    intake.end(&rebalance.partitions);
                }
                // The consumer may have ended meanwhile.
                let _ = rebalance.told.send(());
            }
        }
    }

    /// The group, and who this consumer is in it, for offsets that a producer commits within a transaction.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] without a `group.id`.
    pub async fn group_metadata(&self) -> Result<ConsumerGroupMetadata, ClientError> {
        self.ask(|actor, _, told| drop(told.send(actor.group_metadata())))
            .await
    }

    /// Has the actor do something.
    fn order(&self, order: impl FnOnce(&mut ConsumerActor, &mut Ctx) + Send + 'static) {
        self.0.actor.do_send(Order(Box::new(order)));
    }

    /// Has the actor do something, and waits for what it says.
    async fn ask<T: Send + 'static>(
        &self,
        order: impl FnOnce(&mut ConsumerActor, &mut Ctx, Told<T>) + Send + 'static,
    ) -> Result<T, ClientError> {
        let (told, answer) = oneshot::channel();
        self.order(move |actor, ctx| order(actor, ctx, told));
        answer.await.map_err(|_| ClientError::Closed)?
    }
}

fn named<T: AsRef<str>>(topics: impl IntoIterator<Item = T>) -> Subscribed {
    let topics = topics.into_iter().map(|topic| Arc::from(topic.as_ref()));
    let mut topics: Vec<Arc<str>> = topics.collect();
    topics.sort_unstable();
    topics.dedup();
    Subscribed::Topics(topics)
}

impl Drop for Shared {
    fn drop(&mut self) {
        let close = |actor: &mut ConsumerActor, ctx: &mut Ctx| actor.close(None, ctx);
        self.actor.do_send(Order(Box::new(close)));
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}
