//! What is known of a log before it is opened, and what opening it found.

use std::path::PathBuf;

use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::ProducerStates;
use crate::scrub::damage::Damage;
use crate::segment::SegmentInfo;
use crate::time_index::TimeEntry;
use milena_wire::model::{Offset, Timestamp, TopicId};

/// What is known about a log from outside of its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryInput {
    /// From `recovery-point-offset-checkpoint`; zero when there is no entry.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`; zero when there is no entry.
    pub log_start_offset: Offset,
    /// Whether the directory was closed properly.
    pub clean_shutdown: bool,
    /// Written into `partition.metadata` when the directory is made.
    pub topic_id: Option<TopicId>,
    /// Any number: where the jitter of segment rolls comes from.
    pub random: u64,
}

impl RecoveryInput {
    /// A log that nothing is known about.
    pub fn unknown() -> RecoveryInput {
        RecoveryInput {
            recovery_point: Offset::ZERO,
            log_start_offset: Offset::ZERO,
            clean_shutdown: false,
            topic_id: None,
            random: 0,
        }
    }
}

/// What opening a log found and did, for the log of the broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Segments there are.
    pub segments: usize,
    /// Segments whose batches were all read and checked.
    pub segments_scanned: usize,
    /// Bytes that were read and checked.
    pub bytes_scanned: u64,
    /// Bytes behind the last whole batch that were cut off.
    pub bytes_cut: u64,
    /// What was wrong there.
    pub cut_because: Option<String>,
    /// Segments whose indexes were made anew although nothing was to be recovered.
    pub indexes_rebuilt: usize,
    /// Scanned segments whose index files had entries that their batches do not bear out.
    pub indexes_wrong: usize,
    /// Names in the directory that mean nothing there. They are left alone.
    pub strange: Vec<String>,
    /// Files that could not be part of the log any more and were renamed, not deleted.
    pub set_aside: Vec<PathBuf>,
    /// Batches that were read to know the producers again.
    pub batches_replayed: u64,
    /// What is damaged below the recovery point; it was left as it is.
    pub damages: Vec<Damage>,
    /// Segments that seem damaged and must be inspected.
    pub suspects: Vec<Offset>,
}

/// The active segment, as far as only its writer needs to know.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActiveFacts {
    /// The max timestamp of the first batch, which time-based rolling counts from.
    pub(crate) first_timestamp: Option<Timestamp>,
    /// The last entry of the time index.
    pub(crate) last_time_entry: Option<TimeEntry>,
}

/// What a log is made of after recovery.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) segments: Vec<SegmentInfo>,
    pub(crate) active: Option<ActiveFacts>,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) recovery_point: Offset,
    pub(crate) epochs: LeaderEpochs,
    /// Whether they are not what the checkpoint says.
    pub(crate) epochs_changed: bool,
    pub(crate) producers: ProducerStates,
    /// Names of small files that were written and not flushed.
    pub(crate) unflushed_files: Vec<Box<str>>,
    pub(crate) report: RecoveryReport,
}
