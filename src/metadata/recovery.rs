//! Derives the metadata with which a cluster resumes after its quorum was lost.
//!
//! The surviving log may lack the newest committed entries. Invariant: the result reuses no producer
//! id, leader epoch or partition epoch that those entries may have issued.
//!
//! The lost entries may include another recovery from the same log. Leader epochs and producer ids
//! therefore also grow with the time of the recovery, by one epoch per second.

use crate::image::Image;
use crate::records::MetadataRecord;
use crate::{deletion_hold, schema_ids};
use milena_wire::model::mirror::TopicMode;
use milena_wire::model::{BrokerId, LeaderEpoch, Timestamp, TopicId};

/// The leader epochs and partition epochs that each partition skips at least.
const EPOCH_GAP: i32 = 100_000;
/// The producer ids that are skipped at least: a million blocks.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;
/// The log indexes that a recovery skips, so that no broker epoch is issued twice.
pub const INDEX_GAP: u64 = 100_000_000;
/// The next producer id is at least the epoch floor times this number, and so stores that floor.
const PRODUCER_IDS_PER_EPOCH: i64 = 1_000_000;
/// A wrong clock must not use up the leader epochs.
const EPOCH_FLOOR_MAX: i64 = 2_000_000_000;

/// Returns the epoch to which a partition skips once `found` turns out to have been used. It leaves
/// a margin, because other replicas may have records of later epochs.
pub fn epoch_beyond(found: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch(found.0.saturating_add(EPOCH_GAP / 10))
}

/// Returns the seconds since the start of 2026, or 0 for an earlier time.
pub fn seconds_since_2026(time: Timestamp) -> i64 {
    (time.0 / 1_000 - 1_767_225_600).max(0)
}

/// Returns the lowest leader epoch after a recovery at `now`.
fn epoch_floor(image: &Image, now: Timestamp) -> i32 {
    let recoveries = (image.version / INDEX_GAP + 1) as i64;
    (recoveries * i64::from(EPOCH_GAP) + seconds_since_2026(now)).min(EPOCH_FLOOR_MAX) as i32
}

/// Returns the leader epoch after a recovery. Above the floor, it still varies with the time.
fn recovered_epoch(epoch: i32, floor: i32) -> i32 {
    match epoch.saturating_add(EPOCH_GAP) {
        skipped if skipped > floor => skipped.saturating_add(floor % EPOCH_GAP),
        _ => floor,
    }
}

/// Returns the lowest epoch in which a partition may be led, if `image` may come from a backup.
pub fn epoch_after_restore(image: &Image, epoch: LeaderEpoch, now: Timestamp) -> LeaderEpoch {
    let recovered = recovered_epoch(epoch.0, epoch_floor(image, now));
    LeaderEpoch(recovered.min(EPOCH_FLOOR_MAX as i32))
}

/// Returns the leader epoch of a new or undeleted partition, which is 0 until the quorum has been
/// recovered, or schema ids have been skipped.
///
/// Lost entries may have created the same partition, and its log can be taken back. Replicas detect
/// no divergence while the leader epoch is below that of their logs.
pub(crate) fn initial_leader_epoch(image: &Image) -> i32 {
    let after_recovery = if image.version < INDEX_GAP {
        0
    } else {
        image.next_producer_id / PRODUCER_IDS_PER_EPOCH
    };
    // A start with the hold stores only this total, which grows with the time too.
    let after_restore = schema_ids::skipped(image).into();
    after_recovery.max(after_restore).min(EPOCH_FLOOR_MAX) as i32
}

/// Returns records that keep the epochs of a deleted topic's copies while its leader epochs rise.
fn copy_epochs(image: &Image, topic_id: TopicId) -> impl Iterator<Item = MetadataRecord> {
    let retained = image.deleted.get(&topic_id).into_iter();
    let partitions = retained.flat_map(|retained| retained.topic.partitions.iter());
    partitions.zip(0..).map(
        move |(deleted, partition)| MetadataRecord::RestoredPartition {
            topic_id,
            partition,
            restored: deleted.after_restoration(),
        },
    )
}

/// Returns the records of a snapshot of `image` in which all brokers are fenced, no partition
/// has a leader, deletion is on hold, mirrors are paused, and schema ids are skipped.
///
/// Each ISR is kept whole, so that the first of its members to return with its data is elected.
/// Otherwise the new controller would fence the brokers one by one, and could remove the only
/// surviving replica from the ISR first.
pub fn recovered_records(image: &Image, now: Timestamp) -> Vec<MetadataRecord> {
    let floor = epoch_floor(image, now);
    let mut records = Vec::new();
    for record in image.to_records() {
        if let MetadataRecord::RetainTopic { id, .. } = record {
            records.extend(copy_epochs(image, id));
        }
        records.push(record);
    }
    for record in &mut records {
        match record {
            MetadataRecord::ProducerIds { next } => {
                *next = next
                    .saturating_add(PRODUCER_ID_GAP)
                    .max(i64::from(floor) * PRODUCER_IDS_PER_EPOCH);
            }
            MetadataRecord::Partition {
                leader,
                leader_epoch,
                partition_epoch,
                ..
            } => {
                *leader = BrokerId::NONE;
                *leader_epoch = recovered_epoch(*leader_epoch, floor);
                *partition_epoch = partition_epoch.saturating_add(EPOCH_GAP);
            }
            // The lost entries may have promoted the topic.
            MetadataRecord::MirrorTopic {
                topic: Some(topic), ..
            } if topic.mode != TopicMode::Promoted => topic.mode = TopicMode::Paused,
            MetadataRecord::Mirror {
                mirror: Some(mirror),
                ..
            } => mirror.promotions.clear(),
            _ => {}
        }
    }
    let fence = |id: &BrokerId| MetadataRecord::FenceBroker {
        id: *id,
        fenced: true,
    };
    records.extend(image.brokers.keys().map(fence));
    let skipped = schema_ids::after_rollback(schema_ids::skipped(image), now);
    records.extend([deletion_hold::record(), schema_ids::record(skipped)]);
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_recoveries_differ_for_a_partition_that_has_skipped_beyond_the_floor() {
        let [first, second] = [300_000, 300_060].map(|floor| recovered_epoch(900_000, floor));
        assert_eq!((first, second), (1_000_000, 1_000_060));
    }
}
