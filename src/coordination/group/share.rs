//! Share group membership (KIP-932): KIP-848 without revocation, because several members may read
//! one partition.
//!
//! [`super::Group`] owns a `ShareGroup`. The delivery state of each partition is stored by the
//! share coordinator; this machine only decides when it is created and deleted (`state_work`).
//!
//! Invariants: the hard state changes only in `ShareGroup::replay`, and a partition is assigned
//! only after its delivery state is initialized.

mod admin;
mod assignor;
mod describe;
mod dispatch;
mod heartbeat;
pub mod messages;
mod partitions;
mod plan;
mod state;
mod state_work;

use std::collections::VecDeque;
use std::sync::Arc;

use self::admin::AdminRequest;
use self::plan::Plan;
use self::state::State;
use self::state_work::StateWork;
use super::decisions::Decision;
use super::history::CurrentStatus;
use super::interface::Membership;
use super::sessions::{MemberDeadline, Sessions};
use crate::config::GroupConfig;
use crate::messages::{CommitOffsets, GroupError, Summary};
use crate::topic_watch::Interests;
use crate::topics::Topics;
use crate::work::Outcome;
use crate::{GroupStep, Now, Step, Ticket};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::GroupRecord;
use milena_wire::protocol::consumer_offsets::share::{ShareRecord, StateTopics};

type ShareStep = Step<ShareRecord>;

/// The timers of a share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Deadline {
    /// The member must send a heartbeat.
    Session(Arc<str>),
    /// The next queued admin request can start.
    Admin,
    /// Unfinished work must be requested again.
    Refresh,
}

impl MemberDeadline for Deadline {
    const OF_MEMBER: &[fn(Arc<str>) -> Deadline] = &[Deadline::Session];

    fn session(member: Arc<str>) -> Deadline {
        Deadline::Session(member)
    }

    fn as_session(&self) -> Option<&Arc<str>> {
        match self {
            Deadline::Session(member) => Some(member),
            Deadline::Admin | Deadline::Refresh => None,
        }
    }
}

/// The state machine of one share group.
#[derive(Debug)]
pub(super) struct ShareGroup {
    id: Arc<str>,
    /// Shared with the plan of a step until the plan changes it.
    state: Arc<State>,
    sessions: Sessions<Deadline>,
    work: StateWork,
    /// Whether the next heartbeat must compare the assignment with the topic metadata and the
    /// initialized partitions. As in Kafka, all changes between two heartbeats cost one group epoch.
    needs_comparison: bool,
    /// Admin requests that wait for the work in flight, oldest first.
    queue: VecDeque<(Ticket, AdminRequest)>,
    /// Decisions not yet moved into the group's history.
    decisions: Vec<Decision>,
}

impl ShareGroup {
    /// Creates a group without any state.
    pub(super) fn new(id: Arc<str>) -> ShareGroup {
        ShareGroup {
            id,
            state: Arc::default(),
            sessions: Sessions::default(),
            work: StateWork::default(),
            needs_comparison: true,
            queue: VecDeque::new(),
            decisions: Vec::new(),
        }
    }

    /// Applies a record. This is the only way the hard state changes.
    pub(super) fn replay(&mut self, record: &ShareRecord) {
        Arc::make_mut(&mut self.state).replay(record);
        self.work.confirm();
    }

