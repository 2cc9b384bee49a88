//! DeleteTopics: deletes topics by name or, from version 6 on, by id.

use std::collections::HashSet;
use std::sync::Arc;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::timeout;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_metadata::controller::{DeletedTopic, Reply, Request, TopicRef};
use milena_metadata::internal_topics::{OWNED_BY_REGISTRY, is_owned_by_registry};
use milena_metadata::{Image, TopicImage};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::delete_topics_request::DeleteTopicState;
use milena_wire::protocol::messages::delete_topics_response::DeletableTopicResult;
use milena_wire::protocol::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, StrBytes, Uuid, model_uuid, wire_uuid,
};

/// The first version that names topics by id as well.
const FIRST_WITH_TOPIC_IDS: i16 = 6;
/// The first version whose clients know TOPIC_DELETION_DISABLED.
const FIRST_WITH_DELETION_DISABLED: i16 = 3;
/// The first version with an error message.
const FIRST_WITH_MESSAGE: i16 = 5;

/// The first version whose clients know THROTTLING_QUOTA_EXCEEDED (KIP-599).
const FIRST_WITH_QUOTA_ERROR: i16 = 5;

/// A topic as the request identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct RequestedTopic {
    name: Option<StrBytes>,
    id: Uuid,
}

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DeleteTopicsRequest,
    version: i16,
    context: &RequestContext,
) -> DeleteTopicsResponse {
    let timeout_ms = request.timeout_ms;
    let topics = requested_topics(request, version);
    let image = gateway.image.load_full();
    let mut responses = Vec::new();
    let mut wanted = Vec::new();
    let may_all = authorize_quietly(context, Operation::Delete, Resource::Cluster);
    let may = |name: &str| may_all || authorize(context, Operation::Delete, Resource::Topic(name));
    for (topic, error) in validate(topics, &image, &may) {
        let deletion_error = || {
            if is_unknown(&topic, &image) && !may_all {
                // The controller may already know the id, but it does not authorize.
                Some(ErrorCode::UnknownTopicId.into())
            } else {
                deletion_error(gateway, &topic, &image, version, &may)
            }
        };
        let over_quota = || over_quota(gateway, &topic, &image, version, context);
        match error.or_else(deletion_error).or_else(over_quota) {
            Some(error) if error.code == ErrorCode::TopicAuthorizationFailed => {
                responses.push(denied(topic, &image, version, context));
            }
            Some(error) => responses.push(refused(topic, error, version)),
            None => wanted.push(topic),
        }
    }
    let results = submit(gateway, &wanted, timeout_ms).await;
    for (topic, result) in wanted.into_iter().zip(results) {
        responses.push(match result {
            Ok(deleted) => message!(DeletableTopicResult {
                name: Some(deleted.name.as_str().into()),
                topic_id: if version >= FIRST_WITH_TOPIC_IDS {
                    wire_uuid(deleted.id)
                } else {
                    Uuid::default()
                },
            }),
            Err(error) => refused(topic, error, version),
        });
    }
    message!(DeleteTopicsResponse {
        responses: responses
    })
}

fn requested_topics(request: DeleteTopicsRequest, version: i16) -> Vec<RequestedTopic> {
    if version >= FIRST_WITH_TOPIC_IDS {
        return request
            .topics
            .into_iter()
            .map(|DeleteTopicState { name, topic_id, .. }| RequestedTopic { name, id: topic_id })
            .collect();
    }
    request
        .topic_names
        .into_iter()
        .map(|name| RequestedTopic {
            name: Some(name),
            id: Uuid::default(),
        })
        .collect()
}

/// Deduplicates the topics and pairs each with its validation error, if any.
fn validate(
    topics: Vec<RequestedTopic>,
    image: &Image,
    may: &dyn Fn(&str) -> bool,
) -> Vec<(RequestedTopic, Option<ApiError>)> {
    let repeated = crate::handler::repeated(topics.iter());
    let by_id: HashSet<Uuid> = topics
        .iter()
        .filter(|topic| topic.name.is_none())
        .map(|topic| topic.id)
        .collect();
    let id_of = |name: &StrBytes| image.topic(name).map(|topic| wire_uuid(topic.id));
    let names = topics.iter().filter_map(|topic| topic.name.as_ref());
    // Without permission to delete the topic, the client must not learn which id the name has.
    let ids_by_name: HashSet<Uuid> = names
        .filter(|name| !by_id.is_empty() && may(name))
        .filter_map(id_of)
        .collect();
    let mut seen = HashSet::new();
    let mut validated = Vec::with_capacity(topics.len());
    for mut topic in topics {
        if !seen.insert(topic.clone()) {
            continue;
        }
        let message = match &topic.name {
            None if topic.id.is_zero() => Some("Neither topic name nor id were specified."),
            Some(_) if !topic.id.is_zero() => {
                Some("You may not specify both topic name and topic id.")
            }
            None if repeated.contains(&topic) => Some("Duplicate topic id."),
            Some(_) if repeated.contains(&topic) => Some("Duplicate topic name."),
            // Requested by both name and id: there is one result, which has both.
            None if ids_by_name.contains(&topic.id) => continue,
            None => None,
            // The id is not revealed without permission to delete the topic.
            Some(name) if !by_id.is_empty() && !may(name) => None,
            Some(name) => id_of(name).filter(|id| by_id.contains(id)).map(|id| {
                topic.id = id;
                "The provided topic name maps to an ID that was already supplied."
            }),
        };
        validated.push((topic, message.map(ApiError::invalid_request)));
    }
    validated
}

