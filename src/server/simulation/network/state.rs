//! The state of a simulated network: hosts, ports, links and the packets in flight.
//!
//! Each direction of a connection is a [`Flow`] of packets, one per write. Invariants: the packets
//! of a flow arrive in the order they were sent, and none arrives while its link is cut.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::ReadBuf;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::delivery::Deliveries;
use super::flow::{Content, End, Flow, Progress};
use super::ids::{FlowId, HostId, LinkId};
use milena_net::Stream;
use milena_random::SplitMix64;

/// The start of the ephemeral port range.
const EPHEMERAL_PORTS_START: u16 = 49_152;

/// The accept queue of a port. Closed when the listener is dropped.
type Port = mpsc::Sender<Box<dyn Stream>>;

struct Host {
    name: String,
    last_port: u16,
    /// The number of writes and of bytes written.
    sent: (u64, u64),
}

#[derive(Default)]
struct Link {
    is_cut: bool,
    delay: Option<RangeInclusive<Duration>>,
}

pub(super) struct State {
    random: SplitMix64,
    hosts: Vec<Host>,
    /// Stale name records: the host that a name resolves to instead of its owner.
    stale_names: BTreeMap<String, HostId>,
    ports: BTreeMap<SocketAddr, Port>,
    delay: RangeInclusive<Duration>,
    links: BTreeMap<LinkId, Link>,
    /// How often the connections of each link have been reset.
    resets: BTreeMap<LinkId, u64>,
    flows: BTreeMap<FlowId, Flow>,
    next_flow: FlowId,
    pub(super) deliveries: Deliveries,
    began: Option<Instant>,
    history: DefaultHasher,
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            random: SplitMix64::new(seed),
            hosts: Vec::new(),
            stale_names: BTreeMap::new(),
            ports: BTreeMap::new(),
            delay: Duration::from_millis(1)..=Duration::from_millis(5),
            links: BTreeMap::new(),
            resets: BTreeMap::new(),
            flows: BTreeMap::new(),
            next_flow: 0,
            deliveries: Deliveries::default(),
            began: None,
            history: DefaultHasher::new(),
        }
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.history.finish()
    }

    pub(super) fn sent(&self) -> (u64, u64) {
        self.hosts()
            .map(|host| self.sent_by(host))
            .fold((0, 0), |sum, sent| (sum.0 + sent.0, sum.1 + sent.1))
    }

    pub(super) fn sent_by(&self, host: HostId) -> (u64, u64) {
        self.hosts[usize::from(host)].sent
    }

    fn record_event(&mut self, now: Instant, event: impl Hash) {
        let began = *self.began.get_or_insert(now);
        (now - began).hash(&mut self.history);
        event.hash(&mut self.history);
    }
}

/// Hosts and ports.
impl State {
    /// Returns the id of host `name`, and adds the host if it is new.
    pub(super) fn host(&mut self, name: &str) -> HostId {
        let index = self
            .hosts
            .iter()
            .position(|host| host.name == name)
            .unwrap_or_else(|| {
                self.hosts.push(Host {
                    name: name.to_owned(),
                    last_port: EPHEMERAL_PORTS_START,
                    sent: (0, 0),
                });
                self.hosts.len() - 1
            });
        HostId::try_from(index).expect("a simulation has fewer than 65,536 hosts")
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        0..HostId::try_from(self.hosts.len()).unwrap_or(HostId::MAX)
    }

    #[cfg(test)]
    pub(super) fn host_names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name.clone()).collect()
    }

    pub(super) fn address(&self, host: HostId) -> IpAddr {
        let [high, low] = host.to_be_bytes();
        IpAddr::from([10, 1, high, low])
    }

    /// Resolves a name or an IP address as seen from host `from`.
    pub(super) fn find(&self, from: HostId, name: &str) -> io::Result<HostId> {
        let address = name.parse::<IpAddr>().ok();
        let is_own = |address: IpAddr| address.is_loopback() || address.is_unspecified();
        if name == "localhost" || address.is_some_and(is_own) {
            return Ok(from);
        }
        let named = |host: &HostId| {
            let known = self.hosts.get(usize::from(*host));
            address == Some(self.address(*host)) || known.is_some_and(|host| host.name == name)
        };
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "unknown host");
        self.hosts().find(named).ok_or_else(unknown)
    }

    /// The host that a new connection to `name` reaches. Unlike [`find`](State::find), it follows
    /// stale name records.
    pub(super) fn destination(&self, from: HostId, name: &str) -> io::Result<HostId> {
        match self.stale_names.get(name) {
            Some(host) => Ok(*host),
            None => self.find(from, name),
        }
    }

    pub(super) fn misdirect(&mut self, name: &str, actual: HostId) {
        self.stale_names.insert(name.to_owned(), actual);
    }

    pub(super) fn restore_names(&mut self) {
        self.stale_names.clear();
    }

    pub(super) fn free_port(&mut self, host: HostId) -> u16 {
        let address = self.address(host);
        let last = self.hosts[usize::from(host)].last_port;
        let ports = (last..=u16::MAX)
            .skip(1)
            .chain(EPHEMERAL_PORTS_START..=last);
        let is_free = |port: &u16| !self.ports.contains_key(&SocketAddr::new(address, *port));
        let port = ports.into_iter().find(is_free).unwrap_or(last);
        self.hosts[usize::from(host)].last_port = port;
        port
    }

    pub(super) fn listen(&mut self, address: SocketAddr, port: Port) {
        self.ports.insert(address, port);
    }

    /// Returns the accept queue of `address` if it has a listener.
    pub(super) fn port(&self, address: SocketAddr) -> Option<Port> {
        let port = self.ports.get(&address)?;
        (!port.is_closed()).then(|| port.clone())
    }
}

