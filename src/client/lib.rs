//! A producer, a consumer and an admin client for any Kafka-compatible cluster, over TCP or in
//! memory.
//!
//! A [`Client`] holds the shared settings and a background thread. The producers, consumers and
//! admin clients that it creates run as actors on that thread, each with its own connections, and
//! their handles can be used from any thread and any async runtime. They use only the Kafka
//! protocol and share no code with the broker's internals.
//!
//! Every operation completes by a deadline, and its [`ClientError`] shows whether it is safe to
//! retry.

#![warn(missing_docs)]

mod admin;
mod builders;
pub(crate) mod cluster;
mod consumer;
#[doc(hidden)]
pub mod deleted_topics;
#[doc(hidden)]
pub mod deserializer;
mod error;
mod group_offsets;
#[doc(hidden)]
pub mod internal_records;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod lag;
#[doc(hidden)]
pub mod offset_reset;
#[doc(hidden)]
pub mod partition_reader;
mod producer;
mod record_fields;
#[doc(hidden)]
pub mod record_json;
#[cfg(feature = "registry")]
#[doc(hidden)]
pub mod registry_transports;
pub(crate) mod settings;
mod share_consumer;
mod streams_records;
mod thread;
mod tls;

use std::sync::Arc;

pub use admin::{
    AbortTransactionSpec, Admin, AlterConfigOp, ApiVersion, ClusterDescription, ConfigEntry,
    ConfigResource, ConfigResourceType, ConfigSource, ConfigSynonym, ConsumerGroupDescription,
    CreateTopicsOptions, CreatedTopic, DelegationToken, Each, ElectionType, FeatureMetadata,
    FeatureUpdate, GroupFilter, GroupListing, IsolationLevel, ListedOffset, LogDirDescription,
    MemberDescription, MemberToRemove, NewPartitions, NewTopic, Node, OffsetSpec,
    PartitionReassignment, ProducerState, QuorumInfo, QuorumReplica, QuotaFilter, ReplicaInfo,
    ScramCredentialInfo, SharePartitionOffsetInfo, StreamsGroupDescription,
    StreamsMemberDescription, SubtopologyDescription, TaskAssignment, TopicDescription,
    TopicListing, TopicPartitionInfo, TransactionDescription, TransactionFilter,
    TransactionListing, UpgradeType, UserScramCredentialAlteration, VersionLevels, VoterEndpoint,
};
pub use builders::{
    AcknowledgementMode, Acks, AcquireMode, AutoOffsetReset, ConsumerBuilder, ProducerBuilder,
    ShareConsumerBuilder,
};
pub use consumer::{Consumer, ConsumerRebalanceListener, ConsumerStream, OffsetAndTimestamp};
pub use error::ClientError;
pub use group_offsets::{ConsumerGroupMetadata, OffsetAndMetadata};
pub use producer::{
    Delivery, Destination, KeyHash, Partitioner, PreparedTxnState, Producer, RecordMetadata,
};
pub use share_consumer::{AcknowledgeType, ShareConsumer, ShareRecord};

use self::settings::{CommonSettings, Settings};
use self::thread::ClientThread;
use milena_net::connector::Random;
use milena_net::{Network, SaslNetwork, SystemNetwork};
use milena_security::sasl::Credentials;
use milena_security::sasl::kerberos::KerberosLogin;
pub use milena_wire::record::{Codec, Payload, ProducerRecord};

/// The entry point for connecting to a cluster. It holds the settings shared by the producers,
/// consumers and admin clients that it creates, and the thread on which they run. Clones share that
/// thread, which stops when its last user is dropped.
///
/// ```no_run
/// use milena::client::Client;
///
/// # fn main() -> Result<(), milena::client::ClientError> {
/// let admin = Client::new("localhost:9092")?.admin()?;
/// # drop(admin);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    settings: Settings,
    context: ClientContext,
}

#[doc(hidden)]
pub fn system_random() -> Random {
    Arc::new(|| {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the system's random source is available after boot");
        bytes
    })
}

/// Returns the Kerberos login that valid settings select, if any.
#[doc(hidden)]
pub fn kerberos_login(settings: &[(&str, &str)]) -> Option<KerberosLogin> {
    match Settings::new(settings).common().ok()?.login? {
        Credentials::Kerberos(login) => Some(login),
        Credentials::Secret(_) => None,
    }
}

/// The thread, network and source of randomness that a client's actors run with.
#[derive(Clone)]
pub(crate) struct ClientContext {
    pub(crate) thread: Arc<ClientThread>,
    pub(crate) network: Arc<dyn Network>,
    /// The network without the TLS of the brokers, for OAuth token requests.
    pub(crate) issuer_network: Arc<dyn Network>,
    pub(crate) random: Random,
}

impl ClientContext {
    /// Returns the network with the SASL login of `settings`, if they have one.
    pub(crate) fn logging_in(&self, settings: &CommonSettings) -> Option<Arc<SaslNetwork>> {
        let login = settings.login.clone()?;
        let network = SaslNetwork::with_credentials(
            Arc::clone(&self.network),
            login,
            Arc::clone(&self.random),
        );
        Some(Arc::new(
            network.with_issuer_network(Arc::clone(&self.issuer_network)),
        ))
    }
}

impl Client {
    /// Creates a client from a comma-separated list of `host:port` addresses (`bootstrap.servers`).
    /// Connections are opened lazily.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if the list is empty or an address is malformed.
    pub fn new(bootstrap_servers: &str) -> Result<Client, ClientError> {
        Client::with(&[("bootstrap.servers", bootstrap_servers)])
    }

    /// Creates a client from Kafka client properties, which its producers, consumers and admin
    /// clients inherit.
    ///
    /// With `config.providers`, values can refer to files and environment variables of this
    /// process. Do not pass settings from an untrusted source.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid or `bootstrap.servers` is missing.
    pub fn with(settings: &[(&str, &str)]) -> Result<Client, ClientError> {
        Client::over(Arc::new(SystemNetwork), settings)
    }

    /// Like [`Client::with`], over a custom network.
    #[doc(hidden)]
    pub fn over(
        network: Arc<dyn Network>,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        let settings = Settings::default().configure(settings)?;
        settings.common()?;
        let issuer_network = Arc::clone(&network);
        let network = tls::protected(network, &settings)?;
        let random = system_random();
        let context = ClientContext {
            thread: Arc::new(ClientThread::start()?),
            network,
            issuer_network,
            random,
        };
        Ok(Client { settings, context })
    }

    /// Creates a client that runs on the current thread, which must have a `LocalSet`. It resolves no
    /// references to config providers.
    #[doc(hidden)]
    pub fn on_this_thread(
        network: Arc<dyn Network>,
        random: Random,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        let settings = Settings::new(settings);
        let context = ClientContext {
            thread: Arc::new(ClientThread::CURRENT),
            network: tls::protected(Arc::clone(&network), &settings)?,
            issuer_network: network,
            random,
        };
        Ok(Client { settings, context })
    }

    /// Returns the value of a setting, with its references to config providers resolved.
    #[doc(hidden)]
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.text(key)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}
