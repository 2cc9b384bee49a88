//! The type configuration for openraft. `stored` has separate types for the stored and transmitted
//! forms.

use std::fmt;
use std::sync::Arc;

use openraft::type_config::alias;
use openraft::{BasicNode, EntryPayload};

use super::runtime::Runtime;
use milena_metadata::MetadataRecord;
use milena_wire::model::BrokerId;

/// The payload of one metadata log entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Records(pub(super) Arc<[MetadataRecord]>);

impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} metadata records", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// The metadata quorum's types for openraft.
    pub QuorumTypes:
        D = Records,
        R = (),
        NodeId = u64,
        Node = BasicNode,
        AsyncRuntime = Runtime,
);

pub(super) type Entry = alias::EntryOf<QuorumTypes>;
pub(super) type LeaderId = alias::LeaderIdOf<QuorumTypes>;
pub(super) type LogId = alias::LogIdOf<QuorumTypes>;
pub(super) type Vote = alias::VoteOf<QuorumTypes>;
pub(super) type Membership = openraft::Membership<u64, BasicNode>;
pub(super) type StoredMembership = alias::StoredMembershipOf<QuorumTypes>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<QuorumTypes>;
/// A snapshot whose data is its encoded records.
pub(super) type Snapshot = alias::SnapshotOf<QuorumTypes, Vec<u8>>;
pub(super) type Metrics = openraft::RaftMetrics<QuorumTypes>;
pub(super) type ServerMetrics = openraft::metrics::RaftServerMetrics<QuorumTypes>;

/// Converts openraft's node id to a broker id.
pub(super) fn broker_id(id: u64) -> BrokerId {
    i32::try_from(id).map_or(BrokerId::NONE, BrokerId)
}

/// Returns the number of metadata records in an entry.
pub(super) fn record_count(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(records) => records.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}
