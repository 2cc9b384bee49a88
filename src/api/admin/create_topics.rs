//! CreateTopics: forwards the topics to the controller and describes the results.
//!
//! From version 5 on, a rejected topic has an empty configuration list and not null, because
//! clients depend on that.

use std::collections::{HashMap, HashSet};

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{repeated, timeout};
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_metadata::controller::{CreatedTopic, NewTopic, Reply, Request};
use milena_metadata::topic_defaults::TopicDefaults;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::create_topics_request::CreatableTopic;
use milena_wire::protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use milena_wire::protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, StrBytes, wire_uuid,
};

/// The first version that describes the created topic (KIP-525).
const FIRST_WITH_DESCRIPTION: i16 = 5;
/// The first version that carries the topic's id.
const FIRST_WITH_TOPIC_ID: i16 = 7;
/// The first version whose clients know THROTTLING_QUOTA_EXCEEDED (KIP-599).
const FIRST_WITH_QUOTA_ERROR: i16 = 6;
/// The reserved name of Kafka's metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

pub(crate) async fn handle(
    gateway: &Gateway,
    request: CreateTopicsRequest,
    version: i16,
    context: &RequestContext,
) -> CreateTopicsResponse {
    let repeated: HashSet<StrBytes> = repeated(request.topics.iter().map(|topic| &topic.name));
    let mut order = Vec::new();
    let mut outcomes = HashMap::new();
    let mut accepted = Vec::new();
    for topic in request.topics {
        if outcomes.contains_key(&topic.name) {
            continue;
        }
        order.push(topic.name.clone());
        let validation_error =
            validation_error(gateway, &topic, &repeated, context).or_else(|| {
                if request.validate_only {
                    None
                } else {
                    over_quota(gateway, &topic, version, context)
                }
            });
        match validation_error {
            Some(error) => {
                outcomes.insert(topic.name, Err(error));
            }
            None => accepted.push(topic),
        }
    }
    let names: Vec<StrBytes> = accepted.iter().map(|topic| topic.name.clone()).collect();
    let results = submit(gateway, accepted, request.validate_only, request.timeout_ms).await;
    outcomes.extend(names.into_iter().zip(results));
    message!(CreateTopicsResponse {
        topics: order
            .into_iter()
            .map(|name| {
                let entry = outcomes.remove(&name);
                let result = entry.unwrap_or(Err(ErrorCode::UnknownServerError.into()));
                describe(name, result, version, context)
            })
            .collect(),
    })
}

fn validation_error(
    gateway: &Gateway,
    topic: &CreatableTopic,
    repeated: &HashSet<StrBytes>,
    context: &RequestContext,
) -> Option<ApiError> {
    if repeated.contains(&topic.name) {
        return Some(ApiError::invalid_request("Duplicate topic name."));
    }
    // Checked before authorization, as in Kafka. The controller does all other name validation.
    if *topic.name == *METADATA_TOPIC {
        return Some(ApiError::invalid_request(
            "Creation of internal topic __cluster_metadata is prohibited.",
        ));
    }
    let allowed = authorize_quietly(context, Operation::Create, Resource::Cluster)
        || authorize(context, Operation::Create, Resource::Topic(&topic.name));
    if !allowed {
        return Some(ErrorCode::TopicAuthorizationFailed.into());
    }
    let set = topic
        .configs
        .iter()
        .filter_map(|config| Some((&*config.name, config.value.as_deref()?)));
    super::table_keys::check(gateway, &topic.name, set, context).err()
}

/// Charges the partitions to the client's controller mutation quota. Returns an error if it is
/// exceeded.
fn over_quota(
    gateway: &Gateway,
    topic: &CreatableTopic,
    version: i16,
    context: &RequestContext,
) -> Option<ApiError> {
    if context.quotas.is_none() || gateway.image.load().topic(&topic.name).is_some() {
        return None;
    }
    let partitions = match topic.assignments.len() {
        0 => {
            usize::try_from(topic.num_partitions).unwrap_or(gateway.config.partitions_of_new_topics)
        }
        assigned => assigned,
    };
    let supports_quota_error = version >= FIRST_WITH_QUOTA_ERROR;
    let noted = context.charge_mutations(partitions, supports_quota_error, gateway.data.clock);
    noted.err()
}

