//! The record accumulator, which collects records into batches on the callers' threads.
//!
//! It is shared by all clones of a producer and by its actor. A record is appended to its
//! partition's open batch under that partition's lock, and the actor is notified per batch, not per
//! record. Records from one thread to one partition keep their order, and buffered data is limited
//! by `buffer.memory`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::batch::{Batch, Callback, Fields, OpenBatch};
use super::delivery::Delivery;
use super::lock;
use super::outcome::{Failures, Outcome, Ticket};
use super::partitioner::{KeyHash, Partitioning};
use super::settings::ProducerSettings;
use super::topic::parked::{Notification, OwnedRecord, Parked, ParkedDelivery};
use super::topic::{Partition, Topic};
use crate::ClientError;
use milena_random::SplitMix64;
use milena_wire::record::BatchBuilder;

/// An event for the actor.
pub(super) enum Event {
    /// A batch was opened. It may wait for more records until `due`.
    Opened {
        partition: Arc<Partition>,
        number: u64,
        due: Instant,
        expires: Instant,
    },
    /// A batch is full.
    Closed {
        partition: Arc<Partition>,
        batch: Batch,
    },
    /// A record was parked on this topic.
    Parked(Arc<Topic>),
}

/// The reason why a record could not be appended to a batch.
enum Unplaced {
    /// The partition's metadata is missing.
    Unknown,
    /// `buffer.memory` is exhausted.
    BufferFull,
    /// The sticky partitioner must switch to another partition first.
    SwitchPartition,
    /// The record can never be sent.
    Never(ClientError),
}

/// The open batches and the memory budget of a producer.
pub(super) struct Accumulator {
    pub(super) settings: ProducerSettings,
    partitioning: Partitioning,
    topics: ArcSwap<BTreeMap<Arc<str>, Arc<Topic>>>,
    /// The free bytes of `buffer.memory`. Can be negative while parked records are moved into
    /// batches.
    free_memory: AtomicIsize,
    /// The error with which new records are currently rejected.
    refusal: Mutex<Option<ClientError>>,
    is_refusing: AtomicBool,
    events: Mutex<Vec<Event>>,
    /// Whether the actor must be woken for the next event.
    is_listening: AtomicBool,
    /// The sequence that orders all batches and parked records.
    next_number: AtomicU64,
    next_slot: AtomicUsize,
    random: AtomicU64,
    failures: Arc<Mutex<Failures>>,
    /// The end of the longest throttle that a broker has announced.
    pub(super) throttled_until: Mutex<Option<Instant>>,
}

impl Accumulator {
    pub(super) fn new(
        settings: ProducerSettings,
        partitioning: Partitioning,
        random: u64,
    ) -> Accumulator {
        Accumulator {
            free_memory: AtomicIsize::new(settings.buffer_memory.cast_signed()),
            settings,
            partitioning,
            topics: ArcSwap::default(),
            refusal: Mutex::default(),
            is_refusing: AtomicBool::new(false),
            events: Mutex::default(),
            is_listening: AtomicBool::new(true),
            next_number: AtomicU64::new(0),
            next_slot: AtomicUsize::new(0),
            random: AtomicU64::new(random),
            failures: Arc::default(),
            throttled_until: Mutex::default(),
        }
    }

    /// Accepts a record. Also returns whether the actor may need to be woken.
    pub(super) fn send(
        &self,
        (topic, partition): (&str, Option<i32>),
        record: &Fields<'_>,
        mut callback: Option<Callback>,
    ) -> (Delivery, bool) {
        let bytes = record.bytes_max();
        if let Some(error) = self.refusal() {
            // A record rejected by `close` is missing from the open transaction. Other rejected
            // records fall between transactions.
            let belongs = error == ClientError::Closed;
            lock(&self.failures).note(&error, belongs);
            return (failed(error, callback), false);
        }
        if let Some(error) = self.check_size(bytes) {
            return (self.fail(error, callback), false);
        }
        let topics = self.topics.load();
        let created;
        let topic = match topics.get(topic) {
            Some(topic) => topic,
            None => {
                created = self.create_topic(topic);
                &created
            }
        };
        if !topic.has_parked.load(Ordering::Acquire) {
            match self.place((topic, partition), record, bytes, &mut callback, false) {
                Ok((ticket, has_event)) => return (Delivery::batched(ticket), has_event),
                Err(Unplaced::Never(error)) => return (self.fail(error, callback), false),
                Err(_) => {}
            }
        }
        let parked = self.park((topic, partition), record, bytes, callback);
        (parked, true)
    }

    /// Records a failure and returns a failed [`Delivery`].
    fn fail(&self, error: ClientError, callback: Option<Callback>) -> Delivery {
        self.note_failure(&error);
        failed(error, callback)
    }

