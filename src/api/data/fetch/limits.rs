//! Applies the byte limits of a fetch, and decides when a fetch is complete: when it has its
//! minimum bytes, or when no more can arrive.
//!
//! Follows KIP-74 and Kafka's `ReplicaManager.fetchMessages` and `DelayedFetch`. Available bytes
//! count up to the limits, including part of a batch that does not fit, because waiting cannot add
//! to a response that has reached a limit. For the same reason, and unlike in Kafka, a fetch never
//! waits for more than the sum of its partition limits. `tests/clients/suites/fetch_waits.txt`
//! compares the cases on both brokers.

use super::reader::PartitionRead;
use milena_wire::model::ErrorCode;

/// Limits the partitions' data to `bytes_max` in total, in order. The first nonempty partition is
/// exempt, so that an oversized first batch is returned whole. Later ones get the whole batches
/// that fit.
pub(super) fn apply_response_limit(found: &mut [PartitionRead], bytes_max: usize) {
    let mut left = bytes_max;
    let mut first = true;
    for found in found {
        let room = if first { usize::MAX } else { left };
        // A partition that gets nothing is not read, and keeps its position in the session.
        let plan = found.plan.take();
        found.plan = plan.filter(|plan| plan.first_batch_length() <= room);
        found.bytes_max = room;
        left = left.saturating_sub(found.bytes());
        first &= found.plan.is_none();
    }
}

/// Returns the number of bytes that a fetch waits for: `bytes_min`, capped by the response limit
/// and by the sum of the partition limits.
pub(super) fn bytes_awaited(
    bytes_min: usize,
    bytes_max: usize,
    partitions: impl Iterator<Item = usize>,
) -> usize {
    let carried = partitions.fold(0, usize::saturating_add).min(bytes_max);
    // The first batch is returned whole even if the limit is 0.
    bytes_min.min(carried.max(1))
}

/// Whether a fetch that waits for `bytes_awaited` can complete with `found`.
pub(super) fn is_due(found: &[PartitionRead], bytes_awaited: usize) -> bool {
    // Unknown partitions do not complete a fetch early. Otherwise a consumer that reads both a
    // deleted topic and an idle topic would fetch in a busy loop.
    let mut none_known = true;
    let mut available = 0_usize;
    for found in found.iter().filter(|found| found.is_known) {
        if found.error != ErrorCode::None || found.redirects() || found.is_complete {
            return true;
        }
        none_known = false;
        available = available.saturating_add(found.available);
    }
    none_known || available >= bytes_awaited
}

#[cfg(test)]
mod tests;
