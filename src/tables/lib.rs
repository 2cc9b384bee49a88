//! Copies topics to Apache Iceberg tables, with each committed record exactly once.
//!
//! A [`Worker`] is an ordinary client, so its source can be any Kafka cluster. It commits its offsets
//! in the same snapshot as its files, on the condition that the table has not changed. Invariants: a
//! file is never overwritten, and none is deleted whose commit may yet succeed.

mod buffer;
mod catalog;
mod columns;
mod container;
mod data_file;
mod digests;
mod divergence;
mod error;
mod evolution;
mod lake;
mod last_rows;
mod maintenance;
mod manifest;
mod mapping;
mod metadata;
mod older_rows;
mod progress;
mod reader;
mod resume;
mod rows;
mod schema;
mod session;
mod stored_rows;
mod sync;
mod table;
#[cfg(test)]
mod tests;
mod verify;
mod warehouse;
mod windows;
mod worker;

pub use error::TableError;
pub use lake::{Lake, Outside};
pub use mapping::Mapping;
pub use progress::Offsets;
pub use sync::{Event, SyncOptions};
pub use verify::Verdict;
pub use worker::{Backlog, Worker};
