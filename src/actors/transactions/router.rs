//! Routes requests from `api` and the verifier to transaction shards.

use super::shard::TransactionShardActor;
use crate::coordinator::router::ShardRouter;

/// The transaction shards on this broker, by partition.
pub type TransactionRouter = ShardRouter<TransactionShardActor>;
