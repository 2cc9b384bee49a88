//! What the quorum's tasks on this arbiter share: the image, how far it got, who is told.
//!
//! openraft's core writes the vote, its state machine task applies entries, the actor answers
//! questions; all on one thread. Invariant: subscribers hear of every entry once, in order, and of
//! leadership only after the entries of former leaders.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use openraft::{EntryPayload, ServerState};
use tokio::time::Instant;

use super::messages::{Committed, LeadershipChanged, SnapshotInstalled, Subscriber};
use super::stored::StateSnapshot;
use super::types::{
    Entry, LeaderId, LogId, Records, ServerMetrics, StoredMembership, Vote, broker_id,
};
use crate::runtime::probe::{self, Point};
use milena_metadata::Image;
use milena_metadata::controller::records_level;

/// Asks the actor to have a snapshot built.
#[derive(Debug, Clone, Copy, actix::Message)]
#[rtype(result = "()")]
pub(super) struct SnapshotDue;

/// When a snapshot is built: after so many entries or bytes of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotLimits {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

/// A node that has not said for so long that it runs does not.
const ATTENDANCE: Duration = Duration::from_secs(4);

/// The shared state. Nothing in here waits, so no borrow is held over an `await`.
#[derive(Debug)]
pub(super) struct State {
    own_id: u64,
    image: RefCell<Image>,
    applied: Cell<Option<LogId>>,
    members: RefCell<StoredMembership>,
    vote: Cell<Option<Vote>>,
    /// How long it took to save the newest vote.
    vote_took: Cell<Duration>,
    /// When this node heard another one last that it follows.
    leader_heard: Cell<Option<Instant>>,
    /// The leader whose leadership was announced as this node's own.
    leads_as: Cell<Option<LeaderId>>,
    told: Cell<Option<LeadershipChanged>>,
    subscribers: RefCell<Vec<Subscriber>>,
    limits: SnapshotLimits,
    entries_since_snapshot: Cell<u64>,
    bytes_since_snapshot: Cell<u64>,
    snapshot_due: RefCell<Option<Recipient<SnapshotDue>>>,
    /// Those that are to vote once they have caught up.
    to_vote: RefCell<BTreeSet<u64>>,
    /// When nodes said last that they run, and whether their configuration has them vote.
    attending: RefCell<BTreeMap<u64, (Instant, bool)>>,
    /// Those that were removed while they ran, and have not stopped since.
    removed: RefCell<BTreeSet<u64>>,
}

/// Members, of whom the leader hears.
impl State {
    pub(super) fn is_to_vote(&self, id: u64) {
        self.removed.borrow_mut().remove(&id);
        self.to_vote.borrow_mut().insert(id);
    }

    pub(super) fn is_not_to_vote(&self, id: u64) {
        self.to_vote.borrow_mut().remove(&id);
    }

    pub(super) fn should_vote(&self, id: u64) -> bool {
        self.to_vote.borrow().contains(&id)
    }

    /// Who has lost his vote, under whichever leader, does not get it back because this node once wanted him to have it.
    fn set_members(&self, members: StoredMembership) {
        let voters: BTreeSet<u64> = members.voter_ids().collect();
        let before = self.members.replace(members);
        let removed = before.voter_ids().filter(|id| !voters.contains(id));
        removed.for_each(|id| self.is_not_to_vote(id));
    }

    /// A node that runs is to vote no more, whatever its configuration says, until it starts again.
    pub(super) fn removes_running(&self, id: u64) {
        self.is_not_to_vote(id);
        self.removed.borrow_mut().insert(id);
        let now = (Instant::now(), false);
        self.attending.borrow_mut().insert(id, now);
    }

    /// A node runs.
    pub(super) fn attends(&self, id: u64, votes: bool) {
        let has_run_since = self.attendance(id).is_some();
        let is_removed = has_run_since && self.removed.borrow().contains(&id);
        if votes && !is_removed {
            self.is_to_vote(id);
        }
        let now = (Instant::now(), votes);
        self.attending.borrow_mut().insert(id, now);
    }

    /// Whether nobody misses a node: it has not said for so long that it runs, and is no broker of the cluster.
    pub(super) fn is_forgotten(&self, id: u64, silence: Duration) -> bool {
        let attending = self.attending.borrow();
        let heard = attending.get(&id).map(|(heard, _)| heard.elapsed());
        let is_broker = self.image.borrow().brokers.contains_key(&broker_id(id));
        !is_broker && heard.is_none_or(|elapsed| elapsed >= silence)
    }

