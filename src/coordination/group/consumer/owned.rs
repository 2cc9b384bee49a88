//! The partitions that a member owns, each with the epoch at which it was assigned (KIP-1251).
//!
//! Part of [`super::state`], and persisted in
//! [`milena_wire::protocol::consumer_offsets::CurrentMemberValue`].

use std::collections::BTreeMap;

use milena_wire::model::TopicId;
use milena_wire::protocol::consumer_offsets::Assignment;

/// Assignment epochs by topic and partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OwnedPartitions(BTreeMap<TopicId, BTreeMap<i32, i32>>);

impl OwnedPartitions {
    /// Builds the set from record fields. Records written before Kafka 4.3 have no assignment
    /// epochs, so the member epoch is used, or 0 if that is negative (a static member that left
    /// temporarily).
    pub(super) fn read(partitions: &Assignment, epochs: &Assignment, member_epoch: i32) -> Self {
        let default = member_epoch.max(0);
        let topics = partitions.iter().map(|(id, partitions)| {
            let epochs = epochs.get(id).filter(|e| e.len() == partitions.len());
            let pairs = partitions.iter().enumerate().map(|(place, partition)| {
                let epoch = epochs.and_then(|epochs| epochs.get(place)).copied();
                (*partition, epoch.unwrap_or(default))
            });
            (*id, pairs.collect())
        });
        OwnedPartitions(topics.collect())
    }

    /// Builds a set in which all partitions have the same assignment epoch.
    pub(super) fn at_epoch(partitions: &Assignment, epoch: i32) -> Self {
        OwnedPartitions::read(partitions, &Assignment::new(), epoch)
    }

    /// Returns the partitions without their epochs.
    pub(super) fn partitions(&self) -> Assignment {
        self.0
            .iter()
            .map(|(id, owned)| (*id, owned.keys().copied().collect()))
            .collect()
    }

    /// Returns the epochs, in the order of [`OwnedPartitions::partitions`].
    pub(super) fn epochs(&self) -> Assignment {
        self.0
            .iter()
            .map(|(id, owned)| (*id, owned.values().copied().collect()))
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the epoch at which a partition was assigned.
    pub(super) fn epoch_of(&self, topic: &TopicId, partition: i32) -> Option<i32> {
        self.0.get(topic)?.get(&partition).copied()
    }

    pub(super) fn contains(&self, topic: &TopicId, partition: i32) -> bool {
        self.epoch_of(topic, partition).is_some()
    }

    /// Whether any of these partitions is in `assignment`.
    pub(super) fn intersects(&self, assignment: &Assignment) -> bool {
        self.contains_where(assignment, |found| found)
    }

    /// Whether `assignment` is a subset of these partitions.
    pub(super) fn includes(&self, assignment: &Assignment) -> bool {
        !self.contains_where(assignment, |found| !found)
    }

    fn contains_where(&self, assignment: &Assignment, wanted: impl Fn(bool) -> bool) -> bool {
        assignment.iter().any(|(id, partitions)| {
            let owned = self.0.get(id);
            partitions
                .iter()
                .any(|partition| wanted(owned.is_some_and(|owned| owned.contains_key(partition))))
        })
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicId> {
        self.0.keys()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (TopicId, i32, i32)> + '_ {
        self.0.iter().flat_map(|(id, owned)| {
            owned
                .iter()
                .map(move |(partition, epoch)| (*id, *partition, *epoch))
        })
    }

    pub(super) fn insert(&mut self, topic: TopicId, partition: i32, epoch: i32) {
        self.0.entry(topic).or_default().insert(partition, epoch);
    }

    /// Adds all partitions of `other`.
    pub(super) fn add(&mut self, other: &OwnedPartitions) {
        for (topic, partition, epoch) in other.iter() {
            self.insert(topic, partition, epoch);
        }
    }

    /// Splits the set into the partitions that satisfy `stays` and the rest.
    pub(super) fn split(
        &self,
        mut stays: impl FnMut(&TopicId, i32) -> bool,
    ) -> (OwnedPartitions, OwnedPartitions) {
        let mut kept = OwnedPartitions::default();
        let mut gone = OwnedPartitions::default();
        for (topic, partition, epoch) in self.iter() {
            let side = if stays(&topic, partition) {
                &mut kept
            } else {
                &mut gone
            };
            side.insert(topic, partition, epoch);
        }
        (kept, gone)
    }

    /// Resets all epochs to zero, so that a static member's replacement may commit offsets for
    /// them.
    pub(super) fn with_epochs_zero(&self) -> OwnedPartitions {
        OwnedPartitions::at_epoch(&self.partitions(), 0)
    }
}
