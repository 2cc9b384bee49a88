//! The state shared by the quorum's tasks: the applied image, the vote, and the subscribers.
//!
//! openraft's core task writes the vote, its state machine task applies entries, and the actor
//! serves requests, all on one thread. Invariant: subscribers receive every entry once and in
//! order, and learn that this node leads only after all entries of earlier terms.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use openraft::{EntryPayload, ServerState};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::leader_watch::LeaderWatch;
use super::stored::StateSnapshot;
use super::types::{
    Entry, LeaderId, LogId, Records, ServerMetrics, StoredMembership, Vote, broker_id,
};
use crate::messages::{Committed, LeadershipChanged, SnapshotInstalled, Subscriber};
use crate::timeouts::Timeouts;
use milena_actors::runtime::probe::{self, Point};
use milena_metadata::Image;
use milena_metadata::controller::records_level;
use milena_net::Shutdown;
use milena_wire::CollectTree as _;

/// Makes the actor trigger a snapshot.
#[derive(Debug, Clone, Copy, actix::Message)]
#[rtype(result = "()")]
pub(super) struct SnapshotDue;

/// The number of entries, or their size in bytes, after which a snapshot is built.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotLimits {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

/// A node counts as stopped after this long without an announcement.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(4);

/// The shared state. No method is async, so no borrow is held across an `await`.
#[derive(Debug)]
pub(super) struct State {
    own_id: u64,
    image: RefCell<Image>,
    applied: Cell<Option<LogId>>,
    members: RefCell<StoredMembership>,
    vote: Cell<Option<Vote>>,
    pub(super) timeouts: Timeouts,
    pub(super) leader_watch: LeaderWatch,
    /// The leader id under which this node announced its own leadership.
    leads_as: Cell<Option<LeaderId>>,
    announced: Cell<Option<LeadershipChanged>>,
    subscribers: RefCell<Vec<Subscriber>>,
    limits: SnapshotLimits,
    entries_since_snapshot: Cell<u64>,
    bytes_since_snapshot: Cell<u64>,
    snapshot_due: RefCell<Option<Recipient<SnapshotDue>>>,
    /// The nodes to promote once they have caught up.
    to_promote: RefCell<BTreeSet<u64>>,
    /// Each node's last announcement, and whether its configuration makes it a voter.
    announcements: RefCell<BTreeMap<u64, (Instant, bool)>>,
    /// Voters that were removed while running, and have not stopped since.
    removed: RefCell<BTreeSet<u64>>,
    /// The nodes whose removal from the voters this node has applied since it started.
    former_voters: RefCell<BTreeSet<u64>>,
    /// Notified when a peer shows that the quorum was recovered without this node's log.
    pub(super) superseded: Rc<Notify>,
    /// Begins when the actor has stopped.
    pub(super) stopped: Shutdown,
}

/// The leader's bookkeeping for membership changes.
impl State {
    pub(super) fn mark_for_promotion(&self, id: u64) {
        self.removed.borrow_mut().remove(&id);
        self.to_promote.borrow_mut().insert(id);
    }

    pub(super) fn unmark_for_promotion(&self, id: u64) {
        self.to_promote.borrow_mut().remove(&id);
    }

    pub(super) fn is_marked_for_promotion(&self, id: u64) -> bool {
        self.to_promote.borrow().contains(&id) && !self.is_leaving(id)
    }

    /// Whether a node is being, or has been, decommissioned. Its configuration then no longer makes
    /// it a voter.
    pub(super) fn is_leaving(&self, id: u64) -> bool {
        self.image.borrow().operations.is_leaving(broker_id(id))
    }

    /// Applies a membership. A removed voter is no longer a candidate for promotion, even if
    /// another leader removed it.
    fn set_members(&self, members: StoredMembership) {
        let voters: BTreeSet<u64> = members.voter_ids().collect_tree();
        let before = self.members.replace(members);
        for id in before.voter_ids().filter(|id| !voters.contains(id)) {
            self.unmark_for_promotion(id);
            self.former_voters.borrow_mut().insert(id);
        }
    }

