//! What handlers of requests need from the modules below, as they see it.
//!
//! Actors stand behind traits, each in a file with the one that asks them; tests plug in a page of
//! answers instead. One gateway per data arbiter. Invariant: handlers ask actors only through here,
//! and read the cluster's metadata only from the published image.

mod controller;
mod groups;
mod listeners;
mod log_dirs;
mod loggers;
mod quorum;
mod transactions;

use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use arc_swap::ArcSwap;

use super::authorization::Authorization;
use super::data_path::DataPath;
use super::throttling::ClientQuotas;
use milena_actors::quorum::metadata::TellChanges;
use milena_metadata::{ConfigTables, EffectiveConfig, Image};
use milena_security::TokenSecret;
use milena_telemetry::record_metrics::RecordMetrics;
use milena_telemetry::request_metrics::RequestTimes;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ClusterId};
use milena_wire::protocol::api_key;

pub use controller::{AskController, Controller};
pub use groups::{AskGroups, Groups};
pub use listeners::{ListenerSettings, NoListenerSettings};
pub use log_dirs::{AskLogDirs, Directories, LogDirReplica, LogDirReport};
pub use loggers::{Levels, Loggers};
pub use quorum::{AskQuorum, QuorumState};
pub use transactions::{AskTransactions, TransactionQuestion, Transactions};

/// Everything a handler may ask.
#[derive(Clone)]
pub struct Gateway {
    /// The cluster's metadata, as published last.
    pub image: Arc<ArcSwap<Image>>,
    /// What does not change while the broker runs.
    pub facts: Arc<BrokerFacts>,
    /// Who says what clients may do, if anybody does.
    pub authorization: Option<Arc<Authorization>>,
    /// How much clients may use.
    pub quotas: Arc<ClientQuotas>,
    /// The controller.
    pub controller: Rc<dyn AskController>,
    /// The quorum's state.
    pub quorum: Rc<dyn AskQuorum>,
    /// Who knows what became of partitions lately; none where nothing is remembered.
    pub changes: Option<Recipient<TellChanges>>,
    /// The broker's log directories.
    pub log_dirs: Rc<dyn AskLogDirs>,
    /// The groups this broker coordinates.
    pub groups: Rc<dyn AskGroups>,
    /// The transactional ids this broker coordinates.
    pub transactions: Rc<dyn AskTransactions>,
    /// The log's levels.
    pub loggers: Rc<dyn Loggers>,
    /// What is set for each listener.
    pub listeners: Rc<dyn ListenerSettings>,
    /// Where lines about what clients provoke go, a few in a second.
    pub warnings: Arc<RateLimitedWarnings>,
    /// Where the time of requests is counted.
    pub request_times: ServedTimes,
    /// Where fetches are counted.
    pub records: RecordMetrics,
    /// The way of records.
    pub data: Rc<DataPath>,
}

/// Where the time of each request is counted.
#[derive(Debug, Clone)]
pub struct ServedTimes {
    /// In the order of the requests' keys.
    pub by_key: Rc<[(i16, RequestTimes)]>,
    /// Of fetches by followers.
    pub followers: RequestTimes,
}

impl ServedTimes {
    /// Of one request, if it is served.
    pub fn of(&self, key: i16, from_follower: bool) -> Option<RequestTimes> {
        if from_follower && key == api_key::FETCH {
            return Some(self.followers.clone());
        }
        let place = self.by_key.binary_search_by_key(&key, |(key, _)| *key);
        self.by_key.get(place.ok()?).map(|(_, times)| times.clone())
    }
}

/// How delegation tokens are made.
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
    /// None without a secret.
    fn read(file: &EffectiveConfig<'_>) -> Option<TokenRules> {
        let key: String = file.get("delegation.token.secret.key")?;
        (!key.is_empty()).then(|| TokenRules {
            secret: TokenSecret::new(&key),
            lifetime_ms: file.read("delegation.token.max.lifetime.ms"),
            expiry_ms: file.read("delegation.token.expiry.time.ms"),
        })
    }
}

/// What a broker knows of itself from its start on.
#[derive(Debug, Clone)]
pub struct BrokerFacts {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// This broker.
    pub broker_id: BrokerId,
    /// The tables of keys, and the values of the configuration file.
    pub tables: Arc<ConfigTables>,
    /// How delegation tokens are made; `None` is not at all.
    pub tokens: Option<TokenRules>,
    /// `auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `num.partitions`.
    pub partitions_of_new_topics: usize,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// `replica.selector.class`: whether consumers are sent to a replica in their rack.
    pub selects_by_rack: bool,
    /// `max.request.partition.size.limit`: the most partitions in one DescribeTopicPartitions
    /// answer.
    pub partitions_per_answer_max: i32,
    /// `group.consumer.assignors`.
    pub consumer_assignors: Vec<String>,
    /// `group.coordinator.rebalance.protocols`.
    pub rebalance_protocols: Vec<String>,
    /// `transaction.max.timeout.ms`.
    pub transaction_timeout_ms_max: i32,
    /// `transaction.two.phase.commit.enable`.
    pub has_two_phase_commit: bool,
}

impl BrokerFacts {
    /// The facts of a broker with this configuration file.
    pub fn new(cluster_id: ClusterId, broker_id: BrokerId, tables: ConfigTables) -> BrokerFacts {
        let file = EffectiveConfig::of_file(&tables);
        BrokerFacts {
            cluster_id,
            broker_id,
            tokens: TokenRules::read(&file),
            creates_topics: file.read("auto.create.topics.enable"),
            partitions_of_new_topics: file.read("num.partitions"),
            deletes_topics: file.read("delete.topic.enable"),
            selects_by_rack: file
                .get::<String>("replica.selector.class")
                .is_some_and(|class| !class.is_empty()),
            partitions_per_answer_max: file.read("max.request.partition.size.limit"),
            consumer_assignors: file.list("group.consumer.assignors"),
            rebalance_protocols: file.list("group.coordinator.rebalance.protocols"),
            transaction_timeout_ms_max: file.read("transaction.max.timeout.ms"),
            has_two_phase_commit: file.read("transaction.two.phase.commit.enable"),
            tables: Arc::new(tables),
        }
    }
}
