//! Rewrites batches for compaction, with some or all records removed (Kafka's
//! `MemoryRecords.filterTo`).
//!
//! The log cleaner uses [`filter_batch`], which holds one record at a time. Invariant: offsets, sequences, the codec, the flags, and the contents
//! and timestamps of retained records are preserved. Only the base of the timestamp deltas may
//! change.

use std::ops::Range;

use crate::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

use super::attributes::{Attributes, Codec, TimestampType};
use super::batch_header::{BatchHeader, HEADER_SIZE, seal};
use super::builder::{BATCH_BYTES_MAX, BuildError};
use super::compression::Compressor;
use super::record_reader::{RecordBytes, RecordReader, Scratch, finish_plain, open, take_body};
use super::record_view::{RecordFault, RecordView};
use super::varint::{put_varint, put_varlong, take_varlong, varint_size};
use super::window::WINDOW_BYTES;

/// The decompression buffer is shrunk to this capacity between batches.
const PLAIN_BYTES_KEPT_MAX: usize = 4 << 20;

/// Returns the records of a batch as one uncompressed slice. Compressed records are decompressed
/// into `plain`, up to `bytes_max` bytes.
pub fn plain_records<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    bytes_max: usize,
    scratch: &mut Scratch,
    plain: &'a mut Vec<u8>,
) -> Result<PlainRecords<'a>, RecordFault> {
    let codec = header.codec().map_err(RecordFault::UnknownCodec)?;
    if header.records_count < 0 {
        return Err(RecordFault::Malformed("negative count of records"));
    }
    let own = batch.get(HEADER_SIZE..).unwrap_or_default();
    let bytes = if header.records_count == 0 || codec == Codec::None {
        own
    } else {
        plain.clear();
        plain.shrink_to(PLAIN_BYTES_KEPT_MAX);
        if let RecordBytes::Stream(mut window) = open(codec, batch, bytes_max, scratch) {
            while let Some(chunk) = window.next_chunk()? {
                plain.extend_from_slice(chunk);
            }
        }
        plain
    };
    Ok(PlainRecords {
        bytes,
        position: 0,
        left: header.records_count,
    })
}

/// An iterator over uncompressed records. Clone it to iterate again.
#[derive(Debug, Clone)]
pub struct PlainRecords<'a> {
    bytes: &'a [u8],
    position: usize,
    left: i32,
}

impl<'a> PlainRecords<'a> {
    /// Returns the bytes that the ranges from [`Self::next`] index into.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the next record and its byte range, including the length prefix, or `None` after the
    /// last one.
    #[allow(
        clippy::should_implement_trait,
        reason = "an error ends the iteration, and callers propagate it with `?`"
    )]
    #[inline]
    pub fn next(&mut self) -> Result<Option<(RecordView<'a>, Range<usize>)>, RecordFault> {
        let mut rest = self.bytes.get(self.position..).unwrap_or_default();
        if self.left == 0 {
            return finish_plain(rest).map(|()| None);
        }
        self.left -= 1;
        let body = take_body(&mut rest)?;
        let record = RecordView::parse(body).map_err(RecordFault::Malformed)?;
        let start = self.position;
        self.position = self.bytes.len() - rest.len();
        Ok(Some((record, start..self.position)))
    }
}

/// The records of a batch that compaction retains.
#[derive(Debug, Default)]
pub struct KeptRecords {
    /// The byte ranges of the retained records, in order, with adjacent ranges merged.
    runs: Vec<Range<usize>>,
    records: i32,
    max_timestamp: Timestamp,
}

impl KeptRecords {
    /// Resets the set for the next batch.
    pub fn clear(&mut self) {
        self.runs.clear();
        self.records = 0;
        self.max_timestamp = Timestamp::NONE;
    }

    /// Retains the record in this byte range.
    #[inline]
    pub fn keep(&mut self, place: Range<usize>, timestamp: Timestamp) {
        self.records += 1;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        match self.runs.last_mut() {
            Some(last) if last.end == place.start => last.end = place.end,
            _ => self.runs.push(place),
        }
    }

    /// Returns the number of retained records.
    pub fn records(&self) -> i32 {
        self.records
    }
}

