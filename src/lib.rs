//! Milena: an Apache-Kafka-compatible broker made of message-passing actors.
//!
//! The binary runs one broker (`milena serve`) or several as one cluster (`milena cluster`); a program runs
//! as many as it likes inside itself:
//!
//! ```
//! use milena::broker::{Broker, Environment};
//! use milena::config::ServerConfig;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // In memory and without a listener. Keys are those of server.properties.
//! let config = ServerConfig::embedded(&[("num.partitions", "3")])?;
//! let broker = Broker::spawn(config, Environment::in_memory()).await?;
//!
//! // A connection that speaks Kafka's wire without a socket: AsyncRead and AsyncWrite.
//! let connection = broker.connect()?;
//! # drop(connection);
//! broker.stop().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`broker`] is where to begin: how to start one, talk to it and stop it. [`testing`] has one for the
//! tests of programs that speak to Kafka, and with the feature `simulation` the module of that name
//! runs brokers in simulated time. The modules behind them are layers, and each uses only those below
//! it. From the lowest up:
//!
//! - [`model`] has the words: offsets, ids, points in time, Kafka's error codes;
//! - [`record`] and [`protocol`] know bytes: record batches, requests and answers;
//! - [`replication`], [`assignment`], [`coordination`] and [`metadata`] decide, [`storage`] keeps: plain values without
//!   a runtime;
//! - [`net`], [`actors`] and [`telemetry`] move things: connections, mailboxes, metrics;
//! - [`api`] handles requests, one file for each kind;
//! - [`config`], [`cli`] and [`broker`] are what people and programs begin with, and [`client`] has
//!   Kafka's clients, for any cluster.

pub mod actors;
pub mod api;
pub mod assignment;
pub mod broker;
pub mod cli;
pub mod client;
pub mod config;
pub mod coordination;
pub mod metadata;
pub mod model;
pub mod net;
mod properties;
pub mod protocol;
pub mod record;
pub mod replication;
pub mod security;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
pub mod storage;
pub mod telemetry;
pub mod testing;
