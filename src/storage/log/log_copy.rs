//! Moves a log to another directory by building a copy while appends continue, then switching to
//! it.
//!
//! Called on disk threads by `actors::mover`, and by the log actor for the final step. The copy is
//! a separate log that replicates the original like a follower, with identical bytes, offsets and
//! epochs. State that the batches do not carry, such as producers whose batches were deleted, is
//! transferred by [`Log::take_over`]. Existing readers switch to the new log atomically.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::StorageError;
use crate::disk::Disk;
use crate::producer_state::write_snapshot;
use crate::recovery::RecoveryInput;
use milena_wire::model::{Offset, Timestamp, TopicId};
use milena_wire::record::BatchHeader;

use super::append::AppendError;
use super::reader::{LogReader, ReadError};
use super::{Log, LogConfig};

/// Whole batches read from a log, to be appended to its copy.
#[derive(Debug, Clone)]
pub struct Chunk {
    /// The batches. Empty at the end of the log.
    pub bytes: Bytes,
    /// The offset at which the next chunk starts.
    pub next_offset: Offset,
}

/// An error from copying a log.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The next batches were deleted. The copy must restart at the log start offset.
    #[error("the log start offset has moved to {log_start_offset}")]
    Overtaken {
        /// The current log start offset.
        log_start_offset: Offset,
    },
    /// A batch is corrupt, or the copy does not match the original. Corrupt batches are never
    /// copied.
    #[error("a batch cannot be copied: {0}")]
    Damaged(String),
    /// An I/O error in either directory.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<ReadError> for CopyError {
    fn from(error: ReadError) -> CopyError {
        match error {
            ReadError::OffsetOutOfRange {
                log_start_offset, ..
            } => CopyError::Overtaken { log_start_offset },
            ReadError::Storage(error) => CopyError::Storage(error),
            damaged @ ReadError::Damaged(_) => CopyError::Damaged(damaged.to_string()),
        }
    }
}

impl From<AppendError> for CopyError {
    fn from(error: AppendError) -> CopyError {
        match error {
            AppendError::Storage(error) => CopyError::Storage(error),
            other => CopyError::Damaged(other.to_string()),
        }
    }
}

impl LogReader {
    /// Returns the offset at which a copy starts: the base offset of the batch that contains the
    /// log start offset.
    ///
    /// # Errors
    /// Fails if that batch cannot be read.
    pub fn copy_start(&self) -> Result<Offset, CopyError> {
        let start = self.log_start_offset();
        let chunk = self.chunk_within(start, 1)?;
        Ok(chunk.first_offset().map_or(start, |first| first.min(start)))
    }

    /// Reads the batches that follow `from`, the end offset of a copy: up to `bytes_max` bytes, but
    /// at least one batch. The chunk is empty at the end of the log.
    ///
    /// # Errors
    /// Fails if the batches cannot be read, were deleted, or do not continue the copy.
    pub fn chunk(&self, from: Offset, bytes_max: usize) -> Result<Chunk, CopyError> {
        let start = self.log_start_offset();
        let chunk = self.chunk_within(from.max(start), bytes_max)?;
        let follows = match chunk.first_offset() {
            // The log may start inside the batch that the copy needs next.
            Some(first) if from < start => first <= from,
            // A batch that straddles `from` means the log was truncated and has diverged from the
            // copy.
            Some(first) => first >= from,
            None => from >= start,
        };
        follows.then_some(chunk).ok_or(CopyError::Overtaken {
            log_start_offset: start,
        })
    }

    fn chunk_within(&self, from: Offset, bytes_max: usize) -> Result<Chunk, CopyError> {
        let plan = self.plan(from, bytes_max, Offset(i64::MAX), true)?;
        let mut bytes = BytesMut::new();
        plan.read(&mut bytes)?;
        Ok(Chunk {
            bytes: bytes.freeze(),
            next_offset: plan.next_offset(),
        })
    }
}

impl Chunk {
    fn first_offset(&self) -> Option<Offset> {
        let header = BatchHeader::parse(&self.bytes).ok()?;
        Some(header.base_offset)
    }
}

impl Log {
    /// Returns the settings needed to create a copy of this log.
    pub fn blueprint(&self) -> CopySettings {
        CopySettings {
            disk: Arc::clone(&self.shared.disk),
            config: Arc::clone(&self.config),
            topic_id: self.topic_id,
            random: self.random,
            generation: self.generation,
        }
    }

    /// Appends a chunk of the original log to this copy.
    ///
    /// # Errors
    /// Fails if the chunk is corrupt or cannot be written.
    pub fn append_chunk(&mut self, chunk: &Chunk, now: Timestamp) -> Result<(), CopyError> {
        if !chunk.bytes.is_empty() {
            self.append_as_follower(&chunk.bytes, now)?;
        }
        Ok(())
    }

