//! `milena topics`, the equivalent of `kafka-topics.sh`.

pub(super) mod deleted;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::selection::{missing, select};
use super::session::{self, Done, Failure, Session, SessionArguments};
use crate::kafka_scripts::is_running_as_script;
use crate::terminal::{confirm, is_interactive};
use milena_client::{
    AlterConfigOp, ClientError, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
    NewPartitions, NewTopic, PartitionReassignment, TopicDescription, TopicPartitionInfo,
};
use milena_toolkit::units::in_base_unit;
use milena_wire::CollectTree as _;
use milena_wire::model::{
    BrokerId, ErrorCode, TopicId, TopicPartition, has_collision_characters, validate_topic_name,
};

/// The arguments of `milena topics`. Without an action it describes the named topic, or lists all
/// topics.
#[derive(Debug, Args)]
pub(super) struct TopicsArguments {
    /// List topic names (default without --topic)
    #[arg(long, group = "action")]
    list: bool,
    /// Create a topic
    #[arg(long, group = "action")]
    create: bool,
    /// Show the partitions, replicas and configuration of topics (default with --topic)
    #[arg(long, group = "action")]
    describe: bool,
    /// Increase the number of partitions of topics, or change their configuration
    #[arg(long, group = "action")]
    alter: bool,
    /// Delete topics and all their records
    #[arg(long, group = "action")]
    delete: bool,
    /// Restore deleted topics with their records, settings and group offsets
    #[arg(long, group = "action")]
    undelete: bool,
    /// Make the deletion of topics final, and erase their records now
    #[arg(long, group = "action")]
    purge: bool,
    /// With --list, show the deleted topics that can be restored
    #[arg(long)]
    deleted: bool,
    /// With --undelete, restore the topic under this name
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Topic name or, except with --create, a regular expression (repeatable)
    #[arg(short, long, value_name = "NAME")]
    topic: Vec<String>,
    /// Topic ID to describe, restore or purge, instead of --topic
    #[arg(long, value_name = "ID")]
    topic_id: Option<String>,
    /// Number of partitions to create, or the new total with --alter [default: the cluster's
    /// num.partitions]
    #[arg(short, long, value_name = "COUNT")]
    partitions: Option<i32>,
    /// Number of replicas per partition [default: the cluster's default.replication.factor]
    #[arg(short, long, value_name = "COUNT")]
    replication_factor: Option<i16>,
    /// Explicit broker IDs for each partition; for example, 1:2,2:3 is two partitions with two
    /// replicas each
    #[arg(long, value_name = "IDS", conflicts_with = "replication_factor")]
    replica_assignment: Option<String>,
    /// Configuration override, such as retention.ms=7d or retention.bytes=10GiB (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// With --create, succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Succeed if no matching topic exists
    #[arg(long)]
    if_exists: bool,
    /// With --delete, --undelete or --purge, only list the topics, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before deleting the matches of a pattern or purging; with --undelete, accept the
    /// loss of records
    #[arg(long, short = 'y', alias = "yes")]
    force: bool,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    reports: Reports,
    /// Accepted for compatibility with kafka-topics.sh and ignored
    #[arg(long, hide = true)]
    partition_size_limit_per_response: Option<i32>,
    #[command(flatten)]
    session: SessionArguments,
}

/// The filters of `--describe`.
#[derive(Debug, Args)]
struct Reports {
    /// Describe only partitions whose ISR is smaller than the replication factor
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Describe only partitions without a live leader
    #[arg(long)]
    unavailable_partitions: bool,
    /// Describe only partitions whose ISR is smaller than min.insync.replicas
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Describe only partitions whose ISR size equals min.insync.replicas
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Describe only topics with configuration overrides, and omit their partitions
    #[arg(long)]
    topics_with_overrides: bool,
}

