//! ElectLeaders: triggers preferred or unclean leader elections (KIP-183, KIP-460).

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::timeout;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{Election, Elections, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::elect_leaders_response::{
    PartitionResult, ReplicaElectionResult,
};
use milena_wire::protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, StrBytes};

/// The first version that carries an error for the whole request.
const FIRST_WITH_ERROR: i16 = 1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ElectLeadersRequest,
    version: i16,
    context: &RequestContext,
) -> ElectLeadersResponse {
    let (error, results) = match elect(gateway, &request, context).await {
        Ok(elections) => (ErrorCode::None, elected(elections)),
        Err(error) => (error.code, refused(request, &error)),
    };
    let mut response = message!(ElectLeadersResponse {
        replica_election_results: results
    });
    if version >= FIRST_WITH_ERROR {
        response.error_code = error.code();
    }
    response
}

async fn elect(
    gateway: &Gateway,
    request: &ElectLeadersRequest,
    context: &RequestContext,
) -> Result<Elections, ApiError> {
    if !authorize(context, Operation::Alter, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        other => {
            let message = format!("Unknown election type {other}");
            return Err(ApiError::invalid_request(message));
        }
    };
    let topics = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .map(|topic| (topic.topic.to_string(), topic.partitions.clone()))
            .collect()
    });
    let elect = Request::ElectLeaders { election, topics };
    match gateway
        .controller
        .send(elect, timeout(request.timeout_ms))
        .await
    {
        Ok(Reply::ElectLeaders(elections)) => Ok(elections),
        Ok(_) => Err(ErrorCode::UnknownServerError.into()),
        Err(unavailable) => Err(unavailable.into()),
    }
}

fn elected(elections: Elections) -> Vec<ReplicaElectionResult> {
    elections
        .into_iter()
        .map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, result)| {
                let error = ApiError::from(result);
                (partition, error)
            });
            topic_result(topic.into(), partitions)
        })
        .collect()
}

/// Repeats a request-level error for each partition, because version 0 has no top-level error.
fn refused(request: ElectLeadersRequest, error: &ApiError) -> Vec<ReplicaElectionResult> {
    request
        .topic_partitions
        .unwrap_or_default()
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.into_iter();
            topic_result(topic.topic, partitions.map(|index| (index, error.clone())))
        })
        .collect()
}

fn topic_result(
    topic: StrBytes,
    partitions: impl Iterator<Item = (i32, ApiError)>,
) -> ReplicaElectionResult {
    let partitions = partitions.map(|(partition, error)| {
        message!(PartitionResult {
            partition_id: partition,
            error_code: error.code.code(),
            error_message: error.message,
        })
    });
    message!(ReplicaElectionResult {
        topic: topic,
        partition_result: partitions.collect(),
    })
}

#[cfg(test)]
mod tests;
