//! The controller's requests and replies.
//!
//! A reply has one item per request item, in the same order. `api` rejects duplicates within a
//! request before it calls the controller. Nodes serialize these types as they are
//! (`cluster/controller_messages.rs`), so changing one requires a new version of every
//! message that contains it.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::candidates::{IntactCopies, LogEndReport};
use super::deleted_topics::RetentionChange;
use super::features::FeatureUpdate;
use super::mirrors::MirrorChange;
use super::operations::{LoadReport, LoadSummary};
use crate::config_layers::ConfigSource;
use crate::records::{ConfigResource, EndpointRecord, MetadataRecord};
use crate::refusal::Refusal;
use crate::waiting_moves::SlowCopies;
use milena_security::{
    Acl, AclFilter, DelegationToken, QuotaEntity, QuotaValue, ScramCredential, ScramMechanism,
};
use milena_wire::model::election::ElectionPlans;
use milena_wire::model::operations::{self, ClusterRebalancePlan};
use milena_wire::model::{
    BrokerId, DirectoryId, LeaderEpoch, RemoteLogChange, Timestamp, TopicId, Uuid,
};

/// A request to the controller. With `validate_only`, it is validated but changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Creates topics; each succeeds or fails independently.
    CreateTopics {
        topics: Vec<NewTopic>,
        validate_only: bool,
    },
    /// Deletes topics; each succeeds or fails independently.
    DeleteTopics { topics: Vec<TopicRef> },
    /// Adds partitions to topics; each topic succeeds or fails independently.
    CreatePartitions {
        topics: Vec<NewPartitions>,
        validate_only: bool,
    },
    /// Alters configurations, atomically for each resource.
    AlterConfigs {
        resources: Vec<(ConfigResource, Vec<ConfigOperation>)>,
        /// Whether this is the legacy AlterConfigs, which resets every key that it omits. All
        /// operations are then [`Operation::Set`].
        replace: bool,
        validate_only: bool,
    },
    /// Registers a broker that is starting.
    RegisterBroker(BrokerRegistration),
    /// Fences a broker whose session has expired, or unfences it.
    FenceBroker { broker: BrokerId, fenced: bool },
    /// A heartbeat that unfences its broker or requests a controlled shutdown.
    Heartbeat(Heartbeat),
    /// Removes a broker permanently.
    UnregisterBroker { broker: BrokerId },
    /// Allocates a block of producer ids.
    AllocateProducerIds {
        broker: BrokerId,
        /// The size of the block; Kafka uses 1000.
        length: i32,
    },
    /// Finalizes feature levels atomically.
    UpdateFeatures {
        updates: Vec<FeatureUpdate>,
        validate_only: bool,
    },
    /// Changes the ISR of partitions (KIP-497).
    AlterPartition {
        /// The sender: the leader, or a replica that removes itself.
        broker: BrokerId,
        broker_epoch: i64,
        partitions: Vec<IsrChange>,
    },
    /// Reports the state of a running broker's log directories (KIP-858, KIP-1066).
    ChangeDirectories {
        broker: BrokerId,
        broker_epoch: i64,
        /// Directories that have failed.
        offline: Vec<DirectoryId>,
        /// All directories that accept no new replicas.
        cordoned: Vec<DirectoryId>,
    },
    /// Reports which log directory holds each replica (AssignReplicasToDirs, KIP-858).
    AssignDirectories {
        broker: BrokerId,
        broker_epoch: i64,
        assignments: Assignments,
    },
    /// Elects leaders on request (ElectLeaders, KIP-460).
    ElectLeaders {
        election: Election,
        /// Partitions by topic; `None` is all of them.
        topics: Option<Vec<(String, Vec<i32>)>>,
    },
    /// Fences a broker whose process has exited. The reply is [`Reply::FenceBroker`].
    EndBroker { broker: BrokerId },
    /// Starts or cancels reassignments; each succeeds or fails independently (KIP-455).
    ReassignPartitions {
        topics: Vec<(String, Vec<Reassignment>)>,
        /// Whether a partition's replication factor may change (KIP-860).
        allow_factor_change: bool,
    },
    /// Restores preferred leaders (`auto.leader.rebalance.enable`).
    BalanceLeaders,
    /// Creates ACLs; each succeeds or fails independently.
    CreateAcls { acls: Vec<Acl> },
    /// Deletes all ACLs that match a filter.
    DeleteAcls { filters: Vec<AclFilter> },
    /// Sets and deletes SCRAM credentials; each change succeeds or fails independently.
    AlterScramCredentials { changes: Vec<ScramChange> },
    /// Sets and deletes quotas; each entity succeeds or fails independently.
    AlterClientQuotas {
        changes: Vec<QuotaChange>,
        validate_only: bool,
    },
    /// Creates or renews a delegation token.
    PutDelegationToken {
        token: DelegationToken,
        /// Whether this is a renewal, which requires the token to exist.
        renews: bool,
    },
    /// Removes expired delegation tokens.
    RemoveDelegationTokens { ids: Vec<String> },
    /// Changes the state of a partition's remote tier.
    AlterRemoteLog(RemoteLogUpdate),
    /// Reports that the object store has no objects of a deleted topic left. The reply is
    /// [`Reply::AlterRemoteLog`].
    FinishRemoteDeletion { topic_id: TopicId },
    /// Plans, starts or changes a rebalance, or sets a broker's mode.
    Operate {
        operation: operations::Operation,
        /// The current voters of the metadata quorum.
        voters: Vec<BrokerId>,
    },
    /// Takes the next step of the rebalance, or starts an automatic one.
    AdvanceOperations {
        /// The drained brokers that are known not to be voters.
        without_vote: Vec<BrokerId>,
    },
    /// Reports a broker's sizes. The reply is an empty [`Reply::DescribeLoad`].
    ReportLoad(LoadReport),
    /// Returns the totals of the brokers' reports.
    DescribeLoad,
    /// Returns the copies of the rebalance that make no progress.
    DescribeSlowCopies,
    /// Reports a broker's logs of partitions without a leader. The reply is [`Reply::Done`].
    ReportLogEnds(LogEndReport),
    /// Like [`Request::ReportLogEnds`], from a broker that has restored some of those logs.
    ReportCopies {
        report: LogEndReport,
        intact: IntactCopies,
    },
    /// Restores or purges deleted topics.
    ChangeRetention(RetentionChange),
    /// Holds the automatic unclean elections that are due. The reply is [`Reply::Done`].
    AdvanceElections,
    /// Returns the outcomes that unclean elections would have, for one topic or for all.
    PlanElections { topic: Option<String> },
    /// Changes a mirror or its topics.
    Mirror {
        name: String,
        change: MirrorChange,
        /// The sender's time.
        now: Timestamp,
    },
}

