//! Reads, writes and generates reassignment plans: the replicas of each partition and their log
//! directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::partition_files::{self, Entry};
use milena_metadata::balance::{self, Broker, Partition, Role, Scope};
use milena_wire::CollectTree as _;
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
        let id = |value: &Value| {
            Some(BrokerId(
                i32::try_from(partition_files::integer(value)?).ok()?,
            ))
        };
        let replicas = replicas.and_then(|ids| ids.iter().map(id).collect::<Option<Vec<_>>>());
        let replicas = replicas
            .filter(|ids| !ids.is_empty())
            .ok_or("needs a non-empty `replicas` array of broker ids")?;
        if replicas.iter().collect_tree::<BTreeSet<_>>().len() < replicas.len() {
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

/// Distributes partitions over `brokers` with few moves. Replicas and leaders are balanced, and each
/// partition's replicas span as many racks as possible.
pub(super) fn spread(current: &Replicas, brokers: &[BrokerRack]) -> Result<Replicas, String> {
    let without = brokers.iter().filter(|(_, rack)| rack.is_none()).count();
    if without > 0 && without < brokers.len() {
        return Err("only some of these brokers have a rack; add --disable-rack-aware".to_owned());
    }
    let distinct: BTreeSet<&BrokerRack> = brokers.iter().collect_tree();
    let brokers: Vec<Broker> = distinct
        .into_iter()
        .map(|(id, rack)| Broker {
            id: *id,
            rack: rack.clone(),
            role: Role::Open,
            disk: None,
        })
        .collect();
    let mut topics = BTreeMap::new();
    let mut partitions = Vec::new();
    for (tp, replicas) in current {
        let factor = replicas.len();
        if factor > brokers.len() {
            return Err(format!(
                "{} has {factor} replicas, but --broker-list has only {} brokers",
                tp.topic,
                brokers.len()
            ));
        }
        let next = topics.len();
        partitions.push(Partition {
            topic: *topics.entry(&tp.topic).or_insert(next),
            replicas: replicas.clone(),
            out_of_sync: Vec::new(),
            bytes: 0,
            factor,
            is_pinned: false,
        });
    }
    for (index, replicas) in balance::plan(&brokers, &partitions, Scope::Everything).changes {
        partitions[index].replicas = replicas;
    }
    let planned = partitions.into_iter().map(|partition| partition.replicas);
    Ok(current.keys().cloned().zip(planned).collect_tree())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_uses_only_the_listed_brokers_and_spans_their_racks() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];
        let brokers = racks.map(|(id, rack)| (BrokerId(id), Some(rack.to_owned())));
        let current: Replicas = (0..8)
            .map(|index| {
                (
                    TopicPartition::new("t", index),
                    vec![BrokerId(1), BrokerId(9)],
                )
            })
            .collect();
        let proposed = spread(&current, &brokers).unwrap();
        let rack = |id: &BrokerId| (id.0 - 1) / 2;
        for replicas in proposed.values() {
            assert_eq!(rack(&replicas[0]) + rack(&replicas[1]), 1, "{replicas:?}");
        }
        for id in 1..=4 {
            let led = proposed.values().filter(|replicas| replicas[0].0 == id);
            assert_eq!(led.count(), 2);
        }
        assert_eq!(spread(&proposed, &brokers), Ok(proposed));
        assert!(spread(&current, &brokers[..1]).is_err());
    }
}
