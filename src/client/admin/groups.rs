//! Groups: listed, described, deleted, and members that are sent away.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::asking::{Call, Intent};
use super::brokers::Node;
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::Coordinated;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::consumer_protocol::MemberAssignment;
use milena_wire::protocol::messages::leave_group_request::MemberIdentity;
use milena_wire::protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, LeaveGroupRequest,
    ListGroupsRequest, consumer_group_describe_response, describe_groups_response,
};

/// The protocol type of consumers.
const CONSUMER: &str = "consumer";
/// From this version on LeaveGroup names several members (KIP-345).
const LEAVE_TOGETHER_FROM: i16 = 3;
/// From this version on ListGroups knows states (KIP-518), and from that on types (KIP-848).
const STATES_FROM: i16 = 4;
const TYPES_FROM: i16 = 5;

/// Which groups are listed; all of them if nothing is said.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// Those in one of these states, such as `Stable` or `Empty`.
    pub states: Vec<String>,
    /// Those of one of these types, such as `classic` or `consumer`.
    pub types: Vec<String>,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct GroupListing {
    /// Its id.
    pub group_id: String,
    /// What its members speak, `consumer` for consumers; empty if there never were any.
    pub protocol_type: String,
    /// Its state, as Kafka names it; empty where the broker does not say.
    pub state: String,
    /// Its type, as Kafka names it; empty where the broker does not say.
    pub group_type: String,
}

impl GroupListing {
    /// Whether it is one of consumers, or has offsets alone.
    pub fn is_consumer_group(&self) -> bool {
        self.group_type.eq_ignore_ascii_case(CONSUMER)
            || (self.protocol_type.is_empty() || self.protocol_type == CONSUMER)
                && !self.group_type.eq_ignore_ascii_case("share")
                && !self.group_type.eq_ignore_ascii_case("streams")
    }
}

/// A group of consumers, and what each of them has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerGroupDescription {
    /// Its id.
    pub group_id: String,
    /// `Consumer` for a group of the newer protocol (KIP-848), else `Classic`.
    pub group_type: &'static str,
    /// Its state, as Kafka names it.
    pub state: String,
    /// Who decides which member has what: the name of the assignor.
    pub partition_assignor: String,
    /// The broker that coordinates it.
    pub coordinator: Node,
    /// How often the group has changed; `None` for a classic one.
    pub group_epoch: Option<i32>,
    /// For which of those changes the assignment was made; `None` for a classic group.
    pub target_assignment_epoch: Option<i32>,
    /// Its members.
    pub members: Vec<MemberDescription>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDescription {
    /// Its id, which the coordinator or the member has chosen.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// From where it is connected.
    pub host: String,
    /// How far it is, in a group of the newer protocol.
    pub member_epoch: Option<i32>,
    /// What it has.
    pub assignment: BTreeSet<TopicPartition>,
    /// What it is to have, in a group of the newer protocol.
    pub target_assignment: Option<BTreeSet<TopicPartition>>,
    /// Whether it speaks the newer protocol; `None` where that cannot be told.
    pub is_upgraded: Option<bool>,
}

/// Which member is to go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberToRemove {
    /// The one with this member id.
    MemberId(String),
    /// The static one with this `group.instance.id`.
    GroupInstanceId(String),
}

impl Admin {
    /// The groups that each broker coordinates, of every type.
    ///
    /// # Errors
    /// When no broker answers; of a broker, when that one does not.
    pub async fn list_groups(
        &self,
        filter: GroupFilter,
    ) -> Result<Each<BrokerId, Vec<GroupListing>>, ClientError> {
        self.call(async move |call| {
            let list = |call: Call, broker| {
                let filter = filter.clone();
                async move { list(&call, broker, filter).await }
            };
            call.ask_brokers(None, list).await
        })
        .await
    }

    /// Groups of consumers, of either protocol.
    ///
    /// # Errors
    /// When no broker answers; of a group, when there is none or it is of another kind.
    pub async fn describe_consumer_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Result<Each<String, ConsumerGroupDescription>, ClientError> {
        let describe = async |call: Call| {
            call.brokers().await?;
            Ok(call.each(group_ids, describe).await)
        };
        self.call(describe).await
    }

    /// Deletes groups that have no members, with their offsets.
    ///
    /// # Errors
    /// Of a group, when there is none or it has members.
    pub async fn delete_consumer_groups(
        &self,
        group_ids: Vec<String>,
    ) -> Result<Each<String, ()>, ClientError> {
        let delete = async |call: Call| {
            call.brokers().await?;
            Ok(call.each(group_ids, delete).await)
        };
        self.call(delete).await
    }

