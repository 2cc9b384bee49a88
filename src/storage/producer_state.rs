//! Per-partition producer state for idempotence and transactions (KIP-98, Kafka's
//! `ProducerStateManager`).
//!
//! It detects duplicate batches, rejects sequence gaps and fenced epochs, and tracks open
//! transactions. `storage::Log` calls `check` before writing a batch and `update` afterwards.
//!
//! The state is determined by the batches below `end_offset`. A Milena snapshot plus the later
//! batches reproduces it exactly. A Kafka snapshot retains only the last batch of each producer.

pub(crate) mod batches;
mod entry;
mod files;
mod memory;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

pub use batches::marker_of;
pub use entry::{BATCHES_RETAINED, ProducerEntry, RecentBatch};
pub(crate) use files::load_or_delete;
pub use files::{
    SNAPSHOT_SUFFIX, delete_snapshots, list_snapshots, load_newest_of, load_newest_snapshot,
    load_snapshot, snapshot_path, write_snapshot,
};
#[doc(hidden)]
pub use memory::ProducerMemory;
pub(crate) use memory::ProducerShare;
pub use snapshot::InvalidSnapshot;
#[doc(hidden)]
pub use snapshot::decode as decode_snapshot;

use crate::leader_epochs::LeaderEpochs;
use milena_wire::model::mirror::CopyBoundary;
use milena_wire::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::record::BatchHeader;

/// The producer fields of a data batch's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of its first record, -1 when a coordinator wrote it for the producer.
    pub first_sequence: i32,
    /// The sequence of its last record; smaller than the first when they wrapped.
    pub last_sequence: i32,
    /// The last offset minus the first.
    pub offset_delta: i32,
    /// Its largest timestamp.
    pub timestamp: Timestamp,
    /// Whether it is part of a transaction.
    pub transactional: bool,
}

impl ProducerBatch {
    /// Extracts the producer fields from a header. Returns `None` for a non-idempotent batch, which
    /// has no producer id and needs no validation.
    pub fn of(header: &BatchHeader) -> Option<ProducerBatch> {
        header.has_producer_id().then(|| ProducerBatch {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            first_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
            transactional: header.is_transactional(),
        })
    }
}

/// A control record that ends a transaction (`EndTransactionMarker`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionMarker {
    /// The producer that owns the transaction.
    pub producer_id: ProducerId,
    /// The epoch the marker was written with.
    pub producer_epoch: ProducerEpoch,
    /// The epoch of the coordinator that wrote it.
    pub coordinator_epoch: i32,
    /// Whether the transaction was aborted.
    pub aborted: bool,
    /// The control record's timestamp.
    pub timestamp: Timestamp,
}

/// The result of validating a producer's batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is new and should be appended.
    Append,
    /// The batch is a retry. Respond with the original's offsets and write nothing.
    Duplicate(RecentBatch),
}

/// The reason why a batch or marker is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SequenceError {
    /// A batch is missing before this one (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error(
        "Out of order sequence number for producer {producer_id}: {sequence} (incoming sequence number), {last_sequence} (current end sequence number)"
    )]
    OutOfOrder {
        /// The producer.
        producer_id: ProducerId,
        /// The first sequence of the rejected batch.
        sequence: i32,
        /// The last sequence in the log, -1 for none in this epoch.
        last_sequence: i32,
    },
    /// The producer was fenced by a newer one (INVALID_PRODUCER_EPOCH).
    #[error(
        "Epoch of producer {producer_id} is {epoch}, which is smaller than the last seen epoch {current}"
    )]
    StaleEpoch {
        /// The producer.
        producer_id: ProducerId,
        /// The epoch of the rejected batch or marker.
        epoch: i16,
        /// The producer's current epoch.
        current: i16,
    },
    /// A non-transactional batch from a producer with an open transaction (INVALID_TXN_STATE).
    #[error("Expected transactional write from producer {producer_id}")]
    TransactionOpen {
        /// The producer.
        producer_id: ProducerId,
    },
    /// A delayed marker of the transaction before the open one (INVALID_PRODUCER_EPOCH).
    #[error("Producer {producer_id} has begun another transaction at epoch {epoch} already")]
    LateMarker {
        /// The producer.
        producer_id: ProducerId,
        /// The epoch of the marker, and of the open transaction.
        epoch: i16,
    },
    /// A marker from a coordinator that was replaced (TRANSACTION_COORDINATOR_FENCED).
    #[error(
        "Coordinator epoch for producer {producer_id} is {epoch} (zombie), {current} (current)"
    )]
    StaleCoordinator {
        /// The producer.
        producer_id: ProducerId,
        /// The coordinator epoch of the rejected marker.
        epoch: i32,
        /// The latest coordinator epoch seen.
        current: i32,
    },
}

