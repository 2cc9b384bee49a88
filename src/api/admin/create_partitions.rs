//! CreatePartitions: increases the partition count of existing topics.

use std::collections::HashMap;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{repeated, timeout};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_metadata::controller::{NewPartitions, Reply, Request};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::create_partitions_request::CreatePartitionsTopic;
use milena_wire::protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use milena_wire::protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, StrBytes,
};

/// The first version whose clients know THROTTLING_QUOTA_EXCEEDED (KIP-599).
const FIRST_WITH_QUOTA_ERROR: i16 = 3;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: CreatePartitionsRequest,
    version: i16,
    context: &RequestContext,
) -> CreatePartitionsResponse {
    let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
    let mut order = Vec::new();
    let mut outcomes: HashMap<StrBytes, ApiError> = HashMap::new();
    let mut accepted = Vec::new();
    for topic in request.topics {
        if outcomes.contains_key(&topic.name) {
            continue;
        }
        order.push(topic.name.clone());
        if repeated.contains(&topic.name) {
            let error = ApiError::invalid_request("Duplicate topic name.");
            outcomes.insert(topic.name, error);
        } else if !authorize(context, Operation::Alter, Resource::Topic(&topic.name)) {
            outcomes.insert(topic.name, ErrorCode::TopicAuthorizationFailed.into());
        } else if !request.validate_only
            && let Err(error) = take_from_quota(gateway, &topic, version, context)
        {
            outcomes.insert(topic.name, error);
        } else {
            accepted.push(topic);
        }
    }
    let names: Vec<StrBytes> = accepted.iter().map(|topic| topic.name.clone()).collect();
    let results = submit(gateway, accepted, request.validate_only, request.timeout_ms).await;
    outcomes.extend(names.into_iter().zip(results));
    message!(CreatePartitionsResponse {
        results: order
            .into_iter()
            .map(|name| {
                let error = outcomes
                    .remove(&name)
                    .unwrap_or(ErrorCode::UnknownServerError.into());
                message!(CreatePartitionsTopicResult {
                    name: name,
                    error_code: error.code.code(),
                    error_message: error.message,
                })
            })
            .collect(),
    })
}

/// Charges the new partitions to the client's controller mutation quota.
fn take_from_quota(
    gateway: &Gateway,
    topic: &CreatePartitionsTopic,
    version: i16,
    context: &RequestContext,
) -> Result<(), ApiError> {
    let count = usize::try_from(topic.count).unwrap_or(0);
    let image = gateway.image.load();
    let added = image
        .topic(&topic.name)
        .map_or(0, |known| count.saturating_sub(known.partitions.len()));
    let supports_quota_error = version >= FIRST_WITH_QUOTA_ERROR;
    match added {
        // The controller will reject the request.
        0 => Ok(()),
        added => context.charge_mutations(added, supports_quota_error, gateway.data.clock),
    }
}

/// Sends the topics to the controller. Returns one result per topic, in order.
async fn submit(
    gateway: &Gateway,
    topics: Vec<CreatePartitionsTopic>,
    validate_only: bool,
    timeout_ms: i32,
) -> Vec<ApiError> {
    let count = topics.len();
    if count == 0 {
        return Vec::new();
    }
    let request = Request::CreatePartitions {
        topics: topics.into_iter().map(new_partitions).collect(),
        validate_only,
    };
    match gateway.controller.send(request, timeout(timeout_ms)).await {
        Ok(Reply::CreatePartitions(results)) => results.into_iter().map(ApiError::from).collect(),
        Ok(_) => vec![ErrorCode::UnknownServerError.into(); count],
        Err(unavailable) => vec![unavailable.into(); count],
    }
}

fn new_partitions(topic: CreatePartitionsTopic) -> NewPartitions {
    NewPartitions {
        topic: topic.name.into_string(),
        count: topic.count,
        assignments: topic.assignments.map(|assignments| {
            assignments
                .into_iter()
                .map(|assignment| assignment.broker_ids.into_iter().map(BrokerId).collect())
                .collect()
        }),
    }
}
