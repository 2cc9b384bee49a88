//! The epoch rules that consumer, share and streams groups have in common (KIP-848).

use std::time::Duration;

use crate::messages::GroupError;
use milena_wire::model::Timestamp;

/// The member epoch of a join.
pub(super) const JOINING: i32 = 0;
/// The member epoch of a leave.
pub(super) const LEAVING: i32 = -1;
/// The member epoch of a static member that leaves temporarily.
pub(super) const LEAVING_STATIC: i32 = -2;

/// Validates the epoch that a heartbeat contains against the member's `current` epoch.
///
/// An older epoch is accepted if `missed_a_response` returns `true`. `group_type` is the name of
/// the group type in the error message.
pub(super) fn check_member_epoch(
    group_type: &str,
    received: i32,
    current: i32,
    missed_a_response: impl FnOnce() -> bool,
) -> Result<(), GroupError> {
    if received == JOINING || received == current || received < current && missed_a_response() {
        return Ok(());
    }
    let order = if received > current {
        "greater"
    } else {
        "smaller"
    };
    Err(GroupError::FencedMemberEpoch(format!(
        "The {group_type} group member has a {order} member epoch ({received}) than the one known by the group coordinator ({current}). The member must abandon all its partitions and rejoin."
    )))
}

/// Whether the assignment interval (KIP-1263) has elapsed since the last target assignment was
/// `computed`. `Timestamp(0)` means that there was none.
pub(super) fn may_compute_assignment(
    computed: Timestamp,
    interval: Duration,
    now: Timestamp,
) -> bool {
    let interval = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
    let since = now.0.saturating_sub(computed.0);
    // A negative difference means that the clock was set back, which must not stall the group.
    computed.0 == 0 || since < 0 || since >= interval
}