    /// Sends members away from a group; one that still runs joins again. Without names, all of them.
    ///
    /// # Errors
    /// When the group's coordinator is not reached or refuses; of a member, when there is none.
    pub async fn remove_members_from_consumer_group(
        &self,
        group_id: &str,
        members: Vec<MemberToRemove>,
    ) -> Result<Vec<(MemberToRemove, Result<(), ClientError>)>, ClientError> {
        let group_id = group_id.to_owned();
        self.call(async move |call| {
            let members = match members.is_empty() {
                true => everybody(&call, &group_id).await?,
                false => members,
            };
            remove(&call, group_id, members).await
        })
        .await
    }
}

async fn list(
    call: &Call,
    broker: BrokerId,
    filter: GroupFilter,
) -> Result<Vec<GroupListing>, ClientError> {
    let names = |names: Vec<String>| names.into_iter().map(Into::into).collect();
    let build = move |version| {
        let mut request = ListGroupsRequest::default();
        if version >= STATES_FROM {
            request.states_filter = names(filter.states);
        }
        if version >= TYPES_FROM {
            request.types_filter = names(filter.types);
        }
        request
    };
    let answer = call.ask_broker(broker, Intent::Ask, build).await?;
    ClientError::of_answer(answer.error_code, None)?;
    let groups = answer.groups.into_iter().map(|group| GroupListing {
        group_id: group.group_id.to_string(),
        protocol_type: group.protocol_type.to_string(),
        state: group.group_state.to_string(),
        group_type: group.group_type.to_string(),
    });
    Ok(groups.collect())
}

async fn describe(call: Call, group_id: String) -> Result<ConsumerGroupDescription, ClientError> {
    let key = (Coordinated::Group, &*group_id);
    let name = group_id.clone();
    let build = move |_| {
        message!(ConsumerGroupDescribeRequest {
            group_ids: vec![name.into()]
        })
    };
    let answer = call.ask_coordinator(key, Intent::Ask, build, |answer| {
        answer.groups.first().map(|group| group.error_code)
    });
    let described = match answer.await {
        Ok((broker, answer)) => {
            let group = answer.groups.into_iter().next().unwrap_or_default();
            let told = ClientError::of_answer(group.error_code, group.error_message.as_deref());
            told.map(|()| consumer_group(group, node(&call, broker)))
        }
        Err(error) => Err(error),
    };
    // A classic group, or a broker that knows no others.
    let is_classic = |error: &ClientError| {
        matches!(
            error.code(),
            Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
        )
    };
    match described {
        Err(error) if is_classic(&error) => describe_classic(&call, group_id).await,
        described => described,
    }
}

async fn describe_classic(
    call: &Call,
    group_id: String,
) -> Result<ConsumerGroupDescription, ClientError> {
    let name = group_id.clone();
    let build = move |_| {
        message!(DescribeGroupsRequest {
            groups: vec![name.into()]
        })
    };
    let key = (Coordinated::Group, &*group_id);
    let answer = call.ask_coordinator(key, Intent::Ask, build, |answer| {
        answer.groups.first().map(|group| group.error_code)
    });
    let (broker, answer) = answer.await?;
    let group = answer.groups.into_iter().next().unwrap_or_default();
    ClientError::of_answer(group.error_code, group.error_message.as_deref())?;
    if !group.protocol_type.is_empty() && &*group.protocol_type != CONSUMER {
        let kind = &group.protocol_type;
        return Err(ClientError::Refused {
            code: ErrorCode::InvalidGroupId,
            message: Some(format!(
                "group {group_id} is none of consumers, but of `{kind}`"
            )),
        });
    }
    Ok(ConsumerGroupDescription {
        group_id,
        group_type: "Classic",
        state: group.group_state.to_string(),
        partition_assignor: group.protocol_data.to_string(),
        coordinator: node(call, broker),
        group_epoch: None,
        target_assignment_epoch: None,
        members: group.members.into_iter().map(classic_member).collect(),
    })
}

fn node(call: &Call, id: BrokerId) -> Node {
    let view = call.cluster().view();
    Node::of(id, view.brokers.get(&id))
}