    fn refusal(&self) -> Option<ClientError> {
        let is_refusing = self.is_refusing.load(Ordering::Acquire);
        is_refusing.then(|| lock(&self.refusal).clone()).flatten()
    }

    fn check_size(&self, bytes: usize) -> Option<ClientError> {
        let settings = &self.settings;
        let limits = [
            ("max.request.size", settings.max_request_size),
            ("buffer.memory", settings.buffer_memory),
        ];
        let (key, limit) = limits.into_iter().find(|(_, limit)| bytes > *limit)?;
        let error = format!("a record of {bytes} bytes is larger than {key}={limit}");
        Some(ClientError::Invalid(error))
    }

    /// Rejects all further records with `reason`, or accepts them again if it is `None`.
    pub(super) fn refuse(&self, reason: Option<ClientError>) {
        let mut refusal = lock(&self.refusal);
        // A closed producer stays closed.
        if !matches!(*refusal, Some(ClientError::Closed)) {
            self.is_refusing.store(reason.is_some(), Ordering::Release);
            *refusal = reason;
        }
    }

    fn create_topic(&self, name: &str) -> Arc<Topic> {
        let topic = Arc::new(Topic::new(name, Arc::clone(&self.failures)));
        self.topics.rcu(|topics| {
            let mut topics = BTreeMap::clone(topics);
            let entry = topics.entry(Arc::clone(&topic.name));
            entry.or_insert_with(|| Arc::clone(&topic));
            topics
        });
        let topics = self.topics.load();
        topics.get(name).map_or(topic, Arc::clone)
    }

    /// Returns the topics that the producer has sent to.
    pub(super) fn topics(&self) -> Arc<BTreeMap<Arc<str>, Arc<Topic>>> {
        self.topics.load_full()
    }

    /// Appends a record to a batch. If it has already reserved memory (`has_memory`), a new batch
    /// is opened even if that exceeds `buffer.memory`.
    fn place(
        &self,
        (topic, partition): (&Topic, Option<i32>),
        record: &Fields<'_>,
        bytes: usize,
        callback: &mut Option<Callback>,
        has_memory: bool,
    ) -> Result<(Ticket, bool), Unplaced> {
        let partitions = topic.partitions.load();
        if partitions.is_empty() {
            return Err(Unplaced::Unknown);
        }
        let chosen = match partition {
            Some(index) => usize::try_from(index).ok(),
            None => self.choose(topic, record, partitions.len())?,
        };
        if chosen.is_some() || partition.is_some() {
            let chosen = chosen.and_then(|index| partitions.get(index));
            let chosen = chosen.ok_or(Unplaced::Unknown)?;
            return self.append(chosen, record, bytes, callback, has_memory, || false);
        }
        let share = self.settings.batch_size;
        loop {
            let partition = &partitions[topic.sticky.current(partitions.len())];
            let should_switch = || topic.sticky.is_used_up(bytes, share);
            match self.append(
                partition,
                record,
                bytes,
                callback,
                has_memory,
                should_switch,
            ) {
                Err(Unplaced::SwitchPartition) => {
                    topic.sticky.switch_partition(&partitions, self.random())
                }
                placed => {
                    topic.sticky.add(bytes);
                    return placed;
                }
            }
        }
    }

    /// Chooses the partition for a record without an explicit one. `None` leaves the choice to the
    /// sticky partitioner.
    fn choose(
        &self,
        topic: &Topic,
        record: &Fields<'_>,
        partitions: usize,
    ) -> Result<Option<usize>, Unplaced> {
        let by_key = |hash: KeyHash| record.key.map(|key| hash.partition(key, partitions));
        match &self.partitioning {
            // librdkafka's default also spreads the records with an empty key.
            Partitioning::ByKey(KeyHash::Crc32) if record.key == Some(&[]) => Ok(None),
            Partitioning::ByKey(hash) => Ok(by_key(*hash)),
            Partitioning::ByKeyOrEmpty(hash) => Ok(Some(
                hash.partition(record.key.unwrap_or_default(), partitions),
            )),
            Partitioning::IgnoringKeys => Ok(None),
            Partitioning::RoundRobin => {
                let turn = topic.turn.fetch_add(1, Ordering::Relaxed);
                Ok(Some(turn % partitions))
            }
            Partitioning::Custom(own) => {
                let count = i32::try_from(partitions).unwrap_or(i32::MAX);
                let chosen = own.partition(&topic.name, record.key, record.value, count);
                let Some(chosen) = chosen else {
                    return Ok(by_key(KeyHash::Murmur2));
                };
                let index = usize::try_from(chosen).ok();
                let index = index.filter(|index| *index < partitions);
                let invalid = || {
                    let name = &topic.name;
                    ClientError::Invalid(format!(
                        "the partitioner chose partition {chosen} of {name}, which has {partitions} partitions"
                    ))
                };
                index.map(Some).ok_or_else(|| Unplaced::Never(invalid()))
            }
        }
    }

