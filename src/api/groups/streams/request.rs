//! Validates a StreamsGroupHeartbeat request and converts it for the coordinator. Validation that
//! needs no group state happens here
//! (`GroupCoordinatorService.throwIfStreamsGroupHeartbeatRequestIsInvalid`).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::errors::ApiError;
use crate::groups::common::{client, owned, owned_option};
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::group::streams::TASKS_MAX;
use milena_coordination::group::streams::messages::{Heartbeat, TaskOffsets};
use milena_wire::model::{ErrorCode, is_internal, shown, validate_topic_name};
use milena_wire::protocol::consumer_offsets::streams::{
    CopartitionGroup, Endpoint, InternalTopic, Pairs, Role, Subtopology, Task, Tasks, Topology,
};
use milena_wire::protocol::messages::streams_group_heartbeat_request as wire;
use milena_wire::protocol::messages::{StrBytes, StreamsGroupHeartbeatRequest};

/// The member epoch with which a static member leaves temporarily.
const STATIC_LEAVE: i32 = -2;
/// The maximum number of client tags. Kafka Streams allows five.
const CLIENT_TAGS_MAX: usize = 100;
/// The maximum length of a subtopology id, which the assignment of each task repeats.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;
/// The number of topics that an error message lists.
const NAMED_TOPICS_MAX: usize = 10;

/// Returns the heartbeat for the coordinator.
pub(super) fn heartbeat(
    request: &StreamsGroupHeartbeatRequest,
    context: &RequestContext,
) -> Result<Heartbeat, ApiError> {
    let topology = request.topology.as_ref().map(topology);
    if let Some(topology) = &topology {
        check_topics(topology, context)?;
    }
    validate(request)
        .and_then(|()| check_limits(request))
        .map_err(ApiError::invalid_request)?;
    Ok(Heartbeat {
        client: client(context),
        member_id: owned(&request.member_id),
        member_epoch: request.member_epoch,
        endpoints_epoch: request.endpoint_information_epoch,
        instance_id: owned_option(request.instance_id.as_ref()),
        rack_id: owned_option(request.rack_id.as_ref()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topology: topology.map(Arc::new),
        owned: request.active_tasks.is_some().then(|| owned_tasks(request)),
        process_id: owned_option(request.process_id.as_ref()),
        endpoint: request.user_endpoint.as_ref().map(|endpoint| Endpoint {
            host: owned(&endpoint.host),
            port: endpoint.port,
        }),
        client_tags: request.client_tags.as_deref().map(pairs),
        task_offsets: request.task_offsets.as_deref().map(task_offsets),
        task_end_offsets: request.task_end_offsets.as_deref().map(task_offsets),
        requests_shutdown: request.shutdown_application,
    })
}

/// Checks that the topology's topics have valid names, and that the client may describe them.
fn check_topics(topology: &Topology, context: &RequestContext) -> Result<(), ApiError> {
    let names: BTreeSet<&str> = topology.topics().map(|name| &**name).collect();
    let list = |include: fn(&str) -> bool| {
        let names = names.iter().filter(|name| include(name));
        let listed: Vec<String> = names
            .take(NAMED_TOPICS_MAX)
            .map(|name| shown(name).to_string())
            .collect();
        (!listed.is_empty()).then(|| listed.join(","))
    };
    let invalid = |message: String| Err(ApiError::new(ErrorCode::StreamsInvalidTopology, message));
    if let Some(names) = list(is_internal) {
        return invalid(format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        ));
    }
    if let Some(names) = list(|name| validate_topic_name(name).is_err()) {
        return invalid(format!("Topic names {names} are not valid topic names."));
    }
    let may_describe = |name: &&str| authorize(context, Operation::Describe, Resource::Topic(name));
    if !names.iter().all(may_describe) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    Ok(())
}

fn task_lists(request: &StreamsGroupHeartbeatRequest) -> [Option<&[wire::TaskIds]>; 3] {
    [
        request.active_tasks.as_deref(),
        request.standby_tasks.as_deref(),
        request.warmup_tasks.as_deref(),
    ]
}

/// Returns the message of the first check that fails.
fn first_failure<const N: usize>(checks: [(bool, &str); N]) -> Result<(), String> {
    let failure = checks.into_iter().find(|(fails, _)| *fails);
    failure.map_or(Ok(()), |(_, message)| Err(message.to_owned()))
}

