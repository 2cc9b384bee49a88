//! What a simulated network decides: who is reachable, and which bytes arrive when.
//!
//! Each direction of a connection is a [`Flow`] of packets, one for each write. Invariants: packets of a
//! flow arrive in the order in which they were sent; while its link is cut, none does.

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

use super::courier::Deliveries;
use super::flow::{Content, End, Flow, Progress};
use milena_net::Stream;
use milena_storage::disk::seeded::Random;

/// The first port that is given to who asks for none.
const FREE_PORTS: u16 = 49_152;

pub(super) type HostId = u16;
/// The two flows of a connection differ in the last bit.
pub(super) type FlowId = u64;
/// From one host to another.
pub(super) type LinkId = (HostId, HostId);
/// Where a port's connections go; closed when nobody listens any more.
type Port = mpsc::Sender<Box<dyn Stream>>;

struct Host {
    name: String,
    last_port: u16,
}

#[derive(Default)]
struct Link {
    is_cut: bool,
    delay: Option<RangeInclusive<Duration>>,
}

/// See the module.
pub(super) struct State {
    random: Random,
    hosts: Vec<Host>,
    /// Stale name records: the host that a name resolves to instead of its owner.
    stale_names: BTreeMap<String, HostId>,
    ports: BTreeMap<SocketAddr, Port>,
    delay: RangeInclusive<Duration>,
    links: BTreeMap<LinkId, Link>,
    flows: BTreeMap<FlowId, Flow>,
    next_flow: FlowId,
    pub(super) deliveries: Deliveries,
    began: Option<Instant>,
    history: DefaultHasher,
    /// How often something was written, and how many bytes.
    sent: (u64, u64),
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            random: Random::new(seed),
            hosts: Vec::new(),
            stale_names: BTreeMap::new(),
            ports: BTreeMap::new(),
            delay: Duration::from_millis(1)..=Duration::from_millis(5),
            links: BTreeMap::new(),
            flows: BTreeMap::new(),
            next_flow: 0,
            deliveries: Deliveries::default(),
            began: None,
            history: DefaultHasher::new(),
            sent: (0, 0),
        }
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.history.finish()
    }

    pub(super) fn sent(&self) -> (u64, u64) {
        self.sent
    }

    fn remember(&mut self, now: Instant, what: impl Hash) {
        let began = *self.began.get_or_insert(now);
        (now - began).hash(&mut self.history);
        what.hash(&mut self.history);
    }
}

/// Hosts and ports.
impl State {
    /// The host of this name; new if it was never named.
    pub(super) fn host(&mut self, name: &str) -> HostId {
        let place = self.hosts.iter().position(|host| host.name == name);
        let place = place.unwrap_or_else(|| {
            self.hosts.push(Host {
                name: name.to_owned(),
                last_port: FREE_PORTS,
            });
            self.hosts.len() - 1
        });
        HostId::try_from(place).expect("a simulation has fewer than 65,536 hosts")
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

    /// Whom a host means by a name or an address.
    pub(super) fn find(&self, asker: HostId, name: &str) -> io::Result<HostId> {
        let address = name.parse::<IpAddr>().ok();
        let is_own = |address: IpAddr| address.is_loopback() || address.is_unspecified();
        if name == "localhost" || address.is_some_and(is_own) {
            return Ok(asker);
        }
        let named = |host: &HostId| {
            let known = self.hosts.get(usize::from(*host));
            address == Some(self.address(*host)) || known.is_some_and(|host| host.name == name)
        };
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "no host has this name");
        self.hosts().find(named).ok_or_else(unknown)
    }

    /// The host that a new connection to `name` reaches. Unlike [`find`](State::find), it follows stale name records.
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
        let ports = (last..=u16::MAX).skip(1).chain(FREE_PORTS..=last);
        let is_free = |port: &u16| !self.ports.contains_key(&SocketAddr::new(address, *port));
        let port = ports.into_iter().find(is_free).unwrap_or(last);
        self.hosts[usize::from(host)].last_port = port;
        port
    }

    pub(super) fn listen(&mut self, address: SocketAddr, port: Port) {
        self.ports.insert(address, port);
    }

    /// The port, if somebody listens there.
    pub(super) fn port(&self, address: SocketAddr) -> Option<Port> {
        let port = self.ports.get(&address)?;
        (!port.is_closed()).then(|| port.clone())
    }
}

/// Links.
impl State {
    /// For one link, or for all.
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

    /// How long a packet is on its way; none arrives where the link is cut.
    pub(super) fn draw_delay(&mut self, link: LinkId) -> Option<Duration> {
        if self.is_cut(link) {
            return None;
        }
        let special = self.links.get(&link).and_then(|link| link.delay.as_ref());
        let (shortest, longest) = special.unwrap_or(&self.delay).clone().into_inner();
        let spread = longest.saturating_sub(shortest).as_micros();
        let spread = u64::try_from(spread).unwrap_or(u64::MAX - 1);
        Some(shortest + Duration::from_micros(self.random.below(spread + 1)))
    }

