//! The metadata quorum of this node and its controller, started and stopped together.
//!
//! A node that can only be alone has nothing else. Elsewhere [`Cluster`] is what lies between the nodes, and the
//! controller is reached through a channel, wherever it is.

mod answering;
mod asking;
mod attending;
mod channel;
mod cluster;
mod controller_messages;
mod forming;
mod heartbeats;
mod node;
mod node_messages;
mod rejections;
mod visitors;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use self::answering::SharedNode;
use self::channel::ControllerChannel;
pub(super) use self::cluster::Cluster;
use self::heartbeats::{Heartbeats, SessionTimes};
use self::node::{Answering, QuorumNode};
use super::disk_watchdog::StalledDirectories;
use super::world::World;
use super::{Environment, Fatal, StartError, ending};
use crate::config::ServerConfig;
use milena_actors::quorum::controller::{
    AskController, AwaitLeadership, ControllerActor, ControllerUnavailable, HasEnded, Space,
    StopController,
};
use milena_actors::quorum::messages::{Propose, Subscriber};
use milena_actors::quorum::metadata::MetadataActor;
use milena_actors::quorum::{
    ChangeMember, NoPeers, Peers, QuorumActor, QuorumConfig, QuorumFailed, QuorumParts,
    QuorumStatus, Shutdown, Subscribe,
};
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_metadata::controller::{
    BrokerRegistration, Controller, ControllerConfig, RECORDS_VERSION, RECORDS_VERSION_MAX, Reply,
    Request,
};
use milena_metadata::{EffectiveConfig, MetadataRecord, Refusal};
use milena_storage::log_dir::QUORUM_DIRECTORY;
use milena_storage::quorum_log::QuorumLog;
use milena_wire::model::BrokerId;

/// Several may be lost before another node wants to lead.
const HEARTBEAT: Duration = Duration::from_millis(200);
/// A single voter stands for election at once; this is for voters that wait for others.
const LEADER_TIMEOUT: Duration = Duration::from_millis(700);
const SNAPSHOT_ENTRIES: u64 = 50_000;
const KEPT_ENTRIES: u64 = 1_000;
/// The metadata log goes on in a new file after so many bytes.
const FILE_BYTES: u64 = 16 << 20;

/// How long the quorum may take to elect this node, its only voter.
const LEADERSHIP_DEADLINE: Duration = Duration::from_secs(30);
/// How long until a controller that is busy is asked once more.
const BUSY_BACKOFF: Duration = Duration::from_millis(1);

/// How many records of another cluster are written at once.
const BEGINNING_RECORDS_MAX: usize = 20_000;

/// How long a broker that has no vote yet waits for it before it may be in sync.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long until it is looked again whether somebody leads several voters.
const LEADER_BACKOFF: Duration = Duration::from_millis(50);

/// See the module.
pub(super) struct Quorum {
    quorum: Addr<QuorumActor>,
    /// The way to whoever knows how the quorum is.
    pub(super) status: Recipient<QuorumStatus>,
    /// The way to whoever changes its members.
    pub(super) members: Recipient<ChangeMember>,
    /// The way to the controller.
    pub(super) controller: Recipient<AskController>,
    /// That of this node, which may not lead.
    own: Addr<ControllerActor>,
    cluster: Option<Cluster>,
    /// None where there is no other broker.
    pub(super) heartbeats: Option<Heartbeats>,
    sessions: SessionTimes,
    disk_thread: DiskThreads,
}