/// Links.
impl State {
    /// Sets the delay of one link, or of all links if `link` is `None`.
    pub(super) fn set_delay(&mut self, link: Option<LinkId>, delay: RangeInclusive<Duration>) {
        match link {
            Some(link) => self.links.entry(link).or_default().delay = Some(delay),
            None => {
                self.links.values_mut().for_each(|link| link.delay = None);
                self.delay = delay;
            }
        }
    }

    pub(super) fn is_cut(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_cut)
    }

    /// Draws a random delay for one packet. Returns `None` if the link is cut.
    pub(super) fn draw_delay(&mut self, link: LinkId) -> Option<Duration> {
        if self.is_cut(link) {
            return None;
        }
        let link_delay = self.links.get(&link).and_then(|link| link.delay.as_ref());
        let (shortest, longest) = link_delay.unwrap_or(&self.delay).clone().into_inner();
        let spread = longest.saturating_sub(shortest).as_micros();
        let spread = u64::try_from(spread).unwrap_or(u64::MAX - 1);
        Some(shortest + Duration::from_micros(self.random.below(spread + 1)))
    }

    /// Cuts a link and holds back the packets in flight on it.
    pub(super) fn cut(&mut self, link: LinkId, now: Instant) {
        self.record_event(now, ("cut", link));
        self.links.entry(link).or_default().is_cut = true;
        self.flows
            .values_mut()
            .filter(|flow| flow.link == link)
            .for_each(|flow| flow.hold(now));
    }

    /// Removes all link faults and stale names, and resumes the delivery of held packets.
    pub(super) fn heal(&mut self, now: Instant) {
        self.record_event(now, "heal");
        self.links.clear();
        self.restore_names();
        let mut flows = std::mem::take(&mut self.flows);
        for flow in flows.values_mut() {
            let link = flow.link;
            flow.release(now, || self.draw_delay(link).unwrap_or_default());
        }
        // A blocked writer may be waiting for a close or reset that was held back.
        flows.values_mut().for_each(Flow::wake_writer);
        self.flows = flows;
    }
}

/// Connections.
impl State {
    /// Creates a connection and returns its outgoing and incoming flow.
    pub(super) fn connect(&mut self, link: LinkId, now: Instant) -> (FlowId, FlowId) {
        self.record_event(now, ("connect", link));
        let outgoing = self.next_flow;
        self.next_flow += 2;
        self.flows.insert(outgoing, Flow::new(link));
        self.flows.insert(outgoing + 1, Flow::new((link.1, link.0)));
        (outgoing, outgoing + 1)
    }

    pub(super) fn read(
        &mut self,
        flow: FlowId,
        buffer: &mut ReadBuf<'_>,
        now: Instant,
        waker: &Waker,
    ) -> Progress {
        let progress = match self.flows.get_mut(&flow) {
            Some(flow) => flow.read(buffer, now, waker),
            None => Progress::Done(0),
        };
        if let Progress::WouldBlock(Some(at)) = progress {
            self.deliveries.schedule(at, flow);
        }
        progress
    }

    /// Wakes the readers whose packets have arrived.
    pub(super) fn deliver(&mut self, now: Instant) {
        for (_, flow) in self.deliveries.take_arrived(now) {
            if let Some(flow) = self.flows.get_mut(&flow) {
                flow.wake_reader();
            }
        }
    }

