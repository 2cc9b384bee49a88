//! The records of a consumer one after the other.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::Consumer;
use crate::ClientError;
use milena_wire::record::ConsumerRecord;

type Filling = Pin<Box<dyn Future<Output = Result<Vec<ConsumerRecord>, ClientError>> + Send>>;

/// All records that a consumer gets, as soon as they come; it ends when the consumer is closed. Behind an
/// error it goes on.
///
/// Each record is its own poll: when the next one is asked for, the program has done with the last, and
/// [`Consumer::commit`] commits those that were given and no other. It is a [`Stream`], for whoever likes
/// the combinators of the `futures` crate; [`Self::next`] needs no other crate.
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
    /// The next record, as far as there is one.
    records: Vec<ConsumerRecord>,
    filling: Option<Filling>,
}

impl Consumer {
    /// Its records one after the other. While they are read nobody else may poll.
    pub fn stream(&self) -> ConsumerStream {
        ConsumerStream {
            consumer: self.clone(),
            records: Vec::new(),
            filling: None,
        }
    }

    /// Takes a record that is here, unless there is something else to be said before.
    fn take_one(&self, records: &mut Vec<ConsumerRecord>) -> Result<(), ClientError> {
        let mut intake = self.intake()?;
        let _polling = self.beat();
        intake.receive();
        if !intake.is_interrupted() {
            intake.begin();
            intake.take(1, records);
        }
        Ok(())
    }
}

impl ConsumerStream {
    /// The next record; `None` when the consumer is closed. Nothing is lost when the future is dropped
    /// before it is done.
    pub async fn next(&mut self) -> Option<Result<ConsumerRecord, ClientError>> {
        // What waits for records stays here when this is dropped, and is no poll then.
        let consumer = self.consumer.clone();
        let _polling = consumer.beat();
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
