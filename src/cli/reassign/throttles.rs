//! Sets replication throttles before a reassignment and clears them after it.
//!
//! A throttle consists of a rate on each participating broker and a list of throttled replicas on
//! each topic. Existing replicas are never throttled as followers, so they stay in the ISR.

use std::collections::{BTreeMap, BTreeSet};

use super::Replicas;
use crate::session::{Done, Session};
use milena_client::{AlterConfigOp, ConfigResource, ConfigResourceType};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, TopicPartition};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

type Changes = BTreeMap<ConfigResource, BTreeMap<String, AlterConfigOp>>;

fn of_broker(id: BrokerId) -> ConfigResource {
    ConfigResource::new(ConfigResourceType::Broker, id.to_string())
}

async fn alter(session: &Session, changes: Changes) -> Done {
    if changes.is_empty() {
        return Ok(());
    }
    let altered = session.admin.incremental_alter_configs(changes, false);
    for (resource, altered) in altered.await? {
        altered
            .map_err(|error| format!("cannot update the throttle of {}: {error}", resource.name))?;
    }
    Ok(())
}

/// Limits the reassignment traffic on each participating broker to `rate` bytes per second.
pub(super) async fn between_brokers(
    session: &Session,
    current: &Replicas,
    wanted: &Replicas,
    rate: i64,
) -> Done {
    let (brokers, lists) = throttled(current, wanted);
    let rates = [LEADER_RATE, FOLLOWER_RATE].map(|key| (key.to_owned(), set(&rate)));
    let rates = BTreeMap::from(rates);
    let brokers = brokers.into_iter().map(|id| (of_broker(id), rates.clone()));
    let topics = lists.into_iter().map(|(topic, [leaders, followers])| {
        let resource = ConfigResource::new(ConfigResourceType::Topic, topic);
        let lists = [(LEADERS, leaders), (FOLLOWERS, followers)];
        let lists = lists.map(|(key, list)| (key.to_owned(), set(&list.join(","))));
        (resource, BTreeMap::from(lists))
    });
    alter(session, brokers.chain(topics).collect_tree()).await?;
    session.print(&format!(
        "The inter-broker throttle limit was set to {rate} B/s\n"
    ));
    Ok(())
}

/// Limits moves between the log directories of `brokers` to `rate` bytes per second.
pub(super) async fn between_directories(
    session: &Session,
    brokers: BTreeSet<BrokerId>,
    rate: i64,
) -> Done {
    let rates = BTreeMap::from([(DIRECTORY_RATE.to_owned(), set(&rate))]);
    let changes = brokers.into_iter().map(|id| (of_broker(id), rates.clone()));
    alter(session, changes.collect_tree()).await?;
    session.print(&format!(
        "The replica-alter-dir throttle limit was set to {rate} B/s\n"
    ));
    Ok(())
}

/// Clears the throttles of all brokers and of the topics of `partitions`.
pub(super) async fn clear(session: &Session, partitions: &Replicas) -> Done {
    let cluster = session.admin.describe_cluster(false).await?;
    let brokers: BTreeSet<BrokerId> = cluster.nodes.iter().map(|node| node.id).collect_tree();
    let topics: BTreeSet<String> = partitions
        .keys()
        .map(|tp| tp.topic.to_string())
        .collect_tree();
    let deleted = |keys: &[&str]| {
        keys.iter()
            .map(|key| ((*key).to_owned(), AlterConfigOp::Delete))
            .collect_tree::<BTreeMap<_, _>>()
    };
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    session.print(&format!(
        "\nClearing broker-level throttles on {} {}\nClearing topic-level throttles on {} {}\n",
        plural(ids.len(), "broker"),
        ids.join(","),
        plural(names.len(), "topic"),
        names.join(",")
    ));
    let rates = deleted(&[LEADER_RATE, FOLLOWER_RATE, DIRECTORY_RATE]);
    let brokers = brokers.into_iter().map(|id| (of_broker(id), rates.clone()));
    let lists = deleted(&[LEADERS, FOLLOWERS]);
    let topics = topics.into_iter().map(|topic| {
        let resource = ConfigResource::new(ConfigResourceType::Topic, topic);
        (resource, lists.clone())
    });
    alter(session, brokers.chain(topics).collect_tree()).await
}

fn set(value: &impl ToString) -> AlterConfigOp {
    AlterConfigOp::Set(value.to_string())
}

fn plural(count: usize, label: &str) -> String {
    format!("{label}{}", if count == 1 { "" } else { "s" })
}

/// A topic's throttled leader and follower replicas, as `partition:broker` entries.
type Lists = [Vec<String>; 2];

/// Returns the participating brokers and the throttled replicas of each topic.
fn throttled(
    current: &Replicas,
    wanted: &Replicas,
) -> (BTreeSet<BrokerId>, BTreeMap<String, Lists>) {
    let mut brokers = BTreeSet::new();
    let mut lists = BTreeMap::<String, Lists>::new();
    for (tp, wanted) in wanted {
        let sources = current.get(tp).map_or(&[][..], Vec::as_slice);
        let mut destinations = wanted.iter().filter(|id| !sources.contains(id)).peekable();
        if destinations.peek().is_none() {
            continue;
        }
        let name = |tp: &TopicPartition, id: &BrokerId| format!("{}:{id}", tp.partition);
        let [leaders, followers] = lists.entry(tp.topic.to_string()).or_default();
        leaders.extend(sources.iter().map(|id| name(tp, id)));
        followers.extend(destinations.map(|id| name(tp, id)));
        brokers.extend(sources.iter().chain(wanted));
    }
    (brokers, lists)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicas(partitions: &[(i32, &[i32])]) -> Replicas {
        partitions
            .iter()
            .map(|(partition, ids)| {
                let ids = ids.iter().map(|id| BrokerId(*id)).collect();
                (TopicPartition::new("letters", *partition), ids)
            })
            .collect()
    }

    #[test]
    fn current_replicas_are_throttled_as_leaders_and_new_ones_as_followers() {
        let current = replicas(&[(0, &[1, 2]), (1, &[2, 3])]);
        let wanted = replicas(&[(0, &[1, 4]), (1, &[3, 2])]);
        let (brokers, lists) = throttled(&current, &wanted);
        assert_eq!(brokers, BTreeSet::from([1, 2, 4].map(BrokerId)));
        let [leaders, followers] = &lists["letters"];
        assert_eq!(
            (leaders.join(","), followers.join(",")),
            ("0:1,0:2".into(), "0:4".into())
        );
    }
}
