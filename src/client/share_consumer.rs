//! The share consumer (KIP-932), created by [`Client::share_consumer`].
//!
//! The [`member`] and its [`session`]s run on the client thread. Polls decode the records on the
//! application's thread, and [`deliveries`] tracks them until they are acknowledged.
//!
//! Invariant: a record is accepted only after a poll has returned it, and then only by a later call.

mod deliveries;
mod member;
mod settings;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

pub use self::deliveries::{AcknowledgeType, ShareRecord};

use self::deliveries::Deliveries;
use self::member::{Command, Inbox};
use self::settings::ShareSettings;
use crate::cluster::Cluster;
use crate::consumer::poll_timer::PollTimer;
use crate::{Client, ClientError, Each};
use milena_wire::model::TopicPartition;

/// A member of a share group, equivalent to Kafka's `ShareConsumer`. The members of a group share
/// the records of its topics like the workers of a queue, regardless of the number of partitions.
///
/// A poll locks its records for the group's `share.record.lock.duration.ms`. By default the next
/// poll or commit accepts them all. With `share.acknowledgement.mode=explicit`, the application
/// calls [`acknowledge`](Self::acknowledge) for each. Records that are not accepted or rejected in
/// time are delivered again, so processing is at least once.
///
/// Clones refer to the same consumer and can be used from any thread and any runtime, but only one
/// task may poll at a time. Dropping the last clone closes the consumer in the background, without
/// sending pending acknowledgements.
///
/// ```no_run
/// use std::time::Duration;
///
/// use milena::client::{AcknowledgeType, AcknowledgementMode, Client};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let consumer = Client::new("localhost:9092")?
///     .share_consumer_builder()
///     .group_id("workers")
///     .acknowledgement_mode(AcknowledgementMode::Explicit)
///     .build()?;
/// consumer.subscribe(["jobs"]).await?;
/// for record in consumer.poll(Duration::from_secs(10)).await? {
///     println!("attempt {}: {:?}", record.delivery_count, record.value);
///     consumer.acknowledge(&record, AcknowledgeType::Accept)?;
/// }
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ShareConsumer(Arc<Handle>);

struct Handle {
    commands: mpsc::UnboundedSender<Command>,
    inbox: Arc<Mutex<Inbox>>,
    deliveries: Mutex<Deliveries>,
    /// Held for the duration of a poll.
    polling: tokio::sync::Mutex<()>,
    poll_timer: Arc<PollTimer>,
    is_explicit: bool,
    checks_crcs: bool,
}

impl Client {
    /// Creates a share consumer with its own connections. `settings` are Kafka share consumer
    /// properties, with the same defaults as in Java, and override those of the client.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if `group.id` is missing or a setting is invalid.
    pub fn share_consumer(&self, settings: &[(&str, &str)]) -> Result<ShareConsumer, ClientError> {
        let all = self.settings.configure(settings)?;
        let common = all.common()?;
        let settings = ShareSettings::new(&all, settings)?;
        let (commands, receiver) = mpsc::unbounded_channel();
        let handle = Handle {
            commands,
            inbox: Arc::default(),
            deliveries: Mutex::default(),
            polling: tokio::sync::Mutex::default(),
            poll_timer: Arc::new(PollTimer::new(Instant::now())),
            is_explicit: settings.is_explicit,
            checks_crcs: settings.fetch.checks_crcs,
        };
        let context = self.context.clone();
        let inbox = Arc::clone(&handle.inbox);
        let poll_timer = Arc::clone(&handle.poll_timer);
        self.context.thread.run(move || {
            let cluster = Cluster::new(context, common);
            milena_net::spawn(member::run(cluster, settings, inbox, poll_timer, receiver));
        });
        Ok(ShareConsumer(Arc::new(handle)))
    }
}

