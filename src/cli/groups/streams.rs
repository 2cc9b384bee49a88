//! The parts of the group command that only streams groups have: tasks, topologies and internal
//! topics.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::{Value, json};

use super::{Group, GroupCommand};
use crate::session::{Failure, Session};
use crate::table::{NOTHING, Table};
use milena_client::{StreamsGroupDescription, TaskAssignment};
use milena_wire::CollectTree as _;
use milena_wire::model::ErrorCode;

/// The endings of the names that Kafka Streams gives to internal topics.
const INTERNAL_SUFFIXES: [&str; 3] = ["-changelog", "-repartition", "-topic"];

/// The names of internal topics, by group id.
type InternalTopics = BTreeMap<String, BTreeSet<String>>;

/// The options that only `milena streams-groups` has.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Streams options")]
pub(super) struct StreamsArguments {
    /// With --describe, show the topics of each subtopology
    #[arg(long, group = "view", conflicts_with = "lag_seconds")]
    pub(super) topology: bool,
    /// With --delete or --reset-offsets, also delete this repartition or changelog topic
    /// (repeatable)
    #[arg(long, value_name = "NAME")]
    delete_internal_topic: Vec<String>,
    /// With --delete or --reset-offsets, also delete all repartition and changelog topics
    #[arg(long, conflicts_with = "delete_internal_topic")]
    delete_all_internal_topics: bool,
}

impl GroupCommand<'_> {
    /// Returns the internal topics to delete, by group id.
    ///
    /// A topology can declare any topic as internal, so as in Kafka's tool, a topic is deleted without
    /// being named only if its name is one that Kafka Streams generates for the group.
    pub(super) fn internal_topics(&self, groups: &[Group]) -> Result<InternalTopics, Failure> {
        let named = &self.streams.delete_internal_topic;
        let mut chosen = InternalTopics::new();
        for group in groups.iter().filter_map(|it| it.streams.as_ref()) {
            let id = &group.group_id;
            let sources = source_topics(group);
            let internal = group
                .subtopologies
                .values()
                .flat_map(|it| {
                    it.repartition_source_topics
                        .iter()
                        .chain(&it.changelog_topics)
                })
                .filter(|topic| !sources.contains(topic.as_str()));
            for topic in internal {
                let is_generated = topic.starts_with(&format!("{id}-"))
                    && INTERNAL_SUFFIXES
                        .iter()
                        .any(|suffix| topic.ends_with(suffix));
                if named.contains(topic) || self.streams.delete_all_internal_topics && is_generated
                {
                    chosen.entry(id.clone()).or_default().insert(topic.clone());
                } else if self.streams.delete_all_internal_topics {
                    self.session.note(&format!(
                    "note: topic {topic} is kept, because its name is not that of an internal topic of group {id}"
                ));
                }
            }
        }
        match named
            .iter()
            .find(|topic| !chosen.values().any(|topics| topics.contains(*topic)))
        {
            Some(topic) => Err(format!(
                "{topic} is not an internal topic of the group; nothing was changed"
            )
            .into()),
            None => Ok(chosen),
        }
    }
}

/// Deletes topics, and returns whether all of them are gone.
pub(super) async fn delete_topics(
    session: &Session,
    topics: &InternalTopics,
) -> Result<bool, Failure> {
    let names: BTreeSet<String> = topics.values().flatten().cloned().collect_tree();
    if names.is_empty() {
        return Ok(true);
    }
    let mut are_gone = true;
    for (name, result) in session
        .admin
        .delete_topics(names.into_iter().collect())
        .await?
    {
        if let Err(error) = result
            && error.code() != Some(ErrorCode::UnknownTopicOrPartition)
        {
            session.failed(format!("topic {name}"), &error);
            are_gone = false;
        }
    }
    Ok(are_gone)
}

pub(super) fn source_topics(group: &StreamsGroupDescription) -> BTreeSet<&str> {
    let subtopologies = group.subtopologies.values();
    subtopologies
        .flat_map(|it| &it.source_topics)
        .map(String::as_str)
        .collect_tree()
}

/// Formats tasks as `ACTIVE: 0:[0,1]; 1:[0];`, with `prefix` before each role.
pub(super) fn task_words(assignment: &TaskAssignment, prefix: &str) -> Vec<String> {
    let roles = [
        ("ACTIVE", &assignment.active),
        ("STANDBY", &assignment.standby),
        ("WARMUP", &assignment.warmup),
    ];
    let mut words = Vec::new();
    for (role, tasks) in roles.into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        words.push(format!("{prefix}{role}:"));
        for (subtopology, partitions) in tasks {
            let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
            words.push(format!("{subtopology}:[{}];", partitions.join(",")));
        }
    }
    words
}

pub(super) fn topology(group: &StreamsGroupDescription) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("SUBTOPOLOGY", 11),
        ("INPUTS", 15),
        ("REPARTITIONS-TO", 15),
        ("CHANGELOGS", 0),
    ]);
    let cell = |topics: &[String]| {
        if topics.is_empty() {
            NOTHING.to_owned()
        } else {
            topics.join(",")
        }
    };
    for (id, subtopology) in &group.subtopologies {
        let inputs: Vec<String> = subtopology.input_topics().cloned().collect();
        table.row([
            group.group_id.clone(),
            id.clone(),
            cell(&inputs),
            cell(&subtopology.repartition_sink_topics),
            cell(&subtopology.changelog_topics),
        ]);
    }
    table
}

/// Returns the JSON fields that differ from those of the other types of groups.
pub(super) fn to_json(group: &StreamsGroupDescription) -> Value {
    let tasks = |it: &TaskAssignment| json!({"active": it.active, "standby": it.standby, "warmup": it.warmup});
    let members = group.members.iter().map(|member| {
        json!({
            "memberId": member.member_id,
            "memberEpoch": member.member_epoch,
            "groupInstanceId": member.group_instance_id,
            "clientId": member.client_id,
            "host": member.host,
            "processId": member.process_id,
            "endpoint": member.endpoint,
            "assignment": tasks(&member.assignment),
            "targetAssignment": tasks(&member.target_assignment),
        })
    });
    let subtopologies = group.subtopologies.iter().map(|(id, subtopology)| {
        json!({
            "id": id,
            "sourceTopics": subtopology.source_topics,
            "repartitionSourceTopics": subtopology.repartition_source_topics,
            "repartitionSinkTopics": subtopology.repartition_sink_topics,
            "changelogTopics": subtopology.changelog_topics,
        })
    });
    json!({
        "assignor": group.assignor,
        "groupEpoch": group.group_epoch,
        "targetAssignmentEpoch": group.target_assignment_epoch,
        "subtopologies": subtopologies.collect::<Vec<_>>(),
        "members": members.collect::<Vec<_>>(),
    })
}
