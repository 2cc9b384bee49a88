//! Retains deleted topics, and restores or purges them.
//!
//! A restored partition has no leader until [`super::restored_leaders`] has found an intact copy.
//! Invariants: two topics are never merged. Objects in the store are deleted only once their topic
//! cannot return.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Planner;
use super::features::{records_level, require_level};
use super::partition_changes::directory_on;
use super::requests::NewTopic;
use crate::deleted_topics::{PARTITIONS_MAX, RETENTION_MS, Restoration, RetainedTopic, Retention};
use crate::effective_config::EffectiveConfig;
use crate::image::{ConfigValues, Image, PartitionImage, TopicImage};
use crate::internal_topics::SCHEMAS;
use crate::read_access::{self, read_acls};
use crate::records::{MetadataRecord, ResourceKind};
use crate::refusal::Refusal;
use crate::special_replicas::SpecialReplicas;
use milena_settings::key;
use milena_wire::model::deleted_topics::{LEVEL, Undeletion};
use milena_wire::model::mirror::TopicMode;
use milena_wire::model::{BrokerId, Timestamp, TopicId, is_internal};

const TIERING: &str = "remote.storage.enable";

/// A change of the retained topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionChange {
    Undelete(Undeletion),
    Purge(TopicId),
    /// Purges the topics that have expired at this time, which the sender has confirmed.
    Expire(Timestamp),
}

impl Planner<'_, '_> {
    /// Deletes a live topic, and retains it if the settings allow that.
    pub(super) fn remove_topic(&mut self, topic: &Arc<TopicImage>) {
        let id = topic.id;
        let Some(retention) = self.retention_for(topic) else {
            let has_objects = self.uses_tier(topic) || self.may_have_snapshots(topic);
            return self.remove_finally(id, has_objects);
        };
        let retention = Box::new(retention);
        self.write(MetadataRecord::RetainTopic { id, retention });
        self.write(MetadataRecord::RemoveTopic { id });
        let partitions_max = self.retained_partitions_max();
        while self.image().deleted.weight() > partitions_max {
            let mut others = self.image().deleted.oldest_first();
            let oldest = others.find(|retained| retained.topic.id != id).cloned();
            drop(others);
            let Some(oldest) = oldest else { break };
            self.purge(&oldest);
        }
    }

    fn retention_for(&self, topic: &Arc<TopicImage>) -> Option<Retention> {
        let deleted_at = self.controller.time?;
        let image = self.image();
        // New batches could pass as duplicates of those that a mirror has copied.
        let mirror = image.mirrors.topics.get(&topic.id);
        let is_mirror = mirror.is_some_and(|mirror| mirror.mode != TopicMode::Promoted);
        if records_level(image) < LEVEL || topic.is_internal() || is_mirror {
            return None;
        }
        let config = image.config(ResourceKind::Topic, &topic.name);
        let own = config.and_then(|values| values.get(RETENTION_MS)?.trim().parse().ok());
        let retention_ms: i64 =
            own.unwrap_or_else(|| self.broker_config().read(key!(RETENTION_MS)));
        let retained = RetainedTopic {
            topic: Arc::clone(topic),
            config: config.cloned().unwrap_or_default(),
            retention: Retention {
                deleted_at,
                expires_at: Timestamp(deleted_at.0.saturating_add(retention_ms)),
                read_acls: read_acls(image, &topic.name),
                is_renamed: image.deleted.renamed().contains(&topic.id),
            },
        };
        let fits = retained.weight() <= self.retained_partitions_max();
        (retention_ms > 0 && fits).then_some(retained.retention)
    }

