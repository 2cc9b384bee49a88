//! The share coordinator (KIP-932), which stores the delivery state of share groups, and its client.
//!
//! There is one [`host`] per arbiter, and one [`shard`] per partition of `__share_group_state` that
//! this broker leads. Partition leaders and group coordinators use a [`ShareStateClient`]. Its
//! `dispatcher` orders and retries their requests, and sends them to a local shard or, through
//! `remote`, to another broker.
//!
//! Invariant: a response reflects only committed records.

mod client;
mod context;
mod dispatcher;
mod epoch_ends;
pub mod host;
mod remote;
pub mod shard;

pub use client::{Reply, ShareStateClient};
pub use dispatcher::ClientParts;

use crate::coordinator::router::{ShardRouter, partition_of};
use milena_metadata::{Image, PartitionImage};
use milena_wire::model::SHARE_GROUP_STATE;
use milena_wire::model::share::SharePartitionKey;

/// The share coordinator's shards on this broker, by partition.
pub type ShareStateRouter = ShardRouter<shard::ShareStateShard>;

/// Returns the partition of `__share_group_state` that stores a share-partition, or `None` if that
/// topic does not exist.
pub fn state_partition<'a>(
    image: &'a Image,
    key: &SharePartitionKey,
) -> Option<(i32, &'a PartitionImage)> {
    let topic = image.topic(SHARE_GROUP_STATE)?;
    let count = i32::try_from(topic.partitions.len()).ok()?;
    let index = partition_of(&key.coordinator_key(), count)?;
    Some((index, topic.partition(index)?))
}

/// Whether the partition that a share-partition consumes exists.
fn exists(image: &Image, key: &SharePartitionKey) -> bool {
    image
        .topic_by_id(&key.topic_id)
        .is_some_and(|topic| topic.partition(key.partition).is_some())
}
