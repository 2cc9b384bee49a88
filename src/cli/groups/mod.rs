//! `milena groups`, the equivalent of `kafka-consumer-groups.sh` and `kafka-groups.sh`.

mod describe;
pub(super) mod lag;
mod offsets_csv;
pub(super) mod reset;
pub(super) mod share;
pub(super) mod streams;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::session::{self, Done, Failure, Session, SessionArguments};
use super::table::{NOTHING, Table};
use milena_client::{GroupFilter, GroupListing};
use milena_wire::model::TopicPartition;
use milena_wire::model::topic_pattern::TopicPattern;

/// The arguments of `milena groups`. Without an action it describes the named groups, or lists all
/// groups.
#[derive(Debug, Args)]
pub(in crate::cli) struct GroupsArguments {
    /// List groups (default without --group)
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets and lag, the members or the state of groups (default with --group)
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete empty groups and their committed offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset the offsets of an empty group; a dry run unless --execute is given
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete a group's committed offsets for the given topics
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// Check whether a regular expression is a valid subscription pattern, without contacting a
    /// broker
    #[arg(long, group = "action", value_name = "PATTERN")]
    validate_regex: Option<String>,
    /// Group ID (repeatable)
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// Apply to all consumer groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Topic, optionally with partitions, as in orders:0,1 (repeatable)
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Apply to all topics for which the group has committed offsets
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    #[command(flatten)]
    view: View,
    /// Timeout for each operation, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u64,
    /// List groups of all types, with their type and protocol, like kafka-groups.sh
    #[arg(long, hide = true)]
    every_kind: bool,
    #[command(flatten)]
    reset: reset::ResetArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// Selects the groups and columns to show.
#[derive(Debug, Args)]
struct View {
    /// With --describe, show committed offsets and lag (default)
    #[arg(long)]
    offsets: bool,
    /// With --describe, show the members
    #[arg(long, conflicts_with = "offsets")]
    members: bool,
    /// With --describe, show the group state. With --list, add a state column and optionally filter
    /// by these states
    #[arg(long, value_name = "STATES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    state: Option<Vec<String>>,
    /// With --list, add a type column and optionally filter by these types
    #[arg(long = "type", alias = "group-type", value_name = "TYPES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    types: Option<Vec<String>>,
    /// With --list, show only groups with this protocol type, such as connect
    #[arg(long, group = "kind")]
    protocol: Option<String>,
    /// With --list, show only consumer groups
    #[arg(long, group = "kind")]
    consumer: bool,
    /// With --list, show only share groups
    #[arg(long, group = "kind")]
    share: bool,
    /// With --list, show only streams groups
    #[arg(long, group = "kind")]
    streams: bool,
    /// With --describe, also show the age of the oldest unread record; needs Read permission on the
    /// topics
    #[arg(long, conflicts_with_all = ["members", "list"])]
    lag_seconds: bool,
    /// With --describe, show additional columns
    #[arg(long)]
    verbose: bool,
}

/// Runs `milena groups`.
pub(in crate::cli) fn run(arguments: &GroupsArguments) -> ExitCode {
    if let Some(pattern) = &arguments.validate_regex {
        let subject = format!("The regular expression `{pattern}`");
        return match TopicPattern::new(pattern) {
            Ok(_) => super::print(&format!("{subject} is valid.\n")),
            Err(error) => super::fail(&format!("{subject} is invalid: {error}")),
        };
    }
    let timeout = ("default.api.timeout.ms", arguments.timeout.to_string());
    session::run(&arguments.session, &[timeout], async |session| {
        if arguments.delete {
            return delete(session, arguments).await;
        }
        if arguments.delete_offsets {
            return delete_offsets(session, arguments).await;
        }
        if arguments.reset_offsets {
            let scope = reset::ResetScope {
                groups: chosen(session, arguments).await?,
                topics: &arguments.topic,
                all_topics: arguments.all_topics,
                skipped_topics: &[],
                is_share: false,
            };
            return reset::reset(session, &scope, &arguments.reset).await;
        }
        let is_named = !arguments.group.is_empty() || arguments.all_groups;
        if arguments.describe || is_named && !arguments.list {
            return describe::describe(session, arguments).await;
        }
        list(session, arguments).await
    })
}

/// Lists the groups of all brokers, and reports each broker that fails to respond.
async fn listed(session: &Session, filter: GroupFilter) -> Result<Vec<GroupListing>, Failure> {
    let mut groups = Vec::new();
    for (broker, found) in session.admin.list_groups(filter).await? {
        match found {
            Ok(found) => groups.extend(found),
            Err(error) => session.failed(format!("groups of broker {broker}"), &error),
        }
    }
    groups.sort();
    Ok(groups)
}

/// Returns the ids of the selected groups.
async fn chosen(session: &Session, arguments: &GroupsArguments) -> Result<Vec<String>, Failure> {
    if arguments.all_groups {
        let groups = listed(session, GroupFilter::default())
            .await?
            .into_iter()
            .filter(GroupListing::is_consumer_group);
        return Ok(groups.map(|group| group.group_id).collect());
    }
    if arguments.group.is_empty() {
        Err("no group specified; add --group ID or --all-groups".into())
    } else {
        Ok(arguments.group.clone())
    }
}

/// Returns the non-empty values of a filter option.
fn words(values: Option<&[String]>) -> Vec<String> {
    values
        .into_iter()
        .flatten()
        .map(|word| word.trim().to_owned())
        .filter(|word| !word.is_empty())
        .collect()
}

async fn list(session: &Session, arguments: &GroupsArguments) -> Done {
    let view = &arguments.view;
    let filter = GroupFilter {
        states: words(view.state.as_deref()),
        types: words(view.types.as_deref()),
    };
    let names_other_type = filter
        .types
        .iter()
        .any(|name| ["share", "streams"].contains(&&*name.to_ascii_lowercase()));
    let groups: Vec<GroupListing> = listed(session, filter)
        .await?
        .into_iter()
        .filter(|group| match &view.protocol {
            Some(protocol) => group.protocol_type == *protocol,
            None if view.share => group.group_type.eq_ignore_ascii_case("share"),
            None if view.streams => group.group_type.eq_ignore_ascii_case("streams"),
            None if names_other_type && !view.consumer => true,
            None => arguments.every_kind && !view.consumer || group.is_consumer_group(),
        })
        .collect();
    if session.is_json() {
        let groups = groups.iter().map(|group| {
            json!({
                "group": group.group_id,
                "type": group.group_type,
                "state": group.state,
                "protocol": group.protocol_type,
            })
        });
        session.print_json(&Value::Array(groups.collect()));
        return Ok(());
    }
    let has_types = view.types.is_some();
    let has_states = view.state.is_some();
    if !has_types && !has_states && !arguments.every_kind {
        let ids = groups.iter().map(|group| format!("{}\n", group.group_id));
        session.print(&ids.collect::<String>());
        return Ok(());
    }
    let mut table = Table::new(&[("GROUP", 25), ("TYPE", 20), ("PROTOCOL", 20), ("STATE", 20)]);
    for group in groups {
        let kind = capitalized(&group.group_type);
        let protocol = group.protocol_type;
        table.row([group.group_id, kind, protocol, group.state]);
    }
    for (is_shown, name) in [
        (has_types || arguments.every_kind, "TYPE"),
        (arguments.every_kind, "PROTOCOL"),
        (has_states, "STATE"),
    ] {
        if !is_shown {
            table.hide(name);
        }
    }
    session.print_table(&table);
    Ok(())
}

/// Capitalizes a group type, as Kafka's tools do.
fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(characters.clone())
        .collect()
}