    /// Whether the configuration of a node has it vote; none if it does not run.
    pub(super) fn attendance(&self, id: u64) -> Option<bool> {
        let attending = self.attending.borrow();
        let (heard, votes) = attending.get(&id)?;
        (heard.elapsed() < ATTENDANCE).then_some(*votes)
    }
}

impl State {
    pub(super) fn new(
        own_id: u64,
        snapshot: Option<&StateSnapshot>,
        limits: SnapshotLimits,
    ) -> State {
        let state = State {
            own_id,
            image: RefCell::default(),
            applied: Cell::default(),
            members: RefCell::default(),
            vote: Cell::default(),
            vote_took: Cell::default(),
            leader_heard: Cell::default(),
            leads_as: Cell::default(),
            told: Cell::default(),
            subscribers: RefCell::default(),
            limits,
            entries_since_snapshot: Cell::default(),
            bytes_since_snapshot: Cell::default(),
            snapshot_due: RefCell::default(),
            to_vote: RefCell::default(),
            attending: RefCell::default(),
            removed: RefCell::default(),
        };
        if let Some(snapshot) = snapshot {
            state.install(snapshot);
        }
        state
    }

    pub(super) fn applied(&self) -> (Option<LogId>, StoredMembership) {
        (self.applied.get(), self.members.borrow().clone())
    }

    /// The newest entry that this node has applied, and so knows to be committed.
    pub(super) fn last_applied(&self) -> Option<LogId> {
        self.applied.get()
    }

    pub(super) fn image(&self) -> Image {
        self.image.borrow().clone()
    }

    /// The vote to start with. A former leadership of this node's own is over: openraft would go on
    /// with it, but whoever planned under it is gone. A new election, with an entry of its own
    /// behind all former ones, tells when everything is known again. The weaker vote promises the
    /// same.
    pub(super) fn without_own_leadership(&self, vote: Vote) -> Vote {
        match vote.leader_id.node_id == self.own_id {
            true => Vote::new(vote.leader_id.term, self.own_id),
            false => vote,
        }
    }

