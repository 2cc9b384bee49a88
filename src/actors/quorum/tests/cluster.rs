//! Several quorums in one thread and in simulated time. Each is a process of its own that can crash,
//! with a disk that loses what was not flushed. Whatever is committed is compared: two nodes that
//! disagree about an entry end the test.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::prelude::*;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

use super::network::Network;
use super::numbers;
use crate::quorum::messages::{
    Committed, LeadershipChanged, Propose, ProposeError, SnapshotInstalled, Subscriber,
};
use crate::quorum::peer_messages::PeerRequest;
use crate::quorum::{
    AnswerPeer, ChangeMember, MemberError, QuorumActor, QuorumConfig, QuorumDescription,
    QuorumFailed, QuorumParts, QuorumStatus, Shutdown, voter_id,
};
use crate::runtime::disk_threads::ThreadSource;
use milena_metadata::MetadataRecord;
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

/// What all nodes have told.
#[derive(Debug, Default)]
struct Told {
    /// The numbers of each committed entry.
    entries: BTreeMap<u64, Vec<i64>>,
    /// Who said it leads, and when, in order.
    leaders: Vec<(Duration, i32)>,
    /// Who leads, as each node that leads knows it.
    leading: BTreeSet<i32>,
    failed: Vec<(i32, String)>,
}

/// Hears one node.
struct Listener {
    node: i32,
    began: Instant,
    told: Rc<RefCell<Told>>,
}

impl Actor for Listener {
    type Context = Context<Self>;
}

impl Handler<Committed> for Listener {
    type Result = ();
    fn handle(&mut self, committed: Committed, _: &mut Context<Self>) {
        let numbers = numbers(&committed.records);
        let mut told = self.told.borrow_mut();
        let known = told.entries.entry(committed.index);
        let known = known.or_insert_with(|| numbers.clone());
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
        let told = self.told.borrow();
        let newest = told.entries.range(..=installed.index);
        let newest = newest.rev().find_map(|(_, numbers)| numbers.last());
        let number = numbers(&installed.records).last().copied();
        assert_eq!(number, newest.copied(), "node {}'s snapshot", self.node);
    }
}

impl Handler<LeadershipChanged> for Listener {
    type Result = ();
    fn handle(&mut self, change: LeadershipChanged, _: &mut Context<Self>) {
        let mut told = self.told.borrow_mut();
        match change.leads {
            true => {
                told.leaders.push((self.began.elapsed(), self.node));
                told.leading.insert(self.node);
            }
            false => {
                told.leading.remove(&self.node);
            }
        }
    }
}

impl Handler<QuorumFailed> for Listener {
    type Result = ();
    fn handle(&mut self, failed: QuorumFailed, _: &mut Context<Self>) {
        let mut told = self.told.borrow_mut();
        told.failed.push((self.node, failed.reason));
    }
}

/// A process.
struct Life {
    quorum: Addr<QuorumActor>,
    tasks: JoinHandle<()>,
}

