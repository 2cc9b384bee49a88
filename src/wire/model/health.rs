//! The requests and results of `milena cluster health` and of the commands for stray directories.
//!
//! They travel as JSON, so that a release can add fields. The broker builds the messages, so a
//! client can also show problems of a kind that it does not know.

mod access;
mod kind;
mod problem;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::access::{AccessAnswer, AccessQuestion};
pub use self::kind::Kind;
pub use self::problem::{Problem, Severity};
use super::deleted_topics::Undeletion;
use super::{BrokerId, Timestamp, TopicId};

/// A request for the status of a broker or of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatusRequest {
    /// Returns the reason why the broker's metadata is stale, as an `Option<String>`.
    Staleness,
    /// Returns the [`ClusterHealth`].
    Health,
    /// Returns the broker's [`StrayDirectory`] list.
    ListStrays,
    /// Deletes the stray directory with this path.
    RemoveStray(String),
    /// Returns the [`ElectionPlans`](super::election::ElectionPlans) of one topic, or of all.
    PlanElections(Option<String>),
    /// Returns the [`NodeVersions`].
    Versions,
    /// Starts verifying the broker's replicas of these topics, or of all. Returns a
    /// [`ScrubStatus`].
    StartScrub(Vec<String>),
    /// Returns the [`ScrubStatus`].
    ScrubStatus,
    /// Returns the [`AccessAnswer`].
    ExplainAccess(AccessQuestion),
    /// Returns the [`WaitingRecords`] of a share group, on the partitions that the broker leads.
    WaitingRecords(String),
    /// Returns the [`DeletedTopics`](super::deleted_topics::DeletedTopics) with this name, or all.
    ListDeletedTopics(Option<String>),
    UndeleteTopic(Undeletion),
    /// Makes the deletion of a topic final.
    PurgeTopic(TopicId),
}

/// The progress of the scrub that an operator has last requested from a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScrubStatus {
    pub is_running: bool,
    pub partitions: u64,
    pub total_bytes: u64,
    pub verified_bytes: u64,
    /// What is damaged or could not be verified. The list is limited.
    pub findings: Vec<String>,
}

/// The records that wait in each topic and partition.
pub type WaitingRecords = Vec<(String, i32, super::share::Waiting)>;

/// The version of each broker and controller, or `None` for one that has not responded.
pub type NodeVersions = BTreeMap<BrokerId, Option<String>>;

/// The state of one broker or voter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeHealth {
    pub id: BrokerId,
    pub is_broker: bool,
    pub is_voter: bool,
    /// Whether it responds and is not fenced.
    pub is_online: bool,
    pub replicas: usize,
    /// Its replicas that are outside the ISR of a partition with a leader, without those that a
    /// reassignment is still adding.
    pub replicas_out_of_sync: usize,
    /// The problems that stopping it would cause.
    pub stop_blockers: Vec<Problem>,
}

/// The health of a cluster, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterHealth {
    pub reported_by: BrokerId,
    /// The version of that node. Those before 0.3.0 send none.
    pub reporter_version: Option<String>,
    /// Whether the metadata of that node may be outdated. The counts are then the last known ones.
    pub is_stale: bool,
    /// The active controller, if a majority of the voters confirms it.
    pub quorum_leader: Option<BrokerId>,
    pub partitions: usize,
    pub offline_partitions: usize,
    pub under_min_isr_partitions: usize,
    pub under_replicated_partitions: usize,
    /// The usage of the fullest disk that a broker has reported.
    pub disk_used_percent_max: Option<u64>,
    /// The brokers and voters, ordered by id.
    pub nodes: Vec<NodeHealth>,
    /// The problems, the most severe first.
    pub problems: Vec<Problem>,
}

impl ClusterHealth {
    /// Whether there are no problems other than notices.
    pub fn is_healthy(&self) -> bool {
        are_notices(&self.problems)
    }

