//! `milena topics`: what `kafka-topics` does.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::selection::{missing, select};
use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::{
    ClientError, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, NewPartitions,
    NewTopic, PartitionReassignment, TopicDescription, TopicPartitionInfo,
};
use milena_wire::model::{
    BrokerId, ErrorCode, TopicPartition, has_collision_characters, validate_topic_name,
};

/// What is to be done with which topics. Without an action they are listed, or the one that is named is
/// described.
#[derive(Debug, Args)]
pub(super) struct TopicsArguments {
    /// List the names of topics
    #[arg(long, group = "action")]
    list: bool,
    /// Make a topic
    #[arg(long, group = "action")]
    create: bool,
    /// Show partitions, replicas and configuration
    #[arg(long, group = "action")]
    describe: bool,
    /// Give a topic more partitions
    #[arg(long, group = "action")]
    alter: bool,
    /// Delete topics with everything in them
    #[arg(long, group = "action")]
    delete: bool,
    /// The topic; also a pattern, but for --create
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// The topic's id instead, to describe it
    #[arg(long, value_name = "ID", conflicts_with_all = ["create", "alter", "delete"])]
    topic_id: Option<String>,
    /// How many partitions it has, or is to have [default: as the cluster says]
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "describe", "delete"])]
    partitions: Option<i32>,
    /// How many replicas each partition has [default: as the cluster says]
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "describe", "alter", "delete"])]
    replication_factor: Option<i16>,
    /// The brokers of each partition instead: 1:2,2:3 are two partitions with two replicas
    #[arg(long, value_name = "IDS", conflicts_with_all = ["list", "describe", "delete", "replication_factor"])]
    replica_assignment: Option<String>,
    /// A configuration key of the new topic; may be repeated
    #[arg(long, value_name = "KEY=VALUE", conflicts_with_all = ["list", "describe", "alter", "delete"])]
    config: Vec<String>,
    /// Do nothing if the topic is there
    #[arg(long)]
    if_not_exists: bool,
    /// Do nothing if no such topic is there
    #[arg(long)]
    if_exists: bool,
    /// Leave out the topics that Kafka uses itself
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    reports: Reports,
    /// Partitions in one answer; of no concern to people
    #[arg(long, hide = true)]
    partition_size_limit_per_response: Option<i32>,
    #[command(flatten)]
    session: SessionArguments,
}

/// What is left out of a description.
#[derive(Debug, Args)]
struct Reports {
    /// Describe only partitions that lack replicas in sync
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Describe only partitions that nobody leads
    #[arg(long)]
    unavailable_partitions: bool,
    /// Describe only partitions with fewer replicas in sync than min.insync.replicas
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Describe only partitions with just min.insync.replicas in sync
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Describe only topics with a configuration of their own, without partitions
    #[arg(long)]
    topics_with_overrides: bool,
}

/// Runs the command.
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
        if arguments.partitions.is_some() || !arguments.config.is_empty() {
            return Err("what is to be done? Add --create, or --alter for more partitions".into());
        }
        let is_named = arguments.topic.is_some() || arguments.topic_id.is_some();
        if arguments.describe || is_named && !arguments.list {
            return describe(session, arguments).await;
        }
        let names = chosen(session, arguments).await?;
        if session.is_json() {
            session.print_json(&json!(names));
        } else {
            session.print(
                &names
                    .iter()
                    .map(|name| format!("{name}\n"))
                    .collect::<String>(),
            );
        }
        Ok(())
    })
}

impl TopicsArguments {
    fn topic(&self) -> Result<&str, Failure> {
        let name = self.topic.as_deref();
        name.ok_or_else(|| "which topic? Add --topic NAME".into())
    }

    fn assignments(&self) -> Result<Vec<Vec<BrokerId>>, Failure> {
        let Some(text) = &self.replica_assignment else {
            return Ok(Vec::new());
        };
        let broker = |id: &str| id.trim().parse().map(BrokerId).ok();
        let partition = |ids: &str| ids.split(':').map(broker).collect::<Option<Vec<_>>>();
        let partitions: Option<Vec<_>> = text.split(',').map(partition).collect();
        partitions.ok_or_else(|| {
            let sentence = "is no list of brokers, such as 1:2,2:3 for two partitions";
            format!("--replica-assignment {text} {sentence}").into()
        })
    }
}

/// The names that are meant, at least one if one was named.
async fn chosen(session: &Session, arguments: &TopicsArguments) -> Result<Vec<String>, Failure> {
    let topics = session.admin.list_topics().await?;
    let topics = topics.into_iter();
    let topics = topics.filter(|topic| !(arguments.exclude_internal && topic.is_internal));
    if let Some(id) = &arguments.topic_id {
        let with_id = topics.filter(|topic| topic.id.to_string() == *id);
        let found: Vec<String> = with_id.map(|topic| topic.name).collect();
        return match found.is_empty() && !arguments.if_exists {
            true => Err(missing("topic with the id", id, &[]).into()),
            false => Ok(found),
        };
    }
    let names: Vec<String> = topics.map(|topic| topic.name).collect();
    let Some(text) = &arguments.topic else {
        return Ok(names);
    };
    let found = match arguments.delete && validate_topic_name(text).is_ok() {
        // Once it is gone, its dots would fit other names.
        true => names.iter().filter(|name| *name == text).cloned().collect(),
        false => select(names.clone(), text)?,
    };
    if found.is_empty() && !arguments.if_exists && !arguments.list {
        return Err(missing("topic", text, &names).into());
    }
    Ok(found)
}

