//! Opens a partition's log: checks the topic id of its directory, applies the checkpoints and runs
//! recovery.
//!
//! Called by the partition host on a disk thread; every function here may block. Invariant: a log
//! never uses the directory or the checkpoints of an earlier topic with the same name.

pub(super) mod data_loss;
mod duplicates;
mod restoration;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::deletion_hold::Cause;
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::recovery_progress::ProgressReporter;
use crate::runtime::clock::Clock;
use milena_replication::data_loss::OtherReplicas;
use milena_storage::log_dir::current_directory_name;
use milena_storage::partition_metadata::{read_partition_metadata, write_partition_metadata};
use milena_storage::replica_state::{ReplicaOffsets, Stored};
use milena_storage::{
    ClosedLog, DamagedTail, Log, LogConfig, RecoveryInput, RecoveryOptions, RecoveryReport,
    StorageError,
};
use milena_wire::model::mirror::CopyBoundary;
use milena_wire::model::{LeaderEpoch, Offset, TopicId, TopicPartition, Uuid};

/// The location and settings of a log that is about to be opened.
pub(crate) struct LogLoader {
    /// The log directory that has the log, or will have it.
    pub(crate) dir: Arc<LogDir>,
    /// Other directories that have a log of this name.
    pub(crate) duplicates: Vec<Arc<LogDir>>,
    /// All log directories of the broker.
    pub(crate) dirs: Arc<LogDirs>,
    /// Whether the metadata or a checkpoint points to another directory than `dir`.
    pub(crate) may_be_elsewhere: bool,
    pub(crate) name: TopicPartition,
    pub(crate) topic_id: TopicId,
    /// The state of the replicas on other brokers.
    pub(crate) others: OtherReplicas,
    /// Whether the partition has a leader.
    pub(crate) has_leader: bool,
    /// Whether the controller knows that this replica may have lost records.
    pub(crate) is_unverified: bool,
    pub(crate) config: Arc<LogConfig>,
    pub(crate) boundary: Option<CopyBoundary>,
    /// If the partition has been restored: the epoch of its copies.
    pub(crate) restored_from: Option<LeaderEpoch>,
    /// Whether the restored partition has had no leader yet.
    pub(crate) is_restoring: bool,
    /// Whether this replica may become that first leader.
    pub(crate) may_lead_restored: bool,
    /// Random bytes for the segment jitter and for the name of a `-stray` directory.
    pub(crate) random: [u8; 16],
    pub(crate) clock: Clock,
}

/// A log that has been opened.
pub(crate) struct LoadedLog {
    pub(crate) log: Log,
    /// The offsets that the previous run has stored.
    pub(crate) stored: ReplicaOffsets,
    /// Set if the log may have lost segments: from its checkpointed start offset to its actual one.
    pub(crate) unchecked: Option<Range<Offset>>,
    /// Whether it may become the first leader of its restored partition.
    pub(crate) is_intact_copy: bool,
}

impl LogLoader {
    /// Opens the log.
    ///
    /// Returns `None` if the log may be elsewhere, and what was found is not this topic's.
    /// The partition must then be located again.
    pub(crate) fn open(&self) -> Result<Option<LoadedLog>, StorageError> {
        match self.try_open() {
            // Retention can free space only in an open log.
            Err(error) if error.is_out_of_space() && self.dir.device.space().release_reserve() => {
                self.try_open()
            }
            opened => opened,
        }
    }

    fn try_open(&self) -> Result<Option<LoadedLog>, StorageError> {
        let path = self
            .dir
            .device
            .path()
            .join(current_directory_name(&self.name));
        let copy = self.take_back_copy(&path)?;
        let closed = self.dir.startup.take_closed(&self.name);
        let reopened = self.reopen(&path, closed.as_ref())?;
        let is_unchanged = reopened.is_some();
        let (mut log, is_known) = if let Some(log) = reopened {
            (log, true)
        } else {
            let is_known = self.is_known(&path)?;
            if !is_known {
                self.dir.logs.prepare_new_log(&self.name, self.topic_id)?;
                if self.may_be_elsewhere {
                    return Ok(None);
                }
            }
            match self.recover(path.clone(), is_known, closed.as_ref()) {
                Err(error @ StorageError::Corrupt { .. }) if is_known && self.can_be_copied() => {
                    let aside = self.rename_to_stray()?;
                    log::warn!(
                        "{error}; the log was set aside as {aside}, and is copied from its leader"
                    );
                    self.dir.logs.prepare_new_log(&self.name, self.topic_id)?;
                    (self.recover(path, false, None)?, false)
                }
                log => (log?, is_known),
            }
        };
        for dir in self.earlier_directories() {
            dir.logs.remove(&self.name);
        }
        log.set_config(Arc::clone(&self.config));
        log.set_copy_boundary(self.boundary.clone());
        log.bound_open_files(Arc::clone(self.dir.device.open_files()));
        log.bound_producers(self.dir.device.producer_memory());
        log.watch_damage(Arc::clone(self.dir.logs.suspects()) as Arc<_>);
        let mut stored = self.stored_offsets(is_known);
        if copy
            .as_ref()
            .is_some_and(|copy| self.has_false_end(copy, &log))
        {
            log::error!(
                "{}: the offset of its last batch is damaged; the batch is replicated again once another replica leads",
                self.name
            );
            // Truncating that batch loses no record.
            stored.high_watermark = stored.log_start;
        }
        let start = stored.log_start..log.log_start_offset();
        let may_have_gaps = is_known && !is_unchanged && (log.segments() > 1 || !start.is_empty());
        Ok(Some(LoadedLog {
            is_intact_copy: is_known && self.is_intact_copy(copy, &log)?,
            stored: stored.within(log.log_end_offset()),
            log,
            unchecked: may_have_gaps.then_some(start),
        }))
    }

