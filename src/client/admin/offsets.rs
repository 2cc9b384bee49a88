//! Admin operations on the committed offsets of consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use super::call::{Call, Intent, by_topic};
use super::{Admin, Each};
use crate::cluster::CoordinatorType;
use crate::{ClientError, OffsetAndMetadata};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};
use milena_wire::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_wire::protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use milena_wire::protocol::messages::{
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, OffsetFetchResponse,
};

/// The first version of OffsetFetch that can wait for transactions.
const REQUIRE_STABLE_FROM: i16 = 7;
/// The first version of OffsetFetch with a list of groups.
const GROUPS_FROM: i16 = 8;

impl Admin {
    /// Returns all committed offsets of each group. A group that does not exist has no offsets.
    ///
    /// # Errors
    /// A group fails if its coordinator is unreachable or rejects the request.
    pub fn list_consumer_group_offsets(
        &self,
        group_ids: Vec<String>,
    ) -> impl Future<
        Output = Result<Each<String, BTreeMap<TopicPartition, OffsetAndMetadata>>, ClientError>,
    > {
        self.call(async |call| {
            Ok(call
                .each(group_ids, |call, id| committed(call, id, false))
                .await)
        })
    }

    /// Overwrites the committed offsets of an empty group. The group is created if it does not
    /// exist.
    ///
    /// # Errors
    /// The call fails if the coordinator is unreachable. A partition fails if it does not exist or
    /// the group has members.
    pub fn alter_consumer_group_offsets(
        &self,
        group_id: &str,
        offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
        let group_id = group_id.to_owned();
        self.call(async move |call| {
            let name = group_id.clone();
            let build = move |_| {
                message!(OffsetCommitRequest {
                    group_id: name.into(),
                    topics: to_commit(offsets),
                })
            };
            let key = (CoordinatorType::Group, &*group_id);
            let (_, response) = call
                .send_to_coordinator(key, Intent::Mutation, build, |response| {
                    let partitions = response.topics.first()?.partitions.first()?;
                    Some(partitions.error_code)
                })
                .await?;
            let results = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let tp = TopicPartition::new(&*topic.name, found.partition_index);
                    (tp, ClientError::check_mutation(found.error_code, None))
                })
            });
            Ok(results.collect_tree())
        })
    }

    /// Deletes a group's committed offsets for `partitions`.
    ///
    /// # Errors
    /// The call fails if the coordinator is unreachable or the group does not exist. A partition
    /// fails if a member is subscribed to its topic.
    pub fn delete_consumer_group_offsets(
        &self,
        group_id: &str,
        partitions: BTreeSet<TopicPartition>,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
        let group_id = group_id.to_owned();
        self.call(async move |call| {
            let name = group_id.clone();
            let build = move |_| {
                message!(OffsetDeleteRequest {
                    group_id: name.into(),
                    topics: to_delete(partitions),
                })
            };
            let key = (CoordinatorType::Group, &*group_id);
            let error = |response: &milena_wire::protocol::messages::OffsetDeleteResponse| {
                Some(response.error_code)
            };
            let (_, response) = call
                .send_to_coordinator(key, Intent::Mutation, build, error)
                .await?;
            ClientError::check_mutation(response.error_code, None)?;
            let results = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |found| {
                    let tp = TopicPartition::new(&*topic.name, found.partition_index);
                    (tp, ClientError::check_mutation(found.error_code, None))
                })
            });
            Ok(results.collect_tree())
        })
    }
}

/// Returns a group's offsets. With `is_stable`, the offsets of an open transaction are an error.
pub(super) async fn committed(
    call: Call,
    group_id: String,
    is_stable: bool,
) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
    let name = group_id.clone();
    let build = move |version| {
        let mut request = message!(OffsetFetchRequest {
            require_stable: is_stable && version >= REQUIRE_STABLE_FROM,
        });
        if version >= GROUPS_FROM {
            request.groups.push(message!(OffsetFetchRequestGroup {
                group_id: name.into(),
                topics: None,
            }));
        } else {
            request.group_id = name.into();
            request.topics = None;
        }
        request
    };
    let error = |response: &OffsetFetchResponse| {
        let group = response.groups.first();
        group.map_or(response.error_code, |group| group.error_code)
    };
    let key = (CoordinatorType::Group, &*group_id);
    let (_, response) = call
        .send_to_coordinator(key, Intent::ReadOnly, build, |it| Some(error(it)))
        .await?;
    ClientError::check_response(error(&response), None)?;
    let mut offsets = BTreeMap::new();
    // The two layouts have different types with the same fields.
    macro_rules! add {
        ($topics:expr) => {
            for topic in $topics {
                for found in topic.partitions {
                    ClientError::check_response(found.error_code, None)?;
                    let committed = OffsetAndMetadata {
                        offset: Offset(found.committed_offset),
                        leader_epoch: LeaderEpoch(found.committed_leader_epoch),
                        metadata: found.metadata.as_deref().unwrap_or_default().to_owned(),
                    };
                    if committed.offset >= Offset::ZERO {
                        offsets.insert(
                            TopicPartition::new(&*topic.name, found.partition_index),
                            committed,
                        );
                    }
                }
            }
        };
    }
    add!(response.topics);
    add!(response.groups.into_iter().flat_map(|group| group.topics));
    Ok(offsets)
}

fn to_commit(
    offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
) -> Vec<OffsetCommitRequestTopic> {
    let partition = |(index, committed): (i32, OffsetAndMetadata)| {
        message!(OffsetCommitRequestPartition {
            partition_index: index,
            committed_offset: committed.offset.0,
            committed_leader_epoch: committed.leader_epoch.0,
            committed_metadata: Some(committed.metadata.into()),
        })
    };
    by_topic(offsets)
        .into_iter()
        .map(|(name, partitions)| {
            message!(OffsetCommitRequestTopic {
                name: (&*name).into(),
                partitions: partitions.into_iter().map(partition).collect(),
            })
        })
        .collect()
}

fn to_delete(partitions: BTreeSet<TopicPartition>) -> Vec<OffsetDeleteRequestTopic> {
    let partition = |(index, ()): (i32, ())| {
        message!(OffsetDeleteRequestPartition {
            partition_index: index
        })
    };
    let partitions = partitions.into_iter().map(|tp| (tp, ()));
    by_topic(partitions)
        .into_iter()
        .map(|(name, partitions)| {
            message!(OffsetDeleteRequestTopic {
                name: (&*name).into(),
                partitions: partitions.into_iter().map(partition).collect(),
            })
        })
        .collect()
}
