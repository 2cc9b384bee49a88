//! Executes a rebalance: starts its moves as reassignments, records their completion, and ends it.
//!
//! Invariants: a move starts only if its partition is still as it was planned, and a reassignment
//! that an operator has replaced or cancelled is left alone.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ADVANCE_INTERVAL;
use super::goals::Proposal;
use crate::controller::Planner;
use crate::controller::partition_changes::is_alive;
use crate::image::{Image, PartitionImage};
use crate::internal_topics;
use crate::min_isr::MIN_ISR;
use crate::records::{ConfigResource, MetadataRecord, PlannedMove, ResourceKind};
use milena_wire::model::operations::{
    ClusterRebalance, ClusterRebalancePlan, ClusterRebalanceState, Goal,
};
use milena_wire::model::{BrokerId, TopicId};

/// The most records that the moves which start in one step may write. Each needs about three.
const START_RECORDS_MAX: usize = 3000;
/// The most replicas that a broker copies at a time.
const COPIES_MAX: usize = 200;
/// A broker that is copying this much starts no further move. Moves then finish one after the
/// other, which frees their sources early and leaves little to discard on a cancellation.
const COPY_BYTES_MAX: u64 = 1 << 30;
/// The size of a move is stored again once it has changed by a sixteenth, and by this much.
const RESIZE_BYTES_MIN: u64 = 64 << 10;
/// The most sizes that one step stores.
const RESIZES_MAX: usize = 500;
/// The interval between attempts to place the remaining replicas of a draining broker.
const REPLAN_INTERVAL: Duration = Duration::from_secs(10);

type Key = (TopicId, i32);

/// The moves in progress.
struct Incoming {
    /// Their number and size by receiving broker.
    by_broker: BTreeMap<BrokerId, (usize, u64)>,
    /// [`COPY_BYTES_MAX`], or one second's worth of the throttle. A follower's first fetch of a
    /// partition is never delayed, so many small moves at once would exceed the rate.
    bytes_max: u64,
}

impl Incoming {
    fn add(&mut self, planned: &PlannedMove) {
        for broker in planned.adding() {
            let (moves, bytes) = self.by_broker.entry(broker).or_default();
            *moves += 1;
            *bytes = bytes.saturating_add(planned.bytes);
        }
    }

    fn admits(&self, planned: &PlannedMove) -> bool {
        planned
            .adding()
            .filter_map(|broker| self.by_broker.get(&broker))
            // A second move keeps the broker busy while the first one completes.
            .all(|(moves, bytes)| *moves < 2 || (*moves < COPIES_MAX && *bytes < self.bytes_max))
    }
}

fn partition_of(image: &Image, (topic, index): Key) -> Option<&PartitionImage> {
    image.topic_by_id(&topic)?.partition(index)
}

/// Whether the partition's reassignment is that of this move.
fn is_moving(partition: &PartitionImage, planned: &PlannedMove) -> bool {
    partition.special().is_reassigning() && partition.target_replicas().eq(&planned.to)
}

/// Whether a destination of the move is no longer part of the cluster.
fn has_lost_destination(image: &Image, planned: &PlannedMove) -> bool {
    planned.adding().any(|id| !image.brokers.contains_key(&id))
}

impl Planner<'_, '_> {
    /// Stores a rebalance and starts its first moves.
    pub(super) fn start_rebalance(
        &mut self,
        goal: Goal,
        proposal: Proposal,
        throttle: Option<u64>,
        is_automatic: bool,
    ) -> ClusterRebalancePlan {
        let last = self.image().operations.rebalance.as_ref();
        let id = last.map_or(1, |last| last.id + 1);
        let is_covered = |broker: &BrokerId| {
            goal == Goal::Balance || last.is_some_and(|last| last.balanced_brokers.contains(broker))
        };
        let brokers = self.image().brokers.keys().copied();
        let mut rebalance = ClusterRebalance {
            id,
            balanced_brokers: brokers.filter(is_covered).collect(),
            goal,
            state: ClusterRebalanceState::Running,
            is_automatic,
            throttle,
            moves: 0,
            moves_done: 0,
            moves_skipped: 0,
            bytes: 0,
            bytes_done: 0,
        };
        self.write_rebalance(rebalance.clone());
        self.enqueue(&mut rebalance, proposal.moves);
        self.advance_rebalance(rebalance, &[]);
        ClusterRebalancePlan {
            id: Some(id),
            ..proposal.plan
        }
    }

