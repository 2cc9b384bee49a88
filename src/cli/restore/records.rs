//! Translates the contents of an object store into the metadata and group offsets of a new cluster.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Contents, TopicContents};
use milena_actors::tiering::remote_log_of;
use milena_client::OffsetAndMetadata;
use milena_metadata::controller::PENDING_FACTOR;
use milena_metadata::mirrors::{Mirror, MirrorPartition};
use milena_metadata::{ConfigResource, MetadataRecord, ResourceKind};
use milena_server::backup::{GroupBackup, OffsetBackup};
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{PartitionState, TopicMode};
use milena_wire::model::{
    BrokerId, Offset, Timestamp, TopicPartition, UNASSIGNED_DIRECTORY, is_internal,
};

/// The leader epochs and producer ids that are skipped, because the old cluster may have used them
/// after its last backup.
const LEADER_EPOCH_MARGIN: i32 = 1000;
const PRODUCER_ID_MARGIN: i64 = 1_000_000_000;
/// The size of one offset commit. Its records must fit into one batch of `__consumer_offsets`.
const COMMIT_BYTES_MAX: usize = 32 << 10;
/// An upper bound of the size of an offset's record, without its strings.
const OFFSET_RECORD_BYTES: usize = 96;

/// Returns the first records of a cluster in which `node` holds every partition.
pub(super) fn metadata_records(contents: &Contents, node: BrokerId) -> Vec<MetadataRecord> {
    let backup = &contents.backup;
    let mut records = vec![MetadataRecord::ProducerIds {
        next: backup.next_producer_id.saturating_add(PRODUCER_ID_MARGIN),
    }];
    records.extend(broker_defaults(contents, describes_logs));
    for topic in &contents.topics {
        add_topic(topic, node, &mut records);
    }
    add_mirrors(contents, &mut records);
    // The internal topics do not exist yet.
    for (name, factor) in backup.replication_factors.iter().filter(|it| *it.1 > 1) {
        if !is_internal(name) {
            let pending = BTreeMap::from([(PENDING_FACTOR.to_owned(), factor.to_string())]);
            records.extend(configs(ResourceKind::Topic, name, &pending));
        }
    }
    for (group, values) in &backup.group_configs {
        records.extend(configs(ResourceKind::Group, group, values));
    }
    for (name, values) in &backup.client_metrics {
        records.extend(configs(ResourceKind::ClientMetrics, name, values));
    }
    let acls = backup.acls.iter().cloned();
    records.extend(acls.map(|acl| MetadataRecord::Acl { acl }));
    records
}

/// Returns the quotas and the remaining broker defaults. They follow the group offsets, because
/// they could reject or delay the commits.
pub(super) fn limit_records(contents: &Contents) -> Vec<MetadataRecord> {
    let mut records = broker_defaults(contents, |key| !describes_logs(key));
    for (entity, values) in &contents.backup.quotas {
        for (key, value) in values {
            records.push(MetadataRecord::ClientQuota {
                entity: entity.clone(),
                key: key.clone(),
                value: Some(*value),
            });
        }
    }
    records
}

/// Whether a broker default is needed to open the restored logs.
fn describes_logs(key: &str) -> bool {
    key.starts_with("log.") || key.starts_with("remote.")
}

fn broker_defaults(contents: &Contents, is_wanted: fn(&str) -> bool) -> Vec<MetadataRecord> {
    let mut defaults = contents.backup.broker_defaults.clone();
    defaults.retain(|key, _| is_wanted(key));
    configs(ResourceKind::Broker, "", &defaults).collect()
}

fn add_topic(contents: &TopicContents, node: BrokerId, records: &mut Vec<MetadataRecord>) {
    let topic = &contents.topic;
    records.push(MetadataRecord::Topic {
        name: topic.name.clone(),
        id: topic.id,
    });
    records.extend(configs(ResourceKind::Topic, &topic.name, &topic.configs));
    for partition in 0..contents.partition_count() {
        let old_epoch = contents.leader_epoch(partition);
        records.push(MetadataRecord::Partition {
            topic_id: topic.id,
            partition,
            replicas: vec![node],
            directories: vec![UNASSIGNED_DIRECTORY],
            isr: vec![node],
            leader: node,
            leader_epoch: old_epoch.saturating_add(LEADER_EPOCH_MARGIN),
            partition_epoch: 0,
        });
        if let Some(epoch) = topic.partition(partition).first_own_epoch {
            records.push(MetadataRecord::FirstOwnEpoch {
                topic_id: topic.id,
                partition,
                epoch,
            });
        }
        if let Some(manifest) = contents.manifests.get(&partition) {
            let mut log = remote_log_of(manifest);
            log.log_start = contents.offsets(partition).start;
            records.push(MetadataRecord::RemoteLog {
                topic_id: topic.id,
                partition,
                log,
            });
        }
    }
}

