//! The handlers' interface to the share coordinator.

use milena_actors::share_state::{ShareStateClient, ShareStateRouter};

/// Reaches the stored state of share-partitions.
#[derive(Clone, Default)]
pub struct ShareStateAccess {
    /// Sends requests to whichever broker is the coordinator.
    pub client: ShareStateClient,
    /// The shards on this broker, for requests from other brokers.
    pub router: ShareStateRouter,
}