    /// Takes one step. Returns the drained brokers whose votes must be removed.
    pub(super) fn advance_rebalance(
        &mut self,
        mut rebalance: ClusterRebalance,
        without_vote: &[BrokerId],
    ) -> Vec<BrokerId> {
        self.update_sizes(&mut rebalance);
        self.finish_moves(&mut rebalance);
        self.start_moves(&mut rebalance);
        let operations = &self.image().operations;
        let mut drained = Vec::new();
        if operations.pending.is_empty() && operations.started.is_empty() {
            let is_finished = match rebalance.goal {
                Goal::Balance => !self.balance_leaders(),
                Goal::Decommission { .. } => {
                    drained = self.advance_decommission(&mut rebalance, without_vote);
                    self.image().operations.draining().next().is_none()
                }
                Goal::ReplicationFactor { ref topics, .. } => {
                    self.raise_internal_min_isr(topics.as_deref());
                    true
                }
                Goal::FreeDisks => true,
            };
            if is_finished {
                rebalance.state = ClusterRebalanceState::Completed;
            }
        }
        self.write_rebalance(rebalance);
        drained
    }

    /// Gives the internal topics among `topics`, or all of them, the `min.insync.replicas` with
    /// which a new cluster would create them at their present replication factor.
    fn raise_internal_min_isr(&mut self, topics: Option<&[String]>) {
        let is_selected = |name: &&str| topics.is_none_or(|all| all.iter().any(|it| it == name));
        for name in internal_topics::names(self.image()).filter(is_selected) {
            let Some(topic) = self.image().topic(name) else {
                continue;
            };
            let factor = topic.replication_factor();
            let wanted = internal_topics::min_isr(&self.config().tables, name, factor);
            let current = self.election_rules(topic).min_isr;
            if let Some(wanted) = wanted.filter(|wanted| (current + 1..factor).contains(wanted)) {
                let resource = ConfigResource {
                    kind: ResourceKind::Topic,
                    name: name.to_owned(),
                };
                self.write(MetadataRecord::Config {
                    resource,
                    key: MIN_ISR.to_owned(),
                    value: Some(wanted.to_string()),
                });
            }
        }
    }

    /// Ends the rebalance, and reverts its moves in progress.
    pub(super) fn cancel_rebalance(&mut self, mut rebalance: ClusterRebalance) {
        self.finish_moves(&mut rebalance);
        for (key, planned) in &self.image().operations.started.clone() {
            self.revert(*key, planned);
        }
        rebalance.state = ClusterRebalanceState::Cancelled;
        self.write_rebalance(rebalance);
    }

    pub(super) fn write_rebalance(&mut self, rebalance: ClusterRebalance) {
        if self.image().operations.rebalance.as_deref() != Some(&rebalance) {
            let rebalance = Box::new(rebalance);
            self.write(MetadataRecord::Rebalance { rebalance });
        }
    }

    fn enqueue(&mut self, rebalance: &mut ClusterRebalance, moves: Vec<(Key, PlannedMove)>) {
        for (key, planned) in moves {
            rebalance.moves += 1;
            rebalance.bytes = rebalance.bytes.saturating_add(planned.bytes);
            self.write_move(key, Some(planned));
        }
    }

    /// Follows the partitions that have grown or shrunk since the report with which they were planned.
    fn update_sizes(&mut self, rebalance: &mut ClusterRebalance) {
        let operations = self.image().operations.clone();
        let resized = operations
            .started
            .iter()
            .chain(&operations.pending)
            .filter_map(|(key, planned)| {
                let leader = partition_of(self.image(), *key)?.leader;
                let copies = planned.adding().count() as u64;
                let bytes = self
                    .loads()
                    .replica_bytes(leader, *key)?
                    .saturating_mul(copies);
                let tolerance = (planned.bytes / 16).max(RESIZE_BYTES_MIN);
                (bytes.abs_diff(planned.bytes) > tolerance).then_some((*key, planned, bytes))
            });
        for (key, planned, bytes) in Vec::from_iter(resized.take(RESIZES_MAX)) {
            rebalance.bytes = rebalance
                .bytes
                .saturating_sub(planned.bytes)
                .saturating_add(bytes);
            self.write_move(
                key,
                Some(PlannedMove {
                    bytes,
                    ..planned.clone()
                }),
            );
        }
    }

