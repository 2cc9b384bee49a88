//! Decodes fetched batches into the records that an application receives.
//!
//! Used by the consumer, `Fetched::consumer_records` and `RecordStream`. Invariant: records are
//! yielded in offset order, and only their header keys are copied. A batch that expands to more than
//! [`UNPACKED_BYTES_MAX`] is decompressed one record at a time.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use crc_fast::{CrcAlgorithm, Digest};

use super::streamed_records::StreamedRecords;
use super::{
    BatchHeader, RecordFault, RecordView, Scratch, SharedRecords, TimestampType, batches,
    verify_crc,
};
use crate::model::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};

/// The most that is decompressed into one buffer.
const UNPACKED_BYTES_MAX: usize = 4 << 20;

/// A record read from a partition.
///
/// The key, value and header values are slices of the fetched buffer and keep all of it in memory.
/// Copy them if you hold them for long.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerRecord {
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
    /// The record's offset in the partition.
    pub offset: Offset,
    /// The create time or the log append time, depending on the topic's `message.timestamp.type`.
    pub timestamp: Timestamp,
    /// The type of `timestamp`.
    pub timestamp_type: TimestampType,
    /// The key; `None` is null, which differs from empty.
    pub key: Option<Bytes>,
    /// The value; `None` is null, which is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers in their original order. Keys may repeat.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The epoch of the leader that appended the record.
    pub leader_epoch: LeaderEpoch,
    /// The producer id of the record's batch.
    #[doc(hidden)]
    pub producer_id: ProducerId,
    /// Whether the record's transaction was aborted. Set only by
    /// [`ConsumerRecords::marking_aborted`].
    #[doc(hidden)]
    pub is_aborted: bool,
}

impl ConsumerRecord {
    /// Returns the value of the last header with this key, like Kafka's `Headers.lastHeader`.
    /// Returns `None` if there is no such header or its value is null.
    pub fn header(&self, key: &str) -> Option<&Bytes> {
        let (_, value) = self.headers.iter().rfind(|(name, _)| name == key)?;
        value.as_ref()
    }

    /// Returns a checksum of the timestamp, the key and the value, by which a copy of the topic is
    /// recognized. Tables and the journals of dead letters store it.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u32 {
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        digest.update(&self.timestamp.0.to_be_bytes());
        for part in [&self.key, &self.value].into_iter().flatten() {
            digest.update(part);
        }
        digest.finalize() as u32
    }

    /// Returns the memory of the key, the value and the headers.
    #[doc(hidden)]
    pub fn memory_bytes(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers =
            headers.map(|header| size_of_val(header) + header.0.len() + length(&header.1));
        length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

/// The records of the batch that is being read.
#[derive(Debug)]
enum OpenRecords {
    Shared(SharedRecords),
    Streamed(Box<StreamedRecords>),
}

impl OpenRecords {
    fn new(
        header: &BatchHeader,
        batch: &Bytes,
        bytes_max: usize,
        scratch: &mut Scratch,
    ) -> Result<OpenRecords, RecordFault> {
        let may_stream =
            bytes_max > UNPACKED_BYTES_MAX && header.codec().is_ok_and(StreamedRecords::supports);
        let at_once = if may_stream {
            UNPACKED_BYTES_MAX
        } else {
            bytes_max
        };
        match SharedRecords::new(header, batch, at_once, scratch) {
            Err(RecordFault::DecompressedTooLarge { .. }) if may_stream => {
                *scratch = Scratch::new();
                let records = StreamedRecords::new(header, batch, bytes_max)?;
                Ok(OpenRecords::Streamed(Box::new(records)))
            }
            records => records.map(OpenRecords::Shared),
        }
    }

    #[inline]
    fn next(&mut self) -> Result<Option<(RecordView<'_>, &Bytes)>, RecordFault> {
        match self {
            OpenRecords::Shared(records) => records.next(),
            OpenRecords::Streamed(records) => records.next(),
        }
    }
}

/// Tracks aborted transactions while batches are read in offset order.
#[derive(Debug, Default)]
pub struct AbortedTransactions {
    /// Aborted transactions that start after the current position, in descending order of first
    /// offset.
    upcoming: Vec<(ProducerId, Offset)>,
    /// The producers with an aborted transaction that spans the current position.
    open: Vec<ProducerId>,
}

impl AbortedTransactions {
    /// Tracks these aborted transactions, given as producer id and first offset.
    pub fn new(mut aborted: Vec<(ProducerId, Offset)>) -> AbortedTransactions {
        aborted.sort_unstable_by_key(|(_, first)| std::cmp::Reverse(*first));
        AbortedTransactions {
            upcoming: aborted,
            open: Vec::new(),
        }
    }

    /// Whether a batch belongs to an aborted transaction. Must be called for every batch, in order.
    pub fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        let last_offset = header.last_offset();
        while let Some((producer, _)) = self.upcoming.pop_if(|(_, first)| *first <= last_offset) {
            self.open.push(producer);
        }
        if header.is_control() && header.is_transactional() {
            // A marker ends its producer's transaction. A commit marker finds no entry.
            self.open.retain(|producer| *producer != header.producer_id);
        }
        header.is_transactional() && self.open.contains(&header.producer_id)
    }
}

