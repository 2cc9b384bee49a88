//! A simple reference model of a log's content.
//!
//! `batches` is sorted by offset and is exactly what readers must get from `start` to `end`.
//! `maybe` holds the batches whose append was interrupted, and which may or may not follow.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};

use milena_wire::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use milena_wire::record::{BatchHeader, ValidBatch};

/// The description of a failed check.
pub(super) type Fault = String;

/// A batch as it is stored.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StoredBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// The timestamps of its records.
    pub(super) timestamps: Vec<i64>,
    /// For a marker, whether it commits.
    pub(super) commits: Option<bool>,
}

impl StoredBatch {
    /// Returns the batch as a log would store it at this offset and leader epoch.
    pub(super) fn stored(made: &BuiltBatch, base_offset: i64, epoch: i32) -> StoredBatch {
        let header = BatchHeader {
            base_offset: Offset(base_offset),
            partition_leader_epoch: LeaderEpoch(epoch),
            ..made.batch.header
        };
        let mut bytes = BytesMut::new();
        bytes.put_i64(base_offset);
        bytes.put_i32(header.batch_length);
        bytes.put_i32(epoch);
        bytes.put_slice(&made.batch.bytes[16..]);
        StoredBatch {
            header,
            bytes: bytes.freeze(),
            timestamps: made.timestamps.clone(),
            commits: made.commits,
        }
    }

    pub(super) fn base(&self) -> i64 {
        self.header.base_offset.0
    }

    pub(super) fn next(&self) -> i64 {
        self.header.next_offset().0
    }

    pub(super) fn epoch(&self) -> i32 {
        self.header.partition_leader_epoch.0
    }
}

/// A batch as a producer sends it.
#[derive(Debug, Clone)]
pub(super) struct BuiltBatch {
    pub(super) batch: ValidBatch,
    pub(super) timestamps: Vec<i64>,
    pub(super) commits: Option<bool>,
}

/// A producer's state, derived from the batches.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ProducerModel {
    pub(super) epoch: i16,
    pub(super) last_sequence: i32,
    /// Batches of this epoch as (first sequence, first offset), oldest first.
    pub(super) recent: Vec<(i32, i64)>,
    /// The first offset of its open transaction.
    pub(super) open: Option<i64>,
    /// The offset ranges of the batches in its open transaction.
    pub(super) in_transaction: Vec<(i64, i64)>,
    /// The offset after its last data batch. `end` also counts markers.
    pub(super) records_end: i64,
    pub(super) end: i64,
}

/// An aborted transaction.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Aborted {
    pub(super) producer: i64,
    pub(super) first: i64,
    /// The offset ranges of its batches.
    pub(super) records: Vec<(i64, i64)>,
    /// The offset of its marker.
    pub(super) last: i64,
}

/// The expected state of one log.
#[derive(Debug, Clone, Default)]
pub(super) struct Model {
    pub(super) batches: Vec<StoredBatch>,
    pub(super) maybe: Vec<StoredBatch>,
    pub(super) start: i64,
    pub(super) end: i64,
    /// The offset below which data must survive a power loss.
    pub(super) flushed: i64,
    pub(super) high_watermark: i64,
    /// The log start offset in the durable checkpoint.
    pub(super) floor: i64,
    /// The highest log start offset that an interrupted operation may have produced.
    pub(super) start_max: i64,
    /// The highest log end offset at which the offsets were passed to the checkpoints.
    pub(super) checkpointed_end: i64,
    /// The target offset of an interrupted truncation.
    pub(super) cut: Option<i64>,
    /// The number of truncations.
    pub(super) cuts: u64,
    /// The CRC of every batch ever written, by leader epoch and offset.
    written: BTreeMap<(i32, i64), u32>,
}

impl Model {
    /// Adds a batch that was appended successfully.
    pub(super) fn push(&mut self, kept: StoredBatch) -> Result<(), Fault> {
        self.note_written(&kept)?;
        self.end = kept.next();
        self.batches.push(kept);
        Ok(())
    }

