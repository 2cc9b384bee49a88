//! The backup of a cluster's metadata in its object store, from which `restore` rebuilds it.
//!
//! One broker writes the topics, configurations, ACLs and quotas, and each group coordinator writes
//! the offsets of its shards. Both are JSON; a new field needs a default, so that older backups
//! stay readable. The leader of a compacted partition writes its snapshot.
//!
//! Invariant: a backup contains no password, SCRAM credential or delegation token.

mod committed;
pub(crate) mod snapshot_writer;
pub(crate) mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use milena_actors::groups::export::ShardOffsets;
use milena_metadata::access_rules::group_of_key;
use milena_metadata::controller::pending_factors;
use milena_metadata::mirrors::{Mirror, MirrorTopic};
use milena_metadata::{ConfigTables, Image, ResourceKind, TopicImage, TopicSettings};
use milena_security::{Acl, QuotaEntity, QuotaValue};
use milena_settings::config_key::ConfigType;
use milena_tier::{BackupKind, Manifest, Tier, TierError};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, Offset, Timestamp, TopicId, TopicPartition};

type Configs = BTreeMap<String, String>;
type Quotas<V> = Vec<(QuotaEntity, BTreeMap<String, V>)>;

/// The metadata of a cluster at one point in time.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClusterBackup {
    pub cluster_id: String,
    pub time_ms: i64,
    pub next_producer_id: i64,
    /// The number of partitions of `__consumer_offsets`.
    pub group_shards: i32,
    /// All topics except the internal ones.
    pub topics: Vec<TopicBackup>,
    /// The dynamic cluster-wide broker configuration.
    pub broker_defaults: Configs,
    pub group_configs: BTreeMap<String, Configs>,
    /// The subscriptions to client metrics.
    #[serde(default)]
    pub client_metrics: BTreeMap<String, Configs>,
    pub acls: Vec<Acl>,
    #[serde(deserialize_with = "read_quotas")]
    pub quotas: Quotas<QuotaValue>,
    /// The number of SCRAM credentials, which are not part of the backup.
    pub scram_credentials: usize,
    /// The number of delegation tokens, which are not part of the backup.
    #[serde(default)]
    pub delegation_tokens: usize,
    /// The dynamic broker settings that are not part of the backup: passwords, and those of single
    /// brokers.
    #[serde(default)]
    pub omitted_settings: Vec<String>,
    /// The replication factor of each topic, including the internal ones.
    #[serde(default)]
    pub replication_factors: BTreeMap<String, usize>,
    /// The mirrors, without their credentials.
    #[serde(default)]
    pub mirrors: BTreeMap<String, Mirror>,
    /// The producer ids that were left to the sources of mirrors.
    #[serde(default)]
    pub skipped_producer_ids: Range<i64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TopicBackup {
    pub name: String,
    pub id: TopicId,
    pub is_tiered: bool,
    #[serde(default)]
    pub is_compacted: bool,
    pub configs: Configs,
    pub partitions: Vec<PartitionBackup>,
    /// The origin of a mirror topic that is not promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirrorTopic>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct PartitionBackup {
    pub leader_epoch: i32,
    /// The committed log start offset of the remote tier, which can be ahead of its manifest.
    pub log_start_offset: i64,
    /// The committed end of the remote tier.
    #[serde(default)]
    pub end_offset: i64,
    /// The sequence of the committed manifest.
    #[serde(default)]
    pub sequence: u64,
    /// In a promoted mirror partition, the lowest leader epoch of the batches that were not copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_own_epoch: Option<i32>,
}

/// The committed offsets of one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupBackup {
    pub group: String,
    pub offsets: Vec<OffsetBackup>,
    /// The start offsets of a share group. A release without share groups ignores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub start_offsets: Vec<OffsetBackup>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OffsetBackup {
    pub topic: String,
    /// Distinguishes the topic from a later one with the same name.
    #[serde(default)]
    pub topic_id: Option<TopicId>,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

/// Why a backup cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error("the backup has an unsupported format: {0}")]
    Format(#[from] serde_json::Error),
    #[error(
        "the store holds the topic {0} and a backup from before this cluster's directories were \
         created, so no new backup is written; run `milena storage restore` with empty \
         directories, or set another rsm.config.key.prefix"
    )]
    EarlierCluster(String),
}