    /// The vote that was saved last.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.vote.get()
    }

    pub(super) fn vote_took(&self) -> Duration {
        self.vote_took.get()
    }

    pub(super) fn set_vote_took(&self, time: Duration) {
        self.vote_took.set(time);
    }

    pub(super) fn leader_heard(&self) -> Option<Instant> {
        self.leader_heard.get()
    }

    /// A leader spoke then, and is one.
    pub(super) fn heard_leader(&self, at: Instant) {
        self.leader_heard.set(self.leader_heard.get().max(Some(at)));
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.vote.set(Some(vote));
        // On a slow disk others have committed this leader's first entry before its vote is written.
        if let Some(applied) = self.applied.get() {
            self.own_entry_applied(applied.leader_id);
        }
    }

    /// Which records every node of the cluster reads.
    pub(super) fn records_level(&self) -> i16 {
        records_level(&self.image.borrow())
    }

    /// Replaces everything by what a snapshot says, and tells.
    pub(super) fn install(&self, snapshot: &StateSnapshot) {
        let meta = snapshot.meta();
        let mut image = Image::of_records(&snapshot.records);
        image.version = meta.last_log_id.map_or(0, |last| last.index);
        self.image.replace(image);
        self.applied.set(meta.last_log_id);
        self.set_members(meta.last_membership);
        self.snapshot_taken();
        for subscriber in self.subscribers.borrow().iter() {
            self.tell_image(subscriber);
        }
    }

    /// Applies a committed entry and tells.
    pub(super) fn apply(&self, entry: Entry) {
        let index = entry.log_id.index;
        let expected = self.applied.get().map_or(0, |last| last.index + 1);
        assert_eq!(
            index, expected,
            "metadata entries are applied once and in order"
        );
        let records = match entry.payload {
            EntryPayload::Blank => Arc::default(),
            EntryPayload::Normal(Records(records)) => records,
            EntryPayload::Membership(members) => {
                probe::reach_if(Point::VotersChanging, || {
                    members.get_joint_config().len() > 1
                });
                self.set_members(StoredMembership::new(Some(entry.log_id), members));
                Arc::default()
            }
        };
        {
            let mut image = self.image.borrow_mut();
            records.iter().for_each(|record| image.replay(record));
            image.version = index;
        }
        self.applied.set(Some(entry.log_id));
        for subscriber in self.subscribers.borrow().iter() {
            let records = Arc::clone(&records);
            subscriber.committed.do_send(Committed { index, records });
        }
        self.own_entry_applied(entry.log_id.leader_id);
        let entries = self.entries_since_snapshot.get().saturating_add(1);
        self.entries_since_snapshot.set(entries);
        self.ask_for_snapshot();
    }

    /// The first entry of this node's own term is committed: so are all in front of it.
    fn own_entry_applied(&self, leader: LeaderId) {
        let leads = |vote: Vote| vote.committed && vote.leader_id == leader;
        if !self.vote.get().is_some_and(leads)
            || leader.node_id != self.own_id
            || self.leads_as.get() == Some(leader)
        {
            return;
        }
        if self.leads_as.get().is_some() {
            // The term in between was another's: what was planned before may be void.
            self.resigned();
        }
        self.leads_as.set(Some(leader));
        probe::reach(Point::ControllerElected);
        self.tell_leadership(true, Some(leader.node_id));
    }

    /// openraft says who leads. What it says of this node's own leadership is told by `apply`,
    /// later.
    pub(super) fn saw_metrics(&self, metrics: &ServerMetrics) {
        let leads_as = self.leads_as.get();
        // Metrics lag behind: an older vote than that of our term is no news.
        if leads_as.is_some_and(|own| metrics.vote.leader_id <= own) {
            return;
        }
        if metrics.state != ServerState::Leader {
            self.tell_leadership(false, metrics.current_leader);
        }
    }

    /// This node leads no more, and knows nobody who does.
    pub(super) fn resigned(&self) {
        self.tell_leadership(false, None);
    }

    fn tell_leadership(&self, leads: bool, leader: Option<u64>) {
        let leader = leader.map(broker_id);
        let news = LeadershipChanged { leads, leader };
        if !leads {
            self.leads_as.set(None);
        }
        if self.told.replace(Some(news)) == Some(news) {
            return;
        }
        let subscribers = self.subscribers.borrow();
        for recipient in subscribers.iter().filter_map(|s| s.leadership.as_ref()) {
            recipient.do_send(news);
        }
    }

    /// Adds a subscriber, which is told where things stand.
    pub(super) fn subscribe(&self, subscriber: Subscriber) {
        self.tell_image(&subscriber);
        if let (Some(recipient), Some(news)) = (&subscriber.leadership, self.told.get()) {
            recipient.do_send(news);
        }
        let mut subscribers = self.subscribers.borrow_mut();
        subscribers.retain(|known| known.committed.connected());
        subscribers.push(subscriber);
    }

    fn tell_image(&self, subscriber: &Subscriber) {
        if let Some(applied) = self.applied.get() {
            subscriber.installed.do_send(SnapshotInstalled {
                index: applied.index,
                records: self.image.borrow().to_records().into(),
            });
        }
    }

    pub(super) fn set_snapshot_due(&self, recipient: Recipient<SnapshotDue>) {
        self.snapshot_due.replace(Some(recipient));
    }

    /// Counts bytes that were written to the log.
    pub(super) fn wrote(&self, bytes: usize) {
        let bytes = self.bytes_since_snapshot.get().saturating_add(bytes as u64);
        self.bytes_since_snapshot.set(bytes);
    }

    /// A snapshot is being built of what is applied now.
    pub(super) fn snapshot_taken(&self) {
        self.entries_since_snapshot.set(0);
        self.bytes_since_snapshot.set(0);
    }

    fn ask_for_snapshot(&self) {
        let due = self.entries_since_snapshot.get() >= self.limits.entries
            || self.bytes_since_snapshot.get() >= self.limits.bytes;
        if due && let Some(actor) = self.snapshot_due.borrow().as_ref() {
            self.snapshot_taken();
            actor.do_send(SnapshotDue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_told_that_it_leads_whether_its_vote_or_its_first_entry_comes_first() {
        let vote = Vote::new_committed(2, 1);
        let entry = || Entry {
            log_id: LogId::new(vote.leader_id, 0),
            payload: EntryPayload::Blank,
        };
        for vote_first in [true, false] {
            let limits = SnapshotLimits {
                entries: 100,
                bytes: 100,
            };
            let state = State::new(1, None, limits);
            if vote_first {
                state.set_vote(vote);
            }
            state.apply(entry());
            assert_eq!(state.told.get().is_some(), vote_first);
            state.set_vote(vote);
            let leads = state.told.get().map(|told| told.leads);
            assert_eq!(leads, Some(true));
        }
    }
}
