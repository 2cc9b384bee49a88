//! Tracks when this node last heard from the quorum's leader and when it last voted, and decides
//! from that whether an election is due.
//!
//! The request handler and the log store report to it, and the election timer reads it. It only
//! protects a working leader from elections; Raft's safety does not depend on it. Invariant: the
//! time that this node spends on a request, such as a flush, does not count as the leader's silence.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use super::types::LeaderId;
use crate::timeouts::{HEARTBEAT_INTERVAL, Timeouts};

/// A request with this many records keeps the leader's thread busy, and more may follow.
const MANY_RECORDS: usize = 1_000;
/// How long after such a request the leader is not replaced. Its late heartbeats raise the timeout
/// meanwhile, if it is short of CPU.
const BUSY_TIME: Duration = Duration::from_secs(3);

/// The last time that this node responded to a leader.
#[derive(Debug, Clone, Copy)]
struct Contact {
    leader: LeaderId,
    at: Instant,
}

#[derive(Debug, Clone, Copy, Default)]
enum VoteFlush {
    #[default]
    None,
    Running,
    Done {
        at: Instant,
        took: Duration,
    },
}

#[derive(Debug, Default)]
pub(super) struct LeaderWatch {
    timeouts: Timeouts,
    current: Cell<Option<Contact>>,
    /// The leader before the current one. A late request of it shows that it was only slow.
    former: Cell<Option<Contact>>,
    requests_in_progress: Cell<usize>,
    busy_until: Cell<Option<Instant>>,
    vote: Cell<VoteFlush>,
}

/// A request of a leader that is being handled.
pub(super) struct LeaderRequest<'a> {
    watch: &'a LeaderWatch,
    leader: LeaderId,
}

impl LeaderRequest<'_> {
    /// Records that its sender is the current leader, and how many records it has sent.
    pub(super) fn accept(self, records: usize) {
        if records >= MANY_RECORDS {
            self.watch.busy_until.set(Some(Instant::now() + BUSY_TIME));
        }
        let contact = Contact {
            leader: self.leader,
            at: Instant::now(),
        };
        let before = self.watch.current.replace(Some(contact));
        if before.is_some_and(|before| before.leader != self.leader) {
            self.watch.former.set(before);
        }
    }
}

impl Drop for LeaderRequest<'_> {
    fn drop(&mut self) {
        self.watch.requests_in_progress.update(|count| count - 1);
    }
}

impl LeaderWatch {
    pub(super) fn new(timeouts: Timeouts) -> LeaderWatch {
        LeaderWatch {
            timeouts,
            ..LeaderWatch::default()
        }
    }

    /// Records the arrival of a request, and by how much it is late.
    pub(super) fn begin_request(&self, leader: LeaderId) -> LeaderRequest<'_> {
        let is_sender = |contact: &Contact| contact.leader == leader;
        let is_idle = self.requests_in_progress.get() == 0;
        let previous = if self.former.get().as_ref().is_some_and(is_sender) {
            self.former.take()
        } else {
            self.current.get().filter(|it| is_idle && is_sender(it))
        };
        if let Some(previous) = previous {
            let lateness = previous.at.elapsed().saturating_sub(HEARTBEAT_INTERVAL);
            self.timeouts.record_lateness(lateness);
        }
        self.requests_in_progress.update(|count| count + 1);
        LeaderRequest {
            watch: self,
            leader,
        }
    }

    /// Records a request for a vote. If the leader's own node sends it, that has stopped leading.
    pub(super) fn note_candidate(&self, candidate: LeaderId) {
        let has_resigned = |Contact { leader, .. }: Contact| {
            leader.node_id == candidate.node_id && leader.term < candidate.term
        };
        if self.current.get().is_some_and(has_resigned) {
            self.current.set(None);
        }
    }

    /// Records that a vote is being flushed until `flush` completes.
    pub(super) async fn flush_vote<T>(&self, flush: impl Future<Output = T>) -> T {
        let began = Instant::now();
        self.vote.set(VoteFlush::Running);
        let result = flush.await;
        let at = Instant::now();
        let took = at - began;
        self.vote.set(VoteFlush::Done { at, took });
        self.timeouts.record_write(took);
        result
    }

    /// Returns how long ago this node last saved its vote. A leader does that when it is elected.
    pub(super) fn time_since_vote(&self) -> Option<Duration> {
        match self.vote.get() {
            VoteFlush::None => None,
            VoteFlush::Running => Some(Duration::ZERO),
            VoteFlush::Done { at, .. } => Some(at.elapsed()),
        }
    }

    /// Returns when the leader times out, if this node has one.
    pub(super) fn leader_deadline(&self) -> Option<Instant> {
        let last_contact = if self.requests_in_progress.get() > 0 {
            Instant::now()
        } else {
            self.current.get()?.at
        };
        Some(last_contact + self.timeouts.leader()).max(self.busy_until.get())
    }

    /// Returns when the election times out in which this node has last voted.
    pub(super) fn election_deadline(&self) -> Option<Instant> {
        match self.vote.get() {
            VoteFlush::None => None,
            VoteFlush::Running => Some(Instant::now() + self.timeouts.settings().election),
            VoteFlush::Done { at, took } => Some(at + self.timeouts.election(took)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn leader(term: u64, node_id: u64) -> LeaderId {
        LeaderId { term, node_id }
    }

    fn time_left(watch: &LeaderWatch) -> Option<u128> {
        let deadline = watch.leader_deadline()?;
        Some((deadline - Instant::now()).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_flush_is_neither_silence_nor_lateness() {
        let watch = LeaderWatch::default();
        watch.begin_request(leader(1, 1)).accept(0);
        let flushing = watch.begin_request(leader(1, 1));
        sleep(5 * SECOND).await;
        assert_eq!(time_left(&watch), Some(700));
        flushing.accept(0);
        watch.begin_request(leader(1, 1)).accept(0);
        assert_eq!(time_left(&watch), Some(700));
    }

    #[tokio::test(start_paused = true)]
    async fn a_replaced_leader_raises_the_timeout_only_if_it_was_alive() {
        let watch = LeaderWatch::default();
        watch.begin_request(leader(1, 1)).accept(0);
        sleep(SECOND).await;
        watch.begin_request(leader(2, 2)).accept(0);
        assert_eq!(time_left(&watch), Some(700));
        drop(watch.begin_request(leader(1, 1)));
        assert_eq!(time_left(&watch), Some(950));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_gets_more_time_directly_after_a_large_change() {
        let watch = LeaderWatch::default();
        watch.begin_request(leader(1, 1)).accept(MANY_RECORDS);
        assert_eq!(time_left(&watch), Some(3_000));
        for _ in 0..15 {
            sleep(HEARTBEAT_INTERVAL).await;
            watch.begin_request(leader(1, 1)).accept(1);
        }
        assert_eq!(time_left(&watch), Some(700));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_asks_for_votes_again_no_longer_leads() {
        let watch = LeaderWatch::default();
        watch.begin_request(leader(5, 1)).accept(0);
        watch.note_candidate(leader(5, 1));
        watch.note_candidate(leader(6, 2));
        assert_eq!(time_left(&watch), Some(700));
        watch.note_candidate(leader(6, 1));
        assert_eq!(time_left(&watch), None);
    }
}
