//! Tracks the log directories of brokers: which are online, which are cordoned, and which directory
//! holds each replica (KIP-858 and KIP-1066; Kafka's `handleDirectoriesOffline` and
//! `handleAssignReplicasToDirs`).
//!
//! Invariant: a broker never leads a partition whose replica is in an offline directory.

use std::collections::BTreeMap;

use super::Planner;
use super::requests::Assignments;
use crate::image::PartitionImage;
use crate::lost_directory::{is_lost, lost_with};
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use milena_wire::model::{BrokerId, DirectoryId, LOST_DIRECTORY, TopicId, UNASSIGNED_DIRECTORY};

impl Planner<'_, '_> {
    /// Records a running broker's offline and cordoned directories, which Kafka reports in
    /// heartbeats.
    pub(super) fn change_directories(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        offline: &[DirectoryId],
        cordoned: &[DirectoryId],
    ) -> Result<(), Refusal> {
        self.validate_broker_epoch(broker, broker_epoch)?;
        let known = self.registered(broker)?;
        let mut online = known.directories.clone();
        online.retain(|directory| !offline.contains(directory));
        let mut cordoned = cordoned.to_vec();
        cordoned.retain(|directory| online.contains(directory));
        cordoned.sort_unstable();
        cordoned.dedup();
        if online == known.directories && cordoned == known.cordoned {
            return Ok(());
        }
        let mark = mark_for(&known.directories, &online);
        self.write(MetadataRecord::BrokerDirectories {
            id: broker,
            online,
            cordoned,
        });
        if let Some(mark) = mark {
            self.lose_unassigned_replicas(broker, mark);
            self.remove_from_offline_directories(broker);
        }
        Ok(())
    }

    /// Records which directory holds each of a broker's replicas. Deleted partitions, and
    /// partitions without a replica on that broker, are skipped; the broker sees those changes in
    /// the metadata. An offline directory is recorded like any other, so that its replicas return
    /// with it.
    pub(super) fn assign_directories(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        assignments: Assignments,
    ) -> Result<(), Refusal> {
        self.validate_broker_epoch(broker, broker_epoch)?;
        let known = self.registered(broker)?;
        let mut leaders_may_change = false;
        for (directory, topics) in assignments {
            let mut moved: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
            for (topic, partitions) in topics {
                let Some(image) = self.image().topic_by_id(&topic) else {
                    continue;
                };
                for index in partitions {
                    let Some(partition) = image.partition(index) else {
                        continue;
                    };
                    let before = partition.directory_of(broker);
                    if !partition.replicas.contains(&broker) || before == directory {
                        continue;
                    }
                    leaders_may_change |= !known.has_online(directory) || !known.has_online(before);
                    moved.entry(topic).or_default().push(index);
                }
            }
            if !moved.is_empty() {
                self.write(MetadataRecord::AssignDirectory {
                    broker,
                    directory,
                    partitions: moved.into_iter().collect(),
                });
            }
        }
        if leaders_may_change {
            self.remove_from_offline_directories(broker);
            self.elect_for_leaderless(broker);
        }
        Ok(())
    }

    /// A broker has lost a directory, and any replica whose directory it never reported may have
    /// been there.
    ///
    /// Such a replica would start empty, and as a leader make the others truncate. It gets `mark`,
    /// and counts as lost until the broker reports where it is. This is unnecessary for a replica
    /// that cannot be elected, and for the only one.
    pub(super) fn lose_unassigned_replicas(&mut self, broker: BrokerId, mark: DirectoryId) {
        let new_mark = |partition: &PartitionImage| {
            let is_electable =
                partition.isr.contains(&broker) || partition.special().eligible.contains(&broker);
            match partition.directory_of(broker) {
                _ if !is_electable || partition.replicas.len() == 1 => None,
                UNASSIGNED_DIRECTORY => Some(mark),
                LOST_DIRECTORY => None,
                // The return of the first directory no longer proves that the replica has no log.
                earlier => (is_lost(earlier) && earlier != mark).then_some(LOST_DIRECTORY),
            }
        };
        let mut lost: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<i32>>> = BTreeMap::new();
        for (id, topic) in &self.image().topics {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                if let Some(mark) = new_mark(partition) {
                    let topics = lost.entry(mark).or_default();
                    topics.entry(*id).or_default().push(index);
                }
            }
        }
        for (directory, topics) in lost {
            self.write(MetadataRecord::AssignDirectory {
                broker,
                directory,
                partitions: topics.into_iter().collect(),
            });
        }
    }
}

/// Returns the id that marks a broker's unassigned replicas as lost, if a directory of `before` is
/// not in `after`. It names that directory, unless there are several.
pub(super) fn mark_for(before: &[DirectoryId], after: &[DirectoryId]) -> Option<DirectoryId> {
    let lost = before.iter().filter(|id| !after.contains(id));
    lost.copied().map(lost_with).reduce(|_, _| LOST_DIRECTORY)
}
