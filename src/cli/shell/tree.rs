//! Builds the shell's directory tree from admin requests, on demand.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::session::{Failure, Session};
use milena_client::{ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, GroupFilter};
use milena_wire::CollectTree as _;
use milena_wire::model::BrokerId;

/// A directory or a file in the tree.
#[derive(Debug, Clone)]
pub(super) enum Node {
    Directory(BTreeMap<String, Node>),
    File(Value),
}

fn directory(entries: impl IntoIterator<Item = (String, Node)>) -> Node {
    Node::Directory(entries.into_iter().collect_tree())
}

fn file(value: impl Into<Value>) -> Node {
    Node::File(value.into())
}

/// Returns the root, with only the subtree that `path` needs.
pub(super) async fn load(session: &Session, path: &[String]) -> Result<Node, Failure> {
    let is_needed = |name: &str| path.first().is_none_or(|first| first == name);
    let mut root = BTreeMap::new();
    if is_needed("cluster") || is_needed("controller") {
        let cluster = session.admin.describe_cluster(false).await?;
        let id = ("id".to_owned(), file(cluster.cluster_id));
        root.insert("cluster".to_owned(), directory([id]));
        let controller = cluster.controller.map(|id| id.0);
        root.insert("controller".to_owned(), file(controller));
    }
    if is_needed("brokers") {
        let brokers = [
            ("ids".to_owned(), brokers(session).await?),
            ("topics".to_owned(), topics(session).await?),
        ];
        root.insert("brokers".to_owned(), directory(brokers));
    }
    if is_needed("config") {
        root.insert("config".to_owned(), config(session).await?);
    }
    if is_needed("groups") {
        root.insert("groups".to_owned(), groups(session).await?);
    }
    if is_needed("features") {
        let features = session.admin.describe_features().await?.finalized;
        let features = features
            .into_iter()
            .map(|(name, levels)| (name, file(levels.max)));
        root.insert("features".to_owned(), directory(features));
    }
    Ok(Node::Directory(root))
}

async fn brokers(session: &Session) -> Result<Node, Failure> {
    let cluster = session.admin.describe_cluster(true).await?;
    let nodes = cluster.nodes.into_iter().map(|node| {
        let broker = json!({
            "host": node.host,
            "port": node.port,
            "rack": node.rack,
            "fenced": node.is_fenced,
        });
        (node.id.to_string(), file(broker))
    });
    Ok(directory(nodes))
}

async fn topics(session: &Session) -> Result<Node, Failure> {
    let names = session.admin.list_topics().await?;
    let names = names.into_iter().map(|topic| topic.name).collect();
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect::<Vec<_>>();
    let topics = session.admin.describe_topics(names).await?;
    // Skip topics that were deleted since the listing.
    let topics = topics.into_iter().filter_map(|(name, topic)| {
        let topic = topic.ok()?;
        let partitions = topic.partitions.into_iter().map(|info| {
            let partition = json!({
                "leader": info.leader.map(|id| id.0),
                "leaderEpoch": info.leader_epoch.0,
                "replicas": ids(&info.replicas),
                "isr": ids(&info.isr),
            });
            (info.partition.to_string(), file(partition))
        });
        let entries = [
            ("id".to_owned(), file(topic.id.to_string())),
            ("partitions".to_owned(), directory(partitions)),
        ];
        Some((name, directory(entries)))
    });
    Ok(directory(topics))
}

async fn config(session: &Session) -> Result<Node, Failure> {
    let topics = session.admin.list_topics().await?;
    let topics = topics.into_iter().map(|topic| topic.name);
    let brokers = session.admin.describe_cluster(false).await?.nodes;
    let brokers = brokers.into_iter().map(|node| node.id.to_string());
    let topics = topics.map(|name| ConfigResource::new(ConfigResourceType::Topic, name));
    let brokers = brokers.map(|name| ConfigResource::new(ConfigResourceType::Broker, name));
    let resources = topics.chain(brokers).collect();
    let mut kinds = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (resource, entries) in session.admin.describe_configs(resources).await? {
        let kind = match resource.resource_type {
            ConfigResourceType::Topic => "topics",
            _ => "brokers",
        };
        // Skip resources that were deleted since the listing.
        if let Ok(entries) = entries {
            let named = kinds.entry(kind.to_owned()).or_default();
            named.insert(resource.name, keys(entries));
        }
    }
    let kinds = kinds.into_iter();
    Ok(directory(
        kinds.map(|(kind, named)| (kind, Node::Directory(named))),
    ))
}

/// Returns a directory with the keys that do not have their default value.
fn keys(entries: Vec<ConfigEntry>) -> Node {
    let set = entries
        .into_iter()
        .filter(|entry| entry.source != ConfigSource::DefaultConfig);
    directory(set.map(|entry| (entry.name, file(entry.value))))
}

async fn groups(session: &Session) -> Result<Node, Failure> {
    let groups = session.admin.list_groups(GroupFilter::default()).await?;
    let groups = groups.into_values().flatten().flatten().map(|group| {
        let result = json!({
            "type": group.group_type,
            "state": group.state,
            "protocol": group.protocol_type,
        });
        (group.group_id, file(result))
    });
    Ok(directory(groups))
}