impl ClusterBackup {
    pub fn of(
        image: &Image,
        tables: &ConfigTables,
        (cluster_id, broker): (String, BrokerId),
        now: Timestamp,
    ) -> ClusterBackup {
        let topics = image
            .topic_ids
            .values()
            .filter_map(|id| image.topic_by_id(id))
            .filter(|topic| !topic.is_internal())
            .map(|topic| {
                let settings = TopicSettings::resolve(image, tables, broker, &topic.name);
                TopicBackup::of(image, topic, settings.is_compacted())
            });
        let mut broker_defaults = configs(image, ResourceKind::Broker, "");
        broker_defaults.retain(|name, _| {
            let key = tables.broker.get(name);
            key.is_some_and(|key| key.config_type != ConfigType::Password)
                || group_of_key(name).is_some()
        });
        let of_kind = |kind| {
            let resources = image
                .configs
                .iter()
                .filter(|(resource, _)| resource.kind == kind);
            resources
                .map(|(resource, values)| (resource.name.clone(), Configs::clone(values)))
                .collect_tree()
        };
        let quotas = image.security.quotas.iter();
        let quotas = quotas.map(|(entity, values)| (entity.clone(), BTreeMap::clone(values)));
        let offsets_topic = image.topic(CONSUMER_OFFSETS);
        let group_shards = offsets_topic.map_or(0, |topic| topic.partitions.len());
        ClusterBackup {
            cluster_id,
            time_ms: now.0,
            next_producer_id: image.next_producer_id,
            group_shards: i32::try_from(group_shards).unwrap_or(i32::MAX),
            topics: topics.collect(),
            omitted_settings: omitted_settings(image, &broker_defaults),
            broker_defaults,
            group_configs: of_kind(ResourceKind::Group),
            client_metrics: of_kind(ResourceKind::ClientMetrics),
            acls: image.security.acls.iter().cloned().collect(),
            quotas: quotas.collect(),
            scram_credentials: image.security.scram.size(),
            delegation_tokens: image.security.tokens.size(),
            replication_factors: replication_factors(image),
            mirrors: public_mirrors(image),
            skipped_producer_ids: image.mirrors.skipped_producer_ids.clone(),
        }
    }
}

impl TopicBackup {
    /// Returns the state of a partition, or the default if it was added after the backup.
    pub fn partition(&self, index: i32) -> PartitionBackup {
        let partition = usize::try_from(index)
            .ok()
            .and_then(|index| self.partitions.get(index));
        partition.copied().unwrap_or_default()
    }

    /// Returns the partitions that have objects or should have some.
    pub async fn stored_partitions(&self, tier: &Tier) -> Result<BTreeSet<i32>, TierError> {
        let expected = (0..)
            .zip(&self.partitions)
            .filter(|(_, it)| !it.offsets().is_empty());
        let found = tier.partitions(self.id).await?;
        Ok(expected.map(|(index, _)| index).chain(found).collect_tree())
    }

    /// Returns the partitions that have snapshots or should have one.
    pub async fn compacted_partitions(&self, tier: &Tier) -> Result<BTreeSet<i32>, TierError> {
        if !self.is_compacted {
            return Ok(BTreeSet::new());
        }
        let mut partitions = tier.snapshot_partitions(self.id).await?;
        partitions.extend((0..).zip(&self.partitions).map(|(index, _)| index));
        Ok(partitions)
    }

    fn of(image: &Image, topic: &TopicImage, is_compacted: bool) -> TopicBackup {
        let partitions = topic.partitions.iter().map(|partition| PartitionBackup {
            leader_epoch: partition.leader_epoch.0,
            log_start_offset: partition.remote().map_or(0, |remote| remote.log_start.0),
            end_offset: partition.remote().map_or(0, |remote| remote.end.0),
            sequence: partition
                .remote()
                .and_then(|it| it.manifest)
                .map_or(0, |it| it.sequence),
            first_own_epoch: partition.first_own_epoch.map(|epoch| epoch.0),
        });
        let origin = image.mirrors.topics.get(&topic.id);
        TopicBackup {
            name: topic.name.to_string(),
            id: topic.id,
            is_tiered: milena_metadata::is_tiered(image, &topic.name),
            is_compacted,
            configs: configs(image, ResourceKind::Topic, &topic.name),
            partitions: partitions.collect(),
            mirror: origin.filter(|_| image.is_mirrored(&topic.id)).cloned(),
        }
    }
}

fn public_mirrors(image: &Image) -> BTreeMap<String, Mirror> {
    let public = |mirror: &Mirror| Mirror {
        properties: mirror.properties.public(),
        ..mirror.clone()
    };
    let mirrors = image.mirrors.by_name.iter();
    mirrors
        .map(|(name, it)| (name.clone(), public(it)))
        .collect_tree()
}

