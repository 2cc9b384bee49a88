//! The consumer, created by [`Client::consumer`](super::Client::consumer). It reads manually
//! assigned partitions or takes part in a group.
//!
//! The [`actor`] prefetches on the client thread, and polls decode the records from the
//! [`fetch_buffer`] on the application's thread. [`partitions`] and [`fetch_session`] decide what
//! to fetch, and [`group`] implements group membership.
//!
//! Unless the application seeks, each record is returned once and in order. The periodic
//! auto-commit covers only records returned before the latest poll.

mod actor;
mod coordinator;
mod fetch_buffer;
mod fetch_session;
mod group;
mod listener;
mod offsets;
mod partitions;
pub(crate) mod poll_timer;
mod progress;
pub(crate) mod settings;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::{Mutex, MutexGuard, mpsc, oneshot};
use tokio::time::Instant;

pub use self::listener::ConsumerRebalanceListener;
pub use self::offsets::OffsetAndTimestamp;
pub use self::stream::ConsumerStream;

use self::actor::{Command, ConsumerActor, Ctx, Reply, Wake};
use self::fetch_buffer::{FetchBuffer, PollLimits};
use self::group::Subscribed;
use self::listener::{AnyListener, Change};
use self::poll_timer::PollTimer;
use self::settings::ConsumerSettings;
use super::cluster::Cluster;
use super::{Client, ClientError, ConsumerGroupMetadata};
use milena_wire::model::TopicPartition;
use milena_wire::record::ConsumerRecord;

/// A client that reads records from assigned or subscribed partitions, equivalent to Kafka's
/// `Consumer`.
///
/// Clones refer to the same consumer and can be used from any thread and any runtime, but only one
/// task may poll at a time. Dropping the last clone leaves the group in the background;
/// [`close`](Consumer::close) waits for that to finish.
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
    fetch_buffer: Mutex<FetchBuffer>,
    poll_timer: Arc<PollTimer>,
    poll_records_max: usize,
    /// `fetch.max.bytes`, which also limits the decompressed records of one poll.
    poll_bytes_max: usize,
    commits: bool,
}

impl Client {
    /// Creates a consumer with its own connections. `settings` are Kafka consumer properties, with
    /// the same defaults as in Java, and override those of the client.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid.
    pub fn consumer(&self, settings: &[(&str, &str)]) -> Result<Consumer, ClientError> {
        self.start_consumer(settings, false)
    }

    /// Like [`Client::consumer`]. With `read_committed`, it also returns the aborted records, with
    /// `is_aborted` set.
    #[doc(hidden)]
    pub fn consumer_marking_aborted(
        &self,
        settings: &[(&str, &str)],
    ) -> Result<Consumer, ClientError> {
        self.start_consumer(settings, true)
    }

    fn start_consumer(
        &self,
        settings: &[(&str, &str)],
        marks_aborted: bool,
    ) -> Result<Consumer, ClientError> {
        let settings = self.settings.configure(settings)?;
        let common = settings.common()?;
        let settings = ConsumerSettings {
            marks_aborted,
            ..ConsumerSettings::new(&settings)?
        };
        let (events, receiver) = mpsc::unbounded_channel();
        let poll_timer = Arc::new(PollTimer::new(Instant::now()));
        let poll_records_max = settings.poll_records_max;
        let poll_bytes_max = usize::try_from(settings.fetch.bytes_max).unwrap_or(0);
        let commits = settings.auto_commit.is_some();
        let context = self.context.clone();
        let actor_pulse = Arc::clone(&poll_timer);
        let begin = move |_: &mut Ctx| {
            ConsumerActor::new(Cluster::new(context, common), settings, events, actor_pulse)
        };
        let actor = self.context.thread.start_actor(begin);
        Ok(Consumer(Arc::new(Shared {
            actor,
            fetch_buffer: Mutex::new(FetchBuffer::new(receiver)),
            poll_timer,
            poll_records_max,
            poll_bytes_max,
            commits,
        })))
    }
}

