//! A simulated cluster of quorum actors, on one thread and in simulated time. Each node can crash,
//! and its disk then loses unflushed data. The test fails if two nodes commit different entries at
//! one index.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

use super::network::Network;
use super::numbers;
use crate::messages::{
    Committed, LeadershipChanged, Propose, ProposeError, SnapshotInstalled, Subscriber,
};
use crate::raft::peer_messages::PeerRequest;
use crate::raft::{
    ChangeMember, HandlePeerRequest, MemberError, Peers, QuorumActor, QuorumConfig,
    QuorumDescription, QuorumFailed, QuorumParts, QuorumStatus, Shutdown, voter_id,
};
use crate::timeouts::Timeouts;
use milena_actors::runtime::disk_threads::ThreadSource;
use milena_metadata::MetadataRecord;
use milena_storage::disk::Disk;
use milena_storage::disk::seeded::SeededDisk;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::model::BrokerId;

/// Runs a simulation from its seed.
pub(super) fn simulate<T>(seed: u64, run: impl AsyncFnOnce(Cluster) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    LocalSet::new().block_on(&runtime.unwrap(), async { run(Cluster::new(seed)).await })
}

/// The events reported by all nodes.
#[derive(Debug, Default)]
struct Events {
    /// The numbers of each committed entry.
    entries: BTreeMap<u64, Vec<i64>>,
    /// Each leadership announcement, with its time, in order.
    leaders: Vec<(Duration, i32)>,
    /// The nodes that currently believe they lead.
    leading: BTreeSet<i32>,
    failed: Vec<(i32, String)>,
}

/// The subscriber of one node.
struct Listener {
    node: i32,
    began: Instant,
    events: Rc<RefCell<Events>>,
}

impl Actor for Listener {
    type Context = Context<Self>;
}

impl Handler<Committed> for Listener {
    type Result = ();
    fn handle(&mut self, committed: Committed, _: &mut Context<Self>) {
        let numbers = numbers(&committed.records);
        let mut events = self.events.borrow_mut();
        let known = events
            .entries
            .entry(committed.index)
            .or_insert_with(|| numbers.clone());
        assert_eq!(
            (&numbers, committed.index),
            (&*known, committed.index),
            "node {} has another entry",
            self.node
        );
    }
}

impl Handler<SnapshotInstalled> for Listener {
    type Result = ();
    fn handle(&mut self, installed: SnapshotInstalled, _: &mut Context<Self>) {
        let events = self.events.borrow();
        let newest = events
            .entries
            .range(..=installed.index)
            .rev()
            .find_map(|(_, numbers)| numbers.last());
        let number = numbers(&installed.records).last().copied();
        assert_eq!(number, newest.copied(), "node {}'s snapshot", self.node);
    }
}

impl Handler<LeadershipChanged> for Listener {
    type Result = ();
    fn handle(&mut self, change: LeadershipChanged, _: &mut Context<Self>) {
        let mut events = self.events.borrow_mut();
        if change.leads {
            events.leaders.push((self.began.elapsed(), self.node));
            events.leading.insert(self.node);
        } else {
            events.leading.remove(&self.node);
        }
    }
}

impl Handler<QuorumFailed> for Listener {
    type Result = ();
    fn handle(&mut self, failed: QuorumFailed, _: &mut Context<Self>) {
        let mut events = self.events.borrow_mut();
        events.failed.push((self.node, failed.reason));
    }
}

/// A running node.
struct Process {
    quorum: Addr<QuorumActor>,
    tasks: JoinHandle<()>,
    transport: Weak<dyn Peers>,
}

