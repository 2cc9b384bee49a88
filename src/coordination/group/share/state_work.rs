//! Creates, verifies and deletes the delivery state of a group's partitions at the share coordinator.
//!
//! The intent is written to the log before the work starts, so a new coordinator finds unfinished
//! work in the hard state. Invariants:
//! - At most one piece of work is in flight.
//! - Each initialization and deletion has a state epoch that no group of this id has used. This
//!   fences delayed earlier requests, and the leaders that have cached the previous state.

use std::time::Duration;

use super::admin::AdminRequest;
use super::messages::{ShareStateOutcome, ShareStateWork, StartOffset};
use super::partitions::{
    forget_deleted_topics, live_topics, mark_initialized, mark_initializing, missing_partitions,
};
use super::plan::Plan;
use super::{Deadline, ShareGroup, ShareStep};
use crate::group::decisions::Decision;
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::model::{ErrorCode, Moment, Offset, TopicId};

/// The backoff after failed work or a failed append.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How often a group with members verifies that its state still exists.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);
/// A state epoch is at least the number of seconds since this Unix time, the start of 2025. A group
/// therefore needs no memory of a group with its id that was deleted long ago.
const STATE_EPOCH_ORIGIN_SECONDS: i64 = 1_735_689_600;
/// The highest state epoch that the clock determines, so that a wrong clock leaves enough epochs.
const CLOCK_EPOCH_MAX: i32 = 2_000_000_000;

/// The progress of a group's work. All of this is soft state.
#[derive(Debug, Default)]
pub(super) struct StateWork {
    in_flight: Option<InFlight>,
    /// No background work starts before this time.
    not_before: Option<Moment>,
    /// The error of the last work, if it failed.
    pub(super) error: Option<ErrorCode>,
    /// The highest state epoch that has fenced this group's work. It belongs to an earlier group with
    /// the same id.
    stored_epoch: i32,
    /// When the state is verified next. `None` after a load, which may follow a power loss.
    verify_at: Option<Moment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkKind {
    Initialize,
    Delete,
    Verify,
}

#[derive(Debug)]
struct InFlight {
    kind: WorkKind,
    /// The admin request that waits for the work.
    caller: Option<(Ticket, AdminRequest)>,
    /// False until the records of the requesting step are appended. If that fails, the work never
    /// starts.
    is_confirmed: bool,
}

impl StateWork {
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Whether partitions are being initialized, and the last attempt did not fail.
    pub(super) fn is_initializing(&self) -> bool {
        self.error.is_none()
            && self
                .in_flight
                .as_ref()
                .is_some_and(|work| work.kind == WorkKind::Initialize)
    }

    /// Notes that the last step can no longer fail, so that its work is certain to start.
    pub(super) fn confirm(&mut self) {
        if let Some(work) = &mut self.in_flight {
            work.is_confirmed = true;
        }
    }
}

impl ShareGroup {
    /// Forgets deleted topics, and requests the next background work.
    pub(super) fn refresh(&mut self, now: Now, plan: &mut Plan, topics: &dyn Topics) {
        plan.edit_partitions(|value| forget_deleted_topics(value, topics));
        if !self.may_start_background_work(now) {
            return;
        }
        if !plan.state.partitions.deleting.is_empty() {
            return self.delete_state(now, plan, None, topics);
        }
        let subscribed = plan.state.subscribed_topics();
        let missing = missing_partitions(&plan.state.partitions, &subscribed, topics);
        if !missing.is_empty() {
            self.initialize(now, plan, missing, None, topics);
        }
    }

    fn may_start_background_work(&self, now: Now) -> bool {
        let is_backing_off = self.work.not_before.is_some_and(|at| at > now.moment);
        self.work.is_idle() && self.queue.is_empty() && !is_backing_off
    }

    /// Requests a search for lost state, without which the members could never fetch again.
    pub(super) fn verify_state_if_due(&mut self, now: Now, plan: &mut Plan) {
        let initialized = &plan.state.partitions.initialized;
        let is_due = self.work.verify_at.is_none_or(|at| at <= now.moment);
        if is_due && !initialized.is_empty() && self.may_start_background_work(now) {
            let partitions = live_topics(&plan.state.partitions)
                .iter()
                .flat_map(|(id, topic)| topic.partitions.iter().map(|index| (*id, *index)))
                .collect();
            self.start_work(plan, ShareStateWork::Verify(partitions), None);
        }
    }

    /// Writes a new state epoch, and returns it.
    fn next_state_epoch(&self, now: Now, plan: &mut Plan) -> i32 {
        let seconds = (now.wall.0 / 1000 - STATE_EPOCH_ORIGIN_SECONDS).max(0);
        let clock = i32::try_from(seconds)
            .unwrap_or(i32::MAX)
            .min(CLOCK_EPOCH_MAX);
        let state = &plan.state;
        let last = state.partitions.state_epoch.unwrap_or(state.epoch());
        let epoch = last
            .max(self.work.stored_epoch)
            .saturating_add(1)
            .max(clock);
        plan.edit_partitions(|value| value.state_epoch = Some(epoch));
        epoch
    }

