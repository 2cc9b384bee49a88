//! The dependencies of the request handlers.
//!
//! Each actor is behind a trait, so that tests can substitute a fake. There is one [`Gateway`] per
//! data arbiter. Invariant: handlers reach actors only through the gateway, and read cluster
//! metadata only from the published image.

mod controller;
mod end_offsets;
mod groups;
mod listeners;
mod log_dirs;
mod loggers;
pub mod reports;
mod share_state;
mod transactions;

use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use arc_swap::ArcSwap;

use self::reports::ReportSource;
use super::authorization::Authorization;
use super::client_metrics::ClientMetrics;
use super::data_path::DataPath;
use super::departed_brokers::DepartedBrokers;
use super::quotas::ClientQuotas;
use crate::registry_link::RegistryLink;
use milena_actors::schema_log::SchemaLog;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_quorum::metadata::GetPartitionChanges;
use milena_security::TokenSecret;
use milena_settings::key;
use milena_telemetry::outcome_metrics::OutcomeMetrics;
use milena_telemetry::record_metrics::RecordMetrics;
use milena_telemetry::request_metrics::RequestTimes;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ClusterId};
use milena_wire::protocol::api_key;

pub use super::data::share::sessions::ShareDelivery;
pub use controller::{Controller, ControllerClient};
pub use end_offsets::EndOffsetSource;
pub use groups::{GroupClient, Groups};
pub use listeners::{ListenerSettings, NoListenerSettings};
pub use log_dirs::{Directories, LogDirClient, LogDirReplica, LogDirReport};
pub use loggers::{Levels, Loggers};
pub use milena_quorum::client::{QuorumClient, QuorumState};
pub use share_state::ShareStateAccess;
pub use transactions::{CoordinatorRequest, TransactionClient, Transactions};

/// Everything that a request handler can access.
#[derive(Clone)]
pub struct Gateway {
    /// The latest published metadata image.
    pub image: Arc<ArcSwap<Image>>,
    pub config: Arc<StaticConfig>,
    /// The authorizer, if configured.
    pub authorization: Option<Arc<Authorization>>,
    pub quotas: Arc<ClientQuotas>,
    pub client_metrics: Arc<ClientMetrics>,
    pub controller: Rc<dyn ControllerClient>,
    pub quorum: Rc<dyn QuorumClient>,
    /// The source of partition histories, if they are recorded.
    pub changes: Option<Recipient<GetPartitionChanges>>,
    /// The source of monitoring reports for other brokers.
    pub reports: Option<Arc<dyn ReportSource>>,
    /// The source of end offsets, for the lag of share groups.
    pub end_offsets: Option<Rc<dyn EndOffsetSource>>,
    pub log_dirs: Rc<dyn LogDirClient>,
    /// The group coordinator.
    pub groups: Rc<dyn GroupClient>,
    /// The transaction coordinator.
    pub transactions: Rc<dyn TransactionClient>,
    /// The share coordinator.
    pub share_state: ShareStateAccess,
    /// The share sessions and share-partitions.
    pub shares: ShareDelivery,
    pub schema_log: SchemaLog,
    pub registry: Option<Arc<RegistryLink>>,
    pub loggers: Rc<dyn Loggers>,
    pub listeners: Rc<dyn ListenerSettings>,
    /// The rate-limited log for warnings that clients cause.
    pub warnings: Arc<RateLimitedWarnings>,
    pub request_times: ServedTimes,
    pub records: RecordMetrics,
    pub outcomes: OutcomeMetrics,
    pub data: Rc<DataPath>,
    pub departed_brokers: DepartedBrokers,
}

/// The latency histograms of the served requests.
#[derive(Debug, Clone)]
pub struct ServedTimes {
    /// Sorted by API key.
    pub by_key: Rc<[(i16, RequestTimes)]>,
    /// The histogram for follower fetches.
    pub followers: RequestTimes,
}

impl ServedTimes {
    /// Returns the histogram for an API key, if it is served.
    pub fn of(&self, key: i16, from_follower: bool) -> Option<RequestTimes> {
        if from_follower && key == api_key::FETCH {
            return Some(self.followers.clone());
        }
        let place = self.by_key.binary_search_by_key(&key, |(key, _)| *key);
        self.by_key.get(place.ok()?).map(|(_, times)| times.clone())
    }
}

/// The delegation token settings.
#[derive(Debug, Clone)]
pub struct TokenRules {
    /// `delegation.token.secret.key`.
    pub secret: TokenSecret,
    /// `delegation.token.max.lifetime.ms`.
    pub lifetime_ms: i64,
    /// `delegation.token.expiry.time.ms`.
    pub expiry_ms: i64,
}

impl TokenRules {
    /// Returns `None` if no secret key is configured.
    fn read(file: &EffectiveConfig<'_>) -> Option<TokenRules> {
        let key: String = file.get(key!("delegation.token.secret.key"))?;
        (!key.is_empty()).then(|| TokenRules {
            secret: TokenSecret::new(&key),
            lifetime_ms: file.read(key!("delegation.token.max.lifetime.ms")),
            expiry_ms: file.read(key!("delegation.token.expiry.time.ms")),
        })
    }
}

/// The broker's identity and the settings that are fixed at startup.
#[derive(Debug, Clone)]
pub struct StaticConfig {
    pub cluster_id: ClusterId,
    pub broker_id: BrokerId,
    /// The configuration key definitions, and the values of the configuration file.
    pub tables: Arc<ConfigTables>,
    /// `None` if delegation tokens are disabled.
    pub tokens: Option<TokenRules>,
    /// `auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `num.partitions`.
    pub partitions_of_new_topics: usize,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// `replica.selector.class`: whether consumers are sent to a replica in their rack.
    pub selects_by_rack: bool,
    /// `max.request.partition.size.limit`: the maximum number of partitions in one
    /// DescribeTopicPartitions response.
    pub partitions_per_response_max: i32,
    /// `group.consumer.assignors`.
    pub consumer_assignors: Vec<String>,
    /// `group.coordinator.rebalance.protocols`.
    pub rebalance_protocols: Vec<String>,
    /// `transaction.max.timeout.ms`.
    pub transaction_timeout_ms_max: i32,
    /// `transaction.two.phase.commit.enable`.
    pub has_two_phase_commit: bool,
}

impl StaticConfig {
    /// Reads the settings from the configuration file in `tables`.
    pub fn new(cluster_id: ClusterId, broker_id: BrokerId, tables: ConfigTables) -> StaticConfig {
        let file = EffectiveConfig::of_file(&tables);
        StaticConfig {
            cluster_id,
            broker_id,
            tokens: TokenRules::read(&file),
            creates_topics: file.read(key!("auto.create.topics.enable")),
            partitions_of_new_topics: file.read(key!("num.partitions")),
            deletes_topics: file.read(key!("delete.topic.enable")),
            selects_by_rack: file
                .get::<String>(key!("replica.selector.class"))
                .is_some_and(|class| !class.is_empty()),
            partitions_per_response_max: file.read(key!("max.request.partition.size.limit")),
            consumer_assignors: file.list(key!("group.consumer.assignors")),
            rebalance_protocols: file.list(key!("group.coordinator.rebalance.protocols")),
            transaction_timeout_ms_max: file.read(key!("transaction.max.timeout.ms")),
            has_two_phase_commit: file.read(key!("transaction.two.phase.commit.enable")),
            tables: Arc::new(tables),
        }
    }
}
