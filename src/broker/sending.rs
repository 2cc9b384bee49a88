//! Records sent to a partition: gathered into batches and appended, without a connection.
//!
//! Called by programs that have a broker inside. Invariant: records are stored in the order in which
//! they were given, and nothing is allocated for one that has no headers.

use std::ops::Range;

use super::{AppendError, PartitionHandle, ProducerRecord, ReadError};
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::BatchBuilder;

/// Why not all records were stored: the first ones were, then came an error.
#[derive(Debug, thiserror::Error)]
#[error("the first {sent} records were stored, then: {source}")]
#[non_exhaustive]
pub struct SendAllError {
    /// How many records, from the first on, are stored for sure. Of those behind them none is, unless
    /// the source is [`AppendError::Undecided`] or [`AppendError::Stopped`]: then nobody knows.
    pub sent: usize,
    /// What happened to the next batch.
    pub source: AppendError,
}

impl PartitionHandle {
    /// Appends one record; gives its offset. Without a timestamp it gets that of now.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment, ProducerRecord};
    /// # use milena::config::ServerConfig;
    /// # use milena::model::Offset;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # broker.create_topic("letters", 1, &[]).await?;
    /// let letters = broker.partition("letters", 0);
    /// letters.send("dear Milena").await?;
    /// let answer = ProducerRecord::new("dear F.").key("vienna").header("stamps", "2");
    /// assert_eq!(letters.send(answer).await?, Offset(1));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn send<'a>(
        &self,
        record: impl Into<ProducerRecord<'a>>,
    ) -> Result<Offset, AppendError> {
        let mut batch = BatchBuilder::new();
        add(&mut batch, &record.into(), self.now(), usize::MAX);
        self.append_built(batch).await
    }

    /// Appends many records, in as few batches as the topic's `max.message.bytes` allows; gives the
    /// offsets from the first record to behind the last. What fits into one batch (1 MiB, where the
    /// topic says nothing else) is stored together or not at all. Of several batches each waits for the one
    /// before; records that others append meanwhile may lie between them.
    ///
    /// ```
    /// # use milena::broker::{Broker, Environment, ProducerRecord};
    /// # use milena::config::ServerConfig;
    /// # use milena::model::Offset;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// # broker.create_topic("letters", 1, &[]).await?;
    /// let letters = broker.partition("letters", 0);
    /// let offsets = letters.send_all((0..100_000).map(|number| format!("letter {number}"))).await?;
    /// assert_eq!(offsets, Offset(0)..Offset(100_000));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When a batch is not stored, or nobody knows. What came before it is stored.
    pub async fn send_all<'a, R>(
        &self,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Range<Offset>, SendAllError>
    where
        R: Into<ProducerRecord<'a>>,
    {
        let mut sent = Sent::default();
        let bytes_max = self.batch_bytes_max().map_err(|error| sent.failed(error))?;
        let (mut batch, mut now) = (BatchBuilder::new(), self.now());
        for record in records {
            let record = record.into();
            if !add(&mut batch, &record, now, bytes_max) {
                self.store(std::mem::take(&mut batch), &mut sent).await?;
                now = self.now();
                add(&mut batch, &record, now, bytes_max);
            }
        }
        if batch.records() > 0 {
            self.store(batch, &mut sent).await?;
        }
        match sent.offsets {
            Some(offsets) => Ok(offsets),
            None => self.nothing().await.map_err(|error| sent.failed(error)),
        }
    }

    /// The offsets of no records: none, at the end of the log.
    async fn nothing(&self) -> Result<Range<Offset>, AppendError> {
        match self.offsets().await {
            Ok(offsets) => Ok(offsets.end..offsets.end),
            Err(ReadError::Stopped) => Err(AppendError::Stopped),
            Err(_) => Err(self.append_not_here()),
        }
    }

    async fn store(&self, batch: BatchBuilder, sent: &mut Sent) -> Result<(), SendAllError> {
        let records = batch.records();
        let first = self.append_built(batch).await;
        let first = first.map_err(|error| sent.failed(error))?;
        let end = first + i64::try_from(records).unwrap_or(i64::MAX);
        let start = sent.offsets.as_ref().map_or(first, |offsets| offsets.start);
        sent.offsets = Some(start..end);
        sent.records += records;
        Ok(())
    }

    async fn append_built(&self, batch: BatchBuilder) -> Result<Offset, AppendError> {
        let batch = batch.build();
        let batch = batch.map_err(|error| AppendError::Refused(error.to_string()))?;
        self.append(batch).await
    }
}

/// What is stored so far.
#[derive(Default)]
struct Sent {
    records: usize,
    offsets: Option<Range<Offset>>,
}

impl Sent {
    fn failed(&self, source: AppendError) -> SendAllError {
        SendAllError {
            sent: self.records,
            source,
        }
    }
}

/// Adds a record, unless the batch has others already and would have more than `bytes_max` with it.
fn add(
    batch: &mut BatchBuilder,
    record: &ProducerRecord<'_>,
    now: Timestamp,
    bytes_max: usize,
) -> bool {
    let timestamp = record.timestamp.unwrap_or(now);
    let (key, value) = (record.key.as_bytes(), record.value.as_bytes());
    let headers = record.headers.iter();
    let headers = headers.map(|(key, value)| (key.as_bytes(), value.as_bytes()));
    let headers: Vec<_> = headers.collect();
    batch.append_within(bytes_max, timestamp, key, value, &headers)
}
