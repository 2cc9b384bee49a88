//! The leader side of share groups (KIP-932): one actor per share-partition in use.
//!
//! Request handlers reach the actors through the [`ShareRouter`]. A [`ShareHost`] on each arbiter
//! starts an actor on its first request, and stops it when the leader epoch ends. The actor reads
//! its partition like any consumer, so a partition that no share group reads has no extra cost.

mod actor;
mod context;
mod dead_letters;
mod host;
mod loader;
mod log_reads;
pub mod messages;
#[cfg(test)]
mod tests;

pub use context::{ProduceRulesSource, ShareParts};
pub use host::{ShareHost, ShareRouter};
