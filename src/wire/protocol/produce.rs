//! The hand-written codec for Produce, versions 3 to 13.
//!
//! Every produced batch passes through it, so decoding allocates only two small lists, and records
//! are slices of the frame. Versions: flexible encoding from 9, leader and endpoints in responses
//! from 10 (KIP-951), topic ids from 13 (KIP-516).

mod outbound;
mod request;
mod response;
#[cfg(test)]
mod tests;

pub use outbound::{OutboundProduce, OutboundTopic};
pub use request::{PartitionData, ProduceRequest, TopicData};
pub use response::{PartitionResult, ProduceEncoder, RecordError};

/// The first flexible version.
const FLEXIBLE_FROM: i16 = 9;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The versions that can be read and written.
const VERSIONS: std::ops::RangeInclusive<i16> = 3..=13;

// The names of earlier releases.
#[doc(hidden)]
pub use self::PartitionResult as PartitionAnswer;