impl Quorum {
    /// Opens the metadata log and starts the actors over it. A new voter among several waits for the
    /// others.
    pub(super) async fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        cluster: Option<Cluster>,
        metadata: Addr<MetadataActor>,
        tell_fatal: watch::Sender<Option<Fatal>>,
        on_panic: OnPanic,
    ) -> Result<Quorum, StartError> {
        let directory = config.log_dirs.absolute_metadata().join(QUORUM_DIRECTORY);
        let log = QuorumLog::open(Arc::clone(&environment.disk), directory, FILE_BYTES)?;
        let is_new_cluster = match &cluster {
            Some(cluster) => cluster.is_new(&log).await?,
            None => true,
        };
        let is_short = log.is_short();
        let disk = environment.disk.as_ref();
        let disk_thread = world.threads.start(disk, "milena-quorum", 1);
        let disk_thread = disk_thread.map_err(StartError::Threads)?;
        let quorum = QuorumActor::new(QuorumParts {
            config: quorum_config(config, cluster.as_ref(), is_new_cluster),
            log,
            disk_thread: disk.waits().then(|| disk_thread.clone()),
            peers: peers(cluster.as_ref()),
            seed: u128::from_le_bytes((environment.random)()) as u64,
            subscribers: vec![Subscriber {
                committed: metadata.clone().recipient(),
                installed: metadata.clone().recipient(),
                leadership: None,
            }],
            failed: Overseer::start_with(tell_fatal.clone()),
            panic_watch: Some(PanicWatch::new("quorum", Arc::clone(&on_panic))),
        })?
        .start();
        let space = Space {
            is_short,
            quorum: quorum.clone().recipient(),
        };
        let watch = PanicWatch::new("controller", on_panic);
        let sessions = SessionTimes::new(config);
        let mut own = controller(config, environment, &quorum, &metadata, watch).on_a_disk(space);
        if let Some(cluster) = &cluster {
            let has_ended = has_ended(&cluster.node);
            own = own.watching_brokers(config.node.id, world.clock, sessions.timeout, has_ended);
            own = balancing_leaders(own, config);
        }
        let own = start_controller(own, &quorum);
        let (status, members, controller, heartbeats) = match &cluster {
            Some(cluster) => {
                let (quorum, controller) = (quorum.clone(), own.clone());
                let here = Answering { quorum, controller };
                let channel = channel(cluster, here, metadata);
                let heartbeats = Heartbeats::new(channel.clone(), sessions, tell_fatal);
                let channel = channel.start();
                let status = channel.clone().recipient();
                let (members, controller) = (channel.clone().recipient(), channel.recipient());
                (status, members, controller, Some(heartbeats))
            }
            None => {
                let (status, members) = (quorum.clone(), quorum.clone());
                let controller = own.clone().recipient();
                (status.recipient(), members.recipient(), controller, None)
            }
        };
        Ok(Quorum {
            quorum,
            status,
            members,
            controller,
            own,
            cluster,
            heartbeats,
            sessions,
            disk_thread,
        })
    }

    /// Registers the broker, which gives its epoch; when this returns it is committed, and published
    /// unless that takes long. The error is a sentence.
    pub(super) async fn register(
        &self,
        mut registration: BrokerRegistration,
    ) -> Result<i64, String> {
        registration.fenced = self.heartbeats.is_some();
        let deadline = Instant::now() + LEADERSHIP_DEADLINE;
        let mut in_use_since = None;
        let late = || "no leader was elected in time".to_owned();
        loop {
            // While this is carried out the partitions are opened. After a crash that takes as long as
            // it takes, so it is not under the deadline.
            let request = Request::RegisterBroker(registration.clone());
            match self.controller.send(AskController(request)).await {
                Ok(Ok(Reply::RegisterBroker(Ok(epoch)))) => match &self.cluster {
                    Some(cluster) => return cluster.refuse_if_foreign().await.map(|()| epoch),
                    None => return Ok(epoch),
                },
                Ok(Ok(Reply::RegisterBroker(Err(refusal)))) => {
                    let is_in_use = matches!(refusal, Refusal::DuplicateBrokerRegistration(_));
                    let since = *in_use_since.get_or_insert_with(Instant::now);
                    if !is_in_use || since.elapsed() >= self.sessions.registration {
                        return Err(refusal.to_string());
                    }
                    // The session of an earlier incarnation may still be open, and every new controller renews it.
                    self.wait_for_others().await?;
                }
                Ok(Ok(_)) => return Err("it gave another answer".to_owned()),
                Ok(Err(_)) if self.cluster.is_some() => {
                    in_use_since = None;
                    self.wait_for_others().await?;
                }
                // The quorum has not elected its only voter yet.
                Ok(Err(ControllerUnavailable::NotController { .. })) => {
                    let elected = self.own.send(AwaitLeadership);
                    // One that has ended says so when it is asked again.
                    let _ = timeout_at(deadline, elected).await.map_err(|_| late())?;
                }
                Ok(Err(_)) if Instant::now() < deadline => tokio::time::sleep(BUSY_BACKOFF).await,
                Ok(Err(_)) => return Err(late()),
                Err(_) => return Err("it has ended".to_owned()),
            }
        }
    }

    /// Makes the node pause its heartbeats while a directory is stalled, and leave the quorum alone while that of the
    /// metadata log is. The others then take over as if it were cut off.
    pub(super) fn withdraw_while(&self, stalled: StalledDirectories) {
        if let Some(cluster) = &self.cluster {
            cluster.node.state().stalled = stalled;
        }
    }

    /// The way to how the quorum is, as this node sees it.
    pub(super) fn own_status(&self) -> Recipient<QuorumStatus> {
        self.quorum.clone().recipient()
    }

    /// Waits until somebody leads the quorum, for a node that is no broker. The error is a sentence.
    pub(super) async fn wait_for_leader(&self) -> Result<(), String> {
        loop {
            let status = self.quorum.send(QuorumStatus).await;
            let status = status.map_err(|_| "it has ended".to_owned())?;
            if status.leader.is_some() {
                return Ok(());
            }
            self.wait_for_others().await?;
        }
    }

    /// Makes these the first records of a new cluster of one node. Before the broker is registered.
    pub(super) async fn begin_with(&self, records: &[MetadataRecord]) -> Result<(), StartError> {
        if records.is_empty() {
            return Ok(());
        }
        let failed = StartError::Registration;
        self.wait_for_leader().await.map_err(failed)?;
        // Records about users are written only behind the level that allows them.
        let level = [MetadataRecord::FeatureLevel {
            name: RECORDS_VERSION.to_owned(),
            level: RECORDS_VERSION_MAX,
        }];
        for records in std::iter::once(&level[..]).chain(records.chunks(BEGINNING_RECORDS_MAX)) {
            let proposed = self.quorum.send(Propose(records.to_vec())).await;
            let proposed = proposed.map_err(|_| failed("the quorum has ended".to_owned()))?;
            proposed.map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }

    /// Waits until this node votes, if its configuration says so. One that has lost its disk gets its vote back
    /// a moment after the metadata; were it in sync before that, the next disk could be replaced too early,
    /// and with it the majority be gone. A node that may never vote does not wait for ever.
    pub(super) async fn wait_for_vote(&self) {
        let Some(node) = self.cluster.as_ref().map(|cluster| &cluster.node) else {
            return;
        };
        let voting = async {
            while let Ok(status) = self.quorum.send(QuorumStatus).await {
                if status.voters.iter().any(|voter| voter.id == node.id) {
                    return;
                }
                tokio::time::sleep(LEADER_BACKOFF).await;
            }
        };
        if node.votes && tokio::time::timeout(VOTE_TIMEOUT, voting).await.is_err() {
            log::warn!("this node has no vote in the metadata quorum yet: let no other voter go");
        }
    }

    /// Nobody leads, perhaps because too few voters have started; however long that takes. The error is
    /// the sentence of those who refuse this node.
    async fn wait_for_others(&self) -> Result<(), String> {
        let node = self.cluster.as_ref().map(|cluster| &cluster.node);
        if let Some(reason) = node.and_then(|node| node.refusal()) {
            return Err(reason);
        }
        tokio::time::sleep(LEADER_BACKOFF).await;
        Ok(())
    }

    /// Stops the quorum once everything on its way to the disk is there.
    pub(super) async fn stop(&self) {
        // One that is gone has failed before, and said so.
        let _ = self.quorum.send(Shutdown).await;
        self.own.do_send(StopController);
        if let Some(cluster) = &self.cluster {
            cluster.leave().await;
        }
        self.disk_thread.end().await;
    }

    /// Ends the thread of its disk once that has done what was begun.
    pub(super) async fn end_thread(&self) {
        self.disk_thread.end().await;
    }

    /// Begins to stop it, and waits for nothing.
    pub(super) fn begin_stop(&self) {
        self.quorum.do_send(Shutdown);
    }
}

