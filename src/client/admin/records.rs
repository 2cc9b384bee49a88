//! Admin operations on partition contents: list offsets and delete records.

use std::collections::BTreeMap;

use super::call::{ByTopic, Intent};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicPartition};
use milena_wire::protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, ListOffsetsRequest, ListOffsetsResponse,
};

/// The replica id that identifies a client rather than a follower.
const NO_REPLICA: i32 = -1;

/// Selects the offset that [`Admin::list_offsets`] returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The offset after the last readable record.
    Latest,
    /// The offset of the record with the largest timestamp.
    MaxTimestamp,
    /// The first offset on the leader's local disk (KIP-405).
    EarliestLocal,
    /// The last offset in tiered storage (KIP-1005).
    LatestTiered,
    /// The first offset not yet uploaded to tiered storage (KIP-1023).
    EarliestPendingUpload,
    /// The first offset whose timestamp is at or after the given one.
    ForTimestamp(Timestamp),
}

impl OffsetSpec {
    fn number(self) -> i64 {
        match self {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::EarliestLocal => -4,
            OffsetSpec::LatestTiered => -5,
            OffsetSpec::EarliestPendingUpload => -6,
            OffsetSpec::ForTimestamp(timestamp) => timestamp.0,
        }
    }
}

/// Controls the visibility of transactional records (`isolation.level`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records are visible, including those of open and aborted transactions.
    #[default]
    ReadUncommitted = 0,
    /// Records of open and aborted transactions are hidden.
    ReadCommitted = 1,
}

/// An offset returned by [`Admin::list_offsets`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset, or `None` if no record matches.
    pub offset: Option<Offset>,
    /// The record's timestamp for a lookup by timestamp, otherwise [`Timestamp::NONE`].
    pub timestamp: Timestamp,
    /// The record's leader epoch, or [`LeaderEpoch::NONE`] if the broker does not report it.
    pub leader_epoch: LeaderEpoch,
}

impl Admin {
    /// Looks up one offset in each partition.
    ///
    /// # Errors
    /// A partition fails if it does not exist or its leader does not respond.
    pub fn list_offsets(
        &self,
        partitions: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> impl Future<Output = Result<Each<TopicPartition, ListedOffset>, ClientError>> {
        self.call(async move |call| {
            let build = move |requested, timeout_ms| to_list(requested, isolation, timeout_ms);
            Ok(call
                .send_to_leaders(partitions, Intent::ReadOnly, build, listed)
                .await)
        })
    }

    /// Deletes the records before the given offset in each partition and returns the new log start
    /// offsets. [`Offset::NONE`] deletes everything up to the high watermark.
    ///
    /// # Errors
    /// A partition fails if it does not exist, the offset is out of range, or deletion is not
    /// permitted.
    pub fn delete_records(
        &self,
        before: BTreeMap<TopicPartition, Offset>,
    ) -> impl Future<Output = Result<Each<TopicPartition, Offset>, ClientError>> {
        self.call(async move |call| {
            Ok(call
                .send_to_leaders(before, Intent::Mutation, to_delete, deleted)
                .await)
        })
    }
}

pub(super) fn to_list(
    requested: ByTopic<OffsetSpec>,
    isolation: IsolationLevel,
    timeout_ms: i32,
) -> ListOffsetsRequest {
    let partition = |(index, spec): (i32, OffsetSpec)| {
        message!(ListOffsetsPartition {
            partition_index: index,
            current_leader_epoch: LeaderEpoch::NONE.0,
            timestamp: spec.number(),
        })
    };
    let topics = requested.into_iter().map(|(name, partitions)| {
        message!(ListOffsetsTopic {
            name: (&*name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
        })
    });
    message!(ListOffsetsRequest {
        replica_id: NO_REPLICA,
        isolation_level: isolation as i8,
        topics: topics.collect(),
        timeout_ms: timeout_ms,
    })
}

pub(super) fn listed(
    response: ListOffsetsResponse,
) -> Vec<(TopicPartition, Result<ListedOffset, ClientError>)> {
    response
        .topics
        .into_iter()
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |found| {
                let offset = ListedOffset {
                    offset: (found.offset >= 0).then_some(Offset(found.offset)),
                    timestamp: Timestamp(found.timestamp),
                    leader_epoch: LeaderEpoch(found.leader_epoch),
                };
                let tp = TopicPartition::new(&*topic.name, found.partition_index);
                let outcome = ClientError::check_response(found.error_code, None);
                (tp, outcome.map(|()| offset))
            })
        })
        .collect()
}

fn to_delete(requested: ByTopic<Offset>, timeout_ms: i32) -> DeleteRecordsRequest {
    let partition = |(index, offset): (i32, Offset)| {
        message!(DeleteRecordsPartition {
            partition_index: index,
            offset: offset.0,
        })
    };
    let topics = requested.into_iter().map(|(name, partitions)| {
        message!(DeleteRecordsTopic {
            name: (&*name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
        })
    });
    message!(DeleteRecordsRequest {
        topics: topics.collect(),
        timeout_ms: timeout_ms,
    })
}

fn deleted(response: DeleteRecordsResponse) -> Vec<(TopicPartition, Result<Offset, ClientError>)> {
    response
        .topics
        .into_iter()
        .flat_map(|topic| {
            topic.partitions.into_iter().map(move |found| {
                let tp = TopicPartition::new(&*topic.name, found.partition_index);
                let outcome = ClientError::check_mutation(found.error_code, None);
                (tp, outcome.map(|()| Offset(found.low_watermark)))
            })
        })
        .collect()
}
