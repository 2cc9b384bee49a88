//! Stores snapshots: copies of compacted partitions, which only a restore reads.
//!
//! A snapshot is an index that names parts with record batches. A successor shares the parts that
//! it has not changed. The generation in each key is the time of its write, which gives an object
//! its age without a request.
//!
//! Invariants: an index is written after its parts. The newest complete snapshot is never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId};

use crate::codec::{self, Kind, stored_fields};
use crate::keys::{self, SNAPSHOTS};
use crate::store::Listing;
use crate::tier::retry_damaged;
use crate::{PartitionTier, Tier, TierError};

/// The committed records of a partition in a range of offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// When the log was last read to its end, or when its first read began.
    pub time: Timestamp,
    /// When the first read began.
    pub created: Timestamp,
    /// The log start offset.
    pub start: Offset,
    /// The offset after the last one that was read.
    pub end: Offset,
    /// The leader epoch of the offset before `end`.
    pub last_epoch: LeaderEpoch,
    /// The checksum of the log's last batch below `end`. It identifies the history of the log,
    /// because a restored disk uses offsets and leader epochs again.
    pub last_checksum: u32,
    /// The parts, in the order of their offsets.
    pub parts: Vec<SnapshotPart>,
}

/// An object with record batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotPart {
    generation: u64,
    nonce: u64,
    checksum: u32,
    /// The size of the object.
    pub bytes: u64,
    /// An offset above those of its batches.
    pub end: Offset,
}

stored_fields!(Snapshot {
    time,
    created,
    start,
    end,
    last_epoch,
    last_checksum,
    parts
});
stored_fields!(SnapshotPart {
    generation,
    nonce,
    checksum,
    bytes,
    end
});

impl Snapshot {
    /// Returns a snapshot that has not read any offset yet.
    pub fn empty(start: Offset, now: Timestamp) -> Snapshot {
        Snapshot {
            time: now,
            created: now,
            start,
            end: start,
            last_epoch: LeaderEpoch::NONE,
            last_checksum: 0,
            parts: Vec::new(),
        }
    }

