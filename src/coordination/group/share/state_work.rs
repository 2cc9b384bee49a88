//! Creates and deletes the delivery state of a group's partitions at the share coordinator.
//!
//! The intent is written to the log before the work starts, so a new coordinator finds unfinished
//! work in the hard state. Invariants:
//! - At most one piece of work is in flight, so a deletion never overtakes an initialization.
//! - Each initialization has a new group epoch as its state epoch. This fences a delayed earlier
//!   attempt, and the leaders that have cached the previous state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::admin::AdminRequest;
use super::messages::{ShareStateOutcome, ShareStateWork, StartOffset};
use super::plan::Plan;
use super::{Deadline, ShareGroup, ShareStep};
use crate::group::decisions::Decision;
use crate::group::topic_cache::TopicCache;
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::model::{ErrorCode, Moment, TopicId};
use milena_wire::protocol::consumer_offsets::share::{StatePartitionsValue, StateTopics};

/// The backoff after failed work or a failed append.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The progress of a group's work. All of this is soft state.
#[derive(Debug, Default)]
pub(super) struct StateWork {
    in_flight: Option<InFlight>,
    /// No background work starts before this time.
    not_before: Option<Moment>,
    /// The error of the last work, if it failed.
    pub(super) error: Option<ErrorCode>,
    /// The highest state epoch that is known to be stored. State can outlive its group if an
    /// initialization is delayed until after the group's deletion.
    stored_epoch: i32,
}

#[derive(Debug)]
struct InFlight {
    is_deletion: bool,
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
                .is_some_and(|work| !work.is_deletion)
    }

    /// Notes that the last step can no longer fail, so that its work is certain to start.
    pub(super) fn confirm(&mut self) {
        if let Some(work) = &mut self.in_flight {
            work.is_confirmed = true;
        }
    }
}

impl ShareGroup {
    /// Compares the group with the topic metadata: forgets deleted topics, bumps the group epoch if
    /// necessary, and requests the next background work.
    pub(super) fn refresh(&mut self, now: Now, plan: &mut Plan, topics: &dyn Topics) {
        forget_deleted_topics(plan, topics);
        let subscribed = plan.state.subscribed_topics();
        let hash = TopicCache::default().hash(topics, subscribed.iter());
        if !plan.needs_epoch && hash != plan.state.metadata_hash() {
            self.decisions.push(Decision::TopicsChanged);
            plan.needs_epoch = true;
        }
        let is_backing_off = self.work.not_before.is_some_and(|at| at > now.moment);
        if self.work.is_idle() && self.queue.is_empty() && !is_backing_off {
            if plan.state.partitions.deleting.is_empty() {
                let missing = missing_partitions(&plan.state.partitions, &subscribed, topics);
                if !missing.is_empty() {
                    self.initialize(plan, hash, missing, None, topics);
                }
            } else {
                self.delete_state(plan, None, topics);
            }
        }
        if plan.needs_epoch {
            plan.bump_epoch(hash, 0);
        }
    }

    /// Requests new, empty state for the partitions.
    pub(super) fn initialize(
        &mut self,
        plan: &mut Plan,
        metadata_hash: i64,
        partitions: Vec<StartOffset>,
        caller: Option<(Ticket, AdminRequest)>,
        topics: &dyn Topics,
    ) {
        let state_epoch = plan.bump_epoch(metadata_hash, self.work.stored_epoch);
        plan.edit_partitions(|value| {
            for chunk in partitions.chunk_by(|one, next| one.topic == next.topic) {
                if let Some(metadata) = topics.by_id(&chunk[0].topic) {
                    let topic = value.initializing.entry(metadata.id).or_default();
                    topic.name = metadata.name;
                    topic
                        .partitions
                        .extend(chunk.iter().map(|one| one.partition));
                }
            }
        });
        let work = ShareStateWork::Initialize {
            state_epoch,
            partitions,
        };
        self.start_work(plan, work, caller);
    }