impl Request {
    /// Whether a client acts on the reply. Brokers act on the metadata, not on replies.
    pub(super) fn is_from_client(&self) -> bool {
        !matches!(
            self,
            Request::RegisterBroker(_)
                | Request::FenceBroker { .. }
                | Request::Heartbeat(_)
                | Request::AllocateProducerIds { .. }
                | Request::AlterPartition { .. }
                | Request::ChangeDirectories { .. }
                | Request::AssignDirectories { .. }
                | Request::EndBroker { .. }
                | Request::BalanceLeaders
                | Request::AlterRemoteLog(_)
                | Request::FinishRemoteDeletion { .. }
                | Request::AdvanceOperations { .. }
                | Request::ReportLoad(_)
                | Request::DescribeLoad
                | Request::DescribeSlowCopies
                | Request::ReportLogEnds(_)
                | Request::ReportCopies { .. }
                | Request::AdvanceElections
        )
    }
}

/// A leader's change of its partition's remote tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteLogUpdate {
    pub topic_id: TopicId,
    pub partition: i32,
    /// The sender.
    pub leader: BrokerId,
    /// The sender's current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The generation of the remote log on which the change is based.
    pub generation: u32,
    pub change: RemoteLogChange,
}

impl RemoteLogUpdate {
    /// The change with which a leader asks for a new leader epoch. It leaves the remote log as it
    /// is, so a controller of an earlier release ignores it.
    pub const NEW_EPOCH: RemoteLogChange = RemoteLogChange::SkipTo(milena_wire::model::Offset(-1));
}

