//! AlterShareGroupOffsets, DeleteShareGroupOffsets and DeleteGroups.
//!
//! Each needs an empty group and work at the share coordinator. The requests of a group run one at
//! a time, and each is validated when it starts.

use std::collections::BTreeSet;

use super::messages::{ShareReply, StartOffset};
use super::partitions::{forget_deleted_topics, mark_deleting};
use super::plan::Plan;
use super::{Deadline, ShareGroup, ShareStep};
use crate::group::decisions::Decision;
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::model::TopicId;

/// The maximum number of admin requests that wait per group. Further ones get a retriable error.
const QUEUE_MAX: usize = 32;

/// A request that changes the delivery state of an empty group.
#[derive(Debug)]
pub(super) enum AdminRequest {
    AlterOffsets(Vec<StartOffset>),
    DeleteOffsets(BTreeSet<TopicId>),
    DeleteGroup,
}

impl AdminRequest {
    fn failure(&self, error: GroupError) -> Reply {
        match self {
            AdminRequest::DeleteGroup => Reply::Delete(Err(error)),
            AdminRequest::AlterOffsets(_) | AdminRequest::DeleteOffsets(_) => Reply::Failed(error),
        }
    }
}

impl ShareGroup {
    pub(super) fn handle_admin(
        &mut self,
        now: Now,
        request: AdminRequest,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> ShareStep {
        if !self.state.members.is_empty() {
            return Step::reply(ticket, request.failure(GroupError::NonEmptyGroup));
        }
        if self.queue.len() >= QUEUE_MAX {
            return Step::reply(
                ticket,
                request.failure(GroupError::ShareCoordinatorNotAvailable),
            );
        }
        self.queue.push_back((ticket, request));
        self.start_next_admin(now, topics)
    }

    /// Starts the oldest queued request, unless work is in flight.
    pub(super) fn start_next_admin(&mut self, now: Now, topics: &dyn Topics) -> ShareStep {
        if !self.work.is_idle() {
            return Step::none();
        }
        let Some((ticket, request)) = self.queue.pop_front() else {
            return Step::none();
        };
        let mut plan = self.plan();
        plan.edit_partitions(|value| forget_deleted_topics(value, topics));
        match (check(&plan, &request), request) {
            (Err(error), request) => plan.reply(ticket, request.failure(error)),
            (Ok(()), AdminRequest::AlterOffsets(offsets)) if offsets.is_empty() => {
                plan.reply(ticket, Reply::Share(ShareReply::AlterOffsets));
            }
            (Ok(()), AdminRequest::AlterOffsets(offsets)) => {
                let caller = (ticket, AdminRequest::AlterOffsets(offsets.clone()));
                if self.state.is_gone() {
                    // No member subscribes to any topic, so the metadata hash is 0.
                    plan.write_epoch(self.state.epoch(), 0);
                }
                self.initialize(now, &mut plan, offsets, Some(caller), topics);
            }
            (Ok(()), request) => self.start_deletion(now, &mut plan, ticket, request, topics),
        }
        // Background work does not start while requests are queued.
        self.refresh(now, &mut plan, topics);
        self.schedule_admin(now);
        self.finish_plan(plan)
    }

    fn start_deletion(
        &mut self,
        now: Now,
        plan: &mut Plan,
        ticket: Ticket,
        mut request: AdminRequest,
        topics: &dyn Topics,
    ) {
        plan.edit_partitions(|value| match &mut request {
            AdminRequest::DeleteOffsets(requested) => {
                mark_deleting(value, |topic| requested.contains(topic));
                requested.retain(|topic| value.deleting.contains_key(topic));
            }
            _ => mark_deleting(value, |_| true),
        });
        if plan.state.partitions.deleting.is_empty() {
            self.finish_admin(plan, ticket, request);
        } else {
            self.delete_state(now, plan, Some((ticket, request)), topics);
        }
    }

    /// Completes a request whose work has succeeded.
    pub(super) fn finish_admin(&mut self, plan: &mut Plan, ticket: Ticket, request: AdminRequest) {
        let reply = match request {
            AdminRequest::AlterOffsets(offsets) => {
                self.decisions.push(Decision::OffsetsAltered(offsets.len()));
                Reply::Share(ShareReply::AlterOffsets)
            }
            AdminRequest::DeleteOffsets(topics) => {
                if !topics.is_empty() {
                    self.decisions.push(Decision::OffsetsDeleted(topics.len()));
                }
                Reply::Share(ShareReply::DeleteOffsets(topics))
            }
            AdminRequest::DeleteGroup => {
                // A member that joined during the deletion belongs to a new group with the same id.
                if plan.state.members.is_empty() {
                    plan.delete_group();
                }
                Reply::Delete(Ok(()))
            }
        };
        plan.reply(ticket, reply);
    }

    /// Starts the next queued request in a step of its own, if it can start.
    pub(super) fn schedule_admin(&mut self, now: Now) {
        if self.work.is_idle() && !self.queue.is_empty() {
            self.sessions.set(Deadline::Admin, now.moment);
        }
    }
}

/// Validates a request against the state at the time it starts.
fn check(plan: &Plan, request: &AdminRequest) -> Result<(), GroupError> {
    let state = &plan.state;
    if !state.members.is_empty() {
        return Err(GroupError::NonEmptyGroup);
    }
    match request {
        AdminRequest::AlterOffsets(offsets) => {
            // An earlier deletion has failed, and its retry would delete the new offsets.
            let is_deleting =
                |one: &StartOffset| state.partitions.deleting.contains_key(&one.topic);
            if offsets.iter().any(is_deleting) {
                return Err(GroupError::ShareCoordinatorNotAvailable);
            }
        }
        AdminRequest::DeleteOffsets(_) | AdminRequest::DeleteGroup => {
            if state.is_gone() {
                let message = format!("Group {} not found.", plan.group());
                return Err(GroupError::GroupIdNotFound(message));
            }
        }
    }
    Ok(())
}