/// See the module.
pub(super) struct Cluster {
    seed: u64,
    began: Instant,
    pub(super) network: Network,
    disks: BTreeMap<i32, SeededDisk>,
    /// How long each thing takes that is done with a disk, in microseconds.
    disk_time: Arc<AtomicU64>,
    lives: BTreeMap<i32, Life>,
    lives_begun: u64,
    told: Rc<RefCell<Told>>,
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
            lives: BTreeMap::new(),
            lives_begun: 0,
            told: Rc::default(),
            config: super::config(1, 1),
        }
    }

    /// Starts so many voters, and waits until one leads.
    pub(super) async fn form(&mut self, voters: i32) -> i32 {
        self.config.voters = super::config(1, voters).voters;
        (1..=voters).for_each(|id| self.start(id));
        self.leader(Duration::from_secs(10)).await
    }

    /// Starts a process on the disk of a node.
    pub(super) fn start(&mut self, id: i32) {
        self.lives_begun += 1;
        let seed = self.seed ^ (self.lives_begun << 32);
        let disk = self
            .disks
            .entry(id)
            .or_insert_with(|| SeededDisk::new(seed));
        let disk = Arc::new(disk.clone());
        let disk_time = Arc::clone(&self.disk_time);
        let pace = move || Duration::from_micros(disk_time.load(Ordering::Relaxed));
        let threads = ThreadSource::Simulated(Arc::new(pace));
        let disk_thread = threads.start(&*disk, "quorum", 1).unwrap();
        let tasks = LocalSet::new();
        let inside = tasks.enter();
        let listener = Listener {
            node: id,
            began: self.began,
            told: Rc::clone(&self.told),
        };
        let listener = listener.start();
        let quorum = QuorumActor::new(QuorumParts {
            config: QuorumConfig {
                node_id: BrokerId(id),
                ..self.config.clone()
            },
            log: QuorumLog::open(disk, "/quorum".into(), 1 << 16).unwrap(),
            disk_thread: Some(disk_thread),
            peers: self.network.of(voter_id(BrokerId(id))),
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
        self.lives.insert(id, Life { quorum, tasks });
    }

    /// A process ends at once, and its disk loses power.
    pub(super) async fn crash(&mut self, id: i32) {
        self.network.leave(voter_id(BrokerId(id)));
        if let Some(life) = self.lives.remove(&id) {
            life.tasks.abort();
            assert!(life.tasks.await.unwrap_err().is_cancelled());
        }
        self.told.borrow_mut().leading.remove(&id);
        self.disks[&id].lose_power();
    }

    /// A process ends as it should.
    pub(super) async fn stop(&mut self, id: i32) {
        let quorum = self.lives[&id].quorum.clone();
        quorum.send(Shutdown).await.unwrap();
        self.crash(id).await;
    }

    /// A node that does not run gets a new disk.
    pub(super) fn replace_disk(&mut self, id: i32) {
        assert!(!self.lives.contains_key(&id));
        self.disks.remove(&id);
    }

    pub(super) fn set_disk_time(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap();
        self.disk_time.store(micros, Ordering::Relaxed);
    }

    /// Simulated time since the beginning.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Who said last that it leads, and still does; waits for one.
    pub(super) async fn leader(&self, deadline: Duration) -> i32 {
        let leads = || {
            let told = self.told.borrow();
            let leaders = told.leaders.iter().rev().map(|(_, id)| *id);
            leaders.into_iter().find(|id| told.leading.contains(id))
        };
        let until = Instant::now() + deadline;
        loop {
            if let Some(leader) = leads() {
                return leader;
            }
            assert!(Instant::now() < until, "nobody leads: {:?}", self.told);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// How often somebody began to lead.
    pub(super) fn elections(&self) -> usize {
        self.told.borrow().leaders.len()
    }

    pub(super) async fn propose_to(
        &self,
        id: i32,
        record: MetadataRecord,
    ) -> Result<u64, ProposeError> {
        let quorum = self.lives[&id].quorum.clone();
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
        self.lives[&id].quorum.send(change).await.unwrap()
    }

    /// Delivers a request to a node as if another voter had sent it.
    pub(super) async fn deliver(&self, id: i32, request: &PeerRequest) {
        let request = AnswerPeer(request.write().unwrap());
        // The tests observe the node, not its response.
        let _ = self.lives[&id].quorum.send(request).await;
    }

    /// The nodes whose quorum has failed, with the reason.
    pub(super) fn failures(&self) -> Vec<(i32, String)> {
        self.told.borrow().failed.clone()
    }

    pub(super) async fn describe(&self, id: i32) -> QuorumDescription {
        self.lives[&id].quorum.send(QuorumStatus).await.unwrap()
    }

    /// Everything that was told, as text: the same seed tells the same.
    pub(super) fn history(&self) -> String {
        format!("{:?}", self.told.borrow())
    }
}

/// The seeds to run: so many, or as many as `MILENA_SEEDS` says.
pub(super) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let wanted = std::env::var("MILENA_SEEDS").ok();
    0..wanted.and_then(|n| n.parse().ok()).unwrap_or(usual)
}

/// Waits in simulated time.
pub(super) fn wait(ms: u64) -> impl Future<Output = ()> {
    tokio::time::sleep(Duration::from_millis(ms))
}
