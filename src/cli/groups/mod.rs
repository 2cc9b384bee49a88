//! `milena groups`: what `kafka-consumer-groups` does.
//!
//! [`describe`] shows how far groups are, [`reset`] has them go on elsewhere.

mod describe;
mod offsets_csv;
mod reset;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::session::{self, Done, Failure, Session, SessionArguments};
use super::table::{NOTHING, Table};
use milena_client::{GroupFilter, GroupListing};
use milena_wire::model::TopicPartition;
use milena_wire::model::topic_pattern::TopicPattern;

/// What is to be done with which groups. Without an action they are listed, or the one that is named is
/// described.
#[derive(Debug, Args)]
pub(in crate::cli) struct GroupsArguments {
    /// List the ids of groups
    #[arg(long, group = "action")]
    list: bool,
    /// Show how far groups are, who is in them, or their state
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete groups without members, with their offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Have a group without members go on elsewhere; shows what would be done, unless there is --execute
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Forget what a group has committed for topics
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// Say whether members can subscribe to a pattern; asks no broker
    #[arg(long, group = "action", value_name = "PATTERN")]
    validate_regex: Option<String>,
    /// The group; may be repeated
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// All groups
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic, or partitions of it: letters:0,1; may be repeated
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// All topics of which the group has committed something
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    #[command(flatten)]
    view: View,
    #[command(flatten)]
    reset: reset::ResetArguments,
    /// How long it may take, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    timeout: u64,
    /// List all kinds of groups, with their types and protocols, as kafka-groups does
    #[arg(long, hide = true)]
    every_kind: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// What is shown of groups.
#[derive(Debug, Args)]
struct View {
    /// With --describe: committed offsets and what is left to read. The default
    #[arg(long)]
    offsets: bool,
    /// With --describe: the members
    #[arg(long, conflicts_with = "offsets")]
    members: bool,
    /// With --describe: the state. With --list: states as well, or only groups in these
    #[arg(long, value_name = "STATES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    state: Option<Vec<String>>,
    /// With --list: types as well, or only groups of these
    #[arg(long = "type", alias = "group-type", value_name = "TYPES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',')]
    types: Option<Vec<String>>,
    /// With --list: only groups of this protocol, such as connect
    #[arg(long, group = "kind")]
    protocol: Option<String>,
    /// With --list: only groups of consumers
    #[arg(long, group = "kind")]
    consumer: bool,
    /// With --list: only share groups
    #[arg(long, group = "kind")]
    share: bool,
    /// With --list: only streams groups
    #[arg(long, group = "kind")]
    streams: bool,
    /// With --describe: more columns
    #[arg(long)]
    verbose: bool,
}

/// Runs the command.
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
            return reset::reset(session, arguments).await;
        }
        let is_named = !arguments.group.is_empty() || arguments.all_groups;
        if arguments.describe || is_named && !arguments.list {
            return describe::describe(session, arguments).await;
        }
        list(session, arguments).await
    })
}

/// The groups that brokers coordinate; a broker that does not answer is named.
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

/// The ids that are meant.
async fn chosen(session: &Session, arguments: &GroupsArguments) -> Result<Vec<String>, Failure> {
    if arguments.all_groups {
        let groups = listed(session, GroupFilter::default()).await?.into_iter();
        let groups = groups.filter(GroupListing::is_consumer_group);
        return Ok(groups.map(|group| group.group_id).collect());
    }
    match arguments.group.is_empty() {
        true => Err("which group? Add --group ID, or --all-groups".into()),
        false => Ok(arguments.group.clone()),
    }
}

async fn list(session: &Session, arguments: &GroupsArguments) -> Done {
    let view = &arguments.view;
    let wanted = |words: &Option<Vec<String>>| {
        let words = words.iter().flatten().map(|word| word.trim().to_owned());
        words.filter(|word| !word.is_empty()).collect()
    };
    let filter = GroupFilter {
        states: wanted(&view.state),
        types: wanted(&view.types),
    };
    let groups = listed(session, filter).await?.into_iter();
    let groups = groups.filter(|group| match &view.protocol {
        Some(protocol) => group.protocol_type == *protocol,
        None if view.share => group.group_type.eq_ignore_ascii_case("share"),
        None if view.streams => group.group_type.eq_ignore_ascii_case("streams"),
        None => arguments.every_kind && !view.consumer || group.is_consumer_group(),
    });
    let groups: Vec<GroupListing> = groups.collect();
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
    let (has_types, has_states) = (view.types.is_some(), view.state.is_some());
    if !has_types && !has_states && !arguments.every_kind {
        let ids = groups.iter().map(|group| format!("{}\n", group.group_id));
        session.print(&ids.collect::<String>());
        return Ok(());
    }
    let mut table = Table::new(&[("GROUP", 25), ("TYPE", 20), ("PROTOCOL", 20), ("STATE", 20)]);
    for group in groups {
        let (kind, protocol) = (capitalized(&group.group_type), group.protocol_type);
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

/// As Kafka's tools write types.
fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters.clone()).collect()
}

async fn delete(session: &Session, arguments: &GroupsArguments) -> Done {
    if !arguments.topic.is_empty() || arguments.all_topics {
        return Err("--delete deletes whole groups; --delete-offsets forgets topics".into());
    }
    let ids = chosen(session, arguments).await?;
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
            "Deletion of requested consumer groups ({ids}) was successful.\n"
        ));
    }
    Ok(())
}

async fn delete_offsets(session: &Session, arguments: &GroupsArguments) -> Done {
    let [id] = &arguments.group[..] else {
        return Err("which group? Add one --group ID".into());
    };
    if arguments.topic.is_empty() {
        return Err("of which topics? Add --topic NAME, or --topic NAME:0,1 for partitions".into());
    }
    let partitions = partitions(session, &arguments.topic).await?;
    let deleted = session.admin.delete_consumer_group_offsets(id, partitions);
    let mut table = Table::new(&[("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)]);
    for (at, result) in deleted.await? {
        let status = match result {
            Ok(()) => "Successful".to_owned(),
            Err(error) => {
                session.failed(format!("{}-{}", at.topic, at.partition), &error);
                "Error".to_owned()
            }
        };
        table.row([at.topic.to_string(), at.partition.to_string(), status]);
    }
    session.print(&format!(
        "Request succeeded for deleting offsets from group {id}.\n\n"
    ));
    session.print_table(&table);
    Ok(())
}

/// The partitions that `letters` or `letters:0,1` mean.
async fn partitions(
    session: &Session,
    topics: &[String],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let (mut found, mut whole) = (BTreeSet::new(), Vec::new());
    for text in topics {
        let Some((topic, numbers)) = text.split_once(':') else {
            whole.push(text.clone());
            continue;
        };
        for number in numbers.split(',') {
            let number = number
                .trim()
                .parse()
                .map_err(|_| format!("--topic {text}: `{number}` is no partition"))?;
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

/// A number, or the sign that there is none.
fn shown_number(number: Option<i64>) -> String {
    number.map_or_else(|| NOTHING.to_owned(), |number| number.to_string())
}
