//! `milena groups`, `share-groups` and `streams-groups`, the equivalents of
//! `kafka-consumer-groups.sh` (and `kafka-groups.sh`), `kafka-share-groups.sh` and
//! `kafka-streams-groups.sh`. They are one command, which `Kind` adapts to each type of group.

mod delete;
mod describe;
mod kind;
pub(super) mod lag;
mod list;
mod offsets_csv;
pub(super) mod reset;
mod streams;
mod tables;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;

use self::kind::{Group, Kind};
use self::list::ListArguments;
use self::streams::StreamsArguments;
use super::session::{self, Failure, Session, SessionArguments};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::TopicPartition;

/// The arguments of all group commands. Without an action, a command describes the named groups, or
/// lists all groups of its type.
#[derive(Debug, Args)]
pub(super) struct CommonArguments {
    /// List groups (default without --group)
    #[arg(long, group = "action")]
    list: bool,
    /// Show the offsets and lag, the members or the state of groups (default with --group)
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete empty groups and their offsets
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset the offsets of an empty group; a dry run unless --execute is given
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete a group's offsets for the given topics
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// Group ID (repeatable)
    #[arg(short, long, value_name = "ID")]
    group: Vec<String>,
    /// Apply to all groups of this command's type
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// Topic, optionally with partitions, as in orders:0,1 (repeatable)
    #[arg(short, long, value_name = "NAME")]
    topic: Vec<String>,
    /// Apply to all input topics for which the group has offsets
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// With --describe, show offsets and lag (default)
    #[arg(long, group = "view")]
    offsets: bool,
    /// With --describe, show the members
    #[arg(long, group = "view")]
    members: bool,
    /// With --describe, show the group state. With --list, add a state column and optionally filter
    /// by these states
    #[arg(long, group = "view", value_name = "STATES", num_args = 0..=1, default_missing_value = "", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<String>)]
    state: Option<Vec<String>>,
    /// With --describe, also show the age of the oldest unread record; needs Read permission on the
    /// topics
    #[arg(long, conflicts_with_all = ["members", "state"])]
    lag_seconds: bool,
    /// With --describe, show additional columns
    #[arg(long)]
    verbose: bool,
    /// Timeout for each operation, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    timeout: u64,
    #[command(flatten)]
    reset: reset::ResetArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// The arguments of `milena groups`.
#[derive(Debug, Args)]
pub(super) struct GroupsArguments {
    #[command(flatten)]
    common: CommonArguments,
    /// Check whether a regular expression is a valid subscription pattern, without contacting a
    /// broker
    #[arg(long, group = "action", value_name = "PATTERN", help_heading = None)]
    validate_regex: Option<String>,
    #[command(flatten)]
    listing: ListArguments,
}

/// The arguments of `milena streams-groups`.
#[derive(Debug, Args)]
#[command(
    mut_arg("topic", |option| option.long("input-topic").alias("topic")),
    mut_arg("all_topics", |option| option.long("all-input-topics").alias("all-topics"))
)]
pub(super) struct StreamsGroupsArguments {
    #[command(flatten)]
    common: CommonArguments,
    #[command(flatten)]
    streams: StreamsArguments,
}

/// A running group command. The options that its kind lacks have their defaults.
struct GroupCommand<'a> {
    session: &'a Session,
    kind: Kind,
    arguments: &'a CommonArguments,
    listing: &'a ListArguments,
    streams: &'a StreamsArguments,
}

/// Runs `milena groups`.
pub(super) fn run(arguments: &GroupsArguments) -> ExitCode {
    if let Some(pattern) = &arguments.validate_regex {
        let subject = format!("The regular expression `{pattern}`");
        return match TopicPattern::new(pattern) {
            Ok(_) => super::print(&format!("{subject} is valid.\n")),
            Err(error) => super::fail(&format!("{subject} is invalid: {error}")),
        };
    }
    run_kind(
        Kind::Consumer,
        &arguments.common,
        &arguments.listing,
        &StreamsArguments::default(),
    )
}

/// Runs `milena share-groups`.
pub(super) fn run_share(arguments: &CommonArguments) -> ExitCode {
    run_kind(
        Kind::Share,
        arguments,
        &ListArguments::default(),
        &StreamsArguments::default(),
    )
}

/// Runs `milena streams-groups`.
pub(super) fn run_streams(arguments: &StreamsGroupsArguments) -> ExitCode {
    run_kind(
        Kind::Streams,
        &arguments.common,
        &ListArguments::default(),
        &arguments.streams,
    )
}

fn run_kind(
    kind: Kind,
    arguments: &CommonArguments,
    listing: &ListArguments,
    streams: &StreamsArguments,
) -> ExitCode {
    let timeout = ("default.api.timeout.ms", arguments.timeout.to_string());
    session::run(&arguments.session, &[timeout], async |session| {
        let command = GroupCommand {
            session,
            kind,
            arguments,
            listing,
            streams,
        };
        let is_named = !arguments.group.is_empty() || arguments.all_groups;
        if arguments.delete {
            session.name_cluster();
            command.delete().await
        } else if arguments.delete_offsets {
            session.name_cluster();
            command.delete_offsets().await
        } else if arguments.reset_offsets {
            command.reset_offsets().await
        } else if arguments.describe || is_named && !arguments.list {
            command.describe().await
        } else {
            command.list().await
        }
    })
}

impl GroupCommand<'_> {
    /// Returns the ids of the selected groups.
    async fn ids(&self) -> Result<Vec<String>, Failure> {
        if self.arguments.all_groups {
            let groups = self.listed(Vec::new(), Vec::new()).await?.into_iter();
            let groups = groups.filter(|group| self.kind.includes(group));
            return Ok(groups.map(|group| group.group_id).collect());
        }
        if self.arguments.group.is_empty() {
            return Err("no group specified; add --group ID or --all-groups".into());
        }
        Ok(self.arguments.group.clone())
    }

    /// Describes the selected groups, and reports each one that is missing or has another type.
    async fn groups(&self) -> Result<Vec<Group>, Failure> {
        let mut groups = Vec::new();
        for (id, result) in self
            .kind
            .describe(&self.session.admin, self.ids().await?)
            .await?
        {
            match result {
                Ok(group) => groups.push(group),
                Err(error) => {
                    let error = self.with_type_hint(&id, error).await;
                    self.session.failed(format!("group {id}"), &error);
                }
            }
        }
        Ok(groups)
    }

    /// Returns the error for a command line that selects no topic.
    fn no_topic(&self) -> Failure {
        let options = match self.kind {
            Kind::Streams => "--input-topic NAME or --all-input-topics",
            _ if self.arguments.reset_offsets => "--topic NAME or --all-topics",
            Kind::Consumer => "--topic NAME, or --topic NAME:0,1 for specific partitions",
            Kind::Share => "--topic NAME",
        };
        format!("no topic specified; add {options}").into()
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
        for number in numbers.split(',').map(str::trim) {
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
