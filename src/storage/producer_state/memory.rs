//! Limits the producer state of all logs of a broker (`milena.producer.state.bytes.max`).
//!
//! Three thresholds apply. When the memory is scarce, idle producers expire early in the topics that
//! hold the most. When a topic has its share of the [`Ledger`], the caller refuses new producers of
//! that topic. Replication, markers and recovery cannot be refused, so at twice the limit a growing
//! log drops its older producers.
//!
//! Invariant: a producer with an open transaction is never removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::{ProducerEntry, ProducerStates};
use milena_wire::model::ledger::{Holding, Ledger};
use milena_wire::model::{Offset, Timestamp, TopicId};

/// The memory of one producer in one log, including its part of the table.
const ENTRY_BYTES: usize = 200;
/// The idle time after which a producer may expire early. It is the longest default delivery
/// timeout of the common clients, so that no retry is outstanding.
const IDLE_MS_MIN: i64 = 5 * 60 * 1000;
/// A log with at most this many producers keeps all that are not idle.
const KEPT_MIN: usize = 16;

/// The producer state of all logs. The default is unlimited.
#[doc(hidden)]
#[derive(Debug)]
pub struct ProducerMemory {
    ledger: Ledger<TopicId>,
    /// The bytes from which a topic's idle producers expire early.
    eviction_threshold: AtomicUsize,
    has_warned: AtomicBool,
}

impl Default for ProducerMemory {
    fn default() -> ProducerMemory {
        ProducerMemory::new(u64::MAX)
    }
}

