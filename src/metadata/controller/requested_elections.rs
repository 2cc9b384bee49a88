//! Preferred and unclean leader elections, triggered by ElectLeaders (KIP-183, KIP-460; Kafka's
//! `electLeaders`) or by automatic leader rebalancing.
//!
//! [`super::unclean_recovery`] chooses the leader of an unclean election.

use super::Planner;
use super::partition_changes::can_lead;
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
        let key = (topic.id, index);
        if election == Election::Unclean {
            return self.elect_on_request(key);
        }
        validate_preferred_election(self.image(), partition)?;
        self.change_partition(key, |builder| builder.prefers_first = true);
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
                if validate_preferred_election(&image, partition).is_err() {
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

/// Checks that the first replica does not lead, and can.
pub(super) fn validate_preferred_election(
    image: &Image,
    partition: &PartitionImage,
) -> Result<(), Refusal> {
    let is_available = |id: &BrokerId| {
        partition.isr.contains(id)
            && partition.unverified_isr_member().is_none()
            && can_lead(image, partition, *id)
            && !image.operations.is_in_maintenance(*id)
    };
    match partition.replicas.first() {
        Some(first) if *first == partition.leader => Err(Refusal::ElectionNotNeeded),
        Some(first) if is_available(first) => Ok(()),
        _ => Err(Refusal::PreferredLeaderNotAvailable),
    }
}
