//! The result of `PartitionHandle::read`: whole record batches, and the records in them.

use bytes::Bytes;

use super::{ConsumerRecord, ConsumerRecords};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::RecordFault;

/// Whole record batches in their stored format.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// The concatenated batches; empty if there was nothing to read. The first batch contains the
    /// requested offset and may start before it.
    pub bytes: Bytes,
    /// The offset for the next read.
    pub next_offset: Offset,
    /// The end of the committed, and therefore readable, records.
    pub high_watermark: Offset,
    /// The first offset in the log.
    pub log_start_offset: Offset,
    pub(super) partition: TopicPartition,
    pub(super) asked: Offset,
    pub(super) decompressed_bytes_max: usize,
}

/// A record without its headers. [`ConsumerRecord`] includes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition.
    pub offset: Offset,
    /// The create time or log append time, depending on the topic's `message.timestamp.type`.
    pub timestamp: Timestamp,
    /// The key, or `None` for a null key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Fetched {
    /// Whether there was nothing to read.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the records from the requested offset on, without control records.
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

    /// Collects the same records without their headers. Keys and values are copied, so they do not
    /// keep the batches in memory.
    ///
    /// # Errors
    /// Fails if a batch cannot be decoded.
    pub fn records(&self) -> Result<Vec<Record>, RecordFault> {
        let copy = |bytes: Option<Bytes>| bytes.map(|bytes| Bytes::copy_from_slice(&bytes));
        let record = |found: ConsumerRecord| Record {
            offset: found.offset,
            timestamp: found.timestamp,
            key: copy(found.key),
            value: copy(found.value),
        };
        self.consumer_records()
            .map(|found| found.map(record))
            .collect()
    }
}
