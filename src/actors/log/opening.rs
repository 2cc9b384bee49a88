//! Opening the log of a partition on a disk thread: whose directory it is, what the checkpoints say
//! of it, and the recovery itself.
//!
//! Used by `partition/opening`; everything here may block. Invariant: a log never goes on in a
//! directory, or with a checkpoint, of another topic of the same name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_dir::LogDir;
use crate::log_dir::assignment::Elsewhere;
use crate::log_dir::opening_progress::Told;
use crate::runtime::clock::Clock;
use milena_storage::log_dir::{DirectoryRole, current_directory_name, rename_partition};
use milena_storage::partition_metadata::{read_partition_metadata, write_partition_metadata};
use milena_storage::{ClosedLog, Log, LogConfig, RecoveryInput, RecoveryReport, StorageError};
use milena_wire::model::{Offset, TopicId, TopicPartition, Uuid};

/// A log to be opened.
pub(crate) struct LogSite {
    /// Where it is, or will be.
    pub(crate) dir: Arc<LogDir>,
    /// Further directories in which a log of this name was found.
    pub(crate) duplicates: Vec<Arc<LogDir>>,
    /// Whose it is.
    pub(crate) name: TopicPartition,
    /// Which topic of that name.
    pub(crate) topic_id: TopicId,
    /// What other brokers have of it.
    pub(crate) elsewhere: Elsewhere,
    /// Whether the partition has a leader.
    pub(crate) is_led: bool,
    /// Its settings.
    pub(crate) config: Arc<LogConfig>,
    /// For segment jitter, and the name of a directory that is set aside.
    pub(crate) random: [u8; 16],
    /// The time.
    pub(crate) clock: Clock,
}

impl LogSite {
    /// Opens the log; the second value is its high watermark as last known.
    pub(crate) fn open(&self) -> Result<(Log, Offset), StorageError> {
        let path = self
            .dir
            .device
            .path()
            .join(current_directory_name(&self.name));
        let closed = self.dir.startup.take_closed(&self.name);
        let (log, is_known) = match self.reopen(&path, closed.as_ref())? {
            Some(log) => (log, true),
            None => self.look_into(path, closed.as_ref())?,
        };
        log.bound_open_files(Arc::clone(self.dir.device.open_files()));
        log.watch_damage(Arc::clone(self.dir.logs.suspects()) as Arc<_>);
        let high_watermarks = &self.dir.startup.checkpoints().high_watermarks;
        let high_watermark = high_watermarks.get(&self.name).filter(|_| is_known);
        Ok((log, high_watermark.copied().unwrap_or(Offset::ZERO)))
    }

