//! ShareGroupHeartbeat: joins, regular heartbeats and leaves (`shareGroupHeartbeat` in Kafka's
//! `GroupMetadataManager`), and session timeouts.

use std::sync::Arc;
use std::time::Duration;

use super::describe::label;
use super::messages::{ShareHeartbeat, ShareReply};
use super::plan::Plan;
use super::state::State;
use super::{ShareGroup, ShareStep, assignor};
use crate::config::{GroupConfig, ShareConfig};
use crate::group::decisions::{Decision, MemberList, TimeoutKind};
use crate::group::epochs::{JOINING, LEAVING, check_member_epoch, may_compute_assignment};
use crate::group::sessions::as_milliseconds;
use crate::group::topic_cache::TopicCache;
use crate::member::ConsumerHeartbeatReply;
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::TargetEpochValue;
use milena_wire::protocol::consumer_offsets::share::{
    ShareCurrentValue, ShareMemberValue, ShareRecord,
};

/// The shortest heartbeat interval for a member that is about to get new partitions.
const EAGER_INTERVAL: Duration = Duration::from_millis(250);

impl ShareGroup {
    pub(super) fn handle_heartbeat(
        &mut self,
        now: Now,
        config: &ShareConfig,
        request: &ShareHeartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> ShareStep {
        if let Err(error) = self.check_member(config, request) {
            return Step::reply(ticket, Reply::Failed(error));
        }
        let mut plan = self.plan();
        let reply = if request.member_epoch == LEAVING {
            self.leave(now, &mut plan, &request.member_id, topics)
        } else {
            self.heartbeat(now, config, &mut plan, request, topics)
        };
        plan.reply(ticket, Reply::Share(ShareReply::Heartbeat(reply)));
        self.finish_plan(plan)
    }

    fn check_member(
        &self,
        config: &ShareConfig,
        request: &ShareHeartbeat,
    ) -> Result<(), GroupError> {
        let received = request.member_epoch;
        if !self.state.members.contains_key(&request.member_id) {
            if received != JOINING {
                return Err(GroupError::UnknownMemberId);
            }
            if self.state.members.len() >= config.members_max {
                return Err(GroupError::GroupMaxSizeReached);
            }
        }
        if received == LEAVING {
            return Ok(());
        }
        let current = self.state.current(&request.member_id);
        let missed_a_response = || received == current.previous_member_epoch;
        check_member_epoch("share", received, current.member_epoch, missed_a_response)
    }

    fn heartbeat(
        &mut self,
        now: Now,
        config: &ShareConfig,
        plan: &mut Plan,
        request: &ShareHeartbeat,
        topics: &dyn Topics,
    ) -> ConsumerHeartbeatReply {
        let id = &request.member_id;
        let before = plan.state.current(id);
        let subscription_changed = self.update_member(plan, request);
        if subscription_changed || self.needs_comparison {
            self.update_epoch(plan, subscription_changed, topics);
            self.refresh(now, plan, topics);
        }
        self.verify_state_if_due(now, plan);
        let state = &plan.state;
        if state.epoch() > state.target_epoch()
            && may_compute_assignment(
                state.target_computed(),
                config.assignment_interval,
                now.wall,
            )
        {
            self.compute_target(now, plan);
        }
        if subscription_changed || before.member_epoch != plan.state.target_epoch() {
            reconcile(plan, id);
        }
        self.sessions
            .extend(id, now.moment + config.session_timeout);
        let after = plan.state.current(id);
        // A member with the previous epoch has missed the response with its current assignment.
        let include_assignment = request.member_epoch != before.member_epoch
            || request.subscribed_topics.is_some()
            || after.assigned != before.assigned;
        ConsumerHeartbeatReply {
            member_id: Arc::clone(id),
            member_epoch: after.member_epoch,
            heartbeat_interval_ms: as_milliseconds(self.interval(config, &plan.state)),
            assignment: include_assignment.then(|| after.assigned.clone()),
        }
    }

    /// Bumps the group epoch if an input of the assignment has changed.
    fn update_epoch(&mut self, plan: &mut Plan, members_changed: bool, topics: &dyn Topics) {
        self.needs_comparison = false;
        let state = &plan.state;
        let subscribed = state.subscribed_topics();
        let hash = TopicCache::default().hash(topics, subscribed.iter());
        let topics_changed = hash != state.metadata_hash();
        if topics_changed && !members_changed {
            self.decisions.push(Decision::TopicsChanged);
        }
        // An assignment that is still to be computed will include the new partitions.
        let is_assigned = state.target_epoch() >= state.epoch();
        if members_changed || topics_changed || is_assigned && state.has_unassigned(&subscribed) {
            plan.write_epoch(state.epoch().saturating_add(1), hash);
        }
    }

    /// Returns the time until a member's next heartbeat. It is shortened while a new assignment is
    /// imminent, because a new consumer would otherwise be idle for a whole interval.
    fn interval(&self, config: &ShareConfig, state: &State) -> Duration {
        let until_assignment = if self.work.is_initializing() {
            EAGER_INTERVAL
        } else if state.epoch() > state.target_epoch() {
            config.assignment_interval.max(EAGER_INTERVAL)
        } else {
            Duration::MAX
        };
        config.heartbeat_interval.min(until_assignment)
    }

    /// Writes the member's metadata if it changed. Returns whether the member is new or changed its
    /// subscription.
    fn update_member(&mut self, plan: &mut Plan, request: &ShareHeartbeat) -> bool {
        let id = &request.member_id;
        let known = plan.state.members.get(id).cloned();
        let known = known.as_deref();
        let value = updated(known, request);
        if known == Some(&value) {
            return false;
        }
        let decision = match known {
            None => Some(Decision::Joined(label(id, &value))),
            Some(known) if known.subscribed_topics != value.subscribed_topics => {
                Some(Decision::Subscribed(label(id, &value)))
            }
            Some(_) => None,
        };
        plan.write(ShareRecord::Member {
            group: plan.group(),
            member: Arc::clone(id),
            value: Some(value),
        });
        let subscription_changed = decision.is_some();
        self.decisions.extend(decision);
        subscription_changed
    }

    /// Writes the target assignment for the group epoch.
    fn compute_target(&mut self, now: Now, plan: &mut Plan) {
        let state = Arc::clone(&plan.state);
        let targets = assignor::assign(&state);
        // An empty assignment was free to compute, so it does not delay the next one.
        let is_empty = targets.iter().all(|target| target.is_empty());
        for (id, target) in state.members.keys().zip(targets) {
            if state.targets.get(id).is_none_or(|old| **old != target) {
                plan.write(ShareRecord::TargetMember {
                    group: plan.group(),
                    member: Arc::clone(id),
                    value: Some(target),
                });
            }
        }
        plan.write(ShareRecord::TargetEpoch {
            group: plan.group(),
            value: Some(TargetEpochValue {
                epoch: state.epoch(),
                computed: if is_empty { Timestamp(0) } else { now.wall },
            }),
        });
        if !is_empty {
            let members = state.members.iter().map(|(id, value)| label(id, value));
            self.decisions
                .push(Decision::Epoch(state.epoch(), MemberList::of(members)));
        }
    }

    fn leave(
        &mut self,
        now: Now,
        plan: &mut Plan,
        id: &Arc<str>,
        topics: &dyn Topics,
    ) -> ConsumerHeartbeatReply {
        if let Some(value) = self.state.members.get(id) {
            self.decisions.push(Decision::left(label(id, value), None));
        }
        self.remove_member(now, plan, id, topics);
        ConsumerHeartbeatReply {
            member_id: Arc::clone(id),
            member_epoch: LEAVING,
            heartbeat_interval_ms: 0,
            assignment: None,
        }
    }

    /// Removes a member whose session has expired.
    pub(super) fn expire_member(
        &mut self,
        now: Now,
        config: &GroupConfig,
        id: &Arc<str>,
        topics: &dyn Topics,
    ) -> ShareStep {
        let Some(value) = self.state.members.get(id) else {
            // The append of the member's join failed.
            self.sessions.forget(id);
            return Step::none();
        };
        let timeout = config.share.session_timeout;
        self.decisions.push(Decision::TimedOut(
            label(id, value),
            TimeoutKind::Heartbeat,
            timeout,
        ));
        let mut plan = self.plan();
        self.remove_member(now, &mut plan, id, topics);
        self.finish_plan(plan)
    }

    fn remove_member(&mut self, now: Now, plan: &mut Plan, id: &Arc<str>, topics: &dyn Topics) {
        self.sessions.forget(id);
        plan.remove_member(id);
        self.update_epoch(plan, true, topics);
        self.refresh(now, plan, topics);
        if plan.state.members.is_empty() {
            // No heartbeat will follow that could bring the target epoch up to date.
            self.compute_target(now, plan);
        }
    }
}

/// Applies the fields of a heartbeat to a member's metadata.
fn updated(known: Option<&ShareMemberValue>, request: &ShareHeartbeat) -> ShareMemberValue {
    let mut value = known.cloned().unwrap_or_default();
    value.client_id = Arc::clone(&request.client.id);
    value.client_host = Arc::clone(&request.client.host);
    if request.rack_id.is_some() {
        value.rack_id.clone_from(&request.rack_id);
    }
    if let Some(topics) = &request.subscribed_topics {
        value.subscribed_topics.clone_from(topics);
        value.subscribed_topics.sort_unstable();
        value.subscribed_topics.dedup();
    }
    value
}

/// Moves a member to its target assignment. The target may be older than the member's
/// subscription, so topics that the member has dropped are left out.
fn reconcile(plan: &mut Plan, id: &Arc<str>) {
    let state = &plan.state;
    let Some(member) = state.members.get(id) else {
        return;
    };
    let mut assigned = state
        .targets
        .get(id)
        .map(|target| (**target).clone())
        .unwrap_or_default();
    assigned.retain(|topic, _| {
        let topic = state.partitions.initialized.get(topic);
        topic.is_some_and(|topic| member.subscribed_topics.contains(&topic.name))
    });
    let before = state.current(id);
    let next = ShareCurrentValue {
        member_epoch: state.target_epoch(),
        previous_member_epoch: if before.member_epoch == state.target_epoch() {
            before.previous_member_epoch
        } else {
            before.member_epoch
        },
        assigned,
    };
    if next != *before {
        plan.write(ShareRecord::CurrentMember {
            group: plan.group(),
            member: Arc::clone(id),
            value: Some(next),
        });
    }
}