fn validate(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    // Kafka treats a string of only whitespace as empty.
    let is_empty = |text: &StrBytes| text.trim().is_empty();
    let joins = request.member_epoch == 0;
    let tasks = task_lists(request);
    let lacks_empty_list = |role: usize| joins && tasks[role].is_none_or(|list| !list.is_empty());
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    #[rustfmt::skip]
    let checks = [
        (subtopologies.any(|it| !it.source_topic_regex.is_empty()), "Regular expressions for source topics are not supported yet."),
        (is_empty(&request.member_id), "MemberId can't be empty."),
        (is_empty(&request.group_id), "GroupId can't be empty."),
        (request.instance_id.as_ref().is_some_and(is_empty), "InstanceId can't be empty."),
        (request.rack_id.as_ref().is_some_and(is_empty), "RackId can't be empty."),
        (joins && request.rebalance_timeout_ms == -1, "RebalanceTimeoutMs must be provided in first request."),
        (lacks_empty_list(0), "ActiveTasks must be empty when (re-)joining."),
        (lacks_empty_list(1), "StandbyTasks must be empty when (re-)joining."),
        (lacks_empty_list(2), "WarmupTasks must be empty when (re-)joining."),
        (joins && request.topology.is_none(), "Topology must be non-null when (re-)joining."),
        (request.member_epoch == STATIC_LEAVE && request.instance_id.is_none(), "InstanceId can't be null."),
        (request.member_epoch < STATIC_LEAVE, "MemberEpoch must be greater than or equal to -2."),
        (tasks.iter().any(|list| list.is_some() != tasks[0].is_some()), "If one task-type is non-null, all must be non-null."),
        (!joins && request.topology.is_some(), "Topology can only be provided when (re-)joining."),
    ];
    first_failure(checks)
}

/// Bounds the parts of a request that the group keeps in memory or repeats for each task.
fn check_limits(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    let tasks = task_lists(request).into_iter().flatten().flatten();
    let offsets = [&request.task_offsets, &request.task_end_offsets];
    let offset_count = offsets.into_iter().flatten().map(Vec::len).max();
    let subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let id_bytes = subtopologies
        .map(|subtopology| &subtopology.subtopology_id)
        .chain(tasks.clone().map(|ids| &ids.subtopology_id))
        .chain(
            offsets
                .into_iter()
                .flatten()
                .flatten()
                .map(|it| &it.subtopology_id),
        )
        .map(|id| id.len())
        .max();
    let tag_count = request.client_tags.as_ref().map(Vec::len);
    let task_count = tasks.map(|ids| ids.partitions.len()).sum();
    for (what, count, max) in [
        ("owned tasks", Some(task_count), TASKS_MAX),
        ("task offsets", offset_count, TASKS_MAX),
        ("client tags", tag_count, CLIENT_TAGS_MAX),
        (
            "bytes in a subtopology id",
            id_bytes,
            SUBTOPOLOGY_ID_BYTES_MAX,
        ),
    ] {
        if let Some(count) = count.filter(|count| *count > max) {
            return Err(format!(
                "The request has {count} {what}; the maximum is {max}."
            ));
        }
    }
    Ok(())
}

fn topology(topology: &wire::Topology) -> Topology {
    let subtopologies = topology.subtopologies.iter().map(subtopology);
    Topology::new(topology.epoch, subtopologies.collect())
}

fn subtopology(subtopology: &wire::Subtopology) -> Subtopology {
    let names = |names: &[StrBytes]| names.iter().map(owned).collect();
    let topics = |topics: &[wire::TopicInfo]| topics.iter().map(internal_topic).collect();
    let group = |group: &wire::CopartitionGroup| CopartitionGroup {
        sources: group.source_topics.clone(),
        repartition_sources: group.repartition_source_topics.clone(),
    };
    Subtopology {
        id: owned(&subtopology.subtopology_id),
        sources: names(&subtopology.source_topics),
        changelogs: topics(&subtopology.state_changelog_topics),
        repartition_sinks: names(&subtopology.repartition_sink_topics),
        repartition_sources: topics(&subtopology.repartition_source_topics),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
    }
}

fn internal_topic(topic: &wire::TopicInfo) -> InternalTopic {
    InternalTopic {
        name: owned(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: pairs(&topic.topic_configs),
    }
}

fn pairs(pairs: &[wire::KeyValue]) -> Pairs {
    pairs
        .iter()
        .map(|pair| (owned(&pair.key), owned(&pair.value)))
        .collect()
}

fn owned_tasks(request: &StreamsGroupHeartbeatRequest) -> Tasks {
    let mut tasks = Tasks::new();
    for (role, list) in Role::ALL.into_iter().zip(task_lists(request)) {
        for ids in list.unwrap_or_default() {
            let subtopology = owned(&ids.subtopology_id);
            tasks.extend(ids.partitions.iter().map(|partition| Task {
                role,
                subtopology: Arc::clone(&subtopology),
                partition: *partition,
            }));
        }
    }
    tasks
}

fn task_offsets(offsets: &[wire::TaskOffset]) -> TaskOffsets {
    offsets
        .iter()
        .map(|task| ((owned(&task.subtopology_id), task.partition), task.offset))
        .collect()
}
