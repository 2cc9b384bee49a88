//! What a partition can be asked, and what it answers. `api` asks through `partition/host`.

use std::sync::Arc;

use actix::{Message, Recipient};

use super::delayed_fetch::FetchWaker;
use super::replica_watch::WatchedBy;
use super::throttles::Throttles;
use super::verifying::Transaction;
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use milena_coordination::transaction::messages::TransactionError;
use milena_replication::{Acks, AppendRefusal, FetchRefusal, WriteOutcome};
use milena_storage::{AppendError, LogReader, ReadError, ReadPlan, StorageError};
use milena_telemetry::topic_metrics::TopicCounters;
use milena_wire::model::{
    BrokerId, LeaderEpoch, Moment, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId,
};
use milena_wire::protocol::fetch::AbortedTransaction;
use milena_wire::record::ValidBatch;

/// One partition of one topic, by identity.
pub type PartitionKey = (TopicId, i32);

/// Append one batch that has passed request validation.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Append {
    /// The batch.
    pub batch: ValidBatch,
    /// The transaction of a transactional batch, whose coordinator must know of it; none when that was
    /// seen to already.
    pub transaction: Option<Arc<Transaction>>,
    /// How many replicas must have it before the answer.
    pub acks: Acks,
    /// The leader epoch the asker believes in; in another one nothing is stored. For coordinators, whose
    /// decisions stand on what they read in that epoch.
    pub current_epoch: Option<LeaderEpoch>,
    /// When a caller who still waits is answered all the same.
    pub deadline: Moment,
    /// Where the answer goes.
    pub slot: Slot<AppendReply>,
}

/// See [`Append`].
pub type AppendReply = Result<AppendAnswer, WriteError>;

/// A batch that is stored as safely as was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendAnswer {
    /// The offset of its first record; of the original, when it was a duplicate.
    pub base_offset: Offset,
    /// The time of the append when the topic stamps records itself, else `Timestamp::NONE`.
    pub log_append_time: Timestamp,
    /// Where the log starts.
    pub log_start_offset: Offset,
}

/// Why a batch is not stored, or not known to be.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// Refused before anything was stored.
    #[error(transparent)]
    Refused(#[from] AppendRefusal),
    /// The log refused it: nothing was stored.
    #[error(transparent)]
    Log(#[from] AppendError),
    /// Its transaction does not have the partition: nothing was stored.
    #[error("Unable to verify the partition has been added to the transaction: {0}")]
    NotInTransaction(TransactionError),
    /// Stored here, but it did not become as safe as was asked for. Never `Done`.
    #[error("{0}")]
    Ended(WriteOutcome),
}

/// End a producer's transaction in the partition. Answered when the marker is committed; one that is
/// written twice does no harm.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WriteMarker {
    /// What it says.
    pub marker: Marker,
    /// When a caller who still waits is answered all the same.
    pub deadline: Moment,
    /// Where the answer goes.
    pub slot: Slot<AppendReply>,
}

/// Hand every [`WriteMarker`] to this coordinator from now on, which sees to it in its turn: for the
/// partitions of `__consumer_offsets`, whose groups must know of it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HandMarkersTo(pub Recipient<WriteMarker>);

/// Write a marker that was handed over. Answered when the log took it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WriteHandedMarker {
    /// What it says.
    pub marker: Marker,
    /// The leader epoch of the coordinator; in another one nothing is stored.
    pub current_epoch: LeaderEpoch,
    /// When a caller who still waits is answered all the same.
    pub deadline: Moment,
    /// Where the answer goes.
    pub slot: Slot<AppendReply>,
}

/// The end of a transaction, as its coordinator tells each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// Whose transaction ends.
    pub producer_id: ProducerId,
    /// The producer's epoch. With transaction version 2 it lies above that of the transaction's records.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch in which the coordinator has its partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// Committed, or else aborted.
    pub committed: bool,
    /// The transaction version of the producer's client.
    pub transaction_version: i8,
}

/// Read from an offset on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    /// From where.
    pub offset: Offset,
    /// At most this many bytes, but for the first batch when `whole_first_batch`.
    pub bytes_max: usize,
    /// Whether the first batch comes whole however large it is (KIP-74).
    pub whole_first_batch: bool,
    /// Whether only committed data is wanted.
    pub committed_only: bool,
    /// Whether a follower may answer, too (KIP-392).
    pub any_replica: bool,
    /// Replicas that are nearer to the reader than the leader, to be sent to.
    pub nearer: Vec<BrokerId>,
    /// The replica that reads, up to the log's end.
    pub replica: Option<FetchingReplica>,
    /// Where the replica's own log begins.
    pub replica_log_start: Offset,
    /// The session of the replica, which is told when there is more than was found now.
    pub watch: Option<WatchedBy>,
    /// The leader epoch the reader believes in.
    pub current_epoch: Option<LeaderEpoch>,
    /// The epoch of the record the reader has before `offset` (KIP-595's divergence check).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Told when more becomes readable than was found now.
    pub waker: Option<FetchWaker>,
    /// Where the answer goes.
    pub slot: Slot<ReadReply>,
}

