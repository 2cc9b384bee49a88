//! Commits the state of tiered partitions, and validates the tiering configuration of topics
//! (KIP-405, KIP-950).
//!
//! Invariant: a change is accepted only from the current leader in its current epoch, and a
//! manifest only as the successor of the committed one. The tier skips offsets only after every
//! replica has confirmed that it lacks them.

use std::collections::BTreeMap;

use super::Planner;
use super::features::{RECORDS_VERSION, REMOTE_LOGS_LEVEL, records_level};
use super::partition_changes::can_lead;
use super::requests::RemoteLogUpdate;
use crate::effective_config::EffectiveConfig;
use crate::image::{ConfigValues, PartitionImage, TopicImage};
use crate::records::MetadataRecord;
use crate::recovery::epoch_beyond;
use crate::refusal::Refusal;
use crate::topic_settings::{TopicSettings, is_tiered};
use milena_settings::key;
use milena_wire::model::{BrokerId, Offset, RemoteLogChange, TopicId, is_internal};

/// The value of a local retention key that follows the total retention.
const SAME_AS_TOTAL: i64 = -2;

/// The partitions whose leaders lack the records after the end of the tier. It is not persisted.
#[derive(Debug, Default)]
pub(super) struct TierGaps(BTreeMap<(TopicId, i32), Gap>);

#[derive(Debug)]
struct Gap {
    tier_end: Offset,
    /// The local log start offsets of the replicas that have reported the gap.
    local_starts: BTreeMap<BrokerId, Offset>,
}

impl Planner<'_, '_> {
    /// Whether the cluster has records of this module, or a topic that will write them.
    pub(super) fn uses_tiering(&self) -> bool {
        let image = self.image();
        !image.remote_deletions.is_empty()
            || image.topics.values().any(|topic| self.uses_tier(topic))
    }

    /// Whether the object store may have objects of this topic.
    pub(super) fn uses_tier(&self, topic: &TopicImage) -> bool {
        is_tiered(self.image(), &topic.name)
            || topic.partitions.iter().any(|it| it.remote().is_some())
    }

    /// Whether the object store may have snapshots of this topic. Its current cleanup policy does
    /// not show that, because snapshots outlive a change of the policy.
    pub(super) fn may_have_snapshots(&self, topic: &TopicImage) -> bool {
        let tables = &self.config().tables;
        let file = EffectiveConfig::of_file(tables);
        file.get(key!("remote.log.storage.system.enable")) == Some(true)
            && records_level(self.image()) >= REMOTE_LOGS_LEVEL
            && !topic.is_internal()
    }

    pub(super) fn alter_remote_log(&mut self, update: &RemoteLogUpdate) -> Result<(), Refusal> {
        let unknown = || Refusal::UnknownTopicId("The partition does not exist.".to_owned());
        let topic = self.image().topic_by_id(&update.topic_id);
        let topic = topic.ok_or_else(unknown)?;
        let partition = topic.partition(update.partition).ok_or_else(unknown)?;
        if (partition.leader, partition.leader_epoch) != (update.leader, update.leader_epoch) {
            return Err(Refusal::FencedLeaderEpoch(format!(
                "Broker {} is not the leader in epoch {}.",
                update.leader, update.leader_epoch
            )));
        }
        // The leader of a topic that is no longer tiered still has to empty its manifest.
        let is_cleanup = partition.remote().is_some()
            && matches!(
                update.change,
                RemoteLogChange::Manifest { copied: None, .. }
            );
        if !is_cleanup && !is_tiered(self.image(), &topic.name) {
            return Err(Refusal::InvalidRequest(
                "Tiered storage is disabled for the topic.".to_owned(),
            ));
        }
        self.require_tiering_records()?;
        let before = partition.remote().copied().unwrap_or_default();
        let after = before.apply(update.generation, &update.change);
        let after = after.ok_or_else(|| {
            Refusal::InvalidUpdateVersion("The remote log has changed in the meantime.".to_owned())
        })?;
        if update.change == RemoteLogUpdate::NEW_EPOCH {
            self.begin_epoch(update, update.leader);
            return Ok(());
        }
        if after == before {
            return Ok(());
        }
        if matches!(update.change, RemoteLogChange::SkipTo(_)) && before.has_records() {
            let partition = partition.clone();
            let leader = self.leader_for_gap(update, &partition, before.end..after.end)?;
            if leader != update.leader {
                self.begin_epoch(update, leader);
                return Ok(());
            }
        }
        self.write(MetadataRecord::RemoteLog {
            topic_id: update.topic_id,
            partition: update.partition,
            log: after,
        });
        if after.resume_offset() != before.resume_offset() {
            self.controller
                .tier_gaps
                .0
                .remove(&(update.topic_id, update.partition));
        }
        // After a rollback of the metadata, the tier can have later epochs than the partition.
        if let Some(manifest) = after.manifest
            && manifest.leader_epoch > update.leader_epoch
        {
            let epoch = epoch_beyond(manifest.leader_epoch);
            self.skip_to_epoch(update.topic_id, update.partition, epoch);
        }
        Ok(())
    }

