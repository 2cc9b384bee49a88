//! Validates a topology, and resolves it against the cluster's topics: the number of tasks of each
//! subtopology and the partition count of each internal topic (Kafka's `InternalTopicManager`).
//!
//! Invariant: partition counts are derived as the Kafka Streams client derives them, so that an
//! application that used the classic protocol keeps its internal topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::messages::{Status, StatusCode};
use crate::messages::GroupError;
use milena_wire::protocol::consumer_offsets::streams::{
    CopartitionGroup, InternalTopic, Subtopology, Topology,
};

/// The maximum number of subtopologies of a topology.
pub const SUBTOPOLOGIES_MAX: usize = 1_000;
/// The maximum number of topic references of a topology, including those of copartition groups.
pub const TOPIC_REFERENCES_MAX: usize = 10_000;
/// The maximum number of tasks of a topology. One member's assignment must fit in a batch.
pub const TASKS_MAX: usize = 50_000;
/// The number of topics that a status lists by name.
const NAMED_TOPICS_MAX: usize = 3;

/// Partition counts by topic name.
pub(super) type PartitionCounts = BTreeMap<Arc<str>, i32>;

/// A topology as of one version of the cluster's topics.
#[derive(Debug, Default)]
pub(super) struct ResolvedTopology {
    /// Why tasks cannot be assigned. `None` if the topology is ready.
    pub(super) status: Option<Status>,
    /// The partition counts of the topology's topics that exist.
    pub(super) existing: PartitionCounts,
    /// The number of tasks by subtopology id. Empty unless the topology is ready.
    pub(super) tasks: BTreeMap<Arc<str>, i32>,
    /// The internal topics to create, with their partition counts.
    pub(super) missing: Vec<InternalTopic>,
}

fn invalid<T>(reason: String) -> Result<T, GroupError> {
    Err(GroupError::InvalidTopology(reason))
}

/// Checks everything that does not depend on the cluster's topics. Kafka makes most of these checks
/// only once the source topics exist.
pub(super) fn validate(topology: &Topology) -> Result<(), GroupError> {
    check_limits(topology)?;
    if topology.epoch < 0 {
        let epoch = topology.epoch;
        return invalid(format!("The topology epoch {epoch} is negative."));
    }
    let subtopologies = &topology.subtopologies;
    if let Some(pair) = subtopologies.windows(2).find(|it| it[0].id == it[1].id) {
        let id = &pair[0].id;
        return invalid(format!("Subtopology {id} is defined more than once."));
    }
    subtopologies.iter().try_for_each(check_subtopology)?;
    let counts = repartition_counts(topology, &|_| Some(1));
    let is_unresolved = |name: &Arc<str>| !counts.contains_key(name);
    let problem = if subtopologies
        .iter()
        .any(|it| it.repartition_sinks.iter().any(is_unresolved))
    {
        ". There may be loops in the topology that cannot be resolved."
    } else if subtopologies
        .iter()
        .flat_map(|it| &it.repartition_sources)
        .any(|topic| is_unresolved(&topic.name))
    {
        ", because a repartition source topic is never used as a sink topic."
    } else {
        return Ok(());
    };
    invalid(format!(
        "Failed to compute number of partitions for all repartition topics{problem}"
    ))
}

fn check_limits(topology: &Topology) -> Result<(), GroupError> {
    let count = topology.subtopologies.len();
    if count > SUBTOPOLOGIES_MAX {
        return invalid(format!(
            "The topology has {count} subtopologies; the maximum is {SUBTOPOLOGIES_MAX}."
        ));
    }
    let copartitioned: usize = topology
        .subtopologies
        .iter()
        .flat_map(|subtopology| &subtopology.copartition_groups)
        .map(|group| (group.sources.len() + group.repartition_sources.len()).max(1))
        .sum();
    let count = topology.topics().count() + copartitioned;
    if count > TOPIC_REFERENCES_MAX {
        return invalid(format!(
            "The topology has {count} topic references; the maximum is {TOPIC_REFERENCES_MAX}."
        ));
    }
    Ok(())
}

fn check_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = &subtopology.id;
    if let Some(topic) = subtopology.changelogs.iter().find(|it| it.partitions != 0) {
        return invalid(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ));
    }
    if let Some(topic) = subtopology.internal_topics().find(|it| it.partitions < 0) {
        return invalid(format!(
            "Repartition topic {} has the negative partition count {}.",
            topic.name, topic.partitions
        ));
    }
    if subtopology.inputs().next().is_none() {
        return invalid(format!("No source topics found for subtopology {id}"));
    }
    for group in &subtopology.copartition_groups {
        let (sources, repartition_sources) = copartitioned(subtopology, group);
        if sources.len() < group.sources.len()
            || repartition_sources.len() < group.repartition_sources.len()
        {
            return invalid(format!(
                "A copartition group of subtopology {id} has a topic index that is out of range."
            ));
        }
    }
    Ok(())
}

