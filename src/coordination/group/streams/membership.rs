//! Implements [`Membership`] for streams groups: timeouts, loading, the validation of offset
//! requests, and the status for `milena why group`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::messages::StatusCode;
use super::{Deadline, StreamsGroup, label};
use crate::config::GroupConfig;
use crate::group::decisions::{Decision, MemberList, TimeoutKind};
use crate::group::epochs::{Committer, LEAVING_STATIC, check_commit_epoch};
use crate::group::history::CurrentStatus;
use crate::group::interface::Membership;
use crate::group::sizes::ENTRY_BYTES;
use crate::messages::{CommitOffsets, GroupError, Summary};
use crate::topics::Topics;
use crate::{GroupStep, Now, Step};
use milena_wire::model::{Moment, shown};
use milena_wire::protocol::consumer_offsets::GroupRecord;
use milena_wire::protocol::consumer_offsets::streams::{CurrentValue, Role, Task};

/// An upper bound on the size of a member tombstone, excluding the group and member ids.
const TOMBSTONE_BYTES: usize = 48;
/// The endpoints epoch after a load is the wall-clock time modulo this number, in milliseconds.
const ENDPOINTS_EPOCHS: i64 = 1 << 30;

impl Membership for StreamsGroup {
    fn is_gone(&self) -> bool {
        self.state.is_gone()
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

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.is_empty() && self.inputs().any(|(input, _)| input == topic)
    }

    fn consumed_topics(&self) -> BTreeSet<Arc<str>> {
        self.inputs().map(|(topic, _)| Arc::from(topic)).collect()
    }

    fn unstored_bytes(&self) -> usize {
        let members = self.soft.task_offsets.values();
        let members = members.chain(self.soft.task_end_offsets.values());
        members.map(|offsets| offsets.len() * 2 * ENTRY_BYTES).sum()
    }

    fn unstored_bytes_of(&self, member: &str) -> usize {
        let reports = [&self.soft.task_offsets, &self.soft.task_end_offsets];
        let reports = reports.into_iter().filter_map(|it| it.get(member));
        reports.map(|offsets| offsets.len() * 2 * ENTRY_BYTES).sum()
    }

    fn summary(&self) -> Summary {
        Summary {
            group_id: Arc::clone(&self.id),
            protocol_type: Arc::from("streams"),
            state: self.state.name(),
            group_type: "streams",
        }
    }

    fn explain(&self, now: Now) -> CurrentStatus {
        if self.is_empty() {
            return ("no members".to_owned(), None);
        }
        if let Some(id) = &self.soft.shutdown_requester {
            let sentence = format!("shutting down at the request of member {}", shown(id));
            let advice =
                "that member's log has the error; stop all instances before restarting any";
            return (sentence, Some(advice));
        }
        if !self.state.is_ready() {
            return self.explain_topology();
        }
        if self.soft.is_delayed(now) {
            let sentence = "waiting for more members (streams.initial.rebalance.delay.ms)";
            return (sentence.to_owned(), None);
        }
        self.explain_assignment()
    }

    fn take_decisions(&mut self) -> Vec<Decision> {
        std::mem::take(&mut self.soft.decisions)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        self.records(self.state.tombstones())
    }

    /// An older member epoch is accepted for the inputs of tasks that have been active on the
    /// member since that epoch (KIP-1251).
    fn check_commit(&mut self, _: Now, request: &CommitOffsets) -> Result<(), GroupError> {
        let id = &request.identity.member_id;
        let current = self.state.current(id);
        let committer = self.state.members.contains_key(id).then_some(Committer {
            epoch: current.epoch,
            is_classic: false,
        });
        check_commit_epoch("streams", request, self.is_empty(), committer, || {
            self.is_active_since_epoch(current, request)
        })
    }

    fn check_fetch(&self, member: Option<(&str, i32)>) -> Result<(), GroupError> {
        match member {
            Some((id, _)) if !self.state.members.contains_key(id) => {
                Err(GroupError::UnknownMemberId)
            }
            Some((id, epoch)) if epoch != self.state.current(id).epoch => {
                Err(GroupError::StaleMemberEpoch)
            }
            _ => Ok(()),
        }
    }

    fn next_timeout(&self) -> Option<Moment> {
        self.soft.sessions.next()
    }

    /// Fences the members that timed out, as many as fit in half a batch.
    fn handle_timeout(&mut self, now: Now, config: &GroupConfig, _: &dyn Topics) -> GroupStep {
        let tombstone_bytes = self.id.len() + TOMBSTONE_BYTES;
        let mut bytes_left = config.batch_bytes_max / 2;
        let mut plan = self.plan(now, &config.streams);
        let mut fenced = BTreeSet::new();
        while bytes_left > 0
            && let Some(deadline) = plan.soft.sessions.expire(now.moment)
        {
            let (kind, time, id) = match deadline {
                Deadline::Session(id) => (TimeoutKind::Heartbeat, plan.config.session_timeout, id),
                Deadline::Revocation(id) => (TimeoutKind::Revoke, plan.rebalance_timeout(&id), id),
            };
            plan.record(&id, |label| Decision::TimedOut(label, kind, time));
            bytes_left = bytes_left.saturating_sub(3 * (tombstone_bytes + id.len()));
            fenced.insert(id);
        }
        if !fenced.is_empty() {
            plan.fence(&fenced);
        }
        let entries = plan.entries;
        Step::append(self.records(entries))
    }

