//! A deterministic network of simulated hosts, with fault injection.
//!
//! Each node gets its own view of the network ([`SimulatedNetwork::host`]), on which it listens and
//! connects as on a real one. Bytes arrive in order, each write after a delay drawn from the seed.
//! A test can cut, heal and slow down links and reset connections at any time:
//!
//! ```
//! # use milena_server as milena;
//! use std::time::Duration;
//! use milena::simulation::Simulation;
//! use milena::simulation::network::SimulatedNetwork;
//! # use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! Simulation::run(7, async |simulation| {
//!     let network = SimulatedNetwork::new(simulation.number());
//!     network.delay(Duration::from_millis(1)..=Duration::from_millis(20));
//!     network.cut("client", "broker-1");
//!     // A cut link reports no error, so only a timeout detects it.
//!     let client = network.host("client");
//!     let connecting = client.open("broker-1", 9092);
//!     assert!(tokio::time::timeout(Duration::from_secs(60), connecting).await.is_err());
//!     network.heal();
//!     let refused = client.open("broker-1", 9092).await;
//!     assert!(refused.is_err(), "the port has no listener");
//! });
//! ```
//!
//! As with TCP, a cut is silent: bytes in flight are held until the link heals, and neither end is
//! notified. Hosts are assigned an address when their name is first used.
//!
//! Invariant: the network's behaviour depends only on the seed and the order of calls.

mod delivery;
mod flow;
mod ids;
mod state;
mod stream;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use self::ids::HostId;
use self::state::State;
pub use self::stream::SimulatedStream;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, Transport};

/// The delay before a connection attempt is retried when the listen backlog is full, as in TCP.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A simulated network. Clones refer to the same network.
#[derive(Clone)]
pub struct SimulatedNetwork(Arc<NetworkInner>);

struct NetworkInner {
    state: Mutex<State>,
    /// Notified when the links are healed.
    healed: Notify,
    /// Spawns the delivery task on the first connection.
    delivery_task: Once,
}

impl NetworkInner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimulatedNetwork {
    /// Creates a network without hosts and with a one-way delay of 1 to 5 milliseconds.
    pub fn new(seed: u64) -> SimulatedNetwork {
        SimulatedNetwork(Arc::new(NetworkInner {
            state: Mutex::new(State::new(seed)),
            healed: Notify::new(),
            delivery_task: Once::new(),
        }))
    }

    /// Returns the view of the network from host `name`, and adds the host if it is new.
    pub fn host(&self, name: &str) -> SimulatedHost {
        SimulatedHost {
            network: self.clone(),
            id: self.lock().host(name),
        }
    }

    /// Sets the one-way delay of every link.
    pub fn delay(&self, range: RangeInclusive<Duration>) {
        self.lock().set_delay(None, range);
    }

    /// Sets the delay from one host to another, until the next
    /// [`delay`](SimulatedNetwork::delay) or [`heal`](SimulatedNetwork::heal).
    pub fn slow(&self, from: &str, to: &str, range: RangeInclusive<Duration>) {
        let mut state = self.lock();
        let link = (state.host(from), state.host(to));
        state.set_delay(Some(link), range);
    }

    /// Blocks traffic between two hosts in both directions.
    pub fn cut(&self, a: &str, b: &str) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Blocks traffic from one host to another. The reverse direction stays open.
    pub fn cut_one_way(&self, from: &str, to: &str) {
        let mut state = self.lock();
        let link = (state.host(from), state.host(to));
        state.cut(link, Instant::now());
    }

    /// Blocks traffic between host `name` and all other hosts that exist so far.
    pub fn isolate(&self, name: &str) {
        let mut state = self.lock();
        let host = state.host(name);
        let others = state.hosts().filter(|other| *other != host);
        for other in others.collect::<Vec<_>>() {
            state.cut((host, other), Instant::now());
            state.cut((other, host), Instant::now());
        }
    }

    /// Simulates a stale DNS record: new connections to `name`, from any host, reach `actual_host`
    /// until [`restore_names`](SimulatedNetwork::restore_names) or
    /// [`heal`](SimulatedNetwork::heal). Open connections keep their destination, both now and when
    /// the name is restored. The addresses that hosts listen on do not change.
    pub fn misdirect(&self, name: &str, actual_host: &str) {
        let mut state = self.lock();
        let actual = state.host(actual_host);
        state.misdirect(name, actual);
    }

    /// Makes every name resolve to its own host again.
    pub fn restore_names(&self) {
        self.lock().restore_names();
    }

    /// Reopens every link at the default delay and restores all names. Held bytes are delivered.
    pub fn heal(&self) {
        self.lock().heal(Instant::now());
        self.0.healed.notify_waiters();
    }

