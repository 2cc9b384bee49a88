//! The events of the requests that change topics, groups, settings and the cluster.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::{Answer, Audited, CLUSTER, ELEMENTS_MAX, Recorder, answer};
use crate::admin::config_changes::DELETE;
use crate::admin::config_resource::ResourceType;
use crate::connection::Connection;
use milena_metadata::ConfigTables;
use milena_metadata::access_rules::group_of_key;
use milena_security::redaction::{is_key_material, redact_url};
use milena_settings::config_key::ConfigType;
use milena_wire::protocol::messages::*;

const HIDDEN: &str = "[hidden]";

/// Collects the answers of a response by topic and partition.
macro_rules! by_partition {
    ($topics:expr, |$topic:ident| $name:expr, $partitions:ident, |$it:ident| $index:expr, $answer:expr) => {{
        let mut answers = HashMap::new();
        for $topic in &$topics {
            let name = $name;
            answers.extend(
                $topic
                    .$partitions
                    .iter()
                    .map(|$it| ((name.clone(), $index), $answer)),
            );
        }
        move |name: &StrBytes, index: i32| -> Answer<'_> {
            answers.get(&(name.clone(), index)).copied()
        }
    }};
}

/// Returns a setting's value, or [`HIDDEN`] if DescribeConfigs would hide it.
pub(super) fn setting(
    tables: Option<&ConfigTables>,
    resource: Option<ResourceType>,
    key: &str,
    value: Option<&str>,
) -> Value {
    let known = tables
        .zip(resource)
        .and_then(|(tables, resource)| match resource {
            ResourceType::Topic => tables.topic.get(key),
            ResourceType::Group => tables.group.get(key),
            ResourceType::ClientMetrics => tables.client_metrics.get(key),
            _ => tables.broker_key(key).or_else(|| tables.listener_key(key)),
        });
    let is_public = known.is_some_and(|it| it.config_type != ConfigType::Password)
        || group_of_key(key).is_some()
        || resource == Some(ResourceType::BrokerLogger);
    match value {
        None => Value::Null,
        Some(value) if !is_public || is_key_material(value) => HIDDEN.into(),
        Some(value) if value.contains("://") => redact_url(value).into(),
        Some(value) => value.into(),
    }
}

/// Adds the changes of a resource's keys, each with its operation code and its value.
fn add_settings<'a>(
    to: &mut Recorder<'_>,
    (kind, name): (Option<ResourceType>, &str),
    details: Value,
    changes: impl Iterator<Item = (&'a str, i8, Option<&'a str>)>,
    mut answer: Answer<'_>,
) {
    let resource = match kind {
        Some(ResourceType::Broker) if name.is_empty() => CLUSTER.to_owned(),
        Some(kind) => format!("{kind:?}:{name}"),
        None => name.to_owned(),
    };
    let tables = to.before.as_ref().map(|(_, config)| &*config.tables);
    let changes = Vec::from_iter(changes.map(|(key, operation, value)| {
        let shown = setting(tables, kind, key, value);
        if shown.as_str() != value {
            // The message may quote the value.
            answer = answer.map(|(code, _)| (code, None));
        }
        (key, operation, shown)
    }));
    if changes.is_empty() {
        return to.add(resource, details, answer);
    }
    let elements = changes.into_iter().map(|(key, operation, value)| {
        let value = match operation {
            DELETE => Value::Null,
            2 => json!({ "append": value }),
            3 => json!({ "subtract": value }),
            _ => value,
        };
        (key.to_owned(), value, answer)
    });
    to.add_elements(&resource, &details, "configs", elements);
}

impl Audited for CreateTopicsRequest {
    fn describe(&self, response: &CreateTopicsResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        let results: HashMap<_, _> = response.topics.iter().map(|it| (&it.name, it)).collect();
        for topic in &self.topics {
            let result = results.get(&topic.name);
            // The response has the numbers that stand for the defaults.
            let (partitions, factor) = match result.filter(|it| it.num_partitions > 0) {
                Some(it) => (it.num_partitions, it.replication_factor),
                None => (topic.num_partitions, topic.replication_factor),
            };
            let details = json!({ "partitions": partitions, "replicationFactor": factor });
            let configs = topic
                .configs
                .iter()
                .map(|it| (&*it.name, 0, it.value.as_deref()));
            let answer = result.map(|it| answer(it.error_code, &it.error_message));
            add_settings(
                to,
                (Some(ResourceType::Topic), &topic.name),
                details,
                configs,
                answer,
            );
        }
    }
}

