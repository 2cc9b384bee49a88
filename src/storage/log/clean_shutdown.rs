//! Summarises a log at clean shutdown and reopens it from that summary without reading segments.
//!
//! [`Log::closed`] produces the summary. [`Log::reopen`] compares it with the files on disk and
//! ignores it on any mismatch. A reopened log is identical to the result of [`Log::open`].

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use crate::StorageError;
use crate::disk::{DirectoryEntry, Disk};
use crate::leader_epochs::EpochEntry;
use crate::offset_index;
use crate::recovery::{ClosedLog, ClosedSegment, RecoveryInput};
use crate::segment::names::{FileKind, FileName, Stage};
use crate::time_index;
use milena_wire::model::{Offset, Timestamp};

use super::{Log, LogConfig};

impl Log {
    /// Reopens a log from its clean shutdown summary. Returns `None` if the files have changed or
    /// belong to another topic, in which case the caller uses [`Log::open`].
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn reopen(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        closed: &ClosedLog,
        now: Timestamp,
    ) -> Result<Option<Log>, StorageError> {
        let trusted =
            input.clean_shutdown && closed.matches_disk(&*disk, &directory, input.topic_id)?;
        if !trusted {
            return Ok(None);
        }
        let recovered = closed.recovered(&*disk, &directory, &config, input, now)?;
        Ok(recovered.map(|recovered| {
            let mut log = Log::of(recovered, disk, directory, config, input, now);
            log.untouched_since = Some(closed.modified.map(Timestamp));
            log
        }))
    }

    /// Returns whether the log is unchanged since [`Log::reopen`].
    pub fn is_untouched(&self) -> bool {
        self.untouched_since.is_some()
            && self.bytes_appended == 0
            && self.generation == 0
            && !self.directory_dirty
            && !self.epochs_changed
            && !self.poisoned
            && self.unflushed_files.is_empty()
            && self.in_flight.is_none()
    }

    /// Returns whether closing the log needs no I/O.
    pub fn closes_at_once(&self) -> bool {
        self.active.is_none() || self.is_untouched()
    }

    /// Returns the summary of a closed log. Returns `None` if the log has no files or needs
    /// recovery at the next startup.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn closed(&self) -> Result<Option<ClosedLog>, StorageError> {
        let Some(active) = &self.active else {
            return Ok(None);
        };
        let modified = match self.untouched_since.filter(|_| self.is_untouched()) {
            Some(modified) => modified,
            None => {
                if !self.reconcile_files()? {
                    return Ok(None);
                }
                let directory = self.shared.disk.look(self.directory())?;
                directory.and_then(|directory| directory.modified)
            }
        };
        let view = self.shared.view();
        // Leave out an epoch that exists only in memory. The next startup assigns one again.
        let written =
            |entry: &&EpochEntry| !self.epoch_unwritten || entry.start_offset < view.log_end_offset;
        let epochs = view.epochs.entries().iter().filter(written);
        Ok(Some(ClosedLog {
            topic_id: self.topic_id.map(|id| id.0),
            modified: modified.map(|time| time.0),
            log_start_offset: view.log_start_offset.0,
            log_end_offset: view.log_end_offset.0,
            segments: view.segments.iter().map(ClosedSegment::of).collect(),
            first_timestamp: active.first_timestamp().map(|time| time.0),
            last_time_entry: active
                .last_time_entry
                .map(|entry| (entry.timestamp.0, entry.offset.0)),
            epochs: epochs
                .map(|entry| (entry.epoch.0, entry.start_offset.0))
                .collect(),
            has_producers: !self.producers.is_empty(),
        }))
    }

    /// Checks the files on disk against the log's state, records their modification times and
    /// deletes obsolete snapshots. Returns `false` if they do not match or an operation is
    /// unfinished.
    fn reconcile_files(&self) -> Result<bool, StorageError> {
        let disk = &*self.shared.disk;
        let entries = disk.list(self.directory())?;
        let named: Vec<(FileName, &DirectoryEntry)> = entries
            .iter()
            .filter(|entry| !entry.is_directory)
            .filter_map(|entry| Some((FileName::parse(&entry.name)?, entry)))
            .collect();
        let by_name: HashMap<(Offset, FileKind), &DirectoryEntry> = named
            .iter()
            .map(|(name, entry)| ((name.offset, name.kind), *entry))
            .collect();
        let found = |offset, kind| by_name.get(&(offset, kind)).copied();
        let mut segments = self.shared.view().segments.to_vec();
        for segment in &mut segments {
            let length = |kind| found(segment.base_offset, kind).map(|entry| entry.length);
            let index = u64::from(segment.offset_entries) * offset_index::ENTRY_SIZE as u64;
            let times = u64::from(segment.time_entries) * time_index::ENTRY_SIZE as u64;
            let same = length(FileKind::Log) == Some(segment.size)
                && length(FileKind::OffsetIndex) == Some(index)
                && length(FileKind::TimeIndex) == Some(times)
                && length(FileKind::TransactionIndex).is_some() == segment.has_aborted;
            if !same {
                return Ok(false);
            }
            segment.modified =
                found(segment.base_offset, FileKind::Log).and_then(|entry| entry.modified);
        }
        let is_base = |name: &FileName| {
            let at = segments.binary_search_by_key(&name.offset, |s| s.base_offset);
            at.is_ok()
        };
        let end = self.log_end_offset;
        let mut has_snapshot = false;
        for (name, _) in &named {
            match name.kind {
                _ if name.stage != Stage::Live => return Ok(false),
                FileKind::Snapshot if name.offset == end => has_snapshot = true,
                // Like Kafka, keep one snapshot per segment plus the newest.
                FileKind::Snapshot if !is_base(name) => {
                    disk.remove_file(&self.directory().join(name.to_string()))?;
                }
                // Foreign segments are not part of the log and are not touched.
                _ => {}
            }
        }
        self.shared
            .view()
            .segments
            .change(|all| all.clone_from(&segments));
        Ok(has_snapshot || self.producers.is_empty())
    }
}
