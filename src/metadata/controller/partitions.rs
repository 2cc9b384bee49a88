//! Handles CreatePartitions and AlterPartition (Kafka's `ReplicationControlManager`).

use super::partition_changes::{
    ElectionRules, PartitionChangeBuilder, can_lead, directory_on, first_outside_maintenance,
    is_alive,
};
use super::requests::{IsrChange, NewPartitions, PartitionState};
use super::{PARTITIONS_PER_REQUEST_MAX, Planner, placement};
use crate::image::{Image, PartitionImage, TopicImage};
use crate::records::MetadataRecord;
use crate::recovery::initial_leader_epoch;
use crate::refusal::Refusal;
use crate::topic_policy::PARTITIONS;
use milena_wire::model::{BrokerId, LeaderEpoch, TopicId};

/// A damaged log must not use up the leader epochs of its partition.
pub(super) const SKIPPED_EPOCH_MAX: LeaderEpoch = LeaderEpoch(2_100_000_000);

/// The replica assignment of a new partition, with the preferred leader first.
pub(super) type Replicas = Vec<BrokerId>;

impl Planner<'_, '_> {
    pub(super) fn create_partitions(
        &mut self,
        topics: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Vec<Result<(), Refusal>> {
        let added = topics
            .iter()
            .map(|topic| self.added_partition_count(topic))
            .fold(0usize, usize::saturating_add);
        let too_many = added > PARTITIONS_PER_REQUEST_MAX;
        topics
            .into_iter()
            .map(|topic| {
                self.reject_mirrored(&topic.topic)?;
                let (id, first, placed) = self.assign_added_partitions(&topic, too_many)?;
                if !validate_only {
                    self.write_partitions(id, first, placed);
                }
                Ok(())
            })
            .collect()
    }

    /// Returns how many partitions the request adds to a topic.
    fn added_partition_count(&self, request: &NewPartitions) -> usize {
        let wanted = usize::try_from(request.count).unwrap_or(0);
        let topic = self.image().topic(&request.topic);
        topic.map_or(0, |topic| wanted.saturating_sub(topic.partitions.len()))
    }

    /// Returns the topic id, the index of the first new partition, and the new partitions'
    /// replicas. `too_many` is whether the whole request exceeds the partition limit.
    pub(super) fn assign_added_partitions(
        &mut self,
        request: &NewPartitions,
        too_many: bool,
    ) -> Result<(TopicId, usize, Vec<Replicas>), Refusal> {
        let topic = self.image().topic(&request.topic).cloned();
        let topic = topic.ok_or_else(|| Refusal::UnknownTopicOrPartition(String::new()))?;
        let present = topic.partitions.len();
        let wanted = usize::try_from(request.count).unwrap_or(0);
        if wanted < present {
            return Err(Refusal::InvalidPartitions(format!(
                "The topic {} currently has {present} partition(s); {} would not be an increase.",
                request.topic, request.count
            )));
        }
        if wanted == present {
            return Err(Refusal::InvalidPartitions(format!(
                "Topic already has {present} partition(s)."
            )));
        }
        if too_many {
            return Err(too_many_partitions());
        }
        self.topic_policy()
            .check_count(&topic.name, PARTITIONS, Some(present), wanted)?;
        let added = wanted - present;
        let placed = match &request.assignments {
            Some(assignments) => self.validate_added_assignments(&topic, added, assignments)?,
            None => {
                let factor = topic
                    .partitions
                    .first()
                    .map_or(1, |p| p.replication_factor());
                self.place(added, factor)?
            }
        };
        self.require_room_for_partitions(&placed)?;
        Ok((topic.id, present, placed))
    }

    fn validate_added_assignments(
        &self,
        topic: &TopicImage,
        added: usize,
        assignments: &[Replicas],
    ) -> Result<Vec<Replicas>, Refusal> {
        if assignments.len() != added {
            return Err(Refusal::InvalidReplicaAssignment(format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were \
                 specified.",
                assignments.len()
            )));
        }
        let factor = topic.partitions.first().map(|p| p.replication_factor());
        for (replicas, index) in assignments.iter().zip(topic.partitions.len()..) {
            self.validate_assignment(index, replicas, factor)?;
        }
        Ok(assignments.to_vec())
    }

    /// Assigns replicas automatically.
    pub(super) fn place(
        &mut self,
        partitions: usize,
        factor: usize,
    ) -> Result<Vec<Replicas>, Refusal> {
        placement::place(&self.controller.planned, partitions, factor, self.random).map_err(|why| {
            Refusal::InvalidReplicationFactor(format!(
                "Unable to replicate the partition {factor} time(s): {why}"
            ))
        })
    }

    /// Validates a manual assignment for a new partition. `factor` is the replication factor of the
    /// earlier partitions.
    pub(super) fn validate_assignment(
        &self,
        partition: usize,
        replicas: &[BrokerId],
        factor: Option<usize>,
    ) -> Result<(), Refusal> {
        self.validate_replicas(replicas, factor)?;
        self.reject_draining(replicas, &[])?;
        if !replicas.iter().any(|id| is_alive(self.image(), *id)) {
            return Err(Refusal::InvalidReplicaAssignment(format!(
                "All brokers specified in the manual partition assignment for partition \
                 {partition} are fenced or in controlled shutdown."
            )));
        }
        Ok(())
    }

