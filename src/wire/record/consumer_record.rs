//! Records as a program reads them, taken out of the batches they are stored in.
//!
//! Made by whoever fetched them: consumers, `Fetched::consumer_records` and `RecordStream`. Invariant: records come out in the order
//! of their offsets, one at a time, and nothing of them is copied but the keys of headers.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::{BatchHeader, RecordFault, Scratch, SharedRecords, TimestampType, batches, verify_crc};
use crate::model::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};

/// A record that was read, with everything its producer gave it.
///
/// Key, value and headers are parts of what was read from the log, which stays in memory as long as
/// one of them does; copy what is kept for long.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerRecord {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: i32,
    /// Its place in the partition.
    pub offset: Offset,
    /// When it was written, by its producer's clock or by the broker's, as the topic wants it
    /// (`message.timestamp.type`).
    pub timestamp: Timestamp,
    /// Which of the two that is.
    pub timestamp_type: TimestampType,
    /// Its key; `None` is null, which is not the same as empty.
    pub key: Option<Bytes>,
    /// Its value; `None` is null, which makes it a tombstone on a compacted topic.
    pub value: Option<Bytes>,
    /// Its headers, in the order in which they were added; a key may come more than once.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The epoch of the leader that took it.
    pub leader_epoch: LeaderEpoch,
}

impl ConsumerRecord {
    /// The value of the last header of this key, as Kafka's `Headers.lastHeader` has it. `None` when
    /// there is no such header, or its value is null.
    pub fn header(&self, key: &str) -> Option<&Bytes> {
        let mut last_first = self.headers.iter().rev();
        let (_, value) = last_first.find(|(name, _)| name == key)?;
        value.as_ref()
    }
}

/// Transactions that were aborted, as the log of a partition is read from its front.
#[derive(Debug, Default)]
struct Aborted {
    /// Those that begin further on, the last one first.
    to_come: Vec<(ProducerId, Offset)>,
    /// Whose transaction is open where the reader is.
    open: Vec<ProducerId>,
}

impl Aborted {
    /// Whether the records of a batch were taken back. To be asked of each batch in its turn.
    fn hides(&mut self, header: &BatchHeader) -> bool {
        let last_offset = header.last_offset();
        while let Some((producer, _)) = self.to_come.pop_if(|(_, first)| *first <= last_offset) {
            self.open.push(producer);
        }
        if header.is_control() {
            // A marker ends what its producer had open; those of committed transactions find nothing.
            self.open.retain(|producer| *producer != header.producer_id);
        }
        header.is_transactional() && self.open.contains(&header.producer_id)
    }
}

/// The records of whole batches, from an offset on, without those that the broker wrote for itself.
/// Behind a batch that cannot be read, which is one error, comes the next.
#[derive(Debug, Default)]
pub struct ConsumerRecords {
    topic: Arc<str>,
    partition: i32,
    /// The batches that were not begun yet.
    bytes: Bytes,
    batch: Option<(BatchHeader, SharedRecords)>,
    position: Offset,
    /// That of the last batch from which something came out or was passed over.
    leader_epoch: LeaderEpoch,
    end: Offset,
    decompressed_bytes_max: usize,
    aborted: Aborted,
    trusts_checksums: bool,
    scratch: Scratch,
}

impl ConsumerRecords {
    /// The records of `bytes` from `offsets.start` on; `offsets.end` is where the log goes on behind
    /// them.
    #[doc(hidden)]
    pub fn new(
        partition: &TopicPartition,
        bytes: Bytes,
        offsets: Range<Offset>,
        decompressed_bytes_max: usize,
    ) -> Self {
        ConsumerRecords {
            topic: Arc::clone(&partition.topic),
            partition: partition.partition,
            bytes,
            decompressed_bytes_max,
            ..ConsumerRecords::behind(offsets.start, offsets.end)
        }
    }

    /// No records, from an offset up to another.
    #[doc(hidden)]
    pub fn behind(position: Offset, end: Offset) -> Self {
        ConsumerRecords {
            position,
            leader_epoch: LeaderEpoch::NONE,
            end,
            ..ConsumerRecords::default()
        }
    }

    /// The same without the records of these transactions, which were aborted.
    #[doc(hidden)]
    pub fn without_aborted(mut self, mut aborted: Vec<(ProducerId, Offset)>) -> Self {
        aborted.sort_unstable_by_key(|(_, first)| std::cmp::Reverse(*first));
        self.aborted.to_come = aborted;
        self
    }

    /// The same without a look at the checksums.
    #[doc(hidden)]
    pub fn trusting_checksums(mut self) -> Self {
        self.trusts_checksums = true;
        self
    }

    /// The leader epoch of what came out last; [`LeaderEpoch::NONE`] as long as nothing did.
    #[doc(hidden)]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The first offset that neither came out nor was passed over.
    #[doc(hidden)]
    pub fn position(&self) -> Offset {
        self.position
    }

    fn find_next(&mut self) -> Result<Option<ConsumerRecord>, RecordFault> {
        while self.batch.is_some() || self.begin_batch()? {
            if let Some(record) = self.next_of_batch()? {
                return Ok(Some(record));
            }
            self.end_batch();
        }
        self.position = self.end;
        Ok(None)
    }

    /// Opens the next batch; false behind the last one.
    fn begin_batch(&mut self) -> Result<bool, RecordFault> {
        let Some(found) = batches(&self.bytes).next() else {
            return Ok(false);
        };
        let Ok((header, batch)) = found else {
            // Nobody knows where the next one begins.
            (self.bytes, self.position) = (Bytes::new(), self.end);
            return Err(RecordFault::Malformed("the header of its batch"));
        };
        let batch = self.bytes.slice_ref(batch);
        self.bytes.advance(batch.len());
        self.batch = Some((header, SharedRecords::default()));
        if self.aborted.hides(&header) || header.is_control() {
            return Ok(true);
        }
        if !self.trusts_checksums && !verify_crc(&batch) {
            return Err(RecordFault::Malformed("the checksum of its batch"));
        }
        let max = self.decompressed_bytes_max;
        let records = SharedRecords::new(&header, &batch, max, &mut self.scratch)?;
        self.batch = Some((header, records));
        Ok(true)
    }

    fn next_of_batch(&mut self) -> Result<Option<ConsumerRecord>, RecordFault> {
        let Some((header, records)) = &mut self.batch else {
            return Ok(None);
        };
        while let Some((record, bytes)) = records.next()? {
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset < self.position {
                continue;
            }
            self.position = offset + 1;
            self.leader_epoch = header.partition_leader_epoch;
            let part = |field: &[u8]| bytes.slice_ref(field);
            let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
            let headers = record.headers();
            return Ok(Some(ConsumerRecord {
                topic: Arc::clone(&self.topic),
                partition: self.partition,
                offset,
                timestamp: header.record_timestamp(record.timestamp_delta),
                timestamp_type: header.timestamp_type(),
                key: record.key.map(part),
                value: record.value.map(part),
                headers: headers
                    .map(|header| (text(header.key), header.value.map(part)))
                    .collect(),
                leader_epoch: header.partition_leader_epoch,
            }));
        }
        Ok(None)
    }

    fn end_batch(&mut self) {
        if let Some((header, _)) = self.batch.take() {
            self.position = self.position.max(header.next_offset());
            self.leader_epoch = header.partition_leader_epoch;
        }
    }
}

impl Iterator for ConsumerRecords {
    type Item = Result<ConsumerRecord, RecordFault>;

    fn next(&mut self) -> Option<Self::Item> {
        let found = self.find_next();
        if found.is_err() {
            self.end_batch();
        }
        found.transpose()
    }
}
