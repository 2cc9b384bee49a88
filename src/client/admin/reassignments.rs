//! Who has a partition: moving replicas between brokers, and electing leaders.

use std::collections::{BTreeMap, BTreeSet};

use super::asking::{Call, by_topic};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::{BrokerId, TopicPartition};
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::elect_leaders_request::TopicPartitions;
use milena_wire::protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use milena_wire::protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest,
};

/// From this version on a reassignment may be kept from changing the number of replicas (KIP-860).
const KEEP_FACTOR_FROM: i16 = 1;

/// Replicas that are moving.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionReassignment {
    /// All replicas for the time being.
    pub replicas: Vec<BrokerId>,
    /// Those that are being made.
    pub adding_replicas: Vec<BrokerId>,
    /// Those that go when the others are there.
    pub removing_replicas: Vec<BrokerId>,
}

/// Who may be elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred = 0,
    /// Any replica that is alive, if none that is in sync is. Records may be lost.
    Unclean = 1,
}

impl Admin {
    /// Has partitions move to other brokers, the preferred leader first; `None` stops a move that is
    /// under way.
    ///
    /// # Errors
    /// When no broker is reached, or the cluster refuses all; of a partition, when there is none, or no
    /// such broker.
    pub async fn alter_partition_reassignments(
        &self,
        reassignments: BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
        allow_replication_factor_change: bool,
    ) -> Result<Each<TopicPartition, ()>, ClientError> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |version| {
                let mut request = message!(AlterPartitionReassignmentsRequest {
                    timeout_ms: timeout_ms,
                    topics: reassigned(reassignments),
                });
                if version >= KEEP_FACTOR_FROM {
                    request.allow_replication_factor_change = allow_replication_factor_change;
                }
                request
            };
            let error = |answer: &AlterPartitionReassignmentsResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            ClientError::of_change(answer.error_code, answer.error_message.as_deref())?;
            let results = answer.responses.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let at = TopicPartition::new(&*topic.name, found.partition_index);
                    let told =
                        ClientError::of_change(found.error_code, found.error_message.as_deref());
                    (at, told)
                })
            });
            Ok(results.collect())
        })
        .await
    }

    /// The partitions whose replicas are moving, of these or of all.
    ///
    /// # Errors
    /// When no broker answers, or it refuses.
    pub async fn list_partition_reassignments(
        &self,
        partitions: Option<BTreeSet<TopicPartition>>,
    ) -> Result<BTreeMap<TopicPartition, PartitionReassignment>, ClientError> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(ListPartitionReassignmentsRequest {
                    timeout_ms: timeout_ms,
                    topics: partitions.map(asked),
                })
            };
            let answer = call.ask(build).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
            let found = answer.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let at = TopicPartition::new(&*topic.name, found.partition_index);
                    let reassignment = PartitionReassignment {
                        replicas: brokers(found.replicas),
                        adding_replicas: brokers(found.adding_replicas),
                        removing_replicas: brokers(found.removing_replicas),
                    };
                    (at, reassignment)
                })
            });
            Ok(found.collect())
        })
        .await
    }

    /// Elects leaders anew, of these partitions or of all that need it. One that leads already is told as
    /// [`ElectionNotNeeded`](milena_wire::model::ErrorCode::ElectionNotNeeded).
    ///
    /// # Errors
    /// When no broker is reached, or the cluster refuses all; of a partition, when nobody can lead it.
    pub async fn elect_leaders(
        &self,
        election_type: ElectionType,
        partitions: Option<BTreeSet<TopicPartition>>,
    ) -> Result<Each<TopicPartition, ()>, ClientError> {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |version| {
                let mut request = message!(ElectLeadersRequest {
                    topic_partitions: partitions.map(to_elect),
                    timeout_ms: timeout_ms,
                });
                if version >= 1 {
                    request.election_type = election_type as i8;
                }
                request
            };
            let error = |answer: &ElectLeadersResponse| Some(answer.error_code);
            let answer = call.change(build, error).await?;
            ClientError::of_change(answer.error_code, None)?;
            let results = answer.replica_election_results.into_iter();
            let results = results.flat_map(|topic| {
                topic.partition_result.into_iter().map(move |found| {
                    let at = TopicPartition::new(&*topic.topic, found.partition_id);
                    let told =
                        ClientError::of_change(found.error_code, found.error_message.as_deref());
                    (at, told)
                })
            });
            Ok(results.collect())
        })
        .await
    }
}

fn reassigned(
    partitions: BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
) -> Vec<ReassignableTopic> {
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|broker| broker.0).collect();
    let partition = |(index, replicas): (i32, Option<Vec<BrokerId>>)| {
        message!(ReassignablePartition {
            partition_index: index,
            replicas: replicas.map(ids),
        })
    };
    let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
        message!(ReassignableTopic {
            name: (&*name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
        })
    });
    topics.collect()
}

/// The numbers of partitions, by the names of their topics.
fn numbers(partitions: BTreeSet<TopicPartition>) -> impl Iterator<Item = (String, Vec<i32>)> {
    let topics = by_topic(partitions.into_iter().map(|at| (at, ())));
    topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(number, ())| number);
        (name.to_string(), partitions.collect())
    })
}

fn asked(partitions: BTreeSet<TopicPartition>) -> Vec<ListPartitionReassignmentsTopics> {
    let topics = numbers(partitions).map(|(name, numbers)| {
        message!(ListPartitionReassignmentsTopics {
            name: name.into(),
            partition_indexes: numbers,
        })
    });
    topics.collect()
}

fn to_elect(partitions: BTreeSet<TopicPartition>) -> Vec<TopicPartitions> {
    let topics = numbers(partitions).map(|(name, numbers)| {
        message!(TopicPartitions {
            topic: name.into(),
            partitions: numbers,
        })
    });
    topics.collect()
}
