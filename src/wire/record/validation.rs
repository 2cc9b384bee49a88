//! Validates produced batches and converts them to their stored form.
//!
//! Called by `api` for each partition of a Produce request. The checks are those of Kafka's
//! `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords` and `LogValidator`, in
//! the same order. Four cases that Kafka truncates, renumbers or ignores are rejected with
//! INVALID_RECORD or INVALID_TIMESTAMP: bytes after the batch, offset deltas that do not count up
//! from zero, a producer id without an epoch, and `LogAppendTime` set by a producer.
//!
//! Invariant: each record is parsed once, and a valid record causes no allocation.

use bytes::{Bytes, BytesMut};

use crate::model::{Offset, Timestamp};

use super::attributes::{Codec, TimestampType};
use super::batch_header::{BatchError, BatchHeader, seal, verify_crc};
use super::recompress::{check_size, recompress};
use super::record_reader::{Heads, RecordBytes, Scratch, open};
use super::record_view::RecordFault;
use super::rules::{InvalidBatch, ProduceRules, RecordError, TopicCompression, ValidBatch};

/// The maximum number of record errors reported; a batch can have 100,000 records.
const RECORD_ERRORS_MAX: usize = 100;

/// Validates the records produced to one partition, which must be exactly one batch, and returns
/// the batch to store. The bytes are unchanged unless `LogAppendTime`, `compression.type` or a
/// wrong max timestamp in the header requires a rewrite.
pub fn validate_produce(
    batch: Bytes,
    rules: &ProduceRules,
    scratch: &mut Scratch,
) -> Result<ValidBatch, InvalidBatch> {
    validate_produce_within(batch, rules, usize::MAX, scratch)
}

/// Like [`validate_produce`], but also rejects a compressed batch with a record that decompresses
/// to more than `record_bytes_max` bytes (`max.decompressed.message.bytes`).
pub fn validate_produce_within(
    batch: Bytes,
    rules: &ProduceRules,
    record_bytes_max: usize,
    scratch: &mut Scratch,
) -> Result<ValidBatch, InvalidBatch> {
    let (header, codec) = check_batch(&batch, rules)?;
    let summary = match open(codec, &batch, rules.decompressed_bytes_max, scratch) {
        RecordBytes::Plain(records) => check_records(records, &header, rules),
        RecordBytes::Stream(mut window) => {
            let summary = check_records(&mut window, &header, rules);
            // As in Kafka, an oversized record takes precedence over other errors.
            check_record_size(window.largest_record(), record_bytes_max).and(summary)
        }
    };
    let valid = summary.and_then(|summary| store(batch, header, codec, summary, rules, scratch));
    scratch.trim();
    valid
}

impl ValidBatch {
    /// Replaces the log append time, if the batch has one.
    #[doc(hidden)]
    pub fn renew_log_append_time(&mut self, now: Timestamp) {
        if self.header.timestamp_type() == TimestampType::LogAppendTime {
            let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
            self.header.max_timestamp = now;
            self.header = seal(self.header, &mut bytes);
            self.bytes = bytes.freeze();
        }
    }

    /// Validates a batch that the broker built itself, such as a transaction marker. The format is
    /// checked, but restrictions on producers, such as the ban on control records, do not apply.
    pub fn from_builder(batch: Bytes, scratch: &mut Scratch) -> Result<ValidBatch, InvalidBatch> {
        let header = check_frame(&batch)?;
        check_crc(&header, &batch)?;
        let codec = header.codec().map_err(RecordFault::UnknownCodec)?;
        let lenient = ProduceRules {
            max_message_bytes: usize::MAX,
            compression: TopicCompression::Producer,
            timestamp_type: TimestampType::LogAppendTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: i64::MAX,
            key_required: false,
            zstd_allowed: true,
            decompressed_bytes_max: usize::MAX,
            now: header.max_timestamp,
        };
        let summary = match open(codec, &batch, usize::MAX, scratch) {
            RecordBytes::Plain(records) => check_records(records, &header, &lenient),
            RecordBytes::Stream(mut window) => check_records(&mut window, &header, &lenient),
        };
        let offset_delta_of_max_timestamp = match header.timestamp_type() {
            TimestampType::CreateTime => summary?.offset_delta_of_max_timestamp,
            TimestampType::LogAppendTime => summary.map(|_| 0)?,
        };
        Ok(ValidBatch {
            header,
            bytes: batch,
            offset_delta_of_max_timestamp,
        })
    }
}