    fn finish_moves(&mut self, rebalance: &mut ClusterRebalance) {
        for (key, planned) in &self.image().operations.started.clone() {
            let is_done = match partition_of(self.image(), *key) {
                // The topic was deleted.
                None => true,
                Some(partition) if is_moving(partition, planned) => {
                    if !has_lost_destination(self.image(), planned) {
                        continue;
                    }
                    self.revert(*key, planned);
                    false
                }
                Some(partition) => {
                    !partition.special().is_reassigning() && *partition.replicas == *planned.to
                }
            };
            if is_done {
                self.change_partition(*key, |builder| builder.prefers_first = true);
            }
            self.dequeue(rebalance, *key, planned, is_done);
        }
    }

    fn start_moves(&mut self, rebalance: &mut ClusterRebalance) {
        let operations = self.image().operations.clone();
        let mut incoming = Incoming {
            by_broker: BTreeMap::new(),
            bytes_max: rebalance.throttle.unwrap_or(u64::MAX).min(COPY_BYTES_MAX),
        };
        for planned in operations.started.values() {
            incoming.add(planned);
        }
        let end = self.records.len() + START_RECORDS_MAX;
        for (key, planned) in &operations.pending {
            if self.records.len() >= end {
                return;
            }
            if !incoming.admits(planned) {
                continue;
            }
            let image = self.image();
            let Some(partition) = partition_of(image, *key) else {
                self.dequeue(rebalance, *key, planned, true);
                continue;
            };
            let is_unchanged =
                !partition.special().is_reassigning() && *partition.replicas == *planned.from;
            if !is_unchanged || has_lost_destination(image, planned) {
                self.dequeue(rebalance, *key, planned, false);
            } else if partition.leader != BrokerId::NONE
                && planned.adding().all(|broker| is_alive(image, broker))
            {
                incoming.add(planned);
                self.change_partition(*key, |builder| builder.reassign(&planned.to));
                let started = PlannedMove {
                    is_started: true,
                    ..planned.clone()
                };
                self.write_move(*key, Some(started));
            }
        }
    }

    /// Unregisters the drained brokers that have no vote, and plans the replicas that skipped moves
    /// and other reassignments have left on the others. Returns the drained brokers that may vote.
    fn advance_decommission(
        &mut self,
        rebalance: &mut ClusterRebalance,
        without_vote: &[BrokerId],
    ) -> Vec<BrokerId> {
        let image = self.image();
        let is_empty = |broker: &BrokerId| {
            let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
            !partitions.any(|partition| partition.replicas.contains(broker))
        };
        let (mut drained, occupied): (Vec<_>, Vec<_>) =
            image.operations.draining().partition(is_empty);
        for broker in drained.extract_if(.., |broker| without_vote.contains(broker)) {
            self.finish_decommission(broker);
            rebalance.balanced_brokers.retain(|id| *id != broker);
        }
        let replan_in = &mut self.controller.operations.replan_in;
        *replan_in = replan_in.saturating_sub(ADVANCE_INTERVAL);
        if !occupied.is_empty() && replan_in.is_zero() {
            *replan_in = REPLAN_INTERVAL;
            // After a refusal the rebalance waits, for example until a broker returns.
            if let Ok(proposal) = self.plan_moves(&rebalance.goal) {
                self.enqueue(rebalance, proposal.moves);
            }
        }
        drained
    }

    /// Restores the original replicas. If none of them is in sync, the reassignment continues
    /// instead, because reverting it would discard acknowledged records.
    fn revert(&mut self, key: Key, planned: &PlannedMove) {
        let is_safe = partition_of(self.image(), key).is_some_and(|partition| {
            let is_original = |id: &BrokerId| planned.from.contains(id);
            is_moving(partition, planned) && partition.isr.iter().any(is_original)
        });
        if is_safe {
            self.change_partition(key, |builder| {
                builder.cancel_reassignment();
                builder.reassign(&planned.from);
            });
        }
    }

    fn dequeue(
        &mut self,
        rebalance: &mut ClusterRebalance,
        key: Key,
        planned: &PlannedMove,
        is_done: bool,
    ) {
        rebalance.moves_done += u64::from(is_done);
        rebalance.moves_skipped += u64::from(!is_done);
        rebalance.bytes_done = rebalance.bytes_done.saturating_add(planned.bytes);
        self.write_move(key, None);
    }

    fn write_move(&mut self, (topic_id, partition): Key, planned: Option<PlannedMove>) {
        self.write(MetadataRecord::PartitionMove {
            topic_id,
            partition,
            planned,
        });
    }
}
