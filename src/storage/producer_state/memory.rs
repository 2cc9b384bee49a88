//! Limits the producer state of all logs of a broker (`milena.producer.state.bytes.max`).
//!
//! Three thresholds apply. When the memory is scarce, idle producers expire early. When it is full,
//! the caller refuses new producers. Replication, markers and recovery cannot be refused, so at
//! twice the limit a growing log drops its older producers.
//!
//! Invariant: a producer with an open transaction is never removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::{ProducerEntry, ProducerStates};
use milena_wire::model::{Offset, Timestamp};

/// The memory of one producer in one log, including its part of the table.
const ENTRY_BYTES: u64 = 200;
/// The idle time after which a producer may expire early. It is the longest default delivery
/// timeout of the common clients, so that no retry is outstanding.
const IDLE_MS_MIN: i64 = 5 * 60 * 1000;
/// A log with at most this many producers keeps all that are not idle.
const KEPT_MIN: usize = 16;

/// The producer state of all logs. The default is unlimited.
#[doc(hidden)]
#[derive(Debug)]
pub struct ProducerMemory {
    entries: AtomicUsize,
    entries_max: usize,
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
            entries: AtomicUsize::new(0),
            entries_max: usize::try_from(bytes_max.div_ceil(ENTRY_BYTES)).unwrap_or(usize::MAX),
            has_warned: AtomicBool::new(false),
        }
    }

    pub fn held_bytes(&self) -> u64 {
        self.entries.load(Relaxed) as u64 * ENTRY_BYTES
    }

    /// Whether idle producers expire early.
    pub fn is_scarce(&self) -> bool {
        self.entries.load(Relaxed) >= self.entries_max - self.entries_max / 4
    }

    /// Whether new producers must be refused.
    pub fn is_full(&self) -> bool {
        self.entries.load(Relaxed) >= self.entries_max
    }

    fn is_overrun(&self) -> bool {
        self.entries.load(Relaxed) / 2 >= self.entries_max
    }
}

/// One log's part of a [`ProducerMemory`], released on drop.
#[derive(Debug)]
pub(crate) struct ProducerShare {
    memory: Arc<ProducerMemory>,
    entries: usize,
    /// The batches below it are at least [`IDLE_MS_MIN`] old. Their timestamps cannot show that,
    /// because clients choose them.
    idle_below: Offset,
    /// The end of the log at an earlier time, which becomes `idle_below` when it is old enough.
    checkpoint: Option<(Timestamp, Offset)>,
    /// The number of producers that remained after the last expiration by timestamps.
    unexpired: usize,
}

impl ProducerShare {
    pub(crate) fn new(memory: &Arc<ProducerMemory>) -> ProducerShare {
        ProducerShare {
            memory: Arc::clone(memory),
            entries: 0,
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
        let has_grown = states.len() > self.entries;
        self.resize(states.len());
        while has_grown && self.memory.is_overrun() && self.entries > KEPT_MIN {
            states.remove_older_half();
            if states.len() == self.entries {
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
            states.remove_if(|entry| is_old(entry.last_timestamp, now));
            self.unexpired = states.len();
        }
        self.update(states);
    }

    /// Removes the idle producers if memory is scarce. Call it periodically, also while it is not.
    pub(crate) fn expire_early(&mut self, states: &mut ProducerStates, now: Timestamp) {
        let (time, end) = *self.checkpoint.get_or_insert((now, states.end_offset()));
        if is_old(time, now) {
            self.idle_below = end;
            self.checkpoint = Some((now, states.end_offset()));
        }
        if self.memory.is_scarce() {
            states.remove_if(|entry| self.is_idle(entry, now));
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
        if entries != self.entries {
            self.memory.entries.fetch_add(entries, Relaxed);
            self.memory.entries.fetch_sub(self.entries, Relaxed);
            self.entries = entries;
        }
    }
}

fn is_old(time: Timestamp, now: Timestamp) -> bool {
    now.0.saturating_sub(time.0) >= IDLE_MS_MIN
}

impl Drop for ProducerShare {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::producer_state::ProducerBatch;
    use milena_wire::model::{ProducerEpoch, ProducerId};

    const NOW: Timestamp = Timestamp(10 * IDLE_MS_MIN);
    const LATER: Timestamp = Timestamp(11 * IDLE_MS_MIN);

    /// Returns an empty log whose memory is full at 100 producers.
    fn log() -> (ProducerStates, ProducerShare) {
        let memory = Arc::new(ProducerMemory::new(100 * ENTRY_BYTES));
        (ProducerStates::new(i64::MAX), ProducerShare::new(&memory))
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
        assert!(share.memory.is_full());
        share.expire_early(&mut states, LATER);
        assert!(has(&states, 0) && !has(&states, 49) && has(&states, 50));
        assert_eq!(share.memory.held_bytes(), 51 * ENTRY_BYTES);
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
}