/// Lets others ask the quorum and the controller of this node, and makes the way to those that lead.
fn channel(cluster: &Cluster, here: Answering, metadata: Addr<MetadataActor>) -> ControllerChannel {
    let own = here.controller.clone();
    cluster.node.serve(Some(here));
    cluster.attend();
    ControllerChannel {
        node: Arc::clone(&cluster.node),
        own,
        metadata,
    }
}

fn quorum_config(
    config: &ServerConfig,
    cluster: Option<&Cluster>,
    is_new_cluster: bool,
) -> QuorumConfig {
    QuorumConfig {
        node_id: config.node.id,
        voters: voters(config, cluster),
        is_new_cluster,
        heartbeat: HEARTBEAT,
        leader_timeout: LEADER_TIMEOUT,
        snapshot_entries: SNAPSHOT_ENTRIES,
        snapshot_bytes: config.quorum.snapshot_bytes,
        kept_entries: KEPT_ENTRIES,
    }
}

fn has_ended(node: &Arc<QuorumNode>) -> HasEnded {
    let node = Arc::clone(node);
    Rc::new(move |other| {
        let node = Arc::clone(&node);
        Box::pin(async move { node.has_ended(other).await })
    })
}

/// The way to the other voters.
fn peers(cluster: Option<&Cluster>) -> Rc<dyn Peers> {
    match cluster {
        Some(cluster) => Rc::new(SharedNode(Arc::clone(&cluster.node))),
        None => Rc::new(NoPeers),
    }
}

