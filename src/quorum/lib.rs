//! The metadata quorum and the protocol between nodes: the whole path of a metadata change.
//!
//! 1. [`cluster`] carries a request to the active controller, framed as a [`node_request`].
//! 2. [`controller`] plans its records with the state machine of `milena-metadata`.
//! 3. [`raft`] replicates the records, and announces their commit with [`messages`].
//! 4. [`metadata`] replays them into an image on every node, and publishes it.

pub mod client;
pub mod cluster;
pub mod controller;
pub mod messages;
pub mod metadata;
pub mod node_request;
pub mod raft;
pub mod timeouts;
