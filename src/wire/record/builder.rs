//! Builds record batches for the internal topics, control records, the producer and tests.
//!
//! Batches from produce requests are never rebuilt with it. Invariant: a built batch passes
//! `validation`, unless it is a control batch.

use bytes::Bytes;

use crate::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use super::attributes::{Attributes, Codec, TimestampType};
use super::batch_header::{BatchHeader, HEADER_SIZE};
use super::closed_batch::ClosedBatch;
use super::compression::Compressor;
use super::varint::{put_varint, put_varlong, varint_size};

/// The maximum uncompressed size of a batch. Half the range of the length field leaves room for
/// incompressible data, which grows slightly.
pub(super) const BATCH_BYTES_MAX: usize = i32::MAX as usize / 2;

/// Why a batch could not be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The batch has too many bytes or records.
    #[error("a batch of {bytes} bytes and {records} records is too large")]
    TooLarge {
        /// The uncompressed size of the records.
        bytes: usize,
        /// The number of records.
        records: usize,
    },
    /// The compressor failed, for example for lack of memory.
    #[error("the records cannot be compressed as {codec}: {reason}")]
    Compression {
        /// The codec's name.
        codec: &'static str,
        /// The compressor's error message.
        reason: String,
    },
}

/// Accumulates records and builds a batch from them.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    header: BatchHeader,
    /// Space for the header, followed by the uncompressed records.
    batch: Vec<u8>,
    records: usize,
    log_append_time: Option<Timestamp>,
    codec: Codec,
    level: Option<i32>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        BatchBuilder::new()
    }
}

impl BatchBuilder {
    /// An empty, uncompressed batch at offset 0, without a producer id.
    pub fn new() -> BatchBuilder {
        BatchBuilder::with_capacity(HEADER_SIZE)
    }

    /// Like [`Self::new`], but with a buffer of `bytes` preallocated.
    pub fn with_capacity(bytes: usize) -> BatchBuilder {
        let mut batch = Vec::with_capacity(bytes.max(HEADER_SIZE));
        batch.resize(HEADER_SIZE, 0);
        BatchBuilder {
            header: BatchHeader {
                base_offset: Offset::ZERO,
                batch_length: 0,
                partition_leader_epoch: LeaderEpoch::NONE,
                crc: 0,
                attributes: Attributes::default(),
                last_offset_delta: 0,
                base_timestamp: Timestamp::NONE,
                max_timestamp: Timestamp::NONE,
                producer_id: ProducerId::NONE,
                producer_epoch: ProducerEpoch::NONE,
                base_sequence: -1,
                records_count: 0,
            },
            batch,
            records: 0,
            log_append_time: None,
            codec: Codec::None,
            level: None,
        }
    }

    /// Sets the offset of the first record.
    pub fn base_offset(mut self, offset: Offset) -> Self {
        self.header.base_offset = offset;
        self
    }

