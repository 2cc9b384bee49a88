//! How handlers ask for the state of the metadata quorum.

use std::time::Duration;

use actix::prelude::*;

use milena_actors::quorum::{ChangeMember, MemberError, QuorumDescription, QuorumStatus};
use milena_net::LocalBoxFuture;

/// How long DescribeQuorum waits.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a change of the voters may take: longer than a new one may need to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);

/// Asks for the quorum's state.
pub trait AskQuorum {
    /// The state as its leader sees it, or else this node; the default, which has no leader, while it is not known.
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription>;

    /// Has its leader change the members.
    fn change(&self, change: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>>;
}

/// The metadata quorum, or who knows the way to its leader, asked through a mailbox.
pub struct QuorumState {
    /// Who knows how it is.
    pub status: Recipient<QuorumStatus>,
    /// Who changes its members.
    pub members: Recipient<ChangeMember>,
}

impl AskQuorum for QuorumState {
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription> {
        Box::pin(async move {
            let asked = tokio::time::timeout(QUORUM_TIMEOUT, self.status.send(QuorumStatus)).await;
            asked.ok().and_then(Result::ok).unwrap_or_default()
        })
    }

    fn change(&self, change: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move {
            let asked = tokio::time::timeout(CHANGE_TIMEOUT, self.members.send(change)).await;
            match asked {
                Ok(answer) => answer.unwrap_or(Err(MemberError::NotLeader { leader: None })),
                Err(_) => Err(MemberError::Undecided),
            }
        })
    }
}
