//! The controller state machine, which decides every change of the cluster metadata.
//!
//! Requests are planned against `planned`, an image that includes the uncommitted records of
//! earlier requests, while `committed` follows the log. Many changes can therefore share one write,
//! and two requests never create the same topic. [`Pipeline`] orders the plans into the log;
//! `quorum::controller` is the actor that drives it.
//!
//! Invariants: `planned` is `committed` plus the records of all uncommitted plans. Losing
//! leadership resets it to `committed`.

mod brokers;
mod candidates;
mod capacity;
mod colliding_names;
mod configs;
mod deleted_topics;
mod directories;
mod elections;
mod features;
mod mirrors;
mod operations;
mod partition_changes;
mod partitions;
mod pipeline;
mod placement;
mod producer_ids;
mod reassignments;
mod registry_topics;
mod remote_logs;
mod requested_elections;
mod requests;
mod restored_leaders;
mod security;
mod sessions;
mod slices;
mod topics;
mod unclean_elections;
mod unclean_recovery;

pub use self::features::{FeatureUpdate, UpgradeType};
pub use candidates::{IntactCopies, LogEndReport, ReportedReplica};
pub use capacity::{Capacity, PARTITIONS_MAX, SETTINGS_BYTES_MAX};
pub use deleted_topics::RetentionChange;
pub use features::require_level;
pub use features::{
    FEATURES, GROUP_VERSION, METADATA_VERSION, METADATA_VERSION_MAX, METADATA_VERSION_MIN,
    RECORDS_VERSION, RECORDS_VERSION_MAX, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
    records_level, share_level, streams_level,
};
pub use mirrors::{MirrorChange, NewMirrorTopic, PartitionReport};
pub use operations::{
    ADVANCE_INTERVAL, LoadReport, LoadSummary, MovePlanning, PENDING_FACTOR, PlannedMoves,
    pending_factors, require_operations,
};
pub use pipeline::{ControllerUnavailable, Leadership, Pipeline, ProposeError, Step};
pub use requests::{
    Assignments, BrokerRegistration, ConfigOperation, CreatedTopic, CreatedTopicConfig,
    DeletedTopic, Election, Elections, Heartbeat, IsrChange, NewPartitions, NewTopic, Operation,
    PartitionState, Plan, ProducerIdBlock, QuotaChange, Reassignment, RemoteLogUpdate, Reply,
    Request, ScramChange, TopicRef,
};
pub use security::ACLS_PER_REQUEST_MAX;
pub use sessions::{HeartbeatOutcome, Sessions};
pub use unclean_elections::UncleanElection;
pub use unclean_recovery::{ELECTION_INTERVAL, REPORT_TIMEOUT};

use capacity::{Refusals, Usage};
use colliding_names::CollidingNames;
use operations::OperationsState;
use unclean_recovery::RecoveryState;

use super::config_layers::{ConfigLayers, ConfigTables};
use super::image::Image;
use super::records::{FencingReason, MetadataRecord};
use crate::topic_policy::TopicPolicy;
use milena_wire::model::{BrokerId, Timestamp};

/// How many partitions one request may create (Kafka's `MAX_PARTITIONS_PER_BATCH`).
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// The controller's static configuration.
#[derive(Debug, Clone)]
pub struct ControllerConfig {
    pub tables: ConfigTables,
    /// The node that runs this controller. Effective values are resolved as on this node.
    pub node: BrokerId,
    /// `num.partitions`, for topics created with -1.
    pub num_partitions: i32,
    /// `default.replication.factor`, for topics created with -1.
    pub default_replication_factor: i16,
    /// The node's log directories, under every path that refers to them.
    pub log_dirs: Vec<String>,
    /// Whether this is a single-node cluster that no other node can join.
    pub is_alone: bool,
}

/// The controller state machine. See the module documentation for its invariants.
#[derive(Debug)]
pub struct Controller {
    config: ControllerConfig,
    /// The image of the committed records.
    committed: Image,
    /// The image after all uncommitted plans.
    planned: Image,
    /// How many planned records are not committed yet.
    uncommitted: usize,
    /// Whether `planned` must be rebuilt from `committed`, for example after replaying records of
    /// another controller.
    stale: bool,
    /// An index of the topic names in `planned` that can collide.
    names: CollidingNames,
    /// The replica counts and the settings memory of `planned`.
    usage: Usage,
    refusals: Refusals,
    operations: OperationsState,
    recovery: RecoveryState,
    tier_gaps: remote_logs::TierGaps,
    /// See [`Controller::set_time`].
    time: Option<Timestamp>,
}

/// A source of 16 random bytes per call.
pub type Random<'a> = &'a mut dyn FnMut() -> [u8; 16];

impl Controller {
    /// Whether another node could have become the controller.
    fn can_be_replaced(&self) -> bool {
        !self.config.is_alone || self.planned().brokers.len() > 1
    }

