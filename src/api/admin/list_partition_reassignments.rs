//! ListPartitionReassignments: lists ongoing replica reassignments (KIP-455). Moves between the log
//! directories of one broker are shown by DescribeLogDirs.

use crate::cluster_view::ids;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::TopicImage;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use milena_wire::protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

/// Lists the reassignments of the requested partitions, or of all. Unknown partitions are skipped.
pub(crate) async fn handle(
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
        None => image
            .topic_ids
            .values()
            .filter_map(|id| image.topic_by_id(id))
            .filter_map(|topic| ongoing(topic, None))
            .collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                let topic = image.topic(&requested.name)?;
                ongoing(topic, Some(&requested.partition_indexes))
            })
            .collect(),
    };
    message!(ListPartitionReassignmentsResponse {
        error_message: None,
        topics: topics,
    })
}

/// The reassignments of a topic, if it has any.
fn ongoing(topic: &TopicImage, requested: Option<&[i32]>) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = topic
        .partitions
        .iter()
        .zip(0..)
        .filter(|(partition, index)| {
            let is_requested = requested.is_none_or(|requested| requested.contains(index));
            is_requested && partition.special().is_reassigning()
        })
        .map(|(partition, index)| {
            let special = partition.special();
            // A replica that was added and is now being removed is shown only as removing.
            let adding: Vec<BrokerId> = special
                .adding
                .iter()
                .filter(|id| !special.removing.contains(id))
                .copied()
                .collect();
            message!(OngoingPartitionReassignment {
                partition_index: index,
                replicas: ids(&partition.replicas),
                adding_replicas: ids(&adding),
                removing_replicas: ids(&special.removing),
            })
        })
        .collect();
    (!partitions.is_empty()).then(|| {
        message!(OngoingTopicReassignment {
            name: (&*topic.name).into(),
            partitions: partitions,
        })
    })
}
