//! A network of simulated hosts, on which the same seed gives the same run.
//!
//! Each node is handed its own end of it ([`SimulatedNetwork::host`]) and listens and connects there as
//! on a real one. Bytes arrive in order, each write after a delay that the seed draws. A test cuts
//! links, heals them, slows them down and breaks connections while the nodes talk:
//!
//! ```
//! use std::time::Duration;
//! use milena::simulation::Simulation;
//! use milena::simulation::network::SimulatedNetwork;
//! # use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! Simulation::run(7, async |simulation| {
//!     let network = SimulatedNetwork::new(simulation.number());
//!     network.delay(Duration::from_millis(1)..=Duration::from_millis(20));
//!     network.cut("client", "broker-1");
//!     // Nobody answers, and nobody says so: that is for deadlines to notice.
//!     let client = network.host("client");
//!     let connecting = client.open("broker-1", 9092);
//!     assert!(tokio::time::timeout(Duration::from_secs(60), connecting).await.is_err());
//!     network.heal();
//!     let refused = client.open("broker-1", 9092).await;
//!     assert!(refused.is_err(), "nobody listens there");
//! });
//! ```
//!
//! A cut is silence, as with TCP: what was sent waits until the link is healed, and no end hears of it.
//! `state` and `flow` decide what arrives when, `courier` wakes who waits for it, `stream` is one end of a connection. Invariant: what happens
//! depends on the seed and on the order of calls alone. Hosts get their addresses when they are first
//! named.

#[cfg(test)]
mod calls_tests;
mod courier;
mod flow;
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

use self::state::{HostId, State};
pub use self::stream::SimulatedStream;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, Transport};

/// How long a connection that found no room in a backlog waits before it tries again, as TCP does.
const RETRY: Duration = Duration::from_secs(1);

