//! A reassignment: which brokers are to have which partitions, and in which of their directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};

use crate::cli::partition_files::{self, Entry};
use milena_client::TopicPartitionInfo;
use milena_wire::model::{BrokerId, TopicPartition};

/// Any directory will do.
const ANY: &str = "any";

/// The replicas of partitions, the preferred leader first.
pub(super) type Replicas = BTreeMap<TopicPartition, Vec<BrokerId>>;

/// The log directories of replicas.
pub(super) type Directories = BTreeMap<(BrokerId, TopicPartition), String>;

/// See the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) replicas: Replicas,
    /// Directories that were named.
    pub(super) directories: Directories,
}

impl Plan {
    /// Reads a file as Kafka's tool has it. The error is a sentence.
    pub(super) fn read(path: &Path) -> Result<Plan, String> {
        let mut plan = Plan::default();
        for entry in partition_files::read(path)? {
            let name = format!("{}-{}", entry.at.topic, entry.at.partition);
            let wrong = |why| format!("{}: {name} {why}", path.display());
            plan.add(entry).map_err(wrong)?;
        }
        match plan.replicas.is_empty() {
            true => Err(format!("{} names no partitions", path.display())),
            false => Ok(plan),
        }
    }

    fn add(&mut self, entry: Entry) -> Result<(), &'static str> {
        let replicas = entry.field("replicas").and_then(Value::as_array);
        let id = |value: &Value| Some(BrokerId(i32::try_from(value.as_i64()?).ok()?));
        let replicas = replicas.and_then(|ids| ids.iter().map(id).collect::<Option<Vec<_>>>());
        let replicas = replicas.filter(|ids| !ids.is_empty());
        let replicas = replicas.ok_or("has no list `replicas` of broker ids")?;
        if replicas.iter().collect::<BTreeSet<_>>().len() < replicas.len() {
            return Err("names a broker twice");
        }
        let directories = entry.field("log_dirs").and_then(Value::as_array);
        let directories = directories.map_or(&[][..], Vec::as_slice);
        if !directories.is_empty() && directories.len() != replicas.len() {
            return Err("has another number of `log_dirs` than of `replicas`");
        }
        for (broker, directory) in replicas.iter().zip(directories) {
            let path = directory.as_str().unwrap_or(ANY);
            if path != ANY {
                let replica = (*broker, entry.at.clone());
                self.directories.insert(replica, path.to_owned());
            }
        }
        self.replicas.insert(entry.at, replicas);
        Ok(())
    }
}

/// The file that brings about this assignment.
pub(super) fn to_json(replicas: &Replicas, directories: &Directories) -> Value {
    let partitions = replicas.iter().map(|(at, brokers)| {
        let directory = |id: &BrokerId| {
            directories
                .get(&(*id, at.clone()))
                .map_or(ANY, String::as_str)
        };
        json!({
            "topic": &*at.topic,
            "partition": at.partition,
            "replicas": brokers.iter().map(|id| id.0).collect::<Vec<_>>(),
            "log_dirs": brokers.iter().map(directory).collect::<Vec<_>>(),
        })
    });
    json!({"version": 1, "partitions": partitions.collect::<Vec<_>>()})
}

/// A broker and the rack it is in.
pub(super) type Place = (BrokerId, Option<String>);

/// Spreads partitions over brokers: each leads as many as any other, those of one that fails go to different
/// ones, and the replicas of a partition are in as many racks as there are.
pub(super) fn spread(
    topics: &BTreeMap<String, Vec<TopicPartitionInfo>>,
    brokers: &[Place],
) -> Result<Replicas, String> {
    let without = brokers.iter().filter(|(_, rack)| rack.is_none()).count();
    if without > 0 && without < brokers.len() {
        return Err(
            "some of these brokers have a rack and some have none: add --disable-rack-aware"
                .to_owned(),
        );
    }
    let brokers = through_racks(brokers);
    let mut spread = Replicas::new();
    let mut first = 0;
    for (topic, partitions) in topics {
        for info in partitions {
            let count = info.replicas.len();
            if count > brokers.len() {
                let room = brokers.len();
                return Err(format!(
                    "{topic} has {count} replicas, and there are {room} brokers"
                ));
            }
            let at = TopicPartition::new(topic.as_str(), info.partition);
            spread.insert(at, replicas(&brokers, first, count));
            first += 1;
        }
    }
    Ok(spread)
}

/// The brokers in an order that goes from rack to rack.
fn through_racks(brokers: &[Place]) -> Vec<&Place> {
    let mut racks = BTreeMap::<&Option<String>, usize>::new();
    let rounds = brokers.iter().map(|place| {
        let round = racks.entry(&place.1).or_default();
        *round += 1;
        (*round, place)
    });
    let mut rounds: Vec<_> = rounds.collect();
    rounds.sort_by_key(|(round, _)| *round);
    rounds.into_iter().map(|(_, place)| place).collect()
}

/// The replicas of the partition that is the `first`th: each in the rack that has fewest of them so far.
fn replicas(brokers: &[&Place], first: usize, count: usize) -> Vec<BrokerId> {
    // The followers begin one further with each round.
    let shift = first / brokers.len();
    let followers = (0..brokers.len().saturating_sub(1))
        .map(|next| (first + 1 + (next + shift) % (brokers.len() - 1)) % brokers.len());
    let order = std::iter::once(first % brokers.len()).chain(followers);
    let mut left: Vec<&Place> = order.filter_map(|at| brokers.get(at).copied()).collect();
    let mut chosen: Vec<&Place> = Vec::new();
    while chosen.len() < count && !left.is_empty() {
        let in_rack = |place: &Place| {
            let chosen = chosen
                .iter()
                .filter(|other| place.1.is_some() && other.1 == place.1);
            chosen.count()
        };
        let ranked = left.iter().enumerate();
        let next = ranked.min_by_key(|(at, place)| (in_rack(place), *at));
        let next = next.map_or(0, |(at, _)| at);
        chosen.push(left.remove(next));
    }
    chosen.into_iter().map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_in_different_racks_and_leaders_everywhere() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];
        let brokers = racks.map(|(id, rack)| (BrokerId(id), Some(rack.to_owned())));
        let brokers = through_racks(&brokers)
            .into_iter()
            .cloned()
            .collect::<Vec<_>>();
        assert_eq!(
            brokers.iter().map(|(id, _)| id.0).collect::<Vec<_>>(),
            [1, 3, 2, 4]
        );
        let brokers: Vec<&Place> = brokers.iter().collect();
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
