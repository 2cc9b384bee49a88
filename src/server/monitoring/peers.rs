//! The connections over which monitoring queries the other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_metadata::{BrokerRoute, Image};
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_wire::model::{BrokerId, ClusterId};

/// The settings for connections to other brokers.
pub(crate) struct Peers {
    pub(crate) cluster_id: ClusterId,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) random: Random,
    /// The listener through which brokers reach each other.
    pub(crate) listener: Arc<str>,
    pub(crate) client_id: String,
}

/// The connectors to other brokers with their routes. They run on the thread that first uses
/// them, and close when they are dropped.
#[derive(Default)]
pub(super) struct PeerConnections(BTreeMap<BrokerId, (BrokerRoute, Connector)>);

impl PeerConnections {
    /// Returns the connector to a broker, creating it if the broker has restarted or moved.
    pub(super) fn get(
        &mut self,
        peers: &Peers,
        image: &Image,
        broker: BrokerId,
    ) -> Option<Connector> {
        let route = image.brokers.get(&broker)?.route(&peers.listener)?;
        if let Some((known, connector)) = self.0.get(&broker)
            && *known == route
        {
            return Some(connector.clone());
        }
        let options = ConnectorOptions {
            client_id: peers.client_id.clone(),
            ..ConnectorOptions::default()
        };
        let network = Arc::clone(&peers.network);
        let random = Arc::clone(&peers.random);
        let check = PeerCheck::broker(&peers.cluster_id, broker);
        let connector =
            Connector::start_checked(network, (&route.host, route.port), check, options, random);
        self.0.insert(broker, (route, connector.clone()));
        Some(connector)
    }

    /// Closes the connections to all other brokers than those that `is_needed` accepts.
    pub(super) fn retain(&mut self, is_needed: impl Fn(&BrokerId) -> bool) {
        self.0.retain(|broker, _| is_needed(broker));
    }
}
