//! Creates flush jobs and advances the recovery point when they succeed.
//!
//! A job runs on any thread while appends continue. It covers everything appended before it was
//! created, so one fdatasync(2) serves all waiting appends. Early write-back uses the same jobs.
//! The recovery point never passes unflushed data.

use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{DiskFile, OpenMode};
use crate::producer_state::snapshot_path;
use crate::segment::names::FileKind;
use milena_wire::model::{Offset, Timestamp};

use super::Log;
use super::flush_job::{FlushJob, Flushed, InFlightFlush};

impl Log {
    /// Returns the number of records above the recovery point, which `flush.messages` limits.
    pub fn unflushed_messages(&self) -> u64 {
        (self.log_end_offset - self.recovery_point).unsigned_abs()
    }

    /// Returns the number of bytes appended since the log was opened that are not flushed yet.
    pub fn unflushed_bytes(&self) -> u64 {
        self.bytes_appended - self.bytes_flushed
    }

    /// Returns the append time of the oldest unflushed record, from which `flush.ms` counts.
    pub fn unflushed_since(&self) -> Option<Timestamp> {
        self.unflushed_since
    }

    /// Returns whether `flush.messages` or `flush.ms` requires a flush.
    pub fn flush_is_due(&self, now: Timestamp) -> bool {
        let old = self
            .unflushed_since
            .is_some_and(|since| now.0.saturating_sub(since.0) >= self.config.flush_ms);
        let messages = self.unflushed_messages();
        messages > 0 && (old || messages >= self.config.flush_messages)
    }

    /// Creates a job that flushes everything appended so far.
    ///
    /// Returns `None` if there is nothing to flush, the log is poisoned, or a file cannot be
    /// opened. The last case poisons the log unless the error is transient.
    pub fn flush_job(&mut self) -> Option<FlushJob> {
        self.flush_job_with(false).unwrap_or_else(|error| {
            log::error!("cannot open the files to flush, taking the log offline: {error}");
            None
        })
    }

    /// Flushes the log synchronously. Returns `false` if no flush could be started.
    pub(super) fn flush_now(&mut self) -> Result<bool, StorageError> {
        self.flush_now_with(false)
    }

    /// Like [`Self::flush_now`], with the job of [`Self::flush_job_with`].
    pub(super) fn flush_now_with(&mut self, all: bool) -> Result<bool, StorageError> {
        let Some(job) = self.flush_job_with(all)? else {
            self.refuse_if_poisoned()?;
            return Ok(false);
        };
        let flushed = job.run();
        let flushed = self.note_failure(flushed)?;
        self.flushed(&flushed);
        Ok(true)
    }

    /// Like [`Self::flush_job`]. With `all`, also flushes the active segment's indexes, which are
    /// not rebuilt after a clean shutdown, and the records that are durable only in the journal.
    /// If it fails, the log is poisoned.
    fn flush_job_with(&mut self, all: bool) -> Result<Option<FlushJob>, StorageError> {
        let nothing_new = self.log_end_offset <= self.recovery_point && !self.directory_dirty;
        let nothing_else = self.unflushed_files.is_empty()
            && self.in_flight.is_none()
            && !(all && self.journal.is_some());
        if self.poisoned || self.active.is_none() || nothing_new && nothing_else {
            return Ok(None);
        }
        self.reclaim_in_flight();
        let tail = self.tail_for_journal().filter(|_| !all);
        let dirty_from = self.dirty_from;
        let directory_dirty = self.directory_dirty;
        let names = self.unflushed_files.clone();
        let files = match self
            .write_changed_epochs()
            .and_then(|()| self.files_to_flush(all))
        {
            Ok(files) => files,
            Err(error) if error.is_passing() => {
                log::warn!("postponing a log flush: {error}");
                return Ok(None);
            }
            Err(error) => {
                self.poisoned = true;
                return Err(error);
            }
        };
        let mut directories = Vec::new();
        if std::mem::take(&mut self.directory_dirty) {
            directories.push(self.shared.directory.clone());
            directories.extend(self.shared.directory.parent().map(PathBuf::from));
        }
        // Later appends belong to the next job.
        self.unflushed_since = None;
        self.flush_jobs += 1;
        self.in_flight = Some(InFlightFlush {
            number: self.flush_jobs,
            dirty_from,
            directory_dirty,
            files: names,
        });
        Ok(Some(FlushJob {
            disk: Arc::clone(&self.shared.disk),
            files,
            directories,
            guard: self.flush_guard.clone(),
            link: self.journal.clone(),
            tail,
            done: Flushed {
                upto: self.log_end_offset,
                number: self.flush_jobs,
                generation: self.generation,
                bytes_appended: self.bytes_appended,
            },
        }))
    }

