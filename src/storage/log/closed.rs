//! Closing a log and opening it again after a clean stop, for which nothing of it is read.
//!
//! A log that is closed describes itself ([`Log::closed`]); the next start compares the description
//! with the names and lengths on the disk ([`Log::reopen`]) and, when they differ in anything, opens
//! the log as if there were none. Invariant: a reopened log is what [`Log::open`] would have made of
//! the same files.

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
    /// Opens a log that was closed in an orderly way and then left alone; none when its files are
    /// not as they were left, or another topic's: open it with [`Log::open`] then.
    ///
    /// # Errors
    /// When the disk cannot be asked.
    pub fn reopen(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        config: Arc<LogConfig>,
        input: &RecoveryInput,
        closed: &ClosedLog,
        now: Timestamp,
    ) -> Result<Option<Log>, StorageError> {
        let trusted =
            input.clean_shutdown && closed.is_there(&*disk, &directory, input.topic_id)?;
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

    /// Whether nothing was changed since the log was opened in the state in which it was closed.
    pub fn is_untouched(&self) -> bool {
        self.untouched_since.is_some()
            && self.bytes_appended == 0
            && self.generation == 0
            && !self.names_changed
            && !self.epochs_changed
            && !self.poisoned
            && self.unflushed_files.is_empty()
            && self.under_way.is_none()
    }

    /// Whether closing it now would neither read nor write.
    pub fn closes_at_once(&self) -> bool {
        self.active.is_none() || self.is_untouched()
    }

    /// Describes a closed log. None for one that has no files, and where something is left to be
    /// settled at the next start.
    ///
    /// # Errors
    /// When its directory cannot be read.
    pub fn closed(&self) -> Result<Option<ClosedLog>, StorageError> {
        let Some(active) = &self.active else {
            return Ok(None);
        };
        let modified = match self.untouched_since.filter(|_| self.is_untouched()) {
            Some(modified) => modified,
            None => {
                if !self.settle_names()? {
                    return Ok(None);
                }
                let directory = self.shared.disk.look(self.directory())?;
                directory.and_then(|directory| directory.modified)
            }
        };
        let view = self.shared.view();
        // A leader epoch that is in memory alone begins anew with the next start.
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
                .map(
                    |EpochEntry {
                         epoch,
                         start_offset,
                     }| (epoch.0, start_offset.0),
                )
                .collect(),
            has_producers: !self.producers.is_empty(),
        }))
    }

    /// Compares the names on the disk with what the log knows, takes over when segments were
    /// written last, and removes snapshots of no use any more. False when the names are not those
    /// of a log to which nothing is left to do.
    fn settle_names(&self) -> Result<bool, StorageError> {
        let disk = &*self.shared.disk;
        let entries = disk.list(self.directory())?;
        let named = entries.iter().filter(|entry| !entry.is_directory);
        let named: Vec<(FileName, &DirectoryEntry)> = named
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
                // As Kafka keeps them: one for each segment, and the newest.
                FileKind::Snapshot if !is_base(name) => {
                    disk.remove_file(&self.directory().join(name.to_string()))?;
                }
                // Segments that were put here are no part of the log, and left alone.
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