/// Runs `milena topics`.
pub(super) fn run(arguments: &TopicsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        if arguments.create {
            return create(session, arguments).await;
        }
        if arguments.alter {
            return alter(session, arguments).await;
        }
        if arguments.delete {
            return delete(session, arguments).await;
        }
        if arguments.undelete {
            return deleted::undelete(session, arguments).await;
        }
        if arguments.purge {
            return deleted::purge(session, arguments).await;
        }
        if arguments.deleted {
            return deleted::list(session, arguments).await;
        }
        let is_named = !arguments.topic.is_empty() || arguments.topic_id.is_some();
        if arguments.describe || is_named && !arguments.list {
            describe(session, arguments).await?;
            session.warn_if_stale().await;
            return Ok(());
        }
        print_names(session, &chosen(session, arguments).await?);
        Ok(())
    })
}

fn print_names(session: &Session, names: &[String]) {
    if session.is_json() {
        session.print_json(&json!(names));
    } else {
        session.print(&String::from_iter(
            names.iter().map(|name| format!("{name}\n")),
        ));
    }
}

impl TopicsArguments {
    fn topics(&self) -> Result<&[String], Failure> {
        let names = Some(&*self.topic).filter(|names| !names.is_empty());
        names.ok_or_else(|| "no topic specified; add --topic NAME".into())
    }

    fn configs(&self) -> Result<Vec<(String, String)>, String> {
        let parse = |text: &String| {
            let (key, value) = text.split_once('=').ok_or_else(|| {
                format!("--config {text} is not key=value, such as retention.ms=60000")
            })?;
            Ok((
                key.trim().to_owned(),
                in_base_unit(key.trim(), value.trim()).map_err(|error| error.to_string())?,
            ))
        };
        self.config.iter().map(parse).collect()
    }

    fn assignments(&self) -> Result<Vec<Vec<BrokerId>>, Failure> {
        let Some(text) = &self.replica_assignment else {
            return Ok(Vec::new());
        };
        let broker = |id: &str| id.trim().parse().map(BrokerId).ok();
        let partition = |ids: &str| ids.split(':').map(broker).collect::<Option<Vec<_>>>();
        let partitions: Option<Vec<_>> = text.split(',').map(partition).collect();
        partitions.ok_or_else(|| {
            format!("invalid --replica-assignment {text}: expected broker ids such as 1:2,2:3 for two partitions").into()
        })
    }
}

/// Returns the selected topic names. Fails if a given name matches nothing, except with
/// `--if-exists` or `--list`.
async fn chosen(session: &Session, arguments: &TopicsArguments) -> Result<Vec<String>, Failure> {
    let topics = session.admin.list_topics().await?;
    let topics = topics
        .into_iter()
        .filter(|topic| !(arguments.exclude_internal && topic.is_internal));
    if let Some(id) = &arguments.topic_id {
        let found: Vec<String> = topics
            .filter(|topic| topic.id.to_string() == *id)
            .map(|topic| topic.name)
            .collect();
        return if found.is_empty() && !arguments.if_exists {
            Err(missing("topic id", id, &[]).into())
        } else {
            Ok(found)
        };
    }
    let names: Vec<String> = topics.map(|topic| topic.name).collect();
    if arguments.topic.is_empty() {
        return Ok(names);
    }
    let mut all = BTreeSet::new();
    for text in &arguments.topic {
        let found = if arguments.delete && validate_topic_name(text).is_ok() {
            // Match a valid name literally. As a pattern, its dots could match other topics once it
            // has been deleted.
            names.iter().filter(|name| *name == text).cloned().collect()
        } else {
            select(names.clone(), text)?
        };
        if found.is_empty() && !arguments.if_exists && !arguments.list {
            return Err(missing("topic", text, &names).into());
        }
        all.extend(found);
    }
    Ok(names
        .into_iter()
        .filter(|name| all.contains(name))
        .collect())
}

