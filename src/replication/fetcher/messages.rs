//! The inputs and outputs of the replica fetcher's state machine.

use std::time::Duration;

use crate::messages::PartitionKey;
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset};

/// The size and time limits of a follower's fetch requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchLimits {
    /// `replica.fetch.max.bytes`: the maximum bytes per partition.
    pub partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`: the maximum bytes per response.
    pub bytes_max: i32,
    /// `replica.fetch.min.bytes`: the bytes for which the leader delays the response.
    pub bytes_min: i32,
    /// `replica.fetch.wait.max.ms`: the maximum time for which the leader delays the response.
    pub wait_max: Duration,
    /// `replica.fetch.backoff.ms`: the maximum backoff after a failure.
    pub backoff: Duration,
}

/// The offsets of a follower's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    pub log_start: Offset,
    /// The log end offset, which is also the next fetch offset.
    pub log_end: Offset,
    /// The leader epoch of the last record, if there is one.
    pub last_epoch: Option<LeaderEpoch>,
    pub high_watermark: Offset,
}

/// The id and epoch of an incremental fetch session (KIP-227).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FetchSession {
    /// The session id, or 0 without a session.
    pub id: i32,
    /// The sequence number of the request. Epoch 0 is a full fetch, which starts a new session.
    pub epoch: i32,
}

impl FetchSession {
    pub(super) fn is_open(self) -> bool {
        self.epoch != 0
    }

    /// Returns the session for the next request, given the session id in a response.
    pub(super) fn next(self, id: i32) -> FetchSession {
        match id {
            0 => FetchSession::default(),
            id if self.is_open() && id != self.id => FetchSession::default(),
            id => FetchSession {
                id,
                epoch: self.epoch.checked_add(1).unwrap_or(1),
            },
        }
    }
}

/// The contents of the next fetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    pub session: FetchSession,
    /// The partitions to add to the session or to update, least recently served first.
    pub partitions: Vec<(PartitionKey, LeaderEpoch, Position)>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<PartitionKey>,
}

/// The outcome of a fetch request as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchOutcome {
    /// The leader responded with this session id, or with 0 if it keeps no session.
    Response(i32),
    /// The leader does not know the session.
    SessionLost,
    /// The request failed or the response was invalid.
    Failed,
}

/// One partition's part of a fetch response, without the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionResponse {
    /// [`ErrorCode::None`] on success.
    pub error: ErrorCode,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
    /// If the logs diverge: the last epoch they may share, and its end offset on the leader.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    pub has_records: bool,
}

/// An operation on one partition's log. The actor runs it and reports the resulting [`Position`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    pub key: PartitionKey,
    /// The leader epoch in which the partition is followed.
    pub epoch: LeaderEpoch,
    pub step: Step,
    /// Identifies the `follow` call, so that the results of tasks from an earlier one are ignored.
    pub(super) generation: u64,
}

/// The operation of a [`Task`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Read the log's position.
    ReadPosition,
    /// Append the fetched records, if any, and adopt the leader's offsets.
    Append {
        /// The offset from which they were fetched.
        from: Offset,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
    },
    /// Truncate the log, given the leader's diverging epoch and its end offset. See
    /// [`truncation_offset`](crate::truncation_offset).
    Truncate((LeaderEpoch, Offset)),
    /// The fetch offset is out of range. Request the leader's start and end offsets, and resume
    /// between them.
    Realign,
    /// The leader has the fetch offset only in the remote tier. Resume at the end of the tier.
    ResumeFromTier,
}

impl Position {
    /// Whether the leader's high watermark and log start offset would change nothing in this log.
    pub(super) fn is_up_to_date_with(&self, response: &PartitionResponse) -> bool {
        self.high_watermark >= response.high_watermark.min(self.log_end)
            && self.log_start >= response.log_start
    }

    /// Whether both positions have the same log end offset and last epoch.
    pub(super) fn has_same_end(&self, other: &Position) -> bool {
        (self.log_end, self.last_epoch) == (other.log_end, other.last_epoch)
    }

    /// Whether both positions produce the same entry in a fetch request.
    pub(super) fn has_same_request(&self, other: &Position) -> bool {
        self.has_same_end(other) && self.log_start == other.log_start
    }
}
