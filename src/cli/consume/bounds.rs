//! Where `milena consume` starts and stops: at a time, at the end, or with the last records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chrono::Utc;

use crate::groups::reset::date_time;
use crate::produce::import::MILLISECONDS_MIN;
use milena_client::{ClientError, Consumer};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

/// The poll timeout while an end is awaited. After an empty poll, the positions are checked.
pub(super) const END_CHECK_INTERVAL: Duration = Duration::from_millis(25);

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Parses the value of `--since` or `--until`: a time, a date, an age, or milliseconds since the epoch.
pub(super) fn parse_since(text: &str) -> Result<Timestamp, String> {
    const UNITS: [(char, i64); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let age = UNITS.iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(*unit)?.parse().ok()?;
        Some(Utc::now().timestamp_millis() - i64::from(count) * seconds * 1000)
    });
    let number = || text.parse().ok().filter(|ms| *ms >= MILLISECONDS_MIN);
    let time = age.or_else(number).map(Timestamp);
    let time = time.or_else(|| date_time(&text.replacen(' ', "T", 1)).ok());
    let time = time.or_else(|| date_time(&format!("{text}T00:00:00")).ok());
    // Negative timestamps have special meanings in ListOffsets.
    time.map(|time| Timestamp(time.0.max(0))).ok_or_else(|| {
        "expected an age such as 90s, 15m, 2h or 7d, a time such as 2026-01-31 or 2026-01-31T12:00:00+01:00, or milliseconds since 1970".to_owned()
    })
}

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
) -> Result<Vec<ConsumerRecord>, ClientError> {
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

/// Reads up to `ends`, and keeps the last `count` records of each partition.
async fn read_tails(
    consumer: &Consumer,
    mut ends: Ends,
    count: usize,
    poll: &impl AsyncFn() -> Result<Vec<ConsumerRecord>, ClientError>,
) -> Result<BTreeMap<TopicPartition, VecDeque<ConsumerRecord>>, ClientError> {
    let mut tails: BTreeMap<_, VecDeque<_>> = BTreeMap::new();
    let mut may_be_reached = true;
    while !(may_be_reached && ends.are_reached(consumer).await?) {
        let records = poll().await?;
        may_be_reached = ends.may_be_reached(&records);
        for record in records.into_iter().filter(|record| ends.admit(record)) {
            let tail = tails.entry(partition_of(&record)).or_default();
            if tail.len() == count {
                tail.pop_front();
            }
            tail.push_back(record);
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_accepts_times_dates_and_ages_but_not_seconds() {
        let noon = Timestamp(1_769_860_800_000);
        for text in [
            "2026-01-31T12:00:00",
            "2026-01-31 13:00:00+01:00",
            "1769860800000",
        ] {
            assert_eq!(parse_since(text), Ok(noon), "{text}");
        }
        assert_eq!(
            parse_since("2026-01-31"),
            Ok(Timestamp(noon.0 - 12 * 3_600_000))
        );
        assert!(parse_since("2h").unwrap() < parse_since("90m").unwrap());
        assert_eq!(parse_since("99999d"), Ok(Timestamp(0)));
        assert!(parse_since("1769860800").is_err() && parse_since("31/01/2026").is_err());
    }
}