    /// Requests new, empty state for the partitions.
    pub(super) fn initialize(
        &mut self,
        now: Now,
        plan: &mut Plan,
        partitions: Vec<StartOffset>,
        caller: Option<(Ticket, AdminRequest)>,
        topics: &dyn Topics,
    ) {
        if plan.state.partitions.initialized.is_empty() {
            self.work.verify_at = Some(now.moment + VERIFY_INTERVAL);
        }
        plan.edit_partitions(|value| mark_initializing(value, &partitions, topics));
        let work = ShareStateWork::Initialize {
            state_epoch: self.next_state_epoch(now, plan),
            partitions,
        };
        self.start_work(plan, work, caller);
    }

    /// Requests the deletion of the state of all topics that are marked for it.
    pub(super) fn delete_state(
        &mut self,
        now: Now,
        plan: &mut Plan,
        caller: Option<(Ticket, AdminRequest)>,
        topics: &dyn Topics,
    ) {
        let deleting = plan.state.partitions.deleting.keys();
        let partitions = deleting
            .filter_map(|id| topics.by_id(id))
            .flat_map(|topic| (0..topic.partitions).map(move |partition| (topic.id, partition)))
            .collect();
        let work = ShareStateWork::Delete {
            state_epoch: self.next_state_epoch(now, plan),
            partitions,
        };
        self.start_work(plan, work, caller);
    }

    fn start_work(
        &mut self,
        plan: &mut Plan,
        work: ShareStateWork,
        caller: Option<(Ticket, AdminRequest)>,
    ) {
        debug_assert!(self.work.is_idle());
        self.work.in_flight = Some(InFlight {
            kind: match work {
                ShareStateWork::Initialize { .. } => WorkKind::Initialize,
                ShareStateWork::Delete { .. } => WorkKind::Delete,
                ShareStateWork::Verify(_) => WorkKind::Verify,
            },
            caller,
            is_confirmed: false,
        });
        plan.request(work);
    }

    /// Stores the outcome of the work in flight, and replies to the request that waited for it.
    pub(super) fn finish_work(
        &mut self,
        now: Now,
        outcome: &ShareStateOutcome,
        topics: &dyn Topics,
    ) -> ShareStep {
        let Some(work) = self.work.in_flight.take() else {
            return Step::none();
        };
        let mut plan = self.plan();
        match work.kind {
            WorkKind::Initialize => {
                plan.edit_partitions(|value| mark_initialized(value, &outcome.done));
                self.needs_comparison = true;
            }
            WorkKind::Delete if outcome.error.is_none() => {
                plan.edit_partitions(|value| value.deleting.clear());
            }
            WorkKind::Delete => {}
            WorkKind::Verify => self.replace_lost_state(now, &mut plan, &outcome.lost, topics),
        }
        match outcome
            .fenced_by
            .filter(|epoch| *epoch > self.work.stored_epoch)
        {
            // The work is repeated immediately, with a higher epoch.
            Some(epoch) => {
                self.work.stored_epoch = epoch;
                if let Some(caller) = work.caller {
                    self.queue.push_front(caller);
                }
            }
            None => self.report_outcome(now, &mut plan, work.caller, outcome.error),
        }
        self.refresh(now, &mut plan, topics);
        self.schedule_admin(now);
        self.finish_plan(plan)
    }

    fn report_outcome(
        &mut self,
        now: Now,
        plan: &mut Plan,
        caller: Option<(Ticket, AdminRequest)>,
        error: Option<ErrorCode>,
    ) {
        if let Some(error) = error {
            if self.work.error != Some(error) {
                self.decisions.push(Decision::ShareStateFailed(error));
            }
            self.back_off(now);
        }
        self.work.error = error;
        match caller {
            // The change may be partly applied, so the error is one that clients retry.
            Some((ticket, _)) if error.is_some() => {
                plan.reply(
                    ticket,
                    Reply::Failed(GroupError::ShareCoordinatorNotAvailable),
                );
            }
            Some((ticket, request)) => self.finish_admin(plan, ticket, request),
            None => {}
        }
    }

    /// Starts the partitions at offset 0, because it is unknown which records were delivered.
    fn replace_lost_state(
        &mut self,
        now: Now,
        plan: &mut Plan,
        lost: &[(TopicId, i32)],
        topics: &dyn Topics,
    ) {
        self.work.verify_at = Some(now.moment + VERIFY_INTERVAL);
        if lost.is_empty() {
            return;
        }
        self.decisions.push(Decision::ShareStateLost(lost.len()));
        let partitions = lost.iter().map(|&(topic, partition)| StartOffset {
            topic,
            partition,
            offset: Some(Offset::ZERO),
        });
        self.initialize(now, plan, partitions.collect(), None, topics);
    }

    /// Forgets the work of a step whose append failed, and schedules another attempt.
    pub(super) fn cancel_planned_work(&mut self, now: Now) -> ShareStep {
        let planned = self.work.in_flight.take_if(|work| !work.is_confirmed);
        self.back_off(now);
        self.schedule_admin(now);
        match planned.and_then(|work| work.caller) {
            Some((ticket, _)) => {
                Step::reply(ticket, Reply::Failed(GroupError::CoordinatorNotAvailable))
            }
            None => Step::none(),
        }
    }

    fn back_off(&mut self, now: Now) {
        let at = now.moment + RETRY_AFTER;
        self.work.not_before = Some(at);
        self.sessions.set(Deadline::Refresh, at);
    }
}