/// Validates everything except the records.
fn check_batch(batch: &[u8], rules: &ProduceRules) -> Result<(BatchHeader, Codec), InvalidBatch> {
    let header = check_frame(batch)?;
    if header.codec() == Ok(Codec::Zstd) && !rules.zstd_allowed {
        return Err(InvalidBatch::UnsupportedCompression {
            message: "zstd requires Produce version 7 or later".to_owned(),
        });
    }
    if header.base_offset != Offset::ZERO {
        return reject(format!(
            "the base offset of a produced batch must be 0, not {}",
            header.base_offset
        ));
    }
    check_size(batch.len(), rules)?;
    check_crc(&header, batch)?;
    let codec = header.codec().map_err(RecordFault::UnknownCodec)?;
    check_header(&header)?;
    Ok((header, codec))
}

/// Checks that the input is exactly one complete batch with magic 2.
fn check_frame(batch: &[u8]) -> Result<BatchHeader, InvalidBatch> {
    let header = match BatchHeader::parse(batch) {
        Ok(header) => header,
        Err(error @ (BatchError::Partial { .. } | BatchError::Magic(0 | 1))) => {
            return reject(error.to_string());
        }
        Err(error) => {
            return Err(InvalidBatch::Corrupt {
                message: error.to_string(),
            });
        }
    };
    if header.size() > batch.len() {
        let error = BatchError::Partial {
            available: batch.len(),
            needed: header.size(),
        };
        return reject(error.to_string());
    }
    if header.size() < batch.len() {
        return reject(format!(
            "{} bytes follow the batch; exactly one batch per partition is allowed",
            batch.len() - header.size()
        ));
    }
    Ok(header)
}

fn check_crc(header: &BatchHeader, batch: &[u8]) -> Result<(), InvalidBatch> {
    if verify_crc(batch) {
        return Ok(());
    }
    Err(InvalidBatch::Corrupt {
        message: format!(
            "the batch does not have the checksum {:#010x} it claims",
            header.crc
        ),
    })
}

/// Validates the header's record count, producer fields and attributes.
fn check_header(header: &BatchHeader) -> Result<(), InvalidBatch> {
    let count = header.records_count;
    let last = header.last_offset_delta;
    if count <= 0 || last != count - 1 {
        return reject(format!(
            "a count of {count} records does not match a last offset delta of {last}"
        ));
    }
    if header.is_control() {
        return reject("producers may not write control records".to_owned());
    }
    if header.has_producer_id() && (header.base_sequence < 0 || header.producer_epoch.0 < 0) {
        return reject(format!(
            "producer id {} needs an epoch and a sequence, not {} and {}",
            header.producer_id, header.producer_epoch.0, header.base_sequence
        ));
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(InvalidBatch::InvalidTimestamp {
            message: "producers may not set the timestamp type LogAppendTime".to_owned(),
            record_errors: Vec::new(),
        });
    }
    Ok(())
}

/// The largest timestamp among the records of a batch.
struct Summary {
    max_timestamp: Timestamp,
    offset_delta_of_max_timestamp: i32,
}

fn check_records(
    mut heads: impl Heads,
    header: &BatchHeader,
    rules: &ProduceRules,
) -> Result<Summary, InvalidBatch> {
    let checks_timestamps = rules.timestamp_type == TimestampType::CreateTime;
    let earliest = rules.now.0.saturating_sub(rules.timestamp_before_max_ms);
    let latest = rules.now.0.saturating_add(rules.timestamp_after_max_ms);
    let mut record_errors = RecordErrors::default();
    let mut max_timestamp = Timestamp::NONE.0;
    let mut max_timestamp_index = 0;
    for index in 0..header.records_count {
        let head = heads.next()?;
        if head.offset_delta != index {
            return Err(misnumbered(index, head.offset_delta));
        }
        let timestamp = header
            .base_timestamp
            .0
            .checked_add(head.timestamp_delta)
            .ok_or(RecordFault::Malformed("timestamp delta"))?;
        if timestamp > max_timestamp {
            max_timestamp = timestamp;
            max_timestamp_index = index;
        }
        if rules.key_required && !head.has_key {
            record_errors.add_missing_key(index);
        } else if checks_timestamps
            && !(earliest..=latest).contains(&timestamp)
            && timestamp != Timestamp::NONE.0
        {
            record_errors.add_timestamp(index, timestamp, earliest, latest);
        }
    }
    heads.finish()?;
    record_errors.into_result()?;
    Ok(Summary {
        max_timestamp: Timestamp(max_timestamp),
        offset_delta_of_max_timestamp: max_timestamp_index,
    })
}

