//! Topics and their partitions in the answers to Produce and Fetch, but for what is in a partition.
//!
//! Counts stand in front of what they count, so an encoder that is given more or less than it
//! announced must not send what it wrote.

use bytes::{BufMut, BytesMut};

use super::TopicKey;
use super::error::ProtocolError;
use super::writer::{put_count, put_topic};

/// How many topics, and partitions of the topic at hand, are still to come.
pub(crate) struct Topics {
    /// Whether the version's fields are compact, and every structure ends with tags.
    pub(crate) flexible: bool,
    by_id: bool,
    topics_left: usize,
    partitions_left: usize,
    in_topic: bool,
}

fn wrong(what: &str) -> ProtocolError {
    ProtocolError::Unencodable(format!("{what} than announced"))
}

impl Topics {
    /// Announces this many topics, named by id or by name.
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

    /// Begins a topic with this many partitions.
    pub(crate) fn begin(
        &mut self,
        buffer: &mut BytesMut,
        topic: &TopicKey,
        partitions: usize,
    ) -> Result<(), ProtocolError> {
        if self.partitions_left > 0 {
            return Err(wrong("fewer partitions"));
        }
        let left = self.topics_left.checked_sub(1);
        self.topics_left = left.ok_or_else(|| wrong("more topics"))?;
        self.partitions_left = partitions;
        self.end(buffer);
        self.in_topic = true;
        put_topic(buffer, self.flexible, self.by_id, topic)?;
        put_count(buffer, self.flexible, partitions)
    }

    /// Counts one partition of the topic at hand.
    pub(crate) fn partition(&mut self) -> Result<(), ProtocolError> {
        let left = self.partitions_left.checked_sub(1);
        self.partitions_left = left.ok_or_else(|| wrong("more partitions"))?;
        Ok(())
    }

    /// Ends the last topic.
    pub(crate) fn finish(&mut self, buffer: &mut BytesMut) -> Result<(), ProtocolError> {
        if self.partitions_left > 0 || self.topics_left > 0 {
            return Err(wrong("fewer topics or partitions"));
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
