//! Routes requests from `api` to group shards.

use super::shard::GroupShardActor;
use crate::coordinator::router::ShardRouter;

pub use crate::coordinator::router::partition_of;

/// The group shards on this broker, by partition.
pub type GroupRouter = ShardRouter<GroupShardActor>;
