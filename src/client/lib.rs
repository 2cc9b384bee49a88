//! Kafka's clients in Rust: producer, consumer and admin client, over TCP or in memory.
//!
//! Made by programs and by the command line, of any cluster that speaks Kafka's protocol. A [`Client`]
//! has the settings and a thread; what it makes lives on that thread as actors, each with connections
//! of its own, and is used from any thread and any runtime. They know a broker only by its wire.
//! Invariant: whoever waits for an answer gets one by a deadline, and one that says whether to try
//! again ([`ClientError`]).
//!
//! [`cluster`] knows who leads what and how to reach it, [`settings`] what the keys of Kafka's clients
//! say.

#![warn(missing_docs)]

mod admin;
pub(crate) mod cluster;
mod consumer;
mod error;
mod group_offsets;
#[doc(hidden)]
pub mod internal_records;
#[doc(hidden)]
pub mod keys;
mod producer;
pub(crate) mod settings;
mod thread;
mod tls;

use std::sync::Arc;

pub use admin::{
    AbortTransactionSpec, Admin, AlterConfigOp, ApiVersion, ClusterDescription, ConfigEntry,
    ConfigResource, ConfigResourceType, ConfigSource, ConfigSynonym, ConsumerGroupDescription,
    CreatedTopic, DelegationToken, Each, ElectionType, FeatureMetadata, FeatureUpdate, GroupFilter,
    GroupListing, IsolationLevel, ListedOffset, LogDirDescription, MemberDescription,
    MemberToRemove, NewPartitions, NewTopic, Node, OffsetSpec, PartitionReassignment,
    ProducerState, QuorumInfo, QuorumReplica, QuotaFilter, ReplicaInfo, ScramCredentialInfo,
    TopicDescription, TopicListing, TopicPartitionInfo, TransactionDescription, TransactionFilter,
    TransactionListing, UpgradeType, UserScramCredentialAlteration, VersionLevels, VoterEndpoint,
};
pub use consumer::{Consumer, ConsumerRebalanceListener, ConsumerStream, OffsetAndTimestamp};
pub use error::ClientError;
pub use group_offsets::{ConsumerGroupMetadata, OffsetAndMetadata};
pub use producer::{
    Delivery, Destination, Partitioner, PreparedTxnState, Producer, RecordMetadata,
};

use self::settings::Settings;
use self::thread::ClientThread;
use milena_net::connector::Random;
use milena_net::{Network, SystemNetwork};
pub use milena_wire::record::{Payload, ProducerRecord};

/// The way to a cluster: the settings that its clients share, and the thread on which they live, which
/// ends with the last of them. Clones are the same.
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
    place: Place,
}

/// Where clients live, and what they have around them.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) thread: Arc<ClientThread>,
    pub(crate) network: Arc<dyn Network>,
    /// The network without the TLS of the brokers, for OAuth token requests.
    pub(crate) issuer_network: Arc<dyn Network>,
    pub(crate) random: Random,
}

impl Client {
    /// A client of the cluster that one of these brokers belongs to (`bootstrap.servers`). Nothing is
    /// connected yet.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the text names no address.
    pub fn new(bootstrap_servers: &str) -> Result<Client, ClientError> {
        Client::with(&[("bootstrap.servers", bootstrap_servers)])
    }

    /// A client with these keys of Kafka's clients, which its producers and consumers have as well.
    ///
    /// With `config.providers`, values can refer to files and environment variables of this process. Do not pass
    /// settings from an untrusted source.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for a value that cannot be, or without `bootstrap.servers`.
    pub fn with(settings: &[(&str, &str)]) -> Result<Client, ClientError> {
        Client::over(Arc::new(SystemNetwork), settings)
    }

    /// The same over another network.
    #[doc(hidden)]
    pub fn over(
        network: Arc<dyn Network>,
        settings: &[(&str, &str)],
    ) -> Result<Client, ClientError> {
        let settings = Settings::default().configure(settings)?;
        settings.common()?;
        let issuer_network = Arc::clone(&network);
        let network = tls::protected(network, &settings)?;
        let random: Random = Arc::new(|| {
            let mut bytes = [0; 16];
            getrandom::fill(&mut bytes).expect("the system has randomness after its start");
            bytes
        });
        let place = Place {
            thread: Arc::new(ClientThread::start()?),
            network,
            issuer_network,
            random,
        };
        Ok(Client { settings, place })
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}
