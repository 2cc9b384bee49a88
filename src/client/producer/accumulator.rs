//! Where records become batches, on the threads of whoever sends them.
//!
//! Shared by all clones of a producer and its actor. A record is written into the open batch of its
//! partition under that partition's lock; the actor hears of batches, never of records. Invariants:
//! records of one thread for one partition stay in their order, and what waits here has no more than
//! `buffer.memory`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::batch::{Batch, Callback, Fields, OpenBatch};
use super::delivery::{Delivery, Failures, Outcome, Ticket};
use super::lock;
use super::parked::{OwnedRecord, Parked, ParkedDelivery, Told};
use super::partitioner::{Partitioning, of_key};
use super::settings::ProducerSettings;
use super::topic::{Partition, Topic};
use crate::ClientError;
use milena_wire::record::BatchBuilder;

/// What the actor has to know of.
pub(super) enum News {
    /// A batch was begun; it may wait for more records until it is due.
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
    /// A record waits with this topic.
    Parked(Arc<Topic>),
}

/// Why a record is in no batch.
enum Unplaced {
    /// The partition is not known.
    Unknown,
    /// `buffer.memory` is used up.
    NoRoom,
    /// Another partition is due.
    Elsewhere,
    /// It cannot be sent.
    Never(ClientError),
}

/// See the module.
pub(super) struct Accumulator {
    pub(super) settings: ProducerSettings,
    partitioning: Partitioning,
    topics: ArcSwap<BTreeMap<Arc<str>, Arc<Topic>>>,
    /// Bytes of `buffer.memory` that are left. Less than none while records that waited get batches.
    room: AtomicIsize,
    /// Why nothing may be sent now.
    refusal: Mutex<Option<ClientError>>,
    is_refusing: AtomicBool,
    news: Mutex<Vec<News>>,
    /// Whether the actor wants to be called when there is news.
    is_listening: AtomicBool,
    /// The next number of a batch, or of a record that is parked.
    next_number: AtomicU64,
    places: AtomicUsize,
    random: AtomicU64,
    failures: Arc<Mutex<Failures>>,
}

impl Accumulator {
    pub(super) fn new(
        settings: ProducerSettings,
        partitioning: Partitioning,
        random: u64,
    ) -> Accumulator {
        Accumulator {
            room: AtomicIsize::new(settings.buffer_memory.cast_signed()),
            settings,
            partitioning,
            topics: ArcSwap::default(),
            refusal: Mutex::default(),
            is_refusing: AtomicBool::new(false),
            news: Mutex::default(),
            is_listening: AtomicBool::new(true),
            next_number: AtomicU64::new(0),
            places: AtomicUsize::new(0),
            random: AtomicU64::new(random | 1),
            failures: Arc::default(),
        }
    }

    /// Takes a record. Also says whether the actor has news that it may not have heard of.
    pub(super) fn send(
        &self,
        (topic, partition): (&str, Option<i32>),
        record: &Fields<'_>,
        mut callback: Option<Callback>,
    ) -> (Delivery, bool) {
        let bytes = record.bytes_max();
        if let Some(error) = self.refusal() {
            // Who closes a producer takes records from its transaction; others come before or after it.
            let belongs = error == ClientError::Closed;
            lock(&self.failures).note(&error, belongs);
            return (failed(error, callback), false);
        }
        if let Some(error) = self.objection(bytes) {
            return (self.fail(error, callback), false);
        }
        let (topics, made);
        topics = self.topics.load();
        let topic = match topics.get(topic) {
            Some(topic) => topic,
            None => {
                made = self.make_topic(topic);
                &made
            }
        };
        if !topic.has_parked.load(Ordering::Acquire) {
            match self.place((topic, partition), record, bytes, &mut callback, false) {
                Ok((ticket, has_news)) => return (Delivery::batched(ticket), has_news),
                Err(Unplaced::Never(error)) => return (self.fail(error, callback), false),
                Err(_) => {}
            }
        }
        let parked = self.park((topic, partition), record, bytes, callback);
        (parked, true)
    }

    /// Tells that a record was not taken.
    fn fail(&self, error: ClientError, callback: Option<Callback>) -> Delivery {
        self.note_failure(&error);
        failed(error, callback)
    }

    fn refusal(&self) -> Option<ClientError> {
        let is_refusing = self.is_refusing.load(Ordering::Acquire);
        is_refusing.then(|| lock(&self.refusal).clone()).flatten()
    }

    fn objection(&self, bytes: usize) -> Option<ClientError> {
        let settings = &self.settings;
        let limits = [
            ("max.request.size", settings.max_request_size),
            ("buffer.memory", settings.buffer_memory),
        ];
        let (key, limit) = limits.into_iter().find(|(_, limit)| bytes > *limit)?;
        let error = format!("a record of {bytes} bytes is larger than {key}={limit}");
        Some(ClientError::Invalid(error))
    }

