//! Writing a Produce request, for clients.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::model::TopicId;
use crate::protocol::api_key;
use crate::protocol::error::ProtocolError;
use crate::protocol::writer::{put_count, put_nullable_string, put_string};

/// A Produce request to be sent. The batches go out as they are and are not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundProduce {
    /// Whose transaction it belongs to, if to one.
    pub transactional_id: Option<Arc<str>>,
    /// 0, 1, or -1 for all replicas in sync.
    pub acks: i16,
    /// How long the broker may wait for replicas.
    pub timeout_ms: i32,
    /// What is written where.
    pub topics: Vec<OutboundTopic>,
}

/// A topic with its partitions and a batch for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboundTopic {
    /// By which versions up to 12 know it.
    pub name: Arc<str>,
    /// By which later ones do; a topic without one cannot be in them.
    pub id: TopicId,
    /// Index and batch.
    pub partitions: Vec<(i32, Bytes)>,
}

impl OutboundProduce {
    /// The body of the request, in pieces.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] for a version that is not served here, and
    /// [`ProtocolError::Unencodable`] if a name or a batch is longer than the version can say.
    pub fn encode(&self, api_version: i16) -> Result<Vec<Bytes>, ProtocolError> {
        if !VERSIONS.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::PRODUCE,
                api_version,
            });
        }
        let flexible = api_version >= FLEXIBLE_FROM;
        let (mut pieces, mut buffer) = (Vec::new(), BytesMut::with_capacity(128));
        put_nullable_string(&mut buffer, flexible, self.transactional_id.as_deref())?;
        buffer.put_i16(self.acks);
        buffer.put_i32(self.timeout_ms);
        put_count(&mut buffer, flexible, self.topics.len())?;
        for topic in &self.topics {
            match api_version >= TOPIC_IDS_FROM {
                true => buffer.put_slice(&topic.id.0),
                false => put_string(&mut buffer, flexible, &topic.name)?,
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
