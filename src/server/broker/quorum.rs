//! Starts and stops this node's metadata quorum and controller.
//!
//! A single node uses them directly. In a cluster, [`Cluster`] connects the nodes, and requests
//! reach the active controller through a channel.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::watch;
use tokio::time::Instant;

use super::connection_acceptor::AcceptorParts;
use super::controller_listeners::Cluster;
use super::disks::Disks;
use super::metadata_log::{self, WaitGuard};
use super::world::World;
use super::{Environment, Fatal, StartError, fatal};
use milena_actors::control_plane::{ControllerRequest, ControllerUnavailable};
use milena_actors::log_dir::stalled::StalledDirectories;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::panic_watch::{OnPanic, PanicWatch};
use milena_config::ServerConfig;
use milena_metadata::controller::{
    BrokerRegistration, Controller, ControllerConfig, ELECTION_INTERVAL, RECORDS_VERSION,
    RECORDS_VERSION_MAX, Reply, Request,
};
use milena_metadata::{EffectiveConfig, MetadataRecord, Refusal};
use milena_quorum::cluster::{
    ControllerChannel, Heartbeats, LocalActors, QuorumNode, SessionTimes, SharedNode, bootstrap,
};
use milena_quorum::controller::{
    AwaitLeadership, ControllerActor, HasEnded, Space, StopController,
};
use milena_quorum::messages::{Propose, Subscriber};
use milena_quorum::metadata::MetadataActor;
use milena_quorum::raft::{
    ChangeMember, NoPeers, Peers, QuorumActor, QuorumConfig, QuorumDescription, QuorumFailed,
    QuorumParts, QuorumStatus, Shutdown, Subscribe,
};
use milena_settings::key;
use milena_wire::model::BrokerId;

const SNAPSHOT_ENTRIES: u64 = 50_000;
const KEPT_ENTRIES: u64 = 1_000;

/// The most that one attempt counts towards the registration timeout. An attempt that takes longer
/// may have included a pause of this process.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(1);
/// The delay before retrying a request to a busy controller.
const BUSY_BACKOFF: Duration = Duration::from_millis(1);

/// The number of imported records per log entry.
const IMPORT_BATCH_RECORDS: usize = 20_000;

/// How long a starting broker waits to be promoted to a voter before it may join ISRs.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval while waiting for a leader or a promotion.
const LEADER_BACKOFF: Duration = Duration::from_millis(50);

/// The running quorum and controller of this node, and the routes to the active ones.
pub(super) struct Quorum {
    quorum: Addr<QuorumActor>,
    /// Returns the leader's view of the quorum.
    pub(super) status: Recipient<QuorumStatus>,
    /// Sends membership changes to the leader.
    pub(super) members: Recipient<ChangeMember>,
    /// Sends requests to the active controller.
    pub(super) controller: Recipient<ControllerRequest>,
    /// The local controller, which may not be the active one.
    own: Addr<ControllerActor>,
    cluster: Option<Cluster>,
    /// `None` on a single node.
    pub(super) heartbeats: Option<Heartbeats>,
    /// Whether this node started without a metadata log.
    pub(super) began_empty: bool,
    sessions: SessionTimes,
    disk_thread: DiskThreads,
    waits: WaitGuard,
}