/// A transaction that a marker has completed in this partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompletedTransaction {
    /// The producer that owned the transaction.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
    /// Whether the transaction was aborted.
    pub aborted: bool,
}

/// The producers of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerStates {
    /// The entries are boxed, because up to half of the table is unused.
    producers: HashMap<ProducerId, Box<ProducerEntry>>,
    /// Open transactions by their first offset.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Completed transactions whose marker is not yet below the high watermark: first to last
    /// offset.
    unreplicated: BTreeMap<Offset, Offset>,
    end_offset: Offset,
    expiration_ms: i64,
    /// Set until the state has passed the log's boundary.
    boundary_ahead: Option<Box<CopyBoundary>>,
}

impl ProducerStates {
    /// Creates an empty state whose producers expire after `expiration_ms` of idleness
    /// (`producer.id.expiration.ms`).
    pub fn new(expiration_ms: i64) -> ProducerStates {
        ProducerStates {
            producers: HashMap::new(),
            ongoing: BTreeMap::new(),
            unreplicated: BTreeMap::new(),
            end_offset: Offset::ZERO,
            expiration_ms,
            boundary_ahead: None,
        }
    }

    /// Prepares for the end of the copied batches, unless `epochs` show that the state is past it.
    /// Snapshots do not record this.
    pub(crate) fn expect(&mut self, boundary: Option<&CopyBoundary>, epochs: &LeaderEpochs) {
        let last_epoch = epochs.epoch_for(self.end_offset + -1);
        let ahead = boundary.filter(|boundary| last_epoch < Some(boundary.first_own_epoch));
        self.boundary_ahead = ahead.cloned().map(Box::new);
    }

    /// Forgets the earlier producers if `epoch` is beyond the boundary. Call this before a batch of
    /// that epoch is checked or applied.
    pub(crate) fn enter_epoch(&mut self, epoch: LeaderEpoch) {
        let is_reached = |boundary: &mut Box<CopyBoundary>| boundary.first_own_epoch <= epoch;
        if let Some(boundary) = self.boundary_ahead.take_if(is_reached) {
            let is_forgotten = |id: ProducerId| !boundary.kept_producers.contains(&id.0);
            self.remove_if(|id, _| is_forgotten(id));
            // A producer with an open transaction stays for its marker.
            let open = self.producers.iter_mut();
            for (_, entry) in open.filter(|(id, _)| is_forgotten(**id)) {
                entry.clear_batches();
            }
        }
    }

    /// Restores the state at `end_offset` from a snapshot file's content, omitting producers that
    /// have expired by `now`.
    pub fn from_snapshot(
        bytes: &[u8],
        end_offset: Offset,
        expiration_ms: i64,
        now: Timestamp,
    ) -> Result<ProducerStates, InvalidSnapshot> {
        let mut states = ProducerStates::new(expiration_ms);
        states.end_offset = end_offset;
        for (producer_id, entry) in snapshot::decode(bytes)? {
            if let Some(first_offset) = entry.transaction_first_offset {
                states.ongoing.insert(first_offset, producer_id);
            }
            if !states.is_expired(&entry, now) {
                states.producers.insert(producer_id, Box::new(entry));
            }
        }
        Ok(states)
    }

