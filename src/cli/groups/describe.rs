//! `milena groups --describe`: the offsets and lag, the members, or the state of groups.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::lag::GroupLag;
use super::{GroupsArguments, chosen, shown_number};
use crate::cli::session::{Done, Failure, Session};
use crate::cli::table::{NOTHING, Table};
use milena_client::lag::Position;
use milena_client::{
    ClientError, ConsumerGroupDescription, GroupFilter, IsolationLevel, MemberDescription,
    OffsetAndMetadata, OffsetSpec,
};
use milena_wire::model::{ErrorCode, LeaderEpoch, TopicPartition, shown};

/// A partition that a group has committed or been assigned.
struct Row<'a> {
    tp: TopicPartition,
    committed: Option<OffsetAndMetadata>,
    end: Option<i64>,
    member: Option<&'a MemberDescription>,
}

impl Row<'_> {
    fn current(&self) -> Option<i64> {
        self.committed.as_ref().map(|committed| committed.offset.0)
    }

    fn position(&self) -> (TopicPartition, Position) {
        let offset = self.committed.as_ref().map(|committed| committed.offset);
        (self.tp.clone(), Position::Committed(offset))
    }

    fn lag(&self) -> Option<i64> {
        Some(self.end? - self.current()?)
    }
}

/// Describes the selected groups.
pub(super) async fn describe(session: &Session, arguments: &GroupsArguments) -> Done {
    let ids = chosen(session, arguments).await?;
    let mut groups = Vec::new();
    for (id, described) in session.admin.describe_consumer_groups(ids).await? {
        match described {
            Ok(group) => groups.push(group),
            Err(error) => {
                let error = with_type_hint(session, &id, error).await;
                session.failed(format!("group {id}"), &error);
            }
        }
    }
    let view = &arguments.view;
    let mut json = Vec::new();
    for group in &groups {
        if !session.is_json() {
            note_state(session, group);
        }
        let table = match (view.members, view.state.is_some() && !view.offsets) {
            (true, _) => members(group, view.verbose),
            (_, true) => state(group, view.verbose),
            _ => {
                let rows = rows(session, group).await?;
                let positions = rows.iter().map(Row::position).collect();
                let lag = GroupLag::measure(&session.admin, positions, view.lag_seconds).await?;
                lag.print_notes(session, &group.group_id);
                json.push(to_json(group, &rows, &lag));
                offsets(group, &rows, &lag, view.verbose)
            }
        };
        if session.is_json() && (view.members || view.state.is_some()) {
            json.push(to_json(group, &[], &GroupLag::default()));
        } else if !session.is_json() && !table.is_empty() {
            session.print("\n");
            session.print_table(&table);
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    }
    Ok(())
}

/// Replaces the broker's message for a share or streams group with the command that describes it.
async fn with_type_hint(session: &Session, id: &str, error: ClientError) -> ClientError {
    let Some(code @ ErrorCode::GroupIdNotFound) = error.code() else {
        return error;
    };
    let filter = GroupFilter {
        types: vec!["share".to_owned(), "streams".to_owned()],
        ..GroupFilter::default()
    };
    let by_broker = session.admin.list_groups(filter).await.unwrap_or_default();
    let mut groups = by_broker.into_values().flatten().flatten();
    match groups.find(|group| group.group_id == id && !group.is_consumer_group()) {
        Some(group) => {
            let kind = group.group_type.to_ascii_lowercase();
            let message = Some(format!("it is a {kind} group; use milena {kind}-groups"));
            ClientError::Refused { code, message }
        }
        None => error,
    }
}

/// Prints a note if the group is empty or rebalancing.
fn note_state(session: &Session, group: &ConsumerGroupDescription) {
    let id = shown(&group.group_id);
    match &*group.state {
        "Empty" => session.note(&format!("\nConsumer group '{id}' has no active members.")),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            session.note(&format!("\nWarning: Consumer group '{id}' is rebalancing."));
        }
        _ => {}
    }
}

/// Returns a row for every partition that has a committed offset or is assigned to a member.
async fn rows<'a>(
    session: &Session,
    group: &'a ConsumerGroupDescription,
) -> Result<Vec<Row<'a>>, Failure> {
    let ids = vec![group.group_id.clone()];
    let committed = session.admin.list_consumer_group_offsets(ids).await?;
    let committed = committed.into_values().next().transpose()?;
    let mut committed = committed.unwrap_or_default();
    let mut members = BTreeMap::new();
    for member in &group.members {
        members.extend(member.assignment.iter().map(|tp| (tp.clone(), member)));
    }
    let all: BTreeSet<TopicPartition> = committed.keys().chain(members.keys()).cloned().collect();
    let requested = all.iter().map(|tp| (tp.clone(), OffsetSpec::Latest));
    let ends = session
        .admin
        .list_offsets(requested.collect(), IsolationLevel::default())
        .await?;
    let rows = all.into_iter().map(|tp| {
        // The log end offset is unknown for a deleted or leaderless partition.
        let end = ends.get(&tp).and_then(|end| end.as_ref().ok()?.offset);
        Row {
            committed: committed.remove(&tp),
            end: end.map(|end| end.0),
            member: members.get(&tp).copied(),
            tp,
        }
    });
    Ok(rows.collect())
}

