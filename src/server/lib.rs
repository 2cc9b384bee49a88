//! Assembles a broker from the other crates, and runs it in a process, a test or a simulation.
//!
//! This crate is part of Milena; programs use it through the `milena` crate.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod backup;
pub mod broker;
mod embedding;
mod handles;
mod monitoring;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod sites;
mod tasks;
pub mod testing;
mod threads;

// The examples in the documentation import this crate as `milena`.
#[doc(hidden)]
pub use {milena_config as config, milena_security as security, milena_wire::model};
