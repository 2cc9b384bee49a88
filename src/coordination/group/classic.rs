//! The classic rebalance protocol (Kafka's `ClassicGroup`; KIP-62, KIP-345, KIP-394, KIP-814).
//! Members form a generation with JoinGroup, and the leader distributes the assignment with
//! SyncGroup.
//!
//! [`crate::group::Group`] owns a [`ClassicGroup`] and dispatches classic requests to it. The hard
//! state is the last `ClassicGroup` record: the last completed generation, or an empty group. The
//! live state is soft. It runs ahead of the record during a rebalance, and a new coordinator
//! rebuilds it from the record. A request is *parked* while its reply waits for other members.
//!
//! Invariants:
//! - In `Stable` and `Empty`, the live state equals a replay of the last record.
//! - Every member has a session deadline, a parked join or a parked sync.
//! - Every ticket gets exactly one reply.

mod commit;
mod describe;
mod explain;
mod heartbeat;
mod join;
mod leave;
mod member;
mod members;
mod membership;
mod new_member;
mod rebalance;
mod replay;
mod static_member;
mod subscription;
mod sync;
#[cfg(test)]
mod tests;
mod timeouts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::messages::{GroupError, JoinError, Reply};
use crate::timers::Timers;
use crate::{Now, Step, Ticket};
use milena_wire::model::{Moment, Timestamp};
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, Record};

pub(super) use join::own_protocols;
pub use member::Member;
use members::Members;

use super::decisions::{Decision, MemberLabel};

/// The state machine of one classic group.
#[derive(Debug)]
pub struct ClassicGroup {
    id: Arc<str>,
    /// Hard state: the value of the group's last record.
    stored: Option<Box<ClassicGroupValue>>,
    /// The change that the record in flight makes once it is replayed.
    plan: Option<Plan>,
    state: State,
    /// The previous state. A rebalance that starts from `Empty` waits for more members.
    previous: State,
    state_since: Timestamp,
    generation: i32,
    protocol_type: Option<Arc<str>>,
    /// The protocol selected for this generation.
    protocol: Option<Arc<str>>,
    /// As of the last completed join phase.
    subscribed_topics: Option<BTreeSet<Arc<str>>>,
    members: Members,
    /// Member ids returned with MEMBER_ID_REQUIRED that have not joined yet (KIP-394).
    pending: BTreeSet<Arc<str>>,
    /// The memory of the largest of them so far.
    pending_id_bytes_max: usize,
    /// Members of this generation that have not sent SyncGroup yet.
    pending_sync: BTreeSet<Arc<str>>,
    initial: Option<InitialRebalance>,
    deadlines: Timers<Deadline>,
    /// Decisions not yet moved into the group's history.
    decisions: Vec<Decision>,
}

/// Kafka's `ClassicGroupState` without `Dead`, because a dead group is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

/// The timers of a classic group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Deadline {
    /// Ends the join phase even if members are missing.
    Join,
    /// Members that have not synced are removed.
    Sync,
    /// The session of a member or of a pending member id.
    Session(Arc<str>),
}

/// A record that was planned and not yet replayed.
#[derive(Debug)]
enum Plan {
    /// The first record of a new group. Does not change the live state.
    Creation,
    /// The leader's assignment.
    Assignment,
    /// The group became empty.
    EmptyGeneration,
    /// A static member of the stored generation got a new id during a rebalance. Does not change
    /// the live state.
    MemberIdChange,
    /// A static member of a stable group rejoined under a new id.
    Replacement {
        old: Box<Member>,
        new: Arc<str>,
        was_leader: bool,
    },
}

/// The delay of an empty group's first rebalance. It is extended while new members keep joining, up
/// to the rebalance timeout in total (KIP-134).
#[derive(Debug, Clone, Copy)]
struct InitialRebalance {
    /// `group.initial.rebalance.delay.ms` as it was when the rebalance began.
    delay: Duration,
    /// The length of the current delay period.
    period: Duration,
    /// The time available for further periods.
    remaining: Duration,
    has_new_member: bool,
}

impl ClassicGroup {
    /// Creates an empty group that is not stored yet.
    pub fn new(id: Arc<str>) -> ClassicGroup {
        ClassicGroup {
            id,
            stored: None,
            plan: None,
            state: State::Empty,
            previous: State::Empty,
            state_since: Timestamp::NONE,
            generation: 0,
            protocol_type: None,
            protocol: None,
            subscribed_topics: None,
            members: Members::default(),
            pending: BTreeSet::new(),
            pending_id_bytes_max: 0,
            pending_sync: BTreeSet::new(),
            initial: None,
            deadlines: Timers::default(),
            decisions: Vec::new(),
        }
    }

