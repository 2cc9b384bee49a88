//! A `Stream` adapter that yields a consumer's records one at a time.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::Consumer;
use super::fetch_buffer::PollLimits;
use crate::ClientError;
use milena_wire::record::ConsumerRecord;

type Filling = Pin<Box<dyn Future<Output = Result<Vec<ConsumerRecord>, ClientError>> + Send>>;

const ONE_RECORD: PollLimits = PollLimits {
    records: 1,
    bytes: usize::MAX,
};

/// A stream of a consumer's records. It continues after an error and ends when the consumer is
/// closed.
///
/// Each record counts as one poll: requesting the next record marks the previous one as processed,
/// and [`Consumer::commit`] commits exactly the records yielded so far. The type implements
/// [`Stream`] for use with the combinators of the `futures` crate; [`Self::next`] works without
/// that crate.
///
/// ```
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// # use milena::model::TopicPartition;
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// # broker.create_topic("letters", 1, &[]).await?;
/// # broker.partition("letters", 0).send_all(["dear Milena", "yours, F."]).await?;
/// let consumer = broker.client(&[])?.consumer(&[("auto.offset.reset", "earliest")])?;
/// consumer.assign([TopicPartition::new("letters", 0)]).await?;
/// let mut records = consumer.stream();
/// while let Some(record) = records.next().await {
///     println!("{:?}", record?.value);
///     # if consumer.position(&TopicPartition::new("letters", 0)).await?.0 == 2 { break }
/// }
/// # Ok(())
/// # }
/// ```
pub struct ConsumerStream {
    consumer: Consumer,
    /// Holds the next record, if there is one.
    records: Vec<ConsumerRecord>,
    filling: Option<Filling>,
}

impl Consumer {
    /// Returns a stream of this consumer's records. No other task may poll while the stream is
    /// being read.
    pub fn stream(&self) -> ConsumerStream {
        ConsumerStream {
            consumer: self.clone(),
            records: Vec::new(),
            filling: None,
        }
    }

    /// Takes one buffered record, unless a rebalance or an error must be handled first.
    fn take_one(&self, records: &mut Vec<ConsumerRecord>) -> Result<(), ClientError> {
        let mut fetch_buffer = self.fetch_buffer()?;
        let _polling = self.begin_poll();
        fetch_buffer.receive();
        if !fetch_buffer.is_interrupted() {
            fetch_buffer.begin();
            fetch_buffer.take(ONE_RECORD, records);
        }
        Ok(())
    }
}

impl ConsumerStream {
    /// Returns the next record, or `None` once the consumer is closed. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord, ClientError>> {
        // `filling` outlives a cancelled call. This guard ends the poll on cancellation, so that
        // the leftover future does not count as polling.
        let consumer = self.consumer.clone();
        let _polling = consumer.begin_poll();
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for ConsumerStream {
    type Item = Result<ConsumerRecord, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if let Some(filling) = &mut this.filling {
                let filled = ready!(filling.as_mut().poll(cx));
                this.filling = None;
                match filled {
                    Ok(records) => this.records = records,
                    Err(ClientError::Closed) => return Poll::Ready(None),
                    Err(error) => return Poll::Ready(Some(Err(error))),
                }
            } else if let Err(error) = this.consumer.take_one(&mut this.records) {
                return Poll::Ready(Some(Err(error)));
            }
            if let Some(record) = this.records.pop() {
                return Poll::Ready(Some(Ok(record)));
            }
            let consumer = this.consumer.clone();
            this.filling = Some(Box::pin(async move { consumer.fill(1, None).await }));
        }
    }
}

impl std::fmt::Debug for ConsumerStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsumerStream").finish_non_exhaustive()
    }
}
