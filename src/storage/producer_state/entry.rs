//! The state of one producer in one partition.
//!
//! Owned by [`super::ProducerStates`]. `recent` holds at most five batches of the current epoch,
//! oldest first, with consecutive sequences. The first batch that a partition sees from a producer
//! may start at any sequence.

use milena_wire::model::{Offset, ProducerEpoch, Timestamp};

/// The number of batches retained per producer (`ProducerStateEntry.NUM_BATCHES_TO_RETAIN`). A
/// client can have five requests in flight and retry any of them.
pub const BATCHES_RETAINED: usize = 5;

/// The sequence number of a producer without batches.
const NO_SEQUENCE: i32 = -1;

/// The metadata of an appended batch, used to detect a retry of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RecentBatch {
    /// The sequence of its last record.
    pub last_sequence: i32,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// The last offset minus the first.
    pub offset_delta: i32,
    /// The batch's largest timestamp: the append time on topics that use it.
    pub timestamp: Timestamp,
}

impl RecentBatch {
    /// Returns the sequence of the first record. Sequences wrap from `i32::MAX` to 0.
    pub fn first_sequence(&self) -> i32 {
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        let wrapped = if first < 0 { first + (1 << 31) } else { first };
        i32::try_from(wrapped).unwrap_or(NO_SEQUENCE)
    }

    /// Returns the offset of the first record.
    pub fn first_offset(&self) -> Offset {
        self.last_offset + -i64::from(self.offset_delta)
    }
}

/// The epoch, recent batches and open transaction of one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The newest epoch seen; lower ones are fenced.
    pub producer_epoch: ProducerEpoch,
    /// The epoch of the coordinator that last ended a transaction here, or -1.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's latest batch or marker, from which expiration is measured.
    pub last_timestamp: Timestamp,
    /// The first offset of the producer's open transaction in this partition.
    pub transaction_first_offset: Option<Offset>,
    recent: [RecentBatch; BATCHES_RETAINED],
    recent_count: u8,
}

impl ProducerEntry {
    /// Creates an entry without batches.
    pub fn new(producer_epoch: ProducerEpoch) -> ProducerEntry {
        ProducerEntry {
            producer_epoch,
            coordinator_epoch: -1,
            last_timestamp: Timestamp::NONE,
            transaction_first_offset: None,
            recent: [RecentBatch::default(); BATCHES_RETAINED],
            recent_count: 0,
        }
    }

    /// Returns the retained batches, oldest first.
    pub fn recent(&self) -> &[RecentBatch] {
        &self.recent[..usize::from(self.recent_count)]
    }

    /// Returns the latest batch of the current epoch.
    pub fn last_batch(&self) -> Option<&RecentBatch> {
        self.recent().last()
    }

    /// Returns the last sequence of the current epoch, or -1 if it has no batches.
    pub fn last_sequence(&self) -> i32 {
        self.last_batch()
            .map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// Returns whether `sequence` directly follows the last sequence.
    pub fn continues_with(&self, sequence: i32) -> bool {
        let last = self.last_sequence();
        match last.checked_add(1) {
            Some(next) => sequence == next,
            None => sequence == 0,
        }
    }

    /// Returns the retained batch with exactly this sequence range.
    pub fn find(&self, first_sequence: i32, last_sequence: i32) -> Option<&RecentBatch> {
        self.recent().iter().find(|batch| {
            batch.last_sequence == last_sequence && batch.first_sequence() == first_sequence
        })
    }

    /// Sets the producer epoch, clearing the retained batches if it changes.
    pub fn move_to_epoch(&mut self, epoch: ProducerEpoch) {
        if self.producer_epoch != epoch {
            self.producer_epoch = epoch;
            self.clear_batches();
        }
    }

    pub(super) fn clear_batches(&mut self) {
        self.recent = [RecentBatch::default(); BATCHES_RETAINED];
        self.recent_count = 0;
    }

    /// Retains a batch, dropping the oldest if there are already five.
    pub fn push(&mut self, batch: RecentBatch) {
        let count = usize::from(self.recent_count);
        if count == BATCHES_RETAINED {
            self.recent.rotate_left(1);
            self.recent[BATCHES_RETAINED - 1] = batch;
        } else {
            self.recent[count] = batch;
            self.recent_count += 1;
        }
        self.last_timestamp = batch.timestamp;
    }

    /// Returns this entry with the batches of `older` prepended, if both have the same epoch.
    pub(super) fn merged_with(self, older: &ProducerEntry) -> ProducerEntry {
        let mut merged = ProducerEntry::new(self.producer_epoch);
        if older.producer_epoch == self.producer_epoch {
            merged = older.clone();
        }
        for batch in self.recent() {
            merged.push(*batch);
        }
        ProducerEntry {
            recent: merged.recent,
            recent_count: merged.recent_count,
            ..self
        }
    }
}
