//! The protocol between the nodes of a cluster, which runs on the controller listener.
//!
//! It carries Raft messages, controller requests and broker heartbeats, and bootstraps a new
//! cluster. `broker` opens the listener and connects this module to the quorum and controller
//! actors. A single node that no other can join does not use it.

pub mod background_tasks;
pub mod bootstrap;
mod connectors;
mod controller_channel;
mod controller_messages;
mod feature_reports;
mod feature_support;
mod heartbeats;
mod node;
mod node_messages;
mod observer_requests;
mod peer_client;
mod peer_server;
mod rejections;

pub use controller_channel::ControllerChannel;
pub use heartbeats::{Heartbeats, SessionTimes};
pub use node::{LocalActors, QuorumNode};
pub use peer_server::SharedNode;
