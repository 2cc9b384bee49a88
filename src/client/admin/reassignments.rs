//! Admin operations for partition reassignment and leader election.

use std::collections::{BTreeMap, BTreeSet};

use super::call::{Call, by_topic};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::CollectTree as _;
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

/// The first version that can forbid a change of the replication factor (KIP-860).
const KEEP_FACTOR_FROM: i16 = 1;

/// A reassignment in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionReassignment {
    /// The current replica set, including the replicas being added and removed.
    pub replicas: Vec<BrokerId>,
    /// The replicas being added.
    pub adding_replicas: Vec<BrokerId>,
    /// The replicas that are removed once the added ones have caught up.
    pub removing_replicas: Vec<BrokerId>,
}

/// The type of a leader election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the preferred (first) replica if it is in the ISR.
    Preferred = 0,
    /// Elects any live replica if no ISR member is available. Records may be lost.
    Unclean = 1,
}

impl Admin {
    /// Reassigns partitions to new replica lists, with the preferred leader first. `None` cancels a
    /// reassignment in progress.
    ///
    /// If `allow_replication_factor_change` is false, the controller rejects a list that changes
    /// the replication factor. The flag has no effect with brokers that predate KIP-860.
    ///
    /// # Errors
    /// The call fails if no broker is reachable or the whole request is rejected. A partition fails
    /// if it, or one of the brokers, does not exist.
    pub fn alter_partition_reassignments(
        &self,
        reassignments: BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
        allow_replication_factor_change: bool,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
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
            let error = |response: &AlterPartitionReassignmentsResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())?;
            let results = response.responses.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let tp = TopicPartition::new(&*topic.name, found.partition_index);
                    let outcome = ClientError::check_mutation(
                        found.error_code,
                        found.error_message.as_deref(),
                    );
                    (tp, outcome)
                })
            });
            Ok(results.collect_tree())
        })
    }

    /// Returns the reassignments in progress for `partitions`, or for all partitions if `None`.
    ///
    /// # Errors
    /// Fails if no broker responds or the request is rejected.
    pub fn list_partition_reassignments(
        &self,
        partitions: Option<BTreeSet<TopicPartition>>,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, PartitionReassignment>, ClientError>>
    {
        self.call(async move |call: Call| {
            let timeout_ms = call.timeout_ms();
            let build = move |_| {
                message!(ListPartitionReassignmentsRequest {
                    timeout_ms: timeout_ms,
                    topics: partitions.map(requested),
                })
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
            let found = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let tp = TopicPartition::new(&*topic.name, found.partition_index);
                    let reassignment = PartitionReassignment {
                        replicas: brokers(found.replicas),
                        adding_replicas: brokers(found.adding_replicas),
                        removing_replicas: brokers(found.removing_replicas),
                    };
                    (tp, reassignment)
                })
            });
            Ok(found.collect_tree())
        })
    }

    /// Triggers a leader election for `partitions`, or for all partitions that need one if `None`.
    /// A partition that already has the desired leader returns
    /// [`ElectionNotNeeded`](milena_wire::model::ErrorCode::ElectionNotNeeded).
    ///
    /// # Errors
    /// The call fails if no broker is reachable or the whole request is rejected. A partition fails
    /// if it has no eligible leader.
    pub fn elect_leaders(
        &self,
        election_type: ElectionType,
        partitions: Option<BTreeSet<TopicPartition>>,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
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
            let error = |response: &ElectLeadersResponse| Some(response.error_code);
            let response = call.mutate(build, error).await?;
            ClientError::check_mutation(response.error_code, None)?;
            let results = response
                .replica_election_results
                .into_iter()
                .flat_map(|topic| {
                    topic.partition_result.into_iter().map(move |found| {
                        let tp = TopicPartition::new(&*topic.topic, found.partition_id);
                        let outcome = ClientError::check_mutation(
                            found.error_code,
                            found.error_message.as_deref(),
                        );
                        (tp, outcome)
                    })
                });
            Ok(results.collect_tree())
        })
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
    by_topic(partitions)
        .into_iter()
        .map(|(name, partitions)| {
            message!(ReassignableTopic {
                name: (&*name).into(),
                partitions: partitions.into_iter().map(partition).collect(),
            })
        })
        .collect()
}

/// Groups partition indexes by topic name.
fn numbers(partitions: BTreeSet<TopicPartition>) -> impl Iterator<Item = (String, Vec<i32>)> {
    let topics = by_topic(partitions.into_iter().map(|tp| (tp, ())));
    topics.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(number, ())| number);
        (name.to_string(), partitions.collect())
    })
}

fn requested(partitions: BTreeSet<TopicPartition>) -> Vec<ListPartitionReassignmentsTopics> {
    numbers(partitions)
        .map(|(name, numbers)| {
            message!(ListPartitionReassignmentsTopics {
                name: name.into(),
                partition_indexes: numbers,
            })
        })
        .collect()
}

fn to_elect(partitions: BTreeSet<TopicPartition>) -> Vec<TopicPartitions> {
    numbers(partitions)
        .map(|(name, numbers)| {
            message!(TopicPartitions {
                topic: name.into(),
                partitions: numbers,
            })
        })
        .collect()
}