/// Returns the topics of a copartition group. Indexes that are out of range are skipped.
fn copartitioned<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
) -> (Vec<&'a Arc<str>>, Vec<&'a InternalTopic>) {
    fn select<'a, T>(topics: &'a [T], indexes: &[i16]) -> Vec<&'a T> {
        indexes
            .iter()
            .filter_map(|index| topics.get(usize::try_from(*index).ok()?))
            .collect()
    }
    (
        select(&subtopology.sources, &group.sources),
        select(&subtopology.repartition_sources, &group.repartition_sources),
    )
}

/// Gives each repartition topic without a fixed count the largest count among the known inputs of
/// the subtopology that writes it. Topics whose count cannot be derived get no entry.
///
/// The result is that of Kafka's repeated passes over all subtopologies. Those take quadratic time,
/// so each subtopology is visited only in the first pass in which one of its inputs is known.
fn repartition_counts(
    topology: &Topology,
    source_count: &dyn Fn(&str) -> Option<i32>,
) -> PartitionCounts {
    let mut counts: PartitionCounts = topology
        .subtopologies
        .iter()
        .flat_map(|subtopology| &subtopology.repartition_sources)
        .filter(|topic| topic.partitions != 0)
        .map(|topic| (Arc::clone(&topic.name), topic.partitions))
        .collect();
    let subtopologies = &topology.subtopologies;
    let largest_input = |subtopology: &Subtopology, counts: &PartitionCounts| {
        let sources = subtopology.sources.iter().map(|name| source_count(name));
        subtopology
            .repartition_sources
            .iter()
            .map(|topic| counts.get(&topic.name).copied())
            .chain(sources)
            .flatten()
            .max()
    };
    // The subtopologies with a known input, as (pass, index), and the readers of each topic among
    // the others.
    let mut ready = BTreeSet::new();
    let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut is_waiting = vec![false; subtopologies.len()];
    for (index, subtopology) in subtopologies.iter().enumerate() {
        if largest_input(subtopology, &counts).is_some() {
            ready.insert((0, index));
            continue;
        }
        is_waiting[index] = true;
        for topic in &subtopology.repartition_sources {
            readers.entry(&*topic.name).or_default().push(index);
        }
    }
    while let Some((pass, index)) = ready.pop_first() {
        let subtopology = &subtopologies[index];
        let largest = largest_input(subtopology, &counts).unwrap_or(0);
        for sink in &subtopology.repartition_sinks {
            counts.entry(Arc::clone(sink)).or_insert(largest);
            for reader in readers.remove(&**sink).unwrap_or_default() {
                if std::mem::take(&mut is_waiting[reader]) {
                    ready.insert((pass + usize::from(reader < index), reader));
                }
            }
        }
    }
    counts
}

/// Resolves a topology. `existing` has the partition counts of those of its topics that exist.
pub(super) fn resolve(topology: &Topology, existing: PartitionCounts) -> ResolvedTopology {
    let mut resolver = Resolver {
        topology,
        existing: &existing,
        derived: PartitionCounts::new(),
    };
    let mut resolved = resolver
        .resolve()
        .unwrap_or_else(|status| ResolvedTopology {
            status: Some(status),
            ..ResolvedTopology::default()
        });
    resolved.existing = existing;
    resolved
}

struct Resolver<'a> {
    topology: &'a Topology,
    existing: &'a PartitionCounts,
    /// The counts that the internal topics must have.
    derived: PartitionCounts,
}

fn incorrectly_partitioned<T>(detail: String) -> Result<T, Status> {
    let code = StatusCode::IncorrectlyPartitionedTopics;
    Err(Status { code, detail })
}

