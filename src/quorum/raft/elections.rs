//! The timers for elections and leader heartbeats, and leadership transfer.
//!
//! openraft implements the rules: a voter with a live leader rejects vote requests, and a candidate
//! runs a pre-vote first, so that a returning voter does not disrupt the leader. This module only
//! supplies the timing, because openraft's own tick would wake every node 25 times per second.
//! Votes are flushed before they are granted, so the election timeout grows with the measured flush
//! time; otherwise slow disks would never elect a leader.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::{Config, ServerState};
use tokio::time::{Instant, timeout};

use super::QuorumConfig;
use super::runtime::Runtime;
use super::safeguards::CatchUp;
use super::state::State;
use super::state_machine::Raft;
use super::types::{Metrics, ServerMetrics};

/// The maximum random jitter of the election timer, which keeps voters from starting elections at
/// the same time.
const JITTER_MS: u64 = 120;
/// The election timeout, excluding disk latency.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// The election timeout grows by this multiple of the local vote's flush time, because other voters
/// flush later and may be slower.
const VOTES_PER_ELECTION: u32 = 4;
/// How long a former leader keeps rejecting in-flight requests after a transfer. If it closed the
/// connections instead, their outcome would be unknown to the callers.
const REDIRECT_TIME: Duration = Duration::from_millis(50);

/// This node's timer duty in its current Raft state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// Wait for a state change.
    None,
    /// Send heartbeats as the leader.
    SendHeartbeats,
    /// Start an election after this delay, unless the leader makes contact.
    Campaign(Duration),
}

/// Spawns the task that sends heartbeats while this node leads other nodes, and starts an election
/// when it is one of several voters and the leader times out. A node that is still copying the log
/// starts no election. The task ends with the engine.
pub(super) fn spawn_timers(
    raft: Raft,
    state: Rc<State>,
    catch_up: Rc<CatchUp>,
    config: &QuorumConfig,
) {
    let heartbeat = config.heartbeat;
    let leader_timeout = config.leader_timeout;
    let spread = Config {
        election_timeout_min: 1,
        election_timeout_max: JITTER_MS,
        ..Config::default()
    };
    Runtime::spawn(async move {
        let mut server = raft.server_metrics();
        let draw = || Duration::from_millis(spread.new_rand_election_timeout::<Runtime>());
        let mut jitter = draw();
        let mut last_campaign = None;
        loop {
            let election = ELECTION_TIMEOUT + state.vote_took() * VOTES_PER_ELECTION;
            let election = election.min(leader_timeout) + jitter;
            let last_contact = state.last_leader_contact();
            let deadline = last_contact
                .map(|last_contact| last_contact + leader_timeout)
                .max(last_campaign);
            let silence = deadline.map_or(jitter, |deadline| {
                (deadline + jitter).saturating_duration_since(Instant::now())
            });
            let duty = duty(&server.borrow_and_update(), election, silence);
            let is_running = match duty {
                Duty::None => server.changed().await.is_ok(),
                Duty::SendHeartbeats => {
                    let heartbeat_sent = raft.trigger().heartbeat().await.is_ok();
                    let changed = timeout(heartbeat, server.changed()).await;
                    heartbeat_sent && changed.unwrap_or(Ok(())).is_ok()
                }
                Duty::Campaign(after) => match timeout(after, server.changed()).await {
                    Ok(changed) => changed.is_ok(),
                    Err(_) if state.last_leader_contact() != last_contact => true,
                    Err(_) => {
                        jitter = draw();
                        last_campaign = Some(Instant::now());
                        catch_up.is_pending() || raft.trigger().elect(true).await.is_ok()
                    }
                },
            };
            if !is_running {
                return;
            }
        }
    });
}

/// Returns this node's duty. `election` is the timeout of an election in progress, and `silence`
/// the time left until the leader times out.
fn duty(now: &ServerMetrics, election: Duration, silence: Duration) -> Duty {
    let members = now.membership_config.membership();
    if now.state == ServerState::Leader {
        let leads_others = members.nodes().count() > 1;
        return if leads_others {
            Duty::SendHeartbeats
        } else {
            Duty::None
        };
    }
    let is_voter = members.voter_ids().any(|id| id == now.id);
    if !is_voter || members.voter_ids().count() < 2 {
        return Duty::None;
    }
    // This node has voted, for itself or another, and the winner is not known yet.
    let election_in_progress = !now.vote.committed && now.vote.leader_id.term > 0;
    Duty::Campaign(if election_in_progress {
        election
    } else {
        silence
    })
}

pub(super) fn leads(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().state == ServerState::Leader
}

/// If this node leads, transfers leadership to the most up-to-date voter and waits for the
/// transfer, at most for `deadline`.
pub(super) async fn transfer_leadership(raft: &Raft, deadline: Duration) {
    let mut metrics = raft.metrics();
    let handed_over = async {
        let successor = loop {
            match successor(&metrics.borrow_and_update()) {
                Successor::None => return,
                Successor::Ready(id) => break id,
                Successor::Behind => (),
            }
            if metrics.changed().await.is_err() {
                return;
            }
        };
        // An error means that the engine has stopped, so this node no longer leads.
        let _ = raft.trigger().transfer_leader(successor).await;
        while metrics.borrow_and_update().state == ServerState::Leader {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        tokio::time::sleep(REDIRECT_TIME).await;
    };
    if timeout(deadline, handed_over).await.is_err() {
        log::info!(
            "leadership transfer of the metadata quorum timed out: too few voters are running"
        );
    }
}

enum Successor {
    None,
    /// The best candidate has not replicated the whole log yet.
    Behind,
    Ready(u64),
}

fn successor(now: &Metrics) -> Successor {
    let Some(replication) = &now.replication else {
        return Successor::None;
    };
    let members = now.membership_config.membership();
    let others = members.voter_ids().filter(|id| *id != now.id);
    let reached = |id: &u64| replication.get(id).and_then(|last| last.as_ref());
    let best = others.max_by_key(|id| (reached(id).map(|last| last.index), Reverse(*id)));
    match best {
        None => Successor::None,
        Some(id) if reached(&id).map(|last| last.index) >= now.last_log_index => {
            Successor::Ready(id)
        }
        Some(_) => Successor::Behind,
    }
}