impl ShareConsumer {
    /// Replaces the subscription, and joins the group in the background. An empty list leaves it.
    ///
    /// A group starts at the end of a partition that it has not read before, unless the group's
    /// `share.auto.offset.reset` is set.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is closed.
    #[expect(
        clippy::unused_async,
        reason = "the same signature as `Consumer::subscribe`"
    )]
    pub async fn subscribe<T: AsRef<str>>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ClientError> {
        let mut topics: Vec<String> = topics.into_iter().map(|t| t.as_ref().to_owned()).collect();
        topics.sort_unstable();
        topics.dedup();
        self.send(Command::Subscribe(topics))
    }

    /// Sends the acknowledgements of the previous poll, and returns newly acquired records, or an
    /// empty vector if none arrive within `timeout`. If records were renewed, it returns those
    /// instead.
    ///
    /// A consumer that does not poll within `max.poll.interval.ms` leaves the group, and rejoins with
    /// its next poll.
    ///
    /// A failure of these acknowledgements is only logged; call [`commit`](Self::commit) first to
    /// learn their results. This method is cancel safe: dropping the future loses no records.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if, in explicit mode, a record of the previous poll has no
    /// acknowledgement. Also returns any non-retriable error that has occurred since the last poll.
    /// The consumer can be polled again afterwards.
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<ShareRecord>, ClientError> {
        let _polling = self.0.polling.try_lock().map_err(|_| {
            ClientError::Invalid("the consumer is already being polled by another task".to_owned())
        })?;
        let _in_poll = self.0.poll_timer.begin_poll();
        let missing = self.acknowledged().count_unacknowledged();
        if missing > 0 {
            return Err(ClientError::Invalid(format!(
                "{missing} records of the previous poll are not acknowledged; in explicit mode, acknowledge each record before polling again"
            )));
        }
        if self.deliveries().has_renewals() {
            let results = self.commit().await?;
            for (partition, error) in results
                .iter()
                .filter_map(|(p, r)| Some((p, r.as_ref().err()?)))
            {
                log::warn!("{partition}: lock renewal failed; records may be redelivered: {error}");
            }
            let renewed = self.deliveries().take_renewed();
            if !renewed.is_empty() {
                return Ok(renewed);
            }
        }
        let (reply, woken) = oneshot::channel();
        let acks = self.deliveries().take_acks();
        self.send(Command::Poll(acks, timeout, reply))?;
        woken.await.map_err(|_| ClientError::Closed)?;
        self.take_records()
    }

    fn take_records(&self) -> Result<Vec<ShareRecord>, ClientError> {
        if self.0.commands.is_closed() {
            return Err(ClientError::Closed);
        }
        let fetched = {
            let mut inbox = Inbox::lock(&self.0.inbox);
            // Records come first, so that a lasting error of one topic does not block the others.
            match inbox.fetched.pop_front() {
                Some(fetched) => fetched,
                None => return inbox.error.take().map_or(Ok(Vec::new()), Err),
            }
        };
        let mut records = Vec::new();
        for partition in fetched {
            let fault = self
                .deliveries()
                .receive(partition, self.0.checks_crcs, &mut records);
            if fault.is_some() {
                Inbox::lock(&self.0.inbox).error = fault;
            }
        }
        Ok(records)
    }

    /// Sets the result of a record of the latest poll. The next poll, commit or close sends it.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] in implicit mode, and if the record is not from the latest
    /// poll or a final result has already been sent for it.
    pub fn acknowledge(
        &self,
        record: &ShareRecord,
        acknowledgement: AcknowledgeType,
    ) -> Result<(), ClientError> {
        if !self.0.is_explicit {
            let reason = "acknowledge requires share.acknowledgement.mode=explicit";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        self.deliveries().acknowledge(record, acknowledgement)
    }

    /// Sends the pending acknowledgements and returns the result for each of their partitions. In
    /// implicit mode, this accepts all records of the latest poll.
    ///
    /// After `Ok`, the partition's accepted and rejected records are never delivered again. After an
    /// error they may be, for example because their lock has expired or the leader has changed.
    ///
    /// # Errors
    /// Returns [`ClientError::Closed`] if the consumer is closed.
    pub async fn commit(&self) -> Result<Each<TopicPartition, ()>, ClientError> {
        drop(self.acknowledged());
        self.send_acks().await
    }

    async fn send_acks(&self) -> Result<Each<TopicPartition, ()>, ClientError> {
        let (reply, results) = oneshot::channel();
        let acks = self.deliveries().take_acks();
        self.send(Command::Commit(acks, reply))?;
        let results = results.await.map_err(|_| ClientError::Closed)?;
        for (partition, _) in results.iter().filter(|(_, result)| result.is_err()) {
            self.deliveries().drop_renewed(partition);
        }
        Ok(results)
    }

    /// Returns how long the group locks a record, once a poll has returned records.
    pub fn acquisition_lock_timeout(&self) -> Option<Duration> {
        Inbox::lock(&self.0.inbox).lock_timeout
    }

    /// Returns the reason why the consumer cannot join its group or fetch, if its latest attempt has
    /// failed. [`poll`](Self::poll) does not return such an error while the consumer retries.
    pub fn retried_error(&self) -> Option<ClientError> {
        let inbox = Inbox::lock(&self.0.inbox);
        inbox.retried_errors.values().next().cloned()
    }

    /// Sends the explicit acknowledgements that are pending, releases all other records and leaves
    /// the group. As in Java, it does not accept the latest poll's records in implicit mode; call
    /// [`commit`](Self::commit) first for that.
    ///
    /// # Errors
    /// Returns the first error of the acknowledgements; the consumer is closed nevertheless. Returns
    /// [`ClientError::Closed`] if it was closed before.
    pub async fn close(&self) -> Result<(), ClientError> {
        let results = self.send_acks().await?;
        let (reply, closed) = oneshot::channel();
        self.send(Command::Close(reply))?;
        closed.await.map_err(|_| ClientError::Closed)?;
        results.into_iter().try_for_each(|(_, result)| result)
    }

    fn deliveries(&self) -> MutexGuard<'_, Deliveries> {
        self.0
            .deliveries
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the deliveries, after accepting them all in implicit mode.
    fn acknowledged(&self) -> MutexGuard<'_, Deliveries> {
        let mut deliveries = self.deliveries();
        if !self.0.is_explicit {
            deliveries.accept_all();
        }
        deliveries
    }

    fn send(&self, command: Command) -> Result<(), ClientError> {
        self.0
            .commands
            .send(command)
            .map_err(|_| ClientError::Closed)
    }
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareConsumer").finish_non_exhaustive()
    }
}
