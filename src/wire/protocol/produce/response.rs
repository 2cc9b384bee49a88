//! Encodes Produce responses.

use bytes::{BufMut, BytesMut};

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::model::{ErrorCode, Offset, Timestamp};
use crate::protocol::error::ProtocolError;
use crate::protocol::response::Response;
use crate::protocol::topics::Topics;
use crate::protocol::writer::{
    begin_response, put_count, put_endpoints_field, put_leader_field, put_nullable_string, put_size,
};
use crate::protocol::{CurrentLeader, NodeEndpoint, TopicKey, api_key};

/// The result for one partition of a Produce request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionResult {
    /// The partition index.
    pub index: i32,
    /// [`ErrorCode::None`] if the batch was appended.
    pub error_code: ErrorCode,
    /// The offset of the first record, [`Offset::NONE`] on an error.
    pub base_offset: Offset,
    /// The time of the append if the topic uses `LogAppendTime`, otherwise [`Timestamp::NONE`].
    pub log_append_time: Timestamp,
    /// The log start offset, or [`Offset::NONE`] if unknown. Sent from version 5.
    pub log_start_offset: Offset,
    /// The records that caused the batch to be rejected. Sent from version 8.
    pub record_errors: Vec<RecordError>,
    /// A description of the error. Sent from version 8.
    pub error_message: Option<String>,
    /// The current leader, set with a leadership error. Sent from version 10.
    pub current_leader: Option<CurrentLeader>,
}

impl PartitionResult {
    /// Creates a result with only an error.
    pub fn failed(index: i32, error_code: ErrorCode, error_message: Option<String>) -> Self {
        PartitionResult {
            index,
            error_code,
            base_offset: Offset::NONE,
            log_append_time: Timestamp::NONE,
            log_start_offset: Offset::NONE,
            record_errors: Vec::new(),
            error_message,
            current_leader: None,
        }
    }
}

/// The error of one rejected record (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub batch_index: i32,
    /// A description of the error.
    pub message: Option<String>,
}

/// Encodes a response sequentially: each topic, then exactly as many partitions as it declared.
pub struct ProduceEncoder<'a> {
    buffer: &'a mut BytesMut,
    api_version: i16,
    topics: Topics,
}

impl<'a> ProduceEncoder<'a> {
    /// Starts a response with `topics` topics. `buffer` is cleared; the response takes its memory,
    /// which the buffer can reclaim once the response has been sent.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] outside 3 to 13.
    pub fn new(
        buffer: &'a mut BytesMut,
        correlation_id: i32,
        api_version: i16,
        topics: usize,
    ) -> Result<ProduceEncoder<'a>, ProtocolError> {
        if !VERSIONS.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::PRODUCE,
                api_version,
            });
        }
        let flexible = api_version >= FLEXIBLE_FROM;
        let expected = 64 + 96 * topics.min(1024);
        begin_response(buffer, expected, correlation_id, flexible);
        let by_id = api_version >= TOPIC_IDS_FROM;
        Ok(ProduceEncoder {
            topics: Topics::announce(buffer, flexible, by_id, topics)?,
            buffer,
            api_version,
        })
    }

    /// Starts a topic with this many partitions.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if the previous topic is incomplete, or the version requires
    /// the other kind of key.
    pub fn topic(&mut self, topic: &TopicKey, partitions: usize) -> Result<(), ProtocolError> {
        self.topics.begin(self.buffer, topic, partitions)
    }

    /// Writes the result for a partition of the current topic.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if there are more partitions than announced, or a message
    /// exceeds the version's length limit.
    pub fn partition(&mut self, answer: &PartitionResult) -> Result<(), ProtocolError> {
        self.topics.partition()?;
        let flexible = self.topics.flexible;
        let buffer = &mut *self.buffer;
        buffer.put_i32(answer.index);
        buffer.put_i16(answer.error_code.code());
        buffer.put_i64(answer.base_offset.0);
        buffer.put_i64(answer.log_append_time.0);
        if self.api_version >= 5 {
            buffer.put_i64(answer.log_start_offset.0);
        }
        if self.api_version >= 8 {
            put_count(buffer, flexible, answer.record_errors.len())?;
            for error in &answer.record_errors {
                buffer.put_i32(error.batch_index);
                put_nullable_string(buffer, flexible, error.message.as_deref())?;
                if flexible {
                    buffer.put_u8(0);
                }
            }
            put_nullable_string(buffer, flexible, answer.error_message.as_deref())?;
        }
        match answer.current_leader {
            Some(leader) if self.api_version >= 10 => {
                buffer.put_u8(1);
                put_leader_field(buffer, 0, leader);
            }
            _ if flexible => buffer.put_u8(0),
            _ => {}
        }
        Ok(())
    }

    /// Completes the response. `endpoints` are the addresses of the leaders named in it, sent from
    /// version 10.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if topics or partitions are missing, or the response exceeds
    /// the maximum frame size.
    pub fn finish(
        mut self,
        throttle_time_ms: i32,
        endpoints: &[NodeEndpoint],
    ) -> Result<Response, ProtocolError> {
        self.topics.finish(self.buffer)?;
        self.buffer.put_i32(throttle_time_ms);
        if self.topics.flexible {
            let sent = if self.api_version >= 10 {
                endpoints
            } else {
                &[]
            };
            put_endpoints_field(self.buffer, sent)?;
        }
        put_size(self.buffer, 0)?;
        Ok(Response::from_bytes(self.buffer.split().freeze()))
    }
}
