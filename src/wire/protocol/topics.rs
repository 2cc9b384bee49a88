//! Encodes the topic and partition arrays of Produce and Fetch responses, except for the
//! partitions' fields.
//!
//! Array lengths precede their elements, so this checks that an encoder writes exactly as many
//! elements as it announced.

use bytes::{BufMut, BytesMut};

use super::TopicKey;
use super::error::ProtocolError;
use super::writer::{put_count, put_topic};

/// Tracks the remaining topics, and the remaining partitions of the current topic.
pub(crate) struct Topics {
    /// Whether the version is flexible (KIP-482).
    pub(crate) flexible: bool,
    by_id: bool,
    topics_left: usize,
    partitions_left: usize,
    in_topic: bool,
}

fn count_mismatch(what: &str) -> ProtocolError {
    ProtocolError::Unencodable(format!("{what} than announced"))
}

impl Topics {
    /// Writes the topic count. `by_id` selects topic ids instead of names.
    pub(crate) fn announce(
        buffer: &mut BytesMut,
        flexible: bool,
        by_id: bool,
        count: usize,
    ) -> Result<Topics, ProtocolError> {
        put_count(buffer, flexible, count)?;
        Ok(Topics {
            flexible,
            by_id,
            topics_left: count,
            partitions_left: 0,
            in_topic: false,
        })
    }

    /// Ends the previous topic and starts one with this many partitions.
    pub(crate) fn begin(
        &mut self,
        buffer: &mut BytesMut,
        topic: &TopicKey,
        partitions: usize,
    ) -> Result<(), ProtocolError> {
        if self.partitions_left > 0 {
            return Err(count_mismatch("fewer partitions"));
        }
        self.topics_left = self
            .topics_left
            .checked_sub(1)
            .ok_or_else(|| count_mismatch("more topics"))?;
        self.partitions_left = partitions;
        self.end(buffer);
        self.in_topic = true;
        put_topic(buffer, self.flexible, self.by_id, topic)?;
        put_count(buffer, self.flexible, partitions)
    }

    /// Counts one partition of the current topic.
    pub(crate) fn partition(&mut self) -> Result<(), ProtocolError> {
        self.partitions_left = self
            .partitions_left
            .checked_sub(1)
            .ok_or_else(|| count_mismatch("more partitions"))?;
        Ok(())
    }

    /// Ends the last topic.
    pub(crate) fn finish(&mut self, buffer: &mut BytesMut) -> Result<(), ProtocolError> {
        if self.partitions_left > 0 || self.topics_left > 0 {
            return Err(count_mismatch("fewer topics or partitions"));
        }
        self.end(buffer);
        Ok(())
    }

    fn end(&mut self, buffer: &mut BytesMut) {
        if std::mem::replace(&mut self.in_topic, false) && self.flexible {
            buffer.put_u8(0);
        }
    }
}
