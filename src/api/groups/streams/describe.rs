//! StreamsGroupDescribe: streams groups with their topologies, members and tasks.
//!
//! Version 1 adds the assignor's name and the topology description, of which none is ever stored.

use std::sync::Arc;

use super::check_access;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::groups::common::{bounded_once, failure, owned};
use crate::handler::stored_text;
use crate::request_context::{
    Operation, RequestContext, Resource, authorize_quietly, authorized_operations,
};
use milena_coordination::group::streams::messages::{Description, MemberDescription, TaskOffsets};
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::consumer_offsets::streams::{
    InternalTopic, Pairs, Role, Subtopology, Tasks, Topology, by_subtopology,
};
use milena_wire::protocol::messages::streams_group_describe_response as wire;
use milena_wire::protocol::messages::{
    DescribedStreamsGroup, StrBytes, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

/// The `TopologyDescriptionStatus` of a group without a stored description.
const DESCRIPTION_NOT_STORED: i8 = 1;
/// The value of `AuthorizedOperations` if they were not requested.
const OPERATIONS_OMITTED: i32 = i32::MIN;

pub(crate) async fn handle(
    gateway: &Gateway,
    mut request: StreamsGroupDescribeRequest,
    _version: i16,
    context: &RequestContext,
) -> StreamsGroupDescribeResponse {
    let named = bounded_once(gateway, std::mem::take(&mut request.group_ids), |id| id);
    let check = |group: &StrBytes| {
        check_access(gateway, context, Operation::Describe, group)?;
        if group.is_empty() {
            return Err(ApiError::from(ErrorCode::InvalidGroupId));
        }
        Ok(())
    };
    // Authorize only once, because ACLs may change before the replies arrive.
    let checked: Vec<_> = named.into_iter().map(|id| (check(&id), id)).collect();
    let requests = checked
        .iter()
        .filter(|(access, _)| access.is_ok())
        .map(|(_, group)| (owned(group), Request::DescribeStreams));
    let replies = gateway.groups.send_many(requests.collect()).await;
    let mut replies = replies.into_iter();
    let groups = checked.into_iter().map(|(access, id)| {
        let description = access.and_then(|()| visible_description(replies.next(), context));
        let mut group = message!(DescribedStreamsGroup {
            group_id: id,
            authorized_operations: OPERATIONS_OMITTED,
        });
        match description {
            Ok(description) => describe(&mut group, &description, &request, context),
            Err(error) => {
                group.error_code = error.code.code();
                group.error_message = error.message;
            }
        }
        group
    });
    message!(StreamsGroupDescribeResponse {
        groups: groups.collect()
    })
}

/// Returns the description in a reply, if the client may describe all topics of its topology.
fn visible_description(
    reply: Option<Reply>,
    context: &RequestContext,
) -> Result<Description, ApiError> {
    let result = match reply {
        Some(Reply::DescribeStreams(result)) => result,
        Some(other) => Err(failure(other)),
        None => Err(GroupError::CoordinatorNotAvailable),
    };
    let description = result.map_err(|error| ApiError::from(&error))?;
    let is_visible = description
        .topology
        .iter()
        .flat_map(Topology::topics)
        .all(|topic| authorize_quietly(context, Operation::Describe, Resource::Topic(topic)));
    if !is_visible {
        let message =
            "The described group uses topics that the client is not authorized to describe.";
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message));
    }
    Ok(description)
}

fn describe(
    group: &mut DescribedStreamsGroup,
    description: &Description,
    request: &StreamsGroupDescribeRequest,
    context: &RequestContext,
) {
    group.group_state = description.state.into();
    group.group_epoch = description.epoch;
    group.assignment_epoch = description.assignment_epoch;
    group.assignor_name = Some(description.assignor.into());
    group.members = description.members.iter().map(member).collect();
    group.topology = description.topology.as_ref().map(|topology| {
        message!(wire::Topology {
            epoch: topology.epoch,
            subtopologies: Some(topology.subtopologies.iter().map(subtopology).collect()),
        })
    });
    if request.include_topology_description {
        group.topology_description_status = DESCRIPTION_NOT_STORED;
    }
    if request.include_authorized_operations {
        let resource = Resource::Group(&group.group_id);
        group.authorized_operations = authorized_operations(context, resource);
    }
}

fn text(text: &Arc<str>) -> StrBytes {
    stored_text(text)
}

fn subtopology(subtopology: &Subtopology) -> wire::Subtopology {
    let names = |names: &[Arc<str>]| {
        let mut sorted = names.to_vec();
        sorted.sort_unstable();
        sorted.iter().map(text).collect()
    };
    message!(wire::Subtopology {
        subtopology_id: text(&subtopology.id),
        source_topics: names(&subtopology.sources),
        repartition_sink_topics: names(&subtopology.repartition_sinks),
        state_changelog_topics: internal_topics(&subtopology.changelogs),
        repartition_source_topics: internal_topics(&subtopology.repartition_sources),
    })
}

fn internal_topics(topics: &[InternalTopic]) -> Vec<wire::TopicInfo> {
    let mut sorted: Vec<&InternalTopic> = topics.iter().collect();
    sorted.sort_unstable_by_key(|topic| &topic.name);
    let topics = sorted.into_iter().map(|topic| {
        message!(wire::TopicInfo {
            name: text(&topic.name),
            partitions: topic.partitions,
            replication_factor: topic.replication_factor,
            topic_configs: pairs(&topic.configs),
        })
    });
    topics.collect()
}

fn pairs(pairs: &Pairs) -> Vec<wire::KeyValue> {
    let pairs = pairs.iter().map(|(key, value)| {
        message!(wire::KeyValue {
            key: text(key),
            value: text(value),
        })
    });
    pairs.collect()
}

fn member(member: &MemberDescription) -> wire::Member {
    let value = &member.value;
    let endpoint = value.endpoint.as_ref().map(|endpoint| {
        message!(wire::Endpoint {
            host: text(&endpoint.host),
            port: endpoint.port,
        })
    });
    message!(wire::Member {
        member_id: text(&member.member_id),
        member_epoch: member.member_epoch,
        instance_id: value.instance_id.as_ref().map(text),
        rack_id: value.rack_id.as_ref().map(text),
        client_id: text(&value.client_id),
        client_host: text(&value.client_host),
        topology_epoch: value.topology_epoch,
        process_id: text(&value.process_id),
        user_endpoint: endpoint,
        client_tags: pairs(&value.client_tags),
        task_offsets: task_offsets(&member.task_offsets),
        task_end_offsets: task_offsets(&member.task_end_offsets),
        assignment: assignment(&member.assigned),
        target_assignment: assignment(&member.target),
    })
}

fn task_offsets(offsets: &TaskOffsets) -> Vec<wire::TaskOffset> {
    let offsets = offsets.iter().map(|((subtopology, partition), offset)| {
        message!(wire::TaskOffset {
            subtopology_id: text(subtopology),
            partition: *partition,
            offset: *offset,
        })
    });
    offsets.collect()
}

fn assignment(tasks: &Tasks) -> wire::Assignment {
    let task_ids = |role| {
        let ids = by_subtopology(tasks, role)
            .into_iter()
            .map(|(id, partitions)| {
                message!(wire::TaskIds {
                    subtopology_id: text(id),
                    partitions: partitions,
                })
            });
        ids.collect()
    };
    message!(wire::Assignment {
        active_tasks: task_ids(Role::Active),
        standby_tasks: task_ids(Role::Standby),
        warmup_tasks: task_ids(Role::Warmup),
    })
}