    pub(super) fn was_voter(&self, id: u64) -> bool {
        self.former_voters.borrow().contains(&id)
    }

    /// Keeps a running node from being promoted again until it restarts, regardless of its
    /// configuration.
    pub(super) fn exclude_until_restart(&self, id: u64) {
        self.unmark_for_promotion(id);
        self.removed.borrow_mut().insert(id);
        let now = (Instant::now(), false);
        self.announcements.borrow_mut().insert(id, now);
    }

    /// Records a node's announcement.
    pub(super) fn record_announcement(&self, id: u64, votes: bool) {
        let has_run_since = self.announced_as_voter(id).is_some();
        let is_removed = has_run_since && self.removed.borrow().contains(&id);
        if votes && !is_removed {
            self.mark_for_promotion(id);
        }
        let now = (Instant::now(), votes);
        self.announcements.borrow_mut().insert(id, now);
    }

    /// Whether a node can be removed: it is not a registered broker, and has sent no announcement
    /// for `silence`.
    pub(super) fn is_forgotten(&self, id: u64, silence: Duration) -> bool {
        let announcements = self.announcements.borrow();
        let last_seen = announcements
            .get(&id)
            .map(|(last_seen, _)| last_seen.elapsed());
        let is_broker = self.image.borrow().brokers.contains_key(&broker_id(id));
        !is_broker && last_seen.is_none_or(|elapsed| elapsed >= silence)
    }

    /// Returns whether a running node is configured as a voter, or `None` if it is not running.
    pub(super) fn announced_as_voter(&self, id: u64) -> Option<bool> {
        let announcements = self.announcements.borrow();
        let (last_seen, votes) = announcements.get(&id)?;
        (last_seen.elapsed() < self.timeouts.extend(ANNOUNCEMENT_TIMEOUT, 2)).then_some(*votes)
    }
}

impl State {
    pub(super) fn new(
        own_id: u64,
        snapshot: Option<&StateSnapshot>,
        limits: SnapshotLimits,
        timeouts: Timeouts,
    ) -> State {
        let state = State {
            own_id,
            image: RefCell::default(),
            applied: Cell::default(),
            members: RefCell::default(),
            vote: Cell::default(),
            leader_watch: LeaderWatch::new(timeouts.clone()),
            timeouts,
            leads_as: Cell::default(),
            announced: Cell::default(),
            subscribers: RefCell::default(),
            limits,
            entries_since_snapshot: Cell::default(),
            bytes_since_snapshot: Cell::default(),
            snapshot_due: RefCell::default(),
            to_promote: RefCell::default(),
            announcements: RefCell::default(),
            removed: RefCell::default(),
            former_voters: RefCell::default(),
            superseded: Rc::default(),
            stopped: Shutdown::new(),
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

    /// Downgrades a stored, committed vote for this node itself to an uncommitted one. openraft
    /// would resume that leadership, but the controller's plans of that term are lost. A new
    /// election appends an entry after all earlier ones, and its commit shows that the log is fully
    /// applied. The uncommitted vote makes the same promise to other nodes.
    pub(super) fn without_own_leadership(&self, vote: Vote) -> Vote {
        if vote.leader_id.node_id == self.own_id {
            Vote::new(vote.leader_id.term, self.own_id)
        } else {
            vote
        }
    }

    /// The vote that was saved last.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.vote.get()
    }

    pub(super) fn set_vote(&self, vote: Vote) {
        self.vote.set(Some(vote));
        // On a slow disk, other voters can commit this leader's first entry before its vote is
        // flushed.
        if let Some(applied) = self.applied.get() {
            self.own_entry_applied(applied.leader_id);
        }
    }

    /// Returns the cluster's level of `milena.metadata.version`.
    pub(super) fn records_level(&self) -> i16 {
        records_level(&self.image.borrow())
    }

    /// Replaces the state with a snapshot and notifies the subscribers.
    pub(super) fn install(&self, snapshot: &StateSnapshot) {
        let meta = snapshot.meta();
        let mut image = Image::of_records(&snapshot.records);
        image.version = meta.last_log_id.map_or(0, |last| last.index);
        self.image.replace(image);
        self.applied.set(meta.last_log_id);
        self.set_members(meta.last_membership);
        self.snapshot_taken();
        for subscriber in self.subscribers.borrow().iter() {
            self.send_image(subscriber);
        }
    }

    /// Applies a committed entry and notifies the subscribers.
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
        self.request_snapshot_if_due();
    }