/// Appends a batch of the `kept` records, at least one, to `out`. `bytes` are the uncompressed
/// records of the original batch. A `delete_horizon` becomes the new base timestamp (KIP-534).
///
/// # Errors
/// If the batch would be too large or the codec fails. `out` is then unchanged.
pub fn rewrite_batch(
    header: &BatchHeader,
    bytes: &[u8],
    kept: &KeptRecords,
    delete_horizon: Option<Timestamp>,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, BuildError> {
    let mut writer = FilteredBatch::new(header, delete_horizon)?;
    for run in &kept.runs {
        let mut run = bytes.get(run.clone()).unwrap_or_default();
        while let Ok(body) = take_body(&mut run) {
            writer.push(body)?;
        }
    }
    writer.finish(kept.max_timestamp, out)
}

/// Why [`filter_batch`] failed.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error(transparent)]
    Read(#[from] RecordFault),
    #[error(transparent)]
    Build(#[from] BuildError),
}

/// Like [`rewrite_batch`], for the remaining records of `reader` that `is_kept` selects.
#[doc(hidden)]
pub fn filter_batch(
    header: &BatchHeader,
    mut reader: RecordReader<'_>,
    is_kept: impl Fn(&RecordView<'_>) -> bool,
    delete_horizon: Option<Timestamp>,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, FilterError> {
    let mut writer = FilteredBatch::new(header, delete_horizon)?;
    let mut max_timestamp = Timestamp::NONE;
    while let Some(body) = reader.next_body()? {
        let record = RecordView::parse(body).map_err(RecordFault::Malformed)?;
        if is_kept(&record) {
            max_timestamp = max_timestamp.max(header.record_timestamp(record.timestamp_delta));
            writer.push(body)?;
        }
    }
    Ok(writer.finish(max_timestamp, out)?)
}

/// A batch that is being built from some records of another.
struct FilteredBatch {
    header: BatchHeader,
    /// What is added to each timestamp delta.
    delta_change: i64,
    compressor: Compressor,
    /// Small pieces that have not been passed to the compressor yet.
    pending: Vec<u8>,
}

impl FilteredBatch {
    fn new(
        original: &BatchHeader,
        delete_horizon: Option<Timestamp>,
    ) -> Result<FilteredBatch, BuildError> {
        let mut header = BatchHeader {
            records_count: 0,
            ..*original
        };
        if let Some(horizon) = delete_horizon {
            header.base_timestamp = horizon;
            header.attributes = original.attributes.with_delete_horizon(true);
        }
        let codec = header.codec().unwrap_or_default();
        let compressor = Compressor::new(codec, None, vec![0; HEADER_SIZE]);
        Ok(FilteredBatch {
            header,
            delta_change: (original.base_timestamp.0).wrapping_sub(header.base_timestamp.0),
            compressor: compressor.map_err(|reason| compression_error(&header, reason))?,
            pending: Vec::new(),
        })
    }

    /// Appends the body of a validated record.
    fn push(&mut self, body: &[u8]) -> Result<(), BuildError> {
        let (attributes, mut rest) = body.split_first().unwrap_or((&0, body));
        let delta = take_varlong(&mut rest).unwrap_or(0);
        let delta = delta.wrapping_add(self.delta_change);
        let size = 1 + varint_size(delta) + rest.len();
        put_varint(&mut self.pending, i32::try_from(size).unwrap_or(i32::MAX));
        self.pending.push(*attributes);
        put_varlong(&mut self.pending, delta);
        self.header.records_count += 1;
        if self.pending.len() + rest.len() < WINDOW_BYTES {
            self.pending.extend_from_slice(rest);
            return Ok(());
        }
        self.compress(rest)
    }

    /// Compresses the pending bytes, and then `more`.
    fn compress(&mut self, more: &[u8]) -> Result<(), BuildError> {
        let written = self.compressor.write(&self.pending);
        self.pending.clear();
        written
            .and_then(|()| self.compressor.write(more))
            .map_err(|reason| compression_error(&self.header, reason))
    }

    fn finish(
        mut self,
        max_timestamp: Timestamp,
        out: &mut Vec<u8>,
    ) -> Result<BatchHeader, BuildError> {
        self.compress(&[])?;
        let mut header = self.header;
        let batch = self.compressor.finish();
        let mut batch = batch.map_err(|reason| compression_error(&header, reason))?;
        if batch.len() > BATCH_BYTES_MAX {
            return Err(BuildError::TooLarge {
                bytes: batch.len(),
                records: usize::try_from(header.records_count).unwrap_or(0),
            });
        }
        if header.timestamp_type() == TimestampType::CreateTime {
            header.max_timestamp = max_timestamp;
        }
        let header = seal(header, &mut batch);
        out.extend_from_slice(&batch);
        Ok(header)
    }
}

fn compression_error(header: &BatchHeader, reason: String) -> BuildError {
    let codec = header.codec().unwrap_or_default().name();
    BuildError::Compression { codec, reason }
}

/// Returns a header-only batch that preserves the last offset, producer and sequences of a batch
/// whose records were all removed (Kafka's `writeEmptyHeader`).
pub fn empty_batch(header: &BatchHeader) -> (BatchHeader, [u8; HEADER_SIZE]) {
    let attributes = Attributes::default()
        .with_timestamp_type(header.timestamp_type())
        .with_transactional(header.is_transactional())
        .with_control(header.is_control());
    let empty = BatchHeader {
        attributes,
        base_timestamp: Timestamp::NONE,
        records_count: 0,
        ..*header
    };
    let mut bytes = [0; HEADER_SIZE];
    let header = seal(empty, &mut bytes);
    (header, bytes)
}

/// Returns a header-only batch that occupies one offset.
pub fn padding_batch(offset: Offset, leader_epoch: LeaderEpoch) -> [u8; HEADER_SIZE] {
    let header = BatchHeader {
        base_offset: offset,
        batch_length: 0,
        partition_leader_epoch: leader_epoch,
        crc: 0,
        attributes: Attributes::default(),
        last_offset_delta: 0,
        base_timestamp: Timestamp::NONE,
        max_timestamp: Timestamp::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: -1,
        records_count: 0,
    };
    empty_batch(&header).1
}

#[cfg(test)]
mod tests;
