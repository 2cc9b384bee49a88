//! Validates offset commits to a classic group (Kafka's `ClassicGroup.validateOffsetCommit`).

use super::{ClassicGroup, State};
use crate::Now;
use crate::messages::{CommitOffsets, GroupError};

impl ClassicGroup {
    /// Validates the committer. A valid non-transactional commit also renews the member's session.
    /// Commits to a group that does not exist are validated by [`crate::group::Group`].
    pub fn check_commit(&mut self, now: Now, commit: &CommitOffsets) -> Result<(), GroupError> {
        let identity = &commit.identity;
        if identity.generation < 0 && self.state == State::Empty {
            // A consumer with manually assigned partitions, or an admin client.
            return Ok(());
        }
        let is_anonymous = identity.generation < 0
            && identity.member_id.is_empty()
            && identity.instance_id.is_none();
        let in_transaction = commit.transaction.is_some();
        if is_anonymous {
            // A transactional producer may omit the member id and generation.
            return in_transaction
                .then_some(())
                .ok_or(GroupError::UnknownMemberId);
        }
        self.check_member(&identity.member_id, identity.instance_id.as_deref())?;
        if identity.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if in_transaction {
            return Ok(());
        }
        if self.state == State::CompletingRebalance {
            // The generation is current but has no assignment yet; the member must sync first.
            return Err(GroupError::RebalanceInProgress);
        }
        self.restart_session(&identity.member_id, now);
        Ok(())
    }
}