    /// Encodes the state as a snapshot file, sorted by producer id.
    pub fn to_snapshot(&self) -> Vec<u8> {
        let mut producers: Vec<_> = self.iter().collect();
        producers.sort_unstable_by_key(|(id, _)| *id);
        snapshot::encode(producers.into_iter())
    }

    /// Validates a client's batch before it is appended. An unknown producer may start at any
    /// sequence, because its state may have expired.
    pub fn check(&self, batch: &ProducerBatch) -> Result<Verdict, SequenceError> {
        let producer_id = batch.producer_id;
        let Some(entry) = self.producers.get(&producer_id) else {
            return Ok(Verdict::Append);
        };
        let out_of_order = SequenceError::OutOfOrder {
            producer_id,
            sequence: batch.first_sequence,
            last_sequence: entry.last_sequence(),
        };
        // Offsets that a group coordinator commits for a producer have no sequence numbers.
        let has_sequence = batch.first_sequence >= 0;
        let same_epoch = batch.producer_epoch == entry.producer_epoch;
        if has_sequence
            && same_epoch
            && let Some(known) = entry.find(batch.first_sequence, batch.last_sequence)
        {
            return Ok(Verdict::Duplicate(*known));
        }
        check_epoch(entry, producer_id, batch.producer_epoch)?;
        if has_sequence && same_epoch && !entry.continues_with(batch.first_sequence) {
            return Err(out_of_order);
        }
        // A marker may have created the entry without an epoch. The first epoch is then not a bump.
        let bumped = !same_epoch && entry.producer_epoch != ProducerEpoch::NONE;
        if has_sequence && bumped && batch.first_sequence != 0 {
            return Err(out_of_order);
        }
        if entry.transaction_first_offset.is_some() && !batch.transactional {
            return Err(SequenceError::TransactionOpen { producer_id });
        }
        Ok(Verdict::Append)
    }

    /// Applies a batch that is in the log at `first_offset`, whether from a client, replication or
    /// recovery. Performs no validation.
    pub fn update(&mut self, batch: &ProducerBatch, first_offset: Offset) {
        let entry = self
            .producers
            .entry(batch.producer_id)
            .or_insert_with(|| Box::new(ProducerEntry::new(batch.producer_epoch)));
        let last_offset = first_offset + i64::from(batch.offset_delta);
        entry.move_to_epoch(batch.producer_epoch);
        match batch.first_sequence {
            0.. => entry.push(RecentBatch {
                last_sequence: batch.last_sequence,
                last_offset,
                offset_delta: batch.offset_delta,
                timestamp: batch.timestamp,
            }),
            _ => entry.last_timestamp = batch.timestamp,
        }
        if batch.transactional && entry.transaction_first_offset.is_none() {
            entry.transaction_first_offset = Some(first_offset);
            self.ongoing.insert(first_offset, batch.producer_id);
        }
        self.end_offset = self.end_offset.max(last_offset + 1);
    }

    /// Validates a marker's producer epoch and coordinator epoch before it is appended.
    pub fn check_marker(&self, marker: &TransactionMarker) -> Result<(), SequenceError> {
        let producer_id = marker.producer_id;
        let Some(entry) = self.producers.get(&producer_id) else {
            return Ok(());
        };
        check_epoch(entry, producer_id, marker.producer_epoch)?;
        if marker.coordinator_epoch < entry.coordinator_epoch {
            return Err(SequenceError::StaleCoordinator {
                producer_id,
                epoch: marker.coordinator_epoch,
                current: entry.coordinator_epoch,
            });
        }
        Ok(())
    }

