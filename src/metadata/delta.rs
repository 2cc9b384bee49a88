//! The difference between two metadata images, so that each component handles only the changes that
//! affect it.
//!
//! `quorum::metadata` computes one delta per published image. Invariant: applying the delta
//! to the state of the older image yields the state of the newer one.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::image::{Image, PartitionImage, TopicImage};
use super::records::{ConfigResource, MetadataRecord};
use milena_wire::model::{BrokerId, TopicId};

/// A new or changed partition of a topic that is in both images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDelta {
    /// The topic in the newer image.
    pub topic: Arc<TopicImage>,
    pub partition: i32,
    /// The previous state; `None` if the partition is new.
    pub before: Option<PartitionImage>,
}

impl PartitionDelta {
    /// Returns the partition's state in the newer image.
    pub fn after(&self) -> Option<&PartitionImage> {
        self.topic.partition(self.partition)
    }

    /// Whether an unclean election may have replaced the whole ISR. Such an election follows an
    /// epoch without a leader, whereas a reassignment replaces the ISR within one epoch change.
    pub fn may_be_unclean(&self) -> bool {
        self.before
            .as_ref()
            .zip(self.after())
            .is_some_and(|(before, after)| {
                let has_skipped_epoch =
                    after.leader_epoch.0.saturating_sub(before.leader_epoch.0) > 1;
                (before.leader == BrokerId::NONE || has_skipped_epoch)
                    && !before.isr.iter().any(|id| after.isr.contains(id))
            })
    }
}

/// The difference between two images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delta {
    /// Deleted topics in their last state. A topic that was recreated under the same name is in
    /// both lists, with different ids, and one that was restored is in both with the same id. Apply
    /// deletions first.
    pub topics_deleted: Vec<Arc<TopicImage>>,
    /// Topics that are new, with all their partitions.
    pub topics_created: Vec<Arc<TopicImage>>,
    /// Topics that were retained, and have been restored or purged.
    pub topics_released: Vec<TopicId>,
    /// Partitions that changed or were added, of topics in both images.
    pub partitions_changed: Vec<PartitionDelta>,
    /// Resources whose configuration changed, except for created and deleted topics.
    pub configs_changed: Vec<ConfigResource>,
    /// Brokers that were registered, unregistered or changed.
    pub brokers_changed: Vec<BrokerId>,
    /// Whether a finalized feature level changed.
    pub features_changed: bool,
    /// Whether the throttle of the rebalance changed.
    pub throttle_changed: bool,
    /// Whether a mirror or the mode of a mirror topic changed.
    pub mirrors_changed: bool,
}

impl Delta {
    pub fn is_empty(&self) -> bool {
        *self == Delta::default()
    }

    /// Compares two images in full. Used at startup and after loading a snapshot.
    pub fn between(before: &Image, after: &Image) -> Delta {
        Touched::everything(before, after).delta(before, after)
    }
}

/// The topics, configurations and brokers that a sequence of records may have changed. Only these
/// need to be compared.
#[derive(Debug, Default)]
pub struct Touched {
    topics: HashSet<TopicId>,
    configs: BTreeSet<ConfigResource>,
    brokers: BTreeSet<BrokerId>,
}

