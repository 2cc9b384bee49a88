//! A stream of a partition's records, including those appended later.
//!
//! Created by `PartitionHandle::stream`. Invariant: it reads the next chunk only after the previous
//! one is consumed, so a slow consumer holds at most one chunk in memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::{ConsumerRecord, ConsumerRecords, Fetched, PartitionHandle, ReadError};
use milena_actors::partition::messages::PartitionKey;
use milena_wire::model::Offset;

/// The size of one read, unless a single batch is larger.
const FETCH_BYTES: usize = 1 << 20;

type Fetching = Pin<Box<dyn Future<Output = Result<Fetched, ReadError>> + Send>>;

/// The records of a partition from an offset on. At the end of the log, it waits for more.
///
/// It implements [`Stream`] for use with the `futures` crate, but [`Self::next`] needs no other
/// crate. It runs on any executor.
///
/// - It ends when the broker stops.
/// - If records were deleted, it resumes at the log start offset.
/// - Corrupt records yield one [`ReadError::Damaged`], and the stream continues after them.
/// - It ends after any other error, for example when the topic is deleted, even if a new topic has
///   the same name.
///
/// ```
/// # use milena_server as milena;
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// # use milena::model::Offset;
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// # broker.create_topic("letters", 1, &[]).await?;
/// let letters = broker.partition("letters", 0);
/// letters.send_all(["dear Milena", "yours, F."]).await?;
///
/// let mut received = letters.stream(Offset::ZERO);
/// while let Some(record) = received.next().await {
///     let record = record?;
///     println!("{}: {:?}", record.offset, record.value);
///     # if record.offset == Offset(1) { break }
/// }
/// # Ok(())
/// # }
/// ```
pub struct RecordStream {
    partition: PartitionHandle,
    /// The partition, pinned to the topic id at the first read.
    key: Option<PartitionKey>,
    records: ConsumerRecords,
    fetching: Option<Fetching>,
    has_ended: bool,
}

impl std::fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordStream")
            .field("partition", &self.partition)
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}

impl PartitionHandle {
    /// Returns a stream of the records from `offset` on, including future ones. Pass
    /// [`Offset::ZERO`] to start at the beginning, or the end of [`PartitionHandle::offsets`] for
    /// new records only.
    pub fn stream(&self, offset: Offset) -> RecordStream {
        RecordStream::new(self.clone(), offset)
    }
}

impl RecordStream {
    fn new(partition: PartitionHandle, offset: Offset) -> RecordStream {
        RecordStream {
            partition,
            key: None,
            records: ConsumerRecords::behind(offset, offset),
            fetching: None,
            has_ended: false,
        }
    }

    /// Returns the offset after the last record yielded, at which another stream could resume.
    pub fn position(&self) -> Offset {
        self.records.position()
    }

    /// Waits for the next record; returns `None` when the stream has ended. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord, ReadError>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Polls the read of the next chunk.
    fn poll_fetch(&mut self, cx: &mut Context<'_>) -> Poll<Result<Fetched, ReadError>> {
        let fetching = match &mut self.fetching {
            Some(fetching) => fetching,
            None => {
                let key = match self.key {
                    Some(key) => key,
                    None => *self.key.insert(self.partition.find()?),
                };
                let partition = self.partition.clone();
                let offset = self.position();
                self.fetching.insert(Box::pin(async move {
                    partition.read_once_there(key, offset, FETCH_BYTES).await
                }))
            }
        };
        let fetched = ready!(fetching.as_mut().poll(cx));
        self.fetching = None;
        Poll::Ready(fetched)
    }

    /// Updates the position or ends the stream after an error. Returns the error if the caller
    /// should see it.
    fn handle_error(&mut self, error: ReadError) -> Option<ReadError> {
        match error {
            ReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                ..
            } if offset < log_start_offset => {
                self.records = ConsumerRecords::behind(log_start_offset, log_start_offset);
                None
            }
            ReadError::Damaged { next_offset, .. } => {
                self.records = ConsumerRecords::behind(next_offset, next_offset);
                Some(error)
            }
            ReadError::Stopped => {
                self.has_ended = true;
                None
            }
            error => {
                self.has_ended = true;
                Some(error)
            }
        }
    }
}

impl Stream for RecordStream {
    type Item = Result<ConsumerRecord, ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.has_ended {
            let position = self.position();
            match self.records.next() {
                Some(Ok(record)) => return Poll::Ready(Some(Ok(record))),
                Some(Err(fault)) => {
                    let damaged = ReadError::Damaged {
                        first_offset: position,
                        next_offset: self.position(),
                        why: fault.to_string(),
                    };
                    return Poll::Ready(Some(Err(damaged)));
                }
                None => {}
            }
            match ready!(self.poll_fetch(cx)) {
                Ok(fetched) => self.records = fetched.consumer_records(),
                Err(error) => {
                    if let Some(error) = self.handle_error(error) {
                        return Poll::Ready(Some(Err(error)));
                    }
                }
            }
        }
        Poll::Ready(None)
    }
}
