//! The producer, created by [`Client::producer`].
//!
//! The [`accumulator`] batches records on the caller's thread. [`sender`] decides which batches go
//! to which broker, [`queue`] keeps each partition's order and sequence numbers, and [`verdict`]
//! classifies responses. The [`actor`] performs the I/O for these state machines.
//!
//! With idempotence, an acknowledged record is stored exactly once, and records from one thread to
//! one partition keep their order.

mod accumulator;
mod actor;
mod batch;
mod delivery;
mod outcome;
mod partitioner;
mod queue;
mod responses;
mod sender;
pub(crate) mod settings;
mod topic;
mod transactional_api;
mod transactions;
mod verdict;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actix::prelude::*;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use self::delivery::Delivery;
pub use self::outcome::RecordMetadata;
pub use self::partitioner::{KeyHash, Partitioner};
pub use self::transactions::PreparedTxnState;

use self::accumulator::Accumulator;
use self::actor::{Command, ProducerActor};
use self::batch::{Callback, Fields};
use self::partitioner::Partitioning;
use self::settings::ProducerSettings;
use self::transactions::Transactions;
use super::cluster::Cluster;
use super::{Client, ClientContext, ClientError};
use milena_wire::model::Timestamp;
use milena_wire::record::ProducerRecord;

/// A client that writes records, equivalent to Kafka's `Producer`. Clones refer to the same
/// producer and can be used from any thread and any runtime.
///
/// ```
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// use milena::client::ProducerRecord;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// // Or `Client::new("localhost:9092")?.producer(…)`.
/// let producer = broker.client(&[])?.producer(&[("linger.ms", "1")])?;
/// let letter = producer.send("letters", ProducerRecord::new("dear").key("prague"));
/// let stored = letter.await?;
/// println!("{}-{} at {}", stored.topic, stored.partition, stored.offset);
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// Dropping the last clone without calling [`close`](Producer::close) does not wait: buffered
/// records are delivered in the background.
#[derive(Clone)]
pub struct Producer(Arc<Shared>);

struct Shared {
    accumulator: Arc<Accumulator>,
    /// Set if the producer has a `transactional.id`.
    transactions: Option<Arc<Transactions>>,
    actor: Addr<ProducerActor>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.actor.do_send(Command::Dropped);
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

/// The destination of a record: a topic (`"letters"`), or a topic and an explicit partition
/// (`("letters", 3)`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination<'a> {
    topic: &'a str,
    partition: Option<i32>,
    batch_size: Option<usize>,
}

impl Destination<'_> {
    /// Replaces `batch.size` for a batch that this record begins.
    #[doc(hidden)]
    pub fn with_batch_size(self, bytes: usize) -> Self {
        Destination {
            batch_size: Some(bytes),
            ..self
        }
    }
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Destination<'a> {
    fn from(topic: &'a T) -> Destination<'a> {
        Destination {
            topic: topic.as_ref(),
            partition: None,
            batch_size: None,
        }
    }
}