impl Quorum {
    /// Opens the metadata log and starts the quorum and controller actors. A new voter in a cluster
    /// waits for the others.
    pub(super) async fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        (cluster, disks): (Option<Cluster>, &Disks),
        metadata: Addr<MetadataActor>,
        fatal_tx: watch::Sender<Option<Fatal>>,
        on_panic: OnPanic,
    ) -> Result<Quorum, StartError> {
        let directory = config.log_dirs.absolute_metadata();
        let opened = metadata_log::open(&directory, environment, world, (cluster.as_ref(), disks));
        let (log, waits) = opened.await?;
        let is_new_cluster = match &cluster {
            Some(cluster) => cluster.is_new(&log).await?,
            None => true,
        };
        let is_short = log.is_short();
        let began_empty = log.next_index() == 0;
        let disk = environment.disk.as_ref();
        let disk_thread = world.threads.start(disk, "milena-quorum", 1);
        let disk_thread = disk_thread.map_err(StartError::Threads)?;
        let quorum = QuorumActor::new(QuorumParts {
            config: quorum_config(config, cluster.as_ref(), is_new_cluster),
            log,
            disk_thread: disk.waits().then(|| disk_thread.clone()),
            peers: peers(cluster.as_ref()),
            seed: u128::from_le_bytes((environment.random)()) as u64,
            subscribers: vec![metadata_subscriber(&metadata)],
            failed: FailureForwarder::start_with(fatal_tx.clone()),
            panic_watch: Some(PanicWatch::new("quorum", Arc::clone(&on_panic))),
        })?
        .start();
        let space = Space::new(is_short, quorum.clone().recipient());
        let watch = PanicWatch::new("controller", on_panic);
        let sessions = SessionTimes::new(config);
        let mut own =
            controller(config, environment, &quorum, &metadata, watch).with_space_check(space);
        if !world.is_in_memory(disk) {
            let (time, clock) = (disks.hold.majority_time().clone(), world.clock);
            own = own.retaining_topics(move || time.stamp(clock));
        }
        if let Some(cluster) = &cluster {
            let members = quorum.clone().recipient();
            own = with_cluster_duties(own, cluster, config, world, sessions);
            own = own.with_operations(members, &environment.metrics, world.threads.clone());
        }
        let own = start_controller(own, &quorum);
        let (status, members, controller, heartbeats) = match &cluster {
            Some(cluster) => {
                let channel = channel(cluster, &quorum, &own, metadata);
                let on_fatal = Arc::new(move |reason| fatal::report(&fatal_tx, reason));
                let heartbeats = Heartbeats::new(channel.clone(), sessions, on_fatal);
                let channel = channel.start();
                let status = channel.clone().recipient();
                let members = channel.clone().recipient();
                (status, members, channel.recipient(), Some(heartbeats))
            }
            None => {
                let status = quorum.clone().recipient();
                let members = quorum.clone().recipient();
                (status, members, own.clone().recipient(), None)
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
            began_empty,
            sessions,
            disk_thread,
            waits,
        })
    }

    /// Registers the broker and returns its epoch. When this returns, the registration is
    /// committed, and also published unless that timed out.
    pub(super) async fn register(
        &self,
        mut registration: BrokerRegistration,
    ) -> Result<i64, String> {
        registration.fenced = self.heartbeats.is_some();
        let mut in_use_for = Duration::ZERO;
        loop {
            let attempt_started = Instant::now();
            // This request also opens the partitions. Recovery after a crash can take arbitrarily
            // long, so it has no deadline.
            let request = Request::RegisterBroker(registration.clone());
            match self.controller.send(ControllerRequest(request)).await {
                Ok(Ok(Reply::RegisterBroker(Ok(epoch)))) => match &self.cluster {
                    Some(cluster) => {
                        return bootstrap::check_not_foreign(&cluster.node)
                            .await
                            .map(|()| epoch);
                    }
                    None => return Ok(epoch),
                },
                Ok(Ok(Reply::RegisterBroker(Err(refusal)))) => {
                    let is_in_use = matches!(refusal, Refusal::DuplicateBrokerRegistration(_));
                    if !is_in_use || in_use_for >= self.sessions.registration {
                        return Err(refusal.to_string());
                    }
                    // The session of an earlier incarnation may still be open, and every new
                    // controller renews it.
                    self.back_off().await?;
                    in_use_for += attempt_started.elapsed().min(ATTEMPT_TIME_MAX);
                }
                Ok(Ok(_)) => return Err("unexpected reply from the controller".to_owned()),
                Ok(Err(_)) if self.cluster.is_some() => {
                    in_use_for = Duration::ZERO;
                    self.back_off().await?;
                }
                Ok(Err(ControllerUnavailable::NotController { .. })) => {
                    self.wait_for_own_election(registration.broker).await?;
                }
                Ok(Err(_)) => tokio::time::sleep(BUSY_BACKOFF).await,
                Err(_) => return Err("the controller has stopped".to_owned()),
            }
        }
    }

    /// Waits until a node that runs alone has elected itself. That depends only on its disk, so
    /// there is no deadline: a broker that was suspended during its start continues.
    async fn wait_for_own_election(&self, node: BrokerId) -> Result<(), String> {
        let mut elected = std::pin::pin!(self.own.send(AwaitLeadership));
        // If the actor has stopped, the next request reports that.
        while tokio::time::timeout(LEADER_BACKOFF, &mut elected)
            .await
            .is_err()
        {
            let voters = self.read_status().await?.voters;
            if let Some(other) = voters.iter().find(|voter| voter.id != node) {
                return Err(format!(
                    "this node is configured to run alone, but node {} is a voter of its metadata quorum; restore controller.quorum.voters and the controller listener",
                    other.id
                ));
            }
        }
        Ok(())
    }

    async fn read_status(&self) -> Result<QuorumDescription, String> {
        let status = self.quorum.send(QuorumStatus).await;
        status.map_err(|_| "the metadata quorum has stopped".to_owned())
    }

    /// Makes the node pause its heartbeats while a directory is stalled, and withdraw from the
    /// quorum while the metadata directory is. The other nodes then take over as if it were
    /// partitioned.
    pub(super) fn withdraw_while(&self, stalled: StalledDirectories) {
        if let Some(cluster) = &self.cluster {
            cluster.node.set_stalled_directories(stalled);
        }
    }

    /// Makes the controller listeners serve admin requests, if this node has any.
    pub(super) fn serve_admin_requests(&self, parts: &AcceptorParts) {
        if let Some(cluster) = &self.cluster {
            cluster.serve_admin_requests(parts);
        }
    }

    /// Returns the recipient for the local view of the quorum.
    pub(super) fn own_status(&self) -> Recipient<QuorumStatus> {
        self.quorum.clone().recipient()
    }

    pub(super) fn node(&self) -> Weak<QuorumNode> {
        self.cluster
            .as_ref()
            .map_or_else(Weak::new, |it| Arc::downgrade(&it.node))
    }

    /// Waits until the quorum has a leader.
    pub(super) async fn wait_for_leader(&self) -> Result<(), String> {
        while self.read_status().await?.leader.is_none() {
            self.back_off().await?;
        }
        Ok(())
    }

    /// Writes the initial records of an imported single-node cluster. Must be called before the
    /// broker registers.
    pub(super) async fn begin_with(&self, records: &[MetadataRecord]) -> Result<(), StartError> {
        if records.is_empty() {
            return Ok(());
        }
        let failed = StartError::Registration;
        self.wait_for_leader().await.map_err(failed)?;
        // Security records can be written only after the feature level that allows them.
        let level = [MetadataRecord::FeatureLevel {
            name: RECORDS_VERSION.to_owned(),
            level: RECORDS_VERSION_MAX,
        }];
        for records in std::iter::once(&level[..]).chain(records.chunks(IMPORT_BATCH_RECORDS)) {
            self.quorum
                .send(Propose(records.to_vec()))
                .await
                .map_err(|_| failed("the metadata quorum has stopped".to_owned()))?
                .map_err(|error| failed(error.to_string()))?;
        }
        Ok(())
    }

    /// Waits, with a timeout, until this node is a voter if it is configured as one. A node with a
    /// replaced disk is promoted shortly after it has replicated the metadata. If it joined ISRs
    /// before that, an operator could replace the next disk too early and lose the majority.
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
        let limit = node.timeouts.extend(VOTE_TIMEOUT, 10);
        if node.votes && tokio::time::timeout(limit, voting).await.is_err() {
            log::warn!(
                "this node is not a voter of the metadata quorum yet; do not stop another voter until it is"
            );
        }
    }

    /// Backs off while there is no leader, perhaps because too few voters have started. Fails if
    /// the other nodes reject this one.
    async fn back_off(&self) -> Result<(), String> {
        let node = self.cluster.as_ref().map(|cluster| &cluster.node);
        if let Some(reason) = node.and_then(|node| node.refusal()) {
            return Err(reason);
        }
        tokio::time::sleep(LEADER_BACKOFF).await;
        Ok(())
    }

    /// Stops the quorum after its pending writes are flushed.
    pub(super) async fn stop(&self) {
        self.waits.end_waits();
        // If the actor is gone, it has already reported its failure.
        let _ = self.quorum.send(Shutdown).await;
        self.own.do_send(StopController);
        if let Some(cluster) = &self.cluster {
            cluster.leave().await;
        }
        self.disk_thread.end().await;
    }

    /// Stops the quorum's disk thread after its queued jobs.
    pub(super) async fn end_thread(&self) {
        self.disk_thread.end().await;
    }

    /// Starts stopping the quorum without waiting.
    pub(super) fn begin_stop(&self) {
        self.quorum.do_send(Shutdown);
    }
}

