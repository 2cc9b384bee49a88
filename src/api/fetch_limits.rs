//! What the limits of a fetch mean: how much of each partition its answer carries, and when it is
//! answered: as soon as there is what it waits for, or no more can come.
//!
//! Source: KIP-74, Kafka's `ReplicaManager.fetchMessages` and `DelayedFetch`. Bytes count up to the
//! limits, also within a batch that does not fit, because an answer that reached a limit gets no fuller
//! by waiting. For the same reason nobody waits here for more than the limits of all partitions
//! together, as in Kafka. `tests/clients/suites/fetch_waits.txt` has the cases side by side.

use super::fetch_reading::Found;
use milena_wire::model::ErrorCode;

/// Cuts what the partitions offer, in their order, to `bytes_max`. The first batch of the first one that
/// has anything comes whole, however large; of what comes after it as many whole batches as fit.
pub(super) fn keep_to_limit(found: &mut [Found], bytes_max: usize) {
    let (mut left, mut first) = (bytes_max, true);
    for found in found {
        let room = if first { usize::MAX } else { left };
        // What gets nothing is not read either, and keeps its place in the order of its session.
        let (offered, plan) = (found.bytes(), found.plan.take());
        found.plan = plan.filter(|plan| plan.first_batch_length() <= room);
        found.bytes_max = room;
        if let Some(throttles) = &found.throttles {
            throttles
                .leader
                .take_back(offered.saturating_sub(found.bytes()));
        }
        left = left.saturating_sub(found.bytes());
        first &= found.plan.is_none();
    }
}

/// How many bytes a fetch waits for that wants `bytes_min` of an answer of at most `bytes_max`, and of
/// each partition at most so many.
pub(super) fn bytes_awaited(
    bytes_min: usize,
    bytes_max: usize,
    partitions: impl Iterator<Item = usize>,
) -> usize {
    let carried = partitions.fold(0, usize::saturating_add).min(bytes_max);
    // The first batch comes whole, however little is wanted.
    bytes_min.min(carried.max(1))
}

/// Whether a fetch that waits for `bytes_awaited` is answered with what was found.
pub(super) fn is_due(found: &[Found], bytes_awaited: usize) -> bool {
    // What is not in the metadata hurries nobody: else a consumer of a deleted topic and a quiet one
    // would ask without a pause.
    let (mut nobody, mut available) = (true, 0_usize);
    for found in found.iter().filter(|found| found.is_known) {
        if found.error != ErrorCode::None || found.redirects() || found.is_complete {
            return true;
        }
        nobody = false;
        available = available.saturating_add(found.available);
    }
    nobody || available >= bytes_awaited
}

#[cfg(test)]
#[path = "fetch_limits_tests.rs"]
mod tests;