impl<'a, T: AsRef<str> + ?Sized> From<(&'a T, i32)> for Destination<'a> {
    fn from((topic, partition): (&'a T, i32)) -> Destination<'a> {
        Destination {
            topic: topic.as_ref(),
            partition: Some(partition),
            batch_size: None,
        }
    }
}

impl Client {
    /// Creates a producer with its own connections. `settings` are Kafka producer properties and
    /// override those of the client.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid.
    pub fn producer(&self, settings: &[(&str, &str)]) -> Result<Producer, ClientError> {
        self.start_producer(settings, None)
    }

    /// Like [`Client::producer`], with a custom partitioner.
    ///
    /// # Errors
    /// The same as for [`Client::producer`].
    pub fn producer_with(
        &self,
        settings: &[(&str, &str)],
        partitioner: impl Partitioner,
    ) -> Result<Producer, ClientError> {
        let own = Partitioning::Custom(Arc::new(partitioner));
        self.start_producer(settings, Some(own))
    }

    fn start_producer(
        &self,
        settings: &[(&str, &str)],
        partitioning: Option<Partitioning>,
    ) -> Result<Producer, ClientError> {
        let settings = self.settings.configure(settings)?;
        let mut common = settings.common()?;
        let own = ProducerSettings::new(&settings, &common)?;
        common.requests_in_flight_max = own.in_flight_max;
        common.request_bytes_max = request_bytes_max(&own);
        let partitioning = partitioning.unwrap_or_else(|| Partitioning::new(&own));
        let [a, b, c, d, e, f, g, h, ..] = (self.context.random)();
        let random = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let transactions = Transactions::new(&own).map(Arc::new);
        let accumulator = Arc::new(Accumulator::new(own, partitioning, random));
        if transactions.is_some() {
            let first = ClientError::Invalid("call init_transactions first".to_owned());
            accumulator.refuse(Some(first));
        }
        let actor = start(&self.context, {
            let accumulator = Arc::clone(&accumulator);
            let transactions = transactions.clone();
            move |context| {
                ProducerActor::new(accumulator, transactions, Cluster::new(context, common))
            }
        });
        Ok(Producer(Arc::new(Shared {
            accumulator,
            transactions,
            actor,
        })))
    }
}

fn start(
    context: &ClientContext,
    begin: impl FnOnce(ClientContext) -> ProducerActor + Send + 'static,
) -> Addr<ProducerActor> {
    let actor_context = context.clone();
    let begin = move |_: &mut Context<ProducerActor>| begin(actor_context);
    context.thread.start_actor(begin)
}

/// Returns a connection's queue limit: room for all in-flight Produce requests and the other
/// requests between them.
fn request_bytes_max(settings: &ProducerSettings) -> usize {
    let largest = settings.max_request_size.max(settings.batch_size);
    (settings.in_flight_max + 2).saturating_mul(largest + (64 << 10))
}

impl Producer {
    /// Returns `max.request.size`.
    #[doc(hidden)]
    pub fn max_request_size(&self) -> usize {
        self.0.accumulator.settings.max_request_size
    }

    /// Returns for how long a broker will still ignore requests because of a quota.
    #[doc(hidden)]
    pub fn throttle_time(&self) -> Duration {
        let until = *lock(&self.0.accumulator.throttled_until);
        until.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now())
        })
    }

    /// Sends a record and returns a future for its offset. A string or bytes can be passed as a
    /// record with only a value. The topic may be auto-created.
    ///
    /// This method never blocks: the record is copied into a batch, which is sent according to
    /// `linger.ms` and `batch.size`. While `buffer.memory` is full, the record waits in the
    /// returned future for up to `max.block.ms`.
    pub fn send<'a>(
        &self,
        to: impl Into<Destination<'a>>,
        record: impl Into<ProducerRecord<'a>>,
    ) -> Delivery {
        self.take(to.into(), &record.into(), None)
    }

    /// Sends a record and passes its outcome to `callback`. The callback runs on the client thread
    /// and should not block.
    ///
    /// While `buffer.memory` is full the record fails immediately. Use [`ready`](Producer::ready)
    /// to wait for buffer space.
    pub fn send_with<'a>(
        &self,
        to: impl Into<Destination<'a>>,
        record: impl Into<ProducerRecord<'a>>,
        callback: impl FnOnce(Result<RecordMetadata, ClientError>) + Send + 'static,
    ) {
        let callback: Callback = Box::new(callback);
        drop(self.take(to.into(), &record.into(), Some(callback)));
    }

    fn take(
        &self,
        to: Destination<'_>,
        record: &ProducerRecord<'_>,
        callback: Option<Callback>,
    ) -> Delivery {
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(|(key, value)| (key.as_bytes(), value.as_bytes()))
            .collect();
        let fields = Fields {
            timestamp: record.timestamp.unwrap_or_else(now),
            key: record.key.as_bytes(),
            value: record.value.as_bytes(),
            headers: &headers,
            batch_size: to.batch_size,
        };
        let accumulator = &self.0.accumulator;
        let to = (to.topic, to.partition);
        let (delivery, has_event) = accumulator.send(to, &fields, callback);
        if has_event && accumulator.call() {
            self.0.actor.do_send(Command::Wake);
        }
        delivery
    }

    /// Waits up to `max.block.ms` for buffer space, and returns immediately if there is some. This
    /// provides backpressure for applications that do not await each [`Delivery`].
    ///
    /// # Errors
    /// Fails if the wait times out or the producer is closed.
    pub async fn ready(&self) -> Result<(), ClientError> {
        if self.0.accumulator.has_memory(0) {
            return Ok(());
        }
        self.execute(Command::AwaitMemory).await?
    }

    /// Sends all buffered records immediately and waits for their outcomes.
    ///
    /// # Errors
    /// Returns the first failure of any record since the previous flush, even if its [`Delivery`]
    /// has already reported it. `Ok` means that all records were stored.
    pub async fn flush(&self) -> Result<(), ClientError> {
        self.execute(Command::Flush).await?;
        match self.0.accumulator.take_failure() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Rejects further records from all clones, then waits like [`flush`](Producer::flush).
    ///
    /// # Errors
    /// The same as for [`flush`](Producer::flush).
    pub async fn close(self) -> Result<(), ClientError> {
        self.0.accumulator.refuse(Some(ClientError::Closed));
        self.flush().await
    }

    async fn execute<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, ClientError> {
        let (sender, receiver) = oneshot::channel();
        self.0.actor.do_send(command(sender));
        receiver.await.map_err(|_| ClientError::Closed)
    }
}

/// Returns the default timestamp for a record.
#[expect(
    clippy::disallowed_methods,
    reason = "record timestamps are wall-clock time, as in Kafka's clients"
)]
fn now() -> Timestamp {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let milliseconds = now.map_or(0, |now| now.as_millis());
    Timestamp(i64::try_from(milliseconds).unwrap_or(i64::MAX))
}

/// Locks a mutex, ignoring poisoning: no critical section leaves its data partially updated.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