    /// What is on its way stays there.
    pub(super) fn cut(&mut self, link: LinkId, now: Instant) {
        self.remember(now, ("cut", link));
        self.links.entry(link).or_default().is_cut = true;
        let flows = self.flows.values_mut();
        flows
            .filter(|flow| flow.link == link)
            .for_each(|flow| flow.hold(now));
    }

    /// Forgets everything about links; what was held back goes on.
    pub(super) fn heal(&mut self, now: Instant) {
        self.remember(now, "heal");
        self.links.clear();
        self.restore_names();
        let mut flows = std::mem::take(&mut self.flows);
        for flow in flows.values_mut() {
            let link = flow.link;
            flow.release(now, || self.draw_delay(link).unwrap_or_default());
        }
        // A writer may wait for news that were held back.
        flows.values_mut().for_each(Flow::wake_writer);
        self.flows = flows;
    }
}

/// Connections.
impl State {
    /// A new connection: the flow there, and the flow back.
    pub(super) fn connect(&mut self, link: LinkId, now: Instant) -> (FlowId, FlowId) {
        self.remember(now, ("connect", link));
        let there = self.next_flow;
        self.next_flow += 2;
        self.flows.insert(there, Flow::new(link));
        self.flows.insert(there + 1, Flow::new((link.1, link.0)));
        (there, there + 1)
    }

    /// Reads what has arrived.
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
        if let Progress::Later(Some(at)) = progress {
            self.deliveries.expect(at, flow);
        }
        progress
    }

    /// Wakes those for whom something has arrived.
    pub(super) fn deliver(&mut self, now: Instant) {
        for (_, flow) in self.deliveries.take_arrived(now) {
            if let Some(flow) = self.flows.get_mut(&flow) {
                flow.wake_reader();
            }
        }
    }

    /// Sends bytes, as many as there is room for. That nobody reads them any more is known when word of
    /// it has come back.
    pub(super) fn write(
        &mut self,
        flow: FlowId,
        bytes: &[u8],
        now: Instant,
        waker: &Waker,
    ) -> Progress {
        let news = self.flows.get(&(flow ^ 1)).and_then(Flow::end);
        match news {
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
        let part = bytes.len().min(to.room());
        if part == 0 && !bytes.is_empty() {
            to.wait_for_room(waker);
            return Progress::Later(news.and_then(|(_, at)| at).filter(|at| *at > now));
        }
        let bytes = Bytes::copy_from_slice(&bytes[..part]);
        self.remember(now, (flow, &bytes));
        self.sent.0 += 1;
        self.sent.1 += part as u64;
        self.send(flow, Content::Bytes(bytes), now);
        Progress::Done(part)
    }

    /// Says that nothing more will come.
    pub(super) fn end(&mut self, flow: FlowId, end: End, now: Instant) {
        let known = self.flows.get(&flow).and_then(Flow::end);
        // Who had only stopped sending may still close.
        if known.is_none_or(|(known, _)| known == End::Shutdown && end != known) {
            self.send(flow, Content::End(end), now);
        }
    }

    /// An end of a connection is not there any more.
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

    /// Breaks the connections between two hosts, of which both ends are told at once; or all of one host
    /// that is gone, and then word of it travels as everything does.
    pub(super) fn reset(&mut self, host: HostId, other: Option<HostId>, now: Instant) {
        self.remember(now, ("reset", host, other));
        if other.is_none() {
            let address = self.address(host);
            self.ports.retain(|port, _| port.ip() != address);
        }
        let flows = self.flows.iter().map(|(id, flow)| (*id, flow.link));
        for (id, (from, to)) in flows.collect::<Vec<_>>() {
            match other {
                Some(other) if (from, to) == (host, other) || (to, from) == (host, other) => {
                    self.break_off(id, now);
                }
                None if to == host => self.abandon(id),
                None if from == host => self.end(id, End::Reset, now),
                _ => {}
            }
        }
    }

    /// Loses what was not read, and says so at once.
    fn break_off(&mut self, flow: FlowId, now: Instant) {
        if let Some(flow) = self.flows.get_mut(&flow) {
            flow.break_off(now);
        }
        if let Some(back) = self.flows.get_mut(&(flow ^ 1)) {
            back.wake_writer();
        }
    }

    fn send(&mut self, flow: FlowId, content: Content, now: Instant) {
        let Some(link) = self.flows.get(&flow).map(|flow| flow.link) else {
            return;
        };
        let arrives = self.draw_delay(link).map(|delay| now + delay);
        let awaited = self.flows.get_mut(&flow);
        if let Some(at) = awaited.and_then(|to| to.push(content, arrives)) {
            self.deliveries.expect(at, flow);
        }
        if let Some(back) = self.flows.get_mut(&(flow ^ 1)) {
            back.wake_writer();
        }
    }
}
