//! The connections to other nodes: one for each address, expected node and kind of traffic.
//!
//! Invariant: no new request uses a connection that was made for an earlier process of its node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::node_messages::{Purpose, Sender};
use super::rejections;
use crate::raft::PEER_MESSAGE_BYTES_MAX;
use crate::timeouts::Timeouts;
use milena_config::Address;
use milena_net::connector::{Connector, ConnectorOptions, PeerCheck, Random};
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network};
use milena_wire::model::{BrokerId, Uuid};

/// The timeout for connecting. With TLS and SASL, that takes up to eight round trips.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval at which further attempts run beside one that has not completed.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(1);
/// The most by which repeated failures multiply the backoff.
const BACKOFF_GROWTH_MAX: u32 = 10;

/// How long a connection to a bootstrap server is reused. Any node responds there, so only a new
/// connection shows that the name leads to another node now.
const BOOTSTRAP_CONNECTION_AGE_MAX: Duration = Duration::from_secs(1);
/// The most nodes whose incarnations are remembered.
const INCARNATIONS_MAX: usize = 10_000;

/// The address, the node expected there if one is, and the purpose of a connection.
type ConnectorKey = (String, Option<BrokerId>, Purpose);

#[derive(Default)]
struct State {
    /// Each with the time of its creation.
    open: BTreeMap<ConnectorKey, (Connector, Instant)>,
    /// The process of each node to which its connections lead.
    incarnations: BTreeMap<BrokerId, Uuid>,
}

/// The connections to other nodes.
pub(super) struct Connectors {
    id: BrokerId,
    pub(super) network: Arc<dyn Network>,
    random: Random,
    timeouts: Timeouts,
    state: Mutex<State>,
}

impl Connectors {
    pub(super) fn new(
        id: BrokerId,
        network: Arc<dyn Network>,
        random: Random,
        timeouts: Timeouts,
    ) -> Connectors {
        Connectors {
            id,
            network,
            random,
            timeouts,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(
        &self,
        address: &Address,
        to: Option<BrokerId>,
        purpose: Purpose,
    ) -> Connector {
        let key = (address.to_string(), to, purpose);
        let start = || (self.start(address, purpose), Instant::now());
        self.state().open.entry(key).or_insert_with(start).0.clone()
    }

    fn start(&self, address: &Address, purpose: Purpose) -> Connector {
        let backoff = self.timeouts.settings().backoff;
        let options = ConnectorOptions {
            client_id: format!("node-{}", self.id),
            connect_timeout: CONNECT_TIMEOUT,
            stall: purpose.stall_timeout(),
            backoff,
            backoff_max: backoff * BACKOFF_GROWTH_MAX,
            requests_in_flight_max: 100,
            request_bytes_max: 2 * PEER_MESSAGE_BYTES_MAX,
            ..ConnectorOptions::default()
        };
        let network = Arc::new(RacingNetwork {
            inner: Arc::clone(&self.network),
            timeouts: self.timeouts.clone(),
        });
        let check = PeerCheck::Responses(rejections::is_from_wrong_node);
        let address = (address.host.as_str(), address.port);
        Connector::start_checked(network, address, check, options, Arc::clone(&self.random))
    }

    /// Closes the connection to a bootstrap server that has just responded, unless it is new.
    pub(super) fn expire_bootstrap(&self, address: &Address, purpose: Purpose) {
        let key = (address.to_string(), None, purpose);
        let open = &mut self.state().open;
        let is_old =
            |(_, created): &(Connector, Instant)| created.elapsed() >= BOOTSTRAP_CONNECTION_AGE_MAX;
        if open.get(&key).is_some_and(is_old) {
            open.remove(&key);
        }
    }

    /// Records the sender of a request. If it is known to be its node's current process, and that is
    /// a new one, the node's connections are replaced: its former address may drop all packets.
    pub(super) fn note_sender(&self, sender: &Sender, is_current: bool) {
        let State { open, incarnations } = &mut *self.state();
        if incarnations.len() > INCARNATIONS_MAX {
            incarnations.clear();
        }
        let known = incarnations
            .entry(sender.node)
            .or_insert(sender.incarnation_id);
        if is_current && *known != sender.incarnation_id {
            *known = sender.incarnation_id;
            open.retain(|(_, to, _), _| *to != Some(sender.node));
        }
    }
}

/// Connects with one long attempt, which a slow link needs, and with short ones beside it, which
/// succeed as soon as a partition ends or the name leads to another address.
struct RacingNetwork {
    inner: Arc<dyn Network>,
    timeouts: Timeouts,
}

impl Network for RacingNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.inner.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let network = Arc::clone(&self.inner);
        let timeouts = self.timeouts.clone();
        let host = host.to_owned();
        Box::pin(async move {
            let long = async {
                let began = Instant::now();
                let transport = network.connect(&host, port).await?;
                // On a very slow link, every request times out until this is known.
                timeouts.record_response(began.elapsed());
                Ok(transport)
            };
            let short = async {
                sleep(ATTEMPT_INTERVAL).await;
                loop {
                    let attempt = timeout(ATTEMPT_INTERVAL, network.connect(&host, port));
                    if let Ok(result) = attempt.await {
                        return result;
                    }
                }
            };
            tokio::select! {
                biased;
                result = long => result,
                result = short => result,
            }
        })
    }

    fn lifetime(&self, host: &str, port: u16) -> Option<Duration> {
        self.inner.lifetime(host, port)
    }
}
