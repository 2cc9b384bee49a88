//! The hand-written codec for Fetch, versions 4 to 18.
//!
//! A typical incremental request lists no topics, and decoding it allocates nothing. The response
//! carries records as they are stored: small ranges are read directly into the response buffer,
//! which is then sent in one write, and large ones are sent from their files.
//!
//! Versions: sessions from 7 (KIP-227), leader epochs from 9, racks from 11, flexible encoding and
//! diverging epochs from 12, topic ids from 13, replica state from 15, endpoints from 16 (KIP-951),
//! replica directories from 17, the follower's high watermark from 18 (KIP-1166).

mod request;
mod response_decoder;
mod response_encoder;
#[cfg(test)]
mod tests;

pub use request::{FetchRequest, FetchTopic, ForgottenTopic, PartitionFetch};
pub use response_decoder::{FetchResponse, FetchedPartition};
pub use response_encoder::{
    AbortedTransaction, EpochEndOffset, FetchEncoder, PartitionHead, SnapshotId,
};

/// The `max_bytes` with which a client inside a Milena broker waits for records without receiving them.
#[doc(hidden)]
pub const WITHOUT_RECORDS: i32 = -1;

/// The first flexible version.
const FLEXIBLE_FROM: i16 = 12;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The versions that can be read and written.
const VERSIONS: std::ops::RangeInclusive<i16> = 4..=18;