    /// Returns a snapshot of the hard state for comparison.
    #[cfg(test)]
    pub(super) fn hard_state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        Arc::clone(&self.state)
    }

    /// Returns the partitions that have delivery state.
    pub(super) fn initialized(&self) -> StateTopics {
        partitions::live_topics(&self.state.partitions)
    }

    /// Returns the partitions that have delivery state, and those for which members wait.
    fn used_partitions(&self, topics: &dyn Topics) -> StateTopics {
        let state = &self.state;
        partitions::used_partitions(&state.partitions, &state.subscribed_topics(), topics)
    }

    fn plan(&self) -> Plan {
        Plan::new(Arc::clone(&self.id), Arc::clone(&self.state))
    }

    fn finish_plan(&mut self, plan: Plan) -> ShareStep {
        if !plan.has_records() {
            self.work.confirm();
        }
        plan.into_step()
    }

    fn start_sessions(&mut self, now: Now, config: &GroupConfig) {
        for member in self.state.members.keys() {
            self.sessions
                .extend(member, now.moment + config.share.session_timeout);
        }
    }

    fn refresh_step(&mut self, now: Now, topics: &dyn Topics) -> ShareStep {
        let mut plan = self.plan();
        self.refresh(now, &mut plan, topics);
        self.finish_plan(plan)
    }

    fn not_a_consumer_group(&self) -> GroupError {
        GroupError::GroupIdNotFound(format!("Group {} is not a consumer group.", self.id))
    }
}

impl Membership for ShareGroup {
    fn is_gone(&self) -> bool {
        self.state.is_gone() && self.work.is_idle() && self.queue.is_empty()
    }

    fn assert_invariants(&self) {
        self.state.assert_invariants();
    }

    fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    fn member_count(&self) -> usize {
        self.state.members.len()
    }

    /// A share group has no committed offsets to protect.
    fn is_subscribed_to(&self, _: &str) -> bool {
        false
    }

    fn summary(&self) -> Summary {
        Summary {
            group_id: Arc::clone(&self.id),
            protocol_type: Arc::from("share"),
            state: self.state_name(),
            group_type: "share",
        }
    }

    fn explain(&self, _: Now) -> CurrentStatus {
        self.status()
    }

    fn take_decisions(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.decisions)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        let mut plan = self.plan();
        plan.delete_group();
        plan.into_step().widen().records
    }

    fn check_commit(&mut self, _: Now, _: &CommitOffsets) -> Result<(), GroupError> {
        Err(self.not_a_consumer_group())
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        Err(self.not_a_consumer_group())
    }

    fn next_timeout(&self) -> Option<Moment> {
        self.sessions.next()
    }

    fn handle_timeout(&mut self, now: Now, config: &GroupConfig, topics: &dyn Topics) -> GroupStep {
        let step = match self.sessions.expire(now.moment) {
            Some(Deadline::Session(member)) => self.expire_member(now, config, &member, topics),
            Some(Deadline::Admin) => self.start_next_admin(now, topics),
            Some(Deadline::Refresh) => self.refresh_step(now, topics),
            None => Step::none(),
        };
        step.widen()
    }

    fn interests(&self) -> Interests {
        let partitions = &self.state.partitions;
        let with_state = partitions
            .initializing
            .values()
            .chain(partitions.initialized.values());
        let with_state = with_state
            .map(|topic| &topic.name)
            .chain(partitions.deleting.values());
        Interests {
            topics: with_state
                .cloned()
                .chain(self.state.subscribed_topics())
                .collect(),
            regexes: Vec::new(),
        }
    }

    fn handle_topics_changed(&mut self, _: Now, _: &GroupConfig, topics: &dyn Topics) -> GroupStep {
        self.needs_comparison = true;
        let mut plan = self.plan();
        plan.edit_partitions(|value| partitions::forget_deleted_topics(value, topics));
        self.finish_plan(plan).widen()
    }

    fn handle_outcome(
        &mut self,
        now: Now,
        _: &GroupConfig,
        outcome: Outcome,
        topics: &dyn Topics,
    ) -> GroupStep {
        match outcome {
            Outcome::ShareState(outcome) => self.finish_work(now, &outcome, topics).widen(),
        }
    }

    fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        self.start_sessions(now, config);
        self.sessions.set(Deadline::Refresh, now.moment);
        Step::none()
    }

    fn handle_append_failed(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        // The step may have been the removal of a member, which ended its session.
        self.start_sessions(now, config);
        self.needs_comparison = true;
        self.cancel_planned_work(now).widen()
    }
}
