//! A TCP relay in front of each node, which can cut the link between any two nodes.
//!
//! Nodes reach each other through the relays; clients connect directly. As with TCP, bytes sent
//! over a cut link are delivered when it heals, if the connection is still open. New connections
//! stall in the same way.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

/// A zero-based node index.
pub(super) type Node = usize;

/// The set of cut links.
#[derive(Default)]
pub(super) struct Links {
    cut_links: Mutex<BTreeSet<(Node, Node)>>,
    changed: Condvar,
}

impl Links {
    /// Cuts the link between two nodes.
    pub(super) fn cut(&self, one: Node, other: Node) {
        let pair = (one.min(other), one.max(other));
        self.cut_links
            .lock()
            .expect("lock is not poisoned")
            .insert(pair);
    }

    /// Heals all links.
    pub(super) fn heal(&self) {
        self.cut_links.lock().expect("lock is not poisoned").clear();
        self.changed.notify_all();
    }

    fn wait(&self, one: Node, other: Node) {
        let pair = (one.min(other), one.max(other));
        let cut_links = self.cut_links.lock().expect("lock is not poisoned");
        let is_cut = |cut_links: &mut BTreeSet<(Node, Node)>| cut_links.contains(&pair);
        let healed = self.changed.wait_while(cut_links, is_cut);
        drop(healed.expect("lock is not poisoned"));
    }

    /// Opens a relay to node `to`, which listens at `target`, and returns the relay's address. It
    /// runs until the test process exits.
    pub(super) fn relay(self: &Arc<Self>, to: Node, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let links = Arc::clone(self);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let links = Arc::clone(&links);
                // On an error the connection is closed, as if the node were down.
                thread::spawn(move || links.connect(stream, to, target));
            }
        });
        address
    }

    fn connect(
        self: Arc<Self>,
        mut inbound: TcpStream,
        to: Node,
        target: SocketAddr,
    ) -> io::Result<()> {
        let mut first = Vec::new();
        let from = loop {
            let mut piece = [0; 256];
            let read = inbound.read(&mut piece)?;
            first.extend(&piece[..read]);
            match sender(&first) {
                Some(from) => break from,
                None if read == 0 => return Ok(()),
                None => {}
            }
        };
        self.wait(from, to);
        let mut outbound = TcpStream::connect(target)?;
        outbound.set_nodelay(true)?;
        inbound.set_nodelay(true)?;
        outbound.write_all(&first)?;
        let inbound_clone = inbound.try_clone()?;
        let outbound_clone = outbound.try_clone()?;
        let links = Arc::clone(&self);
        thread::spawn(move || links.forward((from, to), outbound_clone, inbound_clone));
        self.forward((from, to), inbound, outbound);
        Ok(())
    }

    /// Forwards bytes until either side closes.
    fn forward(&self, (one, other): (Node, Node), mut from: TcpStream, mut to: TcpStream) {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let read = from.read(&mut buffer).unwrap_or(0);
            self.wait(one, other);
            if read == 0 || to.write_all(&buffer[..read]).is_err() {
                break;
            }
        }
        // The thread for the other direction may have shut them down already.
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }
}

/// Identifies the sending node by its first request: a broker's greeting, or one with a client id
/// such as `node-2`. Returns `None` until enough bytes have arrived.
fn sender(request: &[u8]) -> Option<Node> {
    let (size, frame) = request.split_first_chunk()?;
    let frame = frame.get(..u32::from_be_bytes(*size) as usize)?;
    if let Some(identity) = milena_net::NodeIdentity::claimed_by(frame) {
        return Some(identity.id.0 as Node - 1);
    }
    let (length, rest) = request.get(12..)?.split_first_chunk()?;
    let name = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    let name = String::from_utf8_lossy(name);
    let id = name
        .split('-')
        .nth(1)
        .and_then(|id| id.parse::<Node>().ok());
    Some(id.expect("the client id contains a node id") - 1)
}
