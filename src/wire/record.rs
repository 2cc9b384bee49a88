//! Record batches, version 2 of Kafka's message format, over borrowed bytes.
//!
//! Owns the 61-byte batch header, record parsing for all five codecs, batch building, and the
//! validation of produced batches. Called by `storage` (headers, checksums, iteration), by `api`
//! (validation), and by the coordinators and clients. Invariant: every length and count in a batch
//! is checked against the available bytes before use, and none of them determines the size of an
//! allocation.
//!
//! Layout, big-endian (Kafka's `DefaultRecordBatch`):
//!
//! | from | field | | from | field |
//! |--:|---|---|--:|---|
//! | 0 | base offset, i64 | | 27 | base timestamp, i64 |
//! | 8 | length after this field, i32 | | 35 | max timestamp, i64 |
//! | 12 | partition leader epoch, i32 | | 43 | producer id, i64 |
//! | 16 | magic 2, i8 | | 51 | producer epoch, i16 |
//! | 17 | CRC-32C of 21..end, u32 | | 53 | base sequence, i32 |
//! | 21 | attributes, i16 | | 57 | count of records, i32 |
//! | 23 | last offset delta, i32 | | 61 | records, compressed as one |

mod attributes;
mod batch_header;
mod batches;
mod builder;
mod checksum;
mod closed_batch;
mod compression;
mod consumer_record;
mod control;
mod fast_path;
mod producer_record;
mod recompress;
mod record_reader;
mod record_view;
mod rewrite;
mod rules;
#[doc(hidden)]
pub mod schema_id;
mod shared_records;
mod streamed_records;
mod validation;
mod varint;
mod window;

pub use attributes::{Attributes, Codec, TimestampType};
pub use batch_header::{BatchError, BatchHeader, HEADER_SIZE, next_sequence, verify_crc};
pub use batches::{Batches, batches};
pub use builder::{BatchBuilder, BuildError};
pub use checksum::BatchChecksum;
#[doc(hidden)]
pub use checksum::crc32c;
#[doc(hidden)]
pub use closed_batch::append_without_producer;
pub use closed_batch::{ClosedBatch, with_producer_fields};
#[doc(hidden)]
pub use compression::{DecompressError, decompress};
#[doc(hidden)]
pub use consumer_record::AbortedTransactions;
pub use consumer_record::{ConsumerRecord, ConsumerRecords};
#[doc(hidden)]
pub use control::ProducerReset;
pub use control::{ControlError, ControlType, EndTransactionMarker};
pub use producer_record::{Payload, ProducerRecord};
pub use record_reader::{RecordReader, Scratch, records};
pub use record_view::{HeaderView, Headers, RecordFault, RecordView};
#[doc(hidden)]
pub use rewrite::{FilterError, filter_batch, padding_batch};
pub use rewrite::{KeptRecords, PlainRecords, empty_batch, plain_records, rewrite_batch};
pub use rules::{InvalidBatch, ProduceRules, RecordError, TopicCompression, ValidBatch};
pub use shared_records::SharedRecords;
pub use validation::{validate_produce, validate_produce_within};

// The names of earlier releases.
#[doc(hidden)]
pub use self::with_producer_fields as produced_again;

#[cfg(test)]
mod tests;
