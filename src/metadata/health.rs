//! Decides whether a cluster is healthy, and which of its nodes are safe to stop.
//!
//! [`assess`] is the only source of these verdicts. It combines the problems that the nodes have raised
//! with those that follow from the metadata. Invariants: on a stale view, the cluster is never healthy
//! and no node is safe to stop. A raised problem never blocks a restart, unless it says that the
//! restart would fail.

mod deletion_hold;
mod nodes;
mod partitions;
mod settings;
mod share_groups;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use self::nodes::own_problems;
use self::partitions::PartitionCounts;
pub use self::status::{
    BrokerStatus, DirectoryState, DirectoryStatus, Forecast, QuorumFacts, ReplicaStatus, Staleness,
    VoterFacts,
};
use super::config_layers::ConfigTables;
use super::image::Image;
use milena_wire::model::BrokerId;
use milena_wire::model::health::{ClusterHealth, Kind, NodeHealth, Problem};

/// The inputs of a health check.
pub struct Facts<'a> {
    /// The node that has collected them.
    pub node: BrokerId,
    pub image: &'a Image,
    /// That node's configuration.
    pub tables: &'a ConfigTables,
    pub quorum: &'a QuorumFacts,
    /// The status of each broker that has responded.
    pub brokers: &'a BTreeMap<BrokerId, BrokerStatus>,
    /// The problems of each dedicated controller that has responded.
    pub controllers: &'a BTreeMap<BrokerId, Vec<Problem>>,
    /// Returns the `min.insync.replicas` of a topic.
    pub min_isr: &'a dyn Fn(&str) -> usize,
}

impl Facts<'_> {
    /// Returns the results of the brokers' last periodic checks.
    fn recorded(&self) -> impl Iterator<Item = &Problem> {
        self.brokers.values().flat_map(|status| &status.recorded)
    }

    /// Whether this is an unfenced broker that has responded. The ISRs still list a broker that has
    /// failed until the controller fences it.
    fn is_broker_online(&self, id: BrokerId) -> bool {
        let is_unfenced = self.image.brokers.get(&id).is_some_and(|it| !it.fenced);
        is_unfenced && self.brokers.contains_key(&id)
    }

    /// Whether a follower fetches from a leader. One that cannot stays in the ISR of an idle
    /// partition.
    fn is_fetching(&self, follower: BrokerId, leader: BrokerId) -> bool {
        let status = self.brokers.get(&leader);
        status.is_none_or(|status| !status.silent_followers.contains(&follower))
    }

    /// Whether a broker can store new records. With a full or hanging disk it cannot, but it stays in
    /// the ISR of a partition until the next write.
    fn accepts_writes(&self, id: BrokerId) -> bool {
        let status = self.brokers.get(&id).into_iter();
        let mut states = status.flat_map(|it| &it.directories).map(|it| it.state);
        self.is_broker_online(id)
            && !states.any(|state| matches!(state, DirectoryState::Full | DirectoryState::Stalled))
    }
}

/// Returns the health of the cluster.
pub fn assess(facts: &Facts<'_>) -> ClusterHealth {
    let counts = PartitionCounts::of(facts);
    let stale = facts
        .quorum
        .staleness(facts.image)
        .map(|it| it.problem(facts.node));
    let mut problems: Vec<Problem> = stale.iter().cloned().collect();
    problems.extend(nodes::problems(facts));
    problems.extend(counts.problems());
    problems.extend(settings::problems(facts));
    problems.extend(share_groups::problems(facts));
    problems.extend(deletion_hold::problems(facts));
    problems.sort_by_key(|problem| problem.severity);
    for problem in &mut problems {
        let earlier = facts.recorded().filter(|it| it.is_same(problem));
        problem.since = earlier.filter_map(|it| it.since).chain(problem.since).min();
    }
    let voters = facts.quorum.voters.keys();
    let ids: BTreeSet<BrokerId> = voters.chain(facts.image.brokers.keys()).copied().collect();
    let node = |id| {
        let is_broker = facts.image.brokers.contains_key(&id);
        let replicas = counts.by_broker.get(&id).cloned().unwrap_or_default();
        let prevents_start = |it: &&Problem| it.is(Kind::RestartWouldFail) && it.node == Some(id);
        NodeHealth {
            id,
            is_broker,
            is_voter: facts.quorum.voters.contains_key(&id),
            is_online: if is_broker {
                facts.is_broker_online(id)
            } else {
                nodes::is_voter_online(facts, id)
            },
            replicas: replicas.total,
            replicas_out_of_sync: replicas.out_of_sync,
            stop_blockers: match &stale {
                Some(stale) => vec![stale.clone()],
                None => nodes::quorum_blocker(facts, id)
                    .into_iter()
                    .chain(replicas.stop_blockers())
                    .chain(problems.iter().filter(prevents_start).cloned())
                    .collect(),
            },
        }
    };
    ClusterHealth {
        reported_by: facts.node,
        reporter_version: Some(milena_wire::release::VERSION.to_owned()),
        is_stale: stale.is_some(),
        quorum_leader: facts.quorum.leader,
        partitions: counts.total,
        offline_partitions: counts.offline.count,
        under_min_isr_partitions: counts.under_min_isr.count,
        under_replicated_partitions: counts.under_replicated.count,
        disk_used_percent_max: facts
            .brokers
            .values()
            .flat_map(|status| &status.directories)
            .filter_map(DirectoryStatus::used_percent)
            .max(),
        nodes: ids.into_iter().map(node).collect(),
        problems,
    }
}
