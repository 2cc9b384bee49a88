//! `milena share-groups`, the equivalent of `kafka-share-groups.sh`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::describe::assigned;
use super::lag::GroupLag;
use super::reset::{self, ResetArguments, ResetScope};
use super::{delete_groups, listed, shown_number, words};
use crate::cli::session::{self, Done, Failure, Session, SessionArguments};
use crate::cli::table::Table;
use milena_client::lag::Position;
use milena_client::{
    ConsumerGroupDescription, GroupFilter, GroupListing, SharePartitionOffsetInfo,
};
use milena_wire::model::{TopicPartition, shown};

/// The states of a share group.
const STATES: [&str; 3] = ["Stable", "Empty", "Dead"];

type Offsets = BTreeMap<TopicPartition, SharePartitionOffsetInfo>;

/// The arguments of `milena share-groups`. Without an action it describes the named groups, or
/// lists all share groups.
#[derive(Debug, Args)]
pub(in crate::cli) struct ShareGroupsArguments {
    /// List share groups (default without --group)
    #[arg(long, group = "action")]
    list: bool,
    /// Show the start offsets and lag, the members or the state of groups (default with --group)
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete empty groups and their offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset the start offsets of an empty group; a dry run unless --execute is given
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete an empty group's offsets for the given topics
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// Group ID (repeatable)
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Apply to all share groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Topic (repeatable); with --reset-offsets optionally with partitions, as in orders:0,1
    #[arg(long, value_name = "NAME", conflicts_with = "delete")]
    topic: Vec<String>,
    /// With --reset-offsets, apply to all topics for which the group has offsets
    #[arg(long, conflicts_with_all = ["topic", "delete", "delete_offsets"])]
    all_topics: bool,
    /// With --describe, show start offsets and lag (default)
    #[arg(long, group = "view")]
    offsets: bool,
    /// With --describe, show the members
    #[arg(long, group = "view")]
    members: bool,
    /// With --describe, show the group state. With --list, add a state column and optionally filter
    /// by these states
    #[arg(long, group = "view", value_name = "STATES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    state: Option<Vec<String>>,
    /// With --describe, also show the age of the oldest unread record; needs Read permission on the
    /// topics
    #[arg(long, conflicts_with_all = ["members", "state", "list"])]
    lag_seconds: bool,
    /// With --describe, show additional columns
    #[arg(long)]
    verbose: bool,
    /// Timeout for each operation, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u64,
    #[command(flatten)]
    reset: ResetArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena share-groups`.
pub(in crate::cli) fn run(arguments: &ShareGroupsArguments) -> ExitCode {
    let timeout = ("default.api.timeout.ms", arguments.timeout.to_string());
    session::run(&arguments.session, &[timeout], async |session| {
        if arguments.delete {
            // DeleteGroups also deletes groups of other types, so check the type first.
            let groups = described(session, arguments).await?.into_iter();
            return delete_groups(
                session,
                "share",
                groups.map(|group| group.group_id).collect(),
            )
            .await;
        }
        if arguments.delete_offsets {
            return delete_offsets(session, arguments).await;
        }
        if arguments.reset_offsets {
            let scope = ResetScope {
                groups: chosen(session, arguments).await?,
                topics: &arguments.topic,
                all_topics: arguments.all_topics,
                skipped_topics: &[],
                is_share: true,
            };
            return reset::reset(session, &scope, &arguments.reset).await;
        }
        let is_named = !arguments.group.is_empty() || arguments.all_groups;
        if arguments.describe || is_named && !arguments.list {
            return describe(session, arguments).await;
        }
        list(session, arguments).await
    })
}

async fn share_groups(
    session: &Session,
    states: Vec<String>,
) -> Result<Vec<GroupListing>, Failure> {
    let types = vec!["share".to_owned()];
    let mut groups = listed(session, GroupFilter { states, types }).await?;
    // An old broker ignores the filter.
    groups.retain(|group| group.group_type.eq_ignore_ascii_case("share"));
    Ok(groups)
}

/// Returns the ids of the selected groups.
async fn chosen(
    session: &Session,
    arguments: &ShareGroupsArguments,
) -> Result<Vec<String>, Failure> {
    if arguments.all_groups {
        let groups = share_groups(session, Vec::new()).await?;
        return Ok(groups.into_iter().map(|group| group.group_id).collect());
    }
    if arguments.group.is_empty() {
        return Err("no group specified; add --group ID or --all-groups".into());
    }
    Ok(arguments.group.clone())
}

/// Describes the selected groups, and reports those that are not share groups.
async fn described(
    session: &Session,
    arguments: &ShareGroupsArguments,
) -> Result<Vec<ConsumerGroupDescription>, Failure> {
    let ids = chosen(session, arguments).await?;
    let mut groups = Vec::new();
    for (id, result) in session.admin.describe_share_groups(ids).await? {
        match result {
            Ok(group) => groups.push(group),
            Err(error) => session.failed(format!("group {id}"), &error),
        }
    }
    Ok(groups)
}

async fn list(session: &Session, arguments: &ShareGroupsArguments) -> Done {
    let states = words(arguments.state.as_deref());
    let is_state = |word: &String| STATES.iter().any(|state| state.eq_ignore_ascii_case(word));
    if let Some(word) = states.iter().find(|word| !is_state(word)) {
        return Err(format!(
            "--state {word} is not a state of share groups; use {}",
            STATES.join(", ")
        )
        .into());
    }
    let groups = share_groups(session, states).await?;
    if session.is_json() {
        let groups = groups
            .iter()
            .map(|group| json!({ "group": group.group_id, "state": group.state }));
        session.print_json(&groups.collect());
    } else if arguments.state.is_some() {
        let mut table = Table::new(&[("GROUP", 15), ("STATE", 0)]);
        for group in groups {
            table.row([group.group_id, group.state]);
        }
        session.print_table(&table);
    } else {
        let ids = groups
            .iter()
            .map(|group| format!("{}\n", shown(&group.group_id)));
        session.print(&ids.collect::<String>());
    }
    Ok(())
}

async fn describe(session: &Session, arguments: &ShareGroupsArguments) -> Done {
    let shows_offsets = !arguments.members && arguments.state.is_none();
    let mut json = Vec::new();
    for mut group in described(session, arguments).await? {
        group
            .members
            .sort_by(|one, other| one.member_id.cmp(&other.member_id));
        let mut offsets = Offsets::new();
        if shows_offsets {
            let listed = session
                .admin
                .list_share_group_offsets(vec![group.group_id.clone()])
                .await?;
            offsets = listed.into_values().next().transpose()?.unwrap_or_default();
        }
        let positions = offsets
            .iter()
            .map(|(tp, info)| (tp.clone(), Position::Share(*info)));
        let lag =
            GroupLag::measure(&session.admin, positions.collect(), arguments.lag_seconds).await?;
        lag.print_notes(session, &group.group_id);
        if session.is_json() {
            json.push(to_json(&group, &offsets, &lag));
            continue;
        }
        let id = shown(&group.group_id);
        if shows_offsets && offsets.is_empty() {
            session.print(&format!(
                "\nShare group '{id}' has no offset information.\n"
            ));
        } else if !shows_offsets && group.members.is_empty() {
            session.note(&format!("\nShare group '{id}' has no active members."));
        }
        let (mut table, verbose_columns): (_, &[&str]) = if shows_offsets {
            (offsets_table(&group, &offsets, &lag), &["LEADER-EPOCH"])
        } else if arguments.members {
            (members_table(&group), &["MEMBER-EPOCH"])
        } else {
            (state_table(&group), &["GROUP-EPOCH", "ASSIGNMENT-EPOCH"])
        };
        if !arguments.verbose {
            verbose_columns.iter().for_each(|name| table.hide(name));
        }
        if !table.is_empty() {
            session.print("\n");
            session.print_table(&table);
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    }
    Ok(())
}

fn offsets_table(group: &ConsumerGroupDescription, offsets: &Offsets, lag: &GroupLag) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 13),
        ("START-OFFSET", 13),
        ("LAG", 0),
        ("LAG-SECONDS", 0),
    ]);
    for (tp, info) in offsets {
        table.row([
            group.group_id.clone(),
            tp.topic.to_string(),
            tp.partition.to_string(),
            shown_number(info.leader_epoch.map(|epoch| epoch.0.into())),
            shown_number(info.start_offset.map(|offset| offset.0)),
            shown_number(info.lag),
            lag.seconds(tp),
        ]);
    }
    lag.finish(table)
}

fn members_table(group: &ConsumerGroupDescription) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13),
        ("ASSIGNMENT", 0),
    ]);
    for member in &group.members {
        table.row([
            group.group_id.clone(),
            member.member_id.clone(),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            shown_number(member.member_epoch.map(i64::from)),
            assigned(&member.assignment),
        ]);
    }
    table
}

fn state_table(group: &ConsumerGroupDescription) -> Table {
    let mut table = Table::new(&[
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 15),
        ("GROUP-EPOCH", 12),
        ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ]);
    let node = &group.coordinator;
    table.row([
        group.group_id.clone(),
        format!("{}:{}  ({})", node.host, node.port, node.id),
        group.state.clone(),
        shown_number(group.group_epoch.map(i64::from)),
        shown_number(group.target_assignment_epoch.map(i64::from)),
        group.members.len().to_string(),
    ]);
    table
}

fn to_json(group: &ConsumerGroupDescription, offsets: &Offsets, lag: &GroupLag) -> Value {
    let offsets = offsets.iter().map(|(tp, info)| {
        let object = json!({
            "topic": &*tp.topic,
            "partition": tp.partition,
            "startOffset": info.start_offset.map(|offset| offset.0),
            "lag": info.lag,
        });
        lag.extend_json(tp, object)
    });
    let members = group.members.iter().map(|member| {
        json!({
            "consumerId": member.member_id,
            "clientId": member.client_id,
            "host": member.host,
            "assignment": assigned(&member.assignment),
        })
    });
    json!({
        "group": group.group_id,
        "state": group.state,
        "coordinator": group.coordinator.id.0,
        "members": members.collect::<Value>(),
        "offsets": offsets.collect::<Value>(),
        "lag": lag.to_json(),
    })
}

async fn delete_offsets(session: &Session, arguments: &ShareGroupsArguments) -> Done {
    let [id] = &arguments.group[..] else {
        return Err("--delete-offsets requires exactly one --group ID".into());
    };
    if arguments.topic.is_empty() {
        return Err("no topic specified; add --topic NAME".into());
    }
    if let Some(topic) = arguments.topic.iter().find(|topic| topic.contains(':')) {
        return Err(format!("--topic {topic}: a share group's offsets are deleted for whole topics; omit the partitions").into());
    }
    let topics = arguments.topic.iter().cloned().collect();
    let mut table = Table::new(&[("TOPIC", 15), ("STATUS", 0)]);
    for (topic, result) in session.admin.delete_share_group_offsets(id, topics).await? {
        let status = match result {
            Ok(()) => "Successful",
            Err(error) => {
                session.failed(format!("topic {topic}"), &error);
                "Error"
            }
        };
        table.row([topic, status.to_owned()]);
    }
    if session.is_json() {
        session.print_json(&table.json(&[]));
    } else {
        session.print("\n");
        session.print_table(&table);
    }
    Ok(())
}
