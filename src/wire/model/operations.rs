//! The request and response of Milena's own Operations request: balancing, decommissioning,
//! replication factor changes and maintenance mode.
//!
//! Clients exchange these types with a broker as JSON. Nodes also serialize them as they are, in
//! controller messages and in the `Rebalance` metadata record, so changing one requires a new
//! version of both.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::BrokerId;

// The names of earlier releases.
pub use self::{
    ClusterRebalance as Rebalance, ClusterRebalancePlan as RebalancePlan,
    ClusterRebalanceState as RebalanceState,
};

/// The lowest and the highest version of the request.
pub const VERSIONS: (i16, i16) = (0, 0);
/// The level of `milena.metadata.version` that operations require.
pub const LEVEL: i16 = 4;

/// An operation on the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Operation {
    /// Returns the status and changes nothing.
    Describe,
    /// Plans a rebalance without starting it.
    Plan(Goal),
    /// Plans and starts a rebalance. The throttle is in bytes per second for each receiving broker.
    Start { goal: Goal, throttle: Option<u64> },
    /// Cancels the running rebalance, and reverts the moves in progress.
    Cancel,
    /// Changes or removes the throttle of the running rebalance.
    Throttle(Option<u64>),
    /// Starts or ends a broker's maintenance mode.
    Maintenance { broker: BrokerId, is_on: bool },
    /// Allows a decommissioned broker to register again.
    Recommission(BrokerId),
}

/// The purpose of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Goal {
    /// Spreads replicas over racks, and evens out replicas, bytes and leaders.
    Balance,
    /// Moves replicas off brokers whose disks are nearly full.
    FreeDisks,
    /// Drains brokers, removes their votes and unregisters them.
    Decommission {
        brokers: Vec<BrokerId>,
        /// Whether a partition may span fewer racks afterwards.
        allow_fewer_racks: bool,
    },
    /// Sets the replication factor of `topics`. `None` raises it for all topics that are below it.
    ReplicationFactor {
        factor: u16,
        topics: Option<Vec<String>>,
    },
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Balance => f.write_str("balance the cluster"),
            Goal::FreeDisks => f.write_str("free nearly full disks"),
            Goal::Decommission { brokers, .. } => {
                let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
                let plural = if ids.len() == 1 { "" } else { "s" };
                write!(f, "decommission broker{plural} {}", ids.join(", "))
            }
            Goal::ReplicationFactor { factor, topics } => match topics.as_deref() {
                None => write!(f, "raise the replication factor of all topics to {factor}"),
                Some([topic]) => write!(f, "set the replication factor of {topic} to {factor}"),
                Some(topics) => write!(
                    f,
                    "set the replication factor of {} topics to {factor}",
                    topics.len()
                ),
            },
        }
    }
}

/// The state of a rebalance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClusterRebalanceState {
    Running,
    Completed,
    Cancelled,
}

impl fmt::Display for ClusterRebalanceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ClusterRebalanceState::Running => "running",
            ClusterRebalanceState::Completed => "completed",
            ClusterRebalanceState::Cancelled => "cancelled",
        })
    }
}

/// A set of partition moves that the controller executes. A cluster runs one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRebalance {
    /// Increases with each rebalance.
    pub id: u64,
    pub goal: Goal,
    pub state: ClusterRebalanceState,
    /// Whether the controller started it by itself.
    pub is_automatic: bool,
    /// The rate at which each broker may copy new replicas, in bytes per second.
    pub throttle: Option<u64>,
    /// The number of partitions whose replicas or preferred leader change.
    pub moves: u64,
    pub moves_done: u64,
    /// The moves that were dropped, because another reassignment replaced or cancelled them or
    /// their destination was unregistered.
    pub moves_skipped: u64,
    /// The bytes to copy, as estimated when the moves were planned.
    pub bytes: u64,
    /// The part of `bytes` that belongs to finished and skipped moves.
    pub bytes_done: u64,
    /// The brokers that the last [`Goal::Balance`] covered. Any other broker has joined since.
    pub balanced_brokers: Vec<BrokerId>,
}

impl ClusterRebalance {
    pub fn is_running(&self) -> bool {
        self.state == ClusterRebalanceState::Running
    }
}

impl fmt::Display for ClusterRebalance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let automatic = if self.is_automatic { ", automatic" } else { "" };
        write!(f, "rebalance {} ({}{automatic})", self.id, self.goal)
    }
}

/// The share of the cluster's partitions that one broker holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Load {
    pub replicas: u64,
    /// The current leaderships in a status, and the preferred ones in a plan.
    pub leaders: u64,
    pub bytes: u64,
}

/// A broker's load before and after a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerChange {
    pub id: BrokerId,
    pub rack: Option<String>,
    pub before: Load,
    pub after: Load,
}

/// One move of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedMove {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// The bytes to copy.
    pub bytes: u64,
}

/// The description of a planned rebalance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRebalancePlan {
    /// The id of the rebalance, if it was started.
    pub id: Option<u64>,
    pub brokers: Vec<BrokerChange>,
    /// The number of partitions whose replicas or preferred leader change.
    pub moves: u64,
    /// The number of replicas to create.
    pub copies: u64,
    /// The bytes to copy.
    pub bytes: u64,
    /// The number of partitions that are not led by their preferred replica and could be. Only
    /// [`Goal::Balance`] elects those.
    pub elections: u64,
    /// The largest moves; a long list is truncated.
    pub largest_moves: Vec<ListedMove>,
    pub warnings: Vec<String>,
}

/// The state of a registered broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    pub id: BrokerId,
    pub rack: Option<String>,
    pub is_fenced: bool,
    pub is_in_maintenance: bool,
    pub is_draining: bool,
    /// `bytes` is 0 until the controller has the broker's load report.
    pub load: Load,
    /// The used share of the broker's disks, if the controller knows it.
    pub disk_percent: Option<u64>,
}

/// The brokers and the latest rebalance, as the responding broker sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationsStatus {
    pub brokers: Vec<BrokerStatus>,
    /// The brokers that may not register again with their old data.
    pub decommissioned: Vec<BrokerId>,
    /// The running rebalance, or else the last one.
    pub rebalance: Option<ClusterRebalance>,
    /// The bytes that the moves in progress have copied so far.
    pub bytes_in_progress: u64,
    /// The reason why the running rebalance cannot finish, if there is one.
    pub obstacle: Option<String>,
    /// Every move that makes no progress, grouped by cause. Earlier releases omit this.
    #[serde(default)]
    pub waiting: Vec<WaitingMoves>,
}

/// The moves that wait for the same cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingMoves {
    /// The kind of the cause, such as `destination-down`.
    pub reason: String,
    pub moves: u64,
    /// The first few of their partitions, as `topic-index`.
    pub partitions: Vec<String>,
    /// The cause and the remedy, for the first partition.
    pub message: String,
}

impl OperationsStatus {
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerStatus> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// Returns the bytes that the latest rebalance has copied, at most its estimate.
    pub fn bytes_copied(&self) -> u64 {
        self.rebalance.as_ref().map_or(0, |rebalance| {
            let copied = rebalance.bytes_done.saturating_add(self.bytes_in_progress);
            copied.min(rebalance.bytes)
        })
    }
}

/// The response to an [`Operation`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationResponse {
    pub error_code: i16,
    pub error_message: Option<String>,
    /// The plan of [`Operation::Plan`] and [`Operation::Start`].
    pub plan: ClusterRebalancePlan,
    /// The status after the operation.
    pub status: OperationsStatus,
}