async fn create(session: &Session, arguments: &TopicsArguments) -> Done {
    let mut topics = Vec::new();
    let names: BTreeSet<&String> = arguments.topics()?.iter().collect_tree();
    for name in &names {
        let mut topic = NewTopic::new(*name);
        topic.partitions = arguments.partitions;
        topic.replication_factor = arguments.replication_factor;
        topic.assignments = arguments.assignments()?;
        for (key, value) in arguments.configs()? {
            topic = topic.config(key, value);
        }
        topics.push(topic);
    }
    if names.iter().any(|name| has_collision_characters(name)) {
        session.note(
            "note: `.` and `_` collide in Kafka's metric names; avoid using both in topic names",
        );
    }
    for (name, created) in session.admin.create_topics(topics, false).await? {
        match created {
            Ok(created) if session.is_json() => session.print_json(&json!({
                "topic": name,
                "topicId": created.id.to_string(),
                "partitionCount": created.partitions,
                "replicationFactor": created.replication_factor,
            })),
            Ok(_) => session.print(&format!("Created topic {name}.\n")),
            Err(error) if already_exists(&error) && arguments.if_not_exists => {}
            Err(error) if names.len() == 1 => return Err(error.into()),
            Err(error) => session.failed(name, &error),
        }
    }
    Ok(())
}

fn already_exists(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
}

async fn alter(session: &Session, arguments: &TopicsArguments) -> Done {
    arguments.topics()?;
    let configs = arguments.configs()?;
    if arguments.partitions.is_none()
        && (configs.is_empty() || arguments.replica_assignment.is_some())
    {
        return Err("--alter requires --partitions or --config".into());
    }
    let names = chosen(session, arguments).await?;
    // The configuration comes first, because added partitions cannot be removed.
    if !configs.is_empty() {
        configure(session, &names, &configs).await?;
    }
    match arguments.partitions {
        Some(total) if !session.has_failed() => {
            add_partitions(session, arguments, names, total).await
        }
        _ => Ok(()),
    }
}

async fn configure(session: &Session, names: &[String], configs: &[(String, String)]) -> Done {
    let change = |name: &String| {
        let set =
            |(key, value): &(String, String)| (key.clone(), AlterConfigOp::Set(value.clone()));
        (
            ConfigResource::new(ConfigResourceType::Topic, name),
            configs.iter().map(set).collect_tree(),
        )
    };
    session.name_cluster();
    let changes = names.iter().map(change).collect_tree();
    for (ConfigResource { name, .. }, altered) in session
        .admin
        .incremental_alter_configs(changes, false)
        .await?
    {
        match altered {
            Ok(()) => session.print_result(
                &format!("Completed updating config for topic {name}."),
                &json!({"updated": format!("topic {name}")}),
            ),
            Err(error) => session.failed(name, &error),
        }
    }
    Ok(())
}

async fn add_partitions(
    session: &Session,
    arguments: &TopicsArguments,
    names: Vec<String>,
    total: i32,
) -> Done {
    let all = arguments.assignments()?;
    let mut topics = BTreeMap::new();
    for (name, described) in session.admin.describe_topics(names).await? {
        // The request contains assignments only for the new partitions.
        let existing = described?.partitions.len();
        let assignments = all
            .get(existing..)
            .filter(|_| !all.is_empty())
            .map(<[_]>::to_vec);
        topics.insert(name, NewPartitions { total, assignments });
    }
    for (name, altered) in session.admin.create_partitions(topics, false).await? {
        if let Err(error) = altered {
            session.failed(name, &error);
        }
    }
    Ok(())
}

async fn delete(session: &Session, arguments: &TopicsArguments) -> Done {
    arguments.topics()?;
    let names = chosen(session, arguments).await?;
    if arguments.dry_run {
        print_names(session, &names);
        session.note("dry run: nothing was deleted");
        return Ok(());
    }
    if names.is_empty() {
        return Ok(());
    }
    session.name_cluster();
    let has_pattern = names.iter().any(|name| !arguments.topic.contains(name));
    // Scripts for Kafka's tool expect neither a question nor output.
    let is_talkative = (has_pattern || is_interactive()) && !is_running_as_script();
    if has_pattern && is_talkative && is_interactive() && !arguments.force {
        session.note(&names.join("\n"));
        let question = match names.len() {
            1 => "Delete this topic and all its records?".to_owned(),
            count => format!("Delete these {count} topics and all their records?"),
        };
        if !confirm(&question) {
            return Err("nothing was deleted".into());
        }
    }
    let live = session.admin.list_topics().await?.into_iter();
    let mut ids: BTreeMap<String, TopicId> =
        live.map(|topic| (topic.name, topic.id)).collect_tree();
    let mut deleted = Vec::new();
    for (name, result) in session.admin.delete_topics(names).await? {
        match result {
            Ok(()) => deleted.extend(ids.remove_entry(&name)),
            Err(error) => session.failed(name, &error),
        }
    }
    if !is_running_as_script() {
        deleted::report_deletion(session, &deleted, is_talkative).await;
    }
    Ok(())
}