/// Sends the topics to the controller. Returns one result per topic, in order.
async fn submit(
    gateway: &Gateway,
    topics: Vec<CreatableTopic>,
    validate_only: bool,
    timeout_ms: i32,
) -> Vec<Result<CreatedTopic, ApiError>> {
    let count = topics.len();
    if count == 0 {
        return Vec::new();
    }
    let defaults = TopicDefaults::of_file(&gateway.config.tables);
    let topics: Vec<NewTopic> = topics.into_iter().map(new_topic).collect();
    let requested: Vec<(String, TopicDefaults)> = topics
        .iter()
        .map(|topic| (topic.name.clone(), defaults.left_open_by(topic)))
        .collect();
    let request = Request::CreateTopics {
        topics,
        validate_only,
    };
    match gateway.controller.send(request, timeout(timeout_ms)).await {
        Ok(Reply::CreateTopics(results)) => results
            .into_iter()
            .zip(requested)
            .map(|(result, (name, defaults))| match result {
                Ok(created) => {
                    if !validate_only {
                        warn_of_collisions(&name);
                        for warning in defaults.disagreements(&name, &created) {
                            gateway.warnings.warn(format_args!("{warning}"));
                        }
                    }
                    Ok(created)
                }
                Err(refusal) => Err(ApiError::from(&refusal)),
            })
            .collect(),
        Ok(_) => vec![Err(ErrorCode::UnknownServerError.into()); count],
        Err(unavailable) => vec![Err(unavailable.into()); count],
    }
}

/// Logs the warning that Kafka's tools print, for the benefit of other clients.
fn warn_of_collisions(name: &str) {
    if name.contains('.') && name.contains('_') {
        log::warn!(
            "topic {name} has both '.' and '_' in its name; they collide in metric names, so a \
             topic whose name differs only in these characters will be rejected"
        );
    }
}

fn new_topic(topic: CreatableTopic) -> NewTopic {
    NewTopic {
        name: topic.name.into_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .into_iter()
            .map(|assignment| {
                let brokers = assignment.broker_ids.into_iter().map(BrokerId).collect();
                (assignment.partition_index, brokers)
            })
            .collect(),
        configs: topic
            .configs
            .into_iter()
            .map(|config| {
                let value = config.value.map(StrBytes::into_string);
                (config.name.into_string(), value)
            })
            .collect(),
    }
}

fn describe(
    name: StrBytes,
    result: Result<CreatedTopic, ApiError>,
    version: i16,
    context: &RequestContext,
) -> CreatableTopicResult {
    let topic = Resource::Topic(&name);
    let shows_configs = authorize_quietly(context, Operation::DescribeConfigs, topic);
    let mut entry = message!(CreatableTopicResult {
        name: name,
        error_message: None,
    });
    let described = version >= FIRST_WITH_DESCRIPTION;
    match result {
        Err(error) => {
            entry.error_code = error.code.code();
            entry.error_message = error.message;
            if described {
                entry.num_partitions = -1;
                entry.replication_factor = -1;
                entry.configs = Some(Vec::new());
            }
        }
        Ok(created) => {
            if version >= FIRST_WITH_TOPIC_ID {
                entry.topic_id = wire_uuid(created.id);
            }
            if described && !shows_configs {
                entry.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
                entry.num_partitions = -1;
                entry.replication_factor = -1;
                entry.configs = None;
            } else if described {
                entry.num_partitions = created.partitions;
                entry.replication_factor = created.replication_factor;
                entry.configs = Some(configs(created));
            }
        }
    }
    entry
}

fn configs(created: CreatedTopic) -> Vec<CreatableTopicConfigs> {
    created
        .configs
        .into_iter()
        .map(|config| {
            message!(CreatableTopicConfigs {
                name: config.name.as_ref().into(),
                value: config.value.map(StrBytes::from),
                config_source: config.source.wire(),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests;
