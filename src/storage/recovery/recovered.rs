//! The inputs and results of log recovery.

use std::path::PathBuf;

use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::ProducerStates;
use crate::scrub::damage::Damage;
use crate::segment::SegmentInfo;
use crate::time_index::TimeEntry;
use milena_wire::model::{Offset, Timestamp, TopicId};

/// The information about a log that is kept outside its partition directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryInput {
    /// From `recovery-point-offset-checkpoint`; zero when there is no entry.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`; zero when there is no entry.
    pub log_start_offset: Offset,
    /// Whether the log directory was shut down cleanly.
    pub clean_shutdown: bool,
    /// The topic id to write to `partition.metadata` when the directory is created.
    pub topic_id: Option<TopicId>,
    /// A random seed for the jitter of segment rolls and for journal ids. It must differ from that of an
    /// earlier log of this name, whose entries can still be in the journal.
    pub random: u64,
}

impl RecoveryInput {
    /// Returns the input for a log with no checkpoints and no clean shutdown.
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

/// A summary of the recovery of one log, for logging.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The number of segments in the recovered log.
    pub segments: usize,
    /// The number of segments that were scanned and validated.
    pub segments_scanned: usize,
    /// The number of bytes that were scanned and validated.
    pub bytes_scanned: u64,
    /// The number of bytes truncated after the last valid batch.
    pub bytes_cut: u64,
    /// The reason for the truncation.
    pub cut_because: Option<String>,
    /// The number of segments that needed no recovery but whose indexes had to be rebuilt.
    pub indexes_rebuilt: usize,
    /// The number of scanned segments whose index entries did not match their batches.
    pub indexes_wrong: usize,
    /// Unrecognised names in the directory. These files were not touched.
    pub strange: Vec<String>,
    /// Segments that did not fit into the log and were renamed instead of deleted.
    pub set_aside: Vec<PathBuf>,
    /// The number of batches replayed to rebuild producer state.
    pub batches_replayed: u64,
    /// Damaged ranges below the recovery point, which were left in place.
    pub damages: Vec<Damage>,
    /// The base offsets of segments that appear damaged and need an inspection.
    pub suspects: Vec<Offset>,
}

/// The recovered state of the active segment that only the writer needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ActiveSegmentState {
    /// The largest timestamp of the first batch, the reference for time-based rolling.
    pub(crate) first_timestamp: Option<Timestamp>,
    /// The last entry of the time index.
    pub(crate) last_time_entry: Option<TimeEntry>,
}

/// The state of a log after recovery.
#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) segments: Vec<SegmentInfo>,
    pub(crate) active: Option<ActiveSegmentState>,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) recovery_point: Offset,
    pub(crate) epochs: LeaderEpochs,
    /// Whether `epochs` differs from the checkpoint file.
    pub(crate) epochs_changed: bool,
    /// Whether the batches have a later epoch than the checkpoint file, as after a power loss.
    pub(crate) has_new_epoch: bool,
    pub(crate) producers: ProducerStates,
    /// The names of the small files that recovery wrote but did not flush.
    pub(crate) unflushed_files: Vec<Box<str>>,
    pub(crate) report: RecoveryReport,
}