    /// Notes that the leader lacks the `missing` offsets. Returns a replica that may have them, or
    /// else the one that lacks the fewest.
    fn leader_for_gap(
        &mut self,
        update: &RemoteLogUpdate,
        partition: &PartitionImage,
        missing: std::ops::Range<Offset>,
    ) -> Result<BrokerId, Refusal> {
        let key = (update.topic_id, update.partition);
        let known = self.controller.tier_gaps.0.remove(&key);
        let known = known.filter(|gap| gap.tier_end == missing.start);
        let mut local_starts = known.map(|gap| gap.local_starts).unwrap_or_default();
        local_starts.insert(update.leader, missing.end);
        let is_electable =
            |id| partition.isr.contains(id) && can_lead(self.image(), partition, *id);
        let best = partition.replicas.iter().min_by_key(|id| {
            (
                local_starts.get(id),
                **id != update.leader,
                !is_electable(id),
            )
        });
        let best = best.unwrap_or(&update.leader);
        let result = if *best == update.leader || is_electable(best) {
            Ok(*best)
        } else {
            Err(Refusal::InvalidReplicaAssignment(format!(
                "offsets {} to {} are neither in this broker's log nor in remote storage, but broker {best} may have them; bring it back in sync, or give them up with `milena delete-records`",
                missing.start,
                missing.end + -1
            )))
        };
        let gap = Gap {
            tier_end: missing.start,
            local_starts,
        };
        self.controller.tier_gaps.0.insert(key, gap);
        result
    }

    fn begin_epoch(&mut self, update: &RemoteLogUpdate, leader: BrokerId) {
        self.write(MetadataRecord::PartitionChange {
            topic_id: update.topic_id,
            partition: update.partition,
            isr: None,
            leader: Some(leader),
            replicas: None,
        });
    }

    /// Records that the object store has no objects of a deleted topic left.
    pub(super) fn finish_remote_deletion(&mut self, topic_id: TopicId) {
        self.controller
            .tier_gaps
            .0
            .retain(|(id, _), _| *id != topic_id);
        if self.image().remote_deletions.contains(&topic_id) {
            self.write(MetadataRecord::RemoteDeletion {
                topic_id,
                is_pending: false,
            });
        }
    }

    /// Empties the remote logs of a topic whose tiering was just disabled.
    pub(super) fn discard_remote_logs(&mut self, name: &str) {
        let Some(topic) = self.image().topic(name).cloned() else {
            return;
        };
        for (partition, image) in (0..).zip(&topic.partitions) {
            if let Some(log) = image.remote() {
                self.write(MetadataRecord::RemoteLog {
                    topic_id: topic.id,
                    partition,
                    log: log.discarded(),
                });
            }
        }
    }

    /// Validates the tiering keys among the new `values` of a topic.
    pub(super) fn validate_tiering(
        &self,
        name: &str,
        values: &ConfigValues,
    ) -> Result<(), Refusal> {
        let was_tiered = is_tiered(self.image(), name);
        if !was_tiered && !values.contains_key("remote.storage.enable") {
            return Ok(());
        }
        let tables = &self.config().tables;
        let layers = self.topic_layers(name).with_topic_values(values);
        let settings = TopicSettings::from_layers(&layers, tables);
        if !settings.remote_storage_enable {
            if was_tiered && !settings.remote_log_delete_on_disable {
                return invalid(
                    "It is invalid to disable remote storage without deleting remote data. To keep \
                     the remote data as read-only, set \
                     `remote.storage.enable=true,remote.log.copy.disable=true`. To delete it, set \
                     `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
                );
            }
            return Ok(());
        }
        // A controller without the broker role needs this key too, as in Kafka.
        let file = EffectiveConfig::of_file(tables);
        if !was_tiered && file.get(key!("remote.log.storage.system.enable")) != Some(true) {
            return invalid(
                "Tiered Storage functionality is disabled in the broker. Set \
                 remote.log.storage.system.enable=true on every node.",
            );
        }
        if settings.compacts || is_internal(name) {
            return invalid(
                "Remote log storage only supports topics with cleanup.policy=delete or an empty \
                 cleanup.policy, and no internal topics.",
            );
        }
        let is_frozen = settings.remote_log_copy_disable;
        let local_ms = settings.local_retention_ms;
        validate_local_retention("ms", local_ms, settings.retention_ms, is_frozen)?;
        let local_bytes = settings.local_retention_bytes;
        validate_local_retention("bytes", local_bytes, settings.retention_bytes, is_frozen)?;
        self.require_tiering_records()
    }

    /// Checks that every node can read the records of this module.
    fn require_tiering_records(&self) -> Result<(), Refusal> {
        if records_level(self.image()) >= REMOTE_LOGS_LEVEL {
            return Ok(());
        }
        Err(Refusal::InvalidConfig(format!(
            "Tiered storage needs {RECORDS_VERSION} {REMOTE_LOGS_LEVEL}. When every node runs this release or a \
             later one, run: milena features upgrade --feature {RECORDS_VERSION}={REMOTE_LOGS_LEVEL}"
        )))
    }
}

/// Validates `local.retention.UNIT` against `retention.UNIT`, whose `None` means no limit.
fn validate_local_retention(
    unit: &str,
    local: i64,
    total: Option<i64>,
    is_frozen: bool,
) -> Result<(), Refusal> {
    if local == SAME_AS_TOTAL || local == total.unwrap_or(-1) {
        return Ok(());
    }
    if let Some(total) = total.filter(|total| local < 0 || local > *total) {
        return invalid(&format!(
            "Invalid value {local} for configuration local.retention.{unit}: Value must not be \
             unlimited or more than retention.{unit}, which is {total}"
        ));
    }
    if is_frozen {
        return invalid(&format!(
            "When `remote.log.copy.disable` is set to true, `local.retention.{unit}` must be -2 or \
             equal to `retention.{unit}`, because no more segments are copied to remote storage."
        ));
    }
    Ok(())
}

fn invalid(message: &str) -> Result<(), Refusal> {
    Err(Refusal::InvalidConfig(message.to_owned()))
}
