//! The schema formats and the state machine of the schema registry, without I/O.

#[cfg(feature = "avro")]
pub mod avro;
pub mod format;
pub mod json;
#[cfg(feature = "json")]
pub mod json_schema;
#[cfg(feature = "protobuf")]
pub mod protobuf;