async fn create(session: &Session, arguments: &TopicsArguments) -> Done {
    let name = arguments.topic()?;
    let mut topic = NewTopic::new(name);
    topic.partitions = arguments.partitions;
    topic.replication_factor = arguments.replication_factor;
    topic.assignments = arguments.assignments()?;
    for text in &arguments.config {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            format!("--config {text} is not key=value, such as retention.ms=60000")
        })?;
        topic = topic.config(key.trim(), value.trim());
    }
    if has_collision_characters(name) {
        session.note(
            "note: `.` and `_` are the same in the names of Kafka's metrics; best use one of them",
        );
    }
    for (name, created) in session.admin.create_topics(vec![topic], false).await? {
        match created {
            Ok(created) if session.is_json() => session.print_json(&json!({
                "topic": name,
                "topicId": created.id.to_string(),
                "partitionCount": created.partitions,
                "replicationFactor": created.replication_factor,
            })),
            Ok(_) => session.print(&format!("Created topic {name}.\n")),
            Err(error) if is_there(&error) && arguments.if_not_exists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn is_there(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::TopicAlreadyExists)
}

async fn alter(session: &Session, arguments: &TopicsArguments) -> Done {
    arguments.topic()?;
    let total = arguments.partitions.ok_or(
        "how many partitions is it to have? Add --partitions; milena configs changes its configuration",
    )?;
    let names = chosen(session, arguments).await?;
    let all = arguments.assignments()?;
    let mut topics = BTreeMap::new();
    for (name, described) in session.admin.describe_topics(names).await? {
        // Only those of new partitions are sent.
        let there = described?.partitions.len();
        let assignments = all.get(there..).filter(|_| !all.is_empty());
        let assignments = assignments.map(<[_]>::to_vec);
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
    arguments.topic()?;
    let names = chosen(session, arguments).await?;
    if names.is_empty() {
        return Ok(());
    }
    for (name, deleted) in session.admin.delete_topics(names).await? {
        if let Err(error) = deleted {
            session.failed(name, &error);
        }
    }
    Ok(())
}

/// A topic with everything that is told of it.
struct Described {
    topic: TopicDescription,
    configs: Vec<ConfigEntry>,
}

/// What a description may leave out.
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
    // Brokers that do not know reassignments have none.
    let reassignments = session.admin.list_partition_reassignments(None).await;
    let filter = Filter {
        reports: &arguments.reports,
        live: cluster.nodes.into_iter().map(|node| node.id).collect(),
        reassignments: reassignments.unwrap_or_default(),
    };
    let (mut text, mut json) = (String::new(), Vec::new());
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
    /// The values that somebody set.
    fn overrides(&self) -> impl Iterator<Item = (&str, &str)> {
        let set = self.configs.iter();
        let set = set.filter(|entry| entry.source != ConfigSource::DefaultConfig);
        set.map(|entry| (&*entry.name, entry.value.as_deref().unwrap_or_default()))
    }

    fn min_isr(&self) -> usize {
        let mut entries = self.configs.iter();
        let entry = entries.find(|entry| entry.name == "min.insync.replicas");
        let value = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
        value.unwrap_or(1)
    }
}

impl Filter<'_> {
    fn moving(&self, topic: &str, partition: i32) -> Option<&PartitionReassignment> {
        self.reassignments
            .get(&TopicPartition::new(topic, partition))
    }

    /// How many replicas a partition has, or will have when it has moved.
    fn replicas(&self, topic: &str, info: &TopicPartitionInfo) -> usize {
        let adding = self.moving(topic, info.partition);
        let adding = adding.map_or(0, |moving| moving.adding_replicas.len());
        info.replicas.len().saturating_sub(adding)
    }

    fn is_shown(&self, described: &Described, info: &TopicPartitionInfo) -> bool {
        let (reports, min_isr) = (self.reports, described.min_isr());
        let is_led = info
            .leader
            .is_some_and(|leader| self.live.contains(&leader));
        let conditions = [
            (
                reports.under_replicated_partitions,
                info.isr.len() < self.replicas(&described.topic.name, info),
            ),
            (reports.unavailable_partitions, !is_led),
            (
                reports.under_min_isr_partitions,
                info.leader.is_none() || info.isr.len() < min_isr,
            ),
            (reports.at_min_isr_partitions, info.isr.len() == min_isr),
        ];
        let mut asked = conditions
            .iter()
            .filter(|(is_asked, _)| *is_asked)
            .peekable();
        asked.peek().is_none() || asked.any(|(_, holds)| *holds)
    }

    /// Whether topics have a line of their own, and partitions.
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
        let shown = topic.partitions.iter().filter(|_| has_partitions);
        for info in shown.filter(|info| self.is_shown(described, info)) {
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
        let shown = topic.partitions.iter();
        let shown = shown.filter(|info| self.is_shown(described, info));
        let partitions = shown.map(|info| {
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
            "configs": described.overrides().collect::<BTreeMap<_, _>>(),
            "partitions": partitions.collect::<Vec<_>>(),
        })
    }
}
