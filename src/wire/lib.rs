//! Kafka's data types and byte formats, shared by Milena's broker and its clients.
//!
//! This crate is part of Milena; programs use it through the `milena` crate. It has no runtime, no
//! clock, no files and no sockets.

#![warn(missing_docs)]

pub mod assignment;
pub mod codec;
mod collect;
pub mod model;
pub mod protocol;
pub mod record;
pub mod release;

pub use collect::CollectTree;
