//! The producer: records go into batches on the sender's thread, batches to the leaders of their partitions.
//!
//! Made by [`Client::producer`]. Machines decide: [`accumulator`] has the batches that are open, [`queue`]
//! the order and the sequences of a partition, [`sender`] which batches go to which broker, [`verdict`] what
//! follows from an answer. [`actor`] is the shell around them. Invariant: a record whose outcome is given as
//! stored is stored once, and those of one thread for one partition are in their order.

mod accumulator;
mod actor;
mod answers;
mod batch;
mod delivery;
mod metadata;
mod parked;
mod partitioner;
mod queue;
mod sender;
mod settings;
mod topic;
mod transactions;
mod verdict;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use actix::prelude::*;
use tokio::sync::oneshot;

pub use self::delivery::{Delivery, RecordMetadata};
pub use self::partitioner::Partitioner;
pub use self::transactions::PreparedTxnState;

use self::accumulator::Accumulator;
use self::actor::{Order, ProducerActor};
use self::batch::{Callback, Fields};
use self::partitioner::Partitioning;
use self::settings::ProducerSettings;
use self::transactions::Transactions;
use super::cluster::Cluster;
use super::{Client, ClientError, Place};
use milena_wire::model::Timestamp;
use milena_wire::record::ProducerRecord;

/// Kafka's producer. Clones are the same; they may be used on any thread and any runtime.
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
/// Who drops the last clone without [`close`](Producer::close) waits for nothing; what was sent goes on.
#[derive(Clone)]
pub struct Producer(Arc<Shared>);

struct Shared {
    accumulator: Arc<Accumulator>,
    /// If it has a `transactional.id`.
    transactions: Option<Arc<Transactions>>,
    actor: Addr<ProducerActor>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.actor.do_send(Order::Leave);
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}

/// Where a record goes: `"letters"`, or `("letters", 3)` for a partition of one's own choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination<'a> {
    topic: &'a str,
    partition: Option<i32>,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Destination<'a> {
    fn from(topic: &'a T) -> Destination<'a> {
        let (topic, partition) = (topic.as_ref(), None);
        Destination { topic, partition }
    }
}

impl<'a, T: AsRef<str> + ?Sized> From<(&'a T, i32)> for Destination<'a> {
    fn from((topic, partition): (&'a T, i32)) -> Destination<'a> {
        let (topic, partition) = (topic.as_ref(), Some(partition));
        Destination { topic, partition }
    }
}

impl Client {
    /// A producer with connections of its own. The settings are keys of Kafka's producers, on top of those
    /// of the client.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for a setting that cannot be.
    pub fn producer(&self, settings: &[(&str, &str)]) -> Result<Producer, ClientError> {
        self.start_producer(settings, None)
    }

    /// The same with a partitioner of one's own.
    ///
    /// # Errors
    /// As [`Client::producer`].
    pub fn producer_with(
        &self,
        settings: &[(&str, &str)],
        partitioner: impl Partitioner,
    ) -> Result<Producer, ClientError> {
        let own = Partitioning::Own(Arc::new(partitioner));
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
        let [a, b, c, d, e, f, g, h, ..] = (self.place.random)();
        let random = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let transactions = Transactions::new(&own).map(Arc::new);
        let accumulator = Arc::new(Accumulator::new(own, partitioning, random));
        if transactions.is_some() {
            let first = ClientError::Invalid("init_transactions first".to_owned());
            accumulator.refuse(Some(first));
        }
        let actor = start(&self.place, {
            let (accumulator, transactions) = (Arc::clone(&accumulator), transactions.clone());
            move |place| ProducerActor::new(accumulator, transactions, Cluster::new(place, common))
        });
        Ok(Producer(Arc::new(Shared {
            accumulator,
            transactions,
            actor,
        })))
    }
}

fn start(
    place: &Place,
    begin: impl FnOnce(Place) -> ProducerActor + Send + 'static,
) -> Addr<ProducerActor> {
    let there = place.clone();
    let begin = move |_: &mut Context<ProducerActor>| begin(there);
    ProducerActor::start_in_arbiter(place.thread.arbiter(), begin)
}

/// All requests that may be in flight fit, and what is asked between them.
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

    /// Sends a record; gives a future of where it is stored. A text or bytes alone are a record with this
    /// value. The topic may be one that the cluster makes on first use.
    ///
    /// Nothing waits here: the record is copied into a batch and sent with others (`linger.ms`,
    /// `batch.size`). While `buffer.memory` is full it waits in the future, for `max.block.ms` at the most.
    pub fn send<'a>(
        &self,
        to: impl Into<Destination<'a>>,
        record: impl Into<ProducerRecord<'a>>,
    ) -> Delivery {
        self.take(to.into(), &record.into(), None)
    }

    /// Sends a record and calls back with its outcome, on the producer's thread, which waits for that. While
    /// `buffer.memory` is full the record is refused at once; [`ready`](Producer::ready) waits for room.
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
        let headers = record.headers.iter();
        let headers = headers.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
        let headers: Vec<_> = headers.collect();
        let fields = Fields {
            timestamp: record.timestamp.unwrap_or_else(now),
            key: record.key.as_bytes(),
            value: record.value.as_bytes(),
            headers: &headers,
        };
        let accumulator = &self.0.accumulator;
        let to = (to.topic, to.partition);
        let (delivery, has_news) = accumulator.send(to, &fields, callback);
        if has_news && accumulator.call() {
            self.0.actor.do_send(Order::Look);
        }
        delivery
    }

    /// Waits until there is room for more records, for `max.block.ms` at the most. For programs that send
    /// and keep no [`Delivery`]; costs nothing while there is room.
    ///
    /// # Errors
    /// When there is none in time, or the producer is closed.
    pub async fn ready(&self) -> Result<(), ClientError> {
        if self.0.accumulator.has_room(0) {
            return Ok(());
        }
        self.ask(Order::AwaitRoom).await?
    }

    /// Sends everything at once and waits until each record has its outcome.
    ///
    /// # Errors
    /// The first failure of any record since this was called last, also one that was told already. Without
    /// an error everything is stored.
    pub async fn flush(&self) -> Result<(), ClientError> {
        self.ask(Order::Flush).await?;
        match self.0.accumulator.take_failure() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Takes no more records, from any clone, and waits as [`flush`](Producer::flush) does.
    ///
    /// # Errors
    /// As [`flush`](Producer::flush).
    pub async fn close(self) -> Result<(), ClientError> {
        self.0.accumulator.refuse(Some(ClientError::Closed));
        self.flush().await
    }

    async fn ask<T>(
        &self,
        order: impl FnOnce(oneshot::Sender<T>) -> Order,
    ) -> Result<T, ClientError> {
        let (tell, told) = oneshot::channel();
        self.0.actor.do_send(order(tell));
        told.await.map_err(|_| ClientError::Closed)
    }
}

/// The time that records get which have none.
#[expect(
    clippy::disallowed_methods,
    reason = "the wall's time, as Kafka's clients have it"
)]
fn now() -> Timestamp {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let milliseconds = now.map_or(0, |now| now.as_millis());
    Timestamp(i64::try_from(milliseconds).unwrap_or(i64::MAX))
}

/// What a panic of somebody else left behind is as good as before: nothing is changed in halves.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
