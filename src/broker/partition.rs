//! One partition, without a connection: batches are handed to it and read from it as they are
//! stored.
//!
//! Made by the broker's handle. What comes in is judged by the rules by which `api/produce` judges,
//! and what goes out is planned by the partition as for a fetch; no request is encoded or decoded.
//! Invariant: an appended batch is answered only when it is stored as safely as with acks=all.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::{Actor, Handler};
use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};

use super::{AppendError, Fetched, ProducerRecord, ReadError, RecordStream};
use milena_actors::partition::PartitionActor;
use milena_actors::partition::delayed_fetch::{DelayedFetch, FetchWaker};
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::messages::PartitionRequest;
use milena_actors::partition::messages::{Append, GetView, PartitionKey, Read, PlannedRead};
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::{Slot, gather};
use milena_api::data_path::{DataLimits, produce_rules};
use milena_metadata::{Image, TopicImage, TopicSettings};
use milena_net::Shutdown;
use milena_replication::Acks;
use milena_storage::{ReadPlan, StorageError};
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{BrokerId, Moment, Offset, Timestamp, TopicId, TopicPartition};
use milena_wire::record::{Scratch, ValidBatch, validate_produce_within};

/// What the partitions of a broker are asked with; shared by their handles.
pub(super) struct PartitionContext {
    pub(super) image: Arc<ArcSwap<Image>>,
    pub(super) broker: BrokerId,
    pub(super) router: PartitionRouter,
    pub(super) clock: Clock,
    pub(super) limits: DataLimits,
    pub(super) settings: SettingsSource,
    pub(super) shutdown: Shutdown,
}

impl PartitionContext {
    /// Asks a partition at once; the answer is `None` when nobody was there to give one.
    pub(super) fn ask<M, T>(
        &self,
        key: PartitionKey,
        question: impl FnOnce(Slot<T>) -> M,
    ) -> impl Future<Output = Option<T>>
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        let (mut slots, gathered) = gather(1);
        let question = slots.pop().map(|slot| (key, question(slot)));
        self.router.send(question.into_iter().collect());
        async { gathered.all().await.pop().flatten() }
    }
}

impl std::fmt::Debug for PartitionContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartitionContext").finish_non_exhaustive()
    }
}

/// The settings of a topic as of a version of the metadata.
type Resolved = (u64, TopicId, Arc<TopicSettings>);

/// One partition of one topic. Clones are the same partition; it may be used on any thread and any
/// tokio runtime, by many at once.
#[derive(Debug, Clone)]
pub struct PartitionHandle {
    context: Arc<PartitionContext>,
    topic: Arc<str>,
    partition: i32,
    resolved: Arc<Mutex<Option<Resolved>>>,
}

impl PartitionHandle {
    pub(super) fn new(
        context: Arc<PartitionContext>,
        topic: &str,
        partition: i32,
    ) -> PartitionHandle {
        PartitionHandle {
            context,
            topic: topic.into(),
            partition,
            resolved: Arc::default(),
        }
    }