    /// Validates a manual replica list, without regard to whether the brokers are alive.
    pub(super) fn validate_replicas(
        &self,
        replicas: &[BrokerId],
        factor: Option<usize>,
    ) -> Result<(), Refusal> {
        let reject = |why: String| Err(Refusal::InvalidReplicaAssignment(why));
        if replicas.is_empty() {
            return reject(
                "The manual partition assignment includes an empty replica list.".to_owned(),
            );
        }
        // A list with more entries than there are brokers is invalid within that many, however long
        // it is.
        let mut sorted: Vec<BrokerId> = replicas
            .iter()
            .take(self.image().brokers.len() + 1)
            .copied()
            .collect();
        sorted.sort();
        for (place, broker) in sorted.iter().enumerate() {
            if !self.image().brokers.contains_key(broker) {
                return reject(format!(
                    "The manual partition assignment includes broker {broker}, but no such broker \
                     is registered."
                ));
            }
            if place > 0 && sorted.get(place - 1) == Some(broker) {
                return reject(format!(
                    "The manual partition assignment includes the broker {broker} more than once."
                ));
            }
        }
        if let Some(factor) = factor.filter(|factor| *factor != replicas.len()) {
            return reject(format!(
                "The manual partition assignment includes a partition with {} replica(s), but \
                 this is not consistent with previous partitions, which have {factor} replica(s).",
                replicas.len()
            ));
        }
        Ok(())
    }

    /// Writes new partitions. All live replicas form the ISR, and the first of them leads.
    pub(super) fn write_partitions(&mut self, topic: TopicId, first: usize, placed: Vec<Replicas>) {
        for (replicas, index) in placed.into_iter().zip(first..) {
            let image = self.image();
            let isr: Vec<BrokerId> = replicas
                .iter()
                .copied()
                .filter(|id| is_alive(image, *id))
                .collect();
            let record = MetadataRecord::Partition {
                topic_id: topic,
                partition: i32::try_from(index).unwrap_or(i32::MAX),
                directories: replicas.iter().map(|id| directory_on(image, *id)).collect(),
                leader: first_outside_maintenance(image, isr.iter().copied())
                    .unwrap_or(BrokerId::NONE),
                replicas,
                isr,
                leader_epoch: initial_leader_epoch(image, LeaderEpoch(0), self.controller.time).0,
                partition_epoch: 0,
            };
            self.write(record);
        }
    }

    pub(super) fn alter_partition(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        partitions: &[IsrChange],
    ) -> Result<Vec<Result<PartitionState, Refusal>>, Refusal> {
        let current = self.registered(broker)?.broker_epoch;
        if current != broker_epoch {
            return Err(Refusal::StaleBrokerEpoch(format!(
                "Expected broker epoch {current}, but got broker epoch {broker_epoch}"
            )));
        }
        Ok(partitions
            .iter()
            .map(|change| self.change_isr(broker, change))
            .collect())
    }

    fn change_isr(
        &mut self,
        broker: BrokerId,
        change: &IsrChange,
    ) -> Result<PartitionState, Refusal> {
        let topic = self.image().topic_by_id(&change.topic_id);
        let topic = topic.ok_or_else(|| {
            Refusal::UnknownTopicId("This server does not host this topic ID.".to_owned())
        })?;
        let partition = topic.partition(change.partition).ok_or_else(|| {
            Refusal::UnknownTopicOrPartition(format!(
                "The topic {} has no partition {}.",
                topic.name, change.partition
            ))
        })?;
        if change.isr.is_empty() && change.leader_epoch > partition.leader_epoch {
            validate_epoch_skip(broker, partition, change)?;
            self.skip_to_epoch(change.topic_id, change.partition, change.leader_epoch);
        } else {
            let rules = self.election_rules(topic);
            validate_isr_change(self.image(), broker, partition, change)?;
            if is_self_removal(broker, partition, change) {
                validate_self_removal(self.image(), broker, partition, rules)?;
            }
            let mut builder = PartitionChangeBuilder::new(self.image(), partition, rules);
            builder.isr = change.isr.iter().map(|(id, _)| *id).collect();
            let records = builder.records((change.topic_id, change.partition));
            records.into_iter().for_each(|record| self.write(record));
        }
        let topic = self.image().topic_by_id(&change.topic_id);
        let partition = topic
            .and_then(|topic| topic.partition(change.partition))
            .expect("the partition was just seen, and a change removes none");
        Ok(PartitionState {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            isr: partition.isr.to_vec(),
            partition_epoch: partition.partition_epoch,
        })
    }

    /// Raises the leader epoch by rewriting the partition. A `PartitionChange` adds only one epoch,
    /// and each quorum recovery that was rolled back has skipped 100,000.
    pub(super) fn skip_to_epoch(&mut self, topic_id: TopicId, index: i32, epoch: LeaderEpoch) {
        let topic = self.image().topic_by_id(&topic_id);
        let Some(mut partition) = topic.and_then(|it| it.partition(index)).cloned() else {
            return;
        };
        partition.leader_epoch = epoch;
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
        for record in partition.to_records(topic_id, index) {
            self.write(record);
        }
    }
}

