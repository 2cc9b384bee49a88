//! Elections that somebody asks for (KIP-183, KIP-460; Kafka's `electLeaders`), or that are due: the
//! preferred leader where another one leads, or any live replica where none does.
//!
//! Whoever becomes leader without having been in sync is then alone in sync: the others may have
//! records that it lacks.

use super::Planner;
use super::elections::can_lead;
use super::partition_changes::Draft;
use super::partitions::unknown;
use super::requests::{Election, Elections};
use crate::image::{Image, PartitionImage};
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;

/// How many leaders change in one round when nobody asked for it (Kafka's `MAX_ELECTIONS_PER_IMBALANCE`).
pub(super) const ELECTIONS_PER_ROUND_MAX: usize = 1000;

impl Planner<'_, '_> {
    pub(super) fn elect_leaders(
        &mut self,
        election: Election,
        topics: Option<Vec<(String, Vec<i32>)>>,
    ) -> Elections {
        let every = topics.is_none();
        let topics = topics.unwrap_or_else(|| self.all_partitions());
        let elected = topics.into_iter().map(|(topic, partitions)| {
            let results = partitions.into_iter().map(|partition| {
                let result = self.elect_leader(election, &topic, partition);
                (partition, result)
            });
            let telling = |result: &(i32, Result<(), Refusal>)| {
                !every || result.1 != Err(Refusal::ElectionNotNeeded)
            };
            let results = results.filter(telling).collect();
            (topic, results)
        });
        elected.collect()
    }

    fn all_partitions(&self) -> Vec<(String, Vec<i32>)> {
        let image = self.image();
        let topics = image.topic_ids.values();
        let topics = topics.filter_map(|id| image.topic_by_id(id));
        let topics = topics.map(|topic| {
            let partitions = topic.partitions.iter().zip(0..);
            let partitions = partitions.map(|(_, index)| index);
            (topic.name.to_string(), partitions.collect())
        });
        topics.collect()
    }

    fn elect_leader(&mut self, election: Election, topic: &str, index: i32) -> Result<(), Refusal> {
        let topic = self.image().topic(topic).ok_or_else(|| unknown("topic"))?;
        let partition = topic.partition(index);
        let partition = partition.ok_or_else(|| unknown("partition"))?;
        judge_election(self.image(), election, partition)?;
        let mut draft = Draft::new(self.image(), partition, self.election_rules(topic));
        draft.prefers_first = election == Election::Preferred;
        draft.rules.unclean |= election == Election::Unclean;
        let records = draft.records((topic.id, index));
        records.into_iter().for_each(|record| self.write(record));
        Ok(())
    }

    /// Has the first replica lead again where it can, in a bounded number of partitions: each change of
    /// leader makes clients look for the new one. Tells whether others are left (Kafka's
    /// `maybeBalancePartitionLeaders`).
    pub(super) fn balance_leaders(&mut self) -> bool {
        let image = self.image().clone();
        let topics = image.topic_ids.values();
        let mut elected = 0;
        for topic in topics.filter_map(|id| image.topic_by_id(id)) {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                if judge_election(&image, Election::Preferred, partition).is_err() {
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

/// Whether there is somebody to elect, and a reason to.
fn judge_election(
    image: &Image,
    election: Election,
    partition: &PartitionImage,
) -> Result<(), Refusal> {
    let can_lead = |id: &BrokerId| can_lead(image, partition, *id);
    let (first, leader) = (partition.replicas.first(), partition.leader);
    let (is_needed, is_possible, impossible) = match election {
        Election::Preferred => (
            first != Some(&leader),
            first.is_some_and(|id| partition.isr.contains(id) && can_lead(id)),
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
