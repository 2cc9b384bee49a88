//! Mirrors: read-only topics that follow another cluster with equal offsets, until they are promoted.
//!
//! A broker runs the [`service`] once its cluster has a mirror. For each mirror, every broker copies
//! the partitions that it leads (`leader`), and one copies everything else (`coordinator`). The
//! metadata has all durable state, so another broker can continue at any step.
//!
//! Invariants: nothing is written to a source. A source's credentials leave the metadata only for
//! connections to that source.

mod board;
mod check;
mod coordinator;
mod error;
mod inventory;
mod leader;
mod link;
mod node;
mod promotion;
#[cfg_attr(not(feature = "registry"), path = "no_schemas.rs")]
mod schemas;
pub mod service;
mod settings;
mod source;
mod status;
mod topic_config;
mod transactions;
pub mod verify;

pub use error::MirrorError;
pub use link::{Call, MirrorLink};
pub use node::{CollectReports, Parts};
pub use source::{Outside, Source};
pub use status::BrokerReport;
