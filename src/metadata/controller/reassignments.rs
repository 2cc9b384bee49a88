//! Reassignments of partitions (KIP-455; Kafka's `alterPartitionReassignments`).
//!
//! A partition has both its old and its new replicas until the new ones are in the ISR. One write
//! then removes the old ones ([`PartitionChangeBuilder::records`]). Invariant: the replicas minus
//! the adding replicas are those from before the first incomplete reassignment.

use super::Planner;
use super::partition_changes::PartitionChangeBuilder;
use super::partitions::unknown;
use super::requests::Reassignment;
use crate::refusal::Refusal;
use crate::topic_policy::REPLICATION_FACTOR;
use milena_wire::model::BrokerId;

impl Planner<'_, '_> {
    /// Plans each reassignment independently. `allow_factor_change` is whether a partition's
    /// replication factor may change (KIP-860).
    pub(super) fn reassign_partitions(
        &mut self,
        topics: &[(String, Vec<Reassignment>)],
        allow_factor_change: bool,
    ) -> Vec<Result<(), Refusal>> {
        let mut results = Vec::new();
        for (topic, partitions) in topics {
            for request in partitions {
                results.push(self.reassign(topic, request, allow_factor_change));
            }
        }
        results
    }

    fn reassign(
        &mut self,
        name: &str,
        request: &Reassignment,
        allow_factor_change: bool,
    ) -> Result<(), Refusal> {
        let topic = self.image().topic(name).ok_or_else(|| unknown("topic"))?;
        let partition = topic
            .partition(request.partition)
            .ok_or_else(|| unknown("partition"))?;
        let mut builder =
            PartitionChangeBuilder::new(self.image(), partition, self.election_rules(topic));
        match &request.replicas {
            Some(target) => {
                self.validate_replicas(target, None)?;
                self.reject_draining(target, &partition.replicas)?;
                let factor = partition.replication_factor();
                if !allow_factor_change && factor != target.len() {
                    return Err(Refusal::InvalidReplicationFactor(format!(
                        "The replication factor is changed from {factor} to {}",
                        target.len()
                    )));
                }
                self.topic_policy().check_count(
                    name,
                    REPLICATION_FACTOR,
                    Some(factor),
                    target.len(),
                )?;
                builder.reassign(target);
            }
            None if !builder.special.is_reassigning() => {
                return Err(Refusal::NoReassignmentInProgress);
            }
            None => {
                if !builder.cancel_reassignment() && !builder.rules.unclean {
                    return Err(Refusal::InvalidReplicaAssignment(format!(
                        "Unable to revert partition assignment for {name}:{} because it would \
                         require an unclean leader election.",
                        request.partition
                    )));
                }
            }
        }
        let records = builder.records((topic.id, request.partition));
        records.into_iter().for_each(|record| self.write(record));
        Ok(())
    }
}

impl PartitionChangeBuilder<'_> {
    /// Starts a reassignment to `target`, replacing any that is in progress.
    pub(super) fn reassign(&mut self, target: &[BrokerId]) {
        let adding = &self.special.adding;
        let original: Vec<BrokerId> = without(&self.replicas, adding);
        self.special.removing = without(&self.replicas, target);
        self.replicas = [target, &self.special.removing].concat();
        self.special.adding = without(&self.replicas, &original);
    }

    /// Reverts to the original replicas. Returns whether that is safe: one of them must be in the
    /// ISR, or be eligible and alive, because the adding replicas delete their logs.
    pub(super) fn cancel_reassignment(&mut self) -> bool {
        let adding = std::mem::take(&mut self.special.adding);
        self.special.removing.clear();
        self.replicas = without(&self.replicas, &adding);
        self.isr = without(&self.isr, &adding);
        let eligible = without(&self.special.eligible, &adding);
        self.had_isr_member_outside(&adding) || eligible.iter().any(|id| self.can_lead(*id))
    }
}

/// Returns the replicas that are not in `others`, in their original order.
fn without(replicas: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    replicas
        .iter()
        .filter(|id| !others.contains(id))
        .copied()
        .collect()
}
