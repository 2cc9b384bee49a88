//! Kafka's data types and byte formats, shared by Milena's broker and its clients.
//!
//! This crate is part of Milena; programs use it through the `milena` crate. It has no runtime, no
//! clock and no sockets. Only the config providers in `properties` read files.

#![warn(missing_docs)]

pub mod assignment;
pub mod keys;
pub mod model;
#[doc(hidden)]
pub mod properties;
pub mod protocol;
#[doc(hidden)]
pub mod random;
pub mod record;
