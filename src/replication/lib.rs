//! Replication, deciding only: who may append, what is committed, who is in sync, who waits for what.
//!
//! `actors::partition` is the shell, and `actors::fetcher` that of [`fetcher`]. Architecture invariant: a replication factor of one is a
//! special case of the data (an in-sync set of one), never of the code.

#[cfg(test)]
mod cluster_tests;
pub mod fetcher;
pub mod first_sequences;
mod follower;
#[cfg(test)]
mod follower_tests;
pub mod gate;
mod leader;
#[cfg(test)]
mod leader_tests;
mod messages;
mod parked;
pub mod partition;
mod transactions;

pub use follower::truncation_offset;
pub use messages::{
    Acks, AppendRefusal, Assignment, Effect, FetchRefusal, FollowerFetch, IsrChange, Leadership,
    PartitionConfig, Reader, Role, WaitingWrite, WriteOutcome,
};
pub use parked::Ticket;
pub use partition::Partition;
pub use transactions::{EndedTransaction, Transactions};
