//! The session and rebalance deadlines of a consumer group.

use std::sync::Arc;

use crate::group::sessions::MemberDeadline;

/// The timers of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deadline {
    /// The member must send a heartbeat.
    Session(Arc<str>),
    /// The member must revoke its partitions.
    Revocation(Arc<str>),
    /// A classic member must rejoin.
    Join(Arc<str>),
    /// A classic member must send SyncGroup.
    Sync(Arc<str>),
    /// The regex subscriptions must be resolved again.
    RegexRefresh,
}

impl MemberDeadline for Deadline {
    const OF_MEMBER: &[fn(Arc<str>) -> Deadline] = &[
        Deadline::Session,
        Deadline::Revocation,
        Deadline::Join,
        Deadline::Sync,
    ];

    fn session(member: Arc<str>) -> Deadline {
        Deadline::Session(member)
    }

    fn as_session(&self) -> Option<&Arc<str>> {
        match self {
            Deadline::Session(member) => Some(member),
            _ => None,
        }
    }
}
