//! The requests that a partition actor handles, and their replies. Request handlers send them
//! through the partition router.

use actix::{Message, Recipient};

pub use super::cold_read::PlannedRead;
use super::delayed_fetch::FetchWaker;
use super::missing_segments::GapGuard;
use super::session_watch::WatchedBy;
use crate::log::messages::{NotFollowed, ReadPosition, Replicate, Truncate};
use crate::runtime::disk_threads::DiskThreads;
use crate::runtime::gather::Slot;
use milena_replication::{Acks, AppendRefusal, FetchRefusal};
use milena_storage::{LogReader, ReadError, ReadPlan, StorageError};
use milena_wire::model::{
    BrokerId, LeaderEpoch, Moment, Offset, ProducerEpoch, ProducerId, RemoteLog,
};

pub use crate::log::requests::{
    Append, AppendInfo, AppendReply, DeleteRecordsError, DescribedProducer, ListProducers,
    Transaction, WriteError,
};
pub use milena_replication::PartitionKey;

/// Ends a producer's transaction in the partition, and replies when the marker is committed. A
/// repeated marker is harmless.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WriteMarker {
    pub marker: Marker,
    /// When the write times out.
    pub deadline: Moment,
    pub slot: Slot<AppendReply>,
}

/// Makes a partition of `__consumer_offsets` forward every [`WriteMarker`] to its group
/// coordinator, which must apply it in order with the offset commits.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ForwardMarkersTo(pub Recipient<WriteMarker>);

/// Writes a marker that was forwarded to the group coordinator, and replies once it is appended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WriteForwardedMarker {
    pub marker: Marker,
    /// The leader epoch of the group coordinator; in any other, nothing is stored.
    pub current_epoch: LeaderEpoch,
    /// When the write times out.
    pub deadline: Moment,
    pub slot: Slot<AppendReply>,
}

/// The outcome of a transaction, as its coordinator sends it to each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: ProducerId,
    /// The producer epoch. Under transaction version 2 it is higher than that of the transaction's
    /// records.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// `true` for a commit, `false` for an abort.
    pub committed: bool,
    /// The transaction version of the producer's client.
    pub transaction_version: i8,
}

/// Plans a read for one partition of a fetch request.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    pub offset: Offset,
    /// The size limit, which the first batch may exceed if `whole_first_batch` is set.
    pub bytes_max: usize,
    /// Whether the first batch is returned regardless of its size (KIP-74).
    pub whole_first_batch: bool,
    /// Whether the isolation level is `read_committed`.
    pub committed_only: bool,
    /// Whether a follower may serve the read (KIP-392).
    pub any_replica: bool,
    /// The candidates for the preferred read replica: those closer to the client than the leader.
    pub nearer: Vec<BrokerId>,
    /// The fetching replica, which may read up to the log end offset.
    pub replica: Option<FetchingReplica>,
    /// The log start offset of the fetching replica.
    pub replica_log_start: Offset,
    /// The fetch session, to be notified when there are new records.
    pub watch: Option<WatchedBy>,
    /// The leader epoch in the request.
    pub current_epoch: Option<LeaderEpoch>,
    /// The epoch of the reader's record before `offset`, for the divergence check (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Notified of the bytes that become readable after this read.
    pub waker: Option<FetchWaker>,
    pub slot: Slot<ReadReply>,
}

/// The replica named in a fetch request. A negative id denotes a debugging tool that reads like a
/// replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchingReplica {
    pub id: BrokerId,
    /// The broker epoch, or -1 if the request has none (KIP-903).
    pub broker_epoch: i64,
}

/// The result of a [`Read`].
pub type ReadReply = Result<PlannedRead, ReadFailure>;

/// The reason why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// This broker is not the leader, or the leader epoch does not match.
    #[error(transparent)]
    Refused(#[from] FetchRefusal),
    /// The offset is out of range, or the log cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The records are damaged here, but another replica can repair them or take over.
    #[error("{0}; the records are being repaired")]
    Repairing(Box<milena_storage::Damage>),
    /// The log lacks the offset, and another in-sync replica may have it.
    #[error("the replica may have lost a segment, and is being compared with the others")]
    MayBeLost,
    /// A replica requested an offset that it must not copy, because it is in the remote tier.
    #[error("the offset has moved to tiered storage")]
    MovedToTier,
}

impl From<StorageError> for ReadFailure {
    fn from(error: StorageError) -> ReadFailure {
        ReadFailure::Log(error.into())
    }
}

/// Requests a [`View`] of the partition, for lookups that may read files. The caller runs those
/// itself, on the directory's disk threads.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GetView {
    /// The leader epoch in the request.
    pub current_epoch: Option<LeaderEpoch>,
    /// Whether a follower may reply.
    pub any_replica: bool,
    pub slot: Slot<Result<View, FetchRefusal>>,
}

/// Keeps new rounds of compaction from starting while the reply exists.
#[derive(Message)]
#[rtype(result = "()")]
pub struct PauseCompaction(pub Slot<milena_storage::CleaningHold>);

