//! `milena streams-groups --describe`: the lag, the members, the state or the topology of groups.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{StreamsGroupsArguments, selected};
use crate::cli::groups::lag::GroupLag;
use crate::cli::groups::shown_number;
use crate::cli::session::{Done, Failure, Session};
use crate::cli::table::{NOTHING, Table};
use milena_client::lag::Position;
use milena_client::{
    IsolationLevel, OffsetAndMetadata, OffsetSpec, StreamsGroupDescription, TaskAssignment,
};
use milena_wire::model::{LeaderEpoch, TopicPartition, shell_operand, shown};

/// An input partition that has a committed offset or an active task.
struct Input {
    tp: TopicPartition,
    committed: Option<OffsetAndMetadata>,
    start: Option<i64>,
    end: Option<i64>,
}

impl Input {
    fn current(&self) -> Option<i64> {
        self.committed.as_ref().map(|committed| committed.offset.0)
    }

    /// Without a committed offset, the whole partition counts as lag.
    fn lag(&self) -> Option<i64> {
        Some(self.end? - self.current().or(self.start)?)
    }
}

pub(super) async fn describe(session: &Session, arguments: &StreamsGroupsArguments) -> Done {
    let mut json = Vec::new();
    for group in selected(session, arguments).await? {
        if session.is_json() {
            let (inputs, lag) = measure(session, &group, arguments.lag_seconds).await?;
            json.push(to_json(&group, &inputs, &lag));
            continue;
        }
        let id = shown(&group.group_id);
        match &*group.state {
            "Empty" => session.note(&format!("Streams group '{id}' has no active members.")),
            "NotReady" => session.note(&format!(
                "Streams group '{id}' is not ready; see milena why group {}",
                shell_operand(&group.group_id)
            )),
            _ => {}
        }
        let table = if arguments.members {
            members(&group, arguments.verbose)
        } else if arguments.state.is_some() {
            state(&group, arguments.verbose)
        } else if arguments.topology {
            topology(&group)
        } else {
            let (inputs, lag) = measure(session, &group, arguments.lag_seconds).await?;
            offsets(&group.group_id, &inputs, &lag, arguments.verbose)
        };
        if !table.is_empty() {
            session.print_table(&table);
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    }
    Ok(())
}

pub(super) async fn committed(
    session: &Session,
    group: &StreamsGroupDescription,
) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, Failure> {
    let ids = vec![group.group_id.clone()];
    let committed = session.admin.list_consumer_group_offsets(ids).await?;
    Ok(committed
        .into_values()
        .next()
        .transpose()?
        .unwrap_or_default())
}

/// Returns the inputs with their lag, and prints the warnings about it.
async fn measure(
    session: &Session,
    group: &StreamsGroupDescription,
    has_ages: bool,
) -> Result<(Vec<Input>, GroupLag), Failure> {
    let inputs = inputs(session, group).await?;
    let positions = inputs.iter().map(|input| {
        let offset = input.committed.as_ref().map(|committed| committed.offset);
        (input.tp.clone(), Position::Committed(offset))
    });
    let lag = GroupLag::measure(&session.admin, positions.collect(), has_ages).await?;
    lag.print_notes(session, &group.group_id);
    Ok((inputs, lag))
}

async fn inputs(session: &Session, group: &StreamsGroupDescription) -> Result<Vec<Input>, Failure> {
    let mut committed = committed(session, group).await?;
    let assigned = group
        .members
        .iter()
        .flat_map(|member| group.input_partitions(&member.assignment));
    let all: BTreeSet<TopicPartition> = assigned.chain(committed.keys().cloned()).collect();
    let lookup = async |spec: OffsetSpec| {
        let requested = all.iter().map(|tp| (tp.clone(), spec)).collect();
        session
            .admin
            .list_offsets(requested, IsolationLevel::default())
            .await
    };
    let starts = lookup(OffsetSpec::Earliest).await?;
    let ends = lookup(OffsetSpec::Latest).await?;
    let inputs = all.iter().map(|tp| {
        let [start, end] =
            [&starts, &ends].map(|found| Some(found.get(tp)?.as_ref().ok()?.offset?.0));
        Input {
            tp: tp.clone(),
            committed: committed.remove(tp),
            start,
            end,
        }
    });
    Ok(inputs.collect())
}

/// Hides the columns that only `--verbose` shows.
fn brief(mut table: Table, is_verbose: bool, columns: &[&str]) -> Table {
    if !is_verbose {
        columns.iter().for_each(|name| table.hide(name));
    }
    table
}

fn offsets(id: &str, inputs: &[Input], lag: &GroupLag, is_verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("CURRENT-OFFSET", 15),
        ("LEADER-EPOCH", 15),
        ("LOG-END-OFFSET", 15),
        ("OFFSET-LAG", 0),
        ("LAG-SECONDS", 0),
    ]);
    for input in inputs {
        let epoch = input
            .committed
            .as_ref()
            .map(|it| it.leader_epoch)
            .filter(|epoch| *epoch != LeaderEpoch::NONE);
        table.row([
            id.to_owned(),
            input.tp.topic.to_string(),
            input.tp.partition.to_string(),
            shown_number(input.current()),
            shown_number(epoch.map(|epoch| epoch.0.into())),
            shown_number(input.end),
            shown_number(input.lag()),
            lag.seconds(&input.tp),
        ]);
    }
    brief(
        lag.finish(table),
        is_verbose,
        &["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET"],
    )
}

