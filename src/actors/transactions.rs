//! The transaction coordinator: one host per arbiter, and one shard per partition of
//! `__transaction_state` that this broker leads.
//!
//! `api` and the [`verifier`] use the [`router`] to reach the [`shard`] of a transactional id,
//! which keeps a state machine per id. [`markers`] writes the result of a transaction to its
//! partitions.
//!
//! Invariant: replies and markers reflect only committed records, so the next coordinator can
//! continue from the log.

pub mod context;
pub mod host;
mod loader;
mod marker_requests;
pub mod markers;
pub mod messages;
pub mod router;
pub mod shard;
pub mod verifier;

#[cfg(test)]
mod tests;
