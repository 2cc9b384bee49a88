//! Decodes Produce requests.

use std::ops::Range;

use bytes::Bytes;

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::protocol::error::ProtocolError;
use crate::protocol::messages::StrBytes;
use crate::protocol::reader::Reader;
use crate::protocol::{TopicKey, api_key};

/// A decoded Produce request. All partitions are in one list, and each topic has a range of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProduceRequest {
    /// The transactional id, if the producer has one.
    pub transactional_id: Option<StrBytes>,
    /// 0: no response, 1: after the leader's append, -1: after all in-sync replicas have the
    /// records. Any other value is reported as an error for each partition, not as a decoding
    /// error.
    pub acks: i16,
    /// How long to wait for the replicas, in milliseconds.
    pub timeout_ms: i32,
    topics: Vec<TopicData>,
    partitions: Vec<PartitionData>,
}

/// A topic of a request. Its partitions are returned by [`ProduceRequest::topics`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicData {
    /// The topic's name or id.
    pub topic: TopicKey,
    partitions: Range<usize>,
}

/// The records for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionData {
    /// The partition index.
    pub index: i32,
    /// The batches, as a slice of the frame. Null is a client error, which `api` reports.
    pub records: Option<Bytes>,
}

/// The shortest encodings: an empty topic (length, empty array, and tags) and a partition.
const TOPIC_BYTES_MIN: usize = 3;
const PARTITION_BYTES_MIN: usize = 6;

impl ProduceRequest {
    /// Decodes the body of a request.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] outside 3 to 13, [`ProtocolError::Malformed`] if the
    /// body is not well-formed. As in Kafka, trailing bytes are ignored.
    pub fn decode(body: Bytes, api_version: i16) -> Result<ProduceRequest, ProtocolError> {
        if !VERSIONS.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::PRODUCE,
                api_version,
            });
        }
        let flexible = api_version >= FLEXIBLE_FROM;
        let mut reader = Reader::for_frame(&body);
        let transactional_id = reader.nullable_string(flexible)?;
        let acks = reader.i16()?;
        let timeout_ms = reader.i32()?;
        let count = reader.count(flexible, TOPIC_BYTES_MIN)?;
        let mut topics = Vec::with_capacity(count.min(16));
        let mut partitions = Vec::new();
        for _ in 0..count {
            topics.push(decode_topic(&mut reader, api_version, &mut partitions)?);
        }
        if flexible {
            reader.skip_tagged_fields()?;
        }
        Ok(ProduceRequest {
            transactional_id,
            acks,
            timeout_ms,
            topics,
            partitions,
        })
    }

    /// Decodes only `acks` from the body of a request.
    ///
    /// # Errors
    /// [`ProtocolError::Malformed`] if the body ends before that field.
    pub fn decode_acks(body: &Bytes, api_version: i16) -> Result<i16, ProtocolError> {
        let mut reader = Reader::for_frame(body);
        reader.nullable_string(api_version >= FLEXIBLE_FROM)?;
        reader.i16()
    }

    /// Returns the topics in request order, each with its partitions.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = (&TopicKey, &[PartitionData])> {
        self.topics
            .iter()
            .map(|topic| (&topic.topic, &self.partitions[topic.partitions.clone()]))
    }

    /// Returns the total number of partitions in the request.
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Replaces the strings with copies, so that only the records keep the frame in memory.
    #[doc(hidden)]
    pub fn detach_from_frame(&mut self) {
        let names = self.topics.iter_mut().filter_map(|it| match &mut it.topic {
            TopicKey::Name(name) => Some(name),
            TopicKey::Id(_) => None,
        });
        for text in names.chain(&mut self.transactional_id) {
            *text = text.as_str().into();
        }
    }

    /// Moves the records of all partitions out, in the order of [`topics`](Self::topics). The rest
    /// of the request remains available for building the response.
    pub fn take_records(&mut self) -> impl Iterator<Item = Option<Bytes>> + '_ {
        self.partitions
            .iter_mut()
            .map(|partition| partition.records.take())
    }
}

fn decode_topic(
    reader: &mut Reader<'_>,
    api_version: i16,
    partitions: &mut Vec<PartitionData>,
) -> Result<TopicData, ProtocolError> {
    let flexible = api_version >= FLEXIBLE_FROM;
    let topic = if api_version >= TOPIC_IDS_FROM {
        TopicKey::Id(reader.uuid()?)
    } else {
        TopicKey::Name(reader.string(flexible)?)
    };
    let count = reader.count(flexible, PARTITION_BYTES_MIN)?;
    let start = partitions.len();
    partitions.reserve(count.min(64));
    for _ in 0..count {
        let index = reader.i32()?;
        let records = reader.nullable_bytes(flexible)?;
        if flexible {
            reader.skip_tagged_fields()?;
        }
        partitions.push(PartitionData { index, records });
    }
    if flexible {
        reader.skip_tagged_fields()?;
    }
    Ok(TopicData {
        topic,
        partitions: start..partitions.len(),
    })
}
