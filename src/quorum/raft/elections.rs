//! The timers for elections and leader heartbeats, and leadership transfer.
//!
//! A candidate runs a pre-vote first, so that a returning voter does not disrupt the leader. This
//! module supplies the timing, because openraft's timeouts are fixed, and its tick would wake every
//! node 25 times per second.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use openraft::async_runtime::{AsyncRuntime, WatchReceiver};
use openraft::raft::TransferLeaderRequest;
use openraft::{Config, Instant as _, ServerState};
use tokio::time::{Instant, timeout, timeout_at};

use super::runtime::{Receiver, Runtime};
use super::safeguards::CatchUp;
use super::state::State;
use super::state_machine::Raft;
use super::types::{Metrics, ServerMetrics, Vote};
use crate::timeouts::{HEARTBEAT_INTERVAL, Timeouts};

/// A timer that fires this late shows that the process was stalled.
const STALL_MIN: Duration = Duration::from_millis(100);
/// The timeout of a leadership transfer in a fast cluster.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a former leader keeps rejecting in-flight requests after its successor has made contact.
/// If it closed the connections instead, their outcome would be unknown to the callers.
const REDIRECT_TIME: Duration = Duration::from_millis(50);
/// The longest pause of a leader's heartbeats. It exceeds the highest adapted leader timeout.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// An id that no node has.
const NO_NODE: u64 = u64::MAX;

/// This node's timer duty in its current Raft state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// Wait for a state change.
    None,
    /// Send heartbeats as the leader.
    SendHeartbeats,
    /// Start an election unless the leader makes contact. This is the node's current vote.
    Campaign(Vote),
}

/// Spawns the task that sends heartbeats while this node leads other nodes, and starts an election
/// when it is one of several voters and the leader times out. A node that is still copying the log
/// starts no election. The task ends with the engine.
pub(super) fn spawn_timers(raft: Raft, state: Rc<State>, catch_up: Rc<CatchUp>) {
    Runtime::spawn(async move {
        let mut server = raft.server_metrics();
        let heartbeat = state.timeouts.settings().heartbeat();
        let mut timer = ElectionTimer::new(&state);
        loop {
            let duty = duty(&server.borrow_and_update());
            let is_running = match duty {
                Duty::None => server.changed().await.is_ok(),
                Duty::SendHeartbeats => {
                    let is_running =
                        binds_minority(&raft, &state) || raft.trigger().heartbeat().await.is_ok();
                    let changed = timeout(heartbeat, server.changed()).await;
                    is_running && changed.unwrap_or(Ok(())).is_ok()
                }
                Duty::Campaign(vote) => {
                    let wake_at = timer.next_check();
                    match timeout_at(wake_at, duty_change(&mut server, duty)).await {
                        Ok(is_running) => is_running,
                        Err(_) if !timer.fires(wake_at, vote) || catch_up.is_pending() => true,
                        Err(_) => campaign(&raft, vote).await,
                    }
                }
            };
            if !is_running {
                return;
            }
        }
    });
}

fn duty(now: &ServerMetrics) -> Duty {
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
    Duty::Campaign(now.vote)
}

/// Waits until the duty is no longer `current`. Returns false if the engine has stopped.
async fn duty_change(server: &mut Receiver<ServerMetrics>, current: Duty) -> bool {
    // A follower's metrics also change with each request of the leader.
    while server.changed().await.is_ok() {
        if duty(&server.borrow_watched()) != current {
            return true;
        }
    }
    false
}

/// Whether this leader has lost its majority, but a minority has responded recently. Further
/// heartbeats would keep that minority from electing a leader with the voters that this one cannot
/// reach. Each pause is twice as long as the previous one, because the followers' timeouts grow.
fn binds_minority(raft: &Raft, state: &State) -> bool {
    let silence = majority_silence(raft, state);
    let silence = silence.filter(|silence| *silence > state.timeouts.majority_silence());
    let Some(pause) = silence.map(|silence| (silence / 2).min(PAUSE_MAX)) else {
        return false;
    };
    let metrics = raft.metrics();
    let now = metrics.borrow_watched();
    let last_response = |id: u64| *now.heartbeat.as_ref()?.get(&id)?;
    let others = now.membership_config.voter_ids().filter(|id| *id != now.id);
    others
        .filter_map(last_response)
        .any(|at| at.elapsed() < pause)
}

