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
/// How far elections and the clocks of other nodes can put an epoch ahead of the floor that raised it.
const EPOCH_LEAD_MAX: i32 = 1_000;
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

/// Returns the first epoch from `least` on that is `floor` plus a multiple of the gap. It therefore
/// grows with the time, also for a partition that is ahead of the floor.
fn epoch_from(least: i32, floor: i32) -> i32 {
    if least <= floor {
        floor
    } else {
        least.saturating_add((floor - least).rem_euclid(EPOCH_GAP))
    }
}

/// Returns the lowest epoch in which a partition may be led, if `image` may come from a backup.
///
/// It adds no gap to `epoch`. Several nodes and starts raise the same partition, and their gaps would
/// add up to more than the next restore skips.
pub fn epoch_after_restore(image: &Image, epoch: LeaderEpoch, now: Timestamp) -> LeaderEpoch {
    let least = epoch.0.saturating_sub(EPOCH_LEAD_MAX);
    LeaderEpoch(epoch_from(least, epoch_floor(image, now)).min(EPOCH_FLOOR_MAX as i32))
}

/// Returns the first leader epoch of a new or undeleted partition, which is `epoch` until the quorum
/// has been recovered, or schema ids have been skipped, as by a start with the hold.
///
/// Lost entries may have created the same partition, and its log can be taken back. Replicas detect
/// no divergence while the leader epoch is below that of their logs.
pub(crate) fn initial_leader_epoch(
    image: &Image,
    epoch: LeaderEpoch,
    now: Option<Timestamp>,
) -> LeaderEpoch {
    let after_recovery = (image.version >= INDEX_GAP).then(|| {
        let floor = image.next_producer_id / PRODUCER_IDS_PER_EPOCH;
        LeaderEpoch(floor.min(EPOCH_FLOOR_MAX) as i32)
    });
    let after_restore = now
        .filter(|_| schema_ids::skipped(image) > 0)
        .map(|now| epoch_after_restore(image, epoch, now));
    let floors = after_recovery.into_iter().chain(after_restore);
    floors.fold(epoch, LeaderEpoch::max)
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
                *leader_epoch = epoch_from(leader_epoch.saturating_add(EPOCH_GAP), floor);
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
        let [first, second] = [300_000, 300_060].map(|floor| epoch_from(1_000_000, floor));
        assert_eq!((first, second), (1_000_000, 1_000_060));
    }

    #[test]
    fn a_second_restore_exceeds_the_epochs_of_nodes_that_started_one_after_another() {
        let time = |seconds: i64| Timestamp((1_799_225_600 + seconds) * 1_000);
        let start = |epoch: LeaderEpoch, seconds| {
            epoch_after_restore(&Image::default(), epoch, time(seconds)).max(epoch)
        };
        // The last two are ahead of the floor, as after a wrong clock.
        for backup in [0, 32_099_990, 32_200_000 - 500, 900_012_345].map(LeaderEpoch) {
            // The third node's clock is behind, and each start causes an election.
            let starts = [0, 4, -30, 60].into_iter();
            let used = starts.fold(backup, |epoch, at| LeaderEpoch(start(epoch, at).0 + 1));
            assert!(start(backup, 0) > backup, "{backup}");
            assert!(start(backup, 120) > used, "{backup} became {used}");
        }
    }
}
