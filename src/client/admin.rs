//! The admin client, created by [`Client::admin`].
//!
//! There is one file per resource type, and methods are named after those of Kafka's `Admin`.
//! [`call`] routes and retries the requests. A request that modifies the cluster is resent only
//! if the previous attempt certainly had no effect.

mod acls;
mod batches;
mod brokers;
mod call;
mod configs;
mod delegation_tokens;
mod deleted_topics;
mod explanations;
mod features;
mod groups;
mod hanging_transactions;
mod health;
mod lag;
mod log_dirs;
mod mirrors;
mod node_request;
mod offsets;
mod operations;
mod quorum;
mod quotas;
mod reassignments;
mod records;
mod schema_registry;
mod share_groups;
mod streams_groups;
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
pub use share_groups::SharePartitionOffsetInfo;
pub use streams_groups::{
    StreamsGroupDescription, StreamsMemberDescription, SubtopologyDescription, TaskAssignment,
};
pub use topics::{
    CreateTopicsOptions, CreatedTopic, NewPartitions, NewTopic, TopicDescription, TopicListing,
    TopicPartitionInfo,
};
pub use transactions::{
    AbortTransactionSpec, ProducerState, TransactionDescription, TransactionFilter,
    TransactionListing,
};
pub use users::{ScramCredentialInfo, UserScramCredentialAlteration};

use self::call::Call;
use super::cluster::ClusterHandle;
use super::{Client, ClientError};

/// The results of a batch operation, one per item.
pub type Each<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// A client for managing a cluster, equivalent to Kafka's `Admin`. Clones share the same
/// connections and can be used from any thread and any runtime.
///
/// Every method completes within `default.api.timeout.ms`. The outer `Result` is an error if no
/// broker was reachable or the whole request was rejected. Errors that affect a single item are
/// returned with that item, usually in an [`Each`].
///
/// ```no_run
/// use milena::client::{Client, ClientError, NewTopic};
///
/// # async fn make() -> Result<(), ClientError> {
/// let admin = Client::new("localhost:9092")?.admin()?;
/// let letters = NewTopic::new("letters").partitions(3).config("retention.ms", "3600000");
/// let created = admin.create_topic(letters).await?;
/// println!("the topic has {} partitions", created.partitions);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Admin {
    cluster: ClusterHandle,
}

impl Client {
    /// Creates an admin client with its own connections.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid.
    pub fn admin(&self) -> Result<Admin, ClientError> {
        let settings = self.settings.common()?;
        let cluster = ClusterHandle::start(self.context.clone(), settings);
        Ok(Admin { cluster })
    }
}

impl Admin {
    /// Runs an operation on the client thread, which owns the connections.
    ///
    /// This method and its callers are not `async`, so that the operations are compiled once, in
    /// this crate, instead of in every crate that awaits them.
    fn call<T, F>(
        &self,
        begin: impl FnOnce(Call) -> F + Send + Sync + 'static,
    ) -> impl Future<Output = Result<T, ClientError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        self.cluster.run(move |cluster| begin(Call::begin(cluster)))
    }

    /// Runs `query` for each key. Fails as a whole if no broker responds.
    fn call_each<K, T, F>(
        &self,
        keys: Vec<K>,
        query: impl Fn(Call, K) -> F + Send + Sync + 'static,
    ) -> impl Future<Output = Result<Each<K, T>, ClientError>>
    where
        K: Ord + Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        self.call(async move |call: Call| {
            call.brokers().await?;
            Ok(call.each(keys, query).await)
        })
    }
}