impl Audited for DeleteTopicsRequest {
    fn describe(&self, response: &DeleteTopicsResponse, to: &mut Recorder<'_>) {
        let name = |to: &Recorder<'_>, name: &Option<StrBytes>, id| {
            to.topic_name(name.as_deref().unwrap_or_default(), id)
        };
        let results = response.responses.iter();
        let answers: HashMap<_, _> = results
            .map(|it| {
                (
                    name(to, &it.name, it.topic_id),
                    answer(it.error_code, &it.error_message),
                )
            })
            .collect();
        let mut names =
            Vec::from_iter(self.topics.iter().map(|it| name(to, &it.name, it.topic_id)));
        names.extend(self.topic_names.iter().map(ToString::to_string));
        for name in names {
            to.add(
                format!("Topic:{name}"),
                Value::Null,
                answers.get(&name).copied(),
            );
        }
    }
}

impl Audited for CreatePartitionsRequest {
    fn describe(&self, response: &CreatePartitionsResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        let answers: HashMap<_, _> = response
            .results
            .iter()
            .map(|it| (&it.name, answer(it.error_code, &it.error_message)))
            .collect();
        for topic in &self.topics {
            to.add(
                format!("Topic:{}", topic.name),
                json!({ "partitions": topic.count }),
                answers.get(&topic.name).copied(),
            );
        }
    }
}

impl Audited for DeleteRecordsRequest {
    fn describe(&self, response: &DeleteRecordsResponse, to: &mut Recorder<'_>) {
        // The results are in the order of the request.
        let mut results = response.topics.iter().flat_map(|it| &it.partitions);
        for topic in &self.topics {
            let partitions = topic.partitions.iter().map(|it| {
                let result = results.next();
                let offset = result
                    .filter(|it| it.error_code == 0)
                    .map_or(it.offset, |it| it.low_watermark);
                (
                    it.partition_index.to_string(),
                    offset.into(),
                    result.map(|it| (it.error_code, None)),
                )
            });
            to.add_elements(
                &format!("Topic:{}", topic.name),
                &json!({}),
                "before",
                partitions,
            );
        }
    }
}

impl Audited for AlterConfigsRequest {
    fn describe(&self, response: &AlterConfigsResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        for (index, it) in self.resources.iter().enumerate() {
            let answer = response
                .responses
                .get(index)
                .map(|it| answer(it.error_code, &it.error_message));
            let configs = it
                .configs
                .iter()
                .map(|it| (&*it.name, 0, it.value.as_deref()));
            let resource = (ResourceType::parse(it.resource_type), &*it.resource_name);
            add_settings(
                to,
                resource,
                json!({ "replacesAll": true }),
                configs,
                answer,
            );
        }
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    fn describe(&self, response: &IncrementalAlterConfigsResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        for (index, it) in self.resources.iter().enumerate() {
            let answer = response
                .responses
                .get(index)
                .map(|it| answer(it.error_code, &it.error_message));
            let configs = it
                .configs
                .iter()
                .map(|it| (&*it.name, it.config_operation, it.value.as_deref()));
            let resource = (ResourceType::parse(it.resource_type), &*it.resource_name);
            add_settings(to, resource, json!({}), configs, answer);
        }
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    fn describe(&self, response: &AlterReplicaLogDirsResponse, to: &mut Recorder<'_>) {
        let answer = by_partition!(
            response.results,
            |topic| topic.topic_name.clone(),
            partitions,
            |it| it.partition_index,
            (it.error_code, None)
        );
        for directory in &self.dirs {
            for topic in &directory.topics {
                let partitions = topic.partitions.iter().map(|it| {
                    (
                        it.to_string(),
                        json!(&*directory.path),
                        answer(&topic.name, *it),
                    )
                });
                to.add_elements(
                    &format!("Topic:{}", topic.name),
                    &json!({}),
                    "directories",
                    partitions,
                );
            }
        }
    }
}

/// Returns the answer for a whole request, if that is an error.
fn failure(code: i16, message: Option<&str>) -> Answer<'_> {
    (code != 0).then_some((code, message))
}

impl Audited for ElectLeadersRequest {
    fn describe(&self, response: &ElectLeadersResponse, to: &mut Recorder<'_>) {
        let election = if self.election_type == 0 {
            "preferred"
        } else {
            "unclean"
        };
        let results = &response.replica_election_results;
        if results.is_empty() {
            return to.add(
                CLUSTER,
                json!({ "election": election }),
                Some((response.error_code, None)),
            );
        }
        // A request for all partitions does not list them.
        for topic in results {
            let partitions = topic.partition_result.iter().map(|it| {
                (
                    it.partition_id.to_string(),
                    election.into(),
                    Some(answer(it.error_code, &it.error_message)),
                )
            });
            to.add_elements(
                &format!("Topic:{}", topic.topic),
                &json!({}),
                "elections",
                partitions,
            );
        }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    fn describe(&self, response: &AlterPartitionReassignmentsResponse, to: &mut Recorder<'_>) {
        let failure = failure(response.error_code, response.error_message.as_deref());
        let answer = by_partition!(
            response.responses,
            |topic| topic.name.clone(),
            partitions,
            |it| it.partition_index,
            answer(it.error_code, &it.error_message)
        );
        for topic in &self.topics {
            let partitions = topic.partitions.iter().map(|it| {
                let replicas = it
                    .replicas
                    .as_ref()
                    .map(|it| &it[..it.len().min(ELEMENTS_MAX)]);
                (
                    it.partition_index.to_string(),
                    json!(replicas),
                    failure.or_else(|| answer(&topic.name, it.partition_index)),
                )
            });
            to.add_elements(
                &format!("Topic:{}", topic.name),
                &json!({}),
                "replicas",
                partitions,
            );
        }
    }
}

impl Audited for OffsetCommitRequest {
    /// A reset is a commit without a member, which consumers that assign partitions send too.
    /// Mirrors send one every few seconds.
    fn is_change(&self, connection: &Connection) -> bool {
        self.generation_id_or_member_epoch < 0
            && !crate::authorization::is_mirror(&connection.principal(), &connection.client_host)
    }

