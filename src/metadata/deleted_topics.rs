//! The deleted topics that can still be restored, and the history of those that were.
//!
//! A retained topic is invisible to everything that reads the live topics of an [`Image`], and its
//! name is free. It returns with the same id. Invariant: no id is both live and retained.

use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::image::{ConfigValues, Image, PartitionImage, TopicImage};
use crate::records::{ConfigResource, MetadataRecord, ResourceKind};
use milena_security::Acl;
use milena_wire::model::{BrokerId, LeaderEpoch, Timestamp, TopicId};

/// The key of brokers and topics that sets how long a deleted topic is retained.
pub const RETENTION_MS: &str = "milena.deleted.retention.ms";
/// The key that limits the partitions of all retained topics.
pub const PARTITIONS_MAX: &str = "milena.deleted.partitions.max";
/// Settings and ACLs count as one partition for each this many bytes.
const BYTES_PER_PARTITION: usize = 1024;
/// The memory of a configuration value or an ACL, without its text.
const ENTRY_BYTES: usize = 128;

/// The terms on which a deleted topic is retained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub deleted_at: Timestamp,
    pub expires_at: Timestamp,
    /// The ACLs that decided who could read the topic.
    pub read_acls: Vec<Acl>,
    /// Whether the topic has had another name.
    pub is_renamed: bool,
}

/// A deleted topic in its last state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedTopic {
    pub topic: Arc<TopicImage>,
    pub config: Arc<ConfigValues>,
    pub retention: Retention,
}

impl RetainedTopic {
    /// Returns its share of [`PARTITIONS_MAX`].
    pub(crate) fn weight(&self) -> usize {
        let values = self.config.iter();
        let values = values.map(|(key, value)| ENTRY_BYTES + key.len() + value.len());
        let acls = self.retention.read_acls.iter();
        let acls = acls.map(|acl| ENTRY_BYTES + acl.principal.len() + acl.pattern.name().len());
        self.topic.partitions.len() + values.chain(acls).sum::<usize>() / BYTES_PER_PARTITION
    }

    /// Returns the records that create the topic, and delete it again.
    fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let id = self.topic.id;
        let values = self
            .config
            .iter()
            .map(|(key, value)| MetadataRecord::Config {
                resource: ConfigResource::topic(&self.topic.name),
                key: key.clone(),
                value: Some(value.clone()),
            });
        let retention = Box::new(self.retention.clone());
        self.topic.to_records().chain(values).chain([
            MetadataRecord::RetainTopic { id, retention },
            MetadataRecord::RemoveTopic { id },
        ])
    }
}

/// The latest restoration of a live topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoration {
    /// The name under which it was deleted.
    pub former_name: String,
    pub deleted_at: Timestamp,
    /// Whether the topic has had another name, at this deletion or an earlier one.
    pub is_renamed: bool,
}

/// The state of a partition whose topic has been restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPartition {
    /// The last leader epoch before the deletion. It identifies the copies that were made then.
    pub copy_epoch: LeaderEpoch,
    /// `Some` until the first election: the brokers that had all committed records.
    pub in_sync: Option<Vec<BrokerId>>,
}

impl PartitionImage {
    /// Returns the brokers that may become the first leader after a restoration, if they have an
    /// intact copy. Returns `None` unless the partition waits for that election.
    pub fn restoring_replicas(&self) -> Option<&[BrokerId]> {
        self.restored.as_ref()?.in_sync.as_deref()
    }

    /// Returns the state with which this partition of a deleted topic is restored. If it has had no
    /// leader since an earlier restoration, the copies of that one still count.
    pub fn after_restoration(&self) -> RestoredPartition {
        if let Some(restored) = self.restored.as_deref()
            && restored.in_sync.is_some()
        {
            return restored.clone();
        }
        let unverified = self.unverified_isr_member();
        let in_sync = self.electable().filter(|id| Some(*id) != unverified);
        RestoredPartition {
            copy_epoch: self.leader_epoch,
            in_sync: Some(in_sync.collect()),
        }
    }

    /// Returns [`RestoredPartition::copy_epoch`], if the partition has been restored.
    pub fn restored_from(&self) -> Option<LeaderEpoch> {
        self.restored.as_ref().map(|restored| restored.copy_epoch)
    }
}

/// The retained and the restored topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeletedTopicsImage {
    retained: RedBlackTreeMapSync<TopicId, Arc<RetainedTopic>>,
    /// The keys of `retained`, ordered by the time of their deletion.
    by_age: RedBlackTreeSetSync<(Timestamp, TopicId)>,
    /// The sum of their weights.
    weight: usize,
    restored: RedBlackTreeMapSync<TopicId, Arc<Restoration>>,
    /// The restored topics that have had another name.
    renamed: RedBlackTreeSetSync<TopicId>,
}