    fn random(&self) -> u64 {
        SplitMix64::new(self.random.fetch_add(1, Ordering::Relaxed)).next_u64()
    }

    /// Appends a record to the partition's open batch. If it does not fit, opens a new batch unless
    /// `should_switch` requests a partition switch.
    fn append(
        &self,
        partition: &Arc<Partition>,
        record: &Fields<'_>,
        bytes: usize,
        callback: &mut Option<Callback>,
        has_memory: bool,
        should_switch: impl FnOnce() -> bool,
    ) -> Result<(Ticket, bool), Unplaced> {
        let mut open = lock(&partition.open);
        let batch = open.as_mut();
        if let Some(ticket) = batch.and_then(|batch| batch.append(record, callback)) {
            return Ok((ticket, false));
        }
        if let Some(full) = open.take() {
            partition.backlog.fetch_add(1, Ordering::Relaxed);
            let partition = Arc::clone(partition);
            let batch = full.close();
            lock(&self.events).push(Event::Closed { partition, batch });
        }
        if should_switch() {
            return Err(Unplaced::SwitchPartition);
        }
        let batch_size = record.batch_size.unwrap_or(self.settings.batch_size);
        let reserved = bytes.max(batch_size);
        if !self.reserve_memory(reserved, has_memory) {
            return Err(Unplaced::BufferFull);
        }
        let mut batch = self.open(partition, batch_size, reserved);
        let ticket = batch.append(record, callback);
        *open = Some(batch);
        let too_many = || ClientError::Invalid("a batch has too many records".to_owned());
        ticket
            .map(|ticket| (ticket, true))
            .ok_or_else(|| Unplaced::Never(too_many()))
    }

    /// Opens a batch with `reserved` bytes of capacity. Only its first record may exceed `batch_size`.
    fn open(&self, partition: &Arc<Partition>, batch_size: usize, reserved: usize) -> OpenBatch {
        let settings = &self.settings;
        let mut builder = BatchBuilder::with_capacity(reserved).codec(settings.codec);
        if let Some(level) = settings.level {
            builder = builder.compression_level(level);
        }
        if settings.transactional_id.is_some() {
            builder = builder.transactional();
        }
        let now = Instant::now();
        let expires = now + settings.delivery_timeout;
        let number = self.number();
        lock(&self.events).push(Event::Opened {
            partition: Arc::clone(partition),
            number,
            due: now + settings.linger,
            expires,
        });
        let outcome = Outcome::new(Arc::clone(&partition.topic), partition.index);
        OpenBatch::new(number, (builder, batch_size), reserved, expires, outcome)
    }

    fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a sequence number greater than that of every batch and parked record so far.
    pub(super) fn next_number(&self) -> u64 {
        self.next_number.load(Ordering::Relaxed)
    }

    fn reserve_memory(&self, bytes: usize, in_any_case: bool) -> bool {
        let bytes = bytes.cast_signed();
        let take =
            |free_memory: isize| (in_any_case || free_memory >= bytes).then(|| free_memory - bytes);
        let order = Ordering::Relaxed;
        self.free_memory.try_update(order, order, take).is_ok()
    }

    /// Returns reserved bytes to `buffer.memory`.
    pub(super) fn release_memory(&self, bytes: usize) {
        self.free_memory
            .fetch_add(bytes.cast_signed(), Ordering::Relaxed);
    }

    /// Returns whether the free memory covers both one batch and `eighths`/8 of `buffer.memory`.
    pub(super) fn has_memory(&self, eighths: usize) -> bool {
        let settings = &self.settings;
        let needed = (settings.buffer_memory / 8 * eighths).max(settings.batch_size);
        let free_memory = self.free_memory.load(Ordering::Relaxed);
        free_memory >= needed.min(settings.buffer_memory).cast_signed()
    }
}

/// Parked records.
impl Accumulator {
    fn park(
        &self,
        (topic, partition): (&Arc<Topic>, Option<i32>),
        record: &Fields<'_>,
        bytes: usize,
        callback: Option<Callback>,
    ) -> Delivery {
        let is_reserved = self.reserve_memory(bytes, false);
        if callback.is_some() && !is_reserved {
            return self.fail(self.buffer_full_error(), callback);
        }
        let due = Instant::now() + self.settings.max_block;
        let reserved = if is_reserved { bytes } else { 0 };
        let record = OwnedRecord::new(record);
        let mut parked = lock(&topic.parked);
        let waiting = Parked::new(
            self.number(),
            (topic, partition),
            due,
            reserved,
            (record, callback),
        );
        let waiting = Arc::new(waiting);
        parked.push_back(Arc::clone(&waiting));
        topic.has_parked.store(true, Ordering::Release);
        lock(&self.events).push(Event::Parked(Arc::clone(topic)));
        drop(parked);
        Delivery::parked(ParkedDelivery(waiting))
    }