/// The voters that a new cluster starts with.
fn voters(config: &ServerConfig, cluster: Option<&Cluster>) -> BTreeMap<BrokerId, String> {
    match cluster {
        Some(cluster) => cluster.founders(),
        None => BTreeMap::from([(config.node.id, String::new())]),
    }
}

/// The controller, which lets preferred leaders lead again from time to time if that is wanted.
fn balancing_leaders(controller: ControllerActor, config: &ServerConfig) -> ControllerActor {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    if !file.read::<bool>("auto.leader.rebalance.enable") {
        return controller;
    }
    let interval = Duration::from_secs(file.read("leader.imbalance.check.interval.seconds"));
    controller.every(interval, || Request::BalanceLeaders)
}

/// The controller over a quorum that has just been started.
fn controller(
    config: &ServerConfig,
    environment: &Environment,
    quorum: &Addr<QuorumActor>,
    metadata: &Addr<MetadataActor>,
    watch: PanicWatch,
) -> ControllerActor {
    let machine = Controller::new(ControllerConfig {
        tables: config.tables(),
        node: config.node.id,
        num_partitions: config.topics.partitions,
        default_replication_factor: config.topics.replication_factor,
        log_dirs: config.log_dirs.names(),
        is_alone: config
            .quorum_nodes()
            .is_ok_and(|nodes| nodes.names_only_itself()),
    });
    let random = Arc::clone(&environment.random);
    let (quorum_in, metadata_in) = (quorum.clone().recipient(), metadata.clone().recipient());
    let random = Box::new(move || random());
    ControllerActor::new(machine, quorum_in, metadata_in, random, watch)
        .counting_unclean_elections(environment.metrics.unclean_elections.clone())
}

fn start_controller(
    controller: ControllerActor,
    quorum: &Addr<QuorumActor>,
) -> Addr<ControllerActor> {
    let controller = controller.start();
    quorum.do_send(Subscribe(Subscriber {
        committed: controller.clone().recipient(),
        installed: controller.clone().recipient(),
        leadership: Some(controller.clone().recipient()),
    }));
    controller
}

/// Hears of the quorum's failure and tells the broker's owner.
struct Overseer {
    tell_fatal: watch::Sender<Option<Fatal>>,
}

impl Overseer {
    fn start_with(tell_fatal: watch::Sender<Option<Fatal>>) -> Recipient<QuorumFailed> {
        Overseer { tell_fatal }.start().recipient()
    }
}

impl Actor for Overseer {
    type Context = Context<Self>;
}

impl Handler<QuorumFailed> for Overseer {
    type Result = ();

    fn handle(&mut self, failed: QuorumFailed, _: &mut Context<Self>) {
        ending::end(&self.tell_fatal, failed.reason);
    }
}
