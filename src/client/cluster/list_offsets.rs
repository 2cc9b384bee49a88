//! Which offsets partitions have at a time, at their beginning and at their end.
//!
//! Asked by consumers that look for a position and by the admin client. Invariant: each partition is asked
//! of its leader, again when that has changed, until the deadline.

use std::collections::BTreeMap;

use tokio::task::spawn_local;
use tokio::time::Instant;

use super::{Cluster, Topics};
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};
use milena_wire::protocol::messages::ListOffsetsRequest;
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};

/// Which offset of a partition is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetSpec {
    /// The first there is.
    Earliest,
    /// The one behind the last that can be read.
    Latest,
    /// That of the first record with this timestamp or a later one.
    At(Timestamp),
}

impl OffsetSpec {
    /// Kafka's number for it.
    pub(crate) fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Earliest => -2,
            OffsetSpec::Latest => -1,
            OffsetSpec::At(Timestamp(at)) => at.max(0),
        }
    }
}

/// What a leader found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FoundOffset {
    /// The offset.
    pub(crate) offset: Offset,
    /// The timestamp of its record; [`Timestamp::NONE`] at the beginning and at the end.
    pub(crate) timestamp: Timestamp,
    /// The leader epoch of its record; [`LeaderEpoch::NONE`] if it is not known.
    pub(crate) leader_epoch: LeaderEpoch,
}

/// What was found, by partition; `None` where no record is as late as was asked.
pub(crate) type FoundOffsets = BTreeMap<TopicPartition, Option<FoundOffset>>;

/// What is asked of one leader: partitions with the leader epoch that is known, and what is looked for.
type Asked = Vec<(TopicPartition, LeaderEpoch, OffsetSpec)>;
/// What it said of each.
type Answered = Vec<(TopicPartition, Result<Option<FoundOffset>, ClientError>)>;

/// The offsets of these partitions; `None` where no record is as late as was asked. With `committed_only`
/// the end is that of the decided transactions.
///
/// # Errors
/// When a partition is refused, or its leader does not answer by the deadline.
pub(crate) async fn list_offsets(
    cluster: &Cluster,
    asked: Vec<(TopicPartition, OffsetSpec)>,
    committed_only: bool,
    deadline: Instant,
) -> Result<FoundOffsets, ClientError> {
    let mut found = BTreeMap::new();
    let mut missing: BTreeMap<_, _> = asked.into_iter().collect();
    let mut retry = cluster.retry(deadline);
    while !missing.is_empty() {
        learn_leaders(cluster, missing.keys(), deadline).await?;
        let mut leaders: BTreeMap<BrokerId, Asked> = BTreeMap::new();
        for (partition, spec) in &missing {
            let leader = cluster.leader(&partition.topic, partition.partition, deadline);
            let (leader, epoch) = leader.await?;
            let asked = leaders.entry(leader).or_default();
            asked.push((partition.clone(), epoch, *spec));
        }
        let timeout = retry.rest().min(cluster.settings().request_timeout);
        let answers = leaders.into_iter().map(|(leader, asked)| {
            let cluster = cluster.clone();
            spawn_local(async move {
                let request = request(&asked, committed_only);
                let answer = cluster.ask(leader, timeout, |_| request).await;
                answers(asked, answer.map_err(ClientError::from))
            })
        });
        let answers: Vec<_> = answers.collect();
        let mut last_error = None;
        for answer in answers {
            for (partition, offset) in answer.await.map_err(|_| ClientError::Closed)? {
                match offset {
                    Ok(offset) => {
                        missing.remove(&partition);
                        found.insert(partition, offset);
                    }
                    // A question may be asked twice, whatever became of the first.
                    Err(error) if error.is_retriable() || is_undecided(&error) => {
                        let TopicPartition { topic, partition } = &partition;
                        cluster.change_view(|view| view.forget_leader(topic, *partition));
                        last_error = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if let Some(error) = last_error
            && !retry.wait().await
        {
            return Err(error);
        }
    }
    Ok(found)
}

/// Asks once about all topics of which a leader is not known.
async fn learn_leaders(
    cluster: &Cluster,
    partitions: impl Iterator<Item = &TopicPartition>,
    deadline: Instant,
) -> Result<(), ClientError> {
    let mut names: Vec<String> = {
        let view = cluster.view();
        let unknown = partitions.filter(|one| view.leader(&one.topic, one.partition).is_none());
        unknown.map(|one| one.topic.to_string()).collect()
    };
    names.dedup();
    if names.is_empty() {
        return Ok(());
    }
    let create = false;
    cluster
        .learn(Topics::Named { names, create }, deadline)
        .await
}

fn is_undecided(error: &ClientError) -> bool {
    matches!(error, ClientError::Undecided(_))
}

fn request(asked: &Asked, committed_only: bool) -> ListOffsetsRequest {
    let topics = asked.chunk_by(|(a, ..), (b, ..)| a.topic == b.topic);
    let topics = topics.filter_map(|partitions| {
        let (TopicPartition { topic, .. }, ..) = partitions.first()?;
        let partitions = partitions.iter().map(|(partition, epoch, spec)| {
            message!(ListOffsetsPartition {
                partition_index: partition.partition,
                current_leader_epoch: epoch.0,
                timestamp: spec.timestamp(),
            })
        });
        Some(message!(ListOffsetsTopic {
            name: (&**topic).into(),
            partitions: partitions.collect(),
        }))
    });
    message!(ListOffsetsRequest {
        replica_id: BrokerId::NONE.0,
        isolation_level: i8::from(committed_only),
        topics: topics.collect(),
    })
}

fn answers(
    asked: Asked,
    answer: Result<<ListOffsetsRequest as super::RequestResponsePair>::Response, ClientError>,
) -> Answered {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => {
            let partitions = asked.into_iter().map(|(partition, ..)| partition);
            return partitions
                .map(|partition| (partition, Err(error.clone())))
                .collect();
        }
    };
    let topics = answer.topics.iter();
    let said: BTreeMap<_, _> = topics
        .flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|found| ((&*topic.name, found.partition_index), found))
        })
        .collect();
    let offset = |partition: &TopicPartition| {
        let found = said.get(&(&*partition.topic, partition.partition));
        let found = found.ok_or_else(|| ClientError::Refused {
            code: ErrorCode::UnknownServerError,
            message: Some(format!("the broker says nothing of {partition}")),
        })?;
        ClientError::of_answer(found.error_code, None)?;
        Ok((found.offset >= 0).then_some(FoundOffset {
            offset: Offset(found.offset),
            timestamp: Timestamp(found.timestamp),
            leader_epoch: LeaderEpoch(found.leader_epoch),
        }))
    };
    let partitions = asked.into_iter().map(|(partition, ..)| partition);
    partitions
        .map(|partition| {
            let offset = offset(&partition);
            (partition, offset)
        })
        .collect()
}
