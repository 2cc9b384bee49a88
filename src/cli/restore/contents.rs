//! Reads what an object store holds: its newest backups, manifests and snapshots.

use std::collections::BTreeMap;
use std::ops::Range;

use super::RestoreError;
use milena_actors::runtime::clock::Clock;
use milena_server::backup::{self, ClusterBackup, GroupBackup, PartitionBackup, TopicBackup};
use milena_tier::{BackupKind, Manifest, PartitionTier, Snapshot, Tier, TierError, unless_lost};
use milena_wire::model::{Offset, TopicId};

/// Everything that a restore recreates.
pub(crate) struct Contents {
    /// The newest backup, without its topics.
    pub(crate) backup: ClusterBackup,
    pub(crate) topics: Vec<TopicContents>,
    pub(crate) groups: Vec<GroupBackup>,
    /// The topics that have objects but are not in the backup.
    pub(crate) unknown_topics: Vec<TopicId>,
    /// The backups and snapshots that were skipped in favour of older ones.
    pub(crate) damaged_backups: Vec<TierError>,
}

/// A topic and the newest manifest or snapshot of each partition that has one.
pub(crate) struct TopicContents {
    pub(crate) topic: TopicBackup,
    pub(crate) manifests: BTreeMap<i32, Manifest>,
    pub(crate) snapshots: BTreeMap<i32, Snapshot>,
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
        let with_snapshots = tier.snapshot_topic_ids().await?;
        let is_unknown = |id: &&TopicId| backup.topics.iter().all(|topic| topic.id != **id);
        unknown_topics.extend(with_snapshots.iter().filter(is_unknown));
        let mut topics = Vec::new();
        for topic in std::mem::take(&mut backup.topics) {
            let mut manifests = BTreeMap::new();
            if topic.is_tiered {
                unknown_topics.retain(|id| *id != topic.id);
                manifests = read_manifests(tier, &topic).await?;
            }
            let mut snapshots = BTreeMap::new();
            for index in topic.compacted_partitions(tier).await? {
                let stored = tier.partition(topic.id, index).snapshots().await?;
                damaged_backups.extend(stored.damaged);
                snapshots.extend(stored.newest.map(|newest| (index, newest)));
            }
            topics.push(TopicContents {
                topic,
                manifests,
                snapshots,
            });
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
    for index in topic.stored_partitions(tier).await? {
        let partition = tier.partition(topic.id, index);
        let manifest = read_manifest(&partition, topic.partition(index)).await;
        let manifest = manifest.map_err(|source| RestoreError::Manifest {
            partition: format!("{}-{index}", topic.name),
            source,
        })?;
        manifests.extend(manifest.map(|manifest| (index, manifest)));
    }
    Ok(manifests)
}

/// Returns the newest manifest if it is intact and has the offsets in the backup, or else rebuilds one.
/// The partition's first leader repeats that rebuild, and stores its result.
async fn read_manifest(
    partition: &PartitionTier,
    backup: PartitionBackup,
) -> Result<Option<Manifest>, TierError> {
    let known = backup.offsets();
    match partition.newest_manifest_id().await? {
        Some(id) => {
            let newest = unless_lost(partition.check_manifest(id, None).await)?;
            let is_complete =
                |it: &Manifest| known.is_empty() || it.end_offset() >= backup.required_end(it);
            if newest.as_ref().is_some_and(is_complete) {
                return Ok(newest);
            }
        }
        None if known.is_empty() && !partition.had_manifest().await? => return Ok(None),
        None => {}
    }
    let now = Clock::system().wall();
    partition.rebuild_manifest(known, now).await.map(Some)
}

impl TopicContents {
    /// Returns the number of partitions, including those that were added after the backup.
    pub(crate) fn partition_count(&self) -> i32 {
        let backed_up = i32::try_from(self.topic.partitions.len()).unwrap_or(i32::MAX);
        let last = self.manifests.keys().chain(self.snapshots.keys()).max();
        backed_up.max(last.map_or(0, |index| index.saturating_add(1)))
    }

    /// Returns the leader epoch of a partition at the time of the backup or its last upload.
    pub(super) fn leader_epoch(&self, index: i32) -> i32 {
        let reference = self.manifests.get(&index).and_then(Manifest::reference);
        let uploaded = reference.map_or(0, |reference| reference.id.leader_epoch.0);
        let copied = self.snapshots.get(&index).map_or(0, |it| it.last_epoch.0);
        uploaded
            .max(copied)
            .max(self.topic.partition(index).leader_epoch)
    }

    /// Returns the offsets of a restored partition: its log start and log end offset.
    pub(crate) fn offsets(&self, index: i32) -> Range<Offset> {
        let committed = Offset(self.topic.partition(index).log_start_offset);
        match self.manifests.get(&index) {
            Some(manifest) => {
                let start = committed.max(manifest.log_start_offset());
                start..start.max(manifest.end_offset())
            }
            None => match self.snapshots.get(&index) {
                Some(snapshot) => snapshot.start..snapshot.end,
                None => Offset::ZERO..Offset::ZERO,
            },
        }
    }
}
