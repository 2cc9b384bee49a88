//! What partitions hold: where it begins and ends, and deleting what is old.

use std::collections::BTreeMap;

use super::asking::{ByTopic, Intent};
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

/// A client, not a replica.
const NO_REPLICA: i32 = -1;

/// Which offset is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The first that can be read.
    Earliest,
    /// The one that comes next.
    Latest,
    /// That of the record with the largest timestamp.
    MaxTimestamp,
    /// The first that is on the leader's own disk (KIP-405).
    EarliestLocal,
    /// The last that is in tiered storage (KIP-1005).
    LatestTiered,
    /// The first that waits to be copied to tiered storage (KIP-1023).
    EarliestPendingUpload,
    /// The first whose record is as young as this, or younger.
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

/// Whether records of transactions count that are not committed (`isolation.level`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// They do.
    #[default]
    ReadUncommitted = 0,
    /// They do not.
    ReadCommitted = 1,
}

/// An offset that was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; `None` if there is no such record.
    pub offset: Option<Offset>,
    /// The timestamp of its record, where one was asked for; else [`Timestamp::NONE`].
    pub timestamp: Timestamp,
    /// The leader epoch of its record; [`LeaderEpoch::NONE`] where the broker does not say.
    pub leader_epoch: LeaderEpoch,
}

impl Admin {
    /// Offsets of partitions.
    ///
    /// # Errors
    /// Of a partition, when there is none, or its leader does not answer.
    pub async fn list_offsets(
        &self,
        partitions: BTreeMap<TopicPartition, OffsetSpec>,
        isolation: IsolationLevel,
    ) -> Result<Each<TopicPartition, ListedOffset>, ClientError> {
        self.call(async move |call| {
            let build = move |asked, timeout_ms| to_list(asked, isolation, timeout_ms);
            Ok(call
                .ask_leaders(partitions, Intent::Ask, build, listed)
                .await)
        })
        .await
    }

    /// Deletes the records before an offset, or with [`Offset::NONE`] all that are committed. Gives the
    /// first offset that is left.
    ///
    /// # Errors
    /// Of a partition, when there is none, it has no such offset, or its records may not be deleted.
    pub async fn delete_records(
        &self,
        before: BTreeMap<TopicPartition, Offset>,
    ) -> Result<Each<TopicPartition, Offset>, ClientError> {
        self.call(async move |call| {
            Ok(call
                .ask_leaders(before, Intent::Change, to_delete, deleted)
                .await)
        })
        .await
    }
}

fn to_list(
    asked: ByTopic<OffsetSpec>,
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
    let topics = asked.into_iter().map(|(name, partitions)| {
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

fn listed(answer: ListOffsetsResponse) -> Vec<(TopicPartition, Result<ListedOffset, ClientError>)> {
    let partitions = answer.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let offset = ListedOffset {
                offset: (found.offset >= 0).then_some(Offset(found.offset)),
                timestamp: Timestamp(found.timestamp),
                leader_epoch: LeaderEpoch(found.leader_epoch),
            };
            let at = TopicPartition::new(&*topic.name, found.partition_index);
            let told = ClientError::of_answer(found.error_code, None);
            (at, told.map(|()| offset))
        })
    });
    partitions.collect()
}

fn to_delete(asked: ByTopic<Offset>, timeout_ms: i32) -> DeleteRecordsRequest {
    let partition = |(index, offset): (i32, Offset)| {
        message!(DeleteRecordsPartition {
            partition_index: index,
            offset: offset.0,
        })
    };
    let topics = asked.into_iter().map(|(name, partitions)| {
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

fn deleted(answer: DeleteRecordsResponse) -> Vec<(TopicPartition, Result<Offset, ClientError>)> {
    let partitions = answer.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let at = TopicPartition::new(&*topic.name, found.partition_index);
            let told = ClientError::of_change(found.error_code, None);
            (at, told.map(|()| Offset(found.low_watermark)))
        })
    });
    partitions.collect()
}
