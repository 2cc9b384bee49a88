//! Formats the records of streams groups as JSON, with the field names of Kafka's schemas. Called by
//! [`super::internal_records`].

use serde_json::{Value, json};

use crate::record_fields::{target_epoch, with};
use milena_wire::protocol::consumer_offsets::MemberState;
use milena_wire::protocol::consumer_offsets::streams::{
    CurrentValue, Entry, GroupValue, InternalTopic, MemberValue, Pairs, Role, StreamsRecord,
    Subtopology, Task, TaskEpochs, by_subtopology,
};

/// Returns the key, and the value unless the record is a tombstone.
pub(crate) fn of_streams_group(record: StreamsRecord) -> (Value, Option<Value>) {
    let (member_id, value) = match record.entry {
        Entry::Group(value) => (None, value.as_ref().map(group)),
        Entry::TargetEpoch(value) => (None, value.map(target_epoch)),
        Entry::Topology(value) => {
            let value = value.map(|topology| {
                let subtopologies: Value = topology.subtopologies.iter().map(subtopology).collect();
                json!({ "epoch": topology.epoch, "subtopologies": subtopologies })
            });
            (None, value)
        }
        Entry::Member(id, value) => (Some(id), value.as_deref().map(member)),
        Entry::CurrentMember(id, value) => (Some(id), value.as_deref().map(current)),
        Entry::TargetMember(id, value) => {
            let value = value.map(|target| {
                let [active, standby, warmup] = Role::ALL.map(|role| tasks(target.iter(), role));
                json!({ "activeTasks": active, "standbyTasks": standby, "warmupTasks": warmup })
            });
            (Some(id), value)
        }
    };
    let member_id = ("memberId", member_id.map(|id| json!(id)));
    (with(json!({ "groupId": record.group }), [member_id]), value)
}

fn pairs(pairs: &Pairs) -> Value {
    pairs
        .iter()
        .map(|(key, value)| json!({ "key": key, "value": value }))
        .collect()
}

fn group(value: &GroupValue) -> Value {
    let validated = Some(value.validated_topology_epoch).filter(|epoch| *epoch != -1);
    let fields = json!({
        "epoch": value.epoch,
        "metadataHash": value.metadata_hash,
        "lastAssignmentConfigs": pairs(&value.assignment_configs),
    });
    with(
        fields,
        [("validatedTopologyEpoch", validated.map(Value::from))],
    )
}

fn member(value: &MemberValue) -> Value {
    let endpoint = value
        .endpoint
        .as_ref()
        .map(|it| json!({ "host": it.host, "port": it.port }));
    json!({
        "instanceId": value.instance_id,
        "rackId": value.rack_id,
        "clientId": value.client_id,
        "clientHost": value.client_host,
        "rebalanceTimeoutMs": value.rebalance_timeout_ms,
        "topologyEpoch": value.topology_epoch,
        "processId": value.process_id,
        "userEndpoint": endpoint,
        "clientTags": pairs(&value.client_tags),
    })
}

fn tasks<'a>(tasks: impl Iterator<Item = &'a Task>, role: Role) -> Vec<Value> {
    by_subtopology(tasks, role)
        .into_iter()
        .map(|(id, partitions)| json!({ "subtopologyId": id, "partitions": partitions }))
        .collect()
}

/// Returns the tasks of each role. The active ones have their assignment epochs.
fn tasks_with_epochs(owned: &TaskEpochs) -> [Vec<Value>; 3] {
    let mut lists = Role::ALL.map(|role| tasks(owned.keys(), role));
    let mut epochs = owned.values().copied();
    for active in &mut lists[0] {
        let count = active["partitions"].as_array().map_or(0, Vec::len);
        active["assignmentEpochs"] = epochs.by_ref().take(count).collect();
    }
    lists
}

fn current(value: &CurrentValue) -> Value {
    let [active, standby, warmup] = tasks_with_epochs(&value.assigned);
    let [revoked_active, revoked_standby, revoked_warmup] =
        tasks_with_epochs(&value.pending_revocation);
    let state = match value.state {
        MemberState::Stable => 1,
        MemberState::UnrevokedPartitions => 2,
        MemberState::UnreleasedPartitions => 3,
        MemberState::Unknown(other) => other,
    };
    json!({
        "memberEpoch": value.epoch,
        "previousMemberEpoch": value.previous_epoch,
        "state": state,
        "activeTasks": active,
        "standbyTasks": standby,
        "warmupTasks": warmup,
        "activeTasksPendingRevocation": revoked_active,
        "standbyTasksPendingRevocation": revoked_standby,
        "warmupTasksPendingRevocation": revoked_warmup,
    })
}

fn internal_topics(topics: &[InternalTopic]) -> Value {
    let topics = topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "partitions": topic.partitions,
            "replicationFactor": topic.replication_factor,
            "topicConfigs": pairs(&topic.configs),
        })
    });
    topics.collect()
}

fn subtopology(value: &Subtopology) -> Value {
    let groups = value.copartition_groups.iter().map(|group| {
        json!({
            "sourceTopics": group.sources,
            "sourceTopicRegex": [],
            "repartitionSourceTopics": group.repartition_sources,
        })
    });
    json!({
        "subtopologyId": value.id,
        "sourceTopics": value.sources,
        "sourceTopicRegex": [],
        "stateChangelogTopics": internal_topics(&value.changelogs),
        "repartitionSinkTopics": value.repartition_sinks,
        "repartitionSourceTopics": internal_topics(&value.repartition_sources),
        "copartitionGroups": groups.collect::<Value>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_tasks_have_assignment_epochs() {
        let task = |role, subtopology: &str, partition| Task {
            role,
            subtopology: subtopology.into(),
            partition,
        };
        let owned = TaskEpochs::from([
            (task(Role::Active, "0", 1), 4),
            (task(Role::Active, "1", 0), 5),
            (task(Role::Standby, "1", 1), 0),
        ]);
        let expected = json!([
            [
                { "subtopologyId": "0", "partitions": [1], "assignmentEpochs": [4] },
                { "subtopologyId": "1", "partitions": [0], "assignmentEpochs": [5] },
            ],
            [{ "subtopologyId": "1", "partitions": [1] }],
            [],
        ]);
        assert_eq!(json!(tasks_with_epochs(&owned)), expected);
    }
}