impl Consumer {
    /// Replaces the manual assignment, without joining the group. Each new partition starts at the
    /// group's committed offset or, if there is none, according to `auto.offset.reset`.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if the consumer is subscribed to topics.
    pub async fn assign(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<(), ClientError> {
        let mut partitions: Vec<_> = partitions.into_iter().collect();
        partitions.sort_unstable();
        partitions.dedup();
        self.execute(move |actor, _, reply| drop(reply.send(actor.assign(&partitions))))
            .await
    }

    /// Replaces the subscription with `topics`. The group assigns their partitions to its members.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if `group.id` is not set or partitions are assigned
    /// manually.
    pub async fn subscribe<T: AsRef<str>>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ClientError> {
        self.subscribe_to(named(topics), None).await
    }

    /// Like [`subscribe`](Consumer::subscribe), with a listener for assignment changes.
    ///
    /// # Errors
    /// The same as for [`subscribe`](Consumer::subscribe).
    pub async fn subscribe_with<T: AsRef<str>>(
        &self,
        topics: impl IntoIterator<Item = T>,
        listener: impl ConsumerRebalanceListener,
    ) -> Result<(), ClientError> {
        self.subscribe_to(named(topics), Some(Box::new(listener)))
            .await
    }

    /// Subscribes to all current and future topics whose entire name matches `pattern` (RE2/J
    /// syntax).
    ///
    /// # Errors
    /// The same as for [`subscribe`](Consumer::subscribe). Also fails if the pattern is invalid.
    pub async fn subscribe_pattern(&self, pattern: &str) -> Result<(), ClientError> {
        let pattern = Subscribed::Pattern(pattern.to_owned());
        self.subscribe_to(pattern, None).await
    }

    /// Like [`subscribe_pattern`](Consumer::subscribe_pattern), with a listener for assignment
    /// changes.
    ///
    /// # Errors
    /// The same as for [`subscribe_pattern`](Consumer::subscribe_pattern).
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
        self.execute(move |actor, _, reply| drop(reply.send(actor.subscribe(subscribed, listener))))
            .await
    }

    /// Clears the subscription or assignment and leaves the group. With `enable.auto.commit`, the
    /// current positions are committed first.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if another task is polling.
    pub async fn unsubscribe(&self) -> Result<(), ClientError> {
        self.revoke_all().await?;
        let leave = |actor: &mut ConsumerActor, ctx: &mut Ctx, reply: Reply<()>| {
            actor.leave(move |_| drop(reply.send(Ok(()))), ctx);
        };
        self.execute(leave).await
    }

    /// Commits the current positions if `enable.auto.commit` is set, leaves the group and closes
    /// the consumer.
    ///
    /// Later calls return [`ClientError::Closed`]. So does a poll in progress on another task; the
    /// records from that task's previous poll may remain uncommitted.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is already closed.
    pub async fn close(&self) -> Result<(), ClientError> {
        match self.revoke_all().await {
            // `Invalid` means that another task is polling.
            Ok(()) | Err(ClientError::Invalid(_)) => {}
            Err(error) => return Err(error),
        }
        self.abandon().await
    }

    /// Like [`Consumer::close`], but does not commit the records of the last poll, and calls no
    /// listener.
    #[doc(hidden)]
    pub async fn abandon(&self) -> Result<(), ClientError> {
        self.execute(|actor, ctx, reply| actor.close(Some(reply), ctx))
            .await
    }

    /// Marks all returned records as processed and calls the listener's `revoked` callback.
    async fn revoke_all(&self) -> Result<(), ClientError> {
        let mut fetch_buffer = self.fetch_buffer()?;
        fetch_buffer.begin();
        fetch_buffer.receive();
        let given = self.execute(|actor, _, reply| {
            let partitions = if actor.is_member() {
                actor.assignment()
            } else {
                Vec::new()
            };
            drop(reply.send(Ok(partitions)));
        });
        let partitions = given.await?;
        if let Some(listener) = &mut fetch_buffer.listener
            && !partitions.is_empty()
        {
            listener.notify(Change::Revoked, self, &partitions).await;
        }
        fetch_buffer.rebalances.clear();
        Ok(())
    }

    /// Returns up to `max.poll.records` records, or an empty vector if none arrive within
    /// `timeout`. The records share the buffer of their fetch response, which stays in memory until
    /// all of them are dropped.
    ///
    /// The [`ConsumerRebalanceListener`] runs inside this method. A consumer that does not poll
    /// within `max.poll.interval.ms` loses its partitions. This method is cancel safe: dropping the
    /// future loses no records.
    ///
    /// # Errors
    /// Returns any non-retriable error that has occurred since the last poll. The consumer can be
    /// polled again afterwards.
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ClientError> {
        self.fill(self.0.poll_records_max, Some(timeout)).await
    }