    fn describe(&self, response: &OffsetCommitResponse, to: &mut Recorder<'_>) {
        let answer = by_partition!(
            response.topics,
            |topic| StrBytes::from(to.topic_name(&topic.name, topic.topic_id)),
            partitions,
            |it| it.partition_index,
            (it.error_code, None)
        );
        for topic in &self.topics {
            let name = StrBytes::from(to.topic_name(&topic.name, topic.topic_id));
            to.event.series = Some(name.to_string());
            let partitions = topic.partitions.iter().map(|it| {
                (
                    it.partition_index.to_string(),
                    it.committed_offset.into(),
                    answer(&name, it.partition_index),
                )
            });
            to.add_elements(
                &format!("Group:{}", self.group_id),
                &json!({ "topic": &*name }),
                "offsets",
                partitions,
            );
        }
    }
}

impl Audited for OffsetDeleteRequest {
    fn describe(&self, response: &OffsetDeleteResponse, to: &mut Recorder<'_>) {
        let failure = failure(response.error_code, None);
        let answer = by_partition!(
            response.topics,
            |topic| topic.name.clone(),
            partitions,
            |it| it.partition_index,
            (it.error_code, None)
        );
        for topic in &self.topics {
            let partitions = topic.partitions.iter().map(|it| {
                (
                    it.partition_index.to_string(),
                    Value::Null,
                    failure.or_else(|| answer(&topic.name, it.partition_index)),
                )
            });
            to.add_elements(
                &format!("Group:{}", self.group_id),
                &json!({ "topic": &*topic.name }),
                "offsets",
                partitions,
            );
        }
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn describe(&self, response: &AlterShareGroupOffsetsResponse, to: &mut Recorder<'_>) {
        let failure = failure(response.error_code, response.error_message.as_deref());
        let answer = by_partition!(
            response.responses,
            |topic| topic.topic_name.clone(),
            partitions,
            |it| it.partition_index,
            answer(it.error_code, &it.error_message)
        );
        for topic in &self.topics {
            let name = &topic.topic_name;
            let partitions = topic.partitions.iter().map(|it| {
                (
                    it.partition_index.to_string(),
                    it.start_offset.into(),
                    failure.or_else(|| answer(name, it.partition_index)),
                )
            });
            to.add_elements(
                &format!("Group:{}", self.group_id),
                &json!({ "topic": &**name }),
                "offsets",
                partitions,
            );
        }
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn describe(&self, response: &DeleteShareGroupOffsetsResponse, to: &mut Recorder<'_>) {
        let failure = failure(response.error_code, response.error_message.as_deref());
        let answers: HashMap<_, _> = response
            .responses
            .iter()
            .map(|it| (&it.topic_name, answer(it.error_code, &it.error_message)))
            .collect();
        for topic in self.topics.iter().map(|it| &it.topic_name) {
            to.add(
                format!("Group:{}", self.group_id),
                json!({ "topic": &**topic }),
                failure.or(answers.get(topic).copied()),
            );
        }
    }
}

impl Audited for DeleteGroupsRequest {
    fn describe(&self, response: &DeleteGroupsResponse, to: &mut Recorder<'_>) {
        let answers: HashMap<_, _> = response
            .results
            .iter()
            .map(|it| (&it.group_id, answer(it.error_code, &it.error_message)))
            .collect();
        for group in &self.groups_names {
            to.add(
                format!("Group:{group}"),
                Value::Null,
                answers.get(group).copied(),
            );
        }
    }
}

impl Audited for LeaveGroupRequest {
    /// Admin clients name static members without their ids, and say so in the default reason.
    fn is_change(&self, _: &Connection) -> bool {
        let is_by_admin = |reason: &StrBytes| reason.contains("by an admin");
        self.members.len() > 1
            || self
                .members
                .iter()
                .any(|it| it.member_id.is_empty() || it.reason.as_ref().is_some_and(is_by_admin))
    }

    fn describe(&self, response: &LeaveGroupResponse, to: &mut Recorder<'_>) {
        let answers: HashMap<_, _> = response
            .members
            .iter()
            .map(|it| {
                (
                    (&it.member_id, &it.group_instance_id),
                    (it.error_code, None),
                )
            })
            .collect();
        for it in &self.members {
            let details =
                json!({ "member": &*it.member_id, "instance": it.group_instance_id.as_deref() });
            let answer = answers
                .get(&(&it.member_id, &it.group_instance_id))
                .copied();
            to.add(
                format!("Group:{}", self.group_id),
                details,
                failure(response.error_code, None).or(answer),
            );
        }
    }
}

impl Audited for WriteTxnMarkersRequest {
    /// Operators send it to abort a hanging transaction.
    fn is_change(&self, connection: &Connection) -> bool {
        !connection.is_node()
    }

    fn describe(&self, response: &WriteTxnMarkersResponse, to: &mut Recorder<'_>) {
        // The results are in the order of the request.
        let mut results = response
            .markers
            .iter()
            .flat_map(|it| &it.topics)
            .flat_map(|it| &it.partitions);
        for marker in &self.markers {
            let kind = if marker.transaction_result {
                "commit"
            } else {
                "abort"
            };
            for topic in &marker.topics {
                let partitions = topic.partition_indexes.iter().map(|it| {
                    (
                        it.to_string(),
                        kind.into(),
                        results.next().map(|it| (it.error_code, None)),
                    )
                });
                to.add_elements(
                    &format!("Topic:{}", topic.name),
                    &json!({ "producerId": marker.producer_id }),
                    "markers",
                    partitions,
                );
            }
        }
    }
}

impl Audited for UpdateFeaturesRequest {
    fn describe(&self, response: &UpdateFeaturesResponse, to: &mut Recorder<'_>) {
        to.event.validate_only = self.validate_only;
        // The updates succeed or fail together.
        let failed = response
            .results
            .iter()
            .find_map(|it| failure(it.error_code, it.error_message.as_deref()));
        let answer = failed.or(Some(answer(response.error_code, &response.error_message)));
        let levels = self
            .feature_updates
            .iter()
            .map(|it| (it.feature.to_string(), it.max_version_level.into(), answer));
        to.add_elements(CLUSTER, &json!({}), "features", levels);
    }
}

macro_rules! node_changes {
    ($($request:ident.$id:ident),*) => {
        $(impl Audited for $request {
            fn describe(&self, response: &Self::Response, to: &mut Recorder<'_>) {
                let answer = answer(response.error_code, &response.error_message);
                to.add(format!("Node:{}", self.$id), Value::Null, Some(answer));
            }
        })*
    };
}

node_changes!(
    UnregisterBrokerRequest.broker_id,
    UnregisterControllerRequest.controller_id,
    AddRaftVoterRequest.voter_id,
    RemoveRaftVoterRequest.voter_id
);