    fn reclaim_in_flight(&mut self) {
        let Some(in_flight) = self.in_flight.take() else {
            return;
        };
        self.dirty_from = self.dirty_from.min(in_flight.dirty_from);
        self.directory_dirty |= in_flight.directory_dirty;
        for name in in_flight.files {
            if !self.unflushed_files.contains(&name) {
                self.unflushed_files.push(name);
            }
        }
    }

    /// Opens the log files of all dirty segments. For closed segments it adds the indexes and the
    /// producer snapshot at their end, which recovery does not rebuild below the recovery point.
    fn files_to_flush(&mut self, all: bool) -> Result<Vec<Arc<dyn DiskFile>>, StorageError> {
        let (segments, active) = {
            let view = self.shared.view();
            let dirty_from = self.dirty_from;
            let clean = view
                .segments
                .partition_point(|s| s.base_offset < dirty_from);
            let touched: Vec<Offset> = view
                .segments
                .iter()
                .skip(clean)
                .map(|s| s.base_offset)
                .collect();
            let active = touched.last().copied();
            (touched, active)
        };
        let mut files = Vec::new();
        for base in &segments {
            let is_closed = Some(*base) != active;
            let kinds = [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex];
            for kind in &kinds[..if all || is_closed { 3 } else { 1 }] {
                match self.shared.handle(*base, *kind) {
                    // The inspection has the segment repaired, like one that was flushed before.
                    Err(error) if error.is_not_found() && is_closed => self.shared.suspect(*base),
                    file => files.push(file?),
                }
            }
        }
        if self.directory_dirty
            && let Some(active) = active
            && let Ok(file) = self.shared.disk.open(
                &snapshot_path(&self.shared.directory, active),
                OpenMode::Read,
            )
        {
            files.push(file);
        }
        for name in &self.unflushed_files {
            let path = self.shared.directory.join(&**name);
            match self.shared.disk.open(&path, OpenMode::Write) {
                Ok(file) => files.push(file),
                // The file was deleted with its segment.
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        // Nothing below can fail. The active segment stays dirty, since appends continue.
        self.dirty_from = active.unwrap_or(self.dirty_from);
        for closed in segments.iter().filter(|base| Some(**base) != active) {
            self.shared.handles.forget(*closed);
        }
        self.unflushed_files = Vec::new();
        Ok(files)
    }

    /// Advances the recovery point after a successful job. A job from before a truncation is
    /// ignored.
    pub fn flushed(&mut self, done: &Flushed) {
        if self
            .in_flight
            .as_ref()
            .is_some_and(|job| job.number == done.number)
        {
            self.in_flight = None;
        }
        // A successful flush does not restore data that an earlier failed flush lost.
        if self.poisoned || done.generation != self.generation {
            return;
        }
        debug_assert!(
            done.upto <= self.log_end_offset,
            "a flush covers only appended records"
        );
        self.recovery_point = self.recovery_point.max(done.upto);
        self.bytes_flushed = self.bytes_flushed.max(done.bytes_appended);
    }

    /// Poisons the log after a failed job, so that it rejects further writes.
    pub fn flush_failed(&mut self) {
        self.poisoned = true;
    }
}