/// See the module. Clones are the same network.
#[derive(Clone)]
pub struct SimulatedNetwork(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Links were healed.
    healed: Notify,
    /// Somebody delivers.
    is_served: Once,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimulatedNetwork {
    /// A network without hosts, on which everything takes 1 to 5 milliseconds.
    pub fn new(seed: u64) -> SimulatedNetwork {
        SimulatedNetwork(Arc::new(Shared {
            state: Mutex::new(State::new(seed)),
            healed: Notify::new(),
            is_served: Once::new(),
        }))
    }

    /// The network as this host sees it.
    pub fn host(&self, name: &str) -> SimulatedHost {
        SimulatedHost {
            network: self.clone(),
            id: self.lock().host(name),
        }
    }

    /// How long bytes are on their way from now on, on every link.
    pub fn delay(&self, range: RangeInclusive<Duration>) {
        self.lock().set_delay(None, range);
    }

    /// How long bytes are on their way from one host to another, until the next
    /// [`delay`](SimulatedNetwork::delay) or [`heal`](SimulatedNetwork::heal).
    pub fn slow(&self, from: &str, to: &str, range: RangeInclusive<Duration>) {
        let mut state = self.lock();
        let link = (state.host(from), state.host(to));
        state.set_delay(Some(link), range);
    }

    /// Lets nothing through between two hosts.
    pub fn cut(&self, a: &str, b: &str) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Lets nothing through from one host to another; the other way stays open.
    pub fn cut_one_way(&self, from: &str, to: &str) {
        let mut state = self.lock();
        let link = (state.host(from), state.host(to));
        state.cut(link, Instant::now());
    }

    /// Lets nothing through between this host and all others that were named so far.
    pub fn isolate(&self, name: &str) {
        let mut state = self.lock();
        let host = state.host(name);
        let others = state.hosts().filter(|other| *other != host);
        for other in others.collect::<Vec<_>>() {
            state.cut((host, other), Instant::now());
            state.cut((other, host), Instant::now());
        }
    }

    /// Makes the record of a name stale: new connections to `name`, from any host, reach `actual_host` until
    /// [`restore_names`](SimulatedNetwork::restore_names) or [`heal`](SimulatedNetwork::heal). Open connections keep
    /// their destination, both now and when the name is restored. The addresses that hosts listen on do not change.
    pub fn misdirect(&self, name: &str, actual_host: &str) {
        let mut state = self.lock();
        let actual = state.host(actual_host);
        state.misdirect(name, actual);
    }

    /// Makes every name resolve to its own host again.
    pub fn restore_names(&self) {
        self.lock().restore_names();
    }

    /// Opens every link again, at the common delay, and restores all names. Bytes that were held back arrive.
    pub fn heal(&self) {
        self.lock().heal(Instant::now());
        self.0.healed.notify_waiters();
    }

    /// Breaks every connection between two hosts; both ends are told at once.
    pub fn reset(&self, a: &str, b: &str) {
        let mut state = self.lock();
        let (a, b) = (state.host(a), state.host(b));
        state.reset(a, Some(b), Instant::now());
    }

    /// The host's process has ended without a word: its ports are closed, and who was connected to it
    /// is told, if the link is open. Call it before the tasks of the host are dropped.
    pub fn crash(&self, name: &str) {
        let mut state = self.lock();
        let host = state.host(name);
        state.reset(host, None, Instant::now());
    }

    /// A number that stands for everything that was sent so far, and when. Two runs that have the same
    /// one were the same.
    pub fn fingerprint(&self) -> u64 {
        self.lock().fingerprint()
    }

    /// How often something was written to any connection so far, and how many bytes it was: what programs
    /// cost each other.
    pub fn sent(&self) -> (u64, u64) {
        self.lock().sent()
    }

    /// The names of all hosts that were used so far.
    #[cfg(test)]
    pub(super) fn host_names(&self) -> Vec<String> {
        self.lock().host_names()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state()
    }

    /// Takes as long as a packet does from one host to another: for ever, if the link stays cut.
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
    /// Connects to a port of another host, or of this one.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionRefused`] if nobody listens there; nothing at all, for ever, if the
    /// link is cut.
    pub async fn open(&self, host: &str, port: u16) -> io::Result<SimulatedStream> {
        let (network, from) = (&self.network, self.id);
        let (to, address) = {
            let state = network.lock();
            let to = state.destination(from, host)?;
            (to, SocketAddr::new(state.address(to), port))
        };
        loop {
            network.travel(from, to).await;
            let Some(port) = network.lock().port(address) else {
                network.travel(to, from).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let Ok(place) = port.try_reserve() else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            let (ours, theirs) = self.connection(to, address);
            place.send(Box::new(theirs));
            network.travel(to, from).await;
            return Ok(ours);
        }
    }

    fn connection(&self, to: HostId, address: SocketAddr) -> (SimulatedStream, SimulatedStream) {
        let mut state = self.network.lock();
        self.network.0.is_served.call_once(|| {
            let network = Arc::downgrade(&self.network.0);
            tokio::spawn(courier::deliver(network, state.deliveries.courier()));
        });
        let port = state.free_port(self.id);
        let local = SocketAddr::new(state.address(self.id), port);
        let (there, back) = state.connect((self.id, to), Instant::now());
        drop(state);
        let network = &self.network;
        let ours = SimulatedStream::new(network.clone(), back, [local, address]);
        let theirs = SimulatedStream::new(network.clone(), there, [address, local]);
        (ours, theirs)
    }
}

impl Network for SimulatedHost {
    fn resolve(&self, host: &str, port: u16) -> io::Result<SocketAddr> {
        let state = self.network.lock();
        let id = state.find(self.id, host)?;
        Ok(SocketAddr::new(state.address(id), port))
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
        let (here, host) = (self.clone(), host.to_owned());
        Box::pin(async move {
            let stream = here.open(&host, port).await?;
            Ok(Transport::Stream(Box::new(stream)))
        })
    }
}
