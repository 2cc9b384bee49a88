//! Metadata records as they are stored: each with its kind, the version of its fields, and a length.
//!
//! Apart from the records in memory, so that those can change. Whoever adds a field to a
//! [`MetadataRecord`] writes it as the next version of its kind, and reads the older ones for good; a
//! new record is a new kind, among the `later` ones. No kind has a second version yet: the first one needs
//! arms of its own in `write` and `read`, and leaves [`FirstRecord`] as it is. Kinds and versions that are not known can be named, and passed over as
//! far as their length goes. Invariant: what a released broker stored is read as what it was.
//!
//! A node stops at a record that it does not know. Whatever is newer than stored
//! format 2 therefore has a line in [`LEVELS`], and is written once the cluster is at that level.

use serde::{Deserialize, Serialize};

use milena_metadata::MetadataRecord;
use milena_metadata::records::{ConfigResource, EndpointRecord, FencingReason};
use milena_security::{
    Acl, DelegationToken, QuotaEntity, QuotaValue, ScramCredential, ScramMechanism,
};
use milena_storage::quorum_log::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, DirectoryId, TopicId, Uuid};

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredRecord {
    kind: u16,
    version: u16,
    /// The fields in their order.
    fields: Vec<u8>,
}

/// The kinds of stored format 2, which each node reads in their version 0.
const KINDS_OF_FORMAT_2: u16 = 13;

/// Kind and version of each later record, and the level of `milena.metadata.version` that says that
/// every node reads it.
const LEVELS: &[(u16, u16, i16)] = &[
    (13, 0, 1),
    (14, 0, 1),
    (15, 0, 2),
    (16, 0, 2),
    (17, 0, 2),
    (18, 0, 2),
    (19, 0, 2),
    (20, 0, 2),
    (21, 0, 2),
    (22, 0, 2),
];

fn level_in(levels: &[(u16, u16, i16)], kind: u16, version: u16) -> Option<i16> {
    if kind < KINDS_OF_FORMAT_2 && version == 0 {
        return Some(0);
    }
    let mut levels = levels.iter();
    let (_, _, level) = levels.find(|(k, v, _)| (*k, *v) == (kind, version))?;
    Some(*level)
}

impl StoredRecord {
    /// The level that the cluster must be at before this is written; none for a record that was
    /// forgotten in [`LEVELS`], and is never written.
    pub(super) fn level(&self) -> Option<i16> {
        level_in(LEVELS, self.kind, self.version)
    }
}

/// Why a stored record is none of ours.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnreadableRecord {
    /// A later broker wrote it.
    #[error(
        "a metadata record is of kind {kind}, version {version}, which this broker does not know: \
         start the newer Milena that wrote it, or a later one"
    )]
    Unknown { kind: u16, version: u16 },
    /// Its fields are not what its kind has.
    #[error("a metadata record: {0}")]
    Damaged(#[from] CodecError),
}

/// The kinds with the fields of their first version. A number is the kind's, and for the first ones its
/// place among the records of the first release, which had neither versions nor lengths.
macro_rules! kinds {
    (
        first { $($number:literal $kind:ident { $($field:ident: $type:ty),* })* }
        later { $($later:literal $new:ident { $($part:ident: $of:ty),* })* }
    ) => {
        /// A record as the first release stored it.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub(super) enum FirstRecord {
            $($kind { $($field: $type),* },)*
        }

        impl From<FirstRecord> for MetadataRecord {
            fn from(record: FirstRecord) -> MetadataRecord {
                match record {
                    $(FirstRecord::$kind { $($field),* } => MetadataRecord::$kind { $($field),* },)*
                }
            }
        }

        kinds! {
            $($number $kind { $($field: $type),* })*
            $($later $new { $($part: $of),* })*
        }
    };
    ($($number:literal $kind:ident { $($field:ident: $type:ty),* })*) => {
        impl StoredRecord {
            pub(super) fn write(record: &MetadataRecord) -> Result<StoredRecord, CodecError> {
                let (kind, fields) = match record {
                    $(MetadataRecord::$kind { $($field),* } => {
                        let fields: ($(&$type,)*) = ($($field,)*);
                        ($number, encode(&fields)?)
                    })*
                };
                Ok(StoredRecord { kind, version: 0, fields })
            }

            pub(super) fn read(&self) -> Result<MetadataRecord, UnreadableRecord> {
                Ok(match (self.kind, self.version) {
                    $(($number, 0) => {
                        let ($($field,)*): ($($type,)*) = decode(&self.fields)?;
                        MetadataRecord::$kind { $($field),* }
                    })*
                    (kind, version) => return Err(UnreadableRecord::Unknown { kind, version }),
                })
            }
        }
    };
}

kinds! {
    first {
        0 Topic { name: String, id: TopicId }
        1 RemoveTopic { id: TopicId }
        2 Partition {
            topic_id: TopicId,
            partition: i32,
            replicas: Vec<BrokerId>,
            directories: Vec<DirectoryId>,
            isr: Vec<BrokerId>,
            leader: BrokerId,
            leader_epoch: i32,
            partition_epoch: i32
        }
        3 PartitionChange {
            topic_id: TopicId,
            partition: i32,
            isr: Option<Vec<BrokerId>>,
            leader: Option<BrokerId>,
            replicas: Option<(Vec<BrokerId>, Vec<DirectoryId>)>
        }
        4 Config { resource: ConfigResource, key: String, value: Option<String> }
        5 RegisterBroker {
            id: BrokerId,
            incarnation: Uuid,
            broker_epoch: i64,
            endpoints: Vec<EndpointRecord>,
            rack: Option<String>,
            directories: Vec<DirectoryId>
        }
        6 FenceBroker { id: BrokerId, fenced: bool }
        7 UnregisterBroker { id: BrokerId }
        8 ProducerIds { next: i64 }
        9 FeatureLevel { name: String, level: i16 }
        10 RaiseLeaderEpochs { broker: BrokerId }
        11 BrokerDirectories { id: BrokerId, online: Vec<DirectoryId>, cordoned: Vec<DirectoryId> }
        12 AssignDirectory {
            broker: BrokerId,
            directory: DirectoryId,
            partitions: Vec<(TopicId, Vec<i32>)>
        }
    }
    later {
        13 PartitionReassignment {
            topic_id: TopicId,
            partition: i32,
            adding: Vec<BrokerId>,
            removing: Vec<BrokerId>
        }
        14 EligibleLeaders {
            topic_id: TopicId,
            partition: i32,
            eligible: Vec<BrokerId>,
            last_known: Vec<BrokerId>
        }
        15 Acl { acl: Acl }
        16 RemoveAcl { acl: Acl }
        17 ScramCredential {
            user: String,
            mechanism: ScramMechanism,
            credential: ScramCredential
        }
        18 RemoveScramCredential { user: String, mechanism: ScramMechanism }
        19 ClientQuota { entity: QuotaEntity, key: String, value: Option<QuotaValue> }
        20 DelegationToken { token: DelegationToken }
        21 RemoveDelegationToken { id: String }
        22 FencingReason { id: BrokerId, reason: FencingReason }
    }
}

#[cfg(test)]
#[path = "stored_records_tests.rs"]
mod tests;