/// The nodes, disks and network of one simulation.
pub(super) struct Cluster {
    seed: u64,
    began: Instant,
    pub(super) network: Network,
    disks: BTreeMap<i32, SeededDisk>,
    /// The latency of each disk operation, in microseconds.
    disk_time: Arc<AtomicU64>,
    processes: BTreeMap<i32, Process>,
    starts: u64,
    events: Rc<RefCell<Events>>,
    pub(super) config: QuorumConfig,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        Cluster {
            seed,
            began: Instant::now(),
            network: Network::new(seed),
            disks: BTreeMap::new(),
            disk_time: Arc::new(AtomicU64::new(1_000)),
            processes: BTreeMap::new(),
            starts: 0,
            events: Rc::default(),
            config: super::config(1, 1),
        }
    }

    /// Starts this many voters, and returns the first leader.
    pub(super) async fn form(&mut self, voters: i32) -> i32 {
        self.config.voters = super::config(1, voters).voters;
        (1..=voters).for_each(|id| self.start(id));
        self.leader(Duration::from_secs(10)).await
    }

    /// Starts a node on its existing disk, or on a new one.
    pub(super) fn start(&mut self, id: i32) {
        self.starts += 1;
        let seed = self.seed ^ (self.starts << 32);
        let disk = self
            .disks
            .entry(id)
            .or_insert_with(|| SeededDisk::new(seed));
        let disk = Arc::new(disk.clone());
        let disk_time = Arc::clone(&self.disk_time);
        let latency = move || Duration::from_micros(disk_time.load(Ordering::Relaxed));
        let threads = ThreadSource::Simulated(Arc::new(latency));
        let disk_thread = threads.start(&*disk, "quorum", 1).unwrap();
        let tasks = LocalSet::new();
        let inside = tasks.enter();
        let listener = Listener {
            node: id,
            began: self.began,
            events: Rc::clone(&self.events),
        };
        let listener = listener.start();
        let peers = self.network.of(voter_id(BrokerId(id)));
        let transport = Rc::downgrade(&peers);
        let quorum = QuorumActor::new(QuorumParts {
            config: QuorumConfig {
                node_id: BrokerId(id),
                timeouts: Timeouts::new(*self.config.timeouts.settings()),
                ..self.config.clone()
            },
            log: QuorumLog::open(disk, "/quorum".into(), 1 << 16).unwrap(),
            disk_thread: Some(disk_thread),
            peers,
            seed,
            subscribers: vec![Subscriber {
                committed: listener.clone().recipient(),
                installed: listener.clone().recipient(),
                leadership: Some(listener.clone().recipient()),
            }],
            failed: listener.recipient(),
            panic_watch: None,
        });
        let quorum = quorum.unwrap().start();
        drop(inside);
        self.network.join(voter_id(BrokerId(id)), quorum.clone());
        let tasks = actix::spawn(tasks);
        self.processes.insert(
            id,
            Process {
                quorum,
                tasks,
                transport,
            },
        );
    }

    /// Kills a node and drops the unflushed data of its disk.
    pub(super) async fn crash(&mut self, id: i32) {
        self.network.leave(voter_id(BrokerId(id)));
        if let Some(process) = self.processes.remove(&id) {
            process.tasks.abort();
            assert!(process.tasks.await.unwrap_err().is_cancelled());
        }
        self.events.borrow_mut().leading.remove(&id);
        self.disks[&id].lose_power();
    }

    /// Stops only the actor, and returns whether a task still uses the transport after `time`.
    pub(super) async fn uses_transport_after_shutdown(&self, id: i32, time: Duration) -> bool {
        let process = &self.processes[&id];
        process.quorum.send(Shutdown).await.unwrap();
        tokio::time::sleep(time).await;
        process.transport.strong_count() > 0
    }

    /// Shuts a node down cleanly.
    pub(super) async fn stop(&mut self, id: i32) {
        let quorum = self.processes[&id].quorum.clone();
        quorum.send(Shutdown).await.unwrap();
        self.crash(id).await;
    }

    /// Gives a stopped node an empty disk.
    pub(super) fn replace_disk(&mut self, id: i32) {
        assert!(!self.processes.contains_key(&id));
        self.disks.remove(&id);
    }

    /// Flips a bit in the last entry of a stopped node's log.
    pub(super) fn damage_last_entry(&self, id: i32) {
        let mut files = self.disks[&id].files();
        files.retain(|path, _| path.extension().is_some_and(|end| end == "log"));
        let (path, bytes) = files.pop_last().unwrap();
        assert!(self.disks[&id].flip_bit(&path, bytes.len() - 1, 0));
    }

    pub(super) fn disk(&self, id: i32) -> Arc<dyn Disk> {
        Arc::new(self.disks[&id].clone())
    }

    /// Makes the listeners accept a recovered snapshot with this number.
    pub(super) fn expect_snapshot(&self, number: i64) {
        // Above the entries of a test, and below the index of a recovered snapshot.
        let index = 1_000_000;
        self.events.borrow_mut().entries.insert(index, vec![number]);
    }

    pub(super) fn set_disk_time(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap();
        self.disk_time.store(micros, Ordering::Relaxed);
    }

    /// Simulated time since the beginning.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Waits for a leader, and returns the most recently elected one that still leads.
    pub(super) async fn leader(&self, deadline: Duration) -> i32 {
        let leads = || {
            let events = self.events.borrow();
            events
                .leaders
                .iter()
                .rev()
                .map(|(_, id)| *id)
                .find(|id| events.leading.contains(id))
        };
        let until = Instant::now() + deadline;
        loop {
            if let Some(leader) = leads() {
                return leader;
            }
            assert!(Instant::now() < until, "no leader: {:?}", self.events);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns the number of successful elections.
    pub(super) fn elections(&self) -> usize {
        self.events.borrow().leaders.len()
    }

    pub(super) async fn propose_to(
        &self,
        id: i32,
        record: MetadataRecord,
    ) -> Result<u64, ProposeError> {
        let quorum = self.processes[&id].quorum.clone();
        quorum.send(Propose(vec![record])).await.unwrap()
    }

    /// Proposes until a leader has committed it.
    pub(super) async fn commit(&self, number: i64) -> u64 {
        loop {
            let leader = self.leader(Duration::from_secs(60)).await;
            let record = MetadataRecord::ProducerIds { next: number };
            match self.propose_to(leader, record).await {
                Ok(index) => return index,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    pub(super) async fn change(&self, id: i32, change: ChangeMember) -> Result<(), MemberError> {
        self.processes[&id].quorum.send(change).await.unwrap()
    }

    /// Delivers a request to a node as if another voter had sent it.
    pub(super) async fn deliver(&self, id: i32, request: &PeerRequest) {
        let request = HandlePeerRequest(request.write().unwrap());
        // The tests observe the node, not its response.
        let _ = self.processes[&id].quorum.send(request).await;
    }

    /// The nodes whose quorum has failed, with the reason.
    pub(super) fn failures(&self) -> Vec<(i32, String)> {
        self.events.borrow().failed.clone()
    }

    pub(super) async fn describe(&self, id: i32) -> QuorumDescription {
        self.processes[&id].quorum.send(QuorumStatus).await.unwrap()
    }

    /// Returns all events as text, which is the same for the same seed.
    pub(super) fn history(&self) -> String {
        format!("{:?}", self.events.borrow())
    }
}

/// Returns `usual` seeds from 0, unless `MILENA_SEEDS` or `MILENA_SEED_FROM` selects others.
pub(super) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok()?.parse().ok();
    let from = number("MILENA_SEED_FROM").unwrap_or(0);
    from..from + number("MILENA_SEEDS").unwrap_or(usual)
}

/// Waits in simulated time.
pub(super) fn wait(ms: u64) -> impl Future<Output = ()> {
    tokio::time::sleep(Duration::from_millis(ms))
}