/// A topic with its configuration.
struct Described {
    topic: TopicDescription,
    configs: Vec<ConfigEntry>,
}

/// The `--describe` filters and the cluster state needed to evaluate them.
struct Filter<'a> {
    reports: &'a Reports,
    live: BTreeSet<BrokerId>,
    reassignments: BTreeMap<TopicPartition, PartitionReassignment>,
}

async fn describe(session: &Session, arguments: &TopicsArguments) -> Done {
    let names = chosen(session, arguments).await?;
    let resource = |name: &String| ConfigResource::new(ConfigResourceType::Topic, name);
    let resources = names.iter().map(resource).collect();
    let mut configs = session.admin.describe_configs(resources).await?;
    let cluster = session.admin.describe_cluster(false).await?;
    // A broker that does not support listing reassignments is treated as having none.
    let reassignments = session.admin.list_partition_reassignments(None).await;
    let filter = Filter {
        reports: &arguments.reports,
        live: cluster.nodes.into_iter().map(|node| node.id).collect_tree(),
        reassignments: reassignments.unwrap_or_default(),
    };
    let mut text = String::new();
    let mut json = Vec::new();
    for (name, topic) in session.admin.describe_topics(names).await? {
        let configs = configs.remove(&resource(&name)).unwrap_or(Ok(Vec::new()));
        let described = topic.and_then(|topic| {
            let configs = configs?;
            Ok(Described { topic, configs })
        });
        match described {
            Ok(described) => {
                text.push_str(&filter.lines(&described));
                json.push(filter.json(&described));
            }
            Err(error) => session.failed(name, &error),
        }
    }
    if session.is_json() {
        session.print_json(&Value::Array(json));
    } else {
        session.print(&text);
    }
    Ok(())
}

impl Described {
    /// Returns the entries that do not have their default value.
    fn overrides(&self) -> impl Iterator<Item = (&str, &str)> {
        self.configs
            .iter()
            .filter(|entry| entry.source != ConfigSource::DefaultConfig)
            .map(|entry| (&*entry.name, entry.value.as_deref().unwrap_or_default()))
    }

    fn min_isr(&self) -> usize {
        let entry = self
            .configs
            .iter()
            .find(|entry| entry.name == "min.insync.replicas");
        let value = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
        value.unwrap_or(1)
    }
}