    /// Returns the size of all parts.
    pub fn size_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

/// A listing of one partition's snapshots.
#[derive(Debug, Default)]
pub struct StoredSnapshots {
    /// The newest snapshot whose index is intact and whose parts all exist.
    pub newest: Option<Snapshot>,
    /// Why newer ones are unusable.
    pub damaged: Vec<TierError>,
    newest_generation: u64,
    /// The generations and keys of the indexes, oldest first.
    indexes: Vec<(u64, String)>,
    /// The size of each part, by key.
    parts: BTreeMap<String, u64>,
}

fn generation_at(time: Timestamp) -> u64 {
    u64::try_from(time.0).unwrap_or(0)
}

impl Tier {
    /// Returns the ids of the topics that have snapshots.
    pub async fn snapshot_topic_ids(&self) -> Result<Vec<TopicId>, TierError> {
        let names = self.children(SNAPSHOTS).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns the partitions of a topic that have objects of snapshots.
    pub async fn snapshot_partitions(&self, topic_id: TopicId) -> Result<BTreeSet<i32>, TierError> {
        let names = self.children(&keys::snapshot_prefix(topic_id)).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Deletes the snapshots of all partitions of a topic.
    pub async fn delete_snapshots(&self, topic_id: TopicId) -> Result<(), TierError> {
        self.delete_prefix(&keys::snapshot_prefix(topic_id)).await
    }
}

impl PartitionTier {
    /// Lists the snapshots, and reads the newest complete one.
    pub async fn snapshots(&self) -> Result<StoredSnapshots, TierError> {
        let mut stored = StoredSnapshots::default();
        let indexes = self.keys.snapshot_indexes();
        let prefix = self.keys.snapshots();
        for object in Listing::new(self.tier.store(), &prefix).all().await? {
            if let Some(generation) = keys::parse_generation(&indexes, &object.key) {
                stored.indexes.push((generation, object.key));
            } else {
                stored.parts.insert(object.key, object.size);
            }
        }
        stored.indexes.sort_unstable();
        for (generation, key) in stored.indexes.iter().rev() {
            match self.read_complete(key, &stored.parts).await {
                Ok(snapshot) => {
                    stored.newest = Some(snapshot);
                    stored.newest_generation = *generation;
                    break;
                }
                Err(error) if error.is_lost() => stored.damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(stored)
    }

    async fn read_complete(
        &self,
        key: &str,
        sizes: &BTreeMap<String, u64>,
    ) -> Result<Snapshot, TierError> {
        let (snapshot, _) = self
            .tier
            .read::<Snapshot>(key, Kind::Snapshot, None)
            .await?;
        for part in &snapshot.parts {
            let key = self.part_key(part);
            match sizes.get(&key) {
                Some(size) if *size == part.bytes => {}
                Some(_) => return Err(self.damaged_part(&key)),
                None => {
                    let key = self.tier.store().location_of(&key);
                    return Err(TierError::NotFound { key });
                }
            }
        }
        Ok(snapshot)
    }

    /// Writes record batches whose offsets are below `end`.
    pub async fn write_snapshot_part(
        &self,
        batches: Bytes,
        end: Offset,
        now: Timestamp,
    ) -> Result<SnapshotPart, TierError> {
        self.tier.check_owner().await?;
        let part = SnapshotPart {
            generation: generation_at(now),
            nonce: self.tier.nonce(),
            checksum: self.checksum(batches.clone()).await?,
            bytes: batches.len() as u64,
            end,
        };
        let key = self.part_key(&part);
        let put = self.tier.store().put(&key, batches);
        self.tier.part_window().run(put).await.map(|()| part)
    }

    /// Reads and verifies the batches of a part.
    pub async fn read_snapshot_part(&self, part: &SnapshotPart) -> Result<Bytes, TierError> {
        let key = self.part_key(part);
        retry_damaged(|| async {
            let batches = self.tier.store().get(&key, None).await?;
            if self.checksum(batches.clone()).await? == part.checksum {
                Ok(batches)
            } else {
                Err(self.damaged_part(&key))
            }
        })
        .await
    }

    /// Makes a snapshot the successor of those in `stored`.
    pub async fn write_snapshot(
        &self,
        snapshot: &Snapshot,
        stored: &StoredSnapshots,
        now: Timestamp,
    ) -> Result<(), TierError> {
        self.tier.check_owner().await?;
        // The previous writer's clock may be ahead.
        let previous = stored
            .indexes
            .last()
            .map_or(0, |(generation, _)| *generation);
        let generation = generation_at(now).max(previous.saturating_add(1));
        let key =
            keys::generation_key(&self.keys.snapshot_indexes(), generation, self.tier.nonce());
        self.tier.write(&key, Kind::Snapshot, snapshot).await?;
        Ok(())
    }

    /// Deletes the snapshots that have had a successor for `delay`, and the parts of that age which
    /// neither a remaining snapshot nor `unfinished` names.
    pub async fn collect_snapshots(
        &self,
        unfinished: &[SnapshotPart],
        delay: Duration,
        now: Timestamp,
    ) -> Result<(), TierError> {
        let stored = self.snapshots().await?;
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let is_old = |generation: u64| generation.saturating_add(delay_ms) <= generation_at(now);
        let first_kept = stored
            .indexes
            .iter()
            .rposition(|(it, _)| is_old(*it) && *it <= stored.newest_generation);
        let (obsolete, kept) = stored.indexes.split_at(first_kept.unwrap_or(0));
        let mut named: BTreeSet<String> = unfinished.iter().map(|it| self.part_key(it)).collect();
        named.extend(
            stored
                .newest
                .iter()
                .flat_map(|it| &it.parts)
                .map(|it| self.part_key(it)),
        );
        for (_, key) in kept {
            // An index that is damaged only in transit must not lose its parts.
            let (snapshot, _) = match self.tier.read::<Snapshot>(key, Kind::Snapshot, None).await {
                Err(error) if error.is_lost() => return Ok(()),
                read => read?,
            };
            named.extend(snapshot.parts.iter().map(|part| self.part_key(part)));
        }
        let indexes = obsolete.iter().map(|(_, key)| key.clone());
        self.tier.delete(indexes.collect()).await?;
        let prefix = self.keys.snapshot_parts();
        let parts = stored.parts.into_keys().filter(|key| {
            !named.contains(key) && keys::parse_generation(&prefix, key).is_some_and(is_old)
        });
        self.tier.delete(parts.collect()).await
    }

    async fn checksum(&self, bytes: Bytes) -> Result<u32, TierError> {
        let job = move || codec::checksum(&bytes);
        self.tier.blocking().run(job).await
    }

    fn part_key(&self, part: &SnapshotPart) -> String {
        keys::generation_key(&self.keys.snapshot_parts(), part.generation, part.nonce)
    }

    fn damaged_part(&self, key: &str) -> TierError {
        TierError::Corrupt {
            key: self.tier.store().location_of(key),
            detail: "it is truncated or does not match its checksum".to_owned(),
        }
    }
}