/// A snapshot of a partition's offsets, with a reader for its log.
#[derive(Debug, Clone)]
pub struct View {
    /// Reads the log without going through its actor.
    pub log: LogReader,
    /// The committed state of the remote tier, or `None` if the topic is not tiered.
    pub remote: Option<RemoteLog>,
    /// The start offset of the whole log, including the remote tier.
    pub log_start_offset: Offset,
    /// The start offset of `log` when the view was taken. `remote` covers the offsets below it.
    pub local_start_offset: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    /// Whether this is a new leader whose high watermark may still be stale.
    pub has_stale_high_watermark: bool,
    pub leader_epoch: LeaderEpoch,
    /// The threads for blocking reads.
    pub threads: DiskThreads,
    /// Set while the log may have lost segments.
    pub(crate) gap_guard: Option<GapGuard>,
    /// Whether the log is that of a mirror, and so has no batches of `leader_epoch`.
    pub(crate) is_copy: bool,
}

impl View {
    /// Whether the log may have lost segments, so that a search could miss records.
    pub fn may_lack_segments(&self) -> bool {
        self.gap_guard.is_some()
    }

    /// Like [`LogReader::plan_verified`], but returns `None` instead of skipping records that may be
    /// lost. Blocks.
    pub(crate) fn plan_complete(
        &self,
        from: Offset,
        bytes_max: usize,
        bound: Offset,
    ) -> Result<Option<ReadPlan>, ReadError> {
        if self.may_lack_segments() && from < self.local_start_offset {
            return Ok(None);
        }
        let plan = self.log.plan_verified(from, bytes_max, bound, true)?;
        let stops = |guard: &GapGuard| guard.stops(from, &plan);
        Ok((!self.gap_guard.as_ref().is_some_and(stops)).then_some(plan))
    }
}

/// Subscribes to high watermark changes until the leader epoch ends.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Listen {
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

/// The high watermark has advanced to this offset.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct HighWatermarkMoved(pub Offset);

/// Deletes the records before an offset.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeleteRecords {
    /// The new log start offset, or `None` for the high watermark.
    pub before: Option<Offset>,
    /// When the request times out if the followers have not deleted the records yet.
    pub deadline: Moment,
    /// Receives the low watermark.
    pub slot: Slot<Result<Offset, DeleteRecordsError>>,
}

/// A message that can be routed to a partition.
pub trait PartitionRequest: Message<Result = ()> + Send + 'static {
    /// Rejects the request, without any effect, because this broker does not lead the partition.
    fn refuse(self);

    /// Whether the request is rejected while the leader lease suspends the partition. Replication
    /// and coordinators are exempt, so that both continue when the lease is renewed in the same
    /// leader epoch.
    fn needs_lease(&self) -> bool {
        false
    }
}

impl PartitionRequest for Append {
    fn needs_lease(&self) -> bool {
        self.acks != Acks::Appended
    }

    fn refuse(self) {
        self.slot.reply(Err(AppendRefusal::NotLeader.into()));
    }
}

impl PartitionRequest for Read {
    fn needs_lease(&self) -> bool {
        self.replica.is_none()
    }

    fn refuse(self) {
        self.slot.reply(Err(FetchRefusal::NotLeader.into()));
    }
}

impl PartitionRequest for GetView {
    fn refuse(self) {
        self.slot.reply(Err(FetchRefusal::NotLeader));
    }
}

impl PartitionRequest for PauseCompaction {
    fn refuse(self) {}
}

impl PartitionRequest for DeleteRecords {
    fn needs_lease(&self) -> bool {
        true
    }

    fn refuse(self) {
        self.slot.reply(Err(FetchRefusal::NotLeader.into()));
    }
}

impl PartitionRequest for ListProducers {
    fn refuse(self) {
        self.slot.reply(Err(FetchRefusal::NotLeader));
    }
}

impl PartitionRequest for Listen {
    fn refuse(self) {}
}

impl PartitionRequest for ReadPosition {
    fn refuse(self) {
        self.slot.reply(Err(NotFollowed::OtherEpoch));
    }
}

impl PartitionRequest for Replicate {
    fn refuse(self) {
        self.slot.reply(Err(NotFollowed::OtherEpoch));
    }
}

impl PartitionRequest for Truncate {
    fn refuse(self) {
        self.slot.reply(Err(NotFollowed::OtherEpoch));
    }
}

impl PartitionRequest for FetchedBy {
    fn refuse(self) {}
}

impl PartitionRequest for WriteMarker {
    fn refuse(self) {
        self.slot.reply(Err(AppendRefusal::NotLeader.into()));
    }
}

impl PartitionRequest for ForwardMarkersTo {
    fn refuse(self) {}
}

impl PartitionRequest for WriteForwardedMarker {
    fn refuse(self) {
        self.slot.reply(Err(AppendRefusal::NotLeader.into()));
    }
}