    /// Moves a topic's parked records into batches, in order, until one must keep waiting.
    ///
    /// With `error`, all of them fail. A record that has waited too long for metadata fails with
    /// `last`, if given. Returns whether the remaining records need a metadata refresh.
    pub(super) fn place_parked(
        &self,
        topic: &Topic,
        now: Instant,
        error: Option<&ClientError>,
        last: Option<&ClientError>,
    ) -> bool {
        let mut notifications: Vec<Notification> = Vec::new();
        let mut is_unknown = false;
        let mut parked = lock(&topic.parked);
        while let Some(first) = parked.front() {
            let to = (topic, first.partition);
            let has_memory = first.reserved > 0;
            let placed = first.place(|record, callback| {
                if let Some(error) = error {
                    return Some(Err(error.clone()));
                }
                let bytes = record.bytes_max();
                match self.place(to, record, bytes, callback, has_memory) {
                    Ok((ticket, _)) => Some(Ok(ticket)),
                    Err(Unplaced::Never(error)) => Some(Err(error)),
                    Err(why) if first.due > now => {
                        is_unknown = matches!(why, Unplaced::Unknown);
                        None
                    }
                    Err(Unplaced::BufferFull) => Some(Err(self.buffer_full_error())),
                    Err(_) => Some(Err(last.cloned().unwrap_or_else(|| unknown(topic)))),
                }
            });
            let Some(notification) = placed else {
                break;
            };
            if let Some(error) = notification.error() {
                self.note_failure(error);
            }
            notifications.push(notification);
            self.release_memory(first.reserved);
            parked.pop_front();
        }
        if parked.is_empty() {
            topic.has_parked.store(false, Ordering::Release);
        }
        drop(parked);
        notifications.into_iter().for_each(Notification::complete);
        is_unknown
    }
}

fn failed(error: ClientError, callback: Option<Callback>) -> Delivery {
    if let Some(callback) = callback {
        callback(Err(error.clone()));
    }
    Delivery::failed(error)
}

fn unknown(topic: &Topic) -> ClientError {
    let name = &topic.name;
    ClientError::Unreachable(format!(
        "timed out waiting for the metadata of topic {name} (max.block.ms)"
    ))
}

/// The interface to the actor.
impl Accumulator {
    /// Returns the error for a record that found no buffer space.
    pub(super) fn buffer_full_error(&self) -> ClientError {
        let bytes = self.settings.buffer_memory;
        ClientError::Unreachable(format!(
            "buffer.memory={bytes} is exhausted: records are produced faster than the brokers accept them"
        ))
    }

    /// Takes the pending events.
    pub(super) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut lock(&self.events))
    }

    /// Requests a wake-up for the next event. Returns `false` if events are already pending.
    pub(super) fn listen(&self) -> bool {
        self.is_listening.store(true, Ordering::SeqCst);
        lock(&self.events).is_empty()
    }

    /// Returns whether the caller must wake the actor, and clears the request.
    pub(super) fn call(&self) -> bool {
        self.is_listening.swap(false, Ordering::SeqCst)
    }

    /// Records a failure for the next flush and for the current transaction.
    pub(super) fn note_failure(&self, error: &ClientError) {
        lock(&self.failures).note(error, true);
    }

    /// Takes the first failure since the last flush.
    pub(super) fn take_failure(&self) -> Option<ClientError> {
        lock(&self.failures).since_flush.take()
    }

    /// Takes the first failure in the current transaction.
    pub(super) fn take_lost(&self) -> Option<ClientError> {
        lock(&self.failures).in_transaction.take()
    }

    /// Applies a topic's metadata. `leaders` has one entry per partition, which is `true` if it has
    /// a leader.
    pub(super) fn update_metadata(&self, topic: &Topic, leaders: &[bool]) {
        let known = topic.partitions.load();
        let partition = |index: usize| match known.get(index) {
            Some(known) => Arc::clone(known),
            None => {
                let slot = self.next_slot.fetch_add(1, Ordering::Relaxed);
                let index = i32::try_from(index).unwrap_or(i32::MAX);
                Arc::new(Partition::new(Arc::clone(&topic.name), index, slot))
            }
        };
        if known.len() < leaders.len() {
            let all: Vec<_> = (0..leaders.len()).map(partition).collect();
            topic.partitions.store(Arc::new(all));
            topic
                .sticky
                .switch_partition(&topic.partitions.load(), self.random());
        }
        for (partition, has_leader) in topic.partitions.load().iter().zip(leaders) {
            partition.has_leader.store(*has_leader, Ordering::Relaxed);
        }
    }
}