fn validate_epoch_skip(
    broker: BrokerId,
    partition: &PartitionImage,
    change: &IsrChange,
) -> Result<(), Refusal> {
    if change.partition_epoch != partition.partition_epoch {
        let message = format!("The partition epoch is {}.", partition.partition_epoch);
        return Err(Refusal::InvalidUpdateVersion(message));
    }
    if !partition.replicas.contains(&broker) || change.leader_epoch > SKIPPED_EPOCH_MAX {
        return Err(Refusal::InvalidRequest(format!(
            "Only a replica can raise the leader epoch, and only up to {SKIPPED_EPOCH_MAX}."
        )));
    }
    Ok(())
}

fn validate_isr_change(
    image: &Image,
    broker: BrokerId,
    partition: &PartitionImage,
    change: &IsrChange,
) -> Result<(), Refusal> {
    let known = (partition.leader_epoch.0, partition.partition_epoch);
    let requested = (change.leader_epoch.0, change.partition_epoch);
    let epochs = || {
        format!(
            "The leader and partition epochs are {} and {}, not {} and {}.",
            known.0, known.1, requested.0, requested.1
        )
    };
    if requested.0 > known.0 || requested.1 > known.1 {
        return Err(Refusal::NotController(epochs()));
    }
    if requested.0 < known.0 {
        return Err(Refusal::FencedLeaderEpoch(epochs()));
    }
    let is_self_removal = is_self_removal(broker, partition, change);
    if broker != partition.leader && !is_self_removal {
        let message = format!("The leader is {}, not {broker}.", partition.leader);
        return Err(Refusal::InvalidRequest(message));
    }
    if requested.1 < known.1 {
        return Err(Refusal::InvalidUpdateVersion(epochs()));
    }
    let mut ids: Vec<BrokerId> = change.isr.iter().map(|(id, _)| *id).collect();
    let holds_leader = is_self_removal || ids.contains(&partition.leader);
    let all_replicas = ids.iter().all(|id| partition.replicas.contains(id));
    ids.sort();
    ids.dedup();
    if !holds_leader || !all_replicas || ids.len() != change.isr.len() {
        return Err(Refusal::InvalidRequest(
            "The ISR must consist of distinct replicas of the partition and include the leader."
                .to_owned(),
        ));
    }
    for (id, epoch) in &change.isr {
        if is_fenced_follower(image, partition, *id) {
            continue;
        }
        let is_eligible = image
            .brokers
            .get(id)
            .is_some_and(|b| !b.fenced && (*epoch == -1 || *epoch == b.broker_epoch));
        if !is_eligible {
            return Err(Refusal::IneligibleReplica(format!(
                "Broker {id} is fenced or has a stale broker epoch."
            )));
        }
        if image.is_in_offline_directory(partition, *id) {
            return Err(Refusal::IneligibleReplica(format!(
                "The log directory of broker {id} for this partition is offline."
            )));
        }
    }
    Ok(())
}

/// Whether a fenced broker is still a follower in the ISR, as after a quorum recovery by an earlier
/// release. In an empty partition it never lags, so the leader lists it in every request. The
/// controller drops it then, because rejecting those requests would keep all other replicas out of
/// the ISR.
fn is_fenced_follower(image: &Image, partition: &PartitionImage, broker: BrokerId) -> bool {
    broker != partition.leader && partition.isr.contains(&broker) && !is_alive(image, broker)
}

/// Whether the request only removes its sender from the ISR, which a replica does when its disk is
/// full.
fn is_self_removal(broker: BrokerId, partition: &PartitionImage, change: &IsrChange) -> bool {
    let others = partition.isr.iter().filter(|id| **id != broker);
    partition.isr.contains(&broker) && others.eq(change.isr.iter().map(|(id, _)| id))
}

/// Rejects a replica's request to leave the ISR if the remaining members are below the minimum.
fn validate_self_removal(
    image: &Image,
    broker: BrokerId,
    partition: &PartitionImage,
    rules: ElectionRules,
) -> Result<(), Refusal> {
    let remaining = partition
        .isr
        .iter()
        .filter(|id| **id != broker && can_lead(image, partition, **id))
        .count();
    if remaining < partition.required_isr(rules.min_isr).max(1) {
        return Err(Refusal::IneligibleReplica(format!(
            "Broker {broker} cannot leave the ISR: {remaining} remaining replicas are too few."
        )));
    }
    Ok(())
}

/// The error for a request that exceeds [`PARTITIONS_PER_REQUEST_MAX`].
pub(super) fn too_many_partitions() -> Refusal {
    Refusal::PolicyViolation("Excessively large number of partitions per request.".to_owned())
}

/// The error for an unknown topic or partition. The message omits the name, which the response
/// already has: one request can list a million partitions of a topic with a long name.
pub(super) fn unknown(what: &str) -> Refusal {
    Refusal::UnknownTopicOrPartition(format!("There is no such {what}."))
}
