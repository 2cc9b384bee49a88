//! Injects faults into a cluster of three real processes under `acks=all` load: kills, stops,
//! pauses longer than the session timeout, network partitions and a full disk.
//!
//! No acknowledged record may be lost, no retry of an idempotent producer may cause a duplicate,
//! all three replicas must end up equal, and a group must resume at its committed offsets.
//! `history` checks the clients' operations.
//!
//! `MILENA_FAULTS` sets the number of random faults and `MILENA_SEED_FROM` their seed. By default
//! three fixed faults run.

mod client;
mod load;
mod members;
mod nodes;
mod relay;
mod small_disk;

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, UNIX_EPOCH};

use milena_random::SplitMix64;
use rustix::process::Signal;

use self::client::{Client, Target};
use self::load::{Load, read_replica};
use self::nodes::{NODES, Nodes};
use self::relay::Node;
use crate::binary::wait_until;
use crate::history::{Outcome, violations};
use crate::kill::PARTITIONS;

/// A fault that the test injects and then repairs.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// One broker is killed.
    Kill(Node),
    /// One broker stops cleanly.
    Stop(Node),
    /// One broker is suspended until it is fenced, and resumes as a stale leader.
    Pause(Node),
    /// One broker is cut off from the others. Clients still reach all brokers.
    Isolate(Node),
    /// Two brokers are cut off from each other. The third reaches both.
    Cut(Node, Node),
    /// One broker misses some writes, and then the others are killed. It must not become leader
    /// before one of them is back.
    StaleReplica(Node),
    /// One broker gets an empty disk.
    Wipe(Node),
    /// All but one are killed at the same time.
    KillOthers(Node),
    /// All are killed at the same time.
    KillAll,
}

/// The faults that a plain `cargo test` injects.
const DEFAULT_FAULTS: [Fault; 3] = [Fault::Pause(0), Fault::Isolate(1), Fault::Kill(2)];

impl Fault {
    fn draw(random: &mut SplitMix64) -> Fault {
        let one = random.index(NODES);
        match random.below(16) {
            0..=2 => Fault::Kill(one),
            3 => Fault::Stop(one),
            4..=6 => Fault::Pause(one),
            7..=8 => Fault::Isolate(one),
            9 => Fault::Cut(one, (one + 1) % NODES),
            10 => Fault::KillOthers(one),
            11..=12 => Fault::StaleReplica(one),
            13..=14 => Fault::Wipe(one),
            _ => Fault::KillAll,
        }
    }

    /// Injects the fault and repairs it.
    fn inject(self, nodes: &mut Nodes, load: &Load) {
        match self {
            Fault::Kill(node) | Fault::Stop(node) => {
                let is_kill = matches!(self, Fault::Kill(_));
                nodes.end(&[node], if is_kill { Signal::KILL } else { Signal::TERM });
                load.wait_for_progress();
                nodes.start(&[node]);
            }
            Fault::Pause(node) => {
                nodes.signal(node, Signal::STOP);
                wait_until_fenced(load, node);
                load.wait_for_progress();
                nodes.signal(node, Signal::CONT);
            }
            Fault::Isolate(node) => {
                others(node).for_each(|other| nodes.links.cut(node, other));
                wait_until_fenced(load, node);
                load.wait_for_progress();
                nodes.links.heal();
            }
            Fault::StaleReplica(node) => {
                let others: Vec<Node> = others(node).collect();
                others
                    .iter()
                    .for_each(|other| nodes.links.cut(node, *other));
                wait_until_fenced(load, node);
                load.wait_for_progress();
                nodes.end(&others, Signal::KILL);
                nodes.links.heal();
                nodes.start(&others[..1]);
                load.wait_for_progress();
                nodes.start(&others[1..]);
            }
            Fault::Wipe(node) => {
                let mut client = Client::new(load.addresses);
                wait_until("all replicas in sync", || {
                    client.is_fully_replicated().then_some(())
                });
                nodes.end(&[node], Signal::KILL);
                nodes.wipe(node);
                nodes.start(&[node]);
                wait_until("all replicas in sync", || {
                    client.is_fully_replicated().then_some(())
                });
            }
            Fault::Cut(one, other) => {
                nodes.links.cut(one, other);
                load.wait_for_progress();
                nodes.links.heal();
            }
            Fault::KillOthers(_) | Fault::KillAll => {
                let killed: Vec<Node> = match self {
                    Fault::KillOthers(node) => others(node).collect(),
                    _ => (0..NODES).collect(),
                };
                nodes.end(&killed, Signal::KILL);
                thread::sleep(Duration::from_millis(200));
                nodes.start(&killed);
            }
        }
    }
}

