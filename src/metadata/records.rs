//! The records of the metadata log. Each one is a single change of the cluster metadata.
//!
//! The schema is Milena's own, not Kafka's. `quorum/raft/stored_records.rs` defines the encoding
//! and describes how to add a record or a field. The types nested in a record are serialized as
//! they are, so changing one requires a new version of every record that contains it.

use serde::{Deserialize, Serialize};

use crate::deleted_topics::{Restoration, RestoredPartition, Retention};
use crate::mirrors::{Mirror, MirrorPartition, MirrorTopic, TransactionOutcome};
use milena_security::{
    Acl, DelegationToken, QuotaEntity, QuotaValue, ScramCredential, ScramMechanism,
};
use milena_wire::model::operations::ClusterRebalance;
use milena_wire::model::{BrokerId, DirectoryId, RemoteLog, TopicId};

/// The kind of a configurable resource (`ConfigResource.Type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ResourceKind {
    /// A topic, by name.
    Topic,
    /// A broker by its id, or all brokers when the name is empty.
    Broker,
    /// A consumer group, by id.
    Group,
    /// A client-metrics subscription, by name.
    ClientMetrics,
}

/// A resource that has a configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigResource {
    pub kind: ResourceKind,
    /// The name; empty for the cluster-wide broker default.
    pub name: String,
}

impl ConfigResource {
    /// The cluster-wide defaults of the brokers.
    pub(crate) const ALL_BROKERS: ConfigResource = ConfigResource {
        kind: ResourceKind::Broker,
        name: String::new(),
    };

    pub(crate) fn topic(name: &str) -> ConfigResource {
        ConfigResource {
            kind: ResourceKind::Topic,
            name: name.to_owned(),
        }
    }
}

/// An advertised listener of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointRecord {
    /// The listener's name, for example `PLAINTEXT`.
    pub listener: String,
    pub host: String,
    pub port: u16,
}

/// Why the controller fenced a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FencingReason {
    /// Its session expired without a heartbeat.
    Silent,
    /// Its process exited.
    Ended,
    /// It requested a controlled shutdown.
    Stopped,
}

/// The mode that an operator has set for a broker id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerMode {
    Active,
    /// The broker leads only partitions that no other replica can lead.
    Maintenance,
    /// The broker may not register with any of these log directories.
    Decommissioned {
        directories: Vec<DirectoryId>,
    },
}

/// A partition's move in a rebalance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The replicas on which the plan is based.
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// The estimated bytes to copy, for all new replicas together.
    pub bytes: u64,
    /// Whether its reassignment has started.
    pub is_started: bool,
}