impl ProducerMemory {
    pub fn new(bytes_max: u64) -> ProducerMemory {
        ProducerMemory {
            ledger: Ledger::new(usize::try_from(bytes_max).unwrap_or(usize::MAX)),
            eviction_threshold: AtomicUsize::new(usize::MAX),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Returns the bytes by topic.
    pub fn ledger(&self) -> &Ledger<TopicId> {
        &self.ledger
    }

    pub fn held_bytes(&self) -> u64 {
        self.ledger.level().used as u64
    }

    /// Whether idle producers expire early.
    pub fn is_scarce(&self) -> bool {
        self.ledger.level().percent() >= 75
    }

    /// Whether the limit is reached.
    pub fn is_full(&self) -> bool {
        self.ledger.level().percent() >= 100
    }

    /// Whether a topic has room for another producer.
    pub fn admits(&self, topic: TopicId) -> bool {
        self.ledger.admits(&topic, ENTRY_BYTES)
    }

    /// Selects the topics whose idle producers expire early, and returns whether there are any. Call
    /// it periodically.
    pub fn select_evicted_topics(&self) -> bool {
        let threshold = self.is_scarce().then(|| self.ledger.eviction_threshold());
        self.eviction_threshold
            .store(threshold.unwrap_or(usize::MAX), Relaxed);
        threshold.is_some()
    }

    fn is_overrun(&self) -> bool {
        self.ledger.level().percent() >= 200
    }
}

/// One log's part of a [`ProducerMemory`], released on drop.
#[derive(Debug)]
pub(crate) struct ProducerShare {
    memory: Arc<ProducerMemory>,
    bytes: Holding<TopicId>,
    /// The batches below it are at least [`IDLE_MS_MIN`] old. Their timestamps cannot show that,
    /// because clients choose them.
    idle_below: Offset,
    /// The end of the log at an earlier time, which becomes `idle_below` when it is old enough.
    checkpoint: Option<(Timestamp, Offset)>,
    /// The number of producers that remained after the last expiration by timestamps.
    unexpired: usize,
}

impl ProducerShare {
    /// Creates an empty share. Logs that recover have no `topic`, and count together.
    pub(crate) fn new(memory: &Arc<ProducerMemory>, topic: Option<TopicId>) -> ProducerShare {
        ProducerShare {
            memory: Arc::clone(memory),
            bytes: memory.ledger.open(topic.unwrap_or(TopicId::ZERO)),
            idle_below: Offset::ZERO,
            checkpoint: None,
            unexpired: 0,
        }
    }

    pub(crate) fn memory(&self) -> &Arc<ProducerMemory> {
        &self.memory
    }

    /// Counts the log's producers. If they have increased beyond twice the limit, drops the older
    /// ones.
    pub(crate) fn update(&mut self, states: &mut ProducerStates) {
        let has_grown = states.len() > self.entries();
        self.resize(states.len());
        while has_grown && self.memory.is_overrun() && self.entries() > KEPT_MIN {
            states.remove_older_half();
            if states.len() == self.entries() {
                return;
            }
            self.resize(states.len());
            if !self.memory.has_warned.swap(true, Relaxed) {
                log::warn!(
                    "producer state has reached twice milena.producer.state.bytes.max, so the oldest is dropped and retries of those producers may be stored twice; raise the limit, and use the same on all brokers"
                );
            }
        }
    }

    /// Like [`Self::update`], during recovery. If memory is scarce, removes the producers whose
    /// timestamps are old: each time that their number has doubled, and at the end.
    pub(crate) fn update_recovered(
        &mut self,
        states: &mut ProducerStates,
        now: Timestamp,
        is_end: bool,
    ) {
        if (is_end || states.len() > 2 * self.unexpired) && self.memory.is_scarce() {
            states.remove_if(|_, entry| is_old(entry.last_timestamp, now));
            self.unexpired = states.len();
        }
        self.update(states);
    }

    /// Removes the idle producers if memory is scarce and the topic is selected. Call it
    /// periodically, also while memory is not scarce.
    pub(crate) fn expire_early(&mut self, states: &mut ProducerStates, now: Timestamp) {
        let (time, end) = *self.checkpoint.get_or_insert((now, states.end_offset()));
        if is_old(time, now) {
            self.idle_below = end;
            self.checkpoint = Some((now, states.end_offset()));
        }
        let threshold = self.memory.eviction_threshold.load(Relaxed);
        if self.memory.is_scarce() && self.bytes.holder_amount() >= threshold {
            states.remove_if(|_, entry| self.is_idle(entry, now));
        }
        self.update(states);
    }

    /// An entry without batches has the timestamp of a marker, which a broker chose.
    fn is_idle(&self, entry: &ProducerEntry, now: Timestamp) -> bool {
        match entry.last_batch() {
            Some(batch) => batch.last_offset < self.idle_below,
            None => is_old(entry.last_timestamp, now),
        }
    }

    /// Accounts for a state that has replaced the previous one, and that may end earlier.
    pub(crate) fn replace(&mut self, states: &mut ProducerStates) {
        self.idle_below = self.idle_below.min(states.end_offset());
        self.checkpoint = None;
        self.update(states);
    }

    fn resize(&mut self, entries: usize) {
        self.bytes.resize(entries * ENTRY_BYTES);
    }

    fn entries(&self) -> usize {
        self.bytes.amount() / ENTRY_BYTES
    }
}

fn is_old(time: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(time.0) >= IDLE_MS_MIN
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::producer_state::ProducerBatch;
    use milena_wire::model::{ProducerEpoch, ProducerId, Uuid};

    const NOW: Timestamp = Timestamp(10 * IDLE_MS_MIN);
    const LATER: Timestamp = Timestamp(11 * IDLE_MS_MIN);

    /// Returns an empty log whose memory is full at 100 producers.
    fn log() -> (ProducerStates, ProducerShare) {
        let memory = Arc::new(ProducerMemory::new(100 * ENTRY_BYTES as u64));
        (
            ProducerStates::new(i64::MAX),
            ProducerShare::new(&memory, None),
        )
    }

    /// Appends a batch for each id. Producer 0 opens a transaction.
    fn write(states: &mut ProducerStates, ids: Range<i64>, timestamp: Timestamp) {
        for id in ids {
            let batch = ProducerBatch {
                producer_id: ProducerId(id),
                producer_epoch: ProducerEpoch(0),
                first_sequence: 0,
                last_sequence: 0,
                offset_delta: 0,
                timestamp,
                transactional: id == 0,
            };
            states.update(&batch, states.end_offset());
        }
    }

    fn has(states: &ProducerStates, id: i64) -> bool {
        states.get(ProducerId(id)).is_some()
    }

    #[test]
    fn only_scarce_memory_expires_idle_producers_and_their_timestamps_do_not_matter() {
        let (mut states, mut share) = log();
        write(&mut states, 0..50, Timestamp(i64::MAX));
        share.expire_early(&mut states, NOW);
        share.expire_early(&mut states, LATER);
        assert_eq!(states.len(), 50);
        write(&mut states, 50..100, Timestamp(0));
        share.update(&mut states);
        assert!(share.memory.is_full() && share.memory.select_evicted_topics());
        share.expire_early(&mut states, LATER);
        assert!(has(&states, 0) && !has(&states, 49) && has(&states, 50));
        assert_eq!(share.memory.held_bytes(), 51 * ENTRY_BYTES as u64);
    }

    #[test]
    fn producers_that_cannot_be_refused_replace_the_oldest_at_twice_the_limit() {
        let (mut states, mut share) = log();
        for id in 0..1000 {
            write(&mut states, id..id + 1, NOW);
            share.update(&mut states);
            assert!(states.len() < 200);
            assert!(has(&states, 0) && has(&states, (id - 90).max(0)));
        }
        let memory = Arc::clone(&share.memory);
        drop(share);
        assert_eq!(memory.held_bytes(), 0);
    }

    #[test]
    fn recovery_keeps_the_recent_producers_of_a_segment_with_too_many() {
        let (mut states, mut share) = log();
        for id in 0..1000 {
            write(&mut states, id..id + 1, if id < 900 { NOW } else { LATER });
            share.update_recovered(&mut states, LATER, id == 999);
        }
        assert_eq!(states.len(), 101);
        assert!(has(&states, 0) && has(&states, 900));
    }

    #[test]
    fn a_quiet_topic_keeps_its_idle_producers_and_admits_new_ones() {
        const QUIET: TopicId = Uuid([1; 16]);
        let (mut busy_states, mut busy) = log();
        let mut states = ProducerStates::new(i64::MAX);
        let mut quiet = ProducerShare::new(&busy.memory, Some(QUIET));
        write(&mut states, 1..3, NOW);
        write(&mut busy_states, 1..91, NOW);
        quiet.expire_early(&mut states, NOW);
        busy.expire_early(&mut busy_states, NOW);
        assert!(busy.memory.admits(QUIET) && !busy.memory.admits(TopicId::ZERO));
        assert!(busy.memory.select_evicted_topics());
        quiet.expire_early(&mut states, LATER);
        busy.expire_early(&mut busy_states, LATER);
        assert_eq!((states.len(), busy_states.len()), (2, 0));
    }
}