    /// From now on all records are refused for this reason, or none.
    pub(super) fn refuse(&self, reason: Option<ClientError>) {
        let mut refusal = lock(&self.refusal);
        // A producer that is closed stays closed.
        if !matches!(*refusal, Some(ClientError::Closed)) {
            self.is_refusing.store(reason.is_some(), Ordering::Release);
            *refusal = reason;
        }
    }

    fn make_topic(&self, name: &str) -> Arc<Topic> {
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

    /// The topics that were sent to.
    pub(super) fn topics(&self) -> Arc<BTreeMap<Arc<str>, Arc<Topic>>> {
        self.topics.load_full()
    }

    /// Puts a record into a batch. One that `has_room` already gets a new one in any case.
    fn place(
        &self,
        (topic, partition): (&Topic, Option<i32>),
        record: &Fields<'_>,
        bytes: usize,
        callback: &mut Option<Callback>,
        has_room: bool,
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
            return self.append(chosen, record, bytes, callback, has_room, || false);
        }
        let share = self.settings.batch_size;
        loop {
            let partition = &partitions[topic.sticky.current(partitions.len())];
            let goes_on = || topic.sticky.is_used_up(bytes, share);
            match self.append(partition, record, bytes, callback, has_room, goes_on) {
                Err(Unplaced::Elsewhere) => topic.sticky.go_on(&partitions, self.random()),
                placed => {
                    topic.sticky.add(bytes);
                    return placed;
                }
            }
        }
    }

    /// The partition of a record that has none of its own; None if any will do.
    fn choose(
        &self,
        topic: &Topic,
        record: &Fields<'_>,
        partitions: usize,
    ) -> Result<Option<usize>, Unplaced> {
        let by_key = || record.key.map(|key| of_key(key, partitions));
        match &self.partitioning {
            Partitioning::ByKey => Ok(by_key()),
            Partitioning::IgnoringKeys => Ok(None),
            Partitioning::RoundRobin => {
                let turn = topic.turn.fetch_add(1, Ordering::Relaxed);
                Ok(Some(turn % partitions))
            }
            Partitioning::Own(own) => {
                let count = i32::try_from(partitions).unwrap_or(i32::MAX);
                let chosen = own.partition(&topic.name, record.key, record.value, count);
                let Some(chosen) = chosen else {
                    return Ok(by_key());
                };
                let index = usize::try_from(chosen).ok();
                let index = index.filter(|index| *index < partitions);
                let wrong = || {
                    let name = &topic.name;
                    ClientError::Invalid(format!(
                        "the partitioner chose partition {chosen} of {name}, which has {partitions}"
                    ))
                };
                index.map(Some).ok_or_else(|| Unplaced::Never(wrong()))
            }
        }
    }

    fn random(&self) -> u64 {
        let mut random = self.random.load(Ordering::Relaxed);
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        self.random.store(random, Ordering::Relaxed);
        random
    }

    /// Puts a record into a partition's open batch, or into a new one unless the record is to go on.
    fn append(
        &self,
        partition: &Arc<Partition>,
        record: &Fields<'_>,
        bytes: usize,
        callback: &mut Option<Callback>,
        has_room: bool,
        goes_on: impl FnOnce() -> bool,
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
            lock(&self.news).push(News::Closed { partition, batch });
        }
        if goes_on() {
            return Err(Unplaced::Elsewhere);
        }
        let reserved = bytes.max(self.settings.batch_size);
        if !self.take_room(reserved, has_room) {
            return Err(Unplaced::NoRoom);
        }
        let mut batch = self.open(partition, reserved);
        let ticket = batch.append(record, callback);
        *open = Some(batch);
        let too_many = || ClientError::Invalid("a batch has too many records".to_owned());
        ticket
            .map(|ticket| (ticket, true))
            .ok_or_else(|| Unplaced::Never(too_many()))
    }

    /// Begins a batch that has this room.
    fn open(&self, partition: &Arc<Partition>, reserved: usize) -> OpenBatch {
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
        lock(&self.news).push(News::Opened {
            partition: Arc::clone(partition),
            number,
            due: now + settings.linger,
            expires,
        });
        let outcome = Outcome::new(Arc::clone(&partition.topic), partition.index);
        OpenBatch::new(number, (builder, reserved), expires, outcome)
    }

    fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// A number above those of everything that was sent so far.
    pub(super) fn number_of_now(&self) -> u64 {
        self.next_number.load(Ordering::Relaxed)
    }

    fn take_room(&self, bytes: usize, in_any_case: bool) -> bool {
        let bytes = bytes.cast_signed();
        let take = |room: isize| (in_any_case || room >= bytes).then(|| room - bytes);
        let order = Ordering::Relaxed;
        self.room.fetch_update(order, order, take).is_ok()
    }

    /// What was taken is free again.
    pub(super) fn give_back_room(&self, bytes: usize) {
        self.room.fetch_add(bytes.cast_signed(), Ordering::Relaxed);
    }

    /// Whether another batch has room, or so many parts of 8 of all there is.
    pub(super) fn has_room(&self, eighths: usize) -> bool {
        let settings = &self.settings;
        let needed = (settings.buffer_memory / 8 * eighths).max(settings.batch_size);
        let room = self.room.load(Ordering::Relaxed);
        room >= needed.min(settings.buffer_memory).cast_signed()
    }
}

