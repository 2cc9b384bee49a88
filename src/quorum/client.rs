//! The handlers' interface to the metadata quorum.

use std::time::Duration;

use actix::prelude::*;

use crate::raft::{ChangeMember, MemberError, QuorumDescription, QuorumStatus};
use milena_net::LocalBoxFuture;

/// How long DescribeQuorum waits.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of a voter change. It exceeds the time that a new voter is given to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);

/// Describes the quorum and changes its membership.
pub trait QuorumClient {
    /// Returns the leader's view of the quorum, or else this node's. If neither is available,
    /// returns the default, which has no leader.
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription>;

    /// Submits a membership change to the leader.
    fn change(&self, change: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>>;
}

/// The mailboxes of the quorum actor, or of the actor that forwards to its leader.
pub struct QuorumState {
    pub status: Recipient<QuorumStatus>,
    pub members: Recipient<ChangeMember>,
}

impl QuorumClient for QuorumState {
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription> {
        Box::pin(async move {
            let reply = tokio::time::timeout(QUORUM_TIMEOUT, self.status.send(QuorumStatus)).await;
            reply.ok().and_then(Result::ok).unwrap_or_default()
        })
    }

    fn change(&self, change: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>> {
        Box::pin(async move {
            let reply = tokio::time::timeout(CHANGE_TIMEOUT, self.members.send(change)).await;
            match reply {
                Ok(result) => result.unwrap_or(Err(MemberError::NotLeader { leader: None })),
                Err(_) => Err(MemberError::Undecided),
            }
        })
    }
}