    /// Validates a marker that bumps the producer epoch, as in transaction version 2.
    ///
    /// If the open transaction already has the marker's epoch, the marker is a late retry for the
    /// previous transaction (KIP-1228). The maximum epoch is exempt, because it cannot be bumped.
    pub fn check_raised_marker(&self, marker: &TransactionMarker) -> Result<(), SequenceError> {
        let epoch = marker.producer_epoch;
        let is_open_at = |entry: &&ProducerEntry| {
            entry.transaction_first_offset.is_some() && entry.producer_epoch == epoch
        };
        let open = self.get(marker.producer_id).filter(is_open_at);
        match open {
            Some(_) if epoch.0 < i16::MAX => Err(SequenceError::LateMarker {
                producer_id: marker.producer_id,
                epoch: epoch.0,
            }),
            _ => Ok(()),
        }
    }

    /// Returns the transaction that a marker at `offset` would complete, if any, and the resulting
    /// last stable offset. Does not change the state.
    pub fn would_complete(
        &self,
        marker: &TransactionMarker,
        offset: Offset,
    ) -> Option<(CompletedTransaction, Offset)> {
        let entry = self.producers.get(&marker.producer_id)?;
        let first_offset = entry.transaction_first_offset?;
        let others = self.ongoing.keys().find(|first| **first != first_offset);
        let completed = CompletedTransaction {
            producer_id: marker.producer_id,
            first_offset,
            last_offset: offset,
            aborted: marker.aborted,
        };
        Some((completed, others.copied().unwrap_or(offset + 1)))
    }

    /// Applies a marker appended at `offset` and returns the transaction it completes, if one was
    /// open.
    ///
    /// That transaction holds back the last stable offset until the high watermark passes the
    /// marker. The caller adds an aborted one to the transaction index, with
    /// [`ProducerStates::last_stable_offset`].
    pub fn update_marker(
        &mut self,
        marker: &TransactionMarker,
        offset: Offset,
    ) -> Option<CompletedTransaction> {
        let entry = self
            .producers
            .entry(marker.producer_id)
            .or_insert_with(|| Box::new(ProducerEntry::new(marker.producer_epoch)));
        entry.move_to_epoch(marker.producer_epoch);
        entry.coordinator_epoch = marker.coordinator_epoch;
        entry.last_timestamp = marker.timestamp;
        self.end_offset = self.end_offset.max(offset + 1);
        let first_offset = entry.transaction_first_offset.take()?;
        self.ongoing.remove(&first_offset);
        self.unreplicated.insert(first_offset, offset);
        Some(CompletedTransaction {
            producer_id: marker.producer_id,
            first_offset,
            last_offset: offset,
            aborted: marker.aborted,
        })
    }

    /// Returns the last stable offset after `completed`, as recorded in the transaction index.
    pub fn last_stable_offset(&self, completed: &CompletedTransaction) -> Offset {
        match self.ongoing.first_key_value() {
            Some((first_offset, _)) => *first_offset,
            None => completed.last_offset + 1,
        }
    }