    /// Returns the other directories that had checkpoints of this log at startup.
    fn earlier_directories(&self) -> impl Iterator<Item = &Arc<LogDir>> {
        self.dirs
            .all()
            .iter()
            .filter(|dir| !Arc::ptr_eq(dir, &self.dir) && self.stored_in(dir).is_own())
    }

    fn stored_in(&self, dir: &LogDir) -> Stored {
        dir.startup.stored(&self.name, self.topic_id)
    }

    /// Returns the offsets of the previous run, which apply only to a log that `is_known`.
    fn stored_offsets(&self, is_known: bool) -> ReplicaOffsets {
        if is_known {
            self.stored_in(&self.dir).offsets()
        } else {
            ReplicaOffsets::ZERO
        }
    }

    /// Reopens the log from its clean-shutdown state, if there is one and the files are unchanged.
    fn reopen(&self, path: &Path, closed: Option<&ClosedLog>) -> Result<Option<Log>, StorageError> {
        // A leftover may be intact, and still lack records.
        let Some(closed) = closed.filter(|_| self.earlier_directories().next().is_none()) else {
            return Ok(None);
        };
        let disk = Arc::clone(self.dir.device.disk());
        let config = self.config_for_loading();
        let input = self.input(true);
        Log::reopen(
            disk,
            path.to_owned(),
            config,
            &input,
            closed,
            self.clock.wall(),
        )
    }

    /// Opens the log with full recovery, or creates it unless it `is_known`.
    fn recover(
        &self,
        path: PathBuf,
        is_known: bool,
        closed: Option<&ClosedLog>,
    ) -> Result<Log, StorageError> {
        let disk = Arc::clone(self.dir.device.disk());
        let config = self.config_for_loading();
        let progress = ProgressReporter {
            progress: self.dir.startup.progress(),
            directory: self.dir.device.path(),
            clock: self.clock,
        };
        let input = self.input(is_known);
        let now = self.clock.wall();
        let options = RecoveryOptions {
            progress: &progress,
            closed,
            producer_memory: Some(self.dir.device.producer_memory()),
            is_complete: !self.dir.startup.may_lack_records(),
            damaged_tail: self.damaged_tail(),
            boundary: self.boundary.as_ref(),
        };
        let (mut log, report) = Log::open_with(disk, path.clone(), config, &input, now, options)?;
        log_recovery(&self.name, &report);
        if is_known {
            self.dir.startup.progress().note_recovered(&path, &report);
            self.refuse_if_short(&path, log.log_start_offset()..log.log_end_offset())?;
        }
        let end = log.log_end_offset();
        let stored = self.stored_offsets(is_known);
        if stored.within(end) != stored {
            self.dir
                .logs
                .limit_checkpoints(&self.name, self.topic_id, end)?;
        }
        self.flush_recovered(&mut log)?;
        Ok(log)
    }

    /// No producer expires by a clock that is not confirmed yet.
    fn config_for_loading(&self) -> Arc<LogConfig> {
        let mut config = Arc::clone(&self.config);
        let hold = self.dir.device.hold();
        if hold.permit(Cause::IdleState, self.clock).is_err() {
            Arc::make_mut(&mut config).producer_id_expiration_ms = i64::MAX;
        }
        config
    }

    fn can_be_copied(&self) -> bool {
        !self.others.rely_on_local_replica() && self.has_leader
    }

    fn rename_to_stray(&self) -> Result<String, StorageError> {
        super::strays::set_aside(&self.dir.device, &self.name, Uuid(self.random))
    }

    fn damaged_tail(&self) -> DamagedTail {
        match self.others {
            OtherReplicas::AlsoElectable if !self.dir.startup.may_lack_records() => {
                DamagedTail::Refuse
            }
            _ if self.can_be_copied() => DamagedTail::Truncate,
            _ => DamagedTail::Salvage,
        }
    }

