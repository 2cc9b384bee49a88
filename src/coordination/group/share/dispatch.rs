//! Dispatches share group requests, and rejects them for a group of another type.
//!
//! A share group never changes its type, and no other group becomes one.

use std::sync::Arc;

use super::ShareGroup;
use super::admin::AdminRequest;
use super::messages::{ShareReply, ShareRequest};
use crate::group::Group;
use crate::group::decisions::{MemberLabel, RequestKind};
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{GroupStep, Now, Step, Ticket};
use milena_wire::protocol::consumer_offsets::Assignment;
use milena_wire::protocol::consumer_offsets::share::StateTopics;

impl Group {
    pub(in crate::group) fn handle_share(
        &mut self,
        now: Now,
        request: ShareRequest,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> GroupStep {
        let is_share = self.kinds.get::<ShareGroup>().is_some();
        if !is_share && (self.exists() || !request.may_create()) {
            return Step::reply(ticket, self.reply_without_share_group(&request));
        }
        let share = self
            .kinds
            .switch_to(|| ShareGroup::new(Arc::clone(&self.id)));
        let step = match request {
            ShareRequest::Heartbeat(heartbeat) => {
                let step =
                    share.handle_heartbeat(now, &self.config.share, &heartbeat, ticket, topics);
                if let Some((_, Reply::Failed(error))) = step.replies.last() {
                    let label = MemberLabel::new(&heartbeat.member_id, &heartbeat.client);
                    self.record_rejection(now, label, RequestKind::ShareJoin, error);
                }
                step
            }
            ShareRequest::Describe => {
                Step::reply(ticket, Reply::Share(ShareReply::Describe(share.describe())))
            }
            ShareRequest::ListPartitions => {
                let used = share.used_partitions(topics).into_iter();
                let partitions = used.map(|(id, topic)| (id, Vec::from_iter(topic.partitions)));
                Step::reply(
                    ticket,
                    Reply::Share(ShareReply::ListPartitions(partitions.collect())),
                )
            }
            ShareRequest::AlterOffsets(offsets) => {
                share.handle_admin(now, AdminRequest::AlterOffsets(offsets), ticket, topics)
            }
            ShareRequest::DeleteOffsets(requested) => {
                share.handle_admin(now, AdminRequest::DeleteOffsets(requested), ticket, topics)
            }
        };
        step.widen()
    }

    fn reply_without_share_group(&self, request: &ShareRequest) -> Reply {
        match request {
            ShareRequest::ListPartitions => {
                Reply::Share(ShareReply::ListPartitions(Assignment::new()))
            }
            ShareRequest::Heartbeat(heartbeat) if heartbeat.member_epoch > 0 && !self.exists() => {
                let message = format!("Share group {} not found.", self.id);
                Reply::Failed(GroupError::GroupIdNotFound(message))
            }
            _ => Reply::Failed(self.not_found("share group")),
        }
    }

    /// Handles DeleteGroups if this is a share group.
    pub(in crate::group) fn delete_share_group(
        &mut self,
        now: Now,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> Option<GroupStep> {
        let share = self.kinds.get_mut::<ShareGroup>()?;
        Some(
            share
                .handle_admin(now, AdminRequest::DeleteGroup, ticket, topics)
                .widen(),
        )
    }

    /// Returns the partitions that have delivery state, if this is a share group.
    pub fn share_partitions(&self) -> Option<StateTopics> {
        self.kinds.get().map(ShareGroup::initialized)
    }

    /// Like [`Self::share_partitions`], with the partitions that wait for their state. Their records
    /// count as lag too.
    pub fn used_share_partitions(&self, topics: &dyn Topics) -> Option<StateTopics> {
        Some(self.kinds.get::<ShareGroup>()?.used_partitions(topics))
    }
}