    /// Opens the log as it was closed, if it was, and if nobody touched it since.
    fn reopen(&self, path: &Path, closed: Option<&ClosedLog>) -> Result<Option<Log>, StorageError> {
        let Some(closed) = closed else {
            return Ok(None);
        };
        let disk = Arc::clone(self.dir.device.disk());
        let config = Arc::clone(&self.config);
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

    /// Opens the log whatever happened to it; the second value is whether there was one.
    fn look_into(
        &self,
        path: PathBuf,
        closed: Option<&ClosedLog>,
    ) -> Result<(Log, bool), StorageError> {
        let is_known = self.is_known(&path)?;
        if !is_known {
            self.forget_earlier_ones()?;
        }
        let disk = Arc::clone(self.dir.device.disk());
        let config = Arc::clone(&self.config);
        let told = Told {
            progress: self.dir.startup.progress(),
            directory: self.dir.device.path(),
            clock: self.clock,
        };
        let (input, now) = (self.input(is_known), self.clock.wall());
        let (mut log, report) =
            Log::open_telling(disk, path.clone(), config, &input, now, &told, closed)?;
        tell(&self.name, &report);
        if is_known {
            self.dir.startup.progress().note_recovered(&path, &report);
            self.refuse_if_short(&path, log.log_start_offset()..log.log_end_offset())?;
        }
        if log.log_end_offset() < input.recovery_point {
            // Else the next recovery would believe what is appended now without looking at it.
            self.dir.logs.forget_recovery_point(&self.name);
            self.dir.logs.write_checkpoints(false)?;
        }
        self.flush_recovered(&mut log)?;
        Ok((log, is_known))
    }

    /// Flushes the records that a killed broker left in the page cache, if the topic's flush policy demands it. They count
    /// as stored once the log is open: consumers read them, and a follower reports them to its leader.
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

    /// The log is open, or will not be.
    pub(crate) fn note_done(&self, is_open: bool) {
        let progress = self.dir.startup.progress();
        progress.note_done(self.dir.device.path(), self.clock, is_open);
    }

    /// Whether the directory holds this very topic's log. That of another topic of the same name is
    /// set aside, for somebody to decide about.
    fn is_known(&self, path: &Path) -> Result<bool, StorageError> {
        let disk = self.dir.device.disk().as_ref();
        match disk.look(path)? {
            None => return self.refuse_if_missing(path).map(|()| false),
            Some(found) if found.is_directory => {}
            Some(_) => {
                // A link may lead anywhere, to what another broker writes to.
                let what = "it is a link or a file where a partition's directory should be; move it away, or the directory here";
                return Err(StorageError::corrupt(path, what));
            }
        }
        // The topic may have been deleted and made again while this broker was down, and a leader has all of this one.
        let can_be_copied = self.elsewhere == Elsewhere::All && self.is_led;
        let other = match read_partition_metadata(disk, path) {
            Err(StorageError::Corrupt { .. }) | Ok(None) if can_be_copied => None,
            // It was nobody's at the start: what a topic has left that was deleted while this broker was down.
            Err(StorageError::Corrupt { .. }) if self.dir.startup.has_ended() => None,
            Err(StorageError::Corrupt { detail, .. }) => {
                return self.name_topic(path, &detail).map(|()| true);
            }
            found => match found? {
                None => {
                    return self
                        .name_topic(path, "nothing says whose it is")
                        .map(|()| true);
                }
                Some(id) if id == self.topic_id => return Ok(true),
                other => other,
            },
        };
        let name = current_directory_name(&self.name);
        let aside = rename_partition(
            disk,
            self.dir.device.path(),
            &name,
            &self.name,
            DirectoryRole::Stray,
            Uuid(self.random),
        )?;
        disk.sync_dir(self.dir.device.path())?;
        let whose = match other {
            Some(id) => format!("belongs to another topic of this name, with id {id}"),
            None => "does not say which topic of this name it belongs to".to_owned(),
        };
        log::warn!("{} {whose}; it was set aside as {aside}", path.display());
        Ok(false)
    }

    /// Takes a directory that does not say which topic's it is for this one's: it has the name, and
    /// what is deleted or replaced is renamed first.
    fn name_topic(&self, path: &Path, why: &str) -> Result<(), StorageError> {
        log::warn!("{}: {why}; writing its partition.metadata anew", self.name);
        match write_partition_metadata(self.dir.device.disk().as_ref(), path, self.topic_id) {
            // It is tried again at the next start.
            Err(error) if error.is_passing() => {
                log::warn!("{}: {error}", self.name);
                Ok(())
            }
            written => written,
        }
    }

    /// Sees to it that the checkpoints of an earlier topic of this name are never taken for this
    /// one's: not now, and not after a crash.
    fn forget_earlier_ones(&self) -> Result<(), StorageError> {
        self.dir.logs.disown(&self.name);
        if !self.dir.logs.has_checkpoints_of(&self.name) {
            return Ok(());
        }
        match self.dir.logs.write_checkpoints(false) {
            // Nothing can be appended before there is space, and then the next round writes them.
            Err(error) if error.is_passing() => {
                log::warn!("checkpoints were not written: {error}");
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
        let checkpoints = self.dir.startup.checkpoints();
        let told = |offset: Option<&Offset>| offset.copied().unwrap_or(Offset::ZERO);
        RecoveryInput {
            recovery_point: told(checkpoints.recovery_points.get(&self.name)),
            log_start_offset: told(checkpoints.log_starts.get(&self.name)),
            clean_shutdown: self.dir.startup.was_stopped_cleanly(),
            ..unknown
        }
    }
}

/// Tells of a recovery that cut or set aside something; others are not worth a line each.
fn tell(name: &TopicPartition, report: &RecoveryReport) {
    if report.bytes_cut > 0 {
        let why = report.cut_because.as_deref().unwrap_or("unknown");
        log::warn!(
            "{name}: {} bytes behind the last whole batch were cut off: {why}",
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
