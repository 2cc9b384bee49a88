//! One member of a classic group (Kafka's `ClassicGroupMember`).
//!
//! Members are modified only through [`super::members::Members`], which maintains the derived
//! counts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::Ticket;
use crate::group::sizes::classic_member_bytes;
use crate::member::Client;

/// A member of a classic group.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: Arc<str>,
    /// `group.instance.id`, if it is static.
    pub instance_id: Option<Arc<str>>,
    pub client: Client,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The supported protocols and their metadata, in order of preference and without duplicates. A
    /// member loaded from the log has only the selected protocol.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// The assignment from the leader; may be empty.
    pub assignment: Bytes,
    /// The parked JoinGroup request, waiting for the join phase to complete.
    pub(super) join: Option<Ticket>,
    /// The parked SyncGroup request, waiting for the leader's assignment.
    pub(super) sync: Option<Ticket>,
    /// Whether the member has not been part of a generation yet. Its client may not know the member
    /// id.
    pub(super) is_new: bool,
}

impl Member {
    /// Returns the member's metadata for a protocol, or `None` if it does not support it.
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols
            .iter()
            .find(|(name, _)| **name == *protocol)
            .map(|(_, metadata)| metadata)
    }

    /// Returns the approximate memory of the member, apart from its assignment.
    pub(super) fn bytes(&self) -> usize {
        let names = [&self.client.id].into_iter().chain(&self.instance_id);
        classic_member_bytes(names, &self.protocols)
    }

    /// Whether the member has a parked request and therefore need not send heartbeats.
    pub(super) fn is_waiting(&self) -> bool {
        self.join.is_some() || self.sync.is_some()
    }

    pub(super) fn session_timeout(&self) -> Duration {
        duration(self.session_timeout_ms)
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        duration(self.rebalance_timeout_ms)
    }
}

/// Converts a timeout from a request. Negative values become zero.
pub(super) fn duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
