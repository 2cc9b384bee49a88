//! Streams groups (KIP-1071), in which the coordinator assigns the tasks of a Kafka Streams
//! application.
//!
//! The first member sets the group's topology. Each heartbeat resolves it against the cluster's
//! topics, bumps the group epoch if anything changed, computes the target assignment if it is
//! outdated, and reconciles the member. Missing internal topics are returned to the handler, which
//! creates them with the member's permissions.
//!
//! Invariant: the hard state (`state`) changes only in `StreamsGroup::replay`.

mod assignor;
mod dispatch;
mod endpoints;
mod heartbeat;
mod membership;
pub mod messages;
mod plan;
mod reconcile;
mod state;
#[cfg(test)]
mod tests;
mod topology;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

pub use self::topology::{SUBTOPOLOGIES_MAX, TASKS_MAX, TOPIC_REFERENCES_MAX};
use crate::member::Client;

use self::messages::{Description, Heartbeat, MemberDescription, TaskOffsets};
use self::plan::{Plan, Resolution};
use self::state::State;
use super::decisions::{Decision, MemberLabel};
use super::epochs::JOINING;
use super::sessions::{MemberDeadline, Sessions};
use crate::config::StreamsConfig;
use crate::messages::Reply;
use crate::topics::Topics;
use crate::{GroupStep, Now, Step, Ticket};
use milena_wire::model::Moment;
use milena_wire::protocol::consumer_offsets::GroupRecord;
use milena_wire::protocol::consumer_offsets::streams::{
    Entry, MemberValue, StreamsRecord, Topology,
};

/// The state machine of one streams group.
#[derive(Debug)]
pub(super) struct StreamsGroup {
    id: Arc<str>,
    state: State,
    soft: SoftState,
}

/// The state that is lost when the coordinator moves.
#[derive(Debug, Default)]
struct SoftState {
    sessions: Sessions<Deadline>,
    /// The topology as the last heartbeat resolved it.
    resolution: Option<Resolution>,
    /// The end of the initial rebalance delay.
    delayed_until: Option<Moment>,
    /// The first member that asked the application to shut down.
    shutdown_requester: Option<Arc<str>>,
    /// Changes whenever the tasks at an endpoint change.
    endpoints_epoch: i32,
    /// The last report of each member.
    task_offsets: HashMap<Arc<str>, TaskOffsets>,
    task_end_offsets: HashMap<Arc<str>, TaskOffsets>,
    /// Decisions not yet moved into the group's history.
    decisions: Vec<Decision>,
}

impl SoftState {
    fn is_delayed(&self, now: Now) -> bool {
        self.delayed_until.is_some_and(|end| now.moment < end)
    }

    fn bump_endpoints_epoch(&mut self) {
        self.endpoints_epoch = self.endpoints_epoch.checked_add(1).unwrap_or(1);
    }
}

/// The timers of a streams group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Deadline {
    /// The member must send a heartbeat.
    Session(Arc<str>),
    /// The member must revoke its tasks.
    Revocation(Arc<str>),
}

impl MemberDeadline for Deadline {
    const OF_MEMBER: &[fn(Arc<str>) -> Self] = &[Deadline::Session, Deadline::Revocation];

    fn session(member: Arc<str>) -> Self {
        Deadline::Session(member)
    }

    fn as_session(&self) -> Option<&Arc<str>> {
        match self {
            Deadline::Session(member) => Some(member),
            Deadline::Revocation(_) => None,
        }
    }
}

impl StreamsGroup {
    /// Creates a group without any state.
    pub(super) fn new(id: Arc<str>) -> StreamsGroup {
        StreamsGroup {
            id,
            state: State::default(),
            soft: SoftState::default(),
        }
    }

    /// Applies a record. This is the only way the hard state changes.
    pub(super) fn replay(&mut self, record: &StreamsRecord) {
        self.state.replay(&record.entry);
    }

    /// Returns a snapshot of the hard state for comparison.
    #[cfg(test)]
    pub(super) fn hard_state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.state.clone()
    }

    fn plan<'a>(&'a mut self, now: Now, config: &'a StreamsConfig) -> Plan<'a> {
        Plan {
            now,
            config,
            state: Cow::Borrowed(&self.state),
            soft: &mut self.soft,
            entries: Vec::new(),
        }
    }

    fn records(&self, entries: Vec<Entry>) -> Vec<GroupRecord> {
        let record = |entry| StreamsRecord {
            group: Arc::clone(&self.id),
            entry,
        };
        entries.into_iter().map(record).map(Into::into).collect()
    }

    fn handle_heartbeat(
        &mut self,
        now: Now,
        config: &StreamsConfig,
        request: &Heartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> GroupStep {
        let mut plan = self.plan(now, config);
        let result = if request.member_epoch < JOINING {
            plan.leave(request)
        } else {
            plan.heartbeat(request, topics)
        };
        let mut entries = plan.entries;
        if result.is_err() {
            entries.clear();
        }
        let reply = Reply::StreamsHeartbeat(result.map(Box::new));
        Step::append(self.records(entries)).then(Step::reply(ticket, reply))
    }

    fn describe(&self, topics: &dyn Topics) -> Description {
        let state = &self.state;
        let reported = |reports: &HashMap<Arc<str>, TaskOffsets>, id: &str| {
            reports.get(id).cloned().unwrap_or_default()
        };
        let members = state.members.iter().map(|(id, value)| MemberDescription {
            member_id: Arc::clone(id),
            member_epoch: state.current(id).epoch,
            value: Arc::clone(value),
            task_offsets: reported(&self.soft.task_offsets, id),
            task_end_offsets: reported(&self.soft.task_end_offsets, id),
            assigned: state.current(id).assigned.keys().cloned().collect(),
            target: state.targets.get(id).cloned().unwrap_or_default(),
        });
        let topology = state.topology.as_ref().map(|topology| {
            if state.is_ready() {
                with_counts(topology, topics)
            } else {
                Topology::clone(topology)
            }
        });
        Description {
            state: state.name(),
            epoch: state.group().epoch,
            assignment_epoch: state.target_epoch().epoch,
            assignor: assignor::NAME,
            topology,
            members: members.collect(),
        }
    }
}

/// Returns the topology with the partition counts of its internal topics.
fn with_counts(topology: &Topology, topics: &dyn Topics) -> Topology {
    let mut topology = topology.clone();
    for subtopology in &mut topology.subtopologies {
        let changelogs = subtopology.changelogs.iter_mut();
        for topic in changelogs.chain(&mut subtopology.repartition_sources) {
            if let Some(existing) = topics.by_name(&topic.name) {
                topic.partitions = existing.partitions;
            }
        }
    }
    topology
}

/// Returns the label of a member for the history.
fn label(id: &Arc<str>, value: &MemberValue) -> MemberLabel {
    let client = Client {
        id: Arc::clone(&value.client_id),
        host: Arc::clone(&value.client_host),
    };
    MemberLabel::new(id, &client)
}