impl Resolver<'_> {
    fn resolve(&mut self) -> Result<ResolvedTopology, Status> {
        self.check_sources()?;
        self.derived = repartition_counts(self.topology, &|name| self.existing.get(name).copied());
        let subtopologies = &self.topology.subtopologies;
        for subtopology in subtopologies {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group)?;
            }
        }
        let mut tasks = BTreeMap::new();
        for subtopology in subtopologies {
            let inputs = subtopology.inputs().map(|name| self.count(name));
            let count = inputs.max().unwrap_or(0);
            tasks.insert(Arc::clone(&subtopology.id), count);
            for changelog in &subtopology.changelogs {
                self.derived.insert(Arc::clone(&changelog.name), count);
            }
        }
        let total: i64 = tasks.values().copied().map(i64::from).sum();
        if usize::try_from(total).is_ok_and(|total| total > TASKS_MAX) {
            return incorrectly_partitioned(format!(
                "The topology has {total} tasks; the maximum is {TASKS_MAX}."
            ));
        }
        let missing = self.missing_internal_topics()?;
        if missing.is_empty() {
            return Ok(ResolvedTopology {
                tasks,
                ..ResolvedTopology::default()
            });
        }
        let names = summarize(missing.iter().map(|topic| &topic.name));
        Ok(ResolvedTopology {
            status: Some(Status {
                code: StatusCode::MissingInternalTopics,
                detail: format!("Internal topics are missing: {names}"),
            }),
            missing,
            ..ResolvedTopology::default()
        })
    }

    /// Returns the partition count of an existing topic, or the derived count of a missing one.
    fn count(&self, name: &str) -> i32 {
        let count = self.existing.get(name).or_else(|| self.derived.get(name));
        count.copied().unwrap_or(0)
    }

    fn check_sources(&self) -> Result<(), Status> {
        let missing: BTreeSet<&Arc<str>> = self
            .topology
            .subtopologies
            .iter()
            .flat_map(|subtopology| &subtopology.sources)
            .filter(|name| !self.existing.contains_key(*name))
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        let names = summarize(missing.into_iter());
        Err(Status {
            code: StatusCode::MissingSourceTopics,
            detail: format!("Source topics {names} are missing."),
        })
    }

    /// Gives the repartition topics of a group the count of its source topics, or else that of its
    /// repartition topics with a fixed count, or else the largest of their counts.
    fn copartition(
        &mut self,
        subtopology: &Subtopology,
        group: &CopartitionGroup,
    ) -> Result<(), Status> {
        let (sources, repartition_topics) = copartitioned(subtopology, group);
        let fixed = repartition_topics.iter().filter(|it| it.partitions != 0);
        let common = match self.common_count(sources.into_iter())? {
            Some(count) => Some(count),
            None => self.common_count(fixed.map(|topic| &topic.name))?,
        };
        let counts = repartition_topics.iter().map(|it| self.count(&it.name));
        let count = common.or(counts.max()).unwrap_or(0);
        for topic in repartition_topics {
            if topic.partitions != 0 && self.count(&topic.name) != count {
                return incorrectly_partitioned(format!(
                    "Number of partitions [{}] of repartition topic [{}] doesn't match number of partitions [{count}] of the source topic.",
                    self.count(&topic.name),
                    topic.name
                ));
            }
            self.derived.insert(Arc::clone(&topic.name), count);
        }
        Ok(())
    }

    /// Returns the partition count that all these topics have, or `None` if there are no topics.
    fn common_count<'a>(
        &self,
        names: impl Iterator<Item = &'a Arc<str>>,
    ) -> Result<Option<i32>, Status> {
        let counts: BTreeMap<_, _> = names.map(|name| (name, self.count(name))).collect();
        if counts.values().min() == counts.values().max() {
            return Ok(counts.into_values().next());
        }
        let listed: Vec<String> = counts
            .iter()
            .map(|(name, count)| format!("{name}={count}"))
            .collect();
        incorrectly_partitioned(format!(
            "Following topics do not have the same number of partitions: [{{{}}}]",
            listed.join(", ")
        ))
    }

    fn missing_internal_topics(&self) -> Result<Vec<InternalTopic>, Status> {
        let mut missing = BTreeMap::new();
        let subtopologies = self.topology.subtopologies.iter();
        for topic in subtopologies.flat_map(Subtopology::internal_topics) {
            let name = &topic.name;
            let partitions = match topic.partitions {
                0 => self.derived.get(name).copied().unwrap_or(0),
                fixed => fixed,
            };
            match self.existing.get(name) {
                Some(found) if *found == partitions => {}
                Some(found) => {
                    return incorrectly_partitioned(format!(
                        "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                    ));
                }
                None => {
                    let topic = InternalTopic {
                        partitions,
                        ..topic.clone()
                    };
                    missing.insert(name, topic);
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

/// Lists the first few names, and counts the others.
fn summarize<'a>(names: impl ExactSizeIterator<Item = &'a Arc<str>>) -> String {
    let others = names.len().saturating_sub(NAMED_TOPICS_MAX);
    let named: Vec<&str> = names.take(NAMED_TOPICS_MAX).map(|name| &**name).collect();
    match others {
        0 => named.join(", "),
        _ => format!("{} and {others} additional topics", named.join(", ")),
    }
}
