//! The messages between a partition actor and its log actor.
//!
//! Invariant: the log only sends events, never requests, and sends them in the order in which they
//! happened.

use std::ops::Range;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;

use super::requests::{Append, AppendInfo, AppendReply, DeleteRecordsError};
use crate::deletion_hold::Permit;
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use milena_replication::fetcher::Position;
use milena_replication::{Acks, EndedTransaction, Leadership, Transactions, Truncation};
use milena_storage::producer_state::SequenceError;
use milena_storage::{AppendError, Log, LogConfig, LogReader};
use milena_wire::model::mirror::CopyBoundary;
use milena_wire::model::{LeaderEpoch, Moment, Offset};

/// Appends a batch that the partition has accepted. Rejected unless the log is the leader's in the
/// same epoch.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AppendToLog {
    pub append: Append,
    /// The leader epoch to write into the batch.
    pub epoch: LeaderEpoch,
    /// If the log does not know the producer, the batch must not start above this sequence.
    pub first_sequence_max: Option<i32>,
}

impl AppendToLog {
    /// Whether the batch would add a producer to the log, and may not.
    pub(super) fn adds_excess_producer(&self, log: &Log) -> bool {
        let header = &self.append.batch.header;
        !self.append.may_add_producer
            && header.has_producer_id()
            && log.producers().get(header.producer_id).is_none()
    }

    /// Rejects the first batch of a producer if an earlier one is missing.
    pub(super) fn check_first_sequence(&self, log: &Log) -> Result<(), SequenceError> {
        let header = &self.append.batch.header;
        let is_unknown = || log.producers().get(header.producer_id).is_none();
        // An unknown producer must start with its unconfirmed batch, whose sequence is lower.
        let previous = || header.base_sequence.saturating_sub(1);
        let sequence_max =
            (self.append.follows_unconfirmed.then(previous)).or(self.first_sequence_max);
        match sequence_max {
            Some(max) if header.base_sequence > max && is_unknown() => {
                Err(SequenceError::OutOfOrder {
                    producer_id: header.producer_id,
                    sequence: header.base_sequence,
                    last_sequence: max.saturating_sub(1),
                })
            }
            _ => Ok(()),
        }
    }
}

/// Appends a transaction marker, under the same conditions as [`AppendToLog`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct AppendMarker {
    pub marker: AppendToLog,
    /// Whether the marker's producer epoch is higher than that of the transaction's records
    /// (transaction version 2).
    pub is_raised: bool,
}

/// Advances the log start offset. The partition has already validated the request.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MoveLogStart {
    /// The new log start offset.
    pub before: Offset,
    pub permit: Permit,
    /// Whether later records replace the deleted ones, and must therefore be flushed first. If that
    /// fails, the log start offset stays.
    pub flush_first: bool,
    /// The DeleteRecords request, if one caused this.
    pub caller: Option<PendingDelete>,
}

/// A DeleteRecords request that waits for the leader and its followers to delete the records.
pub struct PendingDelete {
    /// When the request times out.
    pub deadline: Moment,
    pub slot: Slot<Result<Offset, DeleteRecordsError>>,
}

/// Returns the position from which a follower fetches.
///
/// Unlike a view of the log, it includes the appends and truncations of earlier leader epochs that
/// are still waiting for the disk.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReadPosition {
    /// The leader epoch in which the partition is followed.
    pub epoch: LeaderEpoch,
    /// Receives the reply once the log satisfies the topic's flush policy.
    pub slot: Slot<FollowerReply>,
}

/// Appends the batches of a leader's fetch response unchanged.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Replicate {
    /// The fetch offset, which must still be the log end offset.
    pub from: Offset,
    /// The batches. May be empty.
    pub bytes: Bytes,
    /// The leader epoch in which they were fetched.
    pub epoch: LeaderEpoch,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start_offset: Offset,
    /// Whether the batches belong to a mirror's copy. The partition sets it.
    pub is_mirrored: bool,
    /// Receives the reply once the batches satisfy the topic's flush policy.
    pub slot: Slot<FollowerReply>,
}

/// Truncates a log that diverges from the leader's.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Truncate {
    pub to: Truncation,
    /// The leader epoch in which the truncation was decided.
    pub epoch: LeaderEpoch,
    pub slot: Slot<FollowerReply>,
}

/// The log's position after a follower operation.
pub type FollowerReply = Result<Position, NotFollowed>;

