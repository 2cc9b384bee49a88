//! The runtime of the group, transaction and share coordinators, and of the schema log.
//!
//! A coordinator's state is sharded by the partitions of an internal topic. A *shard* is the actor
//! for one partition that this broker leads, for one leader epoch.
//!
//! | module | responsibility |
//! |---|---|
//! | [`host`] | starts and stops shards as partition leadership changes |
//! | [`router`] | routes requests to shards |
//! | `shard_log` | a shard's life cycle and its access to the partition |
//! | `shard_metadata` | the metadata image, and the limits of the internal topic |
//! | `log_replay` | reads the log when a shard loads |
//! | `append_queue` | batches a shard's records |
//! | [`peers`] | connections to other brokers |
//! | [`quota`] | limits the number of entries across all shards |
//!
//! A coordinator adds its state machine, a `Replay` implementation that rebuilds it, a `Shard`
//! actor that owns a `ShardLog` and an `AppendQueue`, and a `Coordinator` that its shards share.
//!
//! Invariant: a shard decides and appends only in the leader epoch in which it read the log.

pub(crate) mod append_queue;
pub mod host;
pub(crate) mod log_replay;
pub mod peers;
pub mod quota;
pub mod router;
pub(crate) mod shard_log;
pub(crate) mod shard_metadata;
