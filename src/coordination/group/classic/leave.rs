//! LeaveGroup, sent by a member or by an admin client.
//!
//! A request that removes several members triggers a single rebalance.

use std::sync::Arc;

use super::ClassicGroup;
use crate::group::decisions::Decision;
use crate::messages::{GroupError, LeavingMember, Reply};
use crate::{Now, Step, Ticket};

impl ClassicGroup {
    /// Handles LeaveGroup, with one result per member in request order.
    pub fn handle_leave(&mut self, now: Now, leaving: &[LeavingMember], ticket: Ticket) -> Step {
        let mut step = Step::none();
        let results: Vec<Result<(), GroupError>> = leaving
            .iter()
            .map(|leaving| {
                let member_id = self.resolve_leaving_member(leaving)?;
                let reason = leaving.reason.as_ref();
                self.record_decision(&member_id, |label, _| Decision::left(label, reason));
                self.remove_member(&member_id, &mut step);
                Ok(())
            })
            .collect();
        if results.iter().any(Result::is_ok) {
            self.rebalance_or_complete(now, &mut step);
        }
        step.replies.push((ticket, Reply::Leave(Ok(results))));
        step
    }

    /// Resolves the member id. An admin client may specify only the instance id.
    fn resolve_leaving_member(&self, leaving: &LeavingMember) -> Result<Arc<str>, GroupError> {
        let instance_id = leaving.instance_id.as_deref();
        if leaving.member_id.is_empty() {
            return instance_id
                .and_then(|instance_id| self.members.of_instance(instance_id))
                .cloned()
                .ok_or(GroupError::UnknownMemberId);
        }
        if !self.pending.contains(&leaving.member_id) {
            self.check_member(&leaving.member_id, instance_id)?;
        }
        Ok(leaving.member_id.clone())
    }
}
