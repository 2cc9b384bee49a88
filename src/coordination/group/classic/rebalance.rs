//! The join phase of a rebalance, from its trigger to the JoinGroup responses.
//!
//! Called by the requests and timeouts that change the membership. Invariant: every completed join
//! phase increments the generation and replies to all parked joins.

use std::time::Duration;

use super::{ClassicGroup, Deadline, InitialRebalance, Plan, State, explain, subscription};
use crate::group::decisions::{Decision, TimeoutKind};
use crate::messages::{GroupError, Reply};
use crate::{Now, Step};

/// The minimum time between attempts to complete a join phase that no member has joined. Prevents a
/// busy loop when the rebalance timeout is zero.
const JOIN_RETRY_BACKOFF_MIN: Duration = Duration::from_secs(1);

impl ClassicGroup {
    /// Starts the first rebalance of an empty group, which waits `delay` for more members.
    pub(super) fn begin_initial_rebalance(&mut self, now: Now, delay: Duration) {
        let remaining = self.members.rebalance_timeout().saturating_sub(delay);
        self.initial = Some(InitialRebalance {
            delay,
            period: delay,
            remaining,
            has_new_member: false,
        });
        self.pending_sync.clear();
        self.deadlines.stop(&Deadline::Sync);
        self.deadlines.set(Deadline::Join, now.moment + delay);
        self.transition(State::PreparingRebalance, now);
    }

    /// Starts a rebalance, or completes the current join phase if all members have joined.
    pub(super) fn rebalance_or_complete(&mut self, now: Now, step: &mut Step) {
        match self.state {
            State::CompletingRebalance | State::Stable => self.prepare_rebalance(now, step),
            State::PreparingRebalance => self.complete_join_if_all_joined(now, step),
            State::Empty => {}
        }
    }

    /// Starts a rebalance of a non-empty group. All members must rejoin.
    pub(super) fn prepare_rebalance(&mut self, now: Now, step: &mut Step) {
        if self.state == State::CompletingRebalance {
            self.members.clear_assignments();
            self.interrupt_syncs(now, step);
        }
        self.pending_sync.clear();
        self.deadlines.stop(&Deadline::Sync);
        self.transition(State::PreparingRebalance, now);
        if self.all_joined() {
            self.complete_join(now, step);
        } else {
            let deadline = now.moment + self.members.rebalance_timeout();
            self.deadlines.set(Deadline::Join, deadline);
        }
    }

    fn interrupt_syncs(&mut self, now: Now, step: &mut Step) {
        for member_id in self.members.ids() {
            if let Some(ticket) = self.members.take_sync(&member_id) {
                let reply = Reply::Sync(Err(GroupError::RebalanceInProgress));
                step.replies.push((ticket, reply));
                self.restart_session(&member_id, now);
            }
        }
    }

    /// Whether every member has joined and no member id is pending.
    pub(super) fn all_joined(&self) -> bool {
        self.members.joining() == self.members.len() && self.pending.is_empty()
    }

    /// Completes the join phase if all members have joined. An initial rebalance waits out its
    /// delay instead.
    pub(super) fn complete_join_if_all_joined(&mut self, now: Now, step: &mut Step) {
        let is_initial = self.previous == State::Empty;
        if self.state == State::PreparingRebalance && !is_initial && self.all_joined() {
            self.complete_join(now, step);
        }
    }

    /// Ends one period of the initial delay, and starts another if new members joined during it.
    pub(super) fn end_initial_delay(
        &mut self,
        now: Now,
        initial: InitialRebalance,
        step: &mut Step,
    ) {
        if !initial.has_new_member || initial.remaining.is_zero() {
            self.complete_join(now, step);
            return;
        }
        let period = initial.delay.min(initial.remaining);
        self.initial = Some(InitialRebalance {
            period,
            remaining: initial.remaining.saturating_sub(initial.period),
            has_new_member: false,
            ..initial
        });
        self.deadlines.set(Deadline::Join, now.moment + period);
    }

    /// Ends the join phase. Dynamic members that have not rejoined are removed; static members
    /// stay.
    pub(super) fn complete_join(&mut self, now: Now, step: &mut Step) {
        self.initial = None;
        self.deadlines.stop(&Deadline::Join);
        let time = self.members.rebalance_timeout();
        for member_id in self.missing_dynamic_members() {
            self.record_decision(&member_id, |label, _| {
                Decision::TimedOut(label, TimeoutKind::Join, time)
            });
            self.remove_member(&member_id, step);
        }
        if !self.members.elect_joined_leader() && !self.members.is_empty() {
            // Only static members remain and none has rejoined. Wait until they rejoin or expire.
            let period = self.members.rebalance_timeout().max(JOIN_RETRY_BACKOFF_MIN);
            self.deadlines.set(Deadline::Join, now.moment + period);
            return;
        }
        self.begin_generation(now);
        if self.state == State::Empty {
            self.plan = Some(Plan::EmptyGeneration);
            step.records.push(self.record());
        } else {
            self.reply_to_joins(now, step);
        }
    }

    fn missing_dynamic_members(&self) -> Vec<std::sync::Arc<str>> {
        self.members
            .iter()
            .filter(|member| member.join.is_none() && member.instance_id.is_none())
            .map(|member| member.id.clone())
            .collect()
    }

    fn begin_generation(&mut self, now: Now) {
        // At one rebalance per second, the generation overflows after 68 years.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_sync.clear();
        self.protocol = self.members.select_protocol();
        self.subscribed_topics = subscription::topics(self);
        let state = if self.members.is_empty() {
            State::Empty
        } else {
            State::CompletingRebalance
        };
        self.transition(state, now);
        let members = explain::member_list(self.members.iter());
        self.decisions
            .push(Decision::Generation(self.generation, members));
    }

    /// Replies to all parked joins. Members then have the rebalance timeout to send SyncGroup.
    fn reply_to_joins(&mut self, now: Now, step: &mut Step) {
        for member_id in self.members.ids() {
            let is_leader = self.members.is_leader(&member_id);
            if let Some(ticket) = self.members.take_join(&member_id) {
                let joined = self.joined(&member_id, is_leader);
                step.replies.push((ticket, Reply::Join(Ok(joined))));
            }
            self.restart_session(&member_id, now);
            self.members.mark_established(&member_id);
            self.pending_sync.insert(member_id);
        }
        let deadline = now.moment + self.members.rebalance_timeout();
        self.deadlines.set(Deadline::Sync, deadline);
    }
}
