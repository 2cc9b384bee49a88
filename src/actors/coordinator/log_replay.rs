//! Reads and replays the log of a shard.
//!
//! Runs on the disk threads with one chunk per job, so that it blocks neither the arbiter nor other
//! jobs of the log directory for long. Memory use is one chunk plus the replayed state.
//!
//! A corrupt batch fails the load: it may have held the latest record of any key, and an older
//! value must not be served instead.

use bytes::BytesMut;

use crate::partition::messages::View;
use crate::runtime::disk_threads::JobFailure;
use milena_storage::{ReadError, StorageError};
use milena_wire::model::{Offset, ProducerId};
use milena_wire::record::{BatchHeader, Scratch, batches, records, verify_crc};

/// The reason why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("the partition is offline or not led by this broker")]
    Absent,
    #[error("the log may have lost the records at offset {0}, and waits for its other replicas")]
    MayBeLost(Offset),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("a batch at or after offset {from} is corrupt ({why})")]
    Damaged {
        /// The first offset of the chunk that contains the batch.
        from: Offset,
        why: String,
    },
    #[error(transparent)]
    Threads(#[from] JobFailure),
}

/// A record from a shard's log.
pub(crate) struct LogRecord<'a> {
    pub(crate) offset: Offset,
    /// The producer whose transaction the record belongs to.
    pub(crate) transaction: Option<ProducerId>,
    /// Empty if the record has no key.
    pub(crate) key: &'a [u8],
    pub(crate) value: Option<&'a [u8]>,
}

/// Builds a shard's state from its log.
pub(crate) trait Replay: Send + 'static {
    /// Applies a record.
    ///
    /// # Errors
    /// Returns the reason if the record must fail the load, as a corrupt batch does.
    fn record(&mut self, record: LogRecord<'_>) -> Result<(), String>;

    /// Applies a control batch, such as a transaction marker.
    fn control_batch(&mut self, _header: &BatchHeader, _bytes: &[u8]) {}
}

/// The memory limits of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplayLimits {
    /// The bytes read per disk job.
    pub(crate) chunk_bytes: usize,
    /// `milena.decompressed.bytes.max`.
    pub(crate) decompressed_bytes_max: usize,
}

/// Replays the log up to its current end, and returns the state and that end offset. An empty log
/// needs no disk job.
pub(super) async fn replay_log<R: Replay>(
    view: View,
    limits: ReplayLimits,
    replay: R,
) -> Result<(R, Offset), LoadError> {
    let end = view.log.log_end_offset();
    let mut reader = ChunkReader {
        next: view.log_start_offset,
        end,
        limits,
        buffer: BytesMut::new(),
        scratch: Scratch::new(),
        replay,
    };
    while reader.next < end {
        let source = view.clone();
        let chunk = view.threads.run(move || {
            let read = reader.read_chunk(&source);
            if let Err(LoadError::Damaged { from, .. }) = &read {
                source.log.suspect(*from);
            }
            read.map(|()| reader)
        });
        reader = chunk.await??;
    }
    Ok((reader.replay, end))
}

struct ChunkReader<R> {
    next: Offset,
    end: Offset,
    limits: ReplayLimits,
    buffer: BytesMut,
    scratch: Scratch,
    replay: R,
}

impl<R: Replay> ChunkReader<R> {
    fn read_chunk(&mut self, view: &View) -> Result<(), LoadError> {
        let plan = match view.plan_complete(self.next, self.limits.chunk_bytes, self.end) {
            // The log start offset advanced during the load.
            Err(ReadError::OffsetOutOfRange {
                log_start_offset, ..
            }) if log_start_offset > self.next => {
                self.next = log_start_offset;
                return Ok(());
            }
            Err(ReadError::Damaged(damage)) => return Err(self.damaged(&damage)),
            Err(ReadError::Storage(error @ StorageError::Corrupt { .. })) => {
                return Err(self.damaged(&error));
            }
            plan => plan?.ok_or(LoadError::MayBeLost(self.next))?,
        };
        self.buffer.clear();
        plan.read(&mut self.buffer).map_err(ReadError::from)?;
        let buffer = std::mem::take(&mut self.buffer);
        for batch in batches(&buffer) {
            let (header, bytes) = batch.map_err(|error| self.damaged(&error))?;
            self.replay_batch(&header, bytes)
                .map_err(|why| self.damaged(&why))?;
        }
        self.buffer = buffer;
        self.next = match plan.next_offset() {
            next if next > self.next => next,
            // Nothing more can be read.
            _ => self.end,
        };
        Ok(())
    }

    fn replay_batch(&mut self, header: &BatchHeader, bytes: &[u8]) -> Result<(), String> {
        if !verify_crc(bytes) {
            return Err("CRC mismatch".to_owned());
        }
        if header.is_control() {
            self.replay.control_batch(header, bytes);
            return Ok(());
        }
        let bytes_max = self.limits.decompressed_bytes_max;
        let mut reader = records(header, bytes, bytes_max, &mut self.scratch)
            .map_err(|fault| fault.to_string())?;
        let transaction = header.is_transactional().then_some(header.producer_id);
        while let Some(record) = reader.next().map_err(|fault| fault.to_string())? {
            self.replay.record(LogRecord {
                offset: header.base_offset + i64::from(record.offset_delta),
                transaction,
                key: record.key.unwrap_or_default(),
                value: record.value,
            })?;
        }
        self.scratch.trim();
        Ok(())
    }

    fn damaged(&self, why: &dyn std::fmt::Display) -> LoadError {
        LoadError::Damaged {
            from: self.next,
            why: why.to_string(),
        }
    }
}