    /// Empties this copy and restarts it at `start`, after [`CopyError::Overtaken`].
    ///
    /// # Errors
    /// Fails if files cannot be renamed or created.
    pub fn restart_copy(&mut self, start: Offset, now: Timestamp) -> Result<(), StorageError> {
        let deleted = self.truncate_fully(start)?;
        for files in deleted {
            files.unlink(&*self.shared.disk)?;
        }
        self.make_first_segment(start, now)
    }

    /// Restarts this copy if the original, a follower's log, has been truncated. The copied offsets
    /// may now hold different batches.
    #[doc(hidden)]
    pub fn follow_truncation(&mut self, original: &Log, now: Timestamp) -> Result<(), CopyError> {
        if self.copied_generation != original.generation {
            self.restart_copy(original.reader().copy_start()?, now)?;
            self.copied_generation = original.generation;
        }
        Ok(())
    }

    /// Completes a copy that has all batches of `original`: transfers the leader epochs, producer
    /// state and log start offset, then flushes and closes the copy.
    ///
    /// # Errors
    /// Fails if the log end offsets differ, or on an I/O error.
    pub fn take_over(&mut self, original: &Log) -> Result<(), CopyError> {
        if self.log_end_offset != original.log_end_offset {
            return Err(CopyError::Damaged(format!(
                "the copy ends at {}, the log at {}",
                self.log_end_offset, original.log_end_offset
            )));
        }
        let (start, epochs) = {
            let view = original.shared.view();
            (view.log_start_offset, view.epochs.clone())
        };
        self.shared.view().epochs = epochs;
        self.latest_epoch = original.latest_epoch;
        self.epochs_changed = true;
        self.advance_start(start);
        self.producers = original.producers.clone();
        self.config = Arc::clone(&original.config);
        // These files are required, unlike in `close`. On a full disk the move must fail.
        self.write_epochs()?;
        self.producers.set_end_offset(self.log_end_offset);
        write_snapshot(&*self.shared.disk, self.directory(), &self.producers, true)?;
        self.close()?;
        Ok(())
    }

    /// Opens the copy that [`Self::take_over`] closed, after it has been renamed to `directory`.
    /// The caller then redirects readers with [`Self::refer_to`] and drops this log.
    ///
    /// # Errors
    /// Fails if the copy cannot be opened or its offset range differs from this log's.
    pub fn hand_over_to(&self, directory: PathBuf, now: Timestamp) -> Result<Log, CopyError> {
        let input = RecoveryInput {
            recovery_point: self.log_end_offset,
            log_start_offset: self.log_start_offset(),
            clean_shutdown: true,
            topic_id: self.topic_id,
            random: self.random,
        };
        let disk = Arc::clone(&self.shared.disk);
        let (mut log, _) = Log::open(disk, directory, Arc::clone(&self.config), &input, now)?;
        if log.log_end_offset != self.log_end_offset
            || log.log_start_offset() != self.log_start_offset()
        {
            return Err(CopyError::Damaged(format!(
                "the copy has {} to {}, the log {} to {}",
                log.log_start_offset(),
                log.log_end_offset,
                self.log_start_offset(),
                self.log_end_offset
            )));
        }
        // A snapshot omits completed transactions that are still above the high watermark.
        log.producers = self.producers.clone();
        let boundary = self.shared.view().boundary.clone();
        log.shared.view().boundary = boundary;
        log.assign_epoch(self.latest_epoch);
        // Invalidate flushes and compaction rounds that were started on the old log.
        log.generation = self.generation + 1;
        log.cleanings = self.cleanings + 1;
        log.cleaning_held = Arc::clone(&self.cleaning_held);
        Ok(log)
    }

    /// Redirects all readers of this log to `successor`.
    pub fn refer_to(&self, successor: &Log) {
        // A log is moved only once, and dropped afterwards.
        let _ = self.shared.successor.set(Arc::clone(&successor.shared));
    }
}

/// The settings that a copy inherits from the original log.
#[derive(Debug, Clone)]
pub struct CopySettings {
    disk: Arc<dyn Disk>,
    config: Arc<LogConfig>,
    topic_id: Option<TopicId>,
    random: u64,
    generation: u64,
}

impl CopySettings {
    /// Creates an empty copy that starts at offset `start`. `directory` must not exist.
    ///
    /// # Errors
    /// Fails if the files cannot be created.
    pub fn begin(
        &self,
        directory: PathBuf,
        start: Offset,
        now: Timestamp,
    ) -> Result<Log, StorageError> {
        let input = RecoveryInput {
            log_start_offset: start,
            topic_id: self.topic_id,
            random: self.random,
            ..RecoveryInput::unknown()
        };
        let disk = Arc::clone(&self.disk);
        let config = Arc::clone(&self.config);
        let (mut log, _) = Log::open(disk, directory, config, &input, now)?;
        log.copied_generation = self.generation;
        log.make_first_segment(start, now)?;
        Ok(log)
    }
}