/// Decides when a voter starts an election.
struct ElectionTimer<'a> {
    state: &'a State,
    /// The last attempt, or the end of the pause after a stall.
    not_before: Instant,
    jitter: Duration,
    /// Whether the election that is due was postponed after a stall.
    is_postponed: bool,
    /// The last term whose election had no winner.
    failed_term: u64,
}

impl ElectionTimer<'_> {
    fn new(state: &State) -> ElectionTimer<'_> {
        ElectionTimer {
            state,
            not_before: Instant::now(),
            jitter: draw_jitter(state),
            is_postponed: false,
            failed_term: 0,
        }
    }

    fn deadline(&self) -> Instant {
        let watch = &self.state.leader_watch;
        let deadlines = [watch.leader_deadline(), watch.election_deadline()];
        let latest = deadlines.into_iter().flatten();
        latest.fold(self.not_before, Instant::max) + self.jitter
    }

    /// Returns when to check again. A distant deadline can move closer meanwhile.
    fn next_check(&self) -> Instant {
        let interval = self.state.timeouts.settings().leader + self.jitter;
        self.deadline().min(Instant::now() + interval)
    }

    /// Whether to start an election, at the check that was planned for `planned`.
    fn fires(&mut self, planned: Instant, vote: Vote) -> bool {
        let now = Instant::now();
        if now < self.deadline() {
            self.is_postponed = false;
            return false;
        }
        // After a stall, the leader's requests may be waiting unread, or it may have stalled too.
        self.is_postponed = !self.is_postponed && now - planned >= STALL_MIN;
        if self.is_postponed {
            self.not_before = now + HEARTBEAT_INTERVAL;
            return false;
        }
        let has_voted = self.state.leader_watch.election_deadline().is_some();
        if has_voted && !vote.committed && vote.leader_id.term > self.failed_term {
            self.failed_term = vote.leader_id.term;
            self.state.timeouts.back_off();
        }
        self.not_before = now;
        self.jitter = draw_jitter(self.state);
        true
    }
}

fn draw_jitter(state: &State) -> Duration {
    let jitter_max = state.timeouts.settings().jitter.as_millis();
    let spread = Config {
        election_timeout_min: 1,
        election_timeout_max: u64::try_from(jitter_max).unwrap_or(u64::MAX),
        ..Config::default()
    };
    Duration::from_millis(spread.new_rand_election_timeout::<Runtime>())
}

/// Starts a pre-vote. Returns false if the engine has stopped.
async fn campaign(raft: &Raft, vote: Vote) -> bool {
    // The engine starts none while its lease for the leader lasts. A transfer ends that lease.
    let end_lease = TransferLeaderRequest::new(vote, NO_NODE, None);
    raft.handle_transfer_leader(end_lease).await.is_ok() && raft.trigger().elect(true).await.is_ok()
}

/// Returns how long ago a majority of the voters last confirmed this node, if it is the leader.
pub(super) fn majority_silence(raft: &Raft, state: &State) -> Option<Duration> {
    let metrics = raft.metrics();
    let now = metrics.borrow_watched();
    if now.state != ServerState::Leader {
        return None;
    }
    if now.membership_config.voter_ids().eq([now.id]) {
        return Some(Duration::ZERO);
    }
    // The engine counts only responses to AppendEntries. Until a majority has sent one, the last
    // confirmation is the election.
    let acknowledged = now.last_quorum_acked.map(|at| at.into_inner().elapsed());
    acknowledged.or_else(|| state.leader_watch.time_since_vote())
}

/// Whether this node is a leader whose majority has been silent for longer than `limit`. An entry
/// that it appended might be committed much later, or never.
pub(super) fn has_lost_majority(raft: &Raft, state: &State, limit: Duration) -> bool {
    majority_silence(raft, state).is_some_and(|silence| silence > limit)
}

pub(super) fn leads(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().state == ServerState::Leader
}

/// If this node leads, transfers leadership to the most up-to-date voter and waits for the
/// transfer, with a timeout.
pub(super) async fn transfer_leadership(raft: &Raft, timeouts: &Timeouts) {
    let deadline = timeouts.extend(TRANSFER_TIMEOUT, 4);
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
        // The other nodes forward requests to this one until the successor has won its election.
        while !has_other_leader(&metrics.borrow_and_update()) {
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

fn has_other_leader(now: &Metrics) -> bool {
    now.current_leader.is_some_and(|leader| leader != now.id)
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
