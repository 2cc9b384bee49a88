//! Actor shells. A shell receives, asks its machine, carries out the step, and keeps one timer.
//!
//! The order of asking is group or transaction → partition → log, fetcher → partition → log, and controller →
//! quorum → its own log. One question goes the other way: whether a transaction has a partition
//! ([`transactions::verifier`]); only its producer's records wait for the answer. Architecture invariant: a
//! shell decides nothing.

pub mod cleaner;
pub mod coordinator;
pub mod fetcher;
pub mod groups;
pub mod log;
pub mod log_dir;
pub mod moving;
pub mod partition;
pub mod quorum;
pub mod runtime;
pub mod transactions;