/// Starts serving peers and announcing this node, and returns the channel to the active controller.
fn channel(
    cluster: &Cluster,
    quorum: &Addr<QuorumActor>,
    controller: &Addr<ControllerActor>,
    metadata: Addr<MetadataActor>,
) -> ControllerChannel {
    let local = LocalActors {
        quorum: quorum.clone(),
        controller: controller.clone(),
        metadata: metadata.clone(),
    };
    let own = local.controller.clone();
    cluster.node.serve(Some(local));
    cluster.announce();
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
        timeouts: cluster.map_or_else(Default::default, |it| it.node.timeouts.clone()),
        snapshot_entries: SNAPSHOT_ENTRIES,
        snapshot_bytes: config.quorum.snapshot_bytes,
        kept_entries: KEPT_ENTRIES,
    }
}

fn metadata_subscriber(metadata: &Addr<MetadataActor>) -> Subscriber {
    Subscriber {
        committed: metadata.clone().recipient(),
        installed: metadata.clone().recipient(),
        leadership: None,
    }
}

/// Adds what a controller does only in a cluster: failure detection, automatic unclean elections
/// and leader rebalancing.
fn with_cluster_duties(
    controller: ControllerActor,
    cluster: &Cluster,
    config: &ServerConfig,
    world: &World,
    sessions: SessionTimes,
) -> ControllerActor {
    let has_ended = has_ended(&cluster.node);
    let controller = controller
        .with_failure_detection(config.node.id, world.clock, sessions.timeout, has_ended)
        .every(ELECTION_INTERVAL, || Request::AdvanceElections);
    balancing_leaders(controller, config)
}

