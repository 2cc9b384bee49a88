//! The admin client: everything that can be asked of a cluster or changed in it.
//!
//! Made by [`Client::admin`]. One file for each kind of thing, and methods named as those of Kafka's
//! `Admin`; [`asking`] finds the broker that can answer. Invariant: a change is sent once, and again only
//! after an answer that says it had no effect.

mod acls;
mod asking;
mod brokers;
mod configs;
mod delegation_tokens;
mod explanations;
mod features;
mod groups;
mod log_dirs;
mod offsets;
mod quorum;
mod quotas;
mod reassignments;
mod records;
mod topics;
mod transactions;
mod users;

use std::collections::BTreeMap;
use std::future::Future;

pub use brokers::{ApiVersion, ClusterDescription, Node};
pub use configs::{
    AlterConfigOp, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource, ConfigSynonym,
};
pub use delegation_tokens::DelegationToken;
pub use features::{FeatureMetadata, FeatureUpdate, UpgradeType, VersionLevels};
pub use groups::{
    ConsumerGroupDescription, GroupFilter, GroupListing, MemberDescription, MemberToRemove,
};
pub use log_dirs::{LogDirDescription, ReplicaInfo};
pub use quorum::{QuorumInfo, QuorumReplica, VoterEndpoint};
pub use quotas::QuotaFilter;
pub use reassignments::{ElectionType, PartitionReassignment};
pub use records::{IsolationLevel, ListedOffset, OffsetSpec};
pub use topics::{
    CreatedTopic, NewPartitions, NewTopic, TopicDescription, TopicListing, TopicPartitionInfo,
};
pub use transactions::{
    AbortTransactionSpec, ProducerState, TransactionDescription, TransactionFilter,
    TransactionListing,
};
pub use users::{ScramCredentialInfo, UserScramCredentialAlteration};

use self::asking::Call;
use super::cluster::ClusterHandle;
use super::{Client, ClientError};

/// What became of each of several things.
pub type Each<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// Kafka's `Admin`. Clones share its connections; they may be used on any thread and any runtime.
///
/// Each method ends within `default.api.timeout.ms`. An error of the whole call means that nobody was
/// reached, or that everything was refused; one that concerns a single item stands beside that item.
///
/// ```no_run
/// use milena::client::{Client, ClientError, NewTopic};
///
/// # async fn make() -> Result<(), ClientError> {
/// let admin = Client::new("localhost:9092")?.admin()?;
/// let letters = NewTopic::new("letters").partitions(3).config("retention.ms", "3600000");
/// for (name, created) in admin.create_topics(vec![letters], false).await? {
///     println!("{name} has {} partitions", created?.partitions);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Admin {
    cluster: ClusterHandle,
}

impl Client {
    /// An admin client with connections of its own.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] for a setting that cannot be.
    pub fn admin(&self) -> Result<Admin, ClientError> {
        let settings = self.settings.common()?;
        let cluster = ClusterHandle::start(self.place.clone(), settings);
        Ok(Admin { cluster })
    }
}

impl Admin {
    /// Does something with the connections, on their thread.
    async fn call<T, F>(
        &self,
        begin: impl FnOnce(Call) -> F + Send + 'static,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let run = self.cluster.run(move |cluster| begin(Call::begin(cluster)));
        run.await
    }
}