    /// Requests the deletion of the state of all topics that are marked for it.
    pub(super) fn delete_state(
        &mut self,
        plan: &mut Plan,
        caller: Option<(Ticket, AdminRequest)>,
        topics: &dyn Topics,
    ) {
        let deleting = plan.state.partitions.deleting.keys();
        let partitions = deleting
            .filter_map(|id| topics.by_id(id))
            .flat_map(|topic| (0..topic.partitions).map(move |partition| (topic.id, partition)))
            .collect();
        self.start_work(plan, ShareStateWork::Delete(partitions), caller);
    }

    fn start_work(
        &mut self,
        plan: &mut Plan,
        work: ShareStateWork,
        caller: Option<(Ticket, AdminRequest)>,
    ) {
        debug_assert!(self.work.is_idle());
        self.work.in_flight = Some(InFlight {
            is_deletion: matches!(work, ShareStateWork::Delete(_)),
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
        if !work.is_deletion {
            plan.edit_partitions(|value| mark_initialized(value, &outcome.done));
            plan.needs_epoch = plan.has_records() && !plan.state.members.is_empty();
        } else if outcome.error.is_none() {
            plan.edit_partitions(|value| value.deleting.clear());
        }
        if let Some(error) = outcome
            .error
            .filter(|error| self.work.error != Some(*error))
        {
            self.decisions.push(Decision::ShareStateFailed(error));
        }
        self.work.error = outcome.error;
        self.work.stored_epoch = self.work.stored_epoch.max(outcome.fenced_by.unwrap_or(0));
        if outcome.error.is_some() {
            self.back_off(now);
        }
        match work.caller {
            // The change may be partly applied, so the error is one that clients retry.
            Some((ticket, _)) if outcome.error.is_some() => {
                plan.reply(
                    ticket,
                    Reply::Failed(GroupError::ShareCoordinatorNotAvailable),
                );
            }
            Some((ticket, request)) => self.finish_admin(&mut plan, ticket, request),
            None => {}
        }
        self.refresh(now, &mut plan, topics);
        self.schedule_admin(now);
        self.finish_plan(plan)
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

/// Removes deleted topics from the hard state. The share coordinator deletes their state itself.
pub(super) fn forget_deleted_topics(plan: &mut Plan, topics: &dyn Topics) {
    let exists = |id: &TopicId| topics.by_id(id).is_some();
    plan.edit_partitions(|value| {
        value.initializing.retain(|id, _| exists(id));
        value.initialized.retain(|id, _| exists(id));
        value.deleting.retain(|id, _| exists(id));
    });
}

/// Returns the partitions of the subscribed topics that are not initialized.
fn missing_partitions(
    value: &StatePartitionsValue,
    subscribed: &BTreeSet<Arc<str>>,
    topics: &dyn Topics,
) -> Vec<StartOffset> {
    subscribed
        .iter()
        .filter_map(|name| topics.by_name(name))
        .flat_map(|topic| (0..topic.partitions).map(move |partition| (topic.id, partition)))
        .filter(|(topic, partition)| !contains(&value.initialized, topic, *partition))
        .map(|(topic, partition)| StartOffset {
            topic,
            partition,
            offset: None,
        })
        .collect()
}

fn contains(topics: &StateTopics, id: &TopicId, partition: i32) -> bool {
    topics
        .get(id)
        .is_some_and(|topic| topic.partitions.contains(&partition))
}

fn mark_initialized(value: &mut StatePartitionsValue, done: &[(TopicId, i32)]) {
    for (id, partition) in done {
        // The topic is missing if it was deleted meanwhile.
        if let Some(initializing) = value.initializing.get_mut(id) {
            initializing.partitions.remove(partition);
            let initialized = value.initialized.entry(*id).or_default();
            initialized.name = Arc::clone(&initializing.name);
            initialized.partitions.insert(*partition);
        }
    }
    value
        .initializing
        .retain(|_, topic| !topic.partitions.is_empty());
}