    /// Appends a record of this key and value, stamped with the time of now; gives its offset.
    /// [`PartitionHandle::send`] takes headers and a timestamp as well.
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn append_record(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Offset, AppendError> {
        self.send(ProducerRecord::new(value).key(key)).await
    }

    /// Appends one batch in Kafka's format, for example of a
    /// [`BatchBuilder`](milena_wire::record::BatchBuilder); gives the offset of its first record. Batches
    /// that are appended one after the other, without waiting in between, keep their order from the
    /// first poll of each call on.
    ///
    /// # Errors
    /// When it is not stored, or nobody knows.
    pub async fn append(&self, batch: Bytes) -> Result<Offset, AppendError> {
        let (key, batch) = self.judge(batch)?;
        let deadline = self.deadline();
        let answered = self.context.ask(key, |slot| Append {
            batch,
            transaction: None,
            acks: Acks::All,
            current_epoch: None,
            deadline,
            slot,
        });
        match answered.await {
            Some(Ok(stored)) => Ok(stored.base_offset),
            Some(Err(error)) => Err(AppendError::of_write(error, &self.topic, self.partition)),
            None if self.context.shutdown.is_begun() => Err(AppendError::Stopped),
            None => Err(AppendError::Undecided),
        }
    }

    /// Reads whole batches from `offset` on, at most `bytes_max` bytes but at least one batch, if
    /// there is any.
    ///
    /// # Errors
    /// When the offset is not there, or the log cannot be read.
    pub async fn read(&self, offset: Offset, bytes_max: usize) -> Result<Fetched, ReadError> {
        let answer = self.plan(self.find()?, offset, bytes_max, None).await?;
        self.carry_out(offset, answer).await
    }

    /// As [`PartitionHandle::read`]; when there is nothing yet, waits for it up to `timeout`. Needs
    /// a tokio runtime with timers.
    ///
    /// # Errors
    /// As [`PartitionHandle::read`].
    pub async fn read_or_wait(
        &self,
        offset: Offset,
        bytes_max: usize,
        timeout: Duration,
    ) -> Result<Fetched, ReadError> {
        let there = self.read_once_there(self.find()?, offset, bytes_max);
        match tokio::time::timeout(timeout, there).await {
            Ok(read) => read,
            Err(_) => self.read(offset, bytes_max).await,
        }
    }

    /// The records from `offset` on, one after the other, and the new ones as they come. From the
    /// beginning on with [`Offset::ZERO`], from now on with the end of [`PartitionHandle::offsets`].
    pub fn stream(&self, offset: Offset) -> RecordStream {
        RecordStream::new(self.clone(), offset)
    }

    /// Reads from this partition of this very topic, as soon as there is something to read.
    pub(super) async fn read_once_there(
        &self,
        key: PartitionKey,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Fetched, ReadError> {
        loop {
            let waiter = DelayedFetch::new(1);
            // The partition answers and takes the waiter in one turn, so nothing falls between the
            // two.
            let answer = self.plan(key, offset, bytes_max, Some(waiter.waker()));
            let answer = answer.await?;
            if !answer.plan.is_empty() {
                return self.carry_out(offset, answer).await;
            }
            // It has parts of the broker, which must not wait for a reader to stop.
            drop(answer);
            tokio::select! {
                biased;
                () = waiter.woken() => {}
                () = self.context.shutdown.begun() => return Err(ReadError::Stopped),
            }
        }
    }

    /// The first offset that can be read, and the one behind the last.
    ///
    /// # Errors
    /// When the partition is not here.
    pub async fn offsets(&self) -> Result<Range<Offset>, ReadError> {
        let key = self.find()?;
        let asked = self.context.ask(key, |slot| GetView {
            current_epoch: None,
            any_replica: false,
            slot,
        });
        match asked.await {
            Some(Ok(view)) => Ok(view.log.log_start_offset()..view.high_watermark),
            Some(Err(_)) => Err(self.not_here()),
            None => Err(self.no_answer()),
        }
    }

    fn deadline(&self) -> Moment {
        self.context.clock.now() + self.context.limits.query_timeout
    }

    /// The time of now, as records are stamped.
    pub(super) fn now(&self) -> Timestamp {
        self.context.clock.wall()
    }

    /// The partition, if this broker leads it.
    pub(super) fn find(&self) -> Result<PartitionKey, ReadError> {
        let image = self.context.image.load();
        let topic = image.topic(&self.topic);
        let found = topic.and_then(|topic| self.led(topic));
        found.ok_or_else(|| self.no_answer())
    }

    fn led(&self, topic: &TopicImage) -> Option<PartitionKey> {
        let partition = topic.partition(self.partition)?;
        (partition.leader == self.context.broker).then_some((topic.id, self.partition))
    }

    pub(super) fn append_not_here(&self) -> AppendError {
        AppendError::NotHere(Arc::clone(&self.topic), self.partition)
    }

    fn not_here(&self) -> ReadError {
        ReadError::NotHere(Arc::clone(&self.topic), self.partition)
    }

    /// Why nobody answers.
    fn no_answer(&self) -> ReadError {
        match self.context.shutdown.is_begun() {
            true => ReadError::Stopped,
            false => self.not_here(),
        }
    }

    /// The partition, if it may be appended to here, and the settings of its topic.
    fn target(&self) -> Result<(PartitionKey, Arc<TopicSettings>), AppendError> {
        if self.context.shutdown.is_begun() {
            return Err(AppendError::Stopped);
        }
        let image = self.context.image.load();
        let topic = image.topic(&self.topic);
        let found = topic.and_then(|topic| Some((topic, self.led(topic)?)));
        let Some((topic, key)) = found else {
            return Err(self.append_not_here());
        };
        if topic.is_internal() {
            let why = "the broker writes this topic itself".to_owned();
            return Err(AppendError::Refused(why));
        }
        Ok((key, self.settings(&image, topic)))
    }

    /// The largest batch that the topic takes (`max.message.bytes`).
    pub(super) fn batch_bytes_max(&self) -> Result<usize, AppendError> {
        let (_, settings) = self.target()?;
        Ok(usize::try_from(settings.max_message_bytes).unwrap_or(0))
    }

    /// Judges a batch by the topic's rules.
    fn judge(&self, batch: Bytes) -> Result<(PartitionKey, ValidBatch), AppendError> {
        let (key, settings) = self.target()?;
        let rules = produce_rules(
            &settings,
            self.context.limits.decompressed_bytes_max,
            true,
            self.context.clock.wall(),
        );
        let limit = settings.record_bytes_max();
        let batch = validate_produce_within(batch, &rules, limit, &mut Scratch::new())?;
        if batch.header.is_transactional() {
            let why =
                "transactions go through a client, not through a partition's handle".to_owned();
            return Err(AppendError::Refused(why));
        }
        Ok((key, batch))
    }

    /// The topic's settings, resolved once per change of the metadata.
    fn settings(&self, image: &Image, topic: &TopicImage) -> Arc<TopicSettings> {
        let mut resolved = self.resolved.lock().unwrap_or_else(PoisonError::into_inner);
        match &*resolved {
            Some((version, id, settings)) if *version == image.version && *id == topic.id => {
                Arc::clone(settings)
            }
            _ => {
                let settings = Arc::new((self.context.settings)(image, &topic.name));
                *resolved = Some((image.version, topic.id, Arc::clone(&settings)));
                settings
            }
        }
    }

    async fn plan(
        &self,
        key: PartitionKey,
        offset: Offset,
        bytes_max: usize,
        waker: Option<FetchWaker>,
    ) -> Result<PlannedRead, ReadError> {
        let asked = self.context.ask(key, |slot| Read {
            offset,
            bytes_max,
            whole_first_batch: true,
            committed_only: false,
            any_replica: false,
            nearer: Vec::new(),
            replica: None,
            replica_log_start: Offset::NONE,
            watch: None,
            current_epoch: None,
            last_fetched_epoch: None,
            waker,
            slot,
        });
        match asked.await {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(failure)) => Err(ReadError::of_read(failure, &self.topic, self.partition)),
            None => Err(self.no_answer()),
        }
    }

    async fn carry_out(&self, asked: Offset, answer: PlannedRead) -> Result<Fetched, ReadError> {
        let PlannedRead { plan, threads, .. } = answer;
        let next_offset = match plan.is_empty() {
            true => asked,
            false => plan.next_offset(),
        };
        let bytes = match plan.is_in_memory() {
            true => read_now(&plan)?,
            false => {
                let reading = threads.run(move || read_now(&plan)).await;
                reading.map_err(|_| self.no_answer())??
            }
        };
        let given = bytes.len() as u64;
        answer.counters.add(TopicCount::BytesOut, given);
        Ok(Fetched {
            bytes,
            next_offset,
            high_watermark: answer.high_watermark,
            log_start_offset: answer.log_start_offset,
            partition: TopicPartition::new(Arc::clone(&self.topic), self.partition),
            asked,
            decompressed_bytes_max: self.context.limits.decompressed_bytes_max,
        })
    }
}

/// Shared where the log lies in memory, read where it lies on a disk.
fn read_now(plan: &ReadPlan) -> Result<Bytes, StorageError> {
    if let Some(bytes) = plan.share() {
        return Ok(bytes);
    }
    let mut bytes = BytesMut::new();
    plan.read(&mut bytes)?;
    Ok(bytes.freeze())
}
