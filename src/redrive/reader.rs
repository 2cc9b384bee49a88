//! Reads records by their offsets, and makes use of reads that follow each other.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::RedriveError;
use milena_client::{Client, ClientError, Consumer, TopicDescription};
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::ConsumerRecord;

const POLL_TIME: Duration = Duration::from_millis(100);
/// How long a partition may return nothing.
const STALL_TIME: Duration = Duration::from_secs(60);
/// Up to this many records are read and skipped instead of seeking past them.
const SKIPPED_MAX: i64 = 1_000;

pub(crate) struct Reader {
    consumer: Consumer,
    /// The partition that is being read, and the offset from which `polled` is complete.
    position: Option<(TopicPartition, Offset)>,
    polled: VecDeque<ConsumerRecord>,
    /// Offsets that the partitions are known to have reached.
    ends: BTreeMap<TopicPartition, Offset>,
}

impl Reader {
    pub(crate) fn new(client: &Client, isolation: &str) -> Result<Reader, ClientError> {
        let consumer = client.consumer(&[
            ("allow.auto.create.topics", "false"),
            ("auto.offset.reset", "earliest"),
            ("enable.auto.commit", "false"),
            ("fetch.max.wait.ms", "50"),
            ("isolation.level", isolation),
            ("max.partition.fetch.bytes", "262144"),
        ])?;
        Ok(Reader {
            consumer,
            position: None,
            polled: VecDeque::new(),
            ends: BTreeMap::new(),
        })
    }

    /// Returns the offsets that each partition of a topic has now.
    pub(crate) async fn ranges(
        &self,
        topic: &TopicDescription,
    ) -> Result<VecDeque<(TopicPartition, Range<Offset>)>, ClientError> {
        let name = |index| TopicPartition::new(&*topic.name, index);
        let partitions = Vec::from_iter(topic.partitions.iter().map(|info| name(info.partition)));
        let starts = self.consumer.beginning_offsets(&partitions).await?;
        let ends = self.consumer.end_offsets(&partitions).await?;
        let ranges = starts.into_iter().zip(ends.into_values());
        Ok(ranges
            .map(|((partition, start), end)| (partition, start..end))
            .collect())
    }

    /// Returns the current end of a partition.
    pub(crate) async fn end_of(
        &mut self,
        partition: &TopicPartition,
    ) -> Result<Offset, RedriveError> {
        let ends = self
            .consumer
            .end_offsets(std::slice::from_ref(partition))
            .await;
        self.ends
            .extend(ends.map_err(|cause| failure(partition, cause))?);
        Ok(self.ends.get(partition).copied().unwrap_or_default())
    }

    /// Returns the record at an offset, if the partition has one.
    pub(crate) async fn record_at(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<Option<ConsumerRecord>, RedriveError> {
        if self.ends.get(partition).is_none_or(|end| offset >= *end)
            && offset >= self.end_of(partition).await?
        {
            return Ok(None);
        }
        self.first_in(partition, offset..offset + 1).await
    }

    /// Returns the first record within `offsets`, which must not exceed the end of the partition.
    pub(crate) async fn first_in(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Option<ConsumerRecord>, RedriveError> {
        let found = self.read(partition, offsets).await;
        found.map_err(|cause| {
            self.position = None;
            failure(partition, cause)
        })
    }

    async fn read(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Option<ConsumerRecord>, ClientError> {
        if offsets.is_empty() {
            return Ok(None);
        }
        match &mut self.position {
            Some((current, position))
                if current == partition
                    && (0..SKIPPED_MAX).contains(&(offsets.start - *position)) =>
            {
                *position = offsets.start;
            }
            position => {
                self.consumer.assign([partition.clone()]).await?;
                self.consumer.seek(partition, offsets.start).await?;
                self.polled.clear();
                *position = Some((partition.clone(), offsets.start));
            }
        }
        let deadline = Instant::now() + STALL_TIME;
        loop {
            let skipped = self
                .polled
                .partition_point(|record| record.offset < offsets.start);
            self.polled.drain(..skipped);
            if let Some(record) = self.polled.front() {
                return Ok(Some(record)
                    .filter(|record| record.offset < offsets.end)
                    .cloned());
            }
            // The last offsets may be transaction markers or aborted records.
            if self.consumer.position(partition).await? >= offsets.end {
                return Ok(None);
            }
            if Instant::now() >= deadline {
                return Err(ClientError::Unreachable(
                    "its leader returns no records".to_owned(),
                ));
            }
            self.polled = self.consumer.poll(POLL_TIME).await?.into();
        }
    }
}

pub(crate) fn failure(partition: &TopicPartition, cause: ClientError) -> RedriveError {
    RedriveError::Partition {
        partition: partition.clone(),
        cause,
    }
}
