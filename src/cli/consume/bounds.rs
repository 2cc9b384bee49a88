//! Where `milena consume` starts and stops: at a time, at the end, or with the last records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::session::{Done, Failure};
use milena_client::{ClientError, Consumer};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The poll timeout while an end is awaited. After an empty poll, the positions are checked.
pub(super) const END_CHECK_INTERVAL: Duration = Duration::from_millis(25);

pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;

/// Returns the offset of each partition's first record at or after `time`, or else its end.
pub(super) async fn offsets_at(
    consumer: &Consumer,
    partitions: &[TopicPartition],
    time: Option<Timestamp>,
) -> Result<Offsets, ClientError> {
    // The ends come first, so that a record which arrives in between is not skipped.
    let mut offsets = consumer.end_offsets(partitions).await?;
    if let Some(time) = time {
        let times = partitions.iter().map(|partition| (partition.clone(), time));
        for (partition, first) in consumer.offsets_for_times(times).await? {
            offsets.extend(first.map(|first| (partition, first.offset)));
        }
    }
    Ok(offsets)
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(&*record.topic, record.partition)
}

/// The end offsets that a consumer has not reached yet.
pub(super) struct Ends(pub(super) Offsets);

impl Ends {
    /// Returns whether the record is before the end of its partition.
    pub(super) fn admit(&self, record: &ConsumerRecord) -> bool {
        let end = self.0.get(&partition_of(record));
        end.is_some_and(|end| record.offset < *end)
    }

    /// Returns whether a poll may have reached an end. If not, the positions need no check.
    pub(super) fn may_be_reached(&self, polled: &[ConsumerRecord]) -> bool {
        let is_last = |record: &ConsumerRecord| {
            let end = self.0.get(&partition_of(record));
            end.is_none_or(|end| record.offset.0 >= end.0 - 1)
        };
        polled.is_empty() || polled.iter().any(is_last)
    }

    /// Returns whether all assigned partitions have reached their ends, and pauses those that have.
    /// Positions decide, because the last offsets may be transaction markers or aborted records.
    pub(super) async fn are_reached(&mut self, consumer: &Consumer) -> Result<bool, ClientError> {
        let assigned = consumer.assignment().await?;
        let mut are_reached = !assigned.is_empty();
        for partition in assigned {
            if let Some(end) = self.0.get(&partition)
                && consumer.position(&partition).await? < *end
            {
                are_reached = false;
            } else {
                self.0.remove(&partition);
                consumer.pause(&[partition]).await?;
            }
        }
        Ok(are_reached)
    }
}

/// Returns the `count` newest records of the assigned partitions, oldest first.
///
/// Compaction and transactions leave offsets without records, so it reads backwards in growing steps
/// until each partition has yielded `count` records or is exhausted.
pub(super) async fn last_records(
    consumer: &Consumer,
    count: usize,
    poll: impl AsyncFn() -> Result<Vec<ConsumerRecord>, ClientError>,
) -> Result<Vec<ConsumerRecord>, Failure> {
    let partitions = consumer.assignment().await?;
    let beginnings = consumer.beginning_offsets(&partitions).await?;
    let mut ends = consumer.end_offsets(&partitions).await?;
    let mut found: BTreeMap<TopicPartition, VecDeque<ConsumerRecord>> = BTreeMap::new();
    let mut step = i64::try_from(count).unwrap_or(i64::MAX);
    loop {
        let beginning =
            |partition: &TopicPartition| beginnings.get(partition).map_or(0, |first| first.0);
        ends.retain(|partition, end| {
            end.0 > beginning(partition) && found.get(partition).map_or(0, VecDeque::len) < count
        });
        if ends.is_empty() {
            return Ok(newest(found.into_values().collect(), count));
        }
        let range_ends = Ends(ends.clone());
        for (partition, end) in &mut ends {
            *end = Offset(end.0.saturating_sub(step).max(beginning(partition)));
            consumer.seek(partition, *end).await?;
            consumer.resume(std::slice::from_ref(partition)).await?;
        }
        for (partition, mut earlier) in read_tails(consumer, range_ends, count, &poll).await? {
            earlier.extend(found.remove(&partition).unwrap_or_default());
            found.insert(partition, earlier);
        }
        step = step.saturating_mul(4);
    }
}

/// Passes the records of each poll to `visit`, up to `ends`.
pub(super) async fn read_to(
    consumer: &Consumer,
    mut ends: Ends,
    poll: &impl AsyncFn() -> Result<Vec<ConsumerRecord>, ClientError>,
    visit: &mut dyn FnMut(Vec<ConsumerRecord>) -> Done,
) -> Done {
    let mut may_be_reached = true;
    while !(may_be_reached && ends.are_reached(consumer).await?) {
        let mut records = poll().await?;
        may_be_reached = ends.may_be_reached(&records);
        records.retain(|record| ends.admit(record));
        visit(records)?;
    }
    Ok(())
}

/// Reads up to `ends`, and keeps the last `count` records of each partition.
async fn read_tails(
    consumer: &Consumer,
    ends: Ends,
    count: usize,
    poll: &impl AsyncFn() -> Result<Vec<ConsumerRecord>, ClientError>,
) -> Result<BTreeMap<TopicPartition, VecDeque<ConsumerRecord>>, Failure> {
    let mut tails: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
    let mut keep = |records: Vec<ConsumerRecord>| {
        for record in records {
            let tail = tails.entry(partition_of(&record)).or_default();
            if tail.len() == count {
                tail.pop_front();
            }
            tail.push_back(record);
        }
        Ok(())
    };
    read_to(consumer, ends, poll, &mut keep).await?;
    Ok(tails)
}

/// Merges the partitions by timestamp, without reordering any of them, and keeps the last `count`.
fn newest(mut partitions: Vec<VecDeque<ConsumerRecord>>, count: usize) -> Vec<ConsumerRecord> {
    let pop_newest = || {
        let time =
            |records: &&mut VecDeque<ConsumerRecord>| records.back().map(|last| last.timestamp);
        partitions.iter_mut().max_by_key(time)?.pop_back()
    };
    let mut records: Vec<_> = std::iter::from_fn(pop_newest).take(count).collect();
    records.reverse();
    records
}
