//! Counts the schema ids that the registry skips because `_schemas` may have lost records.
//!
//! The metadata has only a total, because the controller knows no ids. The registry skips the part of
//! it that its log does not show as skipped. Invariant: each loss raises the total, so the new ids
//! also exceed those that were issued after an earlier skip which is now lost.

use crate::recovery::seconds_since_2026;
use crate::{Image, MetadataRecord, ResourceKind};
use milena_wire::model::Timestamp;

/// The broker key of the total.
pub const ID_SKIP: &str = "milena.registry.id.skip";
/// The ids that are skipped when a replica that may lack records becomes the leader.
pub(crate) const ELECTION_GAP: i32 = 100_000;
/// The ids that a rollback skips at least. Each node that starts with the hold counts as one.
const ROLLBACK_GAP: i64 = 10_000;

/// Returns the total.
pub fn skipped(image: &Image) -> i32 {
    let defaults = image.config(ResourceKind::Broker, "");
    defaults
        .and_then(|values| values.get(ID_SKIP)?.trim().parse().ok())
        .map_or(0, |total: i32| total.max(0))
}

/// Returns the total after the metadata has returned to an older state. It varies with the time,
/// because the same state can be restored twice.
pub(crate) fn after_rollback(total: i32, now: Timestamp) -> i32 {
    // A wrong clock must not use up the ids.
    let seconds = seconds_since_2026(now) % 1_000_000_000;
    let least = i64::from(total) + ROLLBACK_GAP + seconds % ROLLBACK_GAP;
    i32::try_from(least.max(seconds)).unwrap_or(i32::MAX)
}

pub(crate) fn record(total: i32) -> MetadataRecord {
    MetadataRecord::broker_default(ID_SKIP, total.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_rollback_to_the_same_state_skips_more_ids() {
        let time = |seconds: i64| Timestamp((1_797_225_600 + seconds) * 1_000);
        for total in [0, 29_999_000, 1_000_000_000] {
            let first = after_rollback(total, time(10));
            assert!(first >= total + 10_000);
            assert_eq!(after_rollback(total, time(70)), first + 60);
        }
        assert_eq!(after_rollback(i32::MAX, time(0)), i32::MAX);
    }
}