/// Whether the topic is identified by an id that is not in this broker's metadata image.
fn is_unknown(topic: &RequestedTopic, image: &Image) -> bool {
    topic.name.is_none() && known(topic, image).is_none()
}

/// Looks up the topic by name or id.
fn known<'a>(topic: &RequestedTopic, image: &'a Image) -> Option<&'a Arc<TopicImage>> {
    match &topic.name {
        Some(name) => image.topic(name),
        None => image.topic_by_id(&model_uuid(topic.id)),
    }
}

/// Charges the partitions to the client's controller mutation quota. Returns an error if it is
/// exceeded.
fn over_quota(
    gateway: &Gateway,
    topic: &RequestedTopic,
    image: &Image,
    version: i16,
    context: &RequestContext,
) -> Option<ApiError> {
    let partitions = known(topic, image)?.partitions.len();
    let supports_quota_error = version >= FIRST_WITH_QUOTA_ERROR;
    let noted = context.charge_mutations(partitions, supports_quota_error, gateway.data.clock);
    noted.err()
}

fn deletion_error(
    gateway: &Gateway,
    topic: &RequestedTopic,
    image: &Image,
    version: i16,
    may: &dyn Fn(&str) -> bool,
) -> Option<ApiError> {
    if !gateway.config.deletes_topics {
        return Some(if version < FIRST_WITH_DELETION_DISABLED {
            ErrorCode::InvalidRequest.into()
        } else {
            ErrorCode::TopicDeletionDisabled.into()
        });
    }
    let name = match &topic.name {
        Some(name) => Some(name.as_str()),
        None => known(topic, image).map(|topic| &*topic.name),
    };
    let name = name?;
    if !may(name) {
        return Some(ErrorCode::TopicAuthorizationFailed.into());
    }
    is_owned_by_registry(image, name)
        .then(|| ApiError::new(ErrorCode::PolicyViolation, OWNED_BY_REGISTRY))
}

/// Sends the topics to the controller. Returns one result per topic, in order.
async fn submit(
    gateway: &Gateway,
    topics: &[RequestedTopic],
    timeout_ms: i32,
) -> Vec<Result<DeletedTopic, ApiError>> {
    if topics.is_empty() {
        return Vec::new();
    }
    let request = Request::DeleteTopics {
        topics: topics
            .iter()
            .map(|topic| match &topic.name {
                Some(name) => TopicRef::Name(name.as_str().to_owned()),
                None => TopicRef::Id(model_uuid(topic.id)),
            })
            .collect(),
    };
    match gateway.controller.send(request, timeout(timeout_ms)).await {
        Ok(Reply::DeleteTopics(results)) => results
            .into_iter()
            .map(|result| result.map_err(|refusal| ApiError::from(&refusal)))
            .collect(),
        Ok(_) => vec![Err(ErrorCode::UnknownServerError.into()); topics.len()],
        Err(unavailable) => vec![Err(unavailable.into()); topics.len()],
    }
}

/// The result for a client that may not delete the topic. With Describe permission it learns that
/// the topic does not exist, or the name that belongs to an id (Kafka's
/// `ControllerApis.deleteTopics`).
fn denied(
    mut topic: RequestedTopic,
    image: &Image,
    version: i16,
    context: &RequestContext,
) -> DeletableTopicResult {
    let may_describe =
        |name: &str| authorize_quietly(context, Operation::Describe, Resource::Topic(name));
    let mut code = ErrorCode::TopicAuthorizationFailed;
    match (&topic.name, known(&topic, image)) {
        (Some(name), None) if may_describe(name) => code = ErrorCode::UnknownTopicOrPartition,
        (None, Some(found)) if may_describe(&found.name) => {
            topic.name = Some((&*found.name).into());
        }
        _ => {}
    }
    refused(topic, code.into(), version)
}

fn refused(topic: RequestedTopic, error: ApiError, version: i16) -> DeletableTopicResult {
    message!(DeletableTopicResult {
        name: topic.name,
        topic_id: topic.id,
        error_code: error.code.code(),
        error_message: error.message.filter(|_| version >= FIRST_WITH_MESSAGE),
    })
}

#[cfg(test)]
mod tests;
