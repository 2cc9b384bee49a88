//! The way from a group's id to its shard, for `api`.

use super::shard::GroupShardActor;
use crate::coordinator::router::ShardRouter;

pub use crate::coordinator::router::partition_of;

/// Finds the shards of groups.
pub type GroupRouter = ShardRouter<GroupShardActor>;
