//! `milena streams-groups`, the equivalent of `kafka-streams-groups.sh`.

mod changes;
mod describe;

use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::listed;
use super::reset::ResetArguments;
use crate::cli::session::{self, Done, Failure, Session, SessionArguments};
use crate::cli::table::Table;
use milena_client::{GroupFilter, GroupListing, StreamsGroupDescription};

/// The states of a streams group.
const STATES: [&str; 6] = [
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
    "NotReady",
];

/// The arguments of `milena streams-groups`. Without an action it describes the named groups, or
/// lists all streams groups.
#[derive(Debug, Args)]
pub(in crate::cli) struct StreamsGroupsArguments {
    /// List streams groups (default without --group)
    #[arg(long, group = "action")]
    list: bool,
    /// Show the lag, the members or the state of groups (default with --group)
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete empty groups with their topologies and committed offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset the offsets of an empty group; a dry run unless --execute is given
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete a group's committed offsets for the given input topics
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// Group ID, which is the application.id (repeatable)
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Apply to all streams groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Input topic, optionally with partitions, as in orders:0,1 (repeatable)
    #[arg(long, alias = "topic", value_name = "NAME", conflicts_with = "delete")]
    input_topic: Vec<String>,
    /// Apply to all source topics for which the group has committed offsets
    #[arg(long, alias = "all-topics", conflicts_with_all = ["input_topic", "delete"])]
    all_input_topics: bool,
    /// With --delete or --reset-offsets, also delete this repartition or changelog topic
    /// (repeatable)
    #[arg(long, value_name = "NAME")]
    delete_internal_topic: Vec<String>,
    /// With --delete or --reset-offsets, also delete all repartition and changelog topics
    #[arg(long, conflicts_with = "delete_internal_topic")]
    delete_all_internal_topics: bool,
    /// With --describe, show the lag of the input partitions (default)
    #[arg(long, group = "view")]
    offsets: bool,
    /// With --describe, show the members and their tasks
    #[arg(long, group = "view")]
    members: bool,
    /// With --describe, show the topics of each subtopology
    #[arg(long, group = "view")]
    topology: bool,
    /// With --describe, show the group state. With --list, add a state column and optionally filter
    /// by these states
    #[arg(long, group = "view", value_name = "STATES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    state: Option<Vec<String>>,
    /// With --describe, also show the age of the oldest unread record; needs Read permission on the
    /// topics
    #[arg(long, conflicts_with_all = ["members", "topology", "state", "list"])]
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

/// Runs `milena streams-groups`.
pub(in crate::cli) fn run(arguments: &StreamsGroupsArguments) -> ExitCode {
    let deletes_topics =
        arguments.delete_all_internal_topics || !arguments.delete_internal_topic.is_empty();
    if deletes_topics && !arguments.delete && !arguments.reset_offsets {
        return crate::cli::fail(
            "internal topics are deleted only with --delete or --reset-offsets",
        );
    }
    if arguments.reset.is_dry_run() && !arguments.reset_offsets {
        return crate::cli::fail("--dry-run applies only to --reset-offsets");
    }
    let timeout = ("default.api.timeout.ms", arguments.timeout.to_string());
    session::run(&arguments.session, &[timeout], async |session| {
        let is_named = !arguments.group.is_empty() || arguments.all_groups;
        if arguments.delete {
            changes::delete(session, arguments).await
        } else if arguments.delete_offsets {
            changes::delete_offsets(session, arguments).await
        } else if arguments.reset_offsets {
            changes::reset_offsets(session, arguments).await
        } else if arguments.describe || is_named && !arguments.list {
            describe::describe(session, arguments).await
        } else {
            list(session, arguments).await
        }
    })
}

async fn streams_groups(
    session: &Session,
    states: Vec<String>,
) -> Result<Vec<GroupListing>, Failure> {
    let types = vec!["streams".to_owned()];
    listed(session, GroupFilter { states, types }).await
}

/// Describes the selected groups, and reports each one that fails.
async fn selected(
    session: &Session,
    arguments: &StreamsGroupsArguments,
) -> Result<Vec<StreamsGroupDescription>, Failure> {
    let mut ids = arguments.group.clone();
    if arguments.all_groups {
        let groups = streams_groups(session, Vec::new()).await?;
        ids.extend(groups.into_iter().map(|group| group.group_id));
    } else if ids.is_empty() {
        return Err("no group specified; add --group ID or --all-groups".into());
    }
    let mut groups = Vec::new();
    for (id, described) in session.admin.describe_streams_groups(ids).await? {
        match described {
            Ok(group) => groups.push(group),
            Err(error) => session.failed(format!("group {id}"), &error),
        }
    }
    Ok(groups)
}

async fn list(session: &Session, arguments: &StreamsGroupsArguments) -> Done {
    let states = super::words(arguments.state.as_deref());
    let is_known = |state: &String| STATES.iter().any(|known| known.eq_ignore_ascii_case(state));
    if let Some(state) = states.iter().find(|state| !is_known(state)) {
        return Err(format!("unknown state `{state}`; use one of {}", STATES.join(", ")).into());
    }
    let groups = streams_groups(session, states).await?;
    if session.is_json() {
        let groups = groups
            .iter()
            .map(|it| json!({"group": it.group_id, "state": it.state}));
        session.print_json(&Value::Array(groups.collect()));
    } else if arguments.state.is_some() {
        let mut table = Table::new(&[("GROUP", 15), ("STATE", 0)]);
        for group in groups {
            table.row([group.group_id, group.state]);
        }
        session.print_table(&table);
    } else {
        let ids = groups.iter().map(|group| format!("{}\n", group.group_id));
        session.print(&ids.collect::<String>());
    }
    Ok(())
}
