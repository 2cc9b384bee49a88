//! What the components of a running broker share with its tasks, sites and connections.
//!
//! `broker` creates the handles. Invariant: a shutdown waits for the actors and log directories that
//! they keep alive, so every holder drops them once the shutdown has begun.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use arc_swap::ArcSwap;

use crate::monitoring::Reporter;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::deletion_hold::DeletionHold;
use milena_actors::groups::router::GroupRouter;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_actors::schema_log::SchemaLog;
use milena_actors::transactions::router::TransactionRouter;
use milena_api::authorization::Authorization;
use milena_api::gateway::{ShareStateAccess, StaticConfig};
use milena_api::registry_link::RegistryLink;
use milena_api::sasl::{Authenticator, ClusterUsers, KerberosListener, TokenKeys};
use milena_config::ServerConfig;
use milena_metadata::Image;
use milena_net::connector::Random;
use milena_net::{Network, Shutdown};
use milena_security::sasl::Rules;
use milena_storage::disk::Disk;
use milena_telemetry::audit::AuditLog;
use milena_telemetry::metrics::Metrics;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, Uuid};

/// The addresses of the partitions and of the coordinators.
#[derive(Clone)]
pub(crate) struct Routers {
    pub partitions: PartitionRouter,
    pub groups: GroupRouter,
    pub transactions: TransactionRouter,
    pub share_state: ShareStateAccess,
    pub schema_log: SchemaLog,
}

#[derive(Clone)]
pub(crate) struct Handles {
    pub node: BrokerId,
    pub incarnation: Uuid,
    /// False on a controller-only node, which stores no partitions and serves no clients.
    pub is_broker: bool,
    /// False on a single node that is its own quorum.
    pub is_clustered: bool,
    /// Whether all tasks run on one thread, in simulated time.
    pub is_simulated: bool,
    pub facts: Arc<StaticConfig>,
    pub image: Arc<ArcSwap<Image>>,
    pub settings: SettingsSource,
    pub controller: Recipient<ControllerRequest>,
    pub routers: Routers,
    pub log_dirs: Arc<LogDirs>,
    pub hold: DeletionHold,
    pub registry: Option<Arc<RegistryLink>>,
    pub authorization: Option<Arc<Authorization>>,
    pub audit: AuditLog,
    pub metrics: Metrics,
    pub reporter: Reporter,
    pub shutdown: Shutdown,
    pub clock: Clock,
    pub random: Random,
    pub disk: Arc<dyn Disk>,
    #[cfg_attr(not(feature = "tables"), expect(dead_code))]
    pub threads: ThreadSource,
    /// The network to external services, without the TLS of the nodes.
    pub outside: Arc<dyn Network>,
}

/// How the users of SASL listeners log in, by listener.
#[derive(Clone)]
pub(crate) struct LoginRules {
    pub sasl: BTreeMap<String, Arc<Rules>>,
    /// The keys of the listeners that accept OAuth tokens.
    pub token_keys: BTreeMap<String, Arc<TokenKeys>>,
    /// The listeners that accept Kerberos tickets.
    pub kerberos: BTreeMap<String, Arc<KerberosListener>>,
}

/// Creates the state of each listener that enables GSSAPI.
pub(crate) fn kerberos_listeners(config: &ServerConfig) -> BTreeMap<String, Arc<KerberosListener>> {
    let listeners = config.kerberos().listeners.into_iter();
    listeners
        .map(|(name, (service, lifetime_ms))| {
            (name, Arc::new(KerberosListener::new(service, lifetime_ms)))
        })
        .collect_tree()
}

impl LoginRules {
    /// Whether Kerberos is the only login, which the HTTP services do not accept.
    pub(crate) fn is_kerberos_only(&self) -> bool {
        !self.sasl.is_empty() && self.sasl.values().all(|rules| rules.mechanisms.is_empty())
    }

    /// Creates an authenticator for each listener, for the current thread.
    pub(crate) fn authenticators(&self, handles: &Handles) -> BTreeMap<String, Rc<Authenticator>> {
        let facts = &handles.facts;
        let clock = handles.clock;
        let tokens = facts.tokens.as_ref().map(|rules| rules.secret.clone());
        // Derived from cluster-wide values, so that it is the same on every broker.
        let secret = tokens.as_ref().map_or_else(
            || facts.cluster_id.clone().into_bytes(),
            |secret| secret.hmac(&facts.cluster_id),
        );
        self.sasl
            .iter()
            .map(|(listener, rules)| {
                let users = ClusterUsers {
                    image: Arc::clone(&handles.image),
                    tokens: tokens.clone(),
                    secret: secret.clone(),
                    bearers: self.token_keys.get(listener).cloned(),
                    clock,
                };
                let authenticator = Authenticator {
                    rules: Arc::clone(rules),
                    kerberos: self.kerberos.get(listener).cloned(),
                    users: Box::new(users),
                    clock,
                    random: Arc::clone(&handles.random),
                };
                (listener.clone(), Rc::new(authenticator))
            })
            .collect_tree()
    }
}
