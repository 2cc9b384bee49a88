//! Elects the first leader of a restored partition.
//!
//! Invariant: only a replica that was in sync at the deletion, and that has reported an intact copy,
//! joins the first ISR. Without one, the partition waits for an operator's unclean election.

use std::sync::Arc;

use super::Planner;
use super::candidates::Key;
use crate::image::PartitionImage;
use crate::recovery::initial_leader_epoch;
use crate::special_replicas::SpecialReplicas;
use milena_wire::model::election::{Candidate, LogEnd, ReplicaState};
use milena_wire::model::{BrokerId, Offset};

/// A replica whose copy has all committed records.
pub(super) struct IntactCopy {
    broker: BrokerId,
    start: Offset,
    end: LogEnd,
}

impl Planner<'_, '_> {
    /// Returns the intact copies among the replicas that were in sync, in assignment order, and
    /// whether a live one of those replicas has yet to report.
    pub(super) fn intact_copies(
        &self,
        key: Key,
        in_sync: &[BrokerId],
        candidates: &[Candidate],
    ) -> (Vec<IntactCopy>, bool) {
        let mut candidates = candidates
            .iter()
            .filter(|replica| in_sync.contains(&replica.broker));
        let intact = candidates
            .clone()
            .filter_map(|&Candidate { broker, state, .. }| {
                Some(IntactCopy {
                    broker,
                    end: *state.log_end()?,
                    start: self
                        .controller
                        .recovery
                        .log_ends
                        .intact_start(broker, key)?,
                })
            });
        let intact = intact.collect();
        (
            intact,
            candidates.any(|replica| replica.state == ReplicaState::Unreported),
        )
    }

    /// Makes the `copies` the ISR. The leader has the highest start offset, so that no deleted record
    /// returns, and then the longest log.
    pub(super) fn elect_restored(
        &mut self,
        (id, index): Key,
        partition: &PartitionImage,
        copies: &[IntactCopy],
    ) {
        let is_resting = |copy: &IntactCopy| self.image().operations.is_in_maintenance(copy.broker);
        let best = copies.iter().reduce(|best, next| {
            let is_better = if next.start != best.start {
                next.start > best.start
            } else if is_resting(next) != is_resting(best) {
                is_resting(best)
            } else {
                next.end.is_ahead_of(&best.end)
            };
            if is_better { next } else { best }
        });
        let Some(leader) = best else {
            return;
        };
        let mut partition = partition.clone();
        // A broker in maintenance leads only an ISR of such brokers, and hands over when another joins.
        let members = copies
            .iter()
            .filter(|copy| is_resting(copy) || !is_resting(leader));
        partition.isr = Arc::from_iter(members.map(|copy| copy.broker));
        partition.set_leader(leader.broker);
        partition.leader_epoch =
            initial_leader_epoch(self.image(), partition.leader_epoch, self.controller.time);
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
        partition.set_special(SpecialReplicas {
            last_known: Vec::new(),
            ..partition.special().clone()
        });
        for record in partition.to_records(id, index) {
            self.write(record);
        }
    }
}
