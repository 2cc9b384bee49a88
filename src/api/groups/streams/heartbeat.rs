//! StreamsGroupHeartbeat: the membership request of a Kafka Streams application.
//!
//! Version 1 adds the status for missing client tags, and widens the acceptable recovery lag.

use super::{check_access, internal_topics, request};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::groups::common::failure;
use crate::handler::stored_text;
use crate::request_context::{Operation, RequestContext};
use milena_coordination::group::streams::messages::{
    EndpointPartitions, HeartbeatReply, StatusCode, TopicPartitions,
};
use milena_coordination::messages::{Reply, Request};
use milena_wire::message;
use milena_wire::protocol::consumer_offsets::streams::{Role, Tasks, by_subtopology};
use milena_wire::protocol::messages::streams_group_heartbeat_response as wire;
use milena_wire::protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

/// The first version whose clients know [`StatusCode::MissingClientTags`].
const FIRST_WITH_TAGS_STATUS: i16 = 1;
/// How often members report their task offsets. Kafka 4.4 has no public key for it.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// The lag at which a warm-up task counts as caught up. Like Kafka 4.4, the coordinator reports it
/// but assigns no warm-up tasks.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: StreamsGroupHeartbeatRequest,
    version: i16,
    context: &RequestContext,
) -> StreamsGroupHeartbeatResponse {
    match send(gateway, &request, context).await {
        Ok(reply) => {
            let mut response = build_response(*reply, version);
            response.member_id = request.member_id;
            response
        }
        Err(error) => message!(StreamsGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message,
            status: Some(Vec::new()),
        }),
    }
}

async fn send(
    gateway: &Gateway,
    request: &StreamsGroupHeartbeatRequest,
    context: &RequestContext,
) -> Result<Box<HeartbeatReply>, ApiError> {
    check_access(gateway, context, Operation::Read, &request.group_id)?;
    let heartbeat = Request::StreamsHeartbeat(Box::new(request::heartbeat(request, context)?));
    let result = match gateway.groups.send(&request.group_id, heartbeat).await {
        Reply::StreamsHeartbeat(result) => result,
        other => Err(failure(other)),
    };
    let mut reply = result.map_err(|error| ApiError::from(&error))?;
    internal_topics::create_missing(gateway, &mut reply, context).await;
    Ok(reply)
}

fn build_response(reply: HeartbeatReply, version: i16) -> StreamsGroupHeartbeatResponse {
    let statuses = reply
        .statuses
        .into_iter()
        .filter(|it| it.code != StatusCode::MissingClientTags || version >= FIRST_WITH_TAGS_STATUS)
        .map(|status| {
            message!(wire::Status {
                status_code: status.code as i8,
                status_detail: stored_text(&status.detail),
            })
        });
    let tasks = |role| reply.assignment.as_ref().map(|tasks| task_ids(tasks, role));
    let endpoints = reply
        .endpoints
        .map(|all| all.into_iter().map(endpoint).collect());
    let mut response = message!(StreamsGroupHeartbeatResponse {
        error_message: None,
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        status: Some(statuses.collect()),
        active_tasks: tasks(Role::Active),
        standby_tasks: tasks(Role::Standby),
        warmup_tasks: tasks(Role::Warmup),
        endpoint_information_epoch: reply.endpoints_epoch,
        partitions_by_user_endpoint: endpoints,
    });
    if reply.member_epoch > 0 {
        response.task_offset_interval_ms = TASK_OFFSET_INTERVAL_MS;
        response.acceptable_recovery_lag = ACCEPTABLE_RECOVERY_LAG;
    }
    response
}

fn task_ids(tasks: &Tasks, role: Role) -> Vec<wire::TaskIds> {
    by_subtopology(tasks, role)
        .into_iter()
        .map(|(id, partitions)| {
            message!(wire::TaskIds {
                subtopology_id: (&**id).into(),
                partitions: partitions,
            })
        })
        .collect()
}

fn endpoint(partitions: EndpointPartitions) -> wire::EndpointToPartitions {
    let topics = |topics: TopicPartitions| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            message!(wire::TopicPartition {
                topic: (&*topic).into(),
                partitions: partitions,
            })
        });
        topics.collect()
    };
    message!(wire::EndpointToPartitions {
        user_endpoint: message!(wire::Endpoint {
            host: stored_text(&partitions.endpoint.host),
            port: partitions.endpoint.port,
        }),
        active_partitions: topics(partitions.active),
        standby_partitions: topics(partitions.standby),
    })
}
