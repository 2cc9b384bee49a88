//! The records of a partition, one after the other, and the new ones as they come.
//!
//! Made by `PartitionHandle::stream`. Invariant: it reads on only when everything read before was
//! taken, so that whoever is slow holds one piece of the log in memory and no more.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::{ConsumerRecord, ConsumerRecords, Fetched, PartitionHandle, ReadError};
use milena_actors::partition::messages::PartitionKey;
use milena_wire::model::Offset;

/// How much is read at a time, as far as batches are not larger.
const FETCH_BYTES: usize = 1 << 20;

type Fetching = Pin<Box<dyn Future<Output = Result<Fetched, ReadError>> + Send>>;

/// The records of a partition from an offset on; behind the last one it waits for more.
///
/// It is a [`Stream`], for whoever likes the combinators of the `futures` crate; [`Self::next`] needs
/// no other crate. It runs on any executor.
///
/// - It ends when the broker stops.
/// - Where records were deleted it goes on with the first that are left.
/// - Records that are damaged are one [`ReadError::Damaged`], and the next ones follow.
/// - It ends behind any other error, for example when the topic is deleted, also if there is a new one
///   of that name.
///
/// ```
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
    /// The topic of that name when the first records were asked for.
    key: Option<PartitionKey>,
    records: ConsumerRecords,
    fetching: Option<Fetching>,
    is_over: bool,
}

impl std::fmt::Debug for RecordStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordStream")
            .field("partition", &self.partition)
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}

impl RecordStream {
    pub(super) fn new(partition: PartitionHandle, offset: Offset) -> RecordStream {
        RecordStream {
            partition,
            key: None,
            records: ConsumerRecords::behind(offset, offset),
            fetching: None,
            is_over: false,
        }
    }

    /// The offset from which on nothing was given yet: where another stream would go on.
    pub fn position(&self) -> Offset {
        self.records.position()
    }

    /// The next record, as soon as there is one; `None` when the broker has stopped. Nothing is lost
    /// when the future is dropped before it is done.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord, ReadError>> {
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Waits for the next piece of the log.
    fn poll_fetch(&mut self, cx: &mut Context<'_>) -> Poll<Result<Fetched, ReadError>> {
        let fetching = match &mut self.fetching {
            Some(fetching) => fetching,
            None => {
                let key = match self.key {
                    Some(key) => key,
                    None => *self.key.insert(self.partition.find()?),
                };
                let (partition, offset) = (self.partition.clone(), self.position());
                self.fetching.insert(Box::pin(async move {
                    partition.read_once_there(key, offset, FETCH_BYTES).await
                }))
            }
        };
        let fetched = ready!(fetching.as_mut().poll(cx));
        self.fetching = None;
        Poll::Ready(fetched)
    }

    /// What an error means for what follows; `None` when it is none for the reader.
    fn judge(&mut self, error: ReadError) -> Option<ReadError> {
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
                self.is_over = true;
                None
            }
            error => {
                self.is_over = true;
                Some(error)
            }
        }
    }
}

impl Stream for RecordStream {
    type Item = Result<ConsumerRecord, ReadError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.is_over {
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
                    if let Some(error) = self.judge(error) {
                        return Poll::Ready(Some(Err(error)));
                    }
                }
            }
        }
        Poll::Ready(None)
    }
}