    /// Sets the leader epoch of the batch.
    pub fn leader_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.header.partition_leader_epoch = epoch;
        self
    }

    /// Sets the id, epoch and base sequence of an idempotent producer.
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as transactional.
    pub fn transactional(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_transactional(true);
        self
    }

    /// Marks the batch as a control batch.
    pub fn control(mut self) -> Self {
        self.header.attributes = self.header.attributes.with_control(true);
        self
    }

    /// Sets the compression codec, at its default level.
    pub fn codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    /// Sets the compression level. Ignored by codecs without levels.
    pub fn compression_level(mut self, level: i32) -> Self {
        self.level = Some(level);
        self
    }

    /// Sets the timestamp type to `LogAppendTime`, with this time for all records.
    pub fn log_append_time(mut self, timestamp: Timestamp) -> Self {
        self.log_append_time = Some(timestamp);
        self
    }

    /// Appends a record. A header is a key and a nullable value; header keys may repeat.
    pub fn append(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) {
        self.append_within(usize::MAX, timestamp, key, value, headers);
    }

    /// Appends a record unless the uncompressed batch would exceed `bytes_max`. The first record is
    /// always appended. Returns whether the record was appended.
    pub fn append_within(
        &mut self,
        bytes_max: usize,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) -> bool {
        let (timestamp_delta, offset_delta) = self.deltas(timestamp);
        let size = body_size(timestamp_delta, offset_delta, key, value, headers);
        let whole = size + varint_size(length_of(size).into());
        if self.records == 0 {
            self.header.base_timestamp = timestamp;
        } else if self.batch.len().saturating_add(whole) > bytes_max {
            return false;
        }
        self.header.max_timestamp = self.header.max_timestamp.max(timestamp);
        let out = &mut self.batch;
        out.reserve(whole);
        put_varint(out, length_of(size));
        out.push(0);
        put_varlong(out, timestamp_delta);
        put_varint(out, offset_delta);
        put_bytes(out, key);
        put_bytes(out, value);
        put_varint(out, length_of(headers.len()));
        for (key, value) in headers {
            put_bytes(out, Some(key));
            put_bytes(out, *value);
        }
        self.records += 1;
        true
    }

    /// Returns the number of records appended.
    pub fn records(&self) -> usize {
        self.records
    }

    /// Returns the uncompressed size of the batch, including the header.
    pub fn size(&self) -> usize {
        self.batch.len()
    }

    /// Returns the value that [`Self::size`] would have after appending this record.
    pub fn size_with(
        &self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) -> usize {
        let (timestamp_delta, offset_delta) = self.deltas(timestamp);
        let size = body_size(timestamp_delta, offset_delta, key, value, headers);
        self.size() + varint_size(length_of(size).into()) + size
    }

    /// Returns the timestamp delta and offset delta of the next record.
    fn deltas(&self, timestamp: Timestamp) -> (i64, i32) {
        let base = match self.records {
            0 => timestamp,
            _ => self.header.base_timestamp,
        };
        // `build` rejects a record count that overflows.
        let offset_delta = i32::try_from(self.records).unwrap_or(i32::MAX);
        (timestamp.0.wrapping_sub(base.0), offset_delta)
    }

    /// Builds the batch. Without records the result is a bare header, like those left by
    /// compaction.
    pub fn build(self) -> Result<Bytes, BuildError> {
        self.close().map(ClosedBatch::seal)
    }

    /// Compresses the records. The producer fields can still be set on the result.
    pub fn close(self) -> Result<ClosedBatch, BuildError> {
        let mut header = self.header;
        let mut batch = self.batch;
        let too_large = BuildError::TooLarge {
            bytes: batch.len() - HEADER_SIZE,
            records: self.records,
        };
        if batch.len() > BATCH_BYTES_MAX {
            return Err(too_large);
        }
        header.records_count = i32::try_from(self.records).map_err(|_| too_large)?;
        header.last_offset_delta = (header.records_count - 1).max(0);
        if let Some(timestamp) = self.log_append_time {
            header.max_timestamp = timestamp;
            header.attributes = header
                .attributes
                .with_timestamp_type(TimestampType::LogAppendTime);
        }
        // As in Kafka, an empty batch is marked as uncompressed.
        if self.codec != Codec::None && self.records > 0 {
            header.attributes = header.attributes.with_codec(self.codec);
            batch = compress(self.codec, self.level, &batch[HEADER_SIZE..]).map_err(|reason| {
                BuildError::Compression {
                    codec: self.codec.name(),
                    reason,
                }
            })?;
        }
        Ok(ClosedBatch::new(header, batch))
    }
}

/// Returns space for a header followed by the compressed records.
fn compress(codec: Codec, level: Option<i32>, records: &[u8]) -> Result<Vec<u8>, String> {
    let mut compressor = Compressor::new(codec, level, vec![0; HEADER_SIZE])?;
    compressor.write(records)?;
    compressor.finish()
}

/// Returns the size of a record without its length prefix.
fn body_size(
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[(&[u8], Option<&[u8]>)],
) -> usize {
    let headers_size: usize = headers
        .iter()
        .map(|(key, value)| bytes_size(Some(key)) + bytes_size(*value))
        .sum();
    1 + varint_size(timestamp_delta)
        + varint_size(offset_delta.into())
        + bytes_size(key)
        + bytes_size(value)
        + varint_size(length_of(headers.len()).into())
        + headers_size
}

/// Saturates on overflow; `build` then rejects the batch as too large.
fn length_of(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

fn bytes_size(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| {
        varint_size(length_of(bytes.len()).into()) + bytes.len()
    })
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, length_of(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_within_enforces_the_limit_except_for_the_first_record() {
        let mut batch = BatchBuilder::new();
        let headers: &[(&[u8], Option<&[u8]>)] = &[(b"a", Some(b"1")), (b"b", None)];
        for (timestamp, key, value) in [
            (5, None, Some(&[b'x'; 300][..])),
            (1_000_000, Some(&b"k"[..]), None),
            (0, Some(&[]), Some(&[])),
        ] {
            let timestamp = Timestamp(timestamp);
            let size = batch.size_with(timestamp, key, value, headers);
            let is_first = batch.records() == 0;
            let fits = |batch: &mut BatchBuilder, bytes_max| {
                batch.append_within(bytes_max, timestamp, key, value, headers)
            };
            assert_eq!(fits(&mut batch.clone(), size - 1), is_first);
            assert!(fits(&mut batch, size));
            assert_eq!(batch.size(), size);
        }
    }
}
