//! The group coordinator: one host per arbiter, one shard per partition of `__consumer_offsets`
//! that this broker leads, and one actor per group.
//!
//! `api` maps a group id to a partition and uses the [`router`] to reach its [`shard`], which
//! forwards to the `group`. A shard and its groups run on the arbiter of their partition.
//!
//! Invariant: replies reflect only committed records. A request that can no longer be served is
//! dropped, which the handler reports as NOT_COORDINATOR.

mod appends;
pub mod commits;
pub mod context;
pub mod export;
mod group;
pub mod host;
mod loader;
mod markers;
pub mod memory;
pub mod messages;
pub mod router;
pub mod settings;
pub mod shard;
mod share_state;
mod topics;
mod txn_verification;
mod uncommitted_markers;
mod watchers;
mod work;

#[cfg(test)]
mod tests;