async fn delete(session: &Session, arguments: &GroupsArguments) -> Done {
    if !arguments.topic.is_empty() || arguments.all_topics {
        return Err("--delete applies to whole groups; use --delete-offsets to delete the offsets of topics".into());
    }
    delete_groups(session, "consumer", chosen(session, arguments).await?).await
}

/// Deletes groups and prints the result. `group_type` names their type in the message.
async fn delete_groups(session: &Session, group_type: &str, ids: Vec<String>) -> Done {
    let mut deleted = Vec::new();
    for (id, result) in session.admin.delete_consumer_groups(ids).await? {
        match result {
            Ok(()) => deleted.push(id),
            Err(error) => session.failed(format!("group {id}"), &error),
        }
    }
    if session.is_json() {
        session.print_json(&json!({ "deleted": deleted }));
    } else if !deleted.is_empty() {
        let ids: Vec<String> = deleted.iter().map(|id| format!("'{id}'")).collect();
        let ids = ids.join(", ");
        session.print(&format!(
            "Deletion of requested {group_type} groups ({ids}) was successful.\n"
        ));
    }
    Ok(())
}

async fn delete_offsets(session: &Session, arguments: &GroupsArguments) -> Done {
    let [id] = &arguments.group[..] else {
        return Err("--delete-offsets requires exactly one --group ID".into());
    };
    if arguments.topic.is_empty() {
        return Err(
            "no topic specified; add --topic NAME, or --topic NAME:0,1 for specific partitions"
                .into(),
        );
    }
    let partitions = partitions(session, &arguments.topic).await?;
    delete_offsets_of(session, id, partitions).await
}

/// Deletes a group's committed offsets for these partitions, and prints the results.
async fn delete_offsets_of(
    session: &Session,
    id: &str,
    partitions: BTreeSet<TopicPartition>,
) -> Done {
    let deleted = session.admin.delete_consumer_group_offsets(id, partitions);
    let mut table = Table::new(&[("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)]);
    for (tp, result) in deleted.await? {
        let status = match result {
            Ok(()) => "Successful".to_owned(),
            Err(error) => {
                session.failed(format!("{}-{}", tp.topic, tp.partition), &error);
                "Error".to_owned()
            }
        };
        table.row([tp.topic.to_string(), tp.partition.to_string(), status]);
    }
    session.print(&format!(
        "Request succeeded for deleting offsets from group {id}.\n\n"
    ));
    session.print_table(&table);
    Ok(())
}

/// Expands `orders` or `orders:0,1` into partitions.
async fn partitions(
    session: &Session,
    topics: &[String],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let mut found = BTreeSet::new();
    let mut whole = Vec::new();
    for text in topics {
        let Some((topic, numbers)) = text.split_once(':') else {
            whole.push(text.clone());
            continue;
        };
        for number in numbers.split(',') {
            let number = number
                .trim()
                .parse()
                .map_err(|_| format!("--topic {text}: `{number}` is not a partition number"))?;
            found.insert(TopicPartition::new(topic, number));
        }
    }
    if !whole.is_empty() {
        for (name, topic) in session.admin.describe_topics(whole).await? {
            let topic = topic.map_err(|error| format!("topic {name}: {error}"))?;
            let numbers = topic.partitions.into_iter().map(|info| info.partition);
            found.extend(numbers.map(|number| TopicPartition::new(&*name, number)));
        }
    }
    Ok(found)
}

/// Formats an optional number for a table cell.
fn shown_number(number: Option<i64>) -> String {
    number.map_or_else(|| NOTHING.to_owned(), |number| number.to_string())
}
