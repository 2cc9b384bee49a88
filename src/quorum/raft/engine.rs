//! Starts openraft, watches it, and reads its state.
//!
//! Called by [`super::QuorumActor`]. Invariant: a sole voter leads as soon as its vote is flushed,
//! without waiting for a timeout, unless it is still copying the log.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, Config, Instant, ServerState, SnapshotPolicy};

use super::disk::QuorumDisk;
use super::log_store::LogStore;
use super::peer_messages::Incarnation;
use super::peers::{Network, Peers};
use super::recovery::MUST_REJOIN;
use super::request_handler::RequestHandler;
use super::runtime::Runtime;
use super::safeguards::{CatchUp, CommitGuard};
use super::state::State;
use super::state_machine::{Raft, StateMachine};
use super::types::broker_id;
use super::{QuorumConfig, QuorumDescription, QuorumReplica, elections, reconciler, voter_id};
use milena_wire::CollectTree as _;
use milena_wire::model::BrokerId;

const ENGINE_PANICKED: &str = "the Raft engine panicked";
/// The engine's own timeouts and its leader lease are fixed when it starts. They are set far above
/// those of [`crate::timeouts`], which this crate enforces instead.
const ENGINE_TIMEOUT_MS: u64 = 60_000;

/// Starts the engine, with random numbers derived from `seed`.
pub(super) async fn start(
    config: QuorumConfig,
    disk: QuorumDisk,
    state: Rc<State>,
    peers: Rc<dyn Peers>,
    seed: u64,
) -> Result<(Raft, RequestHandler), String> {
    Runtime::seeded(seed, async {
        let engine_config = engine_config(&config)
            .validate()
            .map_err(|error| error.to_string())?;
        let catch_up = CatchUp::load(disk.clone())
            .await
            .map(Rc::new)
            .map_err(|error| error.to_string())?;
        let guard = CommitGuard::load(disk.clone())
            .await
            .map_err(|error| error.to_string())?;
        let log_store = LogStore::new(disk.clone(), Rc::clone(&state));
        let network = Network::new(peers, &state);
        let vote_requests = Rc::clone(&network.vote_requests);
        let raft = Raft::new(
            voter_id(config.node_id),
            Arc::new(engine_config),
            network.clone(),
            log_store,
            StateMachine::new(disk, Rc::clone(&state)),
        )
        .await
        .map_err(|error| error.to_string())?;
        let has_log = initialize_or_elect(&raft, &config, &catch_up).await?;
        elections::spawn_timers(raft.clone(), Rc::clone(&state), Rc::clone(&catch_up));
        for id in config.voters.keys() {
            state.mark_for_promotion(voter_id(*id));
        }
        reconciler::spawn(raft.clone(), network, Rc::clone(&state));
        let emptied = (!has_log).then_some(Incarnation(seed));
        let request_handler =
            RequestHandler::new(raft.clone(), state, emptied, vote_requests, catch_up, guard);
        Ok((raft, request_handler))
    })
    .await
}

fn engine_config(config: &QuorumConfig) -> Config {
    Config {
        cluster_name: "metadata".to_owned(),
        // `elections` triggers heartbeats and elections.
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: ENGINE_TIMEOUT_MS,
        election_timeout_min: ENGINE_TIMEOUT_MS + 1,
        election_timeout_max: ENGINE_TIMEOUT_MS + 2,
        // A follower takes a damaged last entry for an interrupted write, and drops it although it
        // has acknowledged it. An admitted node has lost all entries. Both need them again.
        allow_log_reversion: Some(true),
        // `State` counts entries and bytes, and triggers snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: config.kept_entries,
        replication_lag_threshold: config.snapshot_entries.saturating_add(config.kept_entries),
        ..Config::default()
    }
}

