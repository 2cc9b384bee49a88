//! The reasons why a request to the leader, or a task of a followed log, fails.

use crate::log::messages::NotFollowed;
use crate::partition::tiered::ResumeError;
use milena_net::connector::CallError;
use milena_replication::FetchRefusal;
use milena_wire::model::{ErrorCode, Offset};
use milena_wire::protocol::ProtocolError;

/// A failed step of replication. The fetcher retries after every one.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Malformed(#[from] ProtocolError),
    /// The other broker responded with an error code.
    #[error("{0}")]
    Rejected(ErrorCode),
    #[error("the {0} response has no partition")]
    NoPartition(&'static str),
    #[error(transparent)]
    Log(#[from] NotFollowed),
    #[error(transparent)]
    Refused(#[from] FetchRefusal),
    #[error("the partition is offline")]
    Offline,
    #[error("the local log has failed")]
    LogFailed,
    #[error(transparent)]
    Tier(#[from] ResumeError),
    /// The source of a mirror has sent something that cannot be stored.
    #[error("{0}")]
    Source(String),
    #[error("the task ended without a result")]
    Dropped,
}

impl FollowError {
    /// Whether a leader change or a replacement made the step obsolete, which needs no operator.
    pub fn is_obsolete(&self) -> bool {
        matches!(
            self,
            FollowError::Log(
                NotFollowed::OtherEpoch
                    | NotFollowed::Moved {
                        log_end: Offset::ZERO,
                        ..
                    }
            )
        )
    }
}
