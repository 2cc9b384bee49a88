//! Preferred and unclean leader elections, triggered by ElectLeaders (KIP-183, KIP-460; Kafka's
//! `electLeaders`) or by automatic leader rebalancing.
//!
//! A leader elected from outside the ISR becomes the only ISR member, because the previous members
//! may have records that it lacks.

use super::Planner;
use super::partition_changes::{PartitionChangeBuilder, can_lead};
use super::partitions::unknown;
use super::requests::{Election, Elections};
use crate::image::{Image, PartitionImage};
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;

/// The maximum number of elections in one automatic rebalance (Kafka's
/// `MAX_ELECTIONS_PER_IMBALANCE`).
pub(super) const ELECTIONS_PER_ROUND_MAX: usize = 1000;

impl Planner<'_, '_> {
    pub(super) fn elect_leaders(
        &mut self,
        election: Election,
        topics: Option<Vec<(String, Vec<i32>)>>,
    ) -> Elections {
        let is_all_partitions = topics.is_none();
        let topics = topics.unwrap_or_else(|| self.all_partitions());
        topics
            .into_iter()
            .map(|(topic, partitions)| {
                let results = partitions
                    .into_iter()
                    .map(|index| (index, self.elect_leader(election, &topic, index)))
                    .filter(|(_, result)| {
                        !is_all_partitions || *result != Err(Refusal::ElectionNotNeeded)
                    })
                    .collect();
                (topic, results)
            })
            .collect()
    }

    fn all_partitions(&self) -> Vec<(String, Vec<i32>)> {
        let image = self.image();
        image
            .topic_ids
            .values()
            .filter_map(|id| image.topic_by_id(id))
            .map(|topic| {
                let indexes = (0..).take(topic.partitions.len()).collect();
                (topic.name.to_string(), indexes)
            })
            .collect()
    }

    fn elect_leader(&mut self, election: Election, topic: &str, index: i32) -> Result<(), Refusal> {
        let topic = self.image().topic(topic).ok_or_else(|| unknown("topic"))?;
        let partition = topic.partition(index).ok_or_else(|| unknown("partition"))?;
        validate_election(self.image(), election, partition)?;
        let mut builder =
            PartitionChangeBuilder::new(self.image(), partition, self.election_rules(topic));
        builder.prefers_first = election == Election::Preferred;
        builder.rules.unclean |= election == Election::Unclean;
        let records = builder.records((topic.id, index));
        records.into_iter().for_each(|record| self.write(record));
        Ok(())
    }

    /// Restores preferred leaders in a bounded number of partitions, because each leader change
    /// makes clients refresh their metadata (Kafka's `maybeBalancePartitionLeaders`). Returns
    /// whether more partitions are left.
    pub(super) fn balance_leaders(&mut self) -> bool {
        let image = self.image().clone();
        let topics = image.topic_ids.values();
        let mut elected = 0;
        for topic in topics.filter_map(|id| image.topic_by_id(id)) {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                if validate_election(&image, Election::Preferred, partition).is_err() {
                    continue;
                }
                if elected == ELECTIONS_PER_ROUND_MAX {
                    return true;
                }
                let result = self.elect_leader(Election::Preferred, &topic.name, index);
                elected += usize::from(result.is_ok());
            }
        }
        false
    }
}

/// Checks that the election is needed and has a candidate.
pub(super) fn validate_election(
    image: &Image,
    election: Election,
    partition: &PartitionImage,
) -> Result<(), Refusal> {
    let can_lead = |id: &BrokerId| can_lead(image, partition, *id);
    let first = partition.replicas.first();
    let leader = partition.leader;
    let (is_needed, is_possible, impossible) = match election {
        Election::Preferred => (
            first != Some(&leader),
            first.is_some_and(|id| {
                partition.isr.contains(id)
                    && can_lead(id)
                    && !image.operations.is_in_maintenance(*id)
            }),
            Refusal::PreferredLeaderNotAvailable,
        ),
        Election::Unclean => (
            leader == BrokerId::NONE,
            partition.replicas.iter().any(can_lead),
            Refusal::EligibleLeadersNotAvailable,
        ),
    };
    match (is_needed, is_possible) {
        (false, _) => Err(Refusal::ElectionNotNeeded),
        (true, false) => Err(impossible),
        (true, true) => Ok(()),
    }
}
