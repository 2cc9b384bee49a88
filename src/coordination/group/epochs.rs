//! The epoch rules that consumer, share and streams groups have in common (KIP-848).

use std::time::Duration;

use crate::messages::{CommitOffsets, GroupError};
use milena_wire::model::Timestamp;

/// The member epoch of a join.
pub(super) const JOINING: i32 = 0;
/// The member epoch of a leave.
pub(super) const LEAVING: i32 = -1;
/// The member epoch of a static member that leaves temporarily.
pub(super) const LEAVING_STATIC: i32 = -2;
/// The first version of OffsetCommit that supports member epochs.
const COMMIT_VERSION_WITH_EPOCHS: i16 = 9;
/// The first version of TxnOffsetCommit that can return STALE_MEMBER_EPOCH (KIP-1319).
const STALE_MEMBER_EPOCH_IN_TRANSACTION_SINCE: i16 = 6;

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

/// The member that an offset commit names.
pub(super) struct Committer {
    pub(super) epoch: i32,
    /// Whether it uses the classic protocol in a consumer group.
    pub(super) is_classic: bool,
}

/// Validates an offset commit (Kafka's `validateOffsetCommit`). `member` is `None` if the group has
/// no such member.
///
/// An older member epoch is accepted if `owned_since_epoch` returns `true`: the member must have
/// owned every committed partition since that epoch (KIP-1251).
pub(super) fn check_commit_epoch(
    group_type: &str,
    commit: &CommitOffsets,
    is_group_empty: bool,
    member: Option<Committer>,
    owned_since_epoch: impl FnOnce() -> bool,
) -> Result<(), GroupError> {
    let identity = &commit.identity;
    let in_transaction = commit.transaction.is_some();
    // A transactional producer may omit the member id and epoch.
    let is_anonymous =
        in_transaction && identity.member_id.is_empty() && identity.instance_id.is_none();
    if identity.generation < 0 && (is_group_empty || is_anonymous) {
        return Ok(());
    }
    let member = member.ok_or(GroupError::UnknownMemberId)?;
    if !in_transaction && !member.is_classic && commit.version < COMMIT_VERSION_WITH_EPOCHS {
        return Err(GroupError::UnsupportedVersion(format!(
            "OffsetCommit version 9 or above must be used by members using the {group_type} group protocol"
        )));
    }
    if identity.generation == member.epoch
        || identity.generation < member.epoch && owned_since_epoch()
    {
        return Ok(());
    }
    let is_old_producer =
        in_transaction && commit.version < STALE_MEMBER_EPOCH_IN_TRANSACTION_SINCE;
    Err(if member.is_classic || is_old_producer {
        GroupError::IllegalGeneration
    } else {
        GroupError::StaleMemberEpoch
    })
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
