//! The schema formats and the state machine of the schema registry, without I/O.
//!
//! A [`Registry`] is the replay of the topic `_schemas`. [`Registry::plan`] turns a [`Request`] of
//! Confluent's REST API into its response, and into the records that must be committed first.
//! [`client`] is the other side of that API, and decodes and encodes records.

mod api;
pub mod avro;
pub mod client;
mod codec;
mod contracts;
mod decimal;
mod error;
pub mod format;
pub mod json;
pub mod json_schema;
#[cfg(any(test, feature = "test-support"))]
pub mod parser_checks;
mod payload;
pub mod protobuf;
mod records;
mod schema;
mod state;
mod subject;
pub mod typed;

pub use self::api::{Action, Environment, Plan, Request};
pub use self::error::{ApiError, Code};
pub use self::state::Registry;
