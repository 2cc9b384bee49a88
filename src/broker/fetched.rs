//! What one read of a partition gave: whole batches, and the records in them.
//!
//! Made by `PartitionHandle::read`.

use bytes::Bytes;

use super::{ConsumerRecord, ConsumerRecords};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::RecordFault;

/// Whole batches as they are stored.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// The batches, one after the other, with their offsets; empty when there was nothing to read.
    /// The first one contains the offset that was asked for and may begin before it.
    pub bytes: Bytes,
    /// Where to go on.
    pub next_offset: Offset,
    /// Up to where records are committed, and so can be read.
    pub high_watermark: Offset,
    /// The first offset there is.
    pub log_start_offset: Offset,
    pub(super) partition: TopicPartition,
    pub(super) asked: Offset,
    pub(super) decompressed_bytes_max: usize,
}

/// A record without its headers, which [`ConsumerRecord`] has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Its place in the partition.
    pub offset: Offset,
    /// When it was written, by its producer's clock or by the broker's, as the topic wants it.
    pub timestamp: Timestamp,
    /// Its key, if it has one.
    pub key: Option<Bytes>,
    /// Its value, if it has one.
    pub value: Option<Bytes>,
}

impl Fetched {
    /// Whether there was nothing to read.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The records from the offset that was asked for on, without those that the broker wrote for
    /// itself.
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
    /// letters.send(ProducerRecord::new("dear Milena").header("from", "franz")).await?;
    /// for record in letters.read(Offset::ZERO, 1 << 20).await?.consumer_records() {
    ///     let record = record?;
    ///     assert_eq!(record.value, Some("dear Milena".into()));
    ///     assert_eq!(record.header("from"), Some(&"franz".into()));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn consumer_records(&self) -> ConsumerRecords {
        let offsets = self.asked..self.next_offset;
        ConsumerRecords::new(
            &self.partition,
            self.bytes.clone(),
            offsets,
            self.decompressed_bytes_max,
        )
    }

    /// The same records without their headers, all at once. Keys and values are copied, so that
    /// nothing else stays in memory with them.
    ///
    /// # Errors
    /// When a batch cannot be read.
    pub fn records(&self) -> Result<Vec<Record>, RecordFault> {
        let copy = |bytes: Option<Bytes>| bytes.map(|bytes| Bytes::copy_from_slice(&bytes));
        let record = |found: ConsumerRecord| Record {
            offset: found.offset,
            timestamp: found.timestamp,
            key: copy(found.key),
            value: copy(found.value),
        };
        let found = self.consumer_records();
        found.map(|found| found.map(record)).collect()
    }
}