    pub fn node(&self, id: BrokerId) -> Option<&NodeHealth> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Turns the problems of these kinds into notices.
    pub fn ignore(&mut self, kinds: &[String]) {
        let blockers = self.nodes.iter_mut().map(|node| &mut node.stop_blockers);
        for problems in blockers.chain([&mut self.problems]) {
            for problem in problems.iter_mut().filter(|it| kinds.contains(&it.kind)) {
                problem.severity = Severity::Notice;
            }
            problems.sort_by_key(|problem| problem.severity);
        }
    }

    /// Returns how many of the nodes with a role are online, as in `2 of 3`.
    pub fn online(&self, has_role: fn(&NodeHealth) -> bool) -> String {
        let nodes = || self.nodes.iter().filter(|node| has_role(node));
        let online = nodes().filter(|node| node.is_online).count();
        format!("{online} of {}", nodes().count())
    }
}

impl NodeHealth {
    /// Whether the node can be stopped without making partitions or the quorum unavailable.
    pub fn is_safe_to_stop(&self) -> bool {
        are_notices(&self.stop_blockers)
    }
}

fn are_notices(problems: &[Problem]) -> bool {
    problems.iter().all(|it| it.severity == Severity::Notice)
}

/// Shows the verdict, a summary and the problems.
impl fmt::Display for ClusterHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_stale {
            let node = self.reported_by;
            writeln!(f, "The health of the cluster is unknown.\n")?;
            writeln!(f, "The last state known to node {node}:")?;
        } else if self.is_healthy() {
            writeln!(f, "The cluster is healthy.\n")?;
        } else {
            writeln!(f, "The cluster is not healthy.\n")?;
        }
        writeln!(f, "Brokers:     {} online", self.online(|it| it.is_broker))?;
        let voters = self.online(|it| it.is_voter);
        match self.quorum_leader {
            Some(leader) => writeln!(f, "Quorum:      leader {leader}, {voters} voters online")?,
            None => writeln!(f, "Quorum:      no known leader")?,
        }
        writeln!(
            f,
            "Partitions:  {} in total, {} offline, {} under min ISR, {} under-replicated",
            self.partitions,
            self.offline_partitions,
            self.under_min_isr_partitions,
            self.under_replicated_partitions
        )?;
        if let Some(percent) = self.disk_used_percent_max {
            writeln!(f, "Disks:       at most {percent}% used")?;
        }
        self.problems.iter().try_for_each(|it| write!(f, "\n{it}"))
    }
}

/// Shows whether the node is safe to stop, and why not.
impl fmt::Display for NodeHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_broker { "Broker" } else { "Node" };
        let not = if self.is_safe_to_stop() { "" } else { "not " };
        writeln!(f, "{role} {} is {not}safe to stop.", self.id)?;
        let mut blockers = self.stop_blockers.iter();
        blockers.try_for_each(|it| write!(f, "\n{it}"))
    }
}

/// A partition directory that its broker does not use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StrayDirectory {
    pub path: String,
    /// The total size of its files.
    pub size_bytes: u64,
    /// The time of the last write to one of its files, if the disk records it.
    pub modified: Option<Timestamp>,
    /// Why the broker does not use it.
    pub reason: String,
}

impl StrayDirectory {
    /// The reason of a directory whose partition has no leader.
    pub const ONLY_COPY: &str = "set aside; its partition is offline, so this may be the only copy";
    /// The reason of a directory with committed records that the leader lacks.
    pub const COMMITTED_RECORDS: &str = "truncated records that were committed";
    /// The reason of the old copy of a replica that is being copied again.
    pub const DAMAGED_COPY: &str = "damaged replica; it is deleted once its new copy is in sync";

    /// Whether the directory may have the only copy of committed records.
    pub fn may_be_only_copy(&self) -> bool {
        [Self::ONLY_COPY, Self::COMMITTED_RECORDS, Self::DAMAGED_COPY].contains(&&*self.reason)
    }
}
