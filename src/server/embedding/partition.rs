//! Appends to and reads from one partition without a connection.
//!
//! Batches are validated by the same rules as in `api/data/produce`, and reads are planned by the
//! partition as for a Fetch, but no request is encoded or decoded. Invariant: an append succeeds
//! only when the batch is as durable as with `acks=all`.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::{Actor, Handler};
use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};

use super::{AppendError, Fetched, ProducerRecord, ReadError};
use milena_actors::partition::PartitionActor;
use milena_actors::partition::cold_read::LoadError;
use milena_actors::partition::delayed_fetch::{DelayedFetch, FetchWaker};
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::messages::PartitionRequest;
use milena_actors::partition::messages::{Append, GetView, PartitionKey, PlannedRead, Read};
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::{Slot, gather};
use milena_actors::runtime::majority_time::MajorityTime;
use milena_api::data_path::{DataLimits, produce_rules};
use milena_metadata::internal_topics::is_owned_by_registry;
use milena_metadata::{Image, TopicImage, TopicSettings};
use milena_net::Shutdown;
use milena_replication::Acks;
use milena_storage::{ReadPlan, StorageError};
use milena_telemetry::topic_metrics::TopicCount;
use milena_tier::TierError;
use milena_tier::reader::TieredRecords;
use milena_wire::model::{BrokerId, Moment, Offset, Timestamp, TopicId, TopicPartition};
use milena_wire::record::{Scratch, ValidBatch, validate_produce_within};

/// The state shared by all partition handles of one broker.
pub(crate) struct PartitionContext {
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) broker: BrokerId,
    pub(crate) router: PartitionRouter,
    pub(crate) clock: Clock,
    pub(crate) majority_time: MajorityTime,
    pub(crate) limits: DataLimits,
    pub(crate) settings: SettingsSource,
    pub(crate) shutdown: Shutdown,
}

impl PartitionContext {
    /// Sends a message to a partition immediately. The future yields `None` if the partition is
    /// gone.
    pub(super) fn ask<M, T>(
        &self,
        key: PartitionKey,
        make_request: impl FnOnce(Slot<T>) -> M,
    ) -> impl Future<Output = Option<T>>
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        let (mut slots, gathered) = gather(1);
        let request = slots.pop().map(|slot| (key, make_request(slot)));
        self.router.send(request.into_iter().collect());
        async { gathered.all().await.pop().flatten() }
    }
}

impl std::fmt::Debug for PartitionContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartitionContext").finish_non_exhaustive()
    }
}

/// A topic's settings, with the metadata version and topic id that they were resolved for.
type Resolved = (u64, TopicId, Arc<TopicSettings>);