    /// Creates a controller with an empty image.
    pub fn new(config: ControllerConfig) -> Controller {
        Controller {
            config,
            committed: Image::default(),
            planned: Image::default(),
            uncommitted: 0,
            stale: false,
            names: CollidingNames::default(),
            usage: Usage::default(),
            refusals: Refusals::default(),
            operations: OperationsState::default(),
            recovery: RecoveryState::default(),
            tier_gaps: remote_logs::TierGaps::default(),
            time: None,
        }
    }

    /// Sets the time of the next requests. A controller without a time retains no deleted topics.
    pub fn set_time(&mut self, now: Timestamp) {
        self.time = Some(now);
    }

    /// Plans one request and applies its records to `planned`. The caller must hold the reply until
    /// the records are committed. A reply without records can reflect earlier plans, and must wait
    /// for those.
    pub fn handle(&mut self, request: Request, random: Random<'_>) -> Plan {
        self.refresh();
        let refusals = is_dry_run(&request).then(|| self.refusals.clone());
        let mut planner = Planner {
            controller: self,
            random,
            records: Vec::new(),
        };
        let reply = planner.plan(request);
        let records = planner.records;
        if let Some(refusals) = refusals {
            self.refusals = refusals;
        }
        self.uncommitted += records.len();
        Plan { records, reply }
    }

    /// Replays a committed record. Records must arrive in log order.
    pub fn replay(&mut self, record: &MetadataRecord) {
        self.committed.replay(record);
        match self.uncommitted {
            0 => self.stale = true,
            1 => {
                // Both images are equal now; sharing them halves the memory of a large cluster.
                self.uncommitted = 0;
                self.committed = self.planned.clone();
            }
            _ => self.uncommitted -= 1,
        }
    }

    /// Records that the log has been replayed up to index `version`.
    pub fn handle_replayed(&mut self, version: u64) {
        self.committed.version = version;
        self.planned.version = version;
    }

    /// Discards all uncommitted plans. The new leader may or may not commit them.
    pub fn handle_lost_leadership(&mut self) {
        self.uncommitted = 0;
        self.stale = true;
        self.operations = OperationsState::default();
        self.recovery = RecoveryState::default();
        self.tier_gaps = remote_logs::TierGaps::default();
    }

    /// Replaces the state with the image of a snapshot, and discards uncommitted plans.
    pub fn handle_loaded(&mut self, image: Image) {
        self.committed = image;
        self.handle_lost_leadership();
    }

    /// Returns the image of the committed records.
    pub fn committed(&self) -> &Image {
        &self.committed
    }

    /// Returns the image after all uncommitted plans.
    pub fn planned(&self) -> &Image {
        if self.stale {
            &self.committed
        } else {
            &self.planned
        }
    }

    fn refresh(&mut self) {
        if self.stale {
            self.planned = self.committed.clone();
            self.names = CollidingNames::of(&self.planned);
            self.usage = Usage::of(&self.planned);
            self.stale = false;
        }
    }
}

/// Whether a request only validates, so that its refusal is not a problem of the cluster.
fn is_dry_run(request: &Request) -> bool {
    match request {
        Request::CreateTopics { validate_only, .. }
        | Request::CreatePartitions { validate_only, .. }
        | Request::AlterConfigs { validate_only, .. }
        | Request::AlterClientQuotas { validate_only, .. } => *validate_only,
        _ => false,
    }
}

/// The state of one request while it is planned.
struct Planner<'a, 'r> {
    controller: &'a mut Controller,
    random: Random<'r>,
    records: Vec<MetadataRecord>,
}