fn check_record_size(largest: usize, bytes_max: usize) -> Result<(), InvalidBatch> {
    if largest <= bytes_max {
        return Ok(());
    }
    reject(format!(
        "a record has {largest} bytes when decompressed, but max.decompressed.message.bytes is {bytes_max}"
    ))
}

/// Counts invalid records and keeps the first [`RECORD_ERRORS_MAX`] errors.
#[derive(Default)]
struct RecordErrors {
    errors: Vec<RecordError>,
    count: usize,
    timestamps: bool,
}

impl RecordErrors {
    #[cold]
    fn add_missing_key(&mut self, index: i32) {
        self.add(index, || {
            "a compacted topic requires a key in every record".to_owned()
        });
    }

    #[cold]
    fn add_timestamp(&mut self, index: i32, timestamp: i64, earliest: i64, latest: i64) {
        self.timestamps = true;
        self.add(index, || {
            format!("timestamp {timestamp} is outside the allowed range {earliest} to {latest}")
        });
    }

    fn add(&mut self, index: i32, message: impl FnOnce() -> String) {
        self.count += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordError {
                index,
                message: message(),
            });
        }
    }

    /// As in Kafka, any invalid timestamp makes the result INVALID_TIMESTAMP.
    fn into_result(self) -> Result<(), InvalidBatch> {
        if self.count == 0 {
            return Ok(());
        }
        let first = self.errors.first().map_or("", |error| &error.message);
        let message = format!("{} of the records were rejected: {first}", self.count);
        let record_errors = self.errors;
        Err(if self.timestamps {
            InvalidBatch::InvalidTimestamp {
                message,
                record_errors,
            }
        } else {
            InvalidBatch::InvalidRecord {
                message,
                record_errors,
            }
        })
    }
}

/// Converts a validated batch to the topic's codec and timestamp type.
fn store(
    batch: Bytes,
    header: BatchHeader,
    codec: Codec,
    summary: Summary,
    rules: &ProduceRules,
    scratch: &mut Scratch,
) -> Result<ValidBatch, InvalidBatch> {
    let target = rules.compression.target(codec);
    let mut stored = header;
    stored.attributes = header
        .attributes
        .with_timestamp_type(rules.timestamp_type)
        .with_codec(target);
    let mut max_timestamp_index = summary.offset_delta_of_max_timestamp;
    stored.max_timestamp = summary.max_timestamp;
    if rules.timestamp_type == TimestampType::LogAppendTime {
        stored.max_timestamp = rules.now;
        max_timestamp_index = 0;
    }
    let (header, bytes) = if target != codec {
        let mut rebuilt = recompress(&batch, codec, target, rules, scratch)?;
        (seal(stored, &mut rebuilt), rebuilt.into())
    } else if stored != header {
        let mut copy = BytesMut::from(batch);
        (seal(stored, &mut copy), copy.freeze())
    } else {
        (header, batch)
    };
    Ok(ValidBatch {
        header,
        bytes,
        offset_delta_of_max_timestamp: max_timestamp_index,
    })
}

fn reject<T>(message: String) -> Result<T, InvalidBatch> {
    Err(InvalidBatch::InvalidRecord {
        message,
        record_errors: Vec::new(),
    })
}

#[cold]
fn misnumbered(index: i32, offset_delta: i32) -> InvalidBatch {
    let message = format!("record {index} has offset delta {offset_delta}");
    InvalidBatch::InvalidRecord {
        message: message.clone(),
        record_errors: vec![RecordError { index, message }],
    }
}

impl From<RecordFault> for InvalidBatch {
    fn from(fault: RecordFault) -> InvalidBatch {
        InvalidBatch::InvalidRecord {
            message: fault.to_string(),
            record_errors: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests;