impl PlannedMove {
    /// Returns the brokers that receive a replica.
    pub fn adding(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// One change of the cluster's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataRecord {
    /// Creates a topic, or restores a retained one. Records for its partitions follow.
    Topic { name: String, id: TopicId },
    /// Deletes a topic with its partitions and its configuration, or purges a retained one.
    RemoveTopic { id: TopicId },
    /// Creates or replaces a partition. A topic's partitions are created in index order.
    Partition {
        topic_id: TopicId,
        partition: i32,
        /// The brokers that hold a replica, the preferred leader first.
        replicas: Vec<BrokerId>,
        /// The replicas' log directories, in the same order; zero means "the broker chooses".
        directories: Vec<DirectoryId>,
        isr: Vec<BrokerId>,
        /// The leader, or `BrokerId::NONE`.
        leader: BrokerId,
        leader_epoch: i32,
        /// Incremented by every change of the partition.
        partition_epoch: i32,
    },
    /// Changes a partition and increments its partition epoch. Fields that are `None` are
    /// unchanged.
    PartitionChange {
        topic_id: TopicId,
        partition: i32,
        isr: Option<Vec<BrokerId>>,
        /// The new leader. Increments the leader epoch, even if the leader is the same.
        leader: Option<BrokerId>,
        /// The new replicas and their directories.
        replicas: Option<(Vec<BrokerId>, Vec<DirectoryId>)>,
    },
    /// Sets a configuration value, or deletes it if `value` is `None`.
    Config {
        resource: ConfigResource,
        key: String,
        value: Option<String>,
    },
    /// Registers a broker, replacing any earlier registration.
    RegisterBroker {
        id: BrokerId,
        /// Identifies one start of the broker's process.
        incarnation: milena_wire::model::Uuid,
        /// Increases with each new incarnation.
        broker_epoch: i64,
        /// The advertised listeners.
        endpoints: Vec<EndpointRecord>,
        rack: Option<String>,
        directories: Vec<DirectoryId>,
    },
    /// Fences or unfences a broker.
    FenceBroker { id: BrokerId, fenced: bool },
    /// Removes a broker from the cluster.
    UnregisterBroker { id: BrokerId },
    /// Allocates the producer ids below `next`.
    ProducerIds {
        /// The first id of the next block.
        next: i64,
    },
    /// Finalizes a feature level; level 0 removes the feature.
    FeatureLevel {
        /// The feature, for example `metadata.version`.
        name: String,
        level: i16,
    },
    /// Increments the leader epoch and partition epoch of every partition that a broker leads,
    /// after it may have lost unflushed records. A single record avoids writing one per partition
    /// after each crash.
    RaiseLeaderEpochs { broker: BrokerId },
    /// Updates the online (KIP-858) and cordoned (KIP-1066) log directories of a running broker.
    BrokerDirectories {
        id: BrokerId,
        online: Vec<DirectoryId>,
        /// The directories that accept no new replicas.
        cordoned: Vec<DirectoryId>,
    },
    /// Assigns replicas of a broker to a log directory (KIP-858) and increments their partition
    /// epochs. One record covers many partitions, to keep the creation of large topics cheap.
    AssignDirectory {
        broker: BrokerId,
        directory: DirectoryId,
        /// The partitions, by topic.
        partitions: Vec<(TopicId, Vec<i32>)>,
    },
    /// Starts, replaces or ends a reassignment (KIP-455). It changes no epoch; the accompanying
    /// `PartitionChange` does.
    PartitionReassignment {
        topic_id: TopicId,
        partition: i32,
        /// The replicas being added. Both lists are empty when the reassignment has ended.
        adding: Vec<BrokerId>,
        /// The replicas being removed.
        removing: Vec<BrokerId>,
    },
    /// Updates the eligible leader replicas (KIP-966). It changes no epoch.
    EligibleLeaders {
        topic_id: TopicId,
        partition: i32,
        /// Replicas outside the ISR that have every committed record.
        eligible: Vec<BrokerId>,
        /// Replicas that were eligible until an unclean shutdown.
        last_known: Vec<BrokerId>,
    },
    /// Creates an ACL.
    Acl { acl: Acl },
    /// Deletes an ACL.
    RemoveAcl { acl: Acl },
    /// Sets a user's SCRAM credential for one mechanism.
    ScramCredential {
        user: String,
        mechanism: ScramMechanism,
        credential: ScramCredential,
    },
    /// Deletes a user's SCRAM credential for one mechanism.
    RemoveScramCredential {
        user: String,
        mechanism: ScramMechanism,
    },
    /// Sets a quota, or deletes it if `value` is `None`.
    ClientQuota {
        entity: QuotaEntity,
        /// The quota's name, for example `producer_byte_rate`.
        key: String,
        value: Option<QuotaValue>,
    },
    /// Creates or renews a delegation token.
    DelegationToken { token: DelegationToken },
    /// Deletes a delegation token.
    RemoveDelegationToken { id: String },
    /// Gives the reason for the `FenceBroker` record that follows. It is used only by `milena why`,
    /// and does not change the image.
    FencingReason { id: BrokerId, reason: FencingReason },
    /// Replaces the state of a partition's remote tier. It changes no epoch.
    RemoteLog {
        topic_id: TopicId,
        partition: i32,
        log: RemoteLog,
    },
    /// Records that the objects of a deleted topic must be removed from the object store, or that
    /// they have been.
    RemoteDeletion { topic_id: TopicId, is_pending: bool },
    /// Sets a broker's mode.
    BrokerMode { id: BrokerId, mode: BrokerMode },
    /// Starts, updates or ends the rebalance. Its end removes the remaining moves.
    Rebalance { rebalance: Box<ClusterRebalance> },
    /// Adds or updates a move of the running rebalance, or removes it if `planned` is `None`.
    PartitionMove {
        topic_id: TopicId,
        partition: i32,
        planned: Option<PlannedMove>,
    },
    /// Creates or replaces a mirror, or deletes it if `mirror` is `None`.
    Mirror {
        name: String,
        mirror: Option<Box<Mirror>>,
    },
    /// Sets the origin and the mode of a mirror topic, or forgets them if `topic` is `None`.
    MirrorTopic {
        topic_id: TopicId,
        topic: Option<MirrorTopic>,
    },
    /// Sets the state of a mirror topic's partition, or forgets it. It changes no epoch.
    MirrorPartition {
        topic_id: TopicId,
        partition: i32,
        mirror: Option<Box<MirrorPartition>>,
    },
    /// Records which producer ids were skipped for mirrors.
    SkippedProducerIds { start: i64, end: i64 },
    /// Sets [`PartitionImage::first_copy_restarts`](crate::PartitionImage::first_copy_restarts).
    FirstCopy {
        topic_id: TopicId,
        partition: i32,
        restarts: Option<u8>,
    },
    /// Sets the lowest leader epoch of the batches that a promoted partition has not copied.
    FirstOwnEpoch {
        topic_id: TopicId,
        partition: i32,
        epoch: i32,
    },
    /// Replaces the outcomes of the transactions that were promoted with their topics.
    TransactionOutcomes { outcomes: Vec<TransactionOutcome> },
    /// Keeps the current state of a topic, which the next record deletes.
    RetainTopic {
        id: TopicId,
        retention: Box<Retention>,
    },
    /// Records that a topic has been restored.
    RestoredTopic {
        id: TopicId,
        restoration: Restoration,
    },
    /// Sets the state of a restored partition. It changes no epoch.
    RestoredPartition {
        topic_id: TopicId,
        partition: i32,
        restored: RestoredPartition,
    },
}

impl MetadataRecord {
    /// Returns the record that sets a cluster-wide default of the brokers.
    pub(crate) fn broker_default(key: &str, value: String) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::ALL_BROKERS,
            key: key.to_owned(),
            value: Some(value),
        }
    }
}
