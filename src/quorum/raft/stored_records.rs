//! The on-disk encoding of metadata records: a kind, the version of its fields, a length, and the
//! fields.
//!
//! The encoding is separate from [`MetadataRecord`], so that the in-memory type can change. The
//! length lets a reader skip and report unknown kinds and versions. Invariant: every record that a
//! released broker stored is still read with the same meaning.
//!
//! - A new record is a new kind in the `later` list.
//! - A new field is a new version of its kind, and the older versions stay readable. No kind has a
//!   second version yet; the first will need its own arms in `write` and `read`, and must leave
//!   [`FirstRecord`] unchanged.
//! - A node stops at an unknown record. Every kind and version newer than stored format 2 therefore
//!   needs a line in [`LEVELS`], and is written only once the cluster is at that level.

use serde::{Deserialize, Serialize};

use milena_metadata::MetadataRecord;
use milena_metadata::deleted_topics::{Restoration, RestoredPartition, Retention};
use milena_metadata::mirrors::{Mirror, MirrorPartition, MirrorTopic, TransactionOutcome};
use milena_metadata::records::{
    BrokerMode, ConfigResource, EndpointRecord, FencingReason, PlannedMove,
};
use milena_security::{
    Acl, DelegationToken, QuotaEntity, QuotaValue, ScramCredential, ScramMechanism,
};
use milena_wire::codec::{CodecError, decode, encode};
use milena_wire::model::operations::ClusterRebalance;
use milena_wire::model::{BrokerId, DirectoryId, RemoteLog, TopicId, Uuid};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredRecord {
    kind: u16,
    version: u16,
    /// The encoded fields, in declaration order.
    fields: Vec<u8>,
}

/// The number of kinds in stored format 2. Every node reads their version 0.
const KINDS_OF_FORMAT_2: u16 = 13;

/// The kind and version of each later record, and the level of `milena.metadata.version` from which
/// every node can read it.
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
    (23, 0, 3),
    (24, 0, 3),
    (25, 0, 4),
    (26, 0, 4),
    (27, 0, 4),
    (28, 0, 6),
    (29, 0, 6),
    (30, 0, 6),
    (31, 0, 6),
    (32, 0, 7),
    (33, 0, 7),
    (34, 0, 7),
    (35, 0, 7),
    (36, 0, 7),
    (37, 0, 7),
];

fn level_in(levels: &[(u16, u16, i16)], kind: u16, version: u16) -> Option<i16> {
    if kind < KINDS_OF_FORMAT_2 && version == 0 {
        return Some(0);
    }
    let (_, _, level) = levels
        .iter()
        .find(|(k, v, _)| (*k, *v) == (kind, version))?;
    Some(*level)
}

impl StoredRecord {
    /// Returns the feature level that this record requires, or `None` if it is missing from
    /// [`LEVELS`] and must not be written.
    pub(super) fn level(&self) -> Option<i16> {
        level_in(LEVELS, self.kind, self.version)
    }
}

/// Why a stored record cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnreadableRecord {
    /// A newer release wrote it.
    #[error(
        "metadata record has unknown kind {kind}, version {version}; start the Milena release that \
         wrote it, or a later one"
    )]
    Unknown { kind: u16, version: u16 },
    /// The fields do not match the kind.
    #[error("malformed metadata record: {0}")]
    Damaged(#[from] CodecError),
}

/// Declares each kind's number and the fields of its version 0. For the `first` kinds, the number
/// is also the variant index in stored format 1, which had neither versions nor lengths.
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
        23 RemoteLog { topic_id: TopicId, partition: i32, log: RemoteLog }
        24 RemoteDeletion { topic_id: TopicId, is_pending: bool }
        25 BrokerMode { id: BrokerId, mode: BrokerMode }
        26 Rebalance { rebalance: Box<ClusterRebalance> }
        27 PartitionMove { topic_id: TopicId, partition: i32, planned: Option<PlannedMove> }
        28 Mirror { name: String, mirror: Option<Box<Mirror>> }
        29 MirrorTopic { topic_id: TopicId, topic: Option<MirrorTopic> }
        30 MirrorPartition { topic_id: TopicId, partition: i32, mirror: Option<Box<MirrorPartition>> }
        31 SkippedProducerIds { start: i64, end: i64 }
        32 FirstCopy { topic_id: TopicId, partition: i32, restarts: Option<u8> }
        33 FirstOwnEpoch { topic_id: TopicId, partition: i32, epoch: i32 }
        34 TransactionOutcomes { outcomes: Vec<TransactionOutcome> }
        35 RetainTopic { id: TopicId, retention: Box<Retention> }
        36 RestoredTopic { id: TopicId, restoration: Restoration }
        37 RestoredPartition { topic_id: TopicId, partition: i32, restored: RestoredPartition }
    }
}

#[cfg(test)]
mod tests;