impl Touched {
    /// Adds the items that a record changes. `image` is the image before the record.
    pub fn note(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::Topic { id, .. } | MetadataRecord::RemoveTopic { id } => {
                self.topics.insert(*id);
            }
            MetadataRecord::Partition { topic_id, .. }
            | MetadataRecord::PartitionChange { topic_id, .. }
            | MetadataRecord::PartitionReassignment { topic_id, .. }
            | MetadataRecord::EligibleLeaders { topic_id, .. }
            | MetadataRecord::MirrorPartition { topic_id, .. }
            | MetadataRecord::FirstCopy { topic_id, .. }
            | MetadataRecord::FirstOwnEpoch { topic_id, .. }
            | MetadataRecord::RestoredPartition { topic_id, .. }
            | MetadataRecord::RemoteLog { topic_id, .. } => {
                self.topics.insert(*topic_id);
            }
            MetadataRecord::Config { resource, .. } => {
                self.configs.insert(resource.clone());
            }
            MetadataRecord::RegisterBroker { id, .. }
            | MetadataRecord::FenceBroker { id, .. }
            | MetadataRecord::UnregisterBroker { id }
            | MetadataRecord::BrokerDirectories { id, .. } => {
                self.brokers.insert(*id);
            }
            MetadataRecord::AssignDirectory { partitions, .. } => {
                self.topics
                    .extend(partitions.iter().map(|(topic, _)| *topic));
            }
            MetadataRecord::RaiseLeaderEpochs { .. } => {
                self.topics.extend(image.topics.keys());
            }
            // Components read these directly from the image.
            MetadataRecord::ProducerIds { .. }
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::Acl { .. }
            | MetadataRecord::RemoveAcl { .. }
            | MetadataRecord::ScramCredential { .. }
            | MetadataRecord::RemoveScramCredential { .. }
            | MetadataRecord::ClientQuota { .. }
            | MetadataRecord::DelegationToken { .. }
            | MetadataRecord::RemoveDelegationToken { .. }
            | MetadataRecord::RemoteDeletion { .. }
            | MetadataRecord::RetainTopic { .. }
            | MetadataRecord::RestoredTopic { .. }
            | MetadataRecord::BrokerMode { .. }
            | MetadataRecord::Rebalance { .. }
            | MetadataRecord::PartitionMove { .. }
            | MetadataRecord::Mirror { .. }
            | MetadataRecord::MirrorTopic { .. }
            | MetadataRecord::SkippedProducerIds { .. }
            | MetadataRecord::TransactionOutcomes { .. }
            | MetadataRecord::FencingReason { .. } => {}
        }
    }

    fn everything(before: &Image, after: &Image) -> Touched {
        Touched {
            topics: before
                .topics
                .keys()
                .chain(after.topics.keys())
                .chain(before.deleted.retained_ids())
                .copied()
                .collect(),
            configs: before
                .configs
                .keys()
                .chain(after.configs.keys())
                .cloned()
                .collect(),
            brokers: before
                .brokers
                .keys()
                .chain(after.brokers.keys())
                .copied()
                .collect(),
        }
    }

    /// Returns the delta between two images that differ only in the recorded items.
    pub fn delta(&self, before: &Image, after: &Image) -> Delta {
        let mut delta = Delta {
            features_changed: before.features != after.features,
            throttle_changed: before.operations.throttle() != after.operations.throttle(),
            mirrors_changed: before.mirrors != after.mirrors,
            ..Delta::default()
        };
        for id in &self.topics {
            match (before.topics.get(id), after.topics.get(id)) {
                (None, Some(new)) => delta.topics_created.push(Arc::clone(new)),
                (Some(old), None) => delta.topics_deleted.push(Arc::clone(old)),
                (Some(old), Some(new)) if was_restored(old, new) => {
                    delta.topics_deleted.push(Arc::clone(old));
                    delta.topics_created.push(Arc::clone(new));
                }
                (Some(old), Some(new)) => compare_partitions(old, new, &mut delta),
                (None, None) => {}
            }
            if before.deleted.get(id).is_some() && after.deleted.get(id).is_none() {
                delta.topics_released.push(*id);
            }
        }
        // Sort, so that topics are processed in the same order on every broker and in every run.
        delta.topics_created.sort_by(|a, b| a.name.cmp(&b.name));
        delta.topics_deleted.sort_by(|a, b| a.name.cmp(&b.name));
        delta.topics_released.sort_unstable();
        delta
            .partitions_changed
            .sort_by(|a, b| (&a.topic.name, a.partition).cmp(&(&b.topic.name, b.partition)));
        let set = |image: &Image, resource: &ConfigResource| image.configs.get(resource).cloned();
        delta.configs_changed = self
            .configs
            .iter()
            .filter(|resource| set(before, resource) != set(after, resource))
            .filter(|resource| exists_in_both(before, after, resource))
            .cloned()
            .collect();
        delta.brokers_changed = self
            .brokers
            .iter()
            .filter(|id| before.brokers.get(id) != after.brokers.get(id))
            .copied()
            .collect();
        delta
    }
}

/// Returns false for a topic that was created, deleted or recreated between the images.
fn exists_in_both(before: &Image, after: &Image, resource: &ConfigResource) -> bool {
    if resource.kind != super::records::ResourceKind::Topic {
        return true;
    }
    let id = |image: &Image| image.topic_ids.get(resource.name.as_str()).copied();
    id(before).is_some() && id(before) == id(after)
}

/// Whether a topic was deleted and restored between two of its states.
fn was_restored(old: &Arc<TopicImage>, new: &Arc<TopicImage>) -> bool {
    let mut partitions = old.partitions.iter().zip(&new.partitions);
    !Arc::ptr_eq(old, new)
        && (old.name != new.name
            || partitions.any(|(old, new)| old.restored_from() != new.restored_from()))
}

fn compare_partitions(old: &Arc<TopicImage>, new: &Arc<TopicImage>, delta: &mut Delta) {
    if Arc::ptr_eq(old, new) {
        return;
    }
    for (index, partition) in new.partitions.iter().enumerate() {
        let before = old.partitions.get(index);
        if before != Some(partition) {
            delta.partitions_changed.push(PartitionDelta {
                topic: Arc::clone(new),
                partition: i32::try_from(index).unwrap_or(i32::MAX),
                before: before.cloned(),
            });
        }
    }
}
