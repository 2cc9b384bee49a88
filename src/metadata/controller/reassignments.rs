//! Reassignments of partitions (KIP-455; Kafka's `alterPartitionReassignments`).
//!
//! A partition has its old and its new replicas until the new ones are in sync; then it has the new ones
//! alone, in one write ([`Draft::records`]). Invariant: without the replicas it adds, a partition has those
//! that it had before the first reassignment that was not completed.

use super::Planner;
use super::partition_changes::Draft;
use super::partitions::unknown;
use super::requests::Reassignment;
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;

impl Planner<'_, '_> {
    /// Plans each reassignment by itself. `allow_factor_change` is whether a partition may get more or
    /// fewer replicas than it has (KIP-860).
    pub(super) fn reassign_partitions(
        &mut self,
        topics: &[(String, Vec<Reassignment>)],
        allow_factor_change: bool,
    ) -> Vec<Result<(), Refusal>> {
        let mut results = Vec::new();
        for (topic, partitions) in topics {
            for asked in partitions {
                results.push(self.reassign(topic, asked, allow_factor_change));
            }
        }
        results
    }

    fn reassign(
        &mut self,
        name: &str,
        asked: &Reassignment,
        allow_factor_change: bool,
    ) -> Result<(), Refusal> {
        let topic = self.image().topic(name).ok_or_else(|| unknown("topic"))?;
        let partition = topic.partition(asked.partition);
        let partition = partition.ok_or_else(|| unknown("partition"))?;
        let mut draft = Draft::new(self.image(), partition, self.election_rules(topic));
        match &asked.replicas {
            Some(target) => {
                self.judge_replicas(target, None)?;
                let factor = partition.replication_factor();
                if !allow_factor_change && factor != target.len() {
                    return Err(Refusal::InvalidReplicationFactor(format!(
                        "The replication factor is changed from {factor} to {}",
                        target.len()
                    )));
                }
                draft.reassign(target);
            }
            None if !draft.special.is_reassigning() => {
                return Err(Refusal::NoReassignmentInProgress);
            }
            None => {
                if !draft.cancel_reassignment() && !draft.rules.unclean {
                    return Err(Refusal::InvalidReplicaAssignment(format!(
                        "Unable to revert partition assignment for {name}:{} because it would \
                         require an unclean leader election.",
                        asked.partition
                    )));
                }
            }
        }
        let records = draft.records((topic.id, asked.partition));
        records.into_iter().for_each(|record| self.write(record));
        Ok(())
    }
}

impl Draft<'_> {
    /// Gives the partition these replicas, once they are in sync.
    fn reassign(&mut self, target: &[BrokerId]) {
        let adding = &self.special.adding;
        let original: Vec<BrokerId> = without(&self.replicas, adding);
        self.special.removing = without(&self.replicas, target);
        self.replicas = [target, &self.special.removing].concat();
        self.special.adding = without(&self.replicas, &original);
    }

    /// Goes back to the replicas there were. Tells whether one of them has every committed record, and is
    /// there if only those that go are in sync now: they delete what they have.
    fn cancel_reassignment(&mut self) -> bool {
        let adding = std::mem::take(&mut self.special.adding);
        self.special.removing.clear();
        self.replicas = without(&self.replicas, &adding);
        self.isr = without(&self.isr, &adding);
        let eligible = without(&self.special.eligible, &adding);
        !self.isr.is_empty() || eligible.iter().any(|id| self.can_lead(*id))
    }
}

/// The replicas that are not among others, in their order.
fn without(replicas: &[BrokerId], others: &[BrokerId]) -> Vec<BrokerId> {
    let rest = replicas.iter().filter(|id| !others.contains(id));
    rest.copied().collect()
}
