//! Reading the log of a shard to its end, when it loads.
//!
//! Runs on the disk threads, a chunk a job, so that neither the arbiter stands still nor other jobs
//! of the directory wait long. Invariant: memory is one chunk and what the records are made into. A batch
//! that is damaged ends the load, for it may have held the newest record of any key, and an older one
//! must not be told in its place.

use bytes::BytesMut;

use crate::partition::host::PartitionRouter;
use crate::partition::messages::{HighWatermarkMoved, Listen, Look, View};
use crate::runtime::disk_threads::DiskThreadsEnded;
use crate::runtime::gather::gather;
use milena_storage::{LogReader, ReadError, StorageError};
use milena_wire::model::Offset;
use milena_wire::record::{BatchHeader, batches, verify_crc};

use super::shards::Led;

/// Why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// The partition is offline, or is not led here.
    #[error("the partition is offline or not led by this broker")]
    Absent,
    /// Its files cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Records are lost to it.
    #[error(
        "a batch at or behind offset {from} is damaged ({why}); what it coordinates is served again once the partition's files are restored"
    )]
    Damaged {
        /// Where the chunk begins in which it lies.
        from: Offset,
        /// What is wrong with it.
        why: String,
    },
    /// The directory's threads are gone.
    #[error(transparent)]
    Threads(#[from] DiskThreadsEnded),
}

/// What a log is read into.
pub(crate) trait Replay: Send + 'static {
    /// Takes a batch whose checksum is right, from a chunk that begins at `from`.
    ///
    /// # Errors
    /// Why it is damaged all the same.
    fn batch(&mut self, header: &BatchHeader, bytes: &[u8], from: Offset) -> Result<(), String>;
}

/// Has the shard told of what is committed from now on, and gives a view of its partition as soon as that
/// is open.
pub(crate) async fn view(
    partitions: PartitionRouter,
    led: Led,
    listener: actix::Recipient<HighWatermarkMoved>,
) -> Result<View, LoadError> {
    let (mut slots, views) = gather(1);
    let look = slots.pop().map(|slot| {
        let look = Look {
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

/// Reads the log up to its end as it is now, which is told too; so many bytes at a time. A log that holds
/// nothing costs nothing.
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
            // What lay before the log's start was deleted meanwhile.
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
                return Err(self.damaged(&"its checksum is wrong"));
            }
            let replayed = self.replay.batch(&header, bytes, self.next);
            replayed.map_err(|why| self.damaged(&why))?;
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