/// Adds the mirrors so that they copy nothing, because they may have been promoted since the backup.
fn add_mirrors(contents: &Contents, records: &mut Vec<MetadataRecord>) {
    let backup = &contents.backup;
    let Range { start, end } = backup.skipped_producer_ids;
    records.extend((start < end).then_some(MetadataRecord::SkippedProducerIds { start, end }));
    records.extend(
        backup
            .mirrors
            .iter()
            .map(|(name, mirror)| MetadataRecord::Mirror {
                name: name.clone(),
                mirror: Some(Box::new(Mirror {
                    rules: Vec::new(),
                    promotions: Vec::new(),
                    ..mirror.clone()
                })),
            }),
    );
    for restored in &contents.topics {
        let Some(mut origin) = restored.topic.mirror.clone() else {
            continue;
        };
        origin.mode = TopicMode::Paused;
        let topic_id = restored.topic.id;
        let topic = Some(origin);
        records.push(MetadataRecord::MirrorTopic { topic_id, topic });
        records.extend((0..restored.partition_count()).map(|partition| {
            MetadataRecord::MirrorPartition {
                topic_id,
                partition,
                mirror: Some(Box::new(MirrorPartition {
                    state: PartitionState::Copying,
                    started: Timestamp(backup.time_ms),
                })),
            }
        }));
    }
}

pub(super) fn configs(
    kind: ResourceKind,
    name: &str,
    values: &BTreeMap<String, String>,
) -> impl Iterator<Item = MetadataRecord> {
    let name = name.to_owned();
    let resource = ConfigResource { kind, name };
    values
        .iter()
        .map(move |(key, value)| MetadataRecord::Config {
            resource: resource.clone(),
            key: key.clone(),
            value: Some(value.clone()),
        })
}

/// Returns the offsets that `select` picks from each group. An offset beyond the end of a restored
/// partition is lowered to that end, so that the group skips no new records.
pub(super) fn group_offsets(
    contents: &Contents,
    select: fn(&GroupBackup) -> &[OffsetBackup],
) -> BTreeMap<&str, BTreeMap<TopicPartition, OffsetAndMetadata>> {
    let topics: BTreeMap<&str, &TopicContents> = contents
        .topics
        .iter()
        .map(|topic| (topic.topic.name.as_str(), topic))
        .collect_tree();
    let mut groups: BTreeMap<&str, BTreeMap<_, _>> = BTreeMap::new();
    for group in &contents.groups {
        for committed in select(group) {
            let index = committed.partition;
            if let Some(topic) = topics.get(committed.topic.as_str())
                && committed.topic_id.is_none_or(|id| id == topic.topic.id)
                && index < topic.partition_count()
            {
                let offset = Offset(committed.offset).min(topic.offsets(index).end);
                groups.entry(&group.group).or_default().insert(
                    TopicPartition::new(committed.topic.as_str(), index),
                    OffsetAndMetadata::new(offset, committed.metadata.as_str()),
                );
            }
        }
    }
    groups
}

/// Splits the offsets of a group into commits of at most [`COMMIT_BYTES_MAX`], or of one offset.
pub(super) fn split_commit(
    group: &str,
    offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
) -> Vec<BTreeMap<TopicPartition, OffsetAndMetadata>> {
    let mut commits = Vec::new();
    let mut commit = BTreeMap::new();
    let mut commit_bytes = 0;
    for (partition, offset) in offsets {
        let bytes =
            OFFSET_RECORD_BYTES + group.len() + partition.topic.len() + offset.metadata.len();
        if commit_bytes > 0 && commit_bytes + bytes > COMMIT_BYTES_MAX {
            commits.push(std::mem::take(&mut commit));
            commit_bytes = 0;
        }
        commit.insert(partition, offset);
        commit_bytes += bytes;
    }
    commits.push(commit);
    commits
}