/// A replica that fetches from its leader, as it names itself. One with a negative id is a tool that
/// looks at what replicas see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchingReplica {
    /// The broker.
    pub id: BrokerId,
    /// The epoch in which it is registered, -1 when it does not say (KIP-903).
    pub broker_epoch: i64,
}

/// See [`Read`].
pub type ReadReply = Result<ReadAnswer, ReadFailure>;

/// What a partition tells a reader.
#[derive(Debug)]
pub struct ReadAnswer {
    /// The bytes, to be read by the asker; empty when there is nothing yet.
    pub plan: ReadPlan,
    /// Where to read bytes that may be cold.
    pub threads: DiskThreads,
    /// Where to count what is given of them.
    pub counters: Arc<TopicCounters>,
    /// Whose leaders' throttle has counted all of them, for a replica that is not in sync.
    pub throttles: Option<Arc<Throttles>>,
    /// Aborted transactions within the bytes, for readers of committed data.
    pub aborted: Vec<AbortedTransaction>,
    /// Up to where records are committed.
    pub high_watermark: Offset,
    /// Up to where no transaction is open.
    pub last_stable_offset: Offset,
    /// Where the log starts.
    pub log_start_offset: Offset,
    /// The replica to read from instead; nothing was read then.
    pub nearest: Option<BrokerId>,
    /// The replica's session need not ask again before it is told.
    pub is_watched: bool,
    /// This leader does not know yet what is committed of what it found.
    pub is_settling: bool,
    /// The reader's log diverged: the last common epoch at the most, and where it ends.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

/// Why a read is refused.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// Not the leader, or an epoch that does not fit.
    #[error(transparent)]
    Refused(#[from] FetchRefusal),
    /// The offset lies outside the log, or the log cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
}

impl From<StorageError> for ReadFailure {
    fn from(error: StorageError) -> ReadFailure {
        ReadFailure::Log(error.into())
    }
}

/// Ask for a view of the partition, for questions that may read files: the asker answers them
/// itself, on the directory's disk threads.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Look {
    /// The leader epoch the asker believes in.
    pub current_epoch: Option<LeaderEpoch>,
    /// Whether any replica will do, not only the leader.
    pub any_replica: bool,
    /// Where the answer goes.
    pub slot: Slot<Result<View, FetchRefusal>>,
}

/// See [`Look`].
#[derive(Debug, Clone)]
pub struct View {
    /// Reads the log without asking its actor.
    pub log: LogReader,
    /// Up to where records are committed.
    pub high_watermark: Offset,
    /// Up to where no transaction is open.
    pub last_stable_offset: Offset,
    /// This leader does not know yet which of the records it found are committed.
    pub is_settling: bool,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// Where to run what can block.
    pub threads: DiskThreads,
}

/// Tell this listener of every move of the high watermark from now on.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Listen {
    /// Who is told.
    pub listener: Recipient<HighWatermarkMoved>,
}

/// Registers the replica fetcher of a follower, replacing the previous one.
#[derive(Message)]
#[rtype(result = "()")]
pub struct FetchedBy(pub actix::WeakRecipient<LogStartMoved>);

/// Retention has moved the log start offset of this follower.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct LogStartMoved(pub PartitionKey);

/// The high watermark rose to here.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct HighWatermarkMoved(pub Offset);

/// Delete the records before an offset; `None` means up to the high watermark.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeleteRecords {
    /// The new log start offset.
    pub before: Option<Offset>,
    /// When the caller is answered all the same, if followers have not deleted them by then.
    pub deadline: Moment,
    /// Where the answer goes: the low watermark.
    pub slot: Slot<Result<Offset, DeleteRecordsError>>,
}

/// Why records were not deleted.
#[derive(Debug, thiserror::Error)]
pub enum DeleteRecordsError {
    /// Not the leader.
    #[error(transparent)]
    Refused(#[from] FetchRefusal),
    /// The offset lies beyond the high watermark, or is negative.
    #[error("the offset {asked} lies outside the committed range, which ends at {high_watermark}")]
    OutOfRange {
        /// What was asked.
        asked: Offset,
        /// Up to where records are committed.
        high_watermark: Offset,
    },
    /// The log could not be changed.
    #[error(transparent)]
    Log(#[from] StorageError),
    /// The leader has deleted them, and not all of its followers.
    #[error("the followers have not deleted the records in time")]
    TimedOut,
}

/// A producer a partition remembers (DescribeProducers, KIP-664).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescribedProducer {
    /// Which.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The last sequence number of its last batch.
    pub last_sequence: i32,
    /// The largest timestamp of its last batch.
    pub last_timestamp: Timestamp,
    /// The epoch of the transaction coordinator that ended its last transaction; -1 for none.
    pub coordinator_epoch: i32,
    /// Where its open transaction starts.
    pub transaction_start: Option<Offset>,
}

/// List the producers the partition remembers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListProducers {
    /// Where the answer goes.
    pub slot: Slot<Result<Vec<DescribedProducer>, FetchRefusal>>,
}