    async fn fill(
        &self,
        records_max: usize,
        timeout: Option<Duration>,
    ) -> Result<Vec<ConsumerRecord>, ClientError> {
        let mut fetch_buffer = self.fetch_buffer()?;
        let _polling = self.begin_poll();
        fetch_buffer.begin();
        let mut records = Vec::new();
        let mut wait = None;
        let limits = PollLimits {
            records: records_max,
            bytes: self.0.poll_bytes_max,
        };
        loop {
            fetch_buffer.receive();
            self.rebalance(&mut fetch_buffer).await;
            if let Some(error) = fetch_buffer.take_error() {
                return Err(error);
            }
            fetch_buffer.take(limits, &mut records);
            if !records.is_empty() {
                return Ok(records);
            }
            if fetch_buffer.is_interrupted() {
                continue;
            }
            match wait {
                Some(number) if fetch_buffer.is_woken(number) => return Ok(records),
                Some(_) => {}
                None => {
                    let number = fetch_buffer.wait();
                    self.0.actor.do_send(Wake {
                        number,
                        after: timeout,
                    });
                    wait = Some(number);
                    if timeout == Some(Duration::ZERO) {
                        return if fetch_buffer.events.is_closed() {
                            Err(ClientError::Closed)
                        } else {
                            Ok(records)
                        };
                    }
                }
            }
            match fetch_buffer.events.recv().await {
                Some(event) => fetch_buffer.handle(event),
                None => return Err(ClientError::Closed),
            }
        }
    }

    fn fetch_buffer(&self) -> Result<MutexGuard<'_, FetchBuffer>, ClientError> {
        self.0.fetch_buffer.try_lock().map_err(|_| {
            let reason =
                "the consumer is already being polled, by another task or by a caller of this method";
            ClientError::Invalid(reason.to_owned())
        })
    }

    /// Marks the start of a poll, and rejoins the group if `max.poll.interval.ms` had expired.
    fn begin_poll(&self) -> poll_timer::Polling<'_> {
        if self.0.poll_timer.is_expired() {
            self.command(|actor, _| actor.resume_polling());
        }
        self.0.poll_timer.begin_poll()
    }

    /// Runs the listener for each pending rebalance. A rebalance stays queued until its callback
    /// completes, so a cancelled poll repeats it.
    async fn rebalance(&self, fetch_buffer: &mut FetchBuffer) {
        while let Some(rebalance) = fetch_buffer.rebalances.front() {
            if rebalance.change == Change::Revoked
                && self.0.commits
                && let Err(error) = self.commit().await
            {
                log::warn!(
                    "offset commit before revocation failed; records may be redelivered: {error}"
                );
            }
            if let Some(listener) = &mut fetch_buffer.listener {
                listener
                    .notify(rebalance.change, self, &rebalance.partitions)
                    .await;
            }
            if let Some(rebalance) = fetch_buffer.rebalances.pop_front() {
                rebalance.ended.iter().for_each(|progress| progress.end());
                if rebalance.change != Change::Assigned {
                    // Also discard the records that arrived while the listener was running.
                    fetch_buffer.receive();
                    fetch_buffer.end(&rebalance.partitions);
                }
                // The actor may have stopped in the meantime.
                let _ = rebalance.reply.send(());
            }
        }
    }

    /// Returns the group id and member identity, which a producer needs to commit offsets in a
    /// transaction.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if `group.id` is not set.
    pub async fn group_metadata(&self) -> Result<ConsumerGroupMetadata, ClientError> {
        self.execute(|actor, _, reply| drop(reply.send(actor.group_metadata())))
            .await
    }

    /// Sends a command to the actor.
    fn command(&self, command: impl FnOnce(&mut ConsumerActor, &mut Ctx) + Send + 'static) {
        self.0.actor.do_send(Command(Box::new(command)));
    }

    /// Sends a command to the actor and waits for its reply.
    async fn execute<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut ConsumerActor, &mut Ctx, Reply<T>) + Send + 'static,
    ) -> Result<T, ClientError> {
        let (reply, receiver) = oneshot::channel();
        self.command(move |actor, ctx| command(actor, ctx, reply));
        receiver.await.map_err(|_| ClientError::Closed)?
    }
}

fn named<T: AsRef<str>>(topics: impl IntoIterator<Item = T>) -> Subscribed {
    let mut topics: Vec<Arc<str>> = topics
        .into_iter()
        .map(|topic| Arc::from(topic.as_ref()))
        .collect();
    topics.sort_unstable();
    topics.dedup();
    Subscribed::Topics(topics)
}

impl Drop for Shared {
    fn drop(&mut self) {
        let close = |actor: &mut ConsumerActor, ctx: &mut Ctx| actor.close(None, ctx);
        self.actor.do_send(Command(Box::new(close)));
    }
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}