    fn broker_config(&self) -> EffectiveConfig<'_> {
        EffectiveConfig::of_broker(self.image(), &self.config().tables, self.config().node)
    }

    fn retained_partitions_max(&self) -> usize {
        self.broker_config().read(key!(PARTITIONS_MAX))
    }

    fn purge(&mut self, RetainedTopic { topic, config, .. }: &RetainedTopic) {
        let has_objects = is_tiered(config)
            || topic
                .partitions
                .iter()
                .any(|partition| partition.remote().is_some())
            || self.may_have_snapshots(topic);
        self.remove_finally(topic.id, has_objects);
    }

    fn remove_finally(&mut self, id: TopicId, has_objects: bool) {
        if has_objects {
            self.write(MetadataRecord::RemoteDeletion {
                topic_id: id,
                is_pending: true,
            });
        }
        self.write(MetadataRecord::RemoveTopic { id });
    }

    pub(super) fn change_retention(&mut self, change: RetentionChange) -> Result<(), Refusal> {
        require_level(self.image(), LEVEL)?;
        match change {
            RetentionChange::Undelete(undeletion) => self.undelete(undeletion)?,
            RetentionChange::Purge(id) => self.purge(&*self.retained(&id)?),
            RetentionChange::Expire(now) => {
                let deleted = self.image().deleted.clone();
                for retained in deleted.oldest_first() {
                    if retained.retention.expires_at <= now {
                        self.purge(retained);
                    }
                }
            }
        }
        Ok(())
    }

    fn retained(&self, id: &TopicId) -> Result<Arc<RetainedTopic>, Refusal> {
        let image = self.image();
        image.deleted.get(id).cloned().ok_or_else(|| {
            Refusal::UnknownTopicId(match image.topic_by_id(id) {
                Some(live) => format!(
                    "The topic with id {id} is not deleted. Its name is {}.",
                    live.name
                ),
                None => {
                    format!("No deleted topic has the id {id}. It may have expired or been purged.")
                }
            })
        })
    }

    fn undelete(&mut self, undeletion: Undeletion) -> Result<(), Refusal> {
        let retained = self.retained(&undeletion.id)?;
        let partitions = retained.topic.partitions.iter();
        let partitions =
            Vec::from_iter(partitions.map(|partition| restored(self.image(), partition)));
        let values = self.validate_undeletion(&retained, &undeletion, &partitions)?;
        if undeletion.validate_only {
            return Ok(());
        }
        let Undeletion { id, name, .. } = undeletion;
        let is_renamed = retained.retention.is_renamed || *name != *retained.topic.name;
        self.write_topic(name, id, values);
        for (partition, index) in partitions.iter().zip(0..) {
            for record in partition.to_records(id, index) {
                self.write(record);
            }
        }
        let restoration = Restoration {
            former_name: retained.topic.name.to_string(),
            deleted_at: retained.retention.deleted_at,
            is_renamed,
        };
        self.write(MetadataRecord::RestoredTopic { id, restoration });
        Ok(())
    }

    /// Applies the checks of a new topic, and returns the configuration.
    fn validate_undeletion(
        &self,
        retained: &RetainedTopic,
        Undeletion { name, configs, .. }: &Undeletion,
        partitions: &[PartitionImage],
    ) -> Result<ConfigValues, Refusal> {
        if *name != *retained.topic.name && (is_internal(name) || name == SCHEMAS) {
            return Err(Refusal::InvalidTopic(format!(
                "The name {name} is reserved."
            )));
        }
        self.validate_name(name)?;
        self.topic_policy().name_rule().check(name)?;
        let values = ConfigValues::clone(&retained.config)
            .into_iter()
            .chain(configs.clone());
        let values = self.validate_configs(&NewTopic {
            name: name.clone(),
            configs: values.map(|(key, value)| (key, Some(value))).collect(),
            ..NewTopic::default()
        })?;
        if is_tiered(&retained.config) && !is_tiered(&values) {
            return Err(Refusal::InvalidConfig(format!(
                "A tiered topic needs {TIERING}=true to be restored. Change the key afterwards."
            )));
        }
        let placed = Vec::from_iter(
            partitions
                .iter()
                .map(|partition| partition.replicas.to_vec()),
        );
        self.enforce_policy(name, &values, &placed)?;
        self.require_room_for_topic(name, &values, &placed)?;
        let is_open = self
            .broker_config()
            .get(key!("allow.everyone.if.no.acl.found"));
        read_access::require_no_new_readers(self.image(), retained, name, is_open == Some(true))?;
        Ok(values)
    }
}

fn is_tiered(values: &ConfigValues) -> bool {
    let value = values.get(TIERING);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns a partition as it is restored: without a leader, and with an unverified ISR member, which
/// no ordinary election chooses.
fn restored(image: &Image, deleted: &PartitionImage) -> PartitionImage {
    let mut partition = deleted.clone();
    replace_unregistered(image, &mut partition);
    let replicas = Arc::clone(&partition.replicas);
    let remaining =
        |ids: &[BrokerId]| Vec::from_iter(ids.iter().copied().filter(|id| replicas.contains(id)));
    let mut restored = deleted.after_restoration();
    let mut last_known = remaining(restored.in_sync.as_deref().unwrap_or_default());
    restored.in_sync = Some(last_known.clone());
    if last_known.is_empty() {
        last_known.extend(replicas.first());
    }
    partition.isr = last_known.iter().copied().take(1).collect();
    partition.set_special(SpecialReplicas {
        adding: remaining(&deleted.special().adding),
        removing: remaining(&deleted.special().removing),
        eligible: Vec::new(),
        last_known,
    });
    partition.set_leader(BrokerId::NONE);
    partition.partition_epoch = partition.partition_epoch.saturating_add(1);
    partition.restored = Some(Arc::new(restored));
    partition.mirror = None;
    partition
}

/// Moves the replicas of brokers that have left the cluster to other brokers, as far as there are any.
fn replace_unregistered(image: &Image, partition: &mut PartitionImage) {
    let assigned = Arc::clone(&partition.replicas);
    let mut spare = image.brokers.keys().filter(|id| !assigned.contains(id));
    let (replicas, directories): (Vec<_>, Vec<_>) = assigned
        .iter()
        .filter_map(|id| {
            if image.brokers.contains_key(id) {
                return Some((*id, partition.directory_of(*id)));
            }
            spare.next().map(|id| (*id, directory_on(image, *id)))
        })
        .unzip();
    if *replicas != *assigned && !replicas.is_empty() {
        partition.replicas = replicas.into();
        partition.directories = directories.into();
    }
}
