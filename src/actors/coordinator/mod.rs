//! What the coordinators of groups and of transactions have in common: shards of an internal topic.
//!
//! A shard is the actor of one partition that this broker leads, in one leader epoch. [`shards`] starts
//! and ends them as the metadata says, [`router`] is the way to them, [`reading`] reads the log when a
//! shard loads, [`places`] bounds what all of them hold. Invariant: nothing is decided, and nothing
//! appended, in another epoch than the one in which the log was read.

pub mod places;
pub(crate) mod reading;
pub mod router;
pub(crate) mod shards;