impl Filter<'_> {
    fn moving(&self, topic: &str, partition: i32) -> Option<&PartitionReassignment> {
        self.reassignments
            .get(&TopicPartition::new(topic, partition))
    }

    /// Returns a partition's replication factor, excluding replicas that a reassignment is adding.
    fn replicas(&self, topic: &str, info: &TopicPartitionInfo) -> usize {
        let adding = self.moving(topic, info.partition);
        let adding = adding.map_or(0, |moving| moving.adding_replicas.len());
        info.replicas.len().saturating_sub(adding)
    }

    fn is_shown(&self, described: &Described, info: &TopicPartitionInfo) -> bool {
        let reports = self.reports;
        let min_isr = described.min_isr();
        let has_leader = info
            .leader
            .is_some_and(|leader| self.live.contains(&leader));
        let conditions = [
            (
                reports.under_replicated_partitions,
                info.isr.len() < self.replicas(&described.topic.name, info),
            ),
            (reports.unavailable_partitions, !has_leader),
            (
                reports.under_min_isr_partitions,
                info.leader.is_none() || info.isr.len() < min_isr,
            ),
            (reports.at_min_isr_partitions, info.isr.len() == min_isr),
        ];
        let mut enabled = conditions
            .iter()
            .filter(|(is_enabled, _)| *is_enabled)
            .peekable();
        enabled.peek().is_none() || enabled.any(|(_, holds)| *holds)
    }

    /// Returns whether topic lines and whether partition lines are printed.
    fn has_lines(&self) -> (bool, bool) {
        let reports = self.reports;
        let about_partitions = reports.under_replicated_partitions
            || reports.unavailable_partitions
            || reports.under_min_isr_partitions
            || reports.at_min_isr_partitions;
        (!about_partitions, !reports.topics_with_overrides)
    }

    fn lines(&self, described: &Described) -> String {
        let Described { topic, .. } = described;
        let (has_topics, has_partitions) = self.has_lines();
        let mut lines = String::new();
        let overrides: Vec<_> = described
            .overrides()
            .map(|(k, v)| format!("{k}={v}"))
            .collect();
        if has_topics && (!overrides.is_empty() || has_partitions) {
            let first = topic.partitions.first();
            let fields = [
                format!("Topic: {}", topic.name),
                format!("TopicId: {}", topic.id),
                format!("PartitionCount: {}", topic.partitions.len()),
                format!(
                    "ReplicationFactor: {}",
                    first.map_or(0, |info| self.replicas(&topic.name, info))
                ),
                format!("Configs: {}\n", overrides.join(",")),
            ];
            lines.push_str(&fields.join("\t"));
        }
        for info in topic
            .partitions
            .iter()
            .filter(|_| has_partitions)
            .filter(|info| self.is_shown(described, info))
        {
            lines.push_str(&self.line(&topic.name, info));
        }
        lines
    }

    fn line(&self, topic: &str, info: &TopicPartitionInfo) -> String {
        let ids = |brokers: &[BrokerId]| {
            let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
            ids.join(",")
        };
        let known = |brokers: &Option<Vec<BrokerId>>| match brokers {
            Some(brokers) => ids(brokers),
            None => "N/A".to_owned(),
        };
        let leader = info.leader.map_or("none".to_owned(), |id| id.to_string());
        let mut fields = vec![
            format!("\tTopic: {topic}"),
            format!("Partition: {}", info.partition),
            format!("Leader: {leader}"),
            format!("Replicas: {}", ids(&info.replicas)),
            format!("Isr: {}", ids(&info.isr)),
        ];
        if let Some(moving) = self.moving(topic, info.partition) {
            fields.push(format!("Adding Replicas: {}", ids(&moving.adding_replicas)));
            fields.push(format!(
                "Removing Replicas: {}",
                ids(&moving.removing_replicas)
            ));
        }
        fields.push(format!("Elr: {}", known(&info.elr)));
        fields.push(format!("LastKnownElr: {}\n", known(&info.last_known_elr)));
        fields.join("\t")
    }

    fn json(&self, described: &Described) -> Value {
        let Described { topic, .. } = described;
        let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
        let partitions = topic
            .partitions
            .iter()
            .filter(|info| self.is_shown(described, info))
            .map(|info| {
                let moving = self.moving(&topic.name, info.partition);
                json!({
                    "partition": info.partition,
                    "leader": info.leader.map(|id| id.0),
                    "leaderEpoch": info.leader_epoch.0,
                    "replicas": ids(&info.replicas),
                    "isr": ids(&info.isr),
                    "elr": info.elr.as_deref().map(ids),
                    "addingReplicas": moving.map(|moving| ids(&moving.adding_replicas)),
                    "removingReplicas": moving.map(|moving| ids(&moving.removing_replicas)),
                })
            });
        json!({
            "topic": topic.name,
            "topicId": topic.id.to_string(),
            "isInternal": topic.is_internal,
            "configs": described.overrides().collect_tree::<BTreeMap<_, _>>(),
            "partitions": partitions.collect::<Vec<_>>(),
        })
    }
}
