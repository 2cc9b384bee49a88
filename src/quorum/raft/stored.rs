//! The on-disk encoding of the quorum's entries, vote, membership and snapshots.
//!
//! openraft's own types are not stored, so upgrading openraft does not change the format. bincode
//! identifies fields and variants only by position: new ones must be added at the end to keep
//! existing data readable. Invariant: every value round-trips unchanged.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};

use super::disk::DiskFailure;
use super::stored_records::{FirstRecord, StoredRecord, UnreadableRecord};
use super::types::{
    Entry, LeaderId, LogId, Membership, Records, SnapshotMeta, StoredMembership, Vote,
};
use milena_metadata::MetadataRecord;
use milena_wire::CollectTree as _;
use milena_wire::codec::{CodecError, decode, encode};

/// An entry's index and the leader that wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredLogId {
    term: u64,
    leader: u64,
    index: u64,
}

impl From<LogId> for StoredLogId {
    fn from(id: LogId) -> StoredLogId {
        StoredLogId {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<StoredLogId> for LogId {
    fn from(id: StoredLogId) -> LogId {
        LogId {
            leader_id: LeaderId {
                term: id.term,
                node_id: id.leader,
            },
            index: id.index,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<Vote> for StoredVote {
    fn from(vote: Vote) -> StoredVote {
        StoredVote {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<StoredVote> for Vote {
    fn from(vote: StoredVote) -> Vote {
        if vote.committed {
            Vote::new_committed(vote.term, vote.node)
        } else {
            Vote::new(vote.term, vote.node)
        }
    }
}

/// The voters, and the addresses of all members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredMembers {
    /// Has two sets during a joint membership.
    voters: Vec<BTreeSet<u64>>,
    addresses: BTreeMap<u64, String>,
}

impl From<&Membership> for StoredMembers {
    fn from(members: &Membership) -> StoredMembers {
        StoredMembers {
            voters: members.get_joint_config().clone(),
            addresses: members
                .nodes()
                .map(|(id, node)| (*id, node.addr.clone()))
                .collect_tree(),
        }
    }
}

impl From<StoredMembers> for Membership {
    fn from(members: StoredMembers) -> Membership {
        let mut addresses = members.addresses;
        for voter in members.voters.iter().flatten() {
            addresses.entry(*voter).or_default();
        }
        let nodes: BTreeMap<u64, BasicNode> = addresses
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }))
            .collect_tree();
        // openraft rejects a membership without voters; its default stands for "no membership".
        Membership::new(members.voters, nodes).unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum StoredPayload {
    Blank,
    /// Stored format 1; read, but no longer written.
    FirstRecords(Vec<FirstRecord>),
    Members(StoredMembers),
    Records(Vec<StoredRecord>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredEntry {
    id: StoredLogId,
    payload: StoredPayload,
}

impl StoredEntry {
    pub(super) fn write(entry: &Entry) -> Result<Vec<u8>, CodecError> {
        encode(&StoredEntry::of(entry)?)
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Entry, DiskFailure> {
        Ok(decode::<StoredEntry>(bytes)?.into_entry()?)
    }

    pub(super) fn of(entry: &Entry) -> Result<StoredEntry, CodecError> {
        Ok(StoredEntry {
            id: entry.log_id.into(),
            payload: match &entry.payload {
                EntryPayload::Blank => StoredPayload::Blank,
                EntryPayload::Normal(records) => StoredPayload::Records(write_records(&records.0)?),
                EntryPayload::Membership(members) => StoredPayload::Members(members.into()),
            },
        })
    }

    pub(super) fn into_entry(self) -> Result<Entry, UnreadableRecord> {
        Ok(Entry {
            log_id: self.id.into(),
            payload: match self.payload {
                StoredPayload::Blank => EntryPayload::Blank,
                StoredPayload::FirstRecords(records) => {
                    let records = records.into_iter().map(MetadataRecord::from);
                    EntryPayload::Normal(Records(records.collect()))
                }
                StoredPayload::Members(members) => EntryPayload::Membership(members.into()),
                StoredPayload::Records(records) => {
                    EntryPayload::Normal(Records(read_records(&records)?.into()))
                }
            },
        })
    }
}

/// Converts records to their stored form.
pub(super) fn write_records(records: &[MetadataRecord]) -> Result<Vec<StoredRecord>, CodecError> {
    records.iter().map(StoredRecord::write).collect()
}

fn read_records(records: &[StoredRecord]) -> Result<Vec<MetadataRecord>, UnreadableRecord> {
    records.iter().map(StoredRecord::read).collect()
}

/// Encodes the records of a snapshot for transfer.
pub(super) fn records_to_send(records: &[MetadataRecord]) -> Result<Vec<u8>, CodecError> {
    encode(&write_records(records)?)
}

/// Decodes the records of a received snapshot.
pub(super) fn records_received(bytes: &[u8]) -> Result<Vec<MetadataRecord>, DiskFailure> {
    Ok(read_records(&decode::<Vec<StoredRecord>>(bytes)?)?)
}

/// A snapshot of the state up to one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StateSnapshot {
    head: SnapshotHead,
    /// The records that rebuild the image.
    pub(super) records: Vec<MetadataRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) last: Option<StoredLogId>,
    members_at: Option<StoredLogId>,
    members: StoredMembers,
}

/// A snapshot of stored format 1. Later formats write this with an empty record list, followed by
/// their records.
type FirstSnapshot = (SnapshotHead, Vec<FirstRecord>);

impl From<&SnapshotMeta> for SnapshotHead {
    fn from(meta: &SnapshotMeta) -> SnapshotHead {
        SnapshotHead {
            last: meta.last_log_id.map(StoredLogId::from),
            members_at: meta.last_membership.log_id().map(StoredLogId::from),
            members: meta.last_membership.membership().into(),
        }
    }
}

impl From<SnapshotHead> for SnapshotMeta {
    fn from(head: SnapshotHead) -> SnapshotMeta {
        let members_at = head.members_at.map(LogId::from);
        SnapshotMeta {
            last_log_id: head.last.map(LogId::from),
            last_membership: StoredMembership::new(members_at, head.members.into()),
        }
    }
}

impl StateSnapshot {
    pub(super) fn new(
        last: Option<LogId>,
        members: &StoredMembership,
        records: Vec<MetadataRecord>,
    ) -> StateSnapshot {
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: members.clone(),
        };
        let head = SnapshotHead::from(&meta);
        StateSnapshot { head, records }
    }

    pub(super) fn write(&self) -> Result<Vec<u8>, CodecError> {
        let none: [FirstRecord; 0] = [];
        encode(&((&self.head, none.as_slice()), write_records(&self.records)?))
    }

    pub(super) fn read(bytes: &[u8]) -> Result<StateSnapshot, DiskFailure> {
        match decode::<FirstSnapshot>(bytes) {
            Ok((head, records)) => {
                let records = records.into_iter().map(MetadataRecord::from).collect();
                Ok(StateSnapshot { head, records })
            }
            Err(CodecError::LeftOver(_)) => {
                let read: (FirstSnapshot, Vec<StoredRecord>) = decode(bytes)?;
                let ((head, _), records) = read;
                let records = read_records(&records)?;
                Ok(StateSnapshot { head, records })
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        self.head.clone().into()
    }
}

#[cfg(test)]
mod tests;
