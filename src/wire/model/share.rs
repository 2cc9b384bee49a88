//! The durable delivery state of share groups (KIP-932).
//!
//! A *share-partition* is one partition as one share group sees it. Its leader decides the state of
//! each record, and the share coordinator stores it. The group coordinator creates and deletes it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId, shown};

/// Identifies a share-partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartitionKey {
    /// The group id.
    pub group: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
}

impl SharePartitionKey {
    /// Returns `group:topicId:partition`, the key of FindCoordinator. Its hash selects the
    /// partition of `__share_group_state`.
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

impl fmt::Display for SharePartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = shown(&self.group);
        write!(f, "{group}:{}:{}", self.topic_id, self.partition)
    }
}

/// The state of a record in a share-partition (Kafka's `RecordState`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum DeliveryState {
    /// The record can be delivered.
    Available = 0,
    /// A member holds the record's lock. This state is not stored.
    Acquired = 1,
    /// A member accepted the record.
    Acknowledged = 2,
    /// The record is being written to the dead-letter topic (KIP-1191).
    Archiving = 3,
    /// The record will not be delivered again.
    Archived = 4,
}

impl DeliveryState {
    /// Returns the state's number in requests and records.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// Returns the state with this number, if Kafka defines one.
    pub const fn from_code(code: i8) -> Option<DeliveryState> {
        match code {
            0 => Some(DeliveryState::Available),
            1 => Some(DeliveryState::Acquired),
            2 => Some(DeliveryState::Acknowledged),
            3 => Some(DeliveryState::Archiving),
            4 => Some(DeliveryState::Archived),
            _ => None,
        }
    }
}

/// A range of offsets with the same state and delivery count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateBatch {
    /// The first offset of the range.
    pub first_offset: Offset,
    /// The last offset of the range, inclusive.
    pub last_offset: Offset,
    /// The state of the records.
    pub state: DeliveryState,
    /// How often the records have been delivered.
    pub delivery_count: i16,
}

/// The stored state of a share-partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareState {
    /// Increases when the group coordinator initializes the state again.
    pub state_epoch: i32,
    /// All records before this offset are finished. `None` until the leader has applied
    /// `share.auto.offset.reset` and written the result.
    pub start_offset: Option<Offset>,
    /// Sorted, disjoint and not before the start offset. Offsets between batches have no stored
    /// state, and are available.
    pub batches: Vec<StateBatch>,
    /// The leader epoch in which the offsets were last written. If the log's records of that epoch
    /// end before [`Self::end_offset`], the log has been truncated. `None` if Kafka or an earlier
    /// release wrote the state.
    pub log_epoch: Option<LeaderEpoch>,
}

impl ShareState {
    /// Returns the offset after the last record that has a stored state.
    pub fn end_offset(&self) -> Option<Offset> {
        let last = self.batches.last();
        last.map(|batch| Offset(batch.last_offset.0.saturating_add(1)))
            .or(self.start_offset)
    }
}

/// The newest leader epochs of a log, each with its start offset, oldest first. Two logs have the
/// same records up to the end of the last epoch that both have.
pub type EpochStarts = Vec<(LeaderEpoch, Offset)>;

/// As the first of [`EpochStarts`], stands for the omitted epochs of the records in the remote tier.
#[doc(hidden)]
pub const TIERED_EPOCHS: LeaderEpoch = LeaderEpoch::NONE;

/// The maximum length of [`EpochStarts`] in a request.
pub const EPOCH_STARTS_MAX: usize = 256;

/// A change to the stored state of a share-partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateWrite {
    /// The epoch that the leader read. Any other than the stored epoch is fenced.
    pub state_epoch: i32,
    /// The partition's leader epoch. An older one than the stored epoch is fenced.
    pub leader_epoch: LeaderEpoch,
    /// The new start offset, or `None` to keep the stored one.
    pub start_offset: Option<Offset>,
    /// The number of acknowledged and archived records from the start offset on (KIP-1226), or -1
    /// if it is unknown.
    pub delivery_complete_count: i32,
    /// The changed ranges. Where they overlap the stored state, a finished record stays finished.
    /// Otherwise the higher delivery count wins, and then the higher state.
    pub batches: Vec<StateBatch>,
}

/// The stored state of a share-partition without its batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateSummary {
    /// Whether there is no state. A coordinator of an earlier release never sets this.
    pub is_missing: bool,
    /// See [`ShareState::state_epoch`]. Without state, the epoch of a recent deletion, or 0.
    pub state_epoch: i32,
    /// The newest leader epoch that has read or written the state.
    pub leader_epoch: LeaderEpoch,
    /// `None` if there is no state, or no start offset yet.
    pub start_offset: Option<Offset>,
    /// See [`StateWrite::delivery_complete_count`].
    pub delivery_complete_count: i32,
}

/// The reason why a request to the share coordinator did not succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShareStateError {
    /// The request did not take effect, and never will.
    #[error("the share coordinator did not apply the request: {0}")]
    Rejected(ErrorCode),
    /// The request may have taken effect, or may still do so. The code is the last attempt's.
    #[error("the outcome of a request to the share coordinator is unknown: {0}")]
    Unknown(ErrorCode),
}

impl ShareStateError {
    /// Returns the error code of the last attempt.
    pub const fn code(self) -> ErrorCode {
        match self {
            ShareStateError::Rejected(code) | ShareStateError::Unknown(code) => code,
        }
    }
}

/// The records of a share-partition that its leader holds back until they are due.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Waiting {
    /// The number of records that wait after a failed delivery.
    pub in_backoff: i64,
    /// The number of records that wait for their timestamp.
    pub scheduled: i64,
    pub next_due: Option<Timestamp>,
    /// The lowest offset that can hold an unfinished record which does not wait.
    pub first_ready: Offset,
    /// Whether the limit is reached, so that later records are held back even if they are due.
    pub is_full: bool,
}

impl Waiting {
    pub fn records(&self) -> i64 {
        self.in_backoff.saturating_add(self.scheduled)
    }

    /// Sums two partitions. The offset of the result has no meaning.
    #[must_use]
    pub fn plus(self, other: Waiting) -> Waiting {
        Waiting {
            in_backoff: self.in_backoff.saturating_add(other.in_backoff),
            scheduled: self.scheduled.saturating_add(other.scheduled),
            next_due: self.next_due.into_iter().chain(other.next_due).min(),
            is_full: self.is_full || other.is_full,
            ..self
        }
    }
}
