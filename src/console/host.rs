//! The interface between the console and the node that serves it.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use ipnet::IpNet;

use crate::history::{Excerpt, Subject};
use milena_client::lag::Lag;
use milena_client::{Client, ClientError};
use milena_security::acl::{AclOperation, ResourceType};
use milena_security::identity::{Groups, Identity};
use milena_security::principal::Principal;
use milena_security::sasl::openid::Attempt;
use milena_telemetry::audit::AuditLog;
use milena_telemetry::table_metrics::TableStatus;
use milena_wire::model::health::ClusterHealth;
use milena_wire::model::{BrokerId, Timestamp, TopicPartition};

/// A future that runs on the console's thread.
pub type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The services that the console needs from its node. All methods are called on the console's
/// thread.
///
/// [`Host::topics`], [`Host::reports`], [`Host::history`], [`Host::group_lag`] and [`Host::health`]
/// are not filtered by ACLs. The console filters them with [`Host::permits`], and sends every other
/// read and every change through [`Host::client`].
pub trait Host {
    /// Returns the wall-clock time.
    fn now(&self) -> Timestamp;

    /// Returns random bytes that are suitable for a session id.
    fn random(&self) -> [u8; 16];

    /// Checks a password against the broker's users. Returns `None` if it is wrong.
    fn authenticate<'a>(
        &'a self,
        user: &'a str,
        password: &'a str,
    ) -> LocalFuture<'a, Option<Login>>;

    /// Returns the OpenID Connect provider, if single sign-on is configured.
    fn identity_provider(&self) -> Option<&dyn IdentityProvider>;

    /// Returns whether the credential of a login still exists and is unchanged.
    fn is_current(&self, login: &Login) -> bool;

    /// Creates a client that has the caller's rights on every broker.
    ///
    /// # Errors
    /// Fails if the node is not serving.
    fn client(&self, caller: &Caller) -> Result<Client, ClientError>;

    /// Evaluates the ACLs for one action, without logging a denial.
    fn permits(
        &self,
        caller: &Caller,
        operation: AclOperation,
        resource: ResourceType,
        name: &str,
    ) -> bool;

    /// Returns the configured groups that list a user.
    fn groups_of(&self, _user: &Principal) -> Groups {
        Groups::default()
    }

    /// Returns a broker's advertised `host:port` addresses. The addresses that [`Host::client`] sees
    /// are internal to the process.
    fn addresses(&self, broker: BrokerId) -> Vec<String>;

    /// Summarizes all topics in the current metadata image, in any order.
    fn topics(&self) -> Vec<TopicSummary>;

    /// Returns whether a topic is compacted.
    fn is_compacted(&self, topic: &str) -> bool;

    /// Returns the name of the mirror that keeps a topic read-only, if one does.
    fn mirror_of(&self, _topic: &str) -> Option<String> {
        None
    }

    /// Asks the broker that writes a topic's Iceberg table for its state. Returns `None` if the topic
    /// has no table.
    fn table<'a>(&'a self, _topic: &'a str) -> Option<LocalFuture<'a, Option<TableStatus>>> {
        None
    }

    /// Collects a report from every registered broker, within a few seconds. The report of a broker
    /// that did not respond is `None`.
    fn reports(&self) -> LocalFuture<'_, Vec<(BrokerId, Option<NodeReport>)>>;

    /// Like [`Host::reports`], for the history of a subject. The `skipped` brokers are not queried.
    fn history<'a>(
        &'a self,
        subject: Subject,
        skipped: &'a [BrokerId],
    ) -> LocalFuture<'a, Vec<(BrokerId, Option<Excerpt>)>>;

    /// Returns the latest measurement of a group's coordinator, within a few seconds.
    fn group_lag<'a>(&'a self, group: &'a str) -> LocalFuture<'a, Option<GroupLag>>;

    /// Runs a health check, within a few seconds. Returns `None` if the node is overloaded.
    fn health(&self) -> LocalFuture<'_, Option<ClusterHealth>>;

    /// Returns why the node's metadata may be outdated, if it may.
    fn staleness(&self) -> LocalFuture<'_, Option<String>>;
}

/// The requests of single sign-on. Each ends within its own deadline.
pub trait IdentityProvider {
    /// Returns the URL at which the user signs in.
    fn authorization_url<'a>(
        &'a self,
        attempt: &'a Attempt,
    ) -> LocalFuture<'a, Result<String, SignOnError>>;

    /// Exchanges an authorization code for a login.
    fn redeem<'a>(
        &'a self,
        attempt: &'a Attempt,
        code: &'a str,
    ) -> LocalFuture<'a, Result<Login, SignOnError>>;

    /// Extends a login that has a [`Login::renew_at`].
    fn renew<'a>(&'a self, login: &'a Login) -> LocalFuture<'a, Result<Login, SignOnError>>;
}