    /// Resets every connection between two hosts. Both ends see the reset immediately. Attempts to
    /// connect that are in progress fail too.
    pub fn reset(&self, a: &str, b: &str) {
        let mut state = self.lock();
        let a = state.host(a);
        let b = state.host(b);
        state.reset(a, Some(b), Instant::now());
    }

    /// Simulates a crash of the host's process: closes its ports and sends a reset to its peers,
    /// which a cut link holds back. Call it before dropping the host's tasks.
    pub fn crash(&self, name: &str) {
        let mut state = self.lock();
        let host = state.host(name);
        state.reset(host, None, Instant::now());
    }

    /// Returns a hash of all traffic so far and its timing. Equal fingerprints mean identical runs.
    pub fn fingerprint(&self) -> u64 {
        self.lock().fingerprint()
    }

    /// Returns the number of writes and the number of bytes written so far, over all connections.
    pub fn sent(&self) -> (u64, u64) {
        self.lock().sent()
    }

    /// Like [`sent`](SimulatedNetwork::sent), for one host.
    #[cfg(test)]
    pub(super) fn sent_by(&self, name: &str) -> (u64, u64) {
        let mut state = self.lock();
        let host = state.host(name);
        state.sent_by(host)
    }

    /// Returns the names of all hosts.
    #[cfg(test)]
    pub(super) fn host_names(&self) -> Vec<String> {
        self.lock().host_names()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state()
    }

    /// Waits for a packet to travel from one host to another. Waits forever if the link stays cut.
    async fn travel(&self, from: HostId, to: HostId) {
        loop {
            let healed = self.0.healed.notified();
            let delay = self.lock().draw_delay((from, to));
            match delay {
                None => healed.await,
                Some(delay) => {
                    tokio::time::sleep(delay).await;
                    if !self.lock().is_cut((from, to)) {
                        return;
                    }
                }
            }
        }
    }
}

/// A [`Network`] with the name and the address of one simulated host.
#[derive(Clone)]
pub struct SimulatedHost {
    network: SimulatedNetwork,
    id: HostId,
}

impl SimulatedHost {
    /// Connects to `port` on `host`, which may be this host. Stays pending while the link is cut.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionRefused`] if the port has no listener, and
    /// [`io::ErrorKind::NotFound`] if the host is unknown.
    pub async fn open(&self, host: &str, port: u16) -> io::Result<SimulatedStream> {
        let network = &self.network;
        let from = self.id;
        let (to, address) = {
            let state = network.lock();
            let to = state.destination(from, host)?;
            (to, SocketAddr::new(state.address(to), port))
        };
        let resets = network.lock().resets((from, to));
        loop {
            network.travel(from, to).await;
            if network.lock().resets((from, to)) != resets {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let Some(port) = network.lock().port(address) else {
                network.travel(to, from).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let Ok(permit) = port.try_reserve() else {
                tokio::time::sleep(CONNECT_RETRY_DELAY).await;
                continue;
            };
            let (ours, theirs) = self.connection(to, address);
            permit.send(Box::new(theirs));
            network.travel(to, from).await;
            return Ok(ours);
        }
    }

    fn connection(&self, to: HostId, address: SocketAddr) -> (SimulatedStream, SimulatedStream) {
        let mut state = self.network.lock();
        self.network.0.delivery_task.call_once(|| {
            let network = Arc::downgrade(&self.network.0);
            tokio::spawn(delivery::deliver(
                network,
                state.deliveries.reschedule_signal(),
            ));
        });
        let port = state.free_port(self.id);
        let local = SocketAddr::new(state.address(self.id), port);
        let (outgoing, incoming) = state.connect((self.id, to), Instant::now());
        drop(state);
        let network = &self.network;
        let ours = SimulatedStream::new(network.clone(), incoming, [local, address]);
        let theirs = SimulatedStream::new(network.clone(), outgoing, [address, local]);
        (ours, theirs)
    }
}

impl Network for SimulatedHost {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let state = self.network.lock();
        let id = state.find(self.id, host)?;
        Ok(vec![SocketAddr::new(state.address(id), port)])
    }

    fn listen(
        &self,
        mut address: SocketAddr,
        options: &ListenOptions,
    ) -> Result<Listener, NetError> {
        let mut state = self.network.lock();
        if address.ip() != state.address(self.id) {
            return Err(NetError::NotOurs { address });
        }
        if address.port() == 0 {
            address.set_port(state.free_port(self.id));
        }
        if state.port(address).is_some() {
            return Err(NetError::AddressInUse { address });
        }
        let backlog = usize::try_from(options.backlog).unwrap_or(usize::MAX);
        let (port, connections) = mpsc::channel(backlog.clamp(1, 4096));
        state.listen(address, port);
        Ok(Listener::arriving(address, connections))
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let here = self.clone();
        let host = host.to_owned();
        Box::pin(async move {
            let stream = here.open(&host, port).await?;
            Ok(Transport::Stream(Box::new(stream)))
        })
    }
}