/// A change of one SCRAM credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    pub user: String,
    pub mechanism: ScramMechanism,
    /// The new credential, or `None` to delete it.
    pub credential: Option<ScramCredential>,
}

/// Changes to the quotas of one entity. A value of `None` deletes the quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    pub entity: QuotaEntity,
    pub values: Vec<(String, Option<QuotaValue>)>,
}

/// The kind of a requested election (`ElectionType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Election {
    /// Elects the first replica, if it is in the ISR.
    Preferred,
    /// Elects the most complete live replica of a leaderless partition, even if it lacks records.
    Unclean,
}

/// The target replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    pub partition: i32,
    /// The target replicas; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<BrokerId>>,
}

/// A topic to be created.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewTopic {
    pub name: String,
    /// The partition count; -1 for the default, or with a manual assignment.
    pub partitions: i32,
    /// The replication factor; -1 for the default, or with a manual assignment.
    pub replication_factor: i16,
    /// The manual assignment; empty if the controller places the replicas.
    pub assignments: Vec<(i32, Vec<BrokerId>)>,
    /// The topic's configuration. If a key is repeated, the last value wins.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic, identified by name or by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    Name(String),
    Id(TopicId),
}

/// A request to add partitions to one topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NewPartitions {
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The manual assignment of the new partitions. Unlike `None`, an empty list is rejected.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// An operation of IncrementalAlterConfigs (KIP-339).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Sets the value.
    Set,
    /// Returns to the default.
    Delete,
    /// Adds entries to a list.
    Append,
    /// Removes entries from a list.
    Subtract,
}

/// An operation on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOperation {
    pub key: String,
    pub operation: Operation,
    /// The operand. `None` is the protocol's null, which is valid only for a delete.
    pub value: Option<String>,
}

/// The fields of a broker's registration request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    pub broker: BrokerId,
    /// Identifies this start of the broker's process.
    pub incarnation: Uuid,
    /// The advertised listeners.
    pub endpoints: Vec<EndpointRecord>,
    pub rack: Option<String>,
    pub directories: Vec<DirectoryId>,
    /// Whether the last shutdown was unclean. The broker's partitions then get a new leader epoch,
    /// which distinguishes offsets that were lost and assigned again.
    pub unclean: bool,
    /// The broker epoch found on the broker's disks, if any. If it differs from the last
    /// registration, the disks were restored from a copy and lack later writes (KIP-966).
    pub last_epoch: Option<i64>,
    /// Whether the broker stays fenced until its heartbeats show that it has caught up. Set when
    /// the cluster can have other brokers.
    pub fenced: bool,
}

/// A broker's periodic heartbeat (BrokerHeartbeat, KIP-631).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub broker: BrokerId,
    pub broker_epoch: i64,
    /// The metadata version that the broker has published.
    pub published: u64,
    /// Requests a controlled shutdown, which moves the broker's leaderships to other brokers.
    pub wants_to_stop: bool,
}

/// A requested ISR change for one partition. With an empty ISR, a replica instead asks to raise the
/// leader epoch to `leader_epoch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    pub topic_id: TopicId,
    pub partition: i32,
    /// The sender's current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The sender's current partition epoch.
    pub partition_epoch: i32,
    /// The new ISR with each member's broker epoch, or -1 if the sender does not know it.
    pub isr: Vec<(BrokerId, i64)>,
}

