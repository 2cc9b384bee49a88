//! The messages between the controller, quorum and metadata actors.
//!
//! The controller proposes records. The quorum replicates each entry to a majority and then sends
//! it to every subscriber in log order; the metadata actor and the controller replay it. Invariant:
//! each subscriber receives [`Committed`] once per index, in order, and it is sent before the reply
//! to the entry's [`Propose`].

use std::sync::Arc;

use actix::prelude::*;

use milena_metadata::MetadataRecord;
pub use milena_metadata::controller::ProposeError;
use milena_wire::model::BrokerId;

/// Appends these records to the metadata log in one entry. Returns the entry's index once it is
/// durable on a majority and has been sent to every subscriber as [`Committed`].
#[derive(Debug, Clone, Message)]
#[rtype(result = "Result<u64, ProposeError>")]
pub struct Propose(pub Vec<MetadataRecord>);

/// A committed entry. Entries without records (elections, membership changes) are sent too, so that
/// subscribers see every index.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Committed {
    pub index: u64,
    pub records: Arc<[MetadataRecord]>,
}

/// A snapshot that replaces the subscriber's whole state. Its records come from
/// `Image::to_records`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct SnapshotInstalled {
    /// The index of the last entry that the snapshot includes.
    pub index: u64,
    pub records: Arc<[MetadataRecord]>,
}

/// The quorum's leader changed. When this node becomes the leader, all entries of earlier terms
/// have already been sent as [`Committed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct LeadershipChanged {
    pub leads: bool,
    /// The current leader, if known.
    pub leader: Option<BrokerId>,
}

/// Rechecks the free space of the metadata log after its disk was full. Returns true if the disk is
/// still full and this node is still the leader.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub struct CheckFreeSpace;

/// The recipients of one subscriber. It first receives the current state, if any, as
/// [`SnapshotInstalled`].
#[derive(Debug, Clone)]
pub struct Subscriber {
    pub committed: Recipient<Committed>,
    pub installed: Recipient<SnapshotInstalled>,
    pub leadership: Option<Recipient<LeadershipChanged>>,
}