/// Formats tasks as `ACTIVE: 0:[0,1]; 1:[0];`, with `prefix` before each role.
fn task_words(assignment: &TaskAssignment, prefix: &str) -> Vec<String> {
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

fn members(group: &StreamsGroupDescription, is_verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("TOPOLOGY-EPOCH", 14),
        ("MEMBER", 15),
        ("MEMBER-PROTOCOL", 15),
        ("MEMBER-EPOCH", 15),
        ("PROCESS", 15),
        ("CLIENT-ID", 15),
        ("ASSIGNMENTS", 0),
    ]);
    for member in &group.members {
        let mut tasks = task_words(&member.assignment, "");
        if is_verbose {
            tasks.extend(task_words(&member.target_assignment, "TARGET-"));
        }
        table.row([
            group.group_id.clone(),
            group.target_assignment_epoch.to_string(),
            group.topology_epoch.to_string(),
            member.member_id.clone(),
            "streams".to_owned(),
            member.member_epoch.to_string(),
            member.process_id.clone(),
            member.client_id.clone(),
            tasks.join(" "),
        ]);
    }
    brief(
        table,
        is_verbose,
        &[
            "TARGET-ASSIGNMENT-EPOCH",
            "TOPOLOGY-EPOCH",
            "MEMBER-PROTOCOL",
            "MEMBER-EPOCH",
        ],
    )
}

fn state(group: &StreamsGroupDescription, is_verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("ASSIGNOR", 15),
        ("STATE", 25),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ]);
    let node = &group.coordinator;
    table.row([
        group.group_id.clone(),
        format!("{}:{} ({})", node.host, node.port, node.id),
        group.assignor.clone(),
        group.state.clone(),
        group.group_epoch.to_string(),
        group.target_assignment_epoch.to_string(),
        group.members.len().to_string(),
    ]);
    brief(
        table,
        is_verbose,
        &["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"],
    )
}

fn topology(group: &StreamsGroupDescription) -> Table {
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

fn to_json(group: &StreamsGroupDescription, inputs: &[Input], lag: &GroupLag) -> Value {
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
    let offsets = inputs.iter().map(|input| {
        let object = json!({
            "topic": &*input.tp.topic,
            "partition": input.tp.partition,
            "currentOffset": input.current(),
            "logEndOffset": input.end,
            "lag": input.lag(),
        });
        lag.extend_json(&input.tp, object)
    });
    json!({
        "group": group.group_id,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator.id.0,
        "groupEpoch": group.group_epoch,
        "targetAssignmentEpoch": group.target_assignment_epoch,
        "subtopologies": subtopologies.collect::<Vec<_>>(),
        "members": members.collect::<Vec<_>>(),
        "offsets": offsets.collect::<Vec<_>>(),
        "lag": lag.to_json(),
    })
}