/// The records for one request, and the reply to send once they are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The records, which are written in one log entry and take effect atomically.
    pub records: Vec<MetadataRecord>,
    pub reply: Reply,
}

/// The reply to the [`Request`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    CreateTopics(Vec<Result<CreatedTopic, Refusal>>),
    DeleteTopics(Vec<Result<DeletedTopic, Refusal>>),
    CreatePartitions(Vec<Result<(), Refusal>>),
    AlterConfigs(Vec<Result<(), Refusal>>),
    /// The broker epoch.
    RegisterBroker(Result<i64, Refusal>),
    FenceBroker(Result<(), Refusal>),
    /// `Ok` means that the requested state is in effect.
    Heartbeat(Result<(), Refusal>),
    UnregisterBroker(Result<(), Refusal>),
    AllocateProducerIds(Result<ProducerIdBlock, Refusal>),
    UpdateFeatures(Result<(), Refusal>),
    /// An error for the whole request, or one result per partition.
    AlterPartition(Result<Vec<Result<PartitionState, Refusal>>, Refusal>),
    ChangeDirectories(Result<(), Refusal>),
    AssignDirectories(Result<(), Refusal>),
    ElectLeaders(Elections),
    /// One result per partition, in request order.
    ReassignPartitions(Vec<Result<(), Refusal>>),
    /// Whether more partitions are left than one round changes.
    BalanceLeaders(bool),
    CreateAcls(Vec<Result<(), Refusal>>),
    /// The deleted ACLs, by filter.
    DeleteAcls(Vec<Result<Vec<Acl>, Refusal>>),
    AlterScramCredentials(Vec<Result<(), Refusal>>),
    AlterClientQuotas(Vec<Result<(), Refusal>>),
    PutDelegationToken(Result<(), Refusal>),
    RemoveDelegationTokens(Result<(), Refusal>),
    AlterRemoteLog(Result<(), Refusal>),
    /// The plan is empty unless the operation plans or starts a rebalance.
    Operate(Result<ClusterRebalancePlan, Refusal>),
    /// The drained brokers whose votes must be removed.
    AdvanceOperations(Vec<BrokerId>),
    DescribeLoad(LoadSummary),
    DescribeSlowCopies(SlowCopies),
    PlanElections(ElectionPlans),
    /// An error for the whole change, or one result for each of its topics.
    Mirror(Result<Vec<Result<(), Refusal>>, Refusal>),
    ChangeRetention(Result<(), Refusal>),
    /// The reply to a request that has no result.
    Done,
}

impl Reply {
    /// Whether this rejects a registration. An unregistered broker publishes no metadata, so it
    /// must not wait for an image before it handles this reply.
    pub fn is_rejected_registration(&self) -> bool {
        matches!(self, Reply::RegisterBroker(Err(_)))
    }
}

/// The results of ElectLeaders by topic. A request for all partitions omits those that needed no
/// election.
pub type Elections = Vec<(String, Vec<(i32, Result<(), Refusal>)>)>;

/// A topic that was created, or would be with `validate_only`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// The topic id; meaningless with `validate_only`.
    pub id: TopicId,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The effective value of every topic key, sorted by name.
    pub configs: Vec<CreatedTopicConfig>,
}

/// One effective value of a new topic (CreateTopics v5+).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopicConfig {
    pub name: Cow<'static, str>,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A topic that was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    pub name: String,
    pub id: TopicId,
}

/// Producer ids `first..first + length`, which no other broker gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    pub first: i64,
    pub length: i32,
}

/// The state of a partition after an ISR change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub isr: Vec<BrokerId>,
    /// Incremented by every change of the partition.
    pub partition_epoch: i32,
}

/// A broker's partitions, grouped by log directory and topic.
pub type Assignments = Vec<(DirectoryId, Vec<(TopicId, Vec<i32>)>)>;
