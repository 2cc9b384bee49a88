//! Describes streams groups (KIP-1071). The calls for consumer groups list and delete them, and
//! manage their offsets.

use std::collections::{BTreeMap, BTreeSet};

use super::brokers::Node;
use super::call::Call;
use super::groups::{ConsumerGroupDescription, MemberDescription, node};
use super::{Admin, Each};
use crate::ClientError;
use crate::cluster::CoordinatorType;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::TopicPartition;
use milena_wire::protocol::messages::streams_group_describe_response as wire;
use milena_wire::protocol::messages::{StrBytes, StreamsGroupDescribeRequest};

/// A streams group with its topology, its members and their tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupDescription {
    /// The group id, which is the `application.id`.
    pub group_id: String,
    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`.
    pub state: String,
    /// The name of the task assignor, or empty if the broker does not report it.
    pub assignor: String,
    /// The group coordinator.
    pub coordinator: Node,
    /// The group epoch.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub target_assignment_epoch: i32,
    /// The epoch of the topology.
    pub topology_epoch: i32,
    /// The subtopologies, by id.
    pub subtopologies: BTreeMap<String, SubtopologyDescription>,
    /// The current members. Each stream thread is a member.
    pub members: Vec<StreamsMemberDescription>,
}

/// The topics of one subtopology.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubtopologyDescription {
    /// The topics that it reads, other than repartition topics.
    pub source_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<String>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The changelog topics of its state stores.
    pub changelog_topics: Vec<String>,
}

impl SubtopologyDescription {
    /// Returns the source topics and the repartition source topics.
    pub fn input_topics(&self) -> impl Iterator<Item = &String> {
        self.source_topics
            .iter()
            .chain(&self.repartition_source_topics)
    }
}

/// A member of a streams group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsMemberDescription {
    /// The member id.
    pub member_id: String,
    /// The member epoch.
    pub member_epoch: i32,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The id of the application instance.
    pub process_id: String,
    /// The instance's `application.server`, as `host:port`.
    pub endpoint: Option<String>,
    /// The tasks that the member currently owns.
    pub assignment: TaskAssignment,
    /// The tasks that the member should own.
    pub target_assignment: TaskAssignment,
}

/// Tasks, as partition indexes by subtopology id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskAssignment {
    /// The tasks whose input the member processes.
    pub active: BTreeMap<String, Vec<i32>>,
    /// The tasks whose state the member replicates.
    pub standby: BTreeMap<String, Vec<i32>>,
    /// The tasks whose state the member restores before they become active on it.
    pub warmup: BTreeMap<String, Vec<i32>>,
}

impl StreamsGroupDescription {
    /// Returns the input partitions of the active tasks of an assignment. An input that has fewer
    /// partitions than its subtopology has tasks contributes partitions that do not exist.
    pub fn input_partitions(&self, assignment: &TaskAssignment) -> BTreeSet<TopicPartition> {
        let mut inputs = BTreeSet::new();
        for (id, partitions) in &assignment.active {
            let subtopology = self.subtopologies.get(id).into_iter();
            for topic in subtopology.flat_map(SubtopologyDescription::input_topics) {
                inputs.extend(
                    partitions
                        .iter()
                        .map(|index| TopicPartition::new(&**topic, *index)),
                );
            }
        }
        inputs
    }

    /// Describes the group as the consumer of its input partitions, with the type `Streams`.
    #[doc(hidden)]
    pub fn to_consumer_group(&self) -> ConsumerGroupDescription {
        let members = self.members.iter().map(|member| MemberDescription {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            member_epoch: Some(member.member_epoch),
            assignment: self.input_partitions(&member.assignment),
            target_assignment: Some(self.input_partitions(&member.target_assignment)),
            is_upgraded: None,
        });
        ConsumerGroupDescription {
            group_id: self.group_id.clone(),
            group_type: "Streams",
            state: self.state.clone(),
            partition_assignor: self.assignor.clone(),
            coordinator: self.coordinator.clone(),
            group_epoch: Some(self.group_epoch),
            target_assignment_epoch: Some(self.target_assignment_epoch),
            members: members.collect(),
        }
    }
}

impl Admin {
    /// Describes the groups of Kafka Streams applications that use `group.protocol=streams`.
    ///
    /// [`Admin::delete_consumer_groups`] and the calls for the offsets of consumer groups also
    /// apply to these groups.
    ///
    /// # Errors
    /// The call fails if no broker responds. A group fails if it does not exist or is not a streams
    /// group.
    pub fn describe_streams_groups(
        &self,
        group_ids: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, StreamsGroupDescription>, ClientError>> {
        self.call_each(group_ids, describe)
    }
}

async fn describe(call: Call, group_id: String) -> Result<StreamsGroupDescription, ClientError> {
    let request = message!(StreamsGroupDescribeRequest {
        group_ids: vec![group_id.clone().into()]
    });
    let key = (CoordinatorType::Group, &*group_id);
    let (broker, group) = call
        .describe_at_coordinator(
            key,
            request,
            |it| &it.groups,
            |it| (it.error_code, it.error_message.as_deref()),
        )
        .await?;
    let topology = group.topology.unwrap_or_default();
    Ok(StreamsGroupDescription {
        group_id,
        state: group.group_state.to_string(),
        assignor: group.assignor_name.unwrap_or_default().to_string(),
        coordinator: node(&call, broker),
        group_epoch: group.group_epoch,
        target_assignment_epoch: group.assignment_epoch,
        topology_epoch: topology.epoch,
        subtopologies: topology
            .subtopologies
            .iter()
            .flatten()
            .map(subtopology)
            .collect_tree(),
        members: group.members.iter().map(member).collect(),
    })
}

fn subtopology(found: &wire::Subtopology) -> (String, SubtopologyDescription) {
    let names = |names: &[StrBytes]| names.iter().map(ToString::to_string).collect();
    let topics = |topics: &[wire::TopicInfo]| topics.iter().map(|it| it.name.to_string()).collect();
    let description = SubtopologyDescription {
        source_topics: names(&found.source_topics),
        repartition_source_topics: topics(&found.repartition_source_topics),
        repartition_sink_topics: names(&found.repartition_sink_topics),
        changelog_topics: topics(&found.state_changelog_topics),
    };
    (found.subtopology_id.to_string(), description)
}

fn member(found: &wire::Member) -> StreamsMemberDescription {
    let endpoint = found.user_endpoint.as_ref();
    StreamsMemberDescription {
        member_id: found.member_id.to_string(),
        member_epoch: found.member_epoch,
        group_instance_id: found.instance_id.as_ref().map(ToString::to_string),
        client_id: found.client_id.to_string(),
        host: found.client_host.to_string(),
        process_id: found.process_id.to_string(),
        endpoint: endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
        assignment: assignment(&found.assignment),
        target_assignment: assignment(&found.target_assignment),
    }
}

fn assignment(found: &wire::Assignment) -> TaskAssignment {
    let tasks = |tasks: &[wire::TaskIds]| {
        tasks
            .iter()
            .map(|ids| (ids.subtopology_id.to_string(), ids.partitions.clone()))
            .collect_tree()
    };
    TaskAssignment {
        active: tasks(&found.active_tasks),
        standby: tasks(&found.standby_tasks),
        warmup: tasks(&found.warmup_tasks),
    }
}