/// Initializes a new cluster, or elects a restarted sole voter immediately; a sole voter leads when
/// this returns. Returns false if this node has an empty log in an existing cluster.
async fn initialize_or_elect(
    raft: &Raft,
    config: &QuorumConfig,
    catch_up: &CatchUp,
) -> Result<bool, String> {
    let own_id = voter_id(config.node_id);
    let known = raft
        .with_raft_state(|state| {
            let members = state.membership_state.effective();
            members.membership().voter_ids().collect::<Vec<u64>>()
        })
        .await
        .map_err(|error| error.to_string())?;
    if raft.is_initialized().await.map_err(|e| e.to_string())? {
        if known == [own_id] && !catch_up.is_pending() {
            raft.trigger()
                .elect(false)
                .await
                .map_err(|error| error.to_string())?;
            wait_to_lead(raft).await?;
        }
        return Ok(true);
    }
    catch_up
        .set_pending(!config.is_new_cluster)
        .await
        .map_err(|error| error.to_string())?;
    if !config.is_new_cluster {
        log::info!("the metadata log is empty; waiting to replicate it from the quorum leader");
        return Ok(false);
    }
    let voters: BTreeMap<u64, BasicNode> = config
        .voters
        .iter()
        .map(|(id, address)| (voter_id(*id), BasicNode::new(address)))
        .collect_tree();
    if !voters.contains_key(&own_id) {
        return Ok(true);
    }
    log::info!("initializing a new cluster");
    let is_single = voters.len() == 1;
    raft.initialize(voters)
        .await
        .map_err(|error| error.to_string())?;
    if is_single {
        wait_to_lead(raft).await?;
    }
    Ok(true)
}

/// Waits until a sole voter leads. Only a storage failure can prevent that.
async fn wait_to_lead(raft: &Raft) -> Result<(), String> {
    let mut metrics = raft.metrics();
    loop {
        {
            let now = metrics.borrow_and_update();
            if let Err(fatal) = &now.running_state {
                return Err(fatal.to_string());
            }
            if now.state == ServerState::Leader {
                return Ok(());
            }
        }
        if metrics.changed().await.is_err() {
            return Err(ENGINE_PANICKED.to_owned());
        }
    }
}

/// Reports leader changes to `state` until the engine stops or must stop, and returns the reason.
pub(super) async fn watch(state: Rc<State>, raft: Raft) -> String {
    let mut server = raft.server_metrics();
    let metrics = raft.metrics();
    // The handle would keep the engine alive.
    drop(raft);
    loop {
        state.handle_metrics(&server.borrow_and_update());
        let changed = tokio::select! {
            biased;
            () = state.superseded.notified() => return MUST_REJOIN.to_owned(),
            changed = server.changed() => changed,
        };
        if changed.is_err() {
            let last = metrics.borrow_watched();
            let fatal = last.running_state.as_ref().err();
            return fatal.map_or_else(|| ENGINE_PANICKED.to_owned(), ToString::to_string);
        }
    }
}

/// Waits until `leader` is no longer the known leader, or the engine has stopped.
pub(super) async fn wait_for_leader_change(raft: Raft, leader: BrokerId) {
    let mut server = raft.server_metrics();
    // The handle would keep the engine alive.
    drop(raft);
    while server.borrow_and_update().current_leader == Some(voter_id(leader)) {
        if server.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the state that DescribeQuorum reports.
pub(super) fn describe(raft: &Raft) -> QuorumDescription {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let end = |last: Option<u64>| last.map_or(0, |last| last.saturating_add(1));
    let replica = |id: u64| QuorumReplica {
        id: broker_id(id),
        log_end_offset: match &metrics.replication {
            _ if id == metrics.id => Some(end(metrics.last_log_index)),
            Some(matched) => matched
                .get(&id)
                .map(|matched| end(matched.as_ref().map(|last| last.index))),
            None => None,
        },
    };
    let members = metrics.membership_config.membership();
    let nodes = members.nodes();
    let last_ack = metrics
        .heartbeat
        .iter()
        .flatten()
        .filter_map(|(id, last_ack)| Some((id, last_ack.as_ref()?)));
    QuorumDescription {
        leader: metrics.current_leader.map(broker_id),
        leader_epoch: metrics.current_term,
        high_watermark: end(metrics.last_applied.as_ref().map(|last| last.index)),
        voters: members.voter_ids().map(replica).collect(),
        observers: members.non_write_voter_ids().map(replica).collect(),
        addresses: nodes
            .map(|(id, node)| (broker_id(*id), node.addr.clone()))
            .collect_tree(),
        silent_ms: last_ack
            .map(|(id, last_ack)| (broker_id(*id), last_ack.elapsed().as_millis()))
            .map(|(id, silent)| (id, u64::try_from(silent).unwrap_or(u64::MAX)))
            .collect_tree(),
    }
}