impl PartitionBackup {
    /// Returns the offset that a later manifest must reach.
    pub fn required_end(self, manifest: &Manifest) -> Offset {
        let is_discarded = manifest.is_discarded_since(self.sequence);
        Offset(if is_discarded { 0 } else { self.end_offset })
    }

    /// Returns the offsets that were in the tier.
    pub fn offsets(self) -> Range<Offset> {
        Offset(self.log_start_offset)..Offset(self.end_offset)
    }
}

impl GroupBackup {
    fn of_shard(shard: &ShardOffsets, image: &Image) -> Vec<GroupBackup> {
        let backup = |partition: &TopicPartition, offset: &Offset, metadata: &str| OffsetBackup {
            topic: partition.topic.to_string(),
            topic_id: image.topic(&partition.topic).map(|topic| topic.id),
            partition: partition.partition,
            offset: offset.0,
            metadata: metadata.to_owned(),
        };
        shard
            .groups
            .iter()
            .filter(|group| !group.offsets.is_empty() || !group.start_offsets.is_empty())
            .map(|group| GroupBackup {
                group: group.group.to_string(),
                offsets: group
                    .offsets
                    .iter()
                    .map(|(partition, offset, metadata)| backup(partition, offset, metadata))
                    .collect(),
                start_offsets: group
                    .start_offsets
                    .iter()
                    .map(|(partition, offset)| backup(partition, offset, ""))
                    .collect(),
            })
            .collect()
    }
}

/// JSON has no infinity, so an infinite quota is written as `null`. No other quota is, because
/// quotas are greater than zero.
fn read_quotas<'de, D: Deserializer<'de>>(json: D) -> Result<Quotas<QuotaValue>, D::Error> {
    let quota = |(key, value): (_, Option<f64>)| (key, QuotaValue(value.unwrap_or(f64::INFINITY)));
    let quotas = Quotas::deserialize(json)?.into_iter();
    Ok(quotas
        .map(|(entity, values)| (entity, values.into_iter().map(quota).collect_tree()))
        .collect())
}

/// Returns the replication factor of each topic, or the one that an earlier restore left pending.
fn replication_factors(image: &Image) -> BTreeMap<String, usize> {
    let pending: BTreeMap<&str, u16> = pending_factors(image).collect_tree();
    let factor = |topic: &TopicImage| {
        let pending = pending.get(&*topic.name).map_or(0, |it| usize::from(*it));
        (
            topic.name.to_string(),
            topic.replication_factor().max(pending),
        )
    };
    image
        .topics
        .values()
        .map(|topic| factor(topic))
        .collect_tree()
}

/// Returns the names of the dynamic broker settings that are not among `defaults`.
fn omitted_settings(image: &Image, defaults: &Configs) -> Vec<String> {
    let mut omitted = Vec::new();
    for (resource, values) in &image.configs {
        let broker = &resource.name;
        if resource.kind != ResourceKind::Broker {
            continue;
        }
        if broker.is_empty() {
            omitted.extend(
                values
                    .keys()
                    .filter(|key| !defaults.contains_key(*key))
                    .cloned(),
            );
        } else {
            omitted.extend(values.keys().map(|key| format!("{key} of broker {broker}")));
        }
    }
    omitted
}

fn configs(image: &Image, kind: ResourceKind, name: &str) -> Configs {
    let values = image.config(kind, name);
    values.map_or_else(Configs::new, |values| Configs::clone(values))
}

/// Reads the newest intact backup of a kind, and adds the errors of newer ones to `damaged`.
pub async fn read<T: DeserializeOwned>(
    tier: &Tier,
    kind: BackupKind,
    damaged: &mut Vec<TierError>,
) -> Result<Option<T>, BackupError> {
    let content = tier.read_backup(kind, damaged).await?;
    Ok(content
        .map(|content| serde_json::from_slice(&content))
        .transpose()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_keeps_each_valid_quota_exactly() {
        let values = [f64::INFINITY, f64::MAX, 5e-324, 9_007_199_254_740_991.0];
        let quota = |value| BTreeMap::from([("request_percentage".to_owned(), QuotaValue(value))]);
        let backup = ClusterBackup {
            quotas: values.map(|it| (QuotaEntity::default(), quota(it))).into(),
            ..ClusterBackup::default()
        };
        let json = serde_json::to_vec(&backup).unwrap();
        let read: ClusterBackup = serde_json::from_slice(&json).unwrap();
        assert_eq!(read.quotas, backup.quotas);
    }
}