    /// Announces this node's leadership once an entry of its own term is applied, which implies
    /// that all earlier entries are.
    fn own_entry_applied(&self, leader: LeaderId) {
        let leads = |vote: Vote| vote.committed && vote.leader_id == leader;
        if !self.vote.get().is_some_and(leads)
            || leader.node_id != self.own_id
            || self.leads_as.get() == Some(leader)
        {
            return;
        }
        if self.leads_as.get().is_some() {
            // Another node may have led in between, which invalidates the controller's earlier
            // plans.
            self.resigned();
        }
        self.leads_as.set(Some(leader));
        probe::reach(Point::ControllerElected);
        self.announce_leadership(true, Some(leader.node_id));
    }

    /// Handles a change of openraft's server state. This node's own leadership is announced later,
    /// by `apply`.
    pub(super) fn handle_metrics(&self, metrics: &ServerMetrics) {
        let leads_as = self.leads_as.get();
        // Metrics lag behind; ignore those that are not newer than this node's term.
        if leads_as.is_some_and(|own| metrics.vote.leader_id <= own) {
            return;
        }
        if metrics.state != ServerState::Leader {
            self.announce_leadership(false, metrics.current_leader);
        }
    }

    /// Announces that this node no longer leads and knows no leader.
    pub(super) fn resigned(&self) {
        self.announce_leadership(false, None);
    }

    fn announce_leadership(&self, leads: bool, leader: Option<u64>) {
        let leader = leader.map(broker_id);
        let change = LeadershipChanged { leads, leader };
        if !leads {
            self.leads_as.set(None);
        }
        if self.announced.replace(Some(change)) == Some(change) {
            return;
        }
        let subscribers = self.subscribers.borrow();
        for recipient in subscribers.iter().filter_map(|s| s.leadership.as_ref()) {
            recipient.do_send(change);
        }
    }

    /// Adds a subscriber and sends it the current image and leader.
    pub(super) fn subscribe(&self, subscriber: Subscriber) {
        self.send_image(&subscriber);
        if let (Some(recipient), Some(change)) = (&subscriber.leadership, self.announced.get()) {
            recipient.do_send(change);
        }
        let mut subscribers = self.subscribers.borrow_mut();
        subscribers.retain(|known| known.committed.connected());
        subscribers.push(subscriber);
    }

    fn send_image(&self, subscriber: &Subscriber) {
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

    /// Resets the counters when a snapshot is started or installed.
    pub(super) fn snapshot_taken(&self) {
        self.entries_since_snapshot.set(0);
        self.bytes_since_snapshot.set(0);
    }

    fn request_snapshot_if_due(&self) {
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
    fn leadership_is_announced_whether_the_vote_or_the_first_entry_comes_first() {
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
            let state = State::new(1, None, limits, Timeouts::default());
            if vote_first {
                state.set_vote(vote);
            }
            state.apply(entry());
            assert_eq!(state.announced.get().is_some(), vote_first);
            state.set_vote(vote);
            let leads = state.announced.get().map(|announced| announced.leads);
            assert_eq!(leads, Some(true));
        }
    }
}