    /// Returns the first offset of the oldest transaction that is open or whose marker is not yet
    /// below the high watermark. This bounds the last stable offset.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let open = self.ongoing.keys().next();
        let ended = self.unreplicated.keys().next();
        open.into_iter().chain(ended).min().copied()
    }

    /// Returns the first offset of the oldest open transaction, where the cleaner stops.
    pub fn first_undecided_offset(&self) -> Option<Offset> {
        self.ongoing.keys().next().copied()
    }

    /// Returns the open transaction that has been idle longest, with its first offset, if it has
    /// been idle for more than `idle_ms` (`ProducerStateManager.hasLateTransaction`).
    pub fn hanging_transaction(
        &self,
        now: Timestamp,
        idle_ms: i64,
    ) -> Option<(Offset, ProducerId, &ProducerEntry)> {
        self.ongoing
            .iter()
            .filter_map(|(first_offset, producer)| {
                Some((*first_offset, *producer, self.get(*producer)?))
            })
            .min_by_key(|(_, _, entry)| entry.last_timestamp)
            .filter(|(_, _, entry)| now.0.saturating_sub(entry.last_timestamp.0) > idle_ms)
    }

    /// Returns the first and marker offset of each transaction completed above the high watermark.
    pub fn ended_transactions(&self) -> impl Iterator<Item = (Offset, Offset)> {
        self.unreplicated
            .iter()
            .map(|(first_offset, marker)| (*first_offset, *marker))
    }

    /// Marks the transactions whose markers are below `high_watermark` as stable.
    pub fn advance_high_watermark(&mut self, high_watermark: Offset) {
        self.unreplicated
            .retain(|_, last_offset| *last_offset >= high_watermark);
    }

    /// Removes expired producers, except those with an open transaction.
    pub fn expire(&mut self, now: Timestamp) {
        let expiration_ms = self.expiration_ms;
        self.remove_if(|_, entry| has_expired(entry, now, expiration_ms));
    }

    /// Removes the selected producers, except those with an open transaction.
    fn remove_if(&mut self, is_removed: impl Fn(ProducerId, &ProducerEntry) -> bool) {
        self.producers.retain(|id, entry| {
            entry.transaction_first_offset.is_some() || !is_removed(*id, entry)
        });
        self.producers.shrink_to(2 * self.producers.len());
    }

    /// Removes the half of the producers without an open transaction whose last batches are oldest.
    fn remove_older_half(&mut self) {
        let age = |entry: &ProducerEntry| {
            let last_offset = entry.last_batch().map(|batch| batch.last_offset);
            (last_offset, entry.last_timestamp)
        };
        let mut ages: Vec<_> = self
            .producers
            .values()
            .filter(|entry| entry.transaction_first_offset.is_none())
            .map(|entry| age(entry))
            .collect();
        if let Some(middle) = (ages.len() / 2).checked_sub(1) {
            let median = *ages.select_nth_unstable(middle).1;
            self.remove_if(|_, entry| age(entry) <= median);
        }
    }

    /// Sets the idle time after which producers expire.
    pub fn set_expiration_ms(&mut self, expiration_ms: i64) {
        self.expiration_ms = expiration_ms;
    }

    /// Clears the state for a log that was emptied and now starts at `offset`.
    pub fn restart_at(&mut self, offset: Offset) {
        *self = ProducerStates::new(self.expiration_ms);
        self.end_offset = offset;
    }

    /// Closes all open transactions without a marker.
    pub(crate) fn forget_open_transactions(&mut self) {
        self.ongoing.clear();
        for entry in self.producers.values_mut() {
            entry.transaction_first_offset = None;
        }
    }

    /// Returns the offset below which all batches have been applied. Snapshots are named after it.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Sets the end offset, which also advances for batches without a producer id.
    pub fn set_end_offset(&mut self, offset: Offset) {
        self.end_offset = offset;
    }

    /// Returns the state of a producer.
    pub fn get(&self, producer_id: ProducerId) -> Option<&ProducerEntry> {
        self.producers.get(&producer_id).map(Box::as_ref)
    }

    /// Returns all producers in arbitrary order, for DescribeProducers.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (ProducerId, &ProducerEntry)> {
        self.producers.iter().map(|(id, entry)| (*id, &**entry))
    }

    /// Returns the number of producers.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns whether there are no producers.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    fn is_expired(&self, entry: &ProducerEntry, now: Timestamp) -> bool {
        has_expired(entry, now, self.expiration_ms)
    }
}

fn has_expired(entry: &ProducerEntry, now: Timestamp, expiration_ms: i64) -> bool {
    entry.transaction_first_offset.is_none()
        && now.0.saturating_sub(entry.last_timestamp.0) >= expiration_ms
}

fn check_epoch(
    entry: &ProducerEntry,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
) -> Result<(), SequenceError> {
    if epoch.0 < entry.producer_epoch.0 {
        return Err(SequenceError::StaleEpoch {
            producer_id,
            epoch: epoch.0,
            current: entry.producer_epoch.0,
        });
    }
    Ok(())
}