/// Records that wait for a place.
impl Accumulator {
    fn park(
        &self,
        (topic, partition): (&Arc<Topic>, Option<i32>),
        record: &Fields<'_>,
        bytes: usize,
        callback: Option<Callback>,
    ) -> Delivery {
        let is_reserved = self.take_room(bytes, false);
        if callback.is_some() && !is_reserved {
            return self.fail(self.no_room(), callback);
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
        lock(&self.news).push(News::Parked(Arc::clone(topic)));
        drop(parked);
        Delivery::parked(ParkedDelivery(waiting))
    }

    /// Finds places for what waits with a topic, as far as there are any. `error` is why the topic has no
    /// partitions, if it never will; what waits for too long is told `last`, if something else is known.
    /// Whether what still waits needs to know more of the topic.
    pub(super) fn place_parked(
        &self,
        topic: &Topic,
        now: Instant,
        error: Option<&ClientError>,
        last: Option<&ClientError>,
    ) -> bool {
        let mut told: Vec<Told> = Vec::new();
        let mut is_unknown = false;
        let mut parked = lock(&topic.parked);
        while let Some(first) = parked.front() {
            let to = (topic, first.partition);
            let has_room = first.reserved > 0;
            let placed = first.place(|record, callback| {
                if let Some(error) = error {
                    return Some(Err(error.clone()));
                }
                let bytes = record.bytes_max();
                match self.place(to, record, bytes, callback, has_room) {
                    Ok((ticket, _)) => Some(Ok(ticket)),
                    Err(Unplaced::Never(error)) => Some(Err(error)),
                    Err(why) if first.due > now => {
                        is_unknown = matches!(why, Unplaced::Unknown);
                        None
                    }
                    Err(Unplaced::NoRoom) => Some(Err(self.no_room())),
                    Err(_) => Some(Err(last.cloned().unwrap_or_else(|| unknown(topic)))),
                }
            });
            let Some(one) = placed else {
                break;
            };
            if let Some(error) = one.error() {
                self.note_failure(error);
            }
            told.push(one);
            self.give_back_room(first.reserved);
            parked.pop_front();
        }
        if parked.is_empty() {
            topic.has_parked.store(false, Ordering::Release);
        }
        drop(parked);
        told.into_iter().for_each(Told::tell);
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
    ClientError::Unreachable(format!("nobody told the partitions of {name} in time"))
}

/// What the actor hears.
impl Accumulator {
    /// What is told when there is none in time.
    pub(super) fn no_room(&self) -> ClientError {
        let bytes = self.settings.buffer_memory;
        ClientError::Unreachable(format!(
            "there is no room in buffer.memory={bytes}: records come faster than brokers take them"
        ))
    }

    /// The news since it last asked.
    pub(super) fn take_news(&self) -> Vec<News> {
        std::mem::take(&mut lock(&self.news))
    }

    /// Wants to be called from now on; false if there is news already.
    pub(super) fn listen(&self) -> bool {
        self.is_listening.store(true, Ordering::SeqCst);
        lock(&self.news).is_empty()
    }

    /// Whether the actor wants to be called now, which it is then.
    pub(super) fn call(&self) -> bool {
        self.is_listening.swap(false, Ordering::SeqCst)
    }

    /// Remembers a failure until somebody flushes, and until the transaction ends.
    pub(super) fn note_failure(&self, error: &ClientError) {
        lock(&self.failures).note(error, true);
    }

    /// The first failure since this was asked last.
    pub(super) fn take_failure(&self) -> Option<ClientError> {
        lock(&self.failures).since_flush.take()
    }

    /// The first failure in the transaction since this was asked last.
    pub(super) fn take_lost(&self) -> Option<ClientError> {
        lock(&self.failures).in_transaction.take()
    }

    /// The cluster says how many partitions a topic has, and which of them have leaders.
    pub(super) fn learn(&self, topic: &Topic, leaders: &[bool]) {
        let known = topic.partitions.load();
        let partition = |index: usize| match known.get(index) {
            Some(known) => Arc::clone(known),
            None => {
                let place = self.places.fetch_add(1, Ordering::Relaxed);
                let index = i32::try_from(index).unwrap_or(i32::MAX);
                Arc::new(Partition::new(Arc::clone(&topic.name), index, place))
            }
        };
        if known.len() < leaders.len() {
            let all: Vec<_> = (0..leaders.len()).map(partition).collect();
            topic.partitions.store(Arc::new(all));
            topic.sticky.go_on(&topic.partitions.load(), self.random());
        }
        for (partition, has_leader) in topic.partitions.load().iter().zip(leaders) {
            partition.has_leader.store(*has_leader, Ordering::Relaxed);
        }
    }
}
