//! The inputs and results of produce validation.
//!
//! `api` builds the rules from the topic configuration and maps the errors to error codes;
//! `storage` appends the valid batches. Invariant: every `ValidBatch` has passed `validation`,
//! including those that the broker built itself.

use bytes::Bytes;

use crate::model::Timestamp;

use super::attributes::{Codec, TimestampType};
use super::batch_header::BatchHeader;

/// The constraints on a produced batch, from the topic configuration and the request version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProduceRules {
    /// The largest batch, in bytes as stored (`max.message.bytes`).
    pub max_message_bytes: usize,
    /// How batches are stored (`compression.type` and its level).
    pub compression: TopicCompression,
    /// The topic's `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// How far a record's timestamp may be before `now` (`message.timestamp.before.max.ms`).
    pub timestamp_before_max_ms: i64,
    /// How far a record's timestamp may be after `now` (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: i64,
    /// Whether every record needs a key, as on a compacted topic.
    pub key_required: bool,
    /// Whether the request may use zstd: Produce version 7 and later (KIP-110).
    pub zstd_allowed: bool,
    /// The maximum decompressed size of the records of one batch.
    pub decompressed_bytes_max: usize,
    /// The wall time of the append.
    pub now: Timestamp,
}

/// How a topic stores its batches (`compression.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TopicCompression {
    /// As the producer sent them.
    #[default]
    Producer,
    /// Uncompressed.
    Uncompressed,
    /// With this codec, regardless of the producer's.
    Codec {
        /// Gzip, snappy, LZ4 or zstd.
        codec: Codec,
        /// The compression level, such as `compression.gzip.level`. Ignored by codecs without
        /// levels.
        level: i32,
    },
}

impl TopicCompression {
    /// Returns the codec in which a batch produced with `codec` is stored.
    pub fn target(self, codec: Codec) -> Codec {
        match self {
            TopicCompression::Producer => codec,
            TopicCompression::Uncompressed => Codec::None,
            TopicCompression::Codec { codec, .. } => codec,
        }
    }
}

/// A batch that may be appended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidBatch {
    /// The header of `bytes`. The base offset is 0, and the leader epoch is as the producer sent
    /// it.
    pub header: BatchHeader,
    /// The complete batch. It is unchanged unless the log append time, recompression or a wrong max
    /// timestamp required a rewrite.
    pub bytes: Bytes,
    /// The index of the first record with the max timestamp; 0 with `LogAppendTime`.
    pub offset_delta_of_max_timestamp: i32,
}

/// The reason why a produced batch was rejected. Each variant maps to one error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// CORRUPT_MESSAGE: the bytes are damaged, so a retry may succeed.
    #[error("{message}")]
    Corrupt {
        /// A description of the damage.
        message: String,
    },
    /// MESSAGE_TOO_LARGE.
    #[error("the batch has {size} bytes, but the topic's max.message.bytes is {size_max}")]
    TooLarge {
        /// Bytes of the batch as it would be stored.
        size: usize,
        /// `max.message.bytes`.
        size_max: usize,
    },
    /// INVALID_RECORD: the batch breaks the format or the topic's rules.
    #[error("{message}")]
    InvalidRecord {
        /// A description of the error.
        message: String,
        /// The errors of individual records, if any; at most the first 100.
        record_errors: Vec<RecordError>,
    },
    /// INVALID_TIMESTAMP.
    #[error("{message}")]
    InvalidTimestamp {
        /// A description of the error.
        message: String,
        /// The records with invalid timestamps or other errors; at most the first 100.
        record_errors: Vec<RecordError>,
    },
    /// UNSUPPORTED_COMPRESSION_TYPE.
    #[error("{message}")]
    UnsupportedCompression {
        /// Names the codec and why it cannot be used.
        message: String,
    },
}

impl InvalidBatch {
    /// Returns the errors of individual records (KIP-467); empty if the batch as a whole is
    /// invalid.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            InvalidBatch::InvalidRecord { record_errors, .. }
            | InvalidBatch::InvalidTimestamp { record_errors, .. } => record_errors,
            _ => &[],
        }
    }
}

/// The error of one rejected record (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub index: i32,
    /// A description of the error.
    pub message: String,
}