fn has_ended(node: &Arc<QuorumNode>) -> HasEnded {
    let node = Arc::clone(node);
    Rc::new(move |other| {
        let node = Arc::clone(&node);
        Box::pin(async move { node.has_ended(other).await })
    })
}

/// Returns the transport to the other voters.
fn peers(cluster: Option<&Cluster>) -> Rc<dyn Peers> {
    match cluster {
        Some(cluster) => Rc::new(SharedNode(Arc::clone(&cluster.node))),
        None => Rc::new(NoPeers),
    }
}

/// Returns the initial voters of a new cluster.
fn voters(config: &ServerConfig, cluster: Option<&Cluster>) -> BTreeMap<BrokerId, String> {
    match cluster {
        Some(cluster) => bootstrap::initial_voters(&cluster.node),
        None => BTreeMap::from([(config.node.id, String::new())]),
    }
}

/// Schedules preferred leader elections if `auto.leader.rebalance.enable` is set.
fn balancing_leaders(controller: ControllerActor, config: &ServerConfig) -> ControllerActor {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    if !file.read::<bool>(key!("auto.leader.rebalance.enable")) {
        return controller;
    }
    let interval = Duration::from_secs(file.read(key!("leader.imbalance.check.interval.seconds")));
    controller.every(interval, || Request::BalanceLeaders)
}

/// Creates the controller actor for a started quorum.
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
    let quorum_in = quorum.clone().recipient();
    let metadata_in = metadata.clone().recipient();
    let random = Box::new(move || random());
    ControllerActor::new(machine, quorum_in, metadata_in, random, watch)
        .reporting_limits(environment.metrics.problems.clone())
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

/// Turns a quorum failure into a fatal error of the broker.
struct FailureForwarder {
    fatal_tx: watch::Sender<Option<Fatal>>,
}

impl FailureForwarder {
    fn start_with(fatal_tx: watch::Sender<Option<Fatal>>) -> Recipient<QuorumFailed> {
        FailureForwarder { fatal_tx }.start().recipient()
    }
}

impl Actor for FailureForwarder {
    type Context = Context<Self>;
}

impl Handler<QuorumFailed> for FailureForwarder {
    type Result = ();

    fn handle(&mut self, failed: QuorumFailed, _: &mut Context<Self>) {
        fatal::report(&self.fatal_tx, failed.reason);
    }
}
