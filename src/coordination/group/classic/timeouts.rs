//! Timeouts of a classic group: member sessions, the join phase and the sync phase.
//!
//! Invariant: a step plans at most one record. Deadlines that are due after it are left for the
//! next step.

use std::sync::Arc;

use super::new_member::NEW_MEMBER_JOIN_TIMEOUT;
use super::{ClassicGroup, Deadline, State};
use crate::group::decisions::{Decision, TimeoutKind};
use crate::{Now, Step};

impl ClassicGroup {
    /// Handles expired deadlines until one of them produces a record.
    pub fn handle_timeout(&mut self, now: Now) -> Step {
        let mut step = Step::none();
        while step.records.is_empty() {
            match self.deadlines.expire(now.moment) {
                Some(Deadline::Join) => self.end_join_phase(now, &mut step),
                Some(Deadline::Sync) => self.end_sync_phase(now, &mut step),
                Some(Deadline::Session(member_id)) => self.end_session(now, &member_id, &mut step),
                None => break,
            }
        }
        step
    }

    fn end_join_phase(&mut self, now: Now, step: &mut Step) {
        match self.initial.take() {
            Some(initial) => self.end_initial_delay(now, initial, step),
            None => self.complete_join(now, step),
        }
    }

    /// Removes all members, including static ones, that did not send SyncGroup in time.
    fn end_sync_phase(&mut self, now: Now, step: &mut Step) {
        let unsynced = std::mem::take(&mut self.pending_sync);
        if unsynced.is_empty() {
            return;
        }
        let time = self.members.rebalance_timeout();
        for member_id in &unsynced {
            self.record_decision(member_id, |label, _| {
                Decision::TimedOut(label, TimeoutKind::Sync, time)
            });
            self.remove_member(member_id, step);
        }
        self.prepare_rebalance(now, step);
    }

    /// Handles an expired session. A member with a parked request cannot send heartbeats, so it is
    /// kept and its session restarts with the reply. That does not apply to a new member, whose
    /// client may be gone.
    fn end_session(&mut self, now: Now, member_id: &Arc<str>, step: &mut Step) {
        let member = self.members.get(member_id);
        if member.is_some_and(|member| member.is_waiting() && !member.is_new) {
            return;
        }
        let was_member = member.is_some();
        self.record_decision(member_id, |label, member| {
            let timeout = if member.is_new {
                NEW_MEMBER_JOIN_TIMEOUT
            } else {
                member.session_timeout()
            };
            Decision::TimedOut(label, TimeoutKind::Heartbeat, timeout)
        });
        self.remove_member(member_id, step);
        match self.state {
            State::CompletingRebalance | State::Stable if was_member => {
                self.prepare_rebalance(now, step);
            }
            // The join phase, even an initial one, may have been waiting only for this member.
            State::PreparingRebalance if self.all_joined() => self.complete_join(now, step),
            _ => {}
        }
    }
}
