//! The state machines of replication: write admission, the high watermark, the ISR and replica
//! fetching. They do no I/O.
//!
//! `actors::partition` drives [`Partition`], and `actors::fetcher` drives [`fetcher::Fetcher`]. A
//! replication factor of one has no code path of its own: it is an ISR of size one.

pub mod catch_up;
pub mod data_loss;
pub mod deletion;
pub mod fetcher;
pub mod first_sequences;
mod follower;
mod leader;
pub mod log_location;
mod messages;
pub mod mirror;
pub mod missing_segments;
pub mod partition;
mod purgatory;
pub mod tiering;
mod transactions;
pub mod txn_verification;

pub use follower::{Truncation, truncation_offset};
pub use leader::diverging_epoch;
pub use messages::{
    Acks, AppendRefusal, Assignment, Effect, FetchRefusal, FollowerFetch, IsrChange, Leadership,
    PartitionConfig, PartitionKey, Reader, Role, WaitingWrite, WriteOutcome,
};
pub use partition::Partition;
pub use purgatory::Ticket;
pub use transactions::{EndedTransaction, Transactions};

#[cfg(test)]
mod tests;