    /// Flushes the records that a killed broker left in the page cache, if the topic's flush policy
    /// requires it. They count as stored once the log is open: consumers read them, and a follower
    /// reports them to its leader.
    fn flush_recovered(&self, log: &mut Log) -> Result<(), StorageError> {
        let unflushed = log.unflushed_messages();
        let is_due = unflushed >= self.config.flush_messages || self.config.flush_ms < i64::MAX;
        if unflushed > 0
            && is_due
            && let Some(job) = log.flush_job()
        {
            log.flushed(&job.run()?);
        }
        Ok(())
    }

    /// Counts this log as opened or failed in the startup progress.
    pub(crate) fn note_done(&self, is_open: bool) {
        let progress = self.dir.startup.progress();
        progress.note_done(self.dir.device.path(), self.clock, is_open);
    }

    /// Whether the directory holds the log of this topic id. The log of another topic with the same
    /// name is set aside for the operator.
    fn is_known(&self, path: &Path) -> Result<bool, StorageError> {
        let disk = self.dir.device.disk().as_ref();
        match disk.look(path)? {
            None => return self.refuse_if_missing(path).map(|()| false),
            Some(found) if found.is_directory => {}
            Some(_) => {
                // A symbolic link could point to files that another broker writes.
                let what = "expected a partition directory, but found a link or a file; remove it, or move the directory to this path";
                return Err(StorageError::corrupt(path, what));
            }
        }
        // A power loss can take the topic id from the directory, but not from the checkpoints.
        let stored = self.stored_in(&self.dir);
        let is_ours = stored.is_own();
        let is_foreign = stored == Stored::OtherTopic;
        // The topic may have been recreated while this broker was down, and the leader has all its
        // records.
        let can_be_copied = self.can_be_copied();
        let other = match read_partition_metadata(disk, path) {
            Err(StorageError::Corrupt { .. }) | Ok(None)
                if is_foreign || can_be_copied && !is_ours =>
            {
                None
            }
            // No partition claimed it at startup, so it is left from a topic that was deleted while
            // this broker was down.
            Err(StorageError::Corrupt { .. }) | Ok(None) if !self.is_of_last_run() && !is_ours => {
                None
            }
            Err(StorageError::Corrupt { detail, .. }) => {
                return self.write_topic_id(path, &detail).map(|()| true);
            }
            found => match found? {
                None => {
                    return self
                        .write_topic_id(path, "its directory has no topic id")
                        .map(|()| true);
                }
                Some(id) if id == self.topic_id => return Ok(true),
                other => other,
            },
        };
        let aside = self.rename_to_stray()?;
        let reason = match other {
            Some(id) => format!("belongs to another topic of this name, with id {id}"),
            None => "has no readable topic id".to_owned(),
        };
        log::warn!("{} {reason}; it was set aside as {aside}", path.display());
        if is_ours {
            self.refuse_if_missing(path)?;
        }
        Ok(false)
    }

    /// Writes this topic's id into a directory that has none. That is safe because the directory of
    /// a deleted or replaced partition is renamed first.
    fn write_topic_id(&self, path: &Path, why: &str) -> Result<(), StorageError> {
        log::warn!("{}: {why}; rewriting its partition.metadata", self.name);
        match write_partition_metadata(self.dir.device.disk().as_ref(), path, self.topic_id) {
            // The next start retries.
            Err(error) if error.is_passing() => {
                log::warn!("{}: {error}", self.name);
                Ok(())
            }
            written => written,
        }
    }

    pub(crate) fn input(&self, is_known: bool) -> RecoveryInput {
        let unknown = RecoveryInput {
            topic_id: Some(self.topic_id),
            random: u64::from_le_bytes(*self.random.first_chunk().expect("16 bytes hold 8")),
            ..RecoveryInput::unknown()
        };
        if !is_known {
            return unknown;
        }
        let stored = self.stored_offsets(is_known);
        RecoveryInput {
            recovery_point: stored.recovery_point,
            log_start_offset: stored.log_start,
            clean_shutdown: self.dir.startup.was_stopped_cleanly(),
            ..unknown
        }
    }
}

/// Logs a warning if recovery truncated the log or set files aside.
fn log_recovery(name: &TopicPartition, report: &RecoveryReport) {
    if report.bytes_cut > 0 {
        let why = report.cut_because.as_deref().unwrap_or("unknown");
        log::warn!(
            "{name}: recovery truncated {} bytes after the last complete batch: {why}",
            report.bytes_cut
        );
    }
    for path in &report.set_aside {
        log::warn!(
            "{name}: {} does not fit into the log and was set aside",
            path.display()
        );
    }
}
