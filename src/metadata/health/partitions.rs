//! The part of a health check that covers partitions: their current state, and their state if one
//! broker stopped. It takes one pass over the image.

use std::collections::BTreeMap;

use super::Facts;
use crate::image::PartitionImage;
use milena_wire::model::BrokerId;
use milena_wire::model::health::{Kind, Problem, Severity};

const EXPLAIN: &str = "`milena why partition TOPIC-N` shows the cause";
const WAIT: &str = "wait until the other replicas are in sync, fetch from their leaders, and have disks that accept writes";

/// A topic name and a partition index.
type Name<'a> = (&'a str, usize);

/// The partitions that have one condition.
#[derive(Debug, Clone, Default)]
pub(super) struct Affected {
    pub(super) count: usize,
    examples: Vec<String>,
}

impl Affected {
    fn add(&mut self, (topic, index): Name<'_>) {
        self.count += 1;
        if self.examples.len() < Problem::PARTITIONS_MAX {
            self.examples.push(format!("{topic}-{index}"));
        }
    }

    /// Returns the problem if any partition is affected. `condition` follows the word "partitions".
    fn problem(
        &self,
        severity: Severity,
        kind: Kind,
        condition: &str,
        advice: &str,
    ) -> Option<Problem> {
        let message = match self.count {
            0 => return None,
            1 => format!("1 partition {condition}"),
            count => format!("{count} partitions {condition}"),
        };
        Some(Problem {
            partitions: self.examples.clone(),
            ..Problem::new(severity, kind, message, advice)
        })
    }
}

/// The replicas of one broker, and the partitions that depend on them.
#[derive(Debug, Clone, Default)]
pub(super) struct BrokerReplicas {
    pub(super) total: usize,
    pub(super) out_of_sync: usize,
    would_be_offline: Affected,
    would_be_under_min_isr: Affected,
    /// The partitions that need the broker although all their replicas are in sync.
    without_redundancy: Affected,
}

impl BrokerReplicas {
    /// Returns the problems that stopping the broker would cause.
    pub(super) fn stop_blockers(&self) -> impl Iterator<Item = Problem> {
        [
            (
                &self.would_be_offline,
                Kind::Offline,
                "would have no leader",
                WAIT,
            ),
            (
                &self.would_be_under_min_isr,
                Kind::UnderMinIsr,
                "would have fewer than min.insync.replicas in sync, and reject writes with acks=all",
                WAIT,
            ),
            (
                &self.without_redundancy,
                Kind::NoRedundancy,
                "would be unavailable for writes with acks=all, because the replication factor does not exceed min.insync.replicas",
                "raise the replication factor with `milena replicate`, or accept the interruption with `--ignore no-redundancy`",
            ),
        ]
        .into_iter()
        .filter_map(|(affected, kind, condition, advice)| {
            affected.problem(Severity::Critical, kind, condition, advice)
        })
    }
}

/// The state of all partitions.
#[derive(Debug, Default)]
pub(super) struct PartitionCounts {
    pub(super) total: usize,
    pub(super) offline: Affected,
    /// Whether some of those have a leader, whose log is offline.
    has_offline_logs: bool,
    pub(super) under_min_isr: Affected,
    pub(super) under_replicated: Affected,
    reassigning: Affected,
    pub(super) by_broker: BTreeMap<BrokerId, BrokerReplicas>,
}

impl PartitionCounts {
    pub(super) fn of(facts: &Facts<'_>) -> PartitionCounts {
        let mut counts = PartitionCounts::default();
        let image = facts.image;
        for topic in image
            .topic_ids
            .values()
            .filter_map(|id| image.topics.get(id))
        {
            let min_isr = (facts.min_isr)(&topic.name);
            for (index, partition) in topic.partitions.iter().enumerate() {
                let min_isr = partition.required_isr(min_isr).max(1);
                let name = (&*topic.name, index);
                let leader = facts.brokers.get(&partition.leader);
                if leader.is_some_and(|it| it.has_offline_log(name)) {
                    counts.has_offline_logs = true;
                    counts.offline.add(name);
                }
                counts.add(name, partition, min_isr);
                if partition.leader != BrokerId::NONE {
                    counts.add_dependencies(facts, name, partition, min_isr);
                }
            }
        }
        counts
    }

    fn add(&mut self, name: Name<'_>, partition: &PartitionImage, min_isr: usize) {
        self.total += 1;
        let special = partition.special();
        let has_leader = partition.leader != BrokerId::NONE;
        let mut is_under_replicated = false;
        for id in partition.replicas.iter() {
            let is_missing =
                has_leader && !partition.isr.contains(id) && !special.adding.contains(id);
            let replicas = self.by_broker.entry(*id).or_default();
            replicas.total += 1;
            replicas.out_of_sync += usize::from(is_missing);
            is_under_replicated |= is_missing;
        }
        for (affected, applies) in [
            (&mut self.offline, !has_leader),
            (
                &mut self.under_min_isr,
                has_leader && partition.isr.len() < min_isr,
            ),
            (&mut self.under_replicated, is_under_replicated),
            (&mut self.reassigning, special.is_reassigning()),
        ] {
            if applies {
                affected.add(name);
            }
        }
    }

    /// Records the ISR members without which the partition would be unavailable.
    fn add_dependencies(
        &mut self,
        facts: &Facts<'_>,
        name: Name<'_>,
        partition: &PartitionImage,
        min_isr: usize,
    ) {
        for id in partition.isr.iter() {
            let others = partition.isr.iter().filter(|other| *other != id);
            let remaining = others
                .filter(|it| {
                    facts.accepts_writes(**it) && facts.is_fetching(**it, partition.leader)
                })
                .count();
            if remaining >= min_isr {
                continue;
            }
            let replicas = self.by_broker.entry(*id).or_default();
            if remaining + 1 == partition.replicas.len() {
                replicas.without_redundancy.add(name);
            } else if remaining == 0 {
                replicas.would_be_offline.add(name);
            } else {
                replicas.would_be_under_min_isr.add(name);
            }
        }
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let offline = if self.has_offline_logs {
            "without a leader whose log accepts writes"
        } else {
            "without a leader"
        };
        [
            self.offline
                .problem(Severity::Critical, Kind::Offline, offline, EXPLAIN),
            self.under_min_isr.problem(
                Severity::Critical,
                Kind::UnderMinIsr,
                "with fewer than min.insync.replicas in sync; writes with acks=all are rejected",
                EXPLAIN,
            ),
            self.under_replicated.problem(
                Severity::Warning,
                Kind::UnderReplicated,
                "with a replica outside the ISR",
                EXPLAIN,
            ),
            self.reassigning.problem(
                Severity::Notice,
                Kind::Reassignment,
                "with a reassignment in progress",
                "`milena reassign --list` shows the moves",
            ),
        ]
        .into_iter()
        .flatten()
    }
}