/// Why a request of single sign-on failed. The message contains no secret.
#[derive(Debug, thiserror::Error)]
pub enum SignOnError {
    /// The provider rejected the request, or the broker rejected its tokens.
    #[error("{0}")]
    Rejected(String),
    /// The provider sent no usable response. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// The console's configuration.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The id of the node that serves the console.
    pub node_id: i32,
    /// The id of its cluster.
    pub cluster_id: String,
    /// Whether all changes are rejected.
    pub is_read_only: bool,
    /// Whether the node has a schema registry.
    pub has_registry: bool,
    /// Whether users must sign in. Otherwise they act as `User:ANONYMOUS`.
    pub requires_login: bool,
    /// Whether nobody can sign in, because the listeners accept only Kerberos.
    pub is_kerberos_only: bool,
    /// Whether browsers use HTTPS, directly or through a proxy.
    pub is_https: bool,
    /// The host names that are accepted in addition to `localhost` and IP addresses.
    pub host_names: Vec<String>,
    /// The scheme, host and port at which a proxy serves the console.
    pub public_origin: Option<String>,
    /// The path before every link, without a trailing slash. It must need no escaping.
    pub base_path: String,
    /// The proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The node's audit log.
    pub audit: AuditLog,
}

/// The identity with which a request is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The signed-in user, or `User:ANONYMOUS`.
    pub principal: Principal,
    /// The address of the browser.
    pub address: IpAddr,
    /// The groups that the user's token names.
    pub groups: Groups,
}

impl Caller {
    /// Returns what ACLs match.
    pub fn identity(&self) -> Identity {
        Identity {
            principal: self.principal.clone(),
            groups: self.groups.clone(),
            host: self.address.to_string().into(),
        }
    }
}

/// A successful login.
#[derive(Clone)]
pub struct Login {
    /// The authenticated user.
    pub principal: Principal,
    /// The groups that the user's token names.
    pub groups: Groups,
    /// An opaque value from which [`Host::is_current`] detects a changed credential.
    pub credential: Vec<u8>,
    /// When to call [`IdentityProvider::renew`], if the login has a refresh token.
    pub renew_at: Option<Timestamp>,
}

/// The replication state of a topic.
#[derive(Debug, Clone, Default)]
pub struct TopicSummary {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of replicas of the first partition.
    pub replication_factor: usize,
    /// The partitions that lack a leader or an in-sync replica.
    pub impaired: Vec<ImpairedPartition>,
    /// The number of partitions that have a leader other than their first replica.
    pub not_preferred: usize,
}

impl TopicSummary {
    /// Returns the numbers of offline and of under-replicated partitions.
    pub(crate) fn impaired_counts(&self) -> (usize, usize) {
        let offline = self
            .impaired
            .iter()
            .filter(|it| it.impairment == Impairment::Offline)
            .count();
        (offline, self.impaired.len() - offline)
    }
}

/// A partition that lacks a leader or an in-sync replica.
#[derive(Debug, Clone)]
pub struct ImpairedPartition {
    /// The partition's index.
    pub index: i32,
    /// Its most severe condition.
    pub impairment: Impairment,
    /// The replicas outside the ISR, or all replicas of an offline partition.
    pub missing: Vec<BrokerId>,
}

/// The condition of a partition, from the most to the least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    /// It has no leader.
    Offline,
    /// Its ISR is smaller than `min.insync.replicas`.
    UnderMinIsr,
    /// A replica is outside its ISR.
    UnderReplicated,
}

/// The measurements of one broker.
#[derive(Debug, Clone, Default)]
pub struct NodeReport {
    /// The topics that have a replica on the broker.
    pub topics: Vec<TopicActivity>,
    /// Whether the topics have their `rates`.
    pub has_rates: bool,
    /// The lag of the groups that the broker coordinates, one entry per group and topic.
    pub lags: Vec<TopicLag>,
    /// Whether the cluster may have groups that no broker has measured yet.
    pub is_lag_partial: bool,
    /// The reason why the broker is not ready, if any.
    pub problem: Option<String>,
    /// Whether the broker runs an older release, which responds but reports no measurements.
    pub is_unsupported: bool,
}

/// The traffic and size of a topic on one broker. Counters start at zero when the broker starts.
#[derive(Debug, Clone, Default)]
pub struct TopicActivity {
    /// The topic's name.
    pub topic: String,
    /// The bytes received from producers.
    pub bytes_in: u64,
    /// The bytes sent to consumers.
    pub bytes_out: u64,
    /// The records received from producers.
    pub records_in: u64,
    /// The recent rates per second of these three counters.
    pub rates: [f32; 3],
    /// The local size of the partitions that the broker leads.
    pub local_bytes: u64,
    /// The size in remote storage of the partitions that the broker leads.
    pub tiered_bytes: u64,
    /// The number of offsets, local or tiered, in `counted_partitions`.
    pub offsets: i64,
    /// The number of partitions that the broker leads and has counted.
    pub counted_partitions: usize,
}

/// The lag of a group on one topic.
#[derive(Debug, Clone)]
pub struct TopicLag {
    /// The group's id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    /// The lag on all partitions.
    pub lag: Lag,
    /// A partition in which an open transaction blocks the group.
    pub blocked: Option<i32>,
    /// Whether the group is known to have no members.
    pub is_inactive: bool,
}

/// The lag of a group on each of its partitions.
#[derive(Debug, Clone, Default)]
pub struct GroupLag {
    /// The partitions that the group has offsets for or subscribes to.
    pub partitions: BTreeMap<TopicPartition, Lag>,
    /// The lag on the partitions that exceed `milena.metrics.partitions.max`, by topic.
    pub remainder: BTreeMap<Arc<str>, Lag>,
    /// Whether the group has further partitions, whose lag is unknown.
    pub is_partial: bool,
}