/// The reason why a follower operation was not applied.
#[derive(Debug, thiserror::Error)]
pub enum NotFollowed {
    /// The leader epoch has changed, or this broker is the leader now.
    #[error("this broker is not a follower in that leader epoch")]
    OtherEpoch,
    /// The log has changed since the batches were requested.
    #[error("the batches were fetched from offset {from}, but the log now ends at {log_end}")]
    Moved { from: Offset, log_end: Offset },
    /// A mirror stops before producers would be rejected.
    #[error("the disk is nearly full, and the rest is kept for local topics")]
    NoRoom,
    /// The log rejected the operation or failed.
    #[error(transparent)]
    Log(#[from] AppendError),
}

/// Applies a new topic configuration.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reconfigure(pub Arc<LogConfig>);

/// Tells the log of a mirror partition how far its promotion has come. It precedes the role in the
/// leader epoch that the promotion starts.
#[derive(Message)]
#[rtype(result = "()")]
pub struct FollowPromotion {
    pub boundary: Option<CopyBoundary>,
    /// Whether all batches must be flushed before they count as stored, whatever the flush policy.
    pub is_sealing: bool,
}

/// Sets the log's role and leader epoch. It is ordered with the partition's other messages, so an
/// operation that was accepted in one epoch never runs in another.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ChangeRole(pub Leadership);

/// Makes the log that of a mirror partition's leader in this epoch. It then appends the source's
/// batches like a follower, and does not record the epoch, which has no batches.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LeadMirror(pub LeaderEpoch);

/// Registers the partition that receives the log's events.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReportTo(pub Recipient<FromLog>);

/// An event that a log sends to its partition.
#[derive(Message)]
#[rtype(result = "()")]
pub enum FromLog {
    /// Transactions began or ended. Sent before the event for the batch that caused it.
    Transactions(Transactions),
    /// A producer's batch was appended.
    Appended(Appended),
    /// The log has switched to a new epoch as the leader.
    Led {
        epoch: LeaderEpoch,
        /// The log end offset at the start of the epoch.
        end: Offset,
    },
    /// The log has run all operations before a [`ReadPosition`].
    Position {
        /// The log end offset.
        end: Offset,
        slot: Slot<FollowerReply>,
    },
    /// The leader's batches were appended.
    Replicated(Replicated),
    /// The log was truncated because it diverged from the leader's.
    Truncated {
        /// The new log end offset.
        end: Offset,
        slot: Slot<FollowerReply>,
    },
    /// The records at these offsets count as stored only once they are flushed.
    FlushOwed(Range<Offset>),
    /// The log is flushed up to this offset.
    OnDisk(Offset),
    /// The log start offset has advanced, but is not checkpointed yet.
    StartMoved {
        /// The requested offset.
        before: Offset,
        /// The resulting log start offset.
        start: Offset,
        caller: PendingDelete,
    },
    /// Retention has deleted segments, which moves the log start offset.
    SegmentsDeleted,
    /// The log has moved to another log directory.
    Moved {
        /// The reader for the new location.
        reader: LogReader,
        /// The disk threads of that directory.
        threads: DiskThreads,
    },
    /// An append failed for lack of disk space. The next one may succeed.
    NoSpace,
    /// The log has failed or stopped, so pending flushes will never complete.
    Failed,
    /// The log is offline until the broker restarts, although its directory may still work.
    Broken,
}

/// An appended batch. The partition decides when to acknowledge it.
pub struct Appended {
    /// The offset of its first record.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// Whether the topic's flush policy requires a flush before the batch counts as stored.
    pub flush_owed: bool,
    pub acks: Acks,
    pub deadline: Moment,
    /// The leader epoch in which the batch was accepted.
    pub epoch: LeaderEpoch,
    /// The bytes that became readable; zero for a duplicate.
    pub bytes: usize,
    pub slot: Slot<AppendReply>,
    /// The reply to send once the write meets its `acks`.
    pub info: AppendInfo,
}

/// Batches appended by a follower. The partition decides when to reply to the fetcher.
pub struct Replicated {
    /// The previous log end offset.
    pub start: Offset,
    /// The new log end offset.
    pub end: Offset,
    /// Whether the topic's flush policy requires a flush before the batches count as stored.
    pub flush_owed: bool,
    pub bytes: usize,
    /// The transactions after the append, or `None` if there were no batches.
    pub transactions: Option<Transactions>,
    pub slot: Slot<FollowerReply>,
}

/// Advances the log's high watermark and returns its open and uncommitted transactions.
pub(crate) fn transactions_of(log: &mut Log, high_watermark: Offset) -> Transactions {
    log.advance_high_watermark(high_watermark);
    let producers = log.producers();
    let ended = producers.ended_transactions();
    Transactions {
        first_open: producers.first_undecided_offset(),
        ended: ended
            .map(|(first_offset, marker)| EndedTransaction {
                first_offset,
                marker,
            })
            .collect(),
    }
}
