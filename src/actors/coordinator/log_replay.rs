//! Reads and replays the log of a shard.
//!
//! Runs on the disk threads with one chunk per job, so that it blocks neither the arbiter nor other
//! jobs of the log directory for long. Memory use is one chunk plus the replayed state.
//!
//! A corrupt batch fails the load: it may have held the latest record of any key, and an older
//! value must not be served instead.

use bytes::BytesMut;

use crate::partition::host::PartitionRouter;
use crate::partition::messages::{GetView, HighWatermarkMoved, Listen, View};
use crate::runtime::disk_threads::DiskThreadsEnded;
use crate::runtime::gather::gather;
use milena_storage::{LogReader, ReadError, StorageError};
use milena_wire::model::Offset;
use milena_wire::record::{BatchHeader, batches, verify_crc};

use super::shards::Leadership;

/// The reason why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("the partition is offline or not led by this broker")]
    Absent,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(
        "a batch at or after offset {from} is corrupt ({why}); restore the partition's files to make this coordinator available again"
    )]
    Damaged {
        /// The first offset of the chunk that contains the batch.
        from: Offset,
        why: String,
    },
    #[error(transparent)]
    Threads(#[from] DiskThreadsEnded),
}

/// Builds a shard's state from the batches of its log.
pub(crate) trait Replay: Send + 'static {
    /// Replays a batch whose CRC is valid. `from` is the first offset of its chunk.
    ///
    /// # Errors
    /// Returns the reason if the batch is corrupt nevertheless.
    fn batch(&mut self, header: &BatchHeader, bytes: &[u8], from: Offset) -> Result<(), String>;
}

/// Waits for the partition to open, subscribes `listener` to its high watermark, and returns a view
/// of it.
pub(crate) async fn view(
    partitions: PartitionRouter,
    led: Leadership,
    listener: actix::Recipient<HighWatermarkMoved>,
) -> Result<View, LoadError> {
    let (mut slots, views) = gather(1);
    let look = slots.pop().map(|slot| {
        let look = GetView {
            current_epoch: Some(led.epoch),
            any_replica: false,
            slot,
        };
        (led.key, look)
    });
    partitions.opened(led.key).await;
    partitions.send(vec![(led.key, Listen { listener })]);
    partitions.send(look.into_iter().collect());
    match views.all().await.pop().flatten() {
        Some(Ok(view)) => Ok(view),
        Some(Err(_)) | None => Err(LoadError::Absent),
    }
}

/// Replays the log up to its current end in chunks of `bytes_max`, and returns the state and that
/// end offset. An empty log needs no disk job.
pub(crate) async fn read<R: Replay>(
    view: View,
    bytes_max: usize,
    replay: R,
) -> Result<(R, Offset), LoadError> {
    let end = view.log.log_end_offset();
    let mut reading = Reading {
        next: view.log.log_start_offset(),
        end,
        bytes_max,
        buffer: BytesMut::new(),
        replay,
    };
    while reading.next < end {
        let log = view.log.clone();
        let chunk = view.threads.run(move || {
            let read = reading.read_chunk(&log);
            if let Err(LoadError::Damaged { from, .. }) = &read {
                log.suspect(*from);
            }
            read.map(|()| reading)
        });
        reading = chunk.await??;
    }
    Ok((reading.replay, end))
}

struct Reading<R> {
    next: Offset,
    end: Offset,
    bytes_max: usize,
    buffer: BytesMut,
    replay: R,
}

impl<R: Replay> Reading<R> {
    fn read_chunk(&mut self, log: &LogReader) -> Result<(), LoadError> {
        let plan = match log.plan(self.next, self.bytes_max, self.end, true) {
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
            plan => plan?,
        };
        self.buffer.clear();
        plan.read(&mut self.buffer).map_err(ReadError::from)?;
        let buffer = std::mem::take(&mut self.buffer);
        for batch in batches(&buffer) {
            let (header, bytes) = batch.map_err(|error| self.damaged(&error))?;
            if !verify_crc(bytes) {
                return Err(self.damaged(&"CRC mismatch"));
            }
            self.replay
                .batch(&header, bytes, self.next)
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

    fn damaged(&self, why: &dyn std::fmt::Display) -> LoadError {
        LoadError::Damaged {
            from: self.next,
            why: why.to_string(),
        }
    }
}