fn others(node: Node) -> impl Iterator<Item = Node> {
    (0..NODES).filter(move |other| *other != node)
}

/// Waits until another broker no longer lists `node` in its metadata.
fn wait_until_fenced(load: &Load, node: Node) {
    let mut client = Client::new(load.addresses);
    wait_until("the broker to be fenced", || {
        let brokers = client.brokers((node + 1) % NODES).ok()?;
        (!brokers.contains(&node)).then_some(())
    });
}

fn faults() -> Vec<Fault> {
    let number = |name: &str| {
        let text = std::env::var(name).ok();
        text.map(|text| text.parse::<u64>().expect("a number"))
    };
    let mut random = SplitMix64::new(number("MILENA_SEED_FROM").unwrap_or(1));
    match number("MILENA_FAULTS") {
        None => DEFAULT_FAULTS.to_vec(),
        Some(count) => (0..count).map(|_| Fault::draw(&mut random)).collect(),
    }
}

/// A cluster under load.
struct Trial {
    nodes: Nodes,
    load: Arc<Load>,
    clients: Vec<JoinHandle<()>>,
}

impl Trial {
    fn begin(nodes: Nodes) -> Trial {
        let load = Arc::new(Load::new(nodes.addresses));
        let mut client = Client::new(nodes.addresses);
        wait_until("the topic", || client.create_topic().ok());
        let clients = load.begin();
        load.wait_for_progress();
        Trial {
            nodes,
            load,
            clients,
        }
    }

    /// Stops the load and checks the history and the replicas.
    fn end(mut self) {
        let load = self.load;
        load.end(self.clients);
        let mut client = Client::new(load.addresses);
        for key in 0..PARTITIONS {
            let leader = wait_until("a leader", || client.leader(Target::Partition(key)).ok());
            let end = read_replica(&load, leader.node, key, None);
            for node in others(leader.node) {
                read_replica(&load, node, key, Some(end));
            }
        }
        members::verify(&load);
        let history = load.history.lock().expect("lock is not poisoned");
        let anomalies = violations(&history);
        let first = &anomalies[..anomalies.len().min(20)];
        assert!(
            anomalies.is_empty(),
            "{} anomalies: {first:?}",
            anomalies.len()
        );
        let acknowledged = history.iter().filter(|op| op.outcome == Outcome::Ok);
        assert!(acknowledged.count() > 100, "there was no load");
        self.nodes.end(&[0, 1, 2], Signal::TERM);
    }
}

#[test]
fn three_processes_lose_no_records_under_faults() {
    let mut trial = Trial::begin(Nodes::start_new(&[]));
    for fault in faults() {
        let began = UNIX_EPOCH.elapsed().expect("the clock is after 1970");
        fault.inject(&mut trial.nodes, &trial.load);
        trial.load.wait_for_progress();
        let over = UNIX_EPOCH.elapsed().expect("the clock is after 1970");
        eprintln!("{fault:?}: {:?}", over.saturating_sub(began));
    }
    trial.end();
}

#[test]
fn a_broker_with_a_full_disk_does_not_block_the_cluster() {
    let Some(nodes) = Nodes::start_with_small_disk(64, &[]) else {
        return eprintln!("this machine allows no mounts in namespaces");
    };
    let trial = Trial::begin(nodes);
    let disk = trial.nodes.small_disk.as_ref().expect("just mounted");
    for _ in 0..2 {
        disk.fill();
        trial.load.wait_for_progress();
        disk.free_space();
        trial.load.wait_for_progress();
    }
    trial.end();
}
