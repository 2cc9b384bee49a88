//! Reads what an object store holds: its newest backups and manifests.

use std::collections::BTreeMap;

use super::RestoreError;
use crate::backup::{self, ClusterBackup, GroupBackup, TopicBackup};
use milena_tier::{BackupKind, Manifest, Tier, TierError};
use milena_wire::model::{Offset, TopicId};

/// Everything that a restore recreates.
pub(crate) struct Contents {
    /// The newest backup, without its topics.
    pub(crate) backup: ClusterBackup,
    pub(crate) topics: Vec<TopicContents>,
    pub(crate) groups: Vec<GroupBackup>,
    /// The topics that have objects but are not in the backup.
    pub(crate) unknown_topics: Vec<TopicId>,
    /// The backups that were skipped in favour of older ones.
    pub(crate) damaged_backups: Vec<TierError>,
}

/// A topic and the newest manifest of each partition that has one.
pub(crate) struct TopicContents {
    pub(crate) topic: TopicBackup,
    pub(crate) manifests: BTreeMap<i32, Manifest>,
}

impl Contents {
    /// Reads the store without changing it.
    pub(crate) async fn read(tier: &Tier) -> Result<Contents, RestoreError> {
        let mut damaged_backups = Vec::new();
        let mut backup: ClusterBackup =
            backup::read(tier, BackupKind::Cluster, &mut damaged_backups)
                .await?
                .ok_or_else(|| RestoreError::NoBackup(tier.location()))?;
        let mut groups = Vec::new();
        for shard in 0..backup.group_shards {
            let found: Option<Vec<GroupBackup>> =
                backup::read(tier, BackupKind::Groups(shard), &mut damaged_backups).await?;
            groups.extend(found.unwrap_or_default());
        }
        let mut unknown_topics = tier.topic_ids().await?;
        let mut topics = Vec::new();
        for topic in std::mem::take(&mut backup.topics) {
            let mut manifests = BTreeMap::new();
            if topic.is_tiered {
                unknown_topics.retain(|id| *id != topic.id);
                manifests = read_manifests(tier, &topic).await?;
            }
            topics.push(TopicContents { topic, manifests });
        }
        Ok(Contents {
            backup,
            topics,
            groups,
            unknown_topics,
            damaged_backups,
        })
    }
}

async fn read_manifests(
    tier: &Tier,
    topic: &TopicBackup,
) -> Result<BTreeMap<i32, Manifest>, RestoreError> {
    let mut manifests = BTreeMap::new();
    for index in tier.partitions(topic.id).await? {
        let partition = tier.partition(topic.id, index);
        let manifest = partition.load_newest_manifest().await;
        let manifest = manifest.map_err(|source| RestoreError::Manifest {
            partition: format!("{}-{index}", topic.name),
            source,
        })?;
        // The first upload to an empty partition would delete these segments as abandoned.
        if manifest.is_none() && partition.had_manifest().await? {
            return Err(RestoreError::NoManifest {
                partition: format!("{}-{index}", topic.name),
                prefix: format!("topics/{}/{index}/", topic.id),
            });
        }
        manifests.extend(manifest.map(|manifest| (index, manifest)));
    }
    Ok(manifests)
}

impl TopicContents {
    /// Returns the number of partitions, including those that were added after the backup.
    pub(crate) fn partition_count(&self) -> i32 {
        let backed_up = i32::try_from(self.topic.partitions.len()).unwrap_or(i32::MAX);
        let last = self.manifests.keys().next_back();
        backed_up.max(last.map_or(0, |index| index.saturating_add(1)))
    }

    /// Returns the leader epoch of a partition at the time of the backup or its last upload.
    pub(super) fn leader_epoch(&self, index: i32) -> i32 {
        let reference = self.manifests.get(&index).and_then(Manifest::reference);
        let uploaded = reference.map_or(0, |reference| reference.id.leader_epoch.0);
        uploaded.max(self.topic.partition(index).leader_epoch)
    }

    /// Returns the offsets of a restored partition: its log start and log end offset.
    pub(crate) fn offsets(&self, index: i32) -> std::ops::Range<Offset> {
        let committed = Offset(self.topic.partition(index).log_start_offset);
        match self.manifests.get(&index) {
            Some(manifest) => {
                let start = committed.max(manifest.log_start_offset());
                start..start.max(manifest.end_offset())
            }
            None => Offset::ZERO..Offset::ZERO,
        }
    }
}

impl TopicBackup {
    fn partition(&self, index: i32) -> backup::PartitionBackup {
        let partition = usize::try_from(index)
            .ok()
            .and_then(|index| self.partitions.get(index));
        partition.copied().unwrap_or_default()
    }
}
