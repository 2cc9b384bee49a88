//! Encodes Produce requests for the producer.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::model::TopicId;
use crate::protocol::api_key;
use crate::protocol::error::ProtocolError;
use crate::protocol::writer::{put_count, put_nullable_string, put_string};

/// A Produce request to send. Encoding it does not copy the batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundProduce {
    /// The transactional id, if the producer has one.
    pub transactional_id: Option<Arc<str>>,
    /// 0, 1, or -1 for all in-sync replicas.
    pub acks: i16,
    /// How long the broker may wait for replicas.
    pub timeout_ms: i32,
    /// The batches, by topic.
    pub topics: Vec<OutboundTopic>,
}

/// A topic with its partitions and a batch for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundTopic {
    /// The topic name, used up to version 12.
    pub name: Arc<str>,
    /// The topic id, required from version 13.
    pub id: TopicId,
    /// Pairs of partition index and batch.
    pub partitions: Vec<(i32, Bytes)>,
}

impl OutboundProduce {
    /// Encodes the request body as a sequence of buffers.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] outside 3 to 13, and [`ProtocolError::Unencodable`] if
    /// a name or a batch exceeds the version's length limit.
    pub fn encode(&self, api_version: i16) -> Result<Vec<Bytes>, ProtocolError> {
        if !VERSIONS.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::PRODUCE,
                api_version,
            });
        }
        let flexible = api_version >= FLEXIBLE_FROM;
        let mut pieces = Vec::new();
        let mut buffer = BytesMut::with_capacity(128);
        put_nullable_string(&mut buffer, flexible, self.transactional_id.as_deref())?;
        buffer.put_i16(self.acks);
        buffer.put_i32(self.timeout_ms);
        put_count(&mut buffer, flexible, self.topics.len())?;
        for topic in &self.topics {
            if api_version >= TOPIC_IDS_FROM {
                buffer.put_slice(&topic.id.0);
            } else {
                put_string(&mut buffer, flexible, &topic.name)?;
            }
            put_count(&mut buffer, flexible, topic.partitions.len())?;
            for (index, batch) in &topic.partitions {
                buffer.put_i32(*index);
                put_count(&mut buffer, flexible, batch.len())?;
                pieces.push(buffer.split().freeze());
                pieces.push(batch.clone());
                put_no_tags(&mut buffer, flexible);
            }
            put_no_tags(&mut buffer, flexible);
        }
        put_no_tags(&mut buffer, flexible);
        pieces.push(buffer.freeze());
        Ok(pieces)
    }
}

fn put_no_tags(buffer: &mut BytesMut, flexible: bool) {
    if flexible {
        buffer.put_u8(0);
    }
}
