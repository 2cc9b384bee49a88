//! Admin operations on share groups (KIP-932): describe them, and list, alter and delete their
//! offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::call::{Call, Intent, by_topic};
use super::groups::node;
use super::{Admin, ConsumerGroupDescription, Each, MemberDescription};
use crate::ClientError;
use crate::cluster::CoordinatorType;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{LeaderEpoch, Offset, TopicPartition};
use milena_wire::protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use milena_wire::protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use milena_wire::protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_wire::protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest, share_group_describe_response,
};

/// The progress of a share group on one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharePartitionOffsetInfo {
    /// The offset before which all records are acknowledged or archived, or `None` if no member has
    /// fetched from the partition yet.
    pub start_offset: Option<Offset>,
    /// The leader epoch in which the state was last read or written, or `None` if unknown.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The number of records that are neither acknowledged nor archived, or `None` if unknown.
    pub lag: Option<i64>,
}

impl Admin {
    /// Describes share groups. Several members may have the same partition, and no member has a
    /// target assignment.
    ///
    /// # Errors
    /// The call fails if no broker responds. A group fails if it does not exist or is not a share
    /// group.
    pub fn describe_share_groups(
        &self,
        group_ids: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, ConsumerGroupDescription>, ClientError>> {
        self.call_each(group_ids, describe)
    }

    /// Lists the start offsets and the lag of share groups. A group that does not exist has none.
    ///
    /// # Errors
    /// The call fails if no broker responds. A group fails if its coordinator rejects the request.
    pub fn list_share_group_offsets(
        &self,
        group_ids: Vec<String>,
    ) -> impl Future<
        Output = Result<
            Each<String, BTreeMap<TopicPartition, SharePartitionOffsetInfo>>,
            ClientError,
        >,
    > {
        self.call_each(group_ids, list_offsets)
    }

    /// Sets the start offsets of an empty share group, and discards the acknowledgements and
    /// delivery counts of these partitions. Creates the group if it does not exist.
    ///
    /// # Errors
    /// The call fails if the coordinator is unreachable, or the group has members or another type.
    /// A partition fails if it does not exist.
    pub fn alter_share_group_offsets(
        &self,
        group_id: &str,
        offsets: BTreeMap<TopicPartition, Offset>,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
        let group_id = group_id.to_owned();
        self.call(async move |call| alter_offsets(&call, group_id, offsets).await)
    }

    /// Deletes the offsets that an empty share group has for `topics`. Its next member starts at
    /// `share.auto.offset.reset`.
    ///
    /// # Errors
    /// The call fails if the coordinator is unreachable, or the group does not exist or has members.
    /// A topic fails if the group has no offsets for it.
    pub fn delete_share_group_offsets(
        &self,
        group_id: &str,
        topics: BTreeSet<String>,
    ) -> impl Future<Output = Result<Each<String, ()>, ClientError>> {
        let group_id = group_id.to_owned();
        self.call(async move |call| delete_offsets(&call, group_id, topics).await)
    }

    /// Deletes empty share groups and their offsets. Like Kafka's call of this name, it also deletes
    /// a group of another type.
    ///
    /// # Errors
    /// A group fails if it does not exist or still has members.
    pub async fn delete_share_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Result<Each<String, ()>, ClientError> {
        self.delete_consumer_groups(group_ids).await
    }
}

async fn describe(call: Call, group_id: String) -> Result<ConsumerGroupDescription, ClientError> {
    let request = message!(ShareGroupDescribeRequest {
        group_ids: vec![group_id.clone().into()]
    });
    let key = (CoordinatorType::Group, &*group_id);
    let (broker, group) = call
        .describe_at_coordinator(
            key,
            request,
            |it| &it.groups,
            |it| (it.error_code, it.error_message.as_deref()),
        )
        .await?;
    Ok(ConsumerGroupDescription {
        group_id,
        group_type: "Share",
        state: group.group_state.to_string(),
        partition_assignor: group.assignor_name.to_string(),
        coordinator: node(&call, broker),
        group_epoch: Some(group.group_epoch),
        target_assignment_epoch: Some(group.assignment_epoch),
        members: group.members.into_iter().map(member).collect(),
    })
}

fn member(found: share_group_describe_response::Member) -> MemberDescription {
    let assignment = found
        .assignment
        .topic_partitions
        .into_iter()
        .flat_map(|topic| {
            let name: Arc<str> = Arc::from(&*topic.topic_name);
            let tp = move |number| TopicPartition::new(Arc::clone(&name), number);
            topic.partitions.into_iter().map(tp)
        });
    MemberDescription {
        member_id: found.member_id.to_string(),
        group_instance_id: None,
        client_id: found.client_id.to_string(),
        host: found.client_host.to_string(),
        member_epoch: Some(found.member_epoch),
        assignment: assignment.collect_tree(),
        target_assignment: None,
        is_upgraded: None,
    }
}

async fn list_offsets(
    call: Call,
    group_id: String,
) -> Result<BTreeMap<TopicPartition, SharePartitionOffsetInfo>, ClientError> {
    let name = group_id.clone();
    let build = move |_| {
        message!(DescribeShareGroupOffsetsRequest {
            groups: vec![message!(DescribeShareGroupOffsetsRequestGroup {
                group_id: name.into(),
                topics: None,
            })]
        })
    };
    let key = (CoordinatorType::Group, &*group_id);
    let (_, response) = call
        .send_to_coordinator(key, Intent::ReadOnly, build, |response| {
            response.groups.first().map(|group| group.error_code)
        })
        .await?;
    let group = response.groups.into_iter().next().unwrap_or_default();
    ClientError::check_response(group.error_code, group.error_message.as_deref())?;
    let mut offsets = BTreeMap::new();
    for topic in group.topics {
        let name: Arc<str> = Arc::from(&*topic.topic_name);
        for found in topic.partitions {
            ClientError::check_response(found.error_code, found.error_message.as_deref())?;
            let has_start = found.start_offset >= 0;
            let info = SharePartitionOffsetInfo {
                start_offset: has_start.then_some(Offset(found.start_offset)),
                leader_epoch: (has_start && found.leader_epoch >= 0)
                    .then_some(LeaderEpoch(found.leader_epoch)),
                lag: (found.lag >= 0).then_some(found.lag),
            };
            offsets.insert(
                TopicPartition::new(Arc::clone(&name), found.partition_index),
                info,
            );
        }
    }
    Ok(offsets)
}

async fn alter_offsets(
    call: &Call,
    group_id: String,
    offsets: BTreeMap<TopicPartition, Offset>,
) -> Result<Each<TopicPartition, ()>, ClientError> {
    let partition = |(index, offset): (i32, Offset)| {
        message!(AlterShareGroupOffsetsRequestPartition {
            partition_index: index,
            start_offset: offset.0,
        })
    };
    let topics = by_topic(offsets).into_iter().map(|(topic, partitions)| {
        message!(AlterShareGroupOffsetsRequestTopic {
            topic_name: (&*topic).into(),
            partitions: partitions.into_iter().map(partition).collect(),
        })
    });
    let request = message!(AlterShareGroupOffsetsRequest {
        group_id: group_id.as_str().into(),
        topics: topics.collect(),
    });
    let key = (CoordinatorType::Group, &*group_id);
    let (_, response) = call
        .send_to_coordinator(
            key,
            Intent::Mutation,
            move |_| request,
            |response| Some(response.error_code),
        )
        .await?;
    ClientError::check_mutation(response.error_code, response.error_message.as_deref())?;
    let results = response.responses.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let tp = TopicPartition::new(&*topic.topic_name, found.partition_index);
            (
                tp,
                ClientError::check_mutation(found.error_code, found.error_message.as_deref()),
            )
        })
    });
    Ok(results.collect_tree())
}

async fn delete_offsets(
    call: &Call,
    group_id: String,
    topics: BTreeSet<String>,
) -> Result<Each<String, ()>, ClientError> {
    let topics = topics.into_iter().map(|topic| {
        message!(DeleteShareGroupOffsetsRequestTopic {
            topic_name: topic.into()
        })
    });
    let request = message!(DeleteShareGroupOffsetsRequest {
        group_id: group_id.as_str().into(),
        topics: topics.collect(),
    });
    let key = (CoordinatorType::Group, &*group_id);
    let (_, response) = call
        .send_to_coordinator(
            key,
            Intent::Mutation,
            move |_| request,
            |response| Some(response.error_code),
        )
        .await?;
    ClientError::check_mutation(response.error_code, response.error_message.as_deref())?;
    let results = response.responses.into_iter().map(|topic| {
        let result = ClientError::check_mutation(topic.error_code, topic.error_message.as_deref());
        (topic.topic_name.to_string(), result)
    });
    Ok(results.collect_tree())
}
