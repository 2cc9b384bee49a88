//! Encodes Fetch responses.

use std::io;

use bytes::{BufMut, BytesMut};

use super::{FLEXIBLE_FROM, TOPIC_IDS_FROM, VERSIONS};
use crate::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, ProducerId};
use crate::protocol::error::ProtocolError;
use crate::protocol::response::{FileRange, Response, Segment};
use crate::protocol::topics::Topics;
use crate::protocol::writer::{
    begin_response, put_count, put_endpoints_field, put_leader_field, put_size,
};
use crate::protocol::{CurrentLeader, NodeEndpoint, TopicKey, api_key};

/// All fields of a partition in a Fetch response except its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionHead<'a> {
    /// The partition index.
    pub index: i32,
    /// [`ErrorCode::None`] if the read succeeded.
    pub error_code: ErrorCode,
    /// The high watermark, or [`Offset::NONE`] on an error.
    pub high_watermark: Offset,
    /// The last stable offset, or [`Offset::NONE`] on an error.
    pub last_stable_offset: Offset,
    /// The log start offset, or [`Offset::NONE`] on an error. Sent from version 5.
    pub log_start_offset: Offset,
    /// Set if the client's log has diverged from this one (KIP-595). Sent from version 12.
    pub diverging_epoch: Option<EpochEndOffset>,
    /// The current leader, set with a leadership error. Sent from version 12.
    pub current_leader: Option<CurrentLeader>,
    /// The snapshot a raft replica must load first. Sent from version 12.
    pub snapshot_id: Option<SnapshotId>,
    /// The aborted transactions that overlap the records; `None` (null) with `read_uncommitted`.
    pub aborted_transactions: Option<&'a [AbortedTransaction]>,
    /// The replica that the consumer should fetch from instead, or [`BrokerId::NONE`]. Sent from
    /// version 11.
    pub preferred_read_replica: BrokerId,
}

impl PartitionHead<'_> {
    /// Creates a head with only an error code.
    pub fn failed(index: i32, error_code: ErrorCode) -> PartitionHead<'static> {
        PartitionHead {
            index,
            error_code,
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            log_start_offset: Offset::NONE,
            diverging_epoch: None,
            current_leader: None,
            snapshot_id: None,
            aborted_transactions: None,
            preferred_read_replica: BrokerId::NONE,
        }
    }
}

/// The end offset of a leader epoch in the leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEndOffset {
    /// The largest epoch not above the client's.
    pub epoch: LeaderEpoch,
    /// The first offset after that epoch.
    pub end_offset: Offset,
}

/// A snapshot of a raft log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotId {
    /// The first offset that is not in it.
    pub end_offset: Offset,
    /// The epoch of its last record.
    pub epoch: LeaderEpoch,
}

/// An aborted transaction, whose records a `read_committed` consumer must skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The transaction's producer id.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
}

/// Encodes a response sequentially: each topic, then its partitions with their records. Array
/// lengths precede their elements, so the caller declares the counts in advance.
pub struct FetchEncoder<'a> {
    buffer: &'a mut BytesMut,
    api_version: i16,
    topics: Topics,
    /// The file ranges, each with the buffer position at which it is inserted, in ascending order.
    files: Vec<(usize, FileRange)>,
    file_bytes: usize,
}

