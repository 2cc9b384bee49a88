//! The way from a transactional id to its shard, for `api` and for partitions.

use super::shard::TransactionShardActor;
use crate::coordinator::router::ShardRouter;

/// Finds the shards of transactions.
pub type TransactionRouter = ShardRouter<TransactionShardActor>;
