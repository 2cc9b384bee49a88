//! ListPartitionReassignments: which partitions are on their way to other replicas (KIP-455). Moves
//! between the log directories of a broker are shown by DescribeLogDirs.

use super::cluster_view::ids;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::TopicImage;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use milena_wire::protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

/// Lists those of the partitions that were asked for, or all. What does not exist is passed over.
pub(super) async fn handle(
    gateway: &Gateway,
    request: ListPartitionReassignmentsRequest,
    _version: i16,
    context: &RequestContext,
) -> ListPartitionReassignmentsResponse {
    if !authorize(context, Operation::Describe, Resource::Cluster) {
        return message!(ListPartitionReassignmentsResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            error_message: None,
        });
    }
    let image = gateway.image.load();
    let topics: Vec<_> = match request.topics {
        None => {
            let topics = image.topic_ids.values();
            let topics = topics.filter_map(|id| image.topic_by_id(id));
            topics.filter_map(|topic| ongoing(topic, None)).collect()
        }
        Some(asked) => {
            let topics = asked.iter().filter_map(|asked| {
                let topic = image.topic(&asked.name)?;
                ongoing(topic, Some(&asked.partition_indexes))
            });
            topics.collect()
        }
    };
    message!(ListPartitionReassignmentsResponse {
        error_message: None,
        topics: topics,
    })
}

/// The reassignments of a topic, if it has any.
fn ongoing(topic: &TopicImage, asked: Option<&[i32]>) -> Option<OngoingTopicReassignment> {
    let partitions = topic.partitions.iter().zip(0..);
    let partitions = partitions.filter(|(partition, index)| {
        let is_asked = asked.is_none_or(|asked| asked.contains(index));
        is_asked && partition.special().is_reassigning()
    });
    let partitions = partitions.map(|(partition, index)| {
        let special = partition.special();
        // One that was added and is not wanted any more only goes, for whoever looks.
        let adding = special.adding.iter();
        let adding = adding.filter(|id| !special.removing.contains(id));
        let adding: Vec<BrokerId> = adding.copied().collect();
        message!(OngoingPartitionReassignment {
            partition_index: index,
            replicas: ids(&partition.replicas),
            adding_replicas: ids(&adding),
            removing_replicas: ids(&special.removing),
        })
    });
    let partitions: Vec<_> = partitions.collect();
    (!partitions.is_empty()).then(|| {
        message!(OngoingTopicReassignment {
            name: (&*topic.name).into(),
            partitions: partitions,
        })
    })
}
