//! Creates the repartition and changelog topics that a heartbeat found missing.
//!
//! They are created as if the member had sent CreateTopics, so its permissions and quotas apply. A
//! failure is added to the MISSING_INTERNAL_TOPICS status, and the next heartbeat tries again.

use crate::admin::create_topics;
use crate::audit::PendingRequest;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_coordination::group::streams::messages::{HeartbeatReply, StatusCode};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::consumer_offsets::streams::InternalTopic;
use milena_wire::protocol::messages::CreateTopicsRequest;
use milena_wire::protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};

/// The version of CreateTopics whose behaviour applies.
const CREATE_TOPICS_VERSION: i16 = 7;
/// The number of topics that the status lists with their errors.
const NAMED_TOPICS_MAX: usize = 3;

pub(super) async fn create_missing(
    gateway: &Gateway,
    reply: &mut HeartbeatReply,
    context: &RequestContext,
) {
    let topics = &reply.missing_topics;
    if topics.is_empty() {
        return;
    }
    let problem = match unauthorized(topics, context) {
        Some(names) => Some(format!("; Unauthorized to CREATE on topics {names}.")),
        // Wait no longer than the member waits between heartbeats, which keeps its session alive.
        None => create(gateway, topics, reply.heartbeat_interval_ms, context)
            .await
            .map(|errors| format!("; Creation failed: {errors}.")),
    };
    let mut statuses = reply.statuses.iter_mut();
    if let Some(status) = statuses.find(|status| status.code == StatusCode::MissingInternalTopics) {
        status.detail.extend(problem);
    }
}

/// Lists the topics that the member may not create. As in Kafka, none is created if there are any.
fn unauthorized(topics: &[InternalTopic], context: &RequestContext) -> Option<String> {
    if authorize_quietly(context, Operation::Create, Resource::Cluster) {
        return None;
    }
    let denied = topics
        .iter()
        .filter(|topic| !authorize(context, Operation::Create, Resource::Topic(&topic.name)))
        .map(|topic| topic.name.to_string());
    summarize(denied.collect())
}

/// Creates the topics, and lists the errors.
async fn create(
    gateway: &Gateway,
    topics: &[InternalTopic],
    timeout_ms: i32,
    context: &RequestContext,
) -> Option<String> {
    let request = message!(CreateTopicsRequest {
        topics: topics.iter().map(creatable).collect(),
        timeout_ms: timeout_ms,
    });
    let pending = PendingRequest::begin(&request, Some(gateway), context);
    let response = create_topics::handle(gateway, request, CREATE_TOPICS_VERSION, context).await;
    pending.finish(&response);
    let errors = response.topics.into_iter().filter_map(|topic| {
        let code = ErrorCode::from_code(topic.error_code)?;
        // Another member may have created the topic, and one that timed out may still appear.
        if matches!(
            code,
            ErrorCode::None | ErrorCode::TopicAlreadyExists | ErrorCode::RequestTimedOut
        ) {
            return None;
        }
        let reason = topic
            .error_message
            .unwrap_or_else(|| code.to_string().into());
        Some(format!("{} ({reason})", topic.name))
    });
    summarize(errors.collect())
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(key, value)| {
        message!(CreatableTopicConfig {
            name: (&**key).into(),
            value: Some((&**value).into()),
        })
    });
    message!(CreatableTopic {
        name: (&*topic.name).into(),
        num_partitions: topic.partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor,
        },
        configs: configs.collect(),
    })
}

/// Joins the first few items, and counts the others. Returns `None` if there are no items.
fn summarize(mut items: Vec<String>) -> Option<String> {
    let others = items.len().saturating_sub(NAMED_TOPICS_MAX);
    items.truncate(NAMED_TOPICS_MAX);
    match others {
        _ if items.is_empty() => None,
        0 => Some(items.join(", ")),
        _ => Some(format!("{} and {others} more", items.join(", "))),
    }
}
