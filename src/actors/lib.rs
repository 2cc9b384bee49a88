//! The broker's actors. Each wraps a state machine: it receives a message, passes it to the
//! machine, applies the resulting effects and maintains one timer. Policy belongs in the machines.
//!
//! Requests flow in one direction: group or transaction → partition → log, and fetcher →
//! partition → log. The one exception is transaction verification ([`transactions::verifier`]),
//! which goes from a partition to the coordinator and delays only that producer's records.

pub mod cleaner;
pub mod control_plane;
pub mod coordinator;
pub mod deletion_hold;
pub mod fetcher;
pub mod groups;
pub mod log;
pub mod log_dir;
pub mod mover;
pub mod partition;
pub mod runtime;
pub mod schema_log;
pub mod share_partition;
pub mod share_state;
pub mod tiering;
pub mod transactions;
