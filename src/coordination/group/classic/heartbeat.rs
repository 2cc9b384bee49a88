//! Heartbeat, and the member validation that all classic requests share.

use super::{ClassicGroup, State};
use crate::messages::{GroupError, Identity, Reply};
use crate::{Now, Step, Ticket};

impl ClassicGroup {
    /// Renews the member's session. Returns REBALANCE_IN_PROGRESS if the member must rejoin.
    pub fn handle_heartbeat(&mut self, now: Now, identity: &Identity, ticket: Ticket) -> Step {
        let result = self.heartbeat(now, identity);
        Step::reply(ticket, Reply::Heartbeat(result))
    }

    fn heartbeat(&mut self, now: Now, identity: &Identity) -> Result<(), GroupError> {
        self.check_member(&identity.member_id, identity.instance_id.as_deref())?;
        if identity.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.restart_session(&identity.member_id, now);
        match self.state {
            State::Empty => Err(GroupError::UnknownMemberId),
            State::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Checks that the member exists. A static member is fenced once another member has its
    /// `group.instance.id`.
    pub(super) fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            match self.members.of_instance(instance_id) {
                None => return Err(GroupError::UnknownMemberId),
                Some(owner) if **owner != *member_id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains(member_id) {
            Ok(())
        } else {
            Err(GroupError::UnknownMemberId)
        }
    }
}