impl Planner<'_, '_> {
    #[expect(clippy::too_many_lines, reason = "a line for each request")]
    fn plan(&mut self, request: Request) -> Reply {
        match request {
            Request::CreateTopics {
                topics,
                validate_only,
            } => Reply::CreateTopics(self.create_topics(topics, validate_only)),
            Request::DeleteTopics { topics } => Reply::DeleteTopics(self.delete_topics(topics)),
            Request::CreatePartitions {
                topics,
                validate_only,
            } => Reply::CreatePartitions(self.create_partitions(topics, validate_only)),
            Request::AlterConfigs {
                resources,
                replace,
                validate_only,
            } => Reply::AlterConfigs(self.alter_configs(resources, replace, validate_only)),
            Request::RegisterBroker(registration) => {
                Reply::RegisterBroker(self.register_broker(registration))
            }
            Request::FenceBroker { broker, fenced } => {
                let reason = fenced.then_some(FencingReason::Silent);
                Reply::FenceBroker(self.fence_broker(broker, reason))
            }
            Request::EndBroker { broker } => {
                Reply::FenceBroker(self.fence_broker(broker, Some(FencingReason::Ended)))
            }
            Request::Heartbeat(heartbeat) => Reply::Heartbeat(self.apply_heartbeat(&heartbeat)),
            Request::UnregisterBroker { broker } => {
                Reply::UnregisterBroker(self.unregister_broker(broker))
            }
            Request::AllocateProducerIds { broker, length } => {
                Reply::AllocateProducerIds(self.allocate_producer_ids(broker, length))
            }
            Request::UpdateFeatures {
                updates,
                validate_only,
            } => Reply::UpdateFeatures(self.update_features(&updates, validate_only)),
            Request::AlterPartition {
                broker,
                broker_epoch,
                partitions,
            } => Reply::AlterPartition(self.alter_partition(broker, broker_epoch, &partitions)),
            Request::ChangeDirectories {
                broker,
                broker_epoch,
                offline,
                cordoned,
            } => Reply::ChangeDirectories(self.change_directories(
                broker,
                broker_epoch,
                &offline,
                &cordoned,
            )),
            Request::AssignDirectories {
                broker,
                broker_epoch,
                assignments,
            } => {
                Reply::AssignDirectories(self.assign_directories(broker, broker_epoch, assignments))
            }
            Request::ElectLeaders { election, topics } => {
                Reply::ElectLeaders(self.elect_leaders(election, topics))
            }
            Request::ReassignPartitions {
                topics,
                allow_factor_change,
            } => Reply::ReassignPartitions(self.reassign_partitions(&topics, allow_factor_change)),
            Request::BalanceLeaders => Reply::BalanceLeaders(self.balance_leaders()),
            Request::CreateAcls { acls } => Reply::CreateAcls(self.create_acls(acls)),
            Request::DeleteAcls { filters } => Reply::DeleteAcls(self.delete_acls(&filters)),
            Request::AlterScramCredentials { changes } => {
                Reply::AlterScramCredentials(self.alter_scram_credentials(changes))
            }
            Request::AlterClientQuotas {
                changes,
                validate_only,
            } => Reply::AlterClientQuotas(self.alter_client_quotas(changes, validate_only)),
            Request::PutDelegationToken { token, renews } => {
                Reply::PutDelegationToken(self.put_delegation_token(token, renews))
            }
            Request::RemoveDelegationTokens { ids } => {
                Reply::RemoveDelegationTokens(self.remove_delegation_tokens(ids))
            }
            Request::AlterRemoteLog(update) => {
                Reply::AlterRemoteLog(self.alter_remote_log(&update))
            }
            Request::FinishRemoteDeletion { topic_id } => {
                self.finish_remote_deletion(topic_id);
                Reply::AlterRemoteLog(Ok(()))
            }
            Request::Operate { operation, voters } => {
                Reply::Operate(self.operate(operation, &voters))
            }
            Request::AdvanceOperations { without_vote } => {
                Reply::AdvanceOperations(self.advance_operations(&without_vote))
            }
            Request::ReportLoad(report) => {
                self.report_load(report);
                Reply::DescribeLoad(LoadSummary::default())
            }
            Request::DescribeLoad => Reply::DescribeLoad(self.describe_load()),
            Request::DescribeSlowCopies => Reply::DescribeSlowCopies(self.controller.slow_copies()),
            Request::ReportLogEnds(report) => {
                self.report_log_ends(report, IntactCopies::new());
                Reply::Done
            }
            Request::ReportCopies { report, intact } => {
                self.report_log_ends(report, intact);
                Reply::Done
            }
            Request::ChangeRetention(change) => {
                Reply::ChangeRetention(self.change_retention(change))
            }
            Request::AdvanceElections => {
                self.advance_elections();
                Reply::Done
            }
            Request::Mirror { name, change, now } => {
                Reply::Mirror(self.change_mirror(&name, change, now))
            }
            Request::PlanElections { topic } => {
                Reply::PlanElections(self.plan_elections(topic.as_deref()))
            }
        }
    }

    /// Returns the planned image, including the records of this request so far.
    fn image(&self) -> &Image {
        &self.controller.planned
    }

    fn config(&self) -> &ControllerConfig {
        &self.controller.config
    }

    /// Returns the configuration layers of a topic on this node.
    fn topic_layers(&self, topic: &str) -> ConfigLayers<'_> {
        ConfigLayers::of_topic(
            self.image(),
            &self.config().tables,
            self.config().node,
            topic,
        )
    }

    fn topic_policy(&self) -> TopicPolicy<'_> {
        TopicPolicy {
            tables: &self.config().tables,
            layers: self.topic_layers(""),
        }
    }

    /// Adds a record to the plan and applies it to the planned image.
    fn write(&mut self, record: MetadataRecord) {
        self.protect_schema_ids(&record);
        let controller = &mut *self.controller;
        controller.names.note(&controller.planned, &record);
        controller.usage.replay(&mut controller.planned, &record);
        self.records.push(record);
    }
}

#[cfg(any(test, feature = "test-support"))]
pub mod test_support;
#[cfg(test)]
pub(crate) mod tests;