    /// Sends as many bytes as fit in the window. Fails only once the peer's close or reset has
    /// arrived on the reverse flow.
    pub(super) fn write(
        &mut self,
        flow: FlowId,
        bytes: &[u8],
        now: Instant,
        waker: &Waker,
    ) -> Progress {
        let peer_end = self.flows.get(&(flow ^ 1)).and_then(Flow::end);
        match peer_end {
            Some((End::Reset, Some(at))) if at <= now => {
                return Progress::Failed(io::ErrorKind::ConnectionReset);
            }
            Some((End::Closed, Some(at))) if at <= now => {
                return Progress::Failed(io::ErrorKind::BrokenPipe);
            }
            _ => {}
        }
        let Some(to) = self.flows.get_mut(&flow) else {
            return Progress::Failed(io::ErrorKind::BrokenPipe);
        };
        if to.end().is_some() {
            return Progress::Failed(io::ErrorKind::BrokenPipe);
        }
        let part = bytes.len().min(to.window_available());
        if part == 0 && !bytes.is_empty() {
            to.wait_for_window(waker);
            return Progress::WouldBlock(peer_end.and_then(|(_, at)| at).filter(|at| *at > now));
        }
        let bytes = Bytes::copy_from_slice(&bytes[..part]);
        let sent = &mut self.hosts[usize::from(to.link.0)].sent;
        sent.0 += 1;
        sent.1 += part as u64;
        self.record_event(now, (flow, &bytes));
        self.send(flow, Content::Bytes(bytes), now);
        Progress::Done(part)
    }

    /// Sends an end-of-stream marker on `flow`.
    pub(super) fn end(&mut self, flow: FlowId, end: End, now: Instant) {
        let known = self.flows.get(&flow).and_then(Flow::end);
        // A half-close may still be followed by a full close or a reset.
        if known.is_none_or(|(known, _)| known == End::Shutdown && end != known) {
            self.send(flow, Content::End(end), now);
        }
    }

    /// Closes the end of a connection that reads from `incoming`.
    pub(super) fn close(&mut self, incoming: FlowId, now: Instant) {
        self.abandon(incoming);
        let outgoing = incoming ^ 1;
        if self.flows.get(&outgoing).is_none_or(Flow::is_abandoned) {
            self.flows.remove(&incoming);
            self.flows.remove(&outgoing);
        } else {
            self.end(outgoing, End::Closed, now);
        }
    }

    fn abandon(&mut self, flow: FlowId) {
        if let Some(flow) = self.flows.get_mut(&flow) {
            flow.abandon();
        }
    }

    /// Resets the connections between `host` and `other`, which both ends see immediately. Without
    /// `other`, `host` has crashed: all its connections are reset, and each reset travels like a
    /// normal packet.
    pub(super) fn reset(&mut self, host: HostId, other: Option<HostId>, now: Instant) {
        self.record_event(now, ("reset", host, other));
        if let Some(other) = other {
            for link in [(host, other), (other, host)] {
                *self.resets.entry(link).or_default() += 1;
            }
        } else {
            let address = self.address(host);
            self.ports.retain(|port, _| port.ip() != address);
        }
        let flows = self.flows.iter().map(|(id, flow)| (*id, flow.link));
        for (id, (from, to)) in flows.collect::<Vec<_>>() {
            match other {
                Some(other) if (from, to) == (host, other) || (to, from) == (host, other) => {
                    self.reset_flow(id, now);
                }
                None if to == host => self.abandon(id),
                None if from == host => self.end(id, End::Reset, now),
                _ => {}
            }
        }
    }

    /// Returns how often the connections of a link have been reset.
    pub(super) fn resets(&self, link: LinkId) -> u64 {
        self.resets.get(&link).copied().unwrap_or(0)
    }

    /// Discards the unread packets of `flow` and delivers a reset immediately.
    fn reset_flow(&mut self, flow: FlowId, now: Instant) {
        if let Some(flow) = self.flows.get_mut(&flow) {
            flow.reset(now);
        }
        if let Some(reverse) = self.flows.get_mut(&(flow ^ 1)) {
            reverse.wake_writer();
        }
    }

    fn send(&mut self, flow: FlowId, content: Content, now: Instant) {
        let Some(link) = self.flows.get(&flow).map(|flow| flow.link) else {
            return;
        };
        let arrives = self.draw_delay(link).map(|delay| now + delay);
        let awaited = self.flows.get_mut(&flow);
        if let Some(at) = awaited.and_then(|to| to.push(content, arrives)) {
            self.deliveries.schedule(at, flow);
        }
        if let Some(reverse) = self.flows.get_mut(&(flow ^ 1)) {
            reverse.wake_writer();
        }
    }
}
