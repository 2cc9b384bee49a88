//! When this node stands for election, when it says that it leads, and how it hands over.
//!
//! openraft has the rules: who hears a leader refuses to vote, and a candidate first asks whether it
//! would win, so that a voter that comes back disturbs nobody. Here is only the time: openraft's own clock
//! would wake every node 25 times a second. Each vote is flushed before it is given: an election is let
//! alone for as long as the disks seem to need, or slow ones would elect nobody.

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
use super::types::{Metrics, Raft, ServerMetrics};

/// Voters that miss their leader at the same moment stand at different ones, at most so many milliseconds
/// apart.
const SPREAD_MS: u64 = 120;
/// How long an election takes on disks that take no time.
const ELECTION: Duration = Duration::from_millis(100);
/// How much longer it takes than one vote is written here: others are slower, and follow.
const VOTES_PER_ELECTION: u32 = 4;
/// How long a leader that has handed over still refuses what is on its way to it. After a closed connection nobody would know
/// what became of that.
const REDIRECT_TIME: Duration = Duration::from_millis(50);

/// What a node does for its quorum to have a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Nothing before something changes.
    None,
    /// It leads, and gives the others signs of life.
    Lead,
    /// It stands for election when so much time has passed, unless it hears a leader.
    Stand(Duration),
}

/// Has this node give signs of life while it leads others, and stand for election whenever it is one of
/// several voters and hears no leader, until the engine ends. A node that is still copying the log does not stand.
pub(super) fn take_part(
    raft: Raft,
    state: Rc<State>,
    catch_up: Rc<CatchUp>,
    config: &QuorumConfig,
) {
    let heartbeat = config.heartbeat;
    let leader_timeout = config.leader_timeout;
    let spread = Config {
        election_timeout_min: 1,
        election_timeout_max: SPREAD_MS,
        ..Config::default()
    };
    Runtime::spawn(async move {
        let mut server = raft.server_metrics();
        let draw = || Duration::from_millis(spread.new_rand_election_timeout::<Runtime>());
        let (mut more, mut stood) = (draw(), None);
        loop {
            let election = ELECTION + state.vote_took() * VOTES_PER_ELECTION;
            let election = election.min(leader_timeout) + more;
            let heard = state.leader_heard();
            let missed = heard.map(|heard| heard + leader_timeout).max(stood);
            let silence = missed.map_or(more, |missed| {
                (missed + more).saturating_duration_since(Instant::now())
            });
            let part = part(&server.borrow_and_update(), election, silence);
            let is_running = match part {
                Part::None => server.changed().await.is_ok(),
                Part::Lead => {
                    let has_spoken = raft.trigger().heartbeat().await.is_ok();
                    let changed = timeout(heartbeat, server.changed()).await;
                    has_spoken && changed.unwrap_or(Ok(())).is_ok()
                }
                Part::Stand(after) => match timeout(after, server.changed()).await {
                    Ok(changed) => changed.is_ok(),
                    Err(_) if state.leader_heard() != heard => true,
                    Err(_) => {
                        (more, stood) = (draw(), Some(Instant::now()));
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

/// What this node has to do, if it lets an election alone for so long, and a leader after so much more silence.
fn part(now: &ServerMetrics, election: Duration, silence: Duration) -> Part {
    let members = now.membership_config.membership();
    if now.state == ServerState::Leader {
        let leads_others = members.nodes().count() > 1;
        return if leads_others { Part::Lead } else { Part::None };
    }
    let is_voter = members.voter_ids().any(|id| id == now.id);
    if !is_voter || members.voter_ids().count() < 2 {
        return Part::None;
    }
    // It has voted, for itself or another, and does not know yet who won.
    let is_under_way = !now.vote.committed && now.vote.leader_id.term > 0;
    Part::Stand(if is_under_way { election } else { silence })
}

/// Whether this node leads.
pub(super) fn leads(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().state == ServerState::Leader
}

/// If this node leads, has the voter that has most of the log lead instead, and waits for that, but
/// not longer than `deadline`.
pub(super) async fn hand_over(raft: &Raft, deadline: Duration) {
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
        // An engine that has ended leads nobody.
        let _ = raft.trigger().transfer_leader(successor).await;
        while metrics.borrow_and_update().state == ServerState::Leader {
            if metrics.changed().await.is_err() {
                return;
            }
        }
        tokio::time::sleep(REDIRECT_TIME).await;
    };
    if timeout(deadline, handed_over).await.is_err() {
        log::info!("no other voter took over the metadata quorum: too few of them run");
    }
}

enum Successor {
    None,
    /// It lacks entries.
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
