//! AlterPartitionReassignments: starts or cancels replica reassignments (KIP-455).

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::timeout;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{Reassignment, Reply, Request};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::alter_partition_reassignments_request::ReassignableTopic;
use milena_wire::protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use milena_wire::protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

/// The first version with `allow_replication_factor_change`.
const FIRST_WITH_FACTOR: i16 = 1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AlterPartitionReassignmentsRequest,
    version: i16,
    context: &RequestContext,
) -> AlterPartitionReassignmentsResponse {
    let results = if authorize(context, Operation::Alter, Resource::Cluster) {
        submit(gateway, &request).await
    } else {
        Err(ErrorCode::ClusterAuthorizationFailed.into())
    };
    let mut response = match results {
        Ok(results) => message!(AlterPartitionReassignmentsResponse {
            error_message: None,
            responses: topic_responses(request.topics, results),
        }),
        Err(error) => message!(AlterPartitionReassignmentsResponse {
            error_code: error.code.code(),
            error_message: error.message,
        }),
    };
    if version >= FIRST_WITH_FACTOR {
        response.allow_replication_factor_change = request.allow_replication_factor_change;
    }
    response
}

async fn submit(
    gateway: &Gateway,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<Vec<ApiError>, ApiError> {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| Reassignment {
            partition: partition.partition_index,
            replicas: partition
                .replicas
                .as_ref()
                .map(|replicas| replicas.iter().copied().map(BrokerId).collect()),
        });
        (topic.name.to_string(), partitions.collect())
    });
    let reassign = Request::ReassignPartitions {
        topics: topics.collect(),
        allow_factor_change: request.allow_replication_factor_change,
    };
    match gateway
        .controller
        .send(reassign, timeout(request.timeout_ms))
        .await
    {
        Ok(Reply::ReassignPartitions(results)) => {
            Ok(results.into_iter().map(ApiError::from).collect())
        }
        Ok(_) => Err(ErrorCode::UnknownServerError.into()),
        Err(unavailable) => Err(unavailable.into()),
    }
}

fn topic_responses(
    topics: Vec<ReassignableTopic>,
    results: Vec<ApiError>,
) -> Vec<ReassignableTopicResponse> {
    let mut results = results.into_iter();
    topics
        .into_iter()
        .map(|topic| {
            let partitions =
                topic
                    .partitions
                    .iter()
                    .zip(results.by_ref())
                    .map(|(partition, error)| {
                        message!(ReassignablePartitionResponse {
                            partition_index: partition.partition_index,
                            error_code: error.code.code(),
                            error_message: error.message,
                        })
                    });
            message!(ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
            })
        })
        .collect()
}
