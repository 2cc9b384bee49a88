//! OffsetCommit, OffsetFetch and OffsetDelete: validates the request against the group's protocol
//! and passes it to [`CommittedOffsets`].

use std::sync::Arc;

use super::interface::Membership;
use crate::messages::{CommitOffsets, FetchOffsets, FetchedOffset, GroupError, Reply};
use crate::topics::Topics;
use crate::{Now, Step, Ticket};
use milena_wire::model::Timestamp;

use super::Group;
use super::classic::ClassicGroup;
use super::decisions::RequestKind;
use super::offsets::{CommittedOffsets, Expiry, Planned};

/// The first versions of OffsetCommit and TxnOffsetCommit that return GROUP_ID_NOT_FOUND for an
/// unknown group.
const GROUP_ID_NOT_FOUND_SINCE: i16 = 9;
const GROUP_ID_NOT_FOUND_IN_TRANSACTION_SINCE: i16 = 6;

impl Group {
    pub(super) fn commit_offsets(
        &mut self,
        now: Now,
        request: &CommitOffsets,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Step {
        let checked = self.check_commit(now, request);
        if let Err(error) = &checked {
            let label = self.label(&request.identity.member_id);
            self.record_rejection(now, label, RequestKind::Commit, error);
        }
        let planned = checked
            .map(|()| CommittedOffsets::plan_commit(&self.id, now.wall, request, &self.config));
        let mut step = planned_step(ticket, planned, Reply::CommitOffsets);
        if request.transaction.is_none() {
            self.save_displaced_offsets(&mut step.records, topics);
        }
        Step {
            transaction: request.transaction.filter(|_| !step.records.is_empty()),
            ..step
        }
    }

    fn check_commit(&mut self, now: Now, request: &CommitOffsets) -> Result<(), GroupError> {
        if let Some(kind) = self.kinds.current_mut() {
            return kind.check_commit(now, request);
        }
        if request.identity.generation < 0 {
            return Ok(());
        }
        Err(if self.exists() {
            GroupError::UnknownMemberId
        } else if supports_group_id_not_found(request) {
            self.not_found("group")
        } else {
            GroupError::IllegalGeneration
        })
    }

    pub(super) fn fetch_offsets(
        &self,
        request: &FetchOffsets,
        topics: &dyn Topics,
    ) -> Result<Vec<FetchedOffset>, GroupError> {
        if let Some(kind) = self.kinds.current() {
            kind.check_fetch(request.member.as_ref().map(|(id, epoch)| (&**id, *epoch)))?;
        }
        let mut fetched = self.offsets.fetch(request);
        if !self.removals.topics.is_empty() {
            self.offsets
                .add_unmoved(&mut fetched, &self.removals.topics, topics);
        }
        Ok(fetched)
    }

    pub(super) fn delete_offsets(
        &self,
        requested: &[(Arc<str>, Vec<i32>)],
        ticket: Ticket,
    ) -> Step {
        let planned = self.check_delete_offsets().map(|()| {
            let is_subscribed = |topic: &str| self.is_subscribed_to(topic);
            self.offsets
                .plan_delete(&self.id, requested, &is_subscribed)
        });
        planned_step(ticket, planned, Reply::DeleteOffsets)
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        if !self.exists() {
            return Err(self.not_found("group"));
        }
        self.kinds
            .current()
            .map_or(Ok(()), Membership::check_delete_offsets)
    }

    /// Whether any member subscribes to the topic.
    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.kinds
            .current()
            .is_some_and(|kind| kind.is_subscribed_to(topic))
    }

    /// Returns when the retention period of offsets starts (Kafka's `offsetExpirationCondition`).
    pub(super) fn offset_expiry(&self) -> Expiry {
        let Some(classic) = self.kinds.get::<ClassicGroup>() else {
            return Expiry::SinceCommit;
        };
        if classic.protocol_type().is_none() {
            return Expiry::SinceCommit;
        }
        if classic.is_empty() {
            return match classic.state_since() {
                Timestamp::NONE => Expiry::SinceCommit,
                since => Expiry::Since(since),
            };
        }
        let topics_are_known =
            classic.uses_consumer_protocol() && classic.subscribed_topics().is_some();
        if classic.is_stable() && topics_are_known {
            Expiry::SinceCommit
        } else {
            Expiry::Never
        }
    }
}

fn supports_group_id_not_found(request: &CommitOffsets) -> bool {
    request.version
        >= match request.transaction {
            Some(_) => GROUP_ID_NOT_FOUND_IN_TRANSACTION_SINCE,
            None => GROUP_ID_NOT_FOUND_SINCE,
        }
}

fn planned_step(
    ticket: Ticket,
    planned: Result<Planned, GroupError>,
    reply: impl FnOnce(Result<Vec<Result<(), GroupError>>, GroupError>) -> Reply,
) -> Step {
    match planned {
        Ok((records, results)) => Step {
            records,
            replies: vec![(ticket, reply(Ok(results)))],
            ..Step::default()
        },
        Err(error) => Step::reply(ticket, reply(Err(error))),
    }
}
