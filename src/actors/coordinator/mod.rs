//! The runtime that the group coordinator and the transaction coordinator share.
//!
//! A coordinator's state is sharded by the partitions of an internal topic. A *shard* is the actor
//! for one partition that this broker leads, for one leader epoch. [`shards`] starts and stops
//! shards as the metadata changes, [`router`] routes requests to them, [`log_replay`] loads their
//! logs, and [`quota`] limits the number of entries across all shards.
//!
//! Invariant: a shard decides and appends only in the leader epoch in which it read the log.

pub(crate) mod log_replay;
pub mod quota;
pub mod router;
pub(crate) mod shards;
