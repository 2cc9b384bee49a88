//! ShareGroupDescribe: share groups with their members and assignments.

use super::{check_group, result};
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::groups::common::{bounded_once, hidden_topics, owned};
use crate::handler::stored_text;
use crate::request_context::{
    Operation, RequestContext, Resource, authorize_quietly, authorized_operations,
};
use milena_coordination::group::share::messages::{
    ASSIGNOR, ShareDescription, ShareMemberDescription, ShareReply, ShareRequest,
};
use milena_coordination::messages::{GroupError, Reply, Request};
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use milena_wire::protocol::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, StrBytes, wire_uuid,
};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ShareGroupDescribeRequest,
    _version: i16,
    context: &RequestContext,
) -> ShareGroupDescribeResponse {
    // Authorize only once, because ACLs may change before the replies arrive.
    let checked: Vec<(Result<(), ApiError>, StrBytes)> =
        bounded_once(gateway, request.group_ids, |group| group)
            .into_iter()
            .map(|group| {
                (
                    check_group(gateway, context, Operation::Describe, &group),
                    group,
                )
            })
            .collect();
    let requests = checked
        .iter()
        .filter(|(check, _)| check.is_ok())
        .map(|(_, group)| (owned(group), Request::Share(ShareRequest::Describe)));
    let mut replies = gateway
        .groups
        .send_many(requests.collect())
        .await
        .into_iter();
    let image = gateway.image.load_full();
    let groups = checked.into_iter().map(|(check, group)| {
        let described = check.and_then(|()| {
            let reply = replies
                .next()
                .unwrap_or(Reply::Failed(GroupError::CoordinatorNotAvailable));
            let description = result(reply, |reply| match reply {
                ShareReply::Describe(description) => Some(description),
                _ => None,
            })?;
            describe(&group, description, &image, context)
        });
        match described {
            Ok(mut described) => {
                if request.include_authorized_operations {
                    described.authorized_operations =
                        authorized_operations(context, Resource::Group(&group));
                }
                described
            }
            Err(error) => message!(DescribedGroup {
                error_code: error.code.code(),
                error_message: error.message,
                group_id: group,
            }),
        }
    });
    message!(ShareGroupDescribeResponse {
        groups: groups.collect()
    })
}

/// Fails if the client may not describe every assigned topic.
fn describe(
    group: &StrBytes,
    description: ShareDescription,
    image: &Image,
    context: &RequestContext,
) -> Result<DescribedGroup, ApiError> {
    let members: Vec<Member> = description
        .members
        .into_iter()
        .map(|each| member(each, image))
        .collect();
    let is_visible = members
        .iter()
        .flat_map(|member| &member.assignment.topic_partitions)
        .all(|topic| {
            authorize_quietly(
                context,
                Operation::Describe,
                Resource::Topic(&topic.topic_name),
            )
        });
    if !is_visible {
        return Err(hidden_topics());
    }
    Ok(message!(DescribedGroup {
        error_message: None,
        group_id: group.clone(),
        group_state: description.state.into(),
        group_epoch: description.epoch,
        assignment_epoch: description.assignment_epoch,
        assignor_name: ASSIGNOR.into(),
        members: members,
    }))
}

fn member(member: ShareMemberDescription, image: &Image) -> Member {
    // Deleted topics are omitted.
    let assigned = member.assigned.into_iter().filter_map(|(id, partitions)| {
        let topic = image.topic_by_id(&id)?;
        Some(message!(TopicPartitions {
            topic_id: wire_uuid(id),
            topic_name: (&*topic.name).into(),
            partitions: partitions,
        }))
    });
    let topics = member.subscribed_topics.iter();
    message!(Member {
        member_id: (&*member.member_id).into(),
        rack_id: member.rack_id.as_deref().map(stored_text),
        member_epoch: member.member_epoch,
        client_id: (&*member.client.id).into(),
        client_host: (&*member.client.host).into(),
        subscribed_topic_names: topics.map(|topic| stored_text(topic)).collect(),
        assignment: message!(Assignment {
            topic_partitions: assigned.collect()
        }),
    })
}