fn classic_member(member: describe_groups_response::DescribedGroupMember) -> MemberDescription {
    // What a member says that is no consumer cannot be read, and one that waits has nothing yet.
    let assignment = MemberAssignment::parse(&member.member_assignment);
    let partitions = assignment.map(|found| found.partitions).unwrap_or_default();
    let partitions = partitions.into_iter().flat_map(|(topic, numbers)| {
        let at = move |number| TopicPartition::new(Arc::clone(&topic), number);
        numbers.into_iter().map(at)
    });
    MemberDescription {
        member_id: member.member_id.to_string(),
        group_instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        member_epoch: None,
        assignment: partitions.collect(),
        target_assignment: None,
        is_upgraded: None,
    }
}

fn consumer_group(
    group: consumer_group_describe_response::DescribedGroup,
    coordinator: Node,
) -> ConsumerGroupDescription {
    ConsumerGroupDescription {
        group_id: group.group_id.to_string(),
        group_type: "Consumer",
        state: group.group_state.to_string(),
        partition_assignor: group.assignor_name.to_string(),
        coordinator,
        group_epoch: Some(group.group_epoch),
        target_assignment_epoch: Some(group.assignment_epoch),
        members: group.members.into_iter().map(member).collect(),
    }
}

fn member(found: consumer_group_describe_response::Member) -> MemberDescription {
    MemberDescription {
        member_id: found.member_id.to_string(),
        group_instance_id: found.instance_id.map(|id| id.to_string()),
        client_id: found.client_id.to_string(),
        host: found.client_host.to_string(),
        member_epoch: Some(found.member_epoch),
        assignment: assigned(found.assignment),
        target_assignment: Some(assigned(found.target_assignment)),
        is_upgraded: match found.member_type {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        },
    }
}

fn assigned(found: consumer_group_describe_response::Assignment) -> BTreeSet<TopicPartition> {
    let topics = found.topic_partitions.into_iter();
    let partitions = topics.flat_map(|topic| {
        let name: Arc<str> = Arc::from(&*topic.topic_name);
        let at = move |number| TopicPartition::new(Arc::clone(&name), number);
        topic.partitions.into_iter().map(at)
    });
    partitions.collect()
}

async fn delete(call: Call, group_id: String) -> Result<(), ClientError> {
    let name = group_id.clone();
    let build = move |_| {
        message!(DeleteGroupsRequest {
            groups_names: vec![name.into()]
        })
    };
    let key = (Coordinated::Group, &*group_id);
    let answer = call.ask_coordinator(key, Intent::Change, build, |answer| {
        answer.results.first().map(|group| group.error_code)
    });
    let (_, answer) = answer.await?;
    let silent = || {
        let sentence = format!("the coordinator says nothing about group {group_id}");
        ClientError::Undecided(sentence)
    };
    let group = answer.results.into_iter().next().ok_or_else(silent)?;
    ClientError::of_change(group.error_code, group.error_message.as_deref())
}

async fn everybody(call: &Call, group_id: &str) -> Result<Vec<MemberToRemove>, ClientError> {
    call.brokers().await?;
    let group = describe(call.clone(), group_id.to_owned()).await?;
    let members = group.members.into_iter().map(|member| {
        let by_id = MemberToRemove::MemberId(member.member_id);
        let instance = member.group_instance_id;
        instance.map_or(by_id, MemberToRemove::GroupInstanceId)
    });
    Ok(members.collect())
}

async fn remove(
    call: &Call,
    group_id: String,
    members: Vec<MemberToRemove>,
) -> Result<Vec<(MemberToRemove, Result<(), ClientError>)>, ClientError> {
    if members.is_empty() {
        return Ok(Vec::new());
    }
    let identity = |member: &MemberToRemove| match member {
        MemberToRemove::MemberId(id) => message!(MemberIdentity {
            member_id: id.as_str().into()
        }),
        MemberToRemove::GroupInstanceId(id) => message!(MemberIdentity {
            group_instance_id: Some(id.as_str().into())
        }),
    };
    let (name, asked) = (group_id.clone(), members.clone());
    let build = move |version| match version >= LEAVE_TOGETHER_FROM {
        true => message!(LeaveGroupRequest {
            group_id: name.into(),
            members: asked.iter().map(identity).collect(),
        }),
        false => message!(LeaveGroupRequest {
            group_id: name.into(),
        }),
    };
    let key = (Coordinated::Group, &*group_id);
    let answer = call.ask_coordinator(key, Intent::Change, build, |answer| Some(answer.error_code));
    let (_, answer) = answer.await?;
    ClientError::of_change(answer.error_code, None)?;
    // They come in the order in which they were named.
    let results = members.into_iter().zip(answer.members);
    let results =
        results.map(|(member, one)| (member, ClientError::of_change(one.error_code, None)));
    Ok(results.collect())
}