    /// Checks that an (epoch, offset) pair is never used for two different batches.
    pub(super) fn note_written(&mut self, kept: &StoredBatch) -> Result<(), Fault> {
        let place = (kept.epoch(), kept.base());
        let known = self.written.entry(place).or_insert(kept.header.crc);
        if *known == kept.header.crc {
            Ok(())
        } else {
            Err(format!(
                "{place:?} (epoch, offset) was used for two batches"
            ))
        }
    }

    /// Removes the records at or above `offset`, including the whole batch that contains it.
    pub(super) fn cut(&mut self, offset: i64) {
        if offset >= self.end {
            return;
        }
        self.end = self.boundary(offset);
        let end = self.end;
        self.batches.retain(|kept| kept.next() <= end);
        self.flushed = self.flushed.min(end);
        self.high_watermark = self.high_watermark.min(end);
        self.start = self.start.min(end);
        self.cuts += 1;
    }

    /// Returns the log end offset after a truncation to `offset`. If the log starts within the
    /// removed batch, it continues at its start offset.
    pub(super) fn boundary(&self, offset: i64) -> i64 {
        let holds = |kept: &&StoredBatch| (kept.base()..kept.next()).contains(&offset);
        self.batches
            .iter()
            .find(holds)
            .map_or(offset.min(self.end), StoredBatch::base)
            .max(self.start.min(offset))
    }

    /// Returns the batches that are not entirely below the log start offset.
    pub(super) fn visible(&self) -> impl Iterator<Item = &StoredBatch> {
        self.batches.iter().filter(|kept| kept.next() > self.start)
    }

    /// Returns the offset `share` percent of the way from the log start to `of`.
    pub(super) fn at_share(&self, share: i64, of: i64) -> i64 {
        self.start + (of - self.start).max(0) * share / 100
    }

    /// Derives the producer states and the aborted transactions from the batches.
    pub(super) fn producers(&self) -> (BTreeMap<i64, ProducerModel>, Vec<Aborted>) {
        let (mut producers, mut aborted) = (BTreeMap::<i64, ProducerModel>::new(), Vec::new());
        for kept in &self.batches {
            let header = &kept.header;
            if header.producer_id == ProducerId::NONE {
                continue;
            }
            let id = header.producer_id.0;
            let epoch = header.producer_epoch.0;
            let known = producers.entry(id).or_insert_with(|| ProducerModel {
                epoch,
                last_sequence: -1,
                ..ProducerModel::default()
            });
            if known.epoch != epoch {
                known.epoch = epoch;
                known.last_sequence = -1;
                known.recent.clear();
            }
            known.end = kept.next();
            if let Some(commits) = kept.commits {
                let first = known.open.take();
                let records = std::mem::take(&mut known.in_transaction);
                if let Some(first) = first.filter(|_| !commits) {
                    aborted.push(Aborted {
                        producer: id,
                        first,
                        records,
                        last: kept.base(),
                    });
                }
                continue;
            }
            known.last_sequence = header.last_sequence();
            known.records_end = kept.next();
            known.recent.push((header.base_sequence, kept.base()));
            if header.is_transactional() {
                known.open.get_or_insert(kept.base());
                known.in_transaction.push((kept.base(), kept.next()));
            }
        }
        (producers, aborted)
    }

    pub(super) fn producer(&self, id: i64) -> Option<ProducerModel> {
        self.producers().0.remove(&id)
    }

    /// Returns the end offset of a leader epoch.
    pub(super) fn end_of_epoch(&self, epoch: i32) -> i64 {
        self.batches
            .iter()
            .find(|kept| kept.epoch() > epoch)
            .map_or(self.end, StoredBatch::base)
    }
}

/// Returns a producer's current epoch, or 0 for a new producer.
pub(super) fn producer_epoch(known: Option<&ProducerModel>) -> ProducerEpoch {
    ProducerEpoch(known.map_or(0, |known| known.epoch))
}