/// A handle to one partition. It can be cloned and used concurrently from any thread and any tokio
/// runtime.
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

    /// Appends a record with this key and value and the current time, and returns its offset.
    /// [`PartitionHandle::send`] also accepts headers and a timestamp.
    ///
    /// # Errors
    /// The same as for [`PartitionHandle::append`].
    pub async fn append_record(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<Offset, AppendError> {
        self.send(ProducerRecord::new(value).key(key)).await
    }

    /// Appends one batch in Kafka's format, for example from a
    /// [`BatchBuilder`](milena_wire::record::BatchBuilder), and returns the offset of its first
    /// record. Concurrent appends are stored in the order in which their futures are first polled.
    ///
    /// # Errors
    /// Fails if the batch was not stored, or if the outcome is unknown.
    pub async fn append(&self, batch: Bytes) -> Result<Offset, AppendError> {
        let (key, batch) = self.validate(batch)?;
        let deadline = self.deadline();
        let reply = self.context.ask(key, |slot| Append {
            batch,
            transaction: None,
            acks: Acks::All,
            current_epoch: None,
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline,
            slot,
        });
        match reply.await {
            Some(Ok(stored)) => Ok(stored.base_offset),
            Some(Err(error)) => Err(AppendError::of_write(error, &self.topic, self.partition)),
            None if self.context.shutdown.is_begun() => Err(AppendError::Stopped),
            None => Err(AppendError::Undecided),
        }
    }

    /// Reads whole batches from `offset` on, up to `bytes_max` bytes. The first batch is returned
    /// even if it is larger. Records in tiered storage are downloaded first.
    ///
    /// # Errors
    /// Fails if the offset is out of range or the log cannot be read.
    pub async fn read(&self, offset: Offset, bytes_max: usize) -> Result<Fetched, ReadError> {
        let response = self.plan(self.find()?, offset, bytes_max, None).await?;
        self.execute(offset, response)
    }

    /// Like [`PartitionHandle::read`], but waits up to `timeout` for records to arrive. Requires a
    /// tokio runtime with timers.
    ///
    /// # Errors
    /// The same as for [`PartitionHandle::read`].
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

    /// Waits for records and reads them. `key` pins the topic id, so a recreated topic is not read.
    pub(super) async fn read_once_there(
        &self,
        key: PartitionKey,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<Fetched, ReadError> {
        loop {
            let waiter = DelayedFetch::new(1);
            // The partition plans the read and registers the waiter in one message, so no append is
            // missed.
            let response = self.plan(key, offset, bytes_max, Some(&waiter)).await?;
            if !response.plan.is_empty() {
                return self.execute(offset, response);
            }
            // The response holds broker resources, which a waiting reader must not keep alive.
            drop(response);
            tokio::select! {
                biased;
                () = waiter.woken() => {}
                () = self.context.shutdown.begun() => return Err(ReadError::Stopped),
            }
        }
    }

    /// Returns the range from the log start offset to the high watermark.
    ///
    /// # Errors
    /// Fails if this broker does not lead the partition.
    pub async fn offsets(&self) -> Result<Range<Offset>, ReadError> {
        let key = self.find()?;
        let reply = self.context.ask(key, |slot| GetView {
            current_epoch: None,
            any_replica: false,
            slot,
        });
        match reply.await {
            Some(Ok(view)) => Ok(view.log_start_offset..view.high_watermark),
            Some(Err(_)) => Err(self.not_here()),
            None => Err(self.unavailable()),
        }
    }

    fn deadline(&self) -> Moment {
        self.context.clock.now() + self.context.limits.query_timeout
    }

    /// Returns the current time for record timestamps.
    pub(super) fn now(&self) -> Timestamp {
        self.context.majority_time.stamp(self.context.clock)
    }

    /// Returns the partition's key if this broker leads it.
    pub(super) fn find(&self) -> Result<PartitionKey, ReadError> {
        let image = self.context.image.load();
        image
            .topic(&self.topic)
            .and_then(|topic| self.led(topic))
            .ok_or_else(|| self.unavailable())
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

    /// Returns the error for a partition that did not respond.
    fn unavailable(&self) -> ReadError {
        if self.context.shutdown.is_begun() {
            ReadError::Stopped
        } else {
            self.not_here()
        }
    }

    /// Returns the partition's key and topic settings, if it accepts appends on this broker.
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
        if topic.is_internal() || is_owned_by_registry(&image, &topic.name) {
            let why = "only the broker can write to an internal topic".to_owned();
            return Err(AppendError::Refused(why));
        }
        let settings = self.settings(&image, topic);
        if settings.validates_schemas() {
            let why = "a PartitionHandle cannot append to a topic that validates schema ids; use a producer";
            return Err(AppendError::Refused(why.to_owned()));
        }
        Ok((key, settings))
    }

    /// Returns the topic's `max.message.bytes`.
    pub(super) fn batch_bytes_max(&self) -> Result<usize, AppendError> {
        let (_, settings) = self.target()?;
        Ok(usize::try_from(settings.max_message_bytes).unwrap_or(0))
    }

    /// Validates a batch against the topic's settings.
    fn validate(&self, batch: Bytes) -> Result<(PartitionKey, ValidBatch), AppendError> {
        let (key, settings) = self.target()?;
        let rules = produce_rules(
            &settings,
            self.context.limits.decompressed_bytes_max,
            true,
            self.now(),
        );
        let limit = settings.record_bytes_max();
        let mut scratch = Scratch::with_window_limit(self.context.limits.buffer_bytes_max);
        let batch = validate_produce_within(batch, &rules, limit, &mut scratch)?;
        if batch.header.is_transactional() {
            let why =
                "a PartitionHandle cannot append transactional batches; use a producer".to_owned();
            return Err(AppendError::Refused(why));
        }
        Ok((key, batch))
    }

    /// Returns the topic's settings, cached per metadata version.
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

    /// Plans a read, and waits until its records are in the page cache.
    async fn plan(
        &self,
        key: PartitionKey,
        offset: Offset,
        bytes_max: usize,
        waiter: Option<&DelayedFetch>,
    ) -> Result<PlannedRead, ReadError> {
        loop {
            let planned = self.locate(key, offset, bytes_max, waiter).await?;
            match planned.load().await {
                Ok(Some(loaded)) => return Ok(loaded),
                Ok(None) => {}
                Err(LoadError::Log(error)) => {
                    return Err(ReadError::of_read(
                        error.into(),
                        &self.topic,
                        self.partition,
                    ));
                }
                Err(LoadError::Job(_)) => return Err(self.unavailable()),
            }
        }
    }

    /// Plans a read. Below the local start offset, this waits for the download.
    async fn locate(
        &self,
        key: PartitionKey,
        mut offset: Offset,
        bytes_max: usize,
        waiter: Option<&DelayedFetch>,
    ) -> Result<PlannedRead, ReadError> {
        loop {
            let waker = waiter.map(DelayedFetch::waker);
            let mut response = self.request_plan(key, offset, bytes_max, waker).await?;
            let Some(read) = response.tiered.take() else {
                return Ok(response);
            };
            let records = match self.context.router.tier_reader() {
                Some(tier) => tier.read(&read).await,
                None => Err(TierError::Unavailable {
                    store: "the remote tier".to_owned(),
                    detail: "remote.log.storage.system.enable is false".to_owned(),
                }),
            };
            match records.map_err(ReadError::of_tier)? {
                TieredRecords::Batches { plan, .. } => return Ok(PlannedRead { plan, ..response }),
                // There is no record up to this offset, so the read can wait there.
                TieredRecords::NotVisible => offset = read.bound,
                TieredRecords::Gap => offset = read.log.local_start_offset,
            }
        }
    }

    async fn request_plan(
        &self,
        key: PartitionKey,
        offset: Offset,
        bytes_max: usize,
        waker: Option<FetchWaker>,
    ) -> Result<PlannedRead, ReadError> {
        let reply = self.context.ask(key, |slot| Read {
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
        match reply.await {
            Some(Ok(response)) => Ok(response),
            Some(Err(failure)) => Err(ReadError::of_read(failure, &self.topic, self.partition)),
            None => Err(self.unavailable()),
        }
    }

    fn execute(&self, asked: Offset, response: PlannedRead) -> Result<Fetched, ReadError> {
        let plan = response.plan;
        let next_offset = if plan.is_empty() {
            asked
        } else {
            plan.next_offset()
        };
        let bytes = read_now(&plan)?;
        response
            .counters
            .add(TopicCount::BytesOut, bytes.len() as u64);
        Ok(Fetched {
            bytes,
            next_offset,
            high_watermark: response.high_watermark,
            log_start_offset: response.log_start_offset,
            partition: TopicPartition::new(Arc::clone(&self.topic), self.partition),
            asked,
            decompressed_bytes_max: self.context.limits.decompressed_bytes_max,
        })
    }
}

/// Executes a read plan. In-memory data is shared instead of copied.
fn read_now(plan: &ReadPlan) -> Result<Bytes, StorageError> {
    if let Some(bytes) = plan.share() {
        return Ok(bytes);
    }
    let mut bytes = BytesMut::new();
    plan.read(&mut bytes)?;
    Ok(bytes.freeze())
}