impl<'a> FetchEncoder<'a> {
    /// Starts a response with `topics` topics. `buffer` is cleared; the response takes its memory,
    /// which the buffer can reclaim once the response has been sent. `session` is the top-level
    /// error code and the session id, both sent from version 7.
    ///
    /// # Errors
    /// [`ProtocolError::UnsupportedVersion`] outside 4 to 18.
    pub fn new(
        buffer: &'a mut BytesMut,
        correlation_id: i32,
        api_version: i16,
        session: (ErrorCode, i32),
        throttle_time_ms: i32,
        topics: usize,
    ) -> Result<FetchEncoder<'a>, ProtocolError> {
        if !VERSIONS.contains(&api_version) {
            return Err(ProtocolError::UnsupportedVersion {
                api_key: api_key::FETCH,
                api_version,
            });
        }
        let flexible = api_version >= FLEXIBLE_FROM;
        begin_response(buffer, 64, correlation_id, flexible);
        buffer.put_i32(throttle_time_ms);
        if api_version >= 7 {
            buffer.put_i16(session.0.code());
            buffer.put_i32(session.1);
        }
        let by_id = api_version >= TOPIC_IDS_FROM;
        Ok(FetchEncoder {
            topics: Topics::announce(buffer, flexible, by_id, topics)?,
            buffer,
            api_version,
            files: Vec::new(),
            file_bytes: 0,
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

    /// Writes a partition without records. The records field is empty rather than null, because
    /// librdkafka 2.0 stops fetching a partition whose records are null.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if there are more partitions than announced.
    pub fn partition_empty(&mut self, head: &PartitionHead<'_>) -> Result<(), ProtocolError> {
        self.partition_bytes(head, &[])
    }

    /// Writes a partition and copies its records.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if there are more partitions than announced.
    pub fn partition_bytes(
        &mut self,
        head: &PartitionHead<'_>,
        records: &[u8],
    ) -> Result<(), ProtocolError> {
        self.put_head(head)?;
        put_count(self.buffer, self.topics.flexible, records.len())?;
        self.buffer.put_slice(records);
        self.put_tail(head);
        Ok(())
    }

    /// Writes a partition whose records `read` appends directly to the response buffer. `expected`
    /// is their expected size; a different size is corrected, which may move the records. If `read`
    /// fails, the partition is written without records and with the head that `fallback` returns.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if there are more partitions than announced.
    pub fn partition_read(
        &mut self,
        head: &PartitionHead<'_>,
        expected: usize,
        read: impl FnOnce(&mut BytesMut) -> io::Result<()>,
        fallback: impl FnOnce(io::Error) -> PartitionHead<'static>,
    ) -> Result<(), ProtocolError> {
        let flexible = self.topics.flexible;
        let begin = self.buffer.len();
        self.put_head(head)?;
        let length_at = self.buffer.len();
        put_count(self.buffer, flexible, expected)?;
        let start = self.buffer.len();
        self.buffer.reserve(expected.saturating_add(64));
        if let Err(error) = read(self.buffer) {
            self.buffer.truncate(begin);
            let head = fallback(error);
            self.put_fields(&head)?;
            put_count(self.buffer, flexible, 0)?;
            self.put_tail(&head);
            return Ok(());
        }
        let actual = self.buffer.len().saturating_sub(start);
        if actual != expected {
            self.rewrite_length(length_at, start, actual)?;
        }
        self.put_tail(head);
        Ok(())
    }

    /// Writes a partition whose records are sent from their files without being read here.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if there are more partitions than announced.
    pub fn partition_files(
        &mut self,
        head: &PartitionHead<'_>,
        ranges: impl IntoIterator<Item = FileRange>,
    ) -> Result<(), ProtocolError> {
        self.put_head(head)?;
        let first = self.files.len();
        let ranges = ranges.into_iter().filter(|range| range.length > 0);
        self.files.extend(ranges.map(|range| (0, range)));
        let length = self.files[first..]
            .iter()
            .map(|(_, range)| range.length)
            .fold(0usize, usize::saturating_add);
        put_count(self.buffer, self.topics.flexible, length)?;
        for (place, _) in &mut self.files[first..] {
            *place = self.buffer.len();
        }
        self.file_bytes = self.file_bytes.saturating_add(length);
        self.put_tail(head);
        Ok(())
    }

    /// Returns the size of the response so far, including file ranges.
    pub fn len(&self) -> usize {
        self.buffer.len() + self.file_bytes
    }

    /// Always false, because a response has a header.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Completes the response. `endpoints` are the addresses of the leaders named in it, sent from
    /// version 16.
    ///
    /// # Errors
    /// [`ProtocolError::Unencodable`] if topics or partitions are missing, or the response exceeds
    /// the maximum frame size.
    pub fn finish(mut self, endpoints: &[NodeEndpoint]) -> Result<Response, ProtocolError> {
        self.topics.finish(self.buffer)?;
        if self.topics.flexible {
            let sent = if self.api_version >= 16 {
                endpoints
            } else {
                &[]
            };
            put_endpoints_field(self.buffer, sent)?;
        }
        put_size(self.buffer, self.file_bytes)?;
        let mut taken = 0;
        let mut segments = Vec::with_capacity(2 * self.files.len());
        let Some((first, _)) = self.files.first() else {
            return Ok(Response::from_bytes(self.buffer.split().freeze()));
        };
        let head = self.buffer.split_to(*first).freeze();
        taken += head.len();
        for (place, range) in self.files {
            if place > taken {
                let bytes = self.buffer.split_to(place - taken).freeze();
                taken = place;
                segments.push(Segment::Bytes(bytes));
            }
            segments.push(Segment::File(range));
        }
        if !self.buffer.is_empty() {
            segments.push(Segment::Bytes(self.buffer.split().freeze()));
        }
        Ok(Response::from_parts(head, segments))
    }

    fn put_head(&mut self, head: &PartitionHead<'_>) -> Result<(), ProtocolError> {
        self.topics.partition()?;
        self.put_fields(head)
    }

    /// Writes the partition's fields that precede its records.
    fn put_fields(&mut self, head: &PartitionHead<'_>) -> Result<(), ProtocolError> {
        let flexible = self.topics.flexible;
        let buffer = &mut *self.buffer;
        buffer.put_i32(head.index);
        buffer.put_i16(head.error_code.code());
        buffer.put_i64(head.high_watermark.0);
        buffer.put_i64(head.last_stable_offset.0);
        if self.api_version >= 5 {
            buffer.put_i64(head.log_start_offset.0);
        }
        match head.aborted_transactions {
            None if flexible => buffer.put_u8(0),
            None => buffer.put_i32(-1),
            Some(aborted) => {
                put_count(buffer, flexible, aborted.len())?;
                for transaction in aborted {
                    buffer.put_i64(transaction.producer_id.0);
                    buffer.put_i64(transaction.first_offset.0);
                    if flexible {
                        buffer.put_u8(0);
                    }
                }
            }
        }
        if self.api_version >= 11 {
            buffer.put_i32(head.preferred_read_replica.0);
        }
        Ok(())
    }

    /// Writes the partition's tagged fields, which follow its records.
    fn put_tail(&mut self, head: &PartitionHead<'_>) {
        if !self.topics.flexible {
            return;
        }
        let count = u8::from(head.diverging_epoch.is_some())
            + u8::from(head.current_leader.is_some())
            + u8::from(head.snapshot_id.is_some());
        self.buffer.put_u8(count);
        if let Some(diverging) = head.diverging_epoch {
            self.buffer.put_slice(&[0, 13]);
            self.buffer.put_i32(diverging.epoch.0);
            self.buffer.put_i64(diverging.end_offset.0);
            self.buffer.put_u8(0);
        }
        if let Some(leader) = head.current_leader {
            put_leader_field(self.buffer, 1, leader);
        }
        if let Some(snapshot) = head.snapshot_id {
            self.buffer.put_slice(&[2, 13]);
            self.buffer.put_i64(snapshot.end_offset.0);
            self.buffer.put_i32(snapshot.epoch.0);
            self.buffer.put_u8(0);
        }
    }

    /// Replaces the length prefix of records already written, moving them if the prefix changes its
    /// width.
    fn rewrite_length(
        &mut self,
        length_at: usize,
        start: usize,
        actual: usize,
    ) -> Result<(), ProtocolError> {
        let mut length = BytesMut::with_capacity(5);
        put_count(&mut length, self.topics.flexible, actual)?;
        let width = start - length_at;
        if length.len() > width {
            let more = length.len() - width;
            self.buffer.put_bytes(0, more);
            self.buffer.copy_within(start..start + actual, start + more);
        } else if length.len() < width {
            let less = width - length.len();
            self.buffer.copy_within(start..start + actual, start - less);
            self.buffer.truncate(start - less + actual);
        }
        self.buffer[length_at..length_at + length.len()].copy_from_slice(&length);
        Ok(())
    }
}
