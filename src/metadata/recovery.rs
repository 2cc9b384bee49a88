//! Derives the metadata with which a cluster resumes after its quorum was lost.
//!
//! The surviving log may lack the newest committed entries. Invariant: the result reuses no producer
//! id, leader epoch or partition epoch that those entries may have issued.

use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::BrokerId;

/// The producer ids that are skipped: a million blocks.
const PRODUCER_ID_GAP: i64 = 1_000_000_000;
/// The leader epochs and partition epochs that each partition skips.
const EPOCH_GAP: i32 = 100_000;
/// The log indexes that a recovery skips, so that no broker epoch is issued twice.
pub const INDEX_GAP: u64 = 100_000_000;

/// Returns the leader epoch of a new partition, which is 0 until the first recovery.
///
/// Lost entries may have created the same partition, and its log can be taken back. Replicas detect
/// no divergence while the leader epoch is below that of their logs. The log index counts the
/// recoveries; a count that is too high is harmless.
pub(crate) fn initial_leader_epoch(image: &Image) -> i32 {
    let recoveries = i32::try_from(image.version / INDEX_GAP).unwrap_or(i32::MAX);
    recoveries.saturating_mul(EPOCH_GAP)
}

/// Returns the records of a snapshot of `image` in which all brokers are fenced and no partition
/// has a leader.
///
/// Each ISR is kept whole, so that the first of its members to return with its data is elected.
/// Otherwise the new controller would fence the brokers one by one, and could remove the only
/// surviving replica from the ISR first.
pub fn recovered_records(image: &Image) -> Vec<MetadataRecord> {
    let mut records = image.to_records();
    for record in &mut records {
        match record {
            MetadataRecord::ProducerIds { next } => *next = next.saturating_add(PRODUCER_ID_GAP),
            MetadataRecord::Partition {
                leader,
                leader_epoch,
                partition_epoch,
                ..
            } => {
                *leader = BrokerId::NONE;
                *leader_epoch = leader_epoch.saturating_add(EPOCH_GAP);
                *partition_epoch = partition_epoch.saturating_add(EPOCH_GAP);
            }
            _ => {}
        }
    }
    let fence = |id: &BrokerId| MetadataRecord::FenceBroker {
        id: *id,
        fenced: true,
    };
    records.extend(image.brokers.keys().map(fence));
    records
}
