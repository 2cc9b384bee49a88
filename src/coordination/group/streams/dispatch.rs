//! Dispatches streams group requests, and rejects them for a group of another type.

use std::sync::Arc;

use super::StreamsGroup;
use super::messages::{Description, Heartbeat};
use crate::group::Group;
use crate::group::decisions::MemberLabel;
use crate::group::epochs::JOINING;
use crate::group::kind::Kind;
use crate::messages::{GroupError, Reply};
use crate::topics::Topics;
use crate::{GroupStep, Now, Step, Ticket};

impl Group {
    /// Handles StreamsGroupHeartbeat. A join converts an empty classic group, which keeps its
    /// offsets.
    pub(in crate::group) fn streams_heartbeat(
        &mut self,
        now: Now,
        request: &Heartbeat,
        ticket: Ticket,
        topics: &dyn Topics,
    ) -> GroupStep {
        let joins = request.member_epoch == JOINING;
        let is_accepted = match self.kinds.kind() {
            Some(Kind::Streams(_)) => true,
            Some(Kind::Classic(classic)) => joins && classic.is_empty(),
            Some(_) => false,
            None => joins,
        };
        if !is_accepted {
            let error = self.not_found("streams group");
            return Step::reply(ticket, Reply::StreamsHeartbeat(Err(error)));
        }
        let streams = self
            .kinds
            .switch_to(|| StreamsGroup::new(Arc::clone(&self.id)));
        let step = streams.handle_heartbeat(now, &self.config.streams, request, ticket, topics);
        let label = || MemberLabel::new(&request.member_id, &request.client);
        self.record_rejected_join(now, label, &step);
        self.kinds.with_replaced_deleted(step)
    }

    /// Handles StreamsGroupDescribe.
    pub(in crate::group) fn describe_streams(
        &self,
        topics: &dyn Topics,
    ) -> Result<Description, GroupError> {
        match self.kinds.get::<StreamsGroup>() {
            Some(streams) => Ok(streams.describe(topics)),
            None => Err(self.not_found("streams group")),
        }
    }
}
