//! Reads, writes and generates reassignment plans: the replicas of each partition and their log
//! directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::cli::partition_files::{self, Entry};
use milena_client::TopicPartitionInfo;
use milena_wire::model::{BrokerId, TopicPartition};

/// The `log_dirs` entry that lets the broker choose.
const ANY: &str = "any";

/// The replicas of each partition, preferred leader first.
pub(super) type Replicas = BTreeMap<TopicPartition, Vec<BrokerId>>;

/// The log directory of each replica.
pub(super) type Directories = BTreeMap<(BrokerId, TopicPartition), String>;

/// The contents of a reassignment file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) replicas: Replicas,
    /// Only the directories that are not `any`.
    pub(super) directories: Directories,
}

impl Plan {
    /// Reads a reassignment file in the format of Kafka's tool.
    pub(super) fn read(path: &Path) -> Result<Plan, String> {
        let mut plan = Plan::default();
        for entry in partition_files::read(path)? {
            let name = format!("{}-{}", entry.tp.topic, entry.tp.partition);
            let invalid = |why| format!("{}: {name} {why}", path.display());
            plan.add(entry).map_err(invalid)?;
        }
        if plan.replicas.is_empty() {
            Err(format!("{} lists no partitions", path.display()))
        } else {
            Ok(plan)
        }
    }

    fn add(&mut self, entry: Entry) -> Result<(), &'static str> {
        let replicas = entry.field("replicas").and_then(Value::as_array);
        let id = |value: &Value| Some(BrokerId(i32::try_from(value.as_i64()?).ok()?));
        let replicas = replicas.and_then(|ids| ids.iter().map(id).collect::<Option<Vec<_>>>());
        let replicas = replicas
            .filter(|ids| !ids.is_empty())
            .ok_or("needs a non-empty `replicas` array of broker ids")?;
        if replicas.iter().collect::<BTreeSet<_>>().len() < replicas.len() {
            return Err("lists a broker twice");
        }
        let directories = entry.field("log_dirs").and_then(Value::as_array);
        let directories = directories.map_or(&[][..], Vec::as_slice);
        if !directories.is_empty() && directories.len() != replicas.len() {
            return Err("must have as many `log_dirs` as `replicas`");
        }
        for (broker, directory) in replicas.iter().zip(directories) {
            let path = directory.as_str().unwrap_or(ANY);
            if path != ANY {
                let replica = (*broker, entry.tp.clone());
                self.directories.insert(replica, path.to_owned());
            }
        }
        self.replicas.insert(entry.tp, replicas);
        Ok(())
    }
}

/// Returns the reassignment file for an assignment.
pub(super) fn to_json(replicas: &Replicas, directories: &Directories) -> Value {
    let partitions = replicas.iter().map(|(tp, brokers)| {
        let directory = |id: &BrokerId| {
            directories
                .get(&(*id, tp.clone()))
                .map_or(ANY, String::as_str)
        };
        json!({
            "topic": &*tp.topic,
            "partition": tp.partition,
            "replicas": brokers.iter().map(|id| id.0).collect::<Vec<_>>(),
            "log_dirs": brokers.iter().map(directory).collect::<Vec<_>>(),
        })
    });
    json!({"version": 1, "partitions": partitions.collect::<Vec<_>>()})
}

/// A broker and its rack.
pub(super) type BrokerRack = (BrokerId, Option<String>);

/// Distributes partitions over `brokers`. Leaders are balanced, the partitions of a failed broker
/// fail over to different brokers, and each partition's replicas span as many racks as possible.
pub(super) fn spread(
    topics: &BTreeMap<String, Vec<TopicPartitionInfo>>,
    brokers: &[BrokerRack],
) -> Result<Replicas, String> {
    let without = brokers.iter().filter(|(_, rack)| rack.is_none()).count();
    if without > 0 && without < brokers.len() {
        return Err("only some of these brokers have a rack; add --disable-rack-aware".to_owned());
    }
    let brokers = alternate_racks(brokers);
    let mut spread = Replicas::new();
    let mut first = 0;
    for (topic, partitions) in topics {
        for info in partitions {
            let count = info.replicas.len();
            if count > brokers.len() {
                let available = brokers.len();
                return Err(format!(
                    "{topic} has {count} replicas, but --broker-list has only {available} brokers"
                ));
            }
            let tp = TopicPartition::new(topic.as_str(), info.partition);
            spread.insert(tp, replicas(&brokers, first, count));
            first += 1;
        }
    }
    Ok(spread)
}

/// Orders the brokers so that their racks alternate.
fn alternate_racks(brokers: &[BrokerRack]) -> Vec<&BrokerRack> {
    let mut racks = BTreeMap::<&Option<String>, usize>::new();
    let mut rounds: Vec<_> = brokers
        .iter()
        .map(|broker| {
            let round = racks.entry(&broker.1).or_default();
            *round += 1;
            (*round, broker)
        })
        .collect();
    rounds.sort_by_key(|(round, _)| *round);
    rounds.into_iter().map(|(_, broker)| broker).collect()
}

/// Chooses the replicas for partition number `first`. Each replica goes to the rack that has the
/// fewest so far.
fn replicas(brokers: &[&BrokerRack], first: usize, count: usize) -> Vec<BrokerId> {
    // Shift the followers by one on each pass over the brokers.
    let shift = first / brokers.len();
    let followers = (0..brokers.len().saturating_sub(1))
        .map(|next| (first + 1 + (next + shift) % (brokers.len() - 1)) % brokers.len());
    let mut left: Vec<&BrokerRack> = std::iter::once(first % brokers.len())
        .chain(followers)
        .filter_map(|index| brokers.get(index).copied())
        .collect();
    let mut chosen: Vec<&BrokerRack> = Vec::new();
    while chosen.len() < count && !left.is_empty() {
        let in_rack = |broker: &BrokerRack| {
            chosen
                .iter()
                .filter(|other| broker.1.is_some() && other.1 == broker.1)
                .count()
        };
        let next = left
            .iter()
            .enumerate()
            .min_by_key(|(index, broker)| (in_rack(broker), *index));
        let next = next.map_or(0, |(index, _)| index);
        chosen.push(left.remove(next));
    }
    chosen.into_iter().map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_span_racks_and_leaders_are_balanced() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];
        let brokers = racks.map(|(id, rack)| (BrokerId(id), Some(rack.to_owned())));
        let brokers = alternate_racks(&brokers)
            .into_iter()
            .cloned()
            .collect::<Vec<_>>();
        assert_eq!(
            brokers.iter().map(|(id, _)| id.0).collect::<Vec<_>>(),
            [1, 3, 2, 4]
        );
        let brokers: Vec<&BrokerRack> = brokers.iter().collect();
        let placed: Vec<_> = (0..8).map(|first| replicas(&brokers, first, 2)).collect();
        let rack = |id: &BrokerId| (id.0 - 1) / 2;
        for replicas in &placed {
            assert_ne!(rack(&replicas[0]), rack(&replicas[1]), "{replicas:?}");
        }
        for id in 1..=4 {
            assert_eq!(
                placed.iter().filter(|replicas| replicas[0].0 == id).count(),
                2
            );
        }
        let all = replicas(&brokers, 1, 4);
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 4);
    }
}
