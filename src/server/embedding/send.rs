//! Batches records and appends them through a `PartitionHandle`.
//!
//! Invariants: records are stored in the order given, and a record without headers causes no
//! allocation of its own.

use std::ops::Range;

use super::{AppendError, PartitionHandle, ProducerRecord, ReadError};
use milena_wire::model::{Offset, Timestamp};
use milena_wire::record::BatchBuilder;

/// The error of [`PartitionHandle::send_all`], with the number of records stored before it.
#[derive(Debug, thiserror::Error)]
#[error("the first {sent} records were stored, then: {source}")]
#[non_exhaustive]
pub struct SendAllError {
    /// The number of leading records that are stored. None of the others is, unless `source` is
    /// [`AppendError::Undecided`] or [`AppendError::Stopped`], which leave the next batch's outcome
    /// unknown.
    pub sent: usize,
    /// The error of the first batch that failed.
    pub source: AppendError,
}

impl PartitionHandle {
    /// Appends one record and returns its offset. A record without a timestamp gets the current
    /// time.
    ///
    /// ```
    /// # use milena_server as milena;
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
    /// The same as for [`PartitionHandle::append`].
    pub async fn send<'a>(
        &self,
        record: impl Into<ProducerRecord<'a>>,
    ) -> Result<Offset, AppendError> {
        let mut batch = BatchBuilder::new();
        add(&mut batch, &record.into(), self.now(), usize::MAX);
        self.append_built(batch).await
    }

    /// Appends records in as few batches as the topic's `max.message.bytes` (1 MiB by default)
    /// allows, and returns the range from the first offset to the one after the last. Each batch is
    /// stored atomically, and only after the previous one; records of other writers can come
    /// between batches.
    ///
    /// ```
    /// # use milena_server as milena;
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
    /// Fails if a batch is not stored or its outcome is unknown. The batches before it are stored.
    pub async fn send_all<'a, R>(
        &self,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Range<Offset>, SendAllError>
    where
        R: Into<ProducerRecord<'a>>,
    {
        let mut sent = Sent::default();
        let bytes_max = self.batch_bytes_max().map_err(|error| sent.failed(error))?;
        let mut batch = BatchBuilder::new();
        let mut now = self.now();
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
            None => self.empty_range().await.map_err(|error| sent.failed(error)),
        }
    }

    /// Returns the result for zero records: an empty range at the end of the log.
    async fn empty_range(&self) -> Result<Range<Offset>, AppendError> {
        match self.offsets().await {
            Ok(offsets) => Ok(offsets.end..offsets.end),
            Err(ReadError::Stopped) => Err(AppendError::Stopped),
            Err(_) => Err(self.append_not_here()),
        }
    }

    async fn store(&self, batch: BatchBuilder, sent: &mut Sent) -> Result<(), SendAllError> {
        let records = batch.records();
        let first = self
            .append_built(batch)
            .await
            .map_err(|error| sent.failed(error))?;
        let end = first + i64::try_from(records).unwrap_or(i64::MAX);
        let start = sent.offsets.as_ref().map_or(first, |offsets| offsets.start);
        sent.offsets = Some(start..end);
        sent.records += records;
        Ok(())
    }

    async fn append_built(&self, batch: BatchBuilder) -> Result<Offset, AppendError> {
        let batch = batch
            .build()
            .map_err(|error| AppendError::Refused(error.to_string()))?;
        self.append(batch).await
    }
}

/// The records stored so far.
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

/// Adds a record and returns true, unless that would grow a non-empty batch beyond `bytes_max`.
fn add(
    batch: &mut BatchBuilder,
    record: &ProducerRecord<'_>,
    now: Timestamp,
    bytes_max: usize,
) -> bool {
    let timestamp = record.timestamp.unwrap_or(now);
    let key = record.key.as_bytes();
    let value = record.value.as_bytes();
    let headers: Vec<_> = record
        .headers
        .iter()
        .map(|(key, value)| (key.as_bytes(), value.as_bytes()))
        .collect();
    batch.append_within(bytes_max, timestamp, key, value, &headers)
}