    /// Returns the earliest deadline.
    pub fn next_timeout(&self) -> Option<Moment> {
        self.deadlines.next()
    }

    /// Returns the record that would rebuild the hard state, or `None` if the group is not stored.
    pub fn to_record(&self) -> Option<Record> {
        let value = self.stored.as_deref().cloned()?;
        Some(Record::ClassicGroup {
            group: self.id.clone(),
            value: Some(value),
        })
    }

    /// Whether the log has a record of this group, so that deleting it requires a tombstone.
    pub fn is_stored(&self) -> bool {
        self.stored.is_some()
    }

    /// Whether the group has any stored or live state, apart from committed offsets.
    pub fn is_known(&self) -> bool {
        self.is_stored() || !self.is_idle()
    }

    /// Whether the group is in state `Empty`, with no members and no rebalance.
    pub fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    /// Whether the group is empty and has no pending member ids.
    pub fn is_idle(&self) -> bool {
        self.is_empty() && self.pending.is_empty()
    }

    /// Whether all members joined and the leader's assignment is stored.
    pub fn is_stable(&self) -> bool {
        self.state == State::Stable
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// `consumer`, `connect`, …; `None` for a group that never had members.
    pub fn protocol_type(&self) -> Option<&Arc<str>> {
        self.protocol_type.as_ref()
    }

    /// Whether the members are consumers of topics (Kafka's `usesConsumerGroupProtocol`).
    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(subscription::CONSUMER)
    }

    /// Returns the protocol selected for this generation.
    pub fn protocol(&self) -> Option<&Arc<str>> {
        self.protocol.as_ref()
    }

    /// Returns the time of the last state transition, or [`Timestamp::NONE`] if unknown.
    pub fn state_since(&self) -> Timestamp {
        self.state_since
    }

    /// Iterates over the members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.iter()
    }

    /// Fails all parked joins and syncs with `error`, before the group is upgraded or dropped.
    pub fn release_parked(&mut self, error: &GroupError) -> Step {
        let mut step = Step::none();
        for member_id in self.members.ids() {
            self.reject_parked_join(&member_id, error.clone(), member_id.clone(), &mut step);
            self.reject_parked_sync(&member_id, error.clone(), &mut step);
        }
        step
    }

    fn transition(&mut self, state: State, now: Now) {
        self.previous = self.state;
        self.state = state;
        self.state_since = now.wall;
    }

    fn restart_session(&mut self, member_id: &Arc<str>, now: Now) {
        if let Some(member) = self.members.get(member_id) {
            let deadline = now.moment + member.session_timeout();
            self.deadlines
                .set(Deadline::Session(member_id.clone()), deadline);
        }
    }

    fn stop_session(&mut self, member_id: &Arc<str>) {
        self.deadlines.stop(&Deadline::Session(member_id.clone()));
    }

    /// Records a decision about a member, if the member exists.
    fn record_decision(
        &mut self,
        member_id: &str,
        decision: impl FnOnce(MemberLabel, &Member) -> Decision,
    ) {
        if let Some(member) = self.members.get(member_id) {
            let decision = decision(explain::label(member), member);
            self.decisions.push(decision);
        }
    }

    /// Removes a member or a pending id, and its session. Its parked requests fail with
    /// UNKNOWN_MEMBER_ID, so that the client rejoins without an id.
    fn remove_member(&mut self, member_id: &Arc<str>, step: &mut Step) {
        let unknown = GroupError::UnknownMemberId;
        self.reject_parked_join(member_id, unknown.clone(), Arc::from(""), step);
        self.reject_parked_sync(member_id, unknown, step);
        self.members.remove(member_id);
        self.pending.remove(member_id);
        self.pending_sync.remove(member_id);
        self.stop_session(member_id);
    }

    fn reject_parked_join(
        &mut self,
        waiting: &str,
        error: GroupError,
        member_id: Arc<str>,
        step: &mut Step,
    ) {
        if let Some(ticket) = self.members.take_join(waiting) {
            reject_join(ticket, error, member_id, step);
        }
    }

    fn reject_parked_sync(&mut self, waiting: &str, error: GroupError, step: &mut Step) {
        if let Some(ticket) = self.members.take_sync(waiting) {
            step.replies.push((ticket, Reply::Sync(Err(error))));
        }
    }
}

fn reject_join(ticket: Ticket, error: GroupError, member_id: Arc<str>, step: &mut Step) {
    let refused = JoinError { error, member_id };
    step.replies.push((ticket, Reply::Join(Err(refused))));
}