/// An iterator over the records of complete batches from a start offset, skipping control records.
/// An unreadable batch yields one error, and iteration continues with the next batch.
#[derive(Debug, Default)]
pub struct ConsumerRecords {
    topic: Arc<str>,
    partition: i32,
    /// The open batch and those after it.
    bytes: Bytes,
    batch: Option<(BatchHeader, OpenRecords)>,
    position: Offset,
    /// The leader epoch of the last batch that was read or skipped.
    leader_epoch: LeaderEpoch,
    end: Offset,
    decompressed_bytes_max: usize,
    aborted: AbortedTransactions,
    marks_aborted: bool,
    is_batch_aborted: bool,
    trusts_checksums: bool,
    scratch: Scratch,
}

impl ConsumerRecords {
    /// Iterates over the records of `bytes` from `offsets.start`. `offsets.end` is the position
    /// after all of them.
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

    /// Returns an iterator without records that advances from `position` to `end`.
    #[doc(hidden)]
    pub fn behind(position: Offset, end: Offset) -> Self {
        ConsumerRecords {
            position,
            leader_epoch: LeaderEpoch::NONE,
            end,
            ..ConsumerRecords::default()
        }
    }

    /// Skips the records of these aborted transactions, given as producer id and first offset.
    #[doc(hidden)]
    pub fn without_aborted(mut self, aborted: Vec<(ProducerId, Offset)>) -> Self {
        self.aborted = AbortedTransactions::new(aborted);
        self
    }

    /// Yields the records of the aborted transactions with `is_aborted` set, instead of skipping
    /// them.
    #[doc(hidden)]
    pub fn marking_aborted(mut self) -> Self {
        self.marks_aborted = true;
        self
    }

    /// Disables checksum verification.
    #[doc(hidden)]
    pub fn trusting_checksums(mut self) -> Self {
        self.trusts_checksums = true;
        self
    }

    /// Returns the leader epoch of the last consumed batch, or [`LeaderEpoch::NONE`] before the
    /// first.
    #[doc(hidden)]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Returns the first offset that has been neither yielded nor skipped.
    #[doc(hidden)]
    pub fn position(&self) -> Offset {
        self.position
    }

    /// Frees the decompressed records. The rest of the open batch is decompressed again when the
    /// iteration continues.
    #[doc(hidden)]
    pub fn release_buffers(&mut self) {
        let is_compressed = |header: &BatchHeader| header.codec() != Ok(super::Codec::None);
        self.batch.take_if(|(header, _)| is_compressed(header));
        self.scratch = Scratch::new();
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

    /// Opens the next batch. Returns false if there is none.
    fn begin_batch(&mut self) -> Result<bool, RecordFault> {
        let Some(found) = batches(&self.bytes).next() else {
            return Ok(false);
        };
        let Ok((header, batch)) = found else {
            // Without a valid header the next batch cannot be located.
            self.bytes = Bytes::new();
            self.position = self.end;
            return Err(RecordFault::Malformed("the header of its batch"));
        };
        let batch = self.bytes.slice_ref(batch);
        self.batch = Some((header, OpenRecords::Shared(SharedRecords::default())));
        self.is_batch_aborted = self.aborted.is_aborted(&header);
        if (self.is_batch_aborted && !self.marks_aborted) || header.is_control() {
            return Ok(true);
        }
        if !self.trusts_checksums && !verify_crc(&batch) {
            return Err(RecordFault::Malformed("the checksum of its batch"));
        }
        let max = self.decompressed_bytes_max;
        let records = OpenRecords::new(&header, &batch, max, &mut self.scratch)?;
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
            return Ok(Some(ConsumerRecord {
                topic: Arc::clone(&self.topic),
                partition: self.partition,
                offset,
                timestamp: header.record_timestamp(record.timestamp_delta),
                timestamp_type: header.timestamp_type(),
                key: record.key.map(part),
                value: record.value.map(part),
                headers: record
                    .headers()
                    .map(|header| (text(header.key), header.value.map(part)))
                    .collect(),
                leader_epoch: header.partition_leader_epoch,
                producer_id: header.producer_id,
                is_aborted: self.is_batch_aborted,
            }));
        }
        Ok(None)
    }

    fn end_batch(&mut self) {
        if let Some((header, _)) = self.batch.take() {
            self.bytes.advance(header.size());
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