    /// Restarts all sessions, so that the time without a coordinator does not count against the
    /// members.
    fn handle_loaded(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        // The endpoints epoch is not stored. It must not repeat one that a member received from the
        // previous coordinator, or that member would keep outdated endpoints.
        let epoch = now.wall.0.rem_euclid(ENDPOINTS_EPOCHS) + 1;
        self.soft.endpoints_epoch = i32::try_from(epoch).unwrap_or(1);
        self.handle_append_failed(now, config)
    }

    fn handle_append_failed(&mut self, now: Now, config: &GroupConfig) -> GroupStep {
        let members = &self.state.members;
        let soft = &mut self.soft;
        soft.sessions.clear();
        soft.task_offsets.retain(|id, _| members.contains_key(id));
        soft.task_end_offsets
            .retain(|id, _| members.contains_key(id));
        let ids: Vec<Arc<str>> = members.keys().cloned().collect();
        let end = now.moment + config.streams.session_timeout;
        let mut plan = self.plan(now, &config.streams);
        for id in ids {
            plan.soft.sessions.extend(&id, end);
            plan.update_revocation_timer(&id);
        }
        Step::none()
    }
}

impl StreamsGroup {
    /// Returns each input topic of the topology with the id of its subtopology.
    fn inputs(&self) -> impl Iterator<Item = (&str, &Arc<str>)> {
        self.state
            .topology
            .iter()
            .flat_map(|topology| &topology.subtopologies)
            .flat_map(|it| it.inputs().map(move |topic| (&**topic, &it.id)))
    }

    /// Whether the task of each committed partition has been active on the member since the epoch
    /// in the request.
    fn is_active_since_epoch(&self, member: &CurrentValue, request: &CommitOffsets) -> bool {
        let subtopologies: HashMap<&str, &Arc<str>> = self.inputs().collect();
        request.offsets.iter().all(|offset| {
            let Some(subtopology) = subtopologies.get(&*offset.topic) else {
                return false;
            };
            let task = Task {
                role: Role::Active,
                subtopology: Arc::clone(subtopology),
                partition: offset.partition,
            };
            let assigned = member.assigned.get(&task);
            assigned
                .or_else(|| member.pending_revocation.get(&task))
                .is_some_and(|epoch| request.identity.generation >= *epoch)
        })
    }

    fn explain_topology(&self) -> CurrentStatus {
        let resolution = self.soft.resolution.as_ref();
        let Some(status) = resolution.and_then(|it| it.resolved.status.as_ref()) else {
            let sentence = "not ready: the topology's topics are checked at the next heartbeat";
            return (sentence.to_owned(), None);
        };
        let advice = match status.code {
            StatusCode::MissingSourceTopics => "create the source topics",
            StatusCode::MissingInternalTopics => {
                "the broker creates them at each heartbeat, with the member's permissions; the application's log has the error if that fails"
            }
            _ => {
                "joined topics need the same number of partitions; if a source topic was expanded, stop the application and delete its internal topics with milena streams-groups"
            }
        };
        (
            format!("not ready: {}", shown(&status.detail)),
            Some(advice),
        )
    }

    fn explain_assignment(&self) -> CurrentStatus {
        let state = &self.state;
        if state.is_assigning() {
            let sentence = "rebalancing: a new assignment is computed at the next heartbeat";
            return (sentence.to_owned(), None);
        }
        if let Some(members) = self.members(|id| !state.current(id).pending_revocation.is_empty()) {
            let names = members.names();
            let advice = "a stream thread revokes tasks on its next poll(); lower max.poll.records if polls are far apart";
            let sentence = format!("rebalancing: waiting for {names:#} to revoke tasks");
            return (sentence, Some(advice));
        }
        if let Some(members) = self.members(|id| state.current(id).epoch == LEAVING_STATIC) {
            let names = members.names();
            let sentence = format!("waiting for {names:#} to rejoin (static membership)");
            return (sentence, None);
        }
        if let Some(members) = self.members(|id| !state.is_reconciled(id)) {
            let names = members.names();
            let sentence = format!("rebalancing: waiting for the next heartbeat from {names:#}");
            return (sentence, None);
        }
        let labels = state.members.iter().map(|(id, value)| label(id, value));
        (format!("stable with {:#}", MemberList::of(labels)), None)
    }

    /// Lists the members that `include` selects, if there are any.
    fn members(&self, include: impl Fn(&str) -> bool) -> Option<MemberList> {
        let members = self.state.members.iter().filter(|(id, _)| include(id));
        let labels: Vec<_> = members.map(|(id, value)| label(id, value)).collect();
        (!labels.is_empty()).then(|| MemberList::of(labels.into_iter()))
    }
}
