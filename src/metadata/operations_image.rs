//! The part of the image that holds maintenance mode, decommissioned brokers and the latest
//! rebalance with its remaining moves.
//!
//! A new controller continues a rebalance from this state alone. Invariant: there are moves only
//! while a rebalance is running, and a partition has at most one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::records::{BrokerMode, MetadataRecord, PlannedMove};
use milena_wire::model::operations::{ClusterRebalance, Goal};
use milena_wire::model::{BrokerId, DirectoryId, TopicId};

/// Moves by topic id and partition index.
pub type Moves = RedBlackTreeMapSync<(TopicId, i32), PlannedMove>;

/// The state of the cluster's operations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OperationsImage {
    maintenance: BTreeSet<BrokerId>,
    /// The decommissioned brokers, with the log directories that they had.
    pub decommissioned: BTreeMap<BrokerId, Vec<DirectoryId>>,
    /// The running rebalance, or else the last one.
    pub rebalance: Option<Arc<ClusterRebalance>>,
    /// The moves that have not started.
    pub pending: Moves,
    /// The moves whose reassignment has started.
    pub started: Moves,
}

impl OperationsImage {
    /// Whether the broker leads only partitions that no other replica can lead.
    pub fn is_in_maintenance(&self, broker: BrokerId) -> bool {
        self.maintenance.contains(&broker)
    }

    /// Whether the broker is being decommissioned, and so receives no new replicas.
    pub fn is_draining(&self, broker: BrokerId) -> bool {
        self.draining().any(|id| id == broker)
    }

    /// Whether the broker is being, or has been, decommissioned. It must not become a voter.
    pub fn is_leaving(&self, broker: BrokerId) -> bool {
        self.is_draining(broker) || self.decommissioned.contains_key(&broker)
    }

    /// Returns the brokers that are being decommissioned.
    pub fn draining(&self) -> impl Iterator<Item = BrokerId> {
        let brokers = match self.running().map(|rebalance| &rebalance.goal) {
            Some(Goal::Decommission { brokers, .. }) => brokers.as_slice(),
            _ => &[],
        };
        brokers
            .iter()
            .copied()
            .filter(|id| !self.decommissioned.contains_key(id))
    }

    /// Returns the size of the replica that a move in progress copies to `broker`, or 0.
    pub fn incoming_bytes(&self, partition: &(TopicId, i32), broker: BrokerId) -> u64 {
        let planned = self.started.get(partition);
        planned
            .filter(|planned| planned.adding().any(|id| id == broker))
            .map_or(0, |planned| planned.bytes / planned.adding().count() as u64)
    }

    /// Returns the rebalance, if it is running.
    pub fn running(&self) -> Option<&ClusterRebalance> {
        self.rebalance
            .as_deref()
            .filter(|rebalance| rebalance.is_running())
    }

    /// Returns the throttle of the running rebalance, in bytes per second.
    pub fn throttle(&self) -> Option<u64> {
        self.running()?.throttle
    }

    pub(super) fn replay(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::BrokerMode { id, mode } => self.replay_mode(*id, mode),
            MetadataRecord::UnregisterBroker { id } => {
                self.maintenance.remove(id);
            }
            MetadataRecord::Rebalance { rebalance } => {
                if !rebalance.is_running() {
                    self.pending = Moves::default();
                    self.started = Moves::default();
                }
                self.rebalance = Some(Arc::new(ClusterRebalance::clone(rebalance)));
            }
            MetadataRecord::PartitionMove {
                topic_id,
                partition,
                planned,
            } => {
                debug_assert!(planned.is_none() || self.running().is_some());
                let key = (*topic_id, *partition);
                self.pending.remove_mut(&key);
                self.started.remove_mut(&key);
                match planned {
                    Some(planned) if planned.is_started => {
                        self.started.insert_mut(key, planned.clone());
                    }
                    Some(planned) => self.pending.insert_mut(key, planned.clone()),
                    None => {}
                }
            }
            _ => {}
        }
    }

    fn replay_mode(&mut self, id: BrokerId, mode: &BrokerMode) {
        self.maintenance.remove(&id);
        self.decommissioned.remove(&id);
        match mode {
            BrokerMode::Active => {}
            BrokerMode::Maintenance => {
                self.maintenance.insert(id);
            }
            BrokerMode::Decommissioned { directories } => {
                self.decommissioned.insert(id, directories.clone());
            }
        }
    }

    /// Returns records that rebuild this state.
    pub(super) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let maintenance = self
            .maintenance
            .iter()
            .map(|id| (*id, BrokerMode::Maintenance));
        let decommissioned = self.decommissioned.iter().map(|(id, directories)| {
            let directories = directories.clone();
            (*id, BrokerMode::Decommissioned { directories })
        });
        let modes = maintenance
            .chain(decommissioned)
            .map(|(id, mode)| MetadataRecord::BrokerMode { id, mode });
        let rebalance = self
            .rebalance
            .iter()
            .map(|rebalance| MetadataRecord::Rebalance {
                rebalance: Box::new(ClusterRebalance::clone(rebalance)),
            });
        let moves =
            self.pending
                .iter()
                .chain(&self.started)
                .map(
                    |((topic_id, partition), planned)| MetadataRecord::PartitionMove {
                        topic_id: *topic_id,
                        partition: *partition,
                        planned: Some(planned.clone()),
                    },
                );
        modes.chain(rebalance).chain(moves)
    }
}
