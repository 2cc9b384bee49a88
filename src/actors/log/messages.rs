//! What a partition asks its log, and what the log tells it.
//!
//! Invariant: the log asks nothing of its partition, and all it tells comes in the order in which it
//! happened.

use std::sync::Arc;

use actix::prelude::*;

use super::following::FollowerReply;
use crate::partition::messages::{Append, AppendAnswer, AppendReply, DeleteRecordsError};
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use milena_replication::{Acks, EndedTransaction, Leadership, Transactions};
use milena_storage::producer_state::SequenceError;
use milena_storage::{Log, LogConfig, LogReader};
use milena_wire::model::{LeaderEpoch, Moment, Offset};

/// Append a batch under an epoch; the partition has judged it. Refused when the log is led in another
/// one, or not at all.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AppendToLog {
    /// What the partition was asked.
    pub append: Append,
    /// The leader epoch to write.
    pub epoch: LeaderEpoch,
    /// If the log does not know the producer, the batch must not start above this sequence.
    pub first_sequence_max: Option<i32>,
}

impl AppendToLog {
    /// Rejects the first batch of a producer if an earlier one is missing.
    pub(super) fn check_first_sequence(&self, log: &Log) -> Result<(), SequenceError> {
        let header = &self.append.batch.header;
        let is_unknown = || log.producers().get(header.producer_id).is_none();
        match self.first_sequence_max {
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

/// Append the marker that ends a transaction, on the same terms.
#[derive(Message)]
#[rtype(result = "()")]
pub struct AppendMarker {
    /// The marker, and who waits for it.
    pub marker: AppendToLog,
    /// Whether its epoch lies above that of the transaction's records (transaction version 2).
    pub is_raised: bool,
}

/// Move the log's start forward. The partition has judged it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct MoveLogStart {
    /// The new start.
    pub before: Offset,
    /// Who waits for it, if somebody does.
    pub caller: Option<Deleter>,
}

/// Who waits until records are deleted, here and in the logs of followers.
pub struct Deleter {
    /// When it is answered all the same.
    pub deadline: Moment,
    /// Where the answer goes.
    pub slot: Slot<Result<Offset, DeleteRecordsError>>,
}

/// The topic's settings changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reconfigure(pub Arc<LogConfig>);

/// What this broker is to the partition from now on. Told by the partition's actor, in order with
/// what it asks, so that nothing it judged in one leader epoch is done in another.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ChangeRole(pub Leadership);

/// The partition, which is told of everything from now on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ReportTo(pub Recipient<FromLog>);

/// What a log tells its partition.
#[derive(Message)]
#[rtype(result = "()")]
pub enum FromLog {
    /// Transactions began or ended; told before the batch that did it.
    Transactions(Transactions),
    /// A batch is in the log.
    Appended(Appended),
    /// The log is led in this epoch now, and ends there.
    Led {
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// The offset of the next record.
        end: Offset,
    },
    /// Batches that the leader sent are in the log.
    Replicated(Replicated),
    /// The log was cut back, because the leader has another history.
    Truncated {
        /// Where it ends now.
        end: Offset,
        /// Where the answer goes.
        slot: Slot<FollowerReply>,
    },
    /// The log is on disk up to this offset.
    OnDisk(Offset),
    /// The log starts here now, as it was asked to, but no checkpoint says so yet.
    StartMoved {
        /// What was to be deleted.
        before: Offset,
        /// Its first offset.
        start: Offset,
        /// Who waits for it.
        caller: Deleter,
    },
    /// Retention has deleted segments, which moves the log start offset.
    SegmentsDeleted,
    /// The log lives in another log directory now.
    Moved {
        /// Reads it there.
        reader: LogReader,
        /// The disk threads of that directory.
        threads: DiskThreads,
    },
    /// There was no space for a batch. There may be for the next one.
    NoSpace,
    /// The log failed: what waits for the disk will never be known to be safe.
    Failed,
    /// The log takes nothing before the next start of the broker, though its directory may work.
    Broken,
}

/// A batch is in the log. The partition knows when its caller may be answered.
pub struct Appended {
    /// The offset of its first record.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// Whether the topic's flush policy wants it on disk before it counts.
    pub flush_owed: bool,
    /// As the caller asked.
    pub acks: Acks,
    /// As the caller asked.
    pub deadline: Moment,
    /// The leader epoch in which it was accepted.
    pub epoch: LeaderEpoch,
    /// How many bytes became readable; zero for a duplicate.
    pub bytes: usize,
    /// Where the answer goes.
    pub slot: Slot<AppendReply>,
    /// The answer, once it may be given.
    pub answer: AppendAnswer,
}

/// Batches that the leader sent are in the log. The partition knows when that may be answered.
pub struct Replicated {
    /// Where the log ended before.
    pub start: Offset,
    /// Where it ends now.
    pub end: Offset,
    /// Whether the topic's flush policy wants them on disk before they count.
    pub flush_owed: bool,
    /// How many bytes they are.
    pub bytes: usize,
    /// Those there are with them; none when there were no batches.
    pub transactions: Option<Transactions>,
    /// Where the answer goes.
    pub slot: Slot<FollowerReply>,
}

/// The transactions of a log that is committed up to `high_watermark`.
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
