//! ConsumerGroupDescribe: consumer groups with their members and assignments (KIP-848).
//!
//! Version 1 reports which members use the classic protocol (KIP-1099).

use super::common::{bounded_once, consumer_protocol_is_on, failure, hidden_topics, owned};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::stored_text;
use crate::request_context::{
    Operation, RequestContext, Resource, authorize, authorize_quietly, authorized_operations,
};
use milena_coordination::messages::{
    ConsumerDescription, ConsumerMemberDescription, GroupError, Reply, Request,
};
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::consumer_offsets;
use milena_wire::protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use milena_wire::protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, StrBytes, wire_uuid,
};

const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ConsumerGroupDescribeRequest,
    _version: i16,
    context: &RequestContext,
) -> ConsumerGroupDescribeResponse {
    let named = bounded_once(gateway, request.group_ids, |group| group);
    let image = gateway.image.load_full();
    let refusal = |group: &StrBytes| {
        if !consumer_protocol_is_on(gateway, &image) {
            Some(ErrorCode::UnsupportedVersion)
        } else if !authorize(context, Operation::Describe, Resource::Group(group)) {
            Some(ErrorCode::GroupAuthorizationFailed)
        } else if group.is_empty() {
            Some(ErrorCode::InvalidGroupId)
        } else {
            None
        }
    };
    // Authorize only once, because ACLs may change before the replies arrive.
    let checked: Vec<(Option<ErrorCode>, StrBytes)> = named
        .into_iter()
        .map(|group| (refusal(&group), group))
        .collect();
    let requests = checked
        .iter()
        .filter(|(refusal, _)| refusal.is_none())
        .map(|(_, group)| (owned(group), Request::DescribeConsumer));
    let mut replies = gateway
        .groups
        .send_many(requests.collect())
        .await
        .into_iter();
    let operations = request.include_authorized_operations;
    let groups = checked.into_iter().map(|(refusal, group)| {
        if let Some(code) = refusal {
            return refused(group, code.into());
        }
        let description = match replies.next() {
            Some(Reply::DescribeConsumer(description)) => description,
            Some(other) => Err(failure(other)),
            None => Err(GroupError::CoordinatorNotAvailable),
        };
        match description {
            Ok(description) => {
                let mut described = describe(group, description, &image);
                if !described
                    .members
                    .iter()
                    .all(|member| is_visible(member, context))
                {
                    return refused(described.group_id, hidden_topics());
                }
                if operations {
                    let group = Resource::Group(&described.group_id);
                    described.authorized_operations = authorized_operations(context, group);
                }
                described
            }
            Err(error) => refused(group, (&error).into()),
        }
    });
    message!(ConsumerGroupDescribeResponse {
        groups: groups.collect()
    })
}

/// Whether the client may describe every topic in the member's current and target assignments.
fn is_visible(member: &Member, context: &RequestContext) -> bool {
    [&member.assignment, &member.target_assignment]
        .into_iter()
        .flat_map(|assignment| &assignment.topic_partitions)
        .all(|topic| {
            let topic = Resource::Topic(&topic.topic_name);
            authorize_quietly(context, Operation::Describe, topic)
        })
}

fn describe(group: StrBytes, description: ConsumerDescription, image: &Image) -> DescribedGroup {
    let members = description.members.into_iter();
    message!(DescribedGroup {
        error_message: None,
        group_id: group,
        group_state: description.state.into(),
        group_epoch: description.epoch,
        assignment_epoch: description.assignment_epoch,
        assignor_name: (&*description.assignor).into(),
        members: members.map(|each| member(each, image)).collect(),
    })
}

fn member(member: ConsumerMemberDescription, image: &Image) -> Member {
    let text = |text: Option<std::sync::Arc<str>>| text.as_deref().map(stored_text);
    let topics = member.subscribed_topics.iter();
    message!(Member {
        member_id: (&*member.member_id).into(),
        instance_id: text(member.instance_id),
        rack_id: text(member.rack_id),
        member_epoch: member.member_epoch,
        client_id: (&*member.client.id).into(),
        client_host: (&*member.client.host).into(),
        subscribed_topic_names: topics.map(|topic| stored_text(topic)).collect(),
        // Kafka returns an empty string if there is no regex.
        subscribed_topic_regex: Some(stored_text(
            member.subscribed_regex.as_deref().unwrap_or_default()
        )),
        assignment: assignment(&member.assigned, image),
        target_assignment: assignment(&member.target, image),
        member_type: if member.is_classic {
            CLASSIC_MEMBER
        } else {
            CONSUMER_MEMBER
        },
    })
}

/// Adds topic names to an assignment. Deleted topics are omitted.
fn assignment(partitions: &consumer_offsets::Assignment, image: &Image) -> Assignment {
    let topics = partitions.iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(id)?;
        Some(message!(TopicPartitions {
            topic_id: wire_uuid(*id),
            topic_name: (&*topic.name).into(),
            partitions: partitions.clone(),
        }))
    });
    message!(Assignment {
        topic_partitions: topics.collect()
    })
}

fn refused(group: StrBytes, error: ApiError) -> DescribedGroup {
    message!(DescribedGroup {
        error_code: error.code.code(),
        error_message: error.message,
        group_id: group,
    })
}