fn offsets(
    group: &ConsumerGroupDescription,
    rows: &[Row<'_>],
    lag: &GroupLag,
    is_verbose: bool,
) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 15),
        ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15),
        ("LAG", 15),
        ("LAG-SECONDS", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 0),
    ]);
    for row in rows {
        let epoch = row
            .committed
            .as_ref()
            .map(|committed| committed.leader_epoch);
        let epoch = epoch.filter(|epoch| *epoch != LeaderEpoch::NONE);
        let of_member = |field: fn(&MemberDescription) -> &String| {
            row.member
                .map_or(NOTHING, |member| field(member))
                .to_owned()
        };
        table.row([
            group.group_id.clone(),
            row.tp.topic.to_string(),
            row.tp.partition.to_string(),
            shown_number(epoch.map(|epoch| epoch.0.into())),
            shown_number(row.current()),
            shown_number(row.end),
            shown_number(row.lag()),
            lag.seconds(&row.tp),
            of_member(|member| &member.member_id),
            of_member(|member| &member.host),
            of_member(|member| &member.client_id),
        ]);
    }
    if !is_verbose {
        table.hide("LEADER-EPOCH");
    }
    lag.finish(table)
}

/// Formats partitions as `orders:0,1;payments:2`.
pub(super) fn assigned(partitions: &BTreeSet<TopicPartition>) -> String {
    let mut topics = BTreeMap::<&str, Vec<String>>::new();
    for tp in partitions {
        let numbers = topics.entry(&tp.topic).or_default();
        numbers.push(tp.partition.to_string());
    }
    topics
        .into_iter()
        .map(|(topic, numbers)| format!("{topic}:{}", numbers.join(",")))
        .collect::<Vec<_>>()
        .join(";")
}

fn members(group: &ConsumerGroupDescription, is_verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("GROUP-INSTANCE-ID", 17),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 15),
        ("CURRENT-EPOCH", 15),
        ("CURRENT-ASSIGNMENT", 20),
        ("TARGET-EPOCH", 15),
        ("TARGET-ASSIGNMENT", 20),
    ]);
    for member in &group.members {
        let instance = member.group_instance_id.as_deref().unwrap_or(NOTHING);
        let target = member.target_assignment.as_ref().map(assigned);
        table.row([
            group.group_id.clone(),
            member.member_id.clone(),
            instance.to_owned(),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            shown_number(member.member_epoch.map(i64::from)),
            assigned(&member.assignment),
            shown_number(group.target_assignment_epoch.map(i64::from)),
            target.unwrap_or_else(|| NOTHING.to_owned()),
        ]);
    }
    // Kafka's tool shows that column only if there are static members.
    if !group
        .members
        .iter()
        .any(|member| member.group_instance_id.is_some())
    {
        table.hide("GROUP-INSTANCE-ID");
    }
    if !is_verbose {
        let more = [
            "CURRENT-EPOCH",
            "CURRENT-ASSIGNMENT",
            "TARGET-EPOCH",
            "TARGET-ASSIGNMENT",
        ];
        for name in more {
            table.hide(name);
        }
    }
    table
}

fn state(group: &ConsumerGroupDescription, is_verbose: bool) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("ASSIGNMENT-STRATEGY", 20),
        ("STATE", 20),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ]);
    let node = &group.coordinator;
    let assignor = match &*group.partition_assignor {
        "" => NOTHING,
        assignor => assignor,
    };
    table.row([
        group.group_id.clone(),
        format!("{}:{}  ({})", node.host, node.port, node.id),
        assignor.to_owned(),
        group.state.clone(),
        shown_number(group.group_epoch.map(i64::from)),
        shown_number(group.target_assignment_epoch.map(i64::from)),
        group.members.len().to_string(),
    ]);
    if !is_verbose {
        table.hide("GROUP-EPOCH");
        table.hide("TARGET-ASSIGNMENT-EPOCH");
    }
    table
}

fn to_json(group: &ConsumerGroupDescription, rows: &[Row<'_>], lag: &GroupLag) -> Value {
    let offsets = rows.iter().map(|row| {
        let object = json!({
            "topic": &*row.tp.topic,
            "partition": row.tp.partition,
            "currentOffset": row.current(),
            "logEndOffset": row.end,
            "lag": row.lag(),
            "consumerId": row.member.map(|member| &member.member_id),
        });
        lag.extend_json(&row.tp, object)
    });
    let members = group.members.iter().map(|member| {
        json!({
            "consumerId": member.member_id,
            "groupInstanceId": member.group_instance_id,
            "clientId": member.client_id,
            "host": member.host,
            "assignment": assigned(&member.assignment),
        })
    });
    json!({
        "group": group.group_id,
        "type": group.group_type,
        "state": group.state,
        "assignmentStrategy": group.partition_assignor,
        "coordinator": group.coordinator.id.0,
        "members": members.collect::<Vec<_>>(),
        "offsets": offsets.collect::<Vec<_>>(),
        "lag": lag.to_json(),
    })
}
