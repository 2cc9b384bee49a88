//! Lets a log use the journal of its directory, and ends that use before stored bytes change.
//!
//! Invariants: the journal gets only appends to an active segment whose other changes are all
//! flushed. The journal id is durable before the first entry has it, and its removal is durable
//! before a truncation or compaction reuses a position in a segment.

use std::sync::Arc;

use crate::StorageError;
use crate::journal::{ENTRY_BYTES_MAX, Link};
use crate::own_file::OwnFile;
use milena_random::SplitMix64;

use super::Log;
use super::flush_job::TailRange;

impl Log {
    /// Gives the log a journal id, unless it has one. The next flush job makes the id durable, and
    /// later ones can be passed to the journal. On a full disk nothing changes. Any other error
    /// poisons the log.
    #[doc(hidden)]
    pub fn join_journal(&mut self) {
        if self.journal.is_some() || self.active.is_none() || self.poisoned {
            return;
        }
        self.random = SplitMix64::new(self.random).next_u64();
        let Some(link) = Link::new(self.random, self.directory(), self.flush_guard.clone()) else {
            return;
        };
        let path = OwnFile::JournalId.path(self.directory());
        let written = self.replace_file(&path, link.to_text().as_bytes());
        match self.note_failure(written) {
            Ok(()) => self.journal = Some(Arc::new(link)),
            Err(error) if error.is_passing() => {}
            Err(error) => log::error!("{error}"),
        }
    }

    /// Flushes the segments, and makes the log's entries in the journal obsolete. Blocks.
    ///
    /// # Errors
    /// After a transient error the entries may still apply. Any other error poisons the log.
    #[doc(hidden)]
    pub fn leave_journal(&mut self) -> Result<(), StorageError> {
        if self.journal.is_none() {
            return Ok(());
        }
        if !self.flush_now_with(true)? {
            let path = self.directory().to_owned();
            return Err(StorageError::TooManyFiles { path });
        }
        self.remove_journal_id()
    }

    /// Makes the log's entries obsolete. Their segments must be flushed or deleted.
    pub(super) fn remove_journal_id(&mut self) -> Result<(), StorageError> {
        if self.journal.is_none() {
            return Ok(());
        }
        let disk = &self.shared.disk;
        let removed = disk.remove_file_if_present(&OwnFile::JournalId.path(self.directory()));
        self.note_failure(removed)?;
        self.journal = None;
        // A retry would skip this flush.
        let flushed = self.shared.disk.sync_dir(self.directory());
        self.note_interruption(flushed)
    }

    /// Returns the unflushed bytes if they are few, and are all that the next job must flush.
    pub(super) fn tail_for_journal(&self) -> Option<TailRange> {
        let active = self.active.as_ref()?;
        let length = self.unflushed_bytes();
        let is_only_change = self.journal.is_some()
            && self.dirty_from == active.base_offset
            && self.unflushed_files.is_empty()
            && !(self.directory_dirty || self.epochs_changed || self.epochs_untrusted);
        (is_only_change && length <= ENTRY_BYTES_MAX).then_some(TailRange {
            segment: active.base_offset,
            position: active.size.checked_sub(length)?,
            length: u32::try_from(length).ok()?,
        })
    }
}
