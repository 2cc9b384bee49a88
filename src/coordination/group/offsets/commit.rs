//! Plans an offset commit: validates each partition and builds the records.

use std::sync::Arc;

use crate::config::GroupConfig;
use crate::messages::{CommitOffset, CommitOffsets, GroupError};
use milena_wire::model::{LeaderEpoch, Timestamp, TopicId};
use milena_wire::protocol::STRING_BYTES_MAX;
use milena_wire::protocol::consumer_offsets::{OffsetValue, Record};

use super::{CommittedOffsets, Planned};

impl CommittedOffsets {
    /// Plans a commit that has already passed the group's membership checks.
    pub fn plan_commit(
        group: &Arc<str>,
        wall: Timestamp,
        request: &CommitOffsets,
        config: &GroupConfig,
    ) -> Planned {
        let expires = request
            .retention_ms
            .map(|retention_ms| Timestamp(wall.0.saturating_add(retention_ms)));
        let mut records = Vec::with_capacity(request.offsets.len());
        let mut results = Vec::with_capacity(request.offsets.len());
        for offset in &request.offsets {
            // An offset with an explicit expiry is stored in a non-flexible schema.
            let unstorable = expires.is_some() && offset.metadata.len() > STRING_BYTES_MAX;
            if unstorable || is_too_long(&offset.metadata, config.offset_metadata_bytes_max) {
                results.push(Err(GroupError::OffsetMetadataTooLarge));
                continue;
            }
            records.push(Record::Offset {
                group: Arc::clone(group),
                topic: Arc::clone(&offset.topic),
                partition: offset.partition,
                value: Some(value_of(offset, wall, expires)),
            });
            results.push(Ok(()));
        }
        (records, results)
    }
}

/// Builds the value exactly as it will be decoded. Version 1, which stores an explicit expiry, has
/// neither a leader epoch nor a topic id.
fn value_of(offset: &CommitOffset, wall: Timestamp, expires: Option<Timestamp>) -> OffsetValue {
    let (leader_epoch, topic_id) = match expires {
        Some(_) => (LeaderEpoch::NONE, TopicId::ZERO),
        None => (offset.leader_epoch, offset.topic_id),
    };
    OffsetValue {
        offset: offset.offset,
        leader_epoch,
        metadata: Arc::clone(&offset.metadata),
        committed: wall,
        expires,
        topic_id,
    }
}

/// Kafka counts UTF-16 code units, not bytes.
fn is_too_long(metadata: &str, units_max: usize) -> bool {
    metadata.len() > units_max && metadata.encode_utf16().count() > units_max
}