impl DeletedTopicsImage {
    /// Whether no topic is retained or has been restored.
    pub fn is_empty(&self) -> bool {
        self.retained.is_empty() && self.restored.is_empty()
    }

    pub fn get(&self, id: &TopicId) -> Option<&Arc<RetainedTopic>> {
        self.retained.get(id)
    }

    /// Returns the retained topics, starting with the one that was deleted first.
    pub fn oldest_first(&self) -> impl DoubleEndedIterator<Item = &Arc<RetainedTopic>> {
        self.by_age.iter().filter_map(|(_, id)| self.get(id))
    }

    pub fn restoration(&self, id: &TopicId) -> Option<&Restoration> {
        self.restored.get(id).map(Arc::as_ref)
    }

    /// Returns the live topics that have had another name.
    pub fn renamed(&self) -> &RedBlackTreeSetSync<TopicId> {
        &self.renamed
    }

    /// Returns the retained or restored topic that was last deleted under a name.
    pub fn last_deleted_as(&self, name: &str) -> Option<TopicId> {
        let retained = self.retained.iter();
        let retained =
            retained.map(|(id, kept)| (&*kept.topic.name, kept.retention.deleted_at, id));
        let restored = self.restored.iter();
        let restored = restored.map(|(id, back)| (&*back.former_name, back.deleted_at, id));
        let named = retained.chain(restored).filter(|topic| topic.0 == name);
        named.max().map(|(.., id)| *id)
    }

    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    pub(crate) fn retained_ids(&self) -> impl Iterator<Item = &TopicId> {
        self.retained.keys()
    }

    /// Forgets a retained topic, because it was restored or purged.
    pub(crate) fn remove(&mut self, id: &TopicId) {
        if let Some(removed) = self.retained.get(id).cloned() {
            self.retained.remove_mut(id);
            self.by_age.remove_mut(&(removed.retention.deleted_at, *id));
            self.weight -= removed.weight();
        }
    }

    pub(crate) fn set_restoration(&mut self, id: TopicId, restoration: Option<&Restoration>) {
        match restoration {
            Some(restoration) => self.restored.insert_mut(id, Arc::new(restoration.clone())),
            None => drop(self.restored.remove_mut(&id)),
        }
        if restoration.is_some_and(|restoration| restoration.is_renamed) {
            self.renamed.insert_mut(id);
        } else {
            self.renamed.remove_mut(&id);
        }
    }

    /// Returns records that rebuild this image. They must precede those of the live topics, whose
    /// names they use.
    pub(crate) fn to_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let restored = self.restored.iter();
        let restored = restored.map(|(id, restoration)| MetadataRecord::RestoredTopic {
            id: *id,
            restoration: Restoration::clone(restoration),
        });
        let retained = self.retained.values().flat_map(|kept| kept.to_records());
        retained.chain(restored)
    }
}

impl Image {
    /// Whether a topic is live or retained.
    pub fn keeps_topic(&self, id: &TopicId) -> bool {
        self.topics.contains_key(id) || self.deleted.get(id).is_some()
    }

    /// Returns the epoch with which a broker labels the copy of a log whose topic was deleted, or
    /// `None` if no copy is needed. The topic may have been restored since.
    pub fn copy_epoch(&self, (id, index): (TopicId, i32), broker: BrokerId) -> Option<LeaderEpoch> {
        if let Some(retained) = self.deleted.get(&id) {
            return Some(
                retained
                    .topic
                    .partition(index)?
                    .after_restoration()
                    .copy_epoch,
            );
        }
        let partition = self.topic_by_id(&id)?.partition(index)?;
        (partition.restored_from()).filter(|_| partition.replicas.contains(&broker))
    }

    pub(crate) fn replay_retention(&mut self, id: &TopicId, retention: &Retention) {
        let Some(topic) = self.topic_by_id(id) else {
            return;
        };
        let config = self.config(ResourceKind::Topic, &topic.name);
        let retained = RetainedTopic {
            topic: Arc::clone(topic),
            config: config.cloned().unwrap_or_default(),
            retention: retention.clone(),
        };
        let deleted = &mut self.deleted;
        deleted.remove(id);
        deleted.weight += retained.weight();
        deleted.by_age.insert_mut((retention.deleted_at, *id));
        deleted.retained.insert_mut(*id, Arc::new(retained));
    }
}

/// Whether a key of a topic or a broker concerns deleted topics.
pub(crate) fn is_retention_key(key: &str) -> bool {
    key == RETENTION_MS || key == PARTITIONS_MAX
}

/// Whether the cluster has records or keys of this module.
pub(crate) fn are_in_use(image: &Image) -> bool {
    let mut keys = image.configs.values().flat_map(|values| values.keys());
    !image.deleted.is_empty() || keys.any(|key| is_retention_key(key))
}
