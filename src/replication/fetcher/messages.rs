//! What the machine of a fetcher is told, and what it answers.

use std::time::Duration;

use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, TopicId};

/// The limits of fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchLimits {
    /// `replica.fetch.max.bytes`: the most bytes of one partition.
    pub partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`: the most bytes of all of them.
    pub bytes_max: i32,
    /// `replica.fetch.min.bytes`: how many bytes a fetch waits for.
    pub bytes_min: i32,
    /// `replica.fetch.wait.max.ms`: how long at the most.
    pub wait_max: Duration,
    /// `replica.fetch.backoff.ms`: how long a partition is left alone at the most after a failure.
    pub backoff: Duration,
}

/// A partition, by the id of its topic and its index.
pub type PartitionKey = (TopicId, i32);

/// Where the log of a follower stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Where it begins.
    pub log_start: Offset,
    /// Where it ends, and is fetched from.
    pub log_end: Offset,
    /// The leader epoch of its last record, if there is one.
    pub last_epoch: Option<LeaderEpoch>,
    /// Up to where it knows records to be committed.
    pub high_watermark: Offset,
}

/// What the leader remembers, as a fetch names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FetchSession {
    /// Its number, 0 for none.
    pub id: i32,
    /// How many fetches it has seen; with 0 all is told anew, and another one begins.
    pub epoch: i32,
}

impl FetchSession {
    pub(super) fn is_open(self) -> bool {
        self.epoch != 0
    }

    /// After an answer that names this session.
    pub(super) fn answered(self, id: i32) -> FetchSession {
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

/// The next fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// What it goes on with.
    pub session: FetchSession,
    /// The partitions of which the leader is told where they stand, those first that have waited longest
    /// for records.
    pub partitions: Vec<(PartitionKey, LeaderEpoch, Position)>,
    /// Those that it is to forget.
    pub forgotten: Vec<PartitionKey>,
}

/// How a fetch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchEnd {
    /// The leader answered, and goes on with this session, or with none (0).
    Answered(i32),
    /// The leader does not remember the session.
    SessionLost,
    /// There was no answer, or one that makes no sense.
    Failed,
}

/// What a leader answered about one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchAnswer {
    /// [`ErrorCode::None`] if it could be read.
    pub error: ErrorCode,
    /// Up to where the leader knows records to be committed.
    pub high_watermark: Offset,
    /// Where its log begins.
    pub log_start: Offset,
    /// The last epoch that both logs may have in common, and where it ended there.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Whether records came with it.
    pub has_records: bool,
}

/// Something to be done with the log of one partition; the machine is told where it stands afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    /// The partition.
    pub key: PartitionKey,
    /// The leader epoch in which it is followed.
    pub epoch: LeaderEpoch,
    /// What to do.
    pub step: Step,
    /// Tells this following of the partition from those before it.
    pub(super) number: u64,
}

/// See [`Task`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Only look where it stands.
    Look,
    /// Append what came, which may be nothing, and believe the leader.
    Append {
        /// Up to where the leader knows records to be committed.
        high_watermark: Offset,
        /// Where its log begins.
        log_start: Offset,
    },
    /// Cut it back to where it may be the same as the leader's; see
    /// [`truncation_offset`](crate::truncation_offset).
    Truncate((LeaderEpoch, Offset)),
    /// It ends outside the leader's log: ask the leader for its bounds, and go on within them.
    Realign,
}

impl Position {
    /// Whether the log need not be told what the leader says without records.
    pub(super) fn knows(&self, answer: &FetchAnswer) -> bool {
        self.high_watermark >= answer.high_watermark.min(self.log_end)
            && self.log_start >= answer.log_start
    }

    /// Whether a leader would answer the same.
    pub(super) fn is_at(&self, other: &Position) -> bool {
        (self.log_end, self.last_epoch) == (other.log_end, other.last_epoch)
    }

    /// Whether the leader is told the same of both.
    pub(super) fn is_asked_as(&self, other: &Position) -> bool {
        self.is_at(other) && self.log_start == other.log_start
    }
}
