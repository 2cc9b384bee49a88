//! The connections to other nodes: one for each address, expected node and kind of traffic.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::node_messages::Purpose;
use super::rejections;
use crate::raft::PEER_MESSAGE_BYTES_MAX;
use milena_config::Address;
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_wire::model::BrokerId;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

const BACKOFF: Duration = Duration::from_millis(20);

const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// How long a connection to a bootstrap server is reused. Any node responds there, so only a new
/// connection shows that the name leads to another node now.
const BOOTSTRAP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(1);

/// The address, the node expected there if one is, and the purpose of a connection.
type ConnectorKey = (String, Option<BrokerId>, Purpose);

/// The connections to other nodes.
pub(super) struct Connectors {
    id: BrokerId,
    pub(super) network: Arc<dyn Network>,
    random: Random,
    /// Each with the time of its creation.
    open: Mutex<BTreeMap<ConnectorKey, (Connector, Instant)>>,
}

impl Connectors {
    pub(super) fn new(id: BrokerId, network: Arc<dyn Network>, random: Random) -> Connectors {
        Connectors {
            id,
            network,
            random,
            open: Mutex::default(),
        }
    }

    pub(super) fn get(
        &self,
        address: &Address,
        to: Option<BrokerId>,
        purpose: Purpose,
    ) -> Connector {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (address.to_string(), to, purpose);
        let is_old =
            |(_, created): &(Connector, Instant)| created.elapsed() >= BOOTSTRAP_CONNECTION_AGE_MAX;
        if to.is_none() && open.get(&key).is_some_and(is_old) {
            open.remove(&key);
        }
        let (connector, _) = open.entry(key).or_insert_with(|| {
            let (request_timeout, stall) = purpose.timeouts();
            let options = ConnectorOptions {
                client_id: format!("node-{}", self.id),
                connect_timeout: CONNECT_TIMEOUT,
                request_timeout,
                stall,
                backoff: BACKOFF,
                backoff_max: BACKOFF_MAX,
                requests_in_flight_max: 100,
                request_bytes_max: 2 * PEER_MESSAGE_BYTES_MAX,
                ..ConnectorOptions::default()
            };
            let network = Arc::clone(&self.network);
            let random = Arc::clone(&self.random);
            let check = PeerCheck::Responses(rejections::is_from_wrong_node);
            let address = (address.host.as_str(), address.port);
            let connector = Connector::start_checked(network, address, check, options, random);
            (connector, Instant::now())
        });
        connector.clone()
    }
}
