//! Reads and searches the records of a topic, within limits of time and bytes.
//!
//! A scan reads a window of offsets from every partition, and widens the windows until it has a
//! page of matches. Its [`Cursor`] lets the next scan continue without a gap or a duplicate.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::context::Context;
use crate::error::{PageError, Result};
use milena_client::{Consumer, IsolationLevel, OffsetSpec};
use milena_wire::model::{Offset, Timestamp, TopicPartition};
use milena_wire::record::ConsumerRecord;

pub(crate) const PAGE_RECORDS: usize = 50;
/// No further window is started after this time or this number of bytes.
const SEARCH_TIME: Duration = Duration::from_secs(2);
const SEARCH_BYTES: usize = 64 << 20;
/// A window that is incomplete after this time is abandoned.
const READ_TIME: Duration = Duration::from_secs(8);
/// The limits of the sum of all windows, in the first round and in later rounds.
const FIRST_ROUND_RECORDS: i64 = 2_000;
const ROUND_RECORDS: i64 = 20_000;
pub(crate) const POLL_TIME: Duration = Duration::from_millis(50);

/// An offset for each partition.
pub(crate) type Cursor = BTreeMap<i32, i64>;
/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

pub(crate) fn format_cursor(cursor: &Cursor) -> String {
    let parts: Vec<_> = cursor
        .iter()
        .map(|(partition, offset)| format!("{partition}.{offset}"))
        .collect();
    parts.join("_")
}

pub(crate) fn parse_cursor(text: &str) -> Result<Cursor> {
    let parse = |part: &str| {
        let (partition, offset) = part.split_once('.')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let cursor: Option<Cursor> = text.split_terminator('_').map(parse).collect();
    cursor.ok_or_else(|| PageError::invalid("The position in this link is invalid."))
}

/// Looks up an offset in each partition. Partitions that fail or have no such offset are omitted.
pub(crate) async fn offsets(
    cx: &Context,
    partitions: impl IntoIterator<Item = TopicPartition>,
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>> {
    let request: BTreeMap<_, _> = partitions
        .into_iter()
        .map(|partition| (partition, spec))
        .collect();
    if request.is_empty() {
        return Ok(BTreeMap::new());
    }
    let listed = cx
        .admin()?
        .list_offsets(request, IsolationLevel::ReadUncommitted)
        .await?;
    let found = listed
        .into_iter()
        .filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset?.0)));
    Ok(found.collect())
}

/// Returns the offsets that each available partition holds.
pub(crate) async fn log_ranges(cx: &Context, topic: &str, partitions: &[i32]) -> Result<Ranges> {
    let all = || {
        partitions
            .iter()
            .map(|index| TopicPartition::new(topic, *index))
    };
    let (starts, ends) = tokio::try_join!(
        offsets(cx, all(), OffsetSpec::Earliest),
        offsets(cx, all(), OffsetSpec::Latest)
    )?;
    let ranges = ends.into_iter().filter_map(|(partition, end)| {
        Some((partition.partition, end.min(*starts.get(&partition)?)..end))
    });
    Ok(ranges.collect())
}

/// A search for text in the key, value or headers of a record. ASCII case is ignored.
pub(crate) struct Filter {
    text: Vec<u8>,
    part: String,
}

impl Filter {
    pub(crate) fn of(cx: &Context) -> Result<Filter> {
        let text = cx.params.get("q");
        if text.len() > 256 {
            return Err(PageError::invalid(
                "The search text is longer than 256 bytes.",
            ));
        }
        Ok(Filter {
            text: text.into(),
            part: cx.params.get("in").to_owned(),
        })
    }

    pub(crate) fn matches(&self, record: &ConsumerRecord) -> bool {
        let searches = |part: &str| self.part.is_empty() || self.part == part;
        let contains = |bytes: Option<&[u8]>| {
            let mut windows = bytes.unwrap_or_default().windows(self.text.len());
            windows.any(|window| window.eq_ignore_ascii_case(&self.text))
        };
        let in_header = |(name, value): &(String, Option<bytes::Bytes>)| {
            contains(Some(name.as_bytes())) || contains(value.as_deref())
        };
        self.text.is_empty()
            || (searches("key") && contains(record.key.as_deref()))
            || (searches("value") && contains(record.value.as_deref()))
            || (searches("headers") && record.headers.iter().any(in_header))
    }
}

pub(crate) fn record_bytes(record: &ConsumerRecord) -> usize {
    let len = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + len(value));
    len(&record.key) + len(&record.value) + headers.sum::<usize>()
}

/// A consumer without a group that reads given ranges of one topic.
pub(crate) struct RangeReader {
    consumer: Consumer,
    topic: String,
    /// The ranges that are not yet read to their end.
    pub(crate) pending: Ranges,
}

impl RangeReader {
    pub(crate) fn new(cx: &Context, topic: &str) -> Result<RangeReader> {
        let consumer = cx.client()?.consumer(&[
            ("allow.auto.create.topics", "false"),
            ("auto.offset.reset", "earliest"),
            ("fetch.max.bytes", "1048576"),
            ("fetch.max.wait.ms", "100"),
            ("max.partition.fetch.bytes", "262144"),
        ])?;
        Ok(RangeReader {
            consumer,
            topic: topic.to_owned(),
            pending: Ranges::new(),
        })
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), index)
    }

    pub(crate) async fn start(&mut self, mut ranges: Ranges) -> Result<()> {
        ranges.retain(|_, range| !range.is_empty());
        let partitions: Vec<_> = ranges.keys().map(|index| self.partition(*index)).collect();
        if !partitions.is_empty() {
            self.consumer.assign(partitions.clone()).await?;
            for (partition, range) in partitions.iter().zip(ranges.values()) {
                self.consumer.seek(partition, Offset(range.start)).await?;
            }
            self.consumer.resume(&partitions).await?;
        }
        self.pending = ranges;
        Ok(())
    }

    /// Passes each record to `visit`, until all ranges are read or the deadline is reached.
    async fn read_until(
        &mut self,
        deadline: Instant,
        mut visit: impl FnMut(&ConsumerRecord),
    ) -> Result<()> {
        while !self.pending.is_empty() && Instant::now() < deadline {
            // A cancelled poll may lose records, but it leaves their partitions pending.
            let Ok(records) = timeout_at(deadline, self.poll()).await else {
                break;
            };
            records?.iter().for_each(&mut visit);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Returns the next records within the ranges. The result is empty if none arrived in time.
    pub(crate) async fn poll(&mut self) -> Result<Vec<ConsumerRecord>> {
        let mut records = self.consumer.poll(POLL_TIME).await?;
        let is_idle = records.is_empty();
        records.retain(|record| {
            self.pending
                .get_mut(&record.partition)
                .is_some_and(|range| {
                    let is_inside = range.contains(&record.offset.0);
                    range.start = range.start.max(record.offset.0.saturating_add(1));
                    is_inside
                })
        });
        let mut finished = Vec::new();
        for (index, range) in &self.pending {
            let partition = self.partition(*index);
            // A range can end in transaction markers or compacted records, which are not returned.
            if range.is_empty()
                || (is_idle && self.consumer.position(&partition).await?.0 >= range.end)
            {
                finished.push(partition);
            }
        }
        if !finished.is_empty() {
            self.consumer.pause(&finished).await?;
        }
        for partition in finished {
            self.pending.remove(&partition.partition);
        }
        Ok(records)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    OldestFirst,
    NewestFirst,
}

/// A matching record, reduced to what the page needs.
struct Match<T> {
    offset: i64,
    timestamp: Timestamp,
    item: T,
}

/// The progress of a scan in one partition.
struct PartitionScan<T> {
    unread: Range<i64>,
    /// The matches in the order of the scan. One more than a page is kept, so the queue only runs
    /// empty if no match was dropped.
    matches: VecDeque<Match<T>>,
}

/// The result of a scan.
pub(crate) struct Scan<T> {
    pub(crate) items: Vec<T>,
    /// The position of the next page, or `None` if all ranges were read.
    pub(crate) next: Option<Cursor>,
    pub(crate) records_read: usize,
    pub(crate) bytes_read: usize,
    /// The partitions that did not return their window in time.
    pub(crate) timed_out: Vec<i32>,
}

/// Finds a page of records in `ranges`, and converts each with `convert`.
pub(crate) async fn scan<T>(
    cx: &Context,
    topic: &str,
    ranges: Ranges,
    direction: Direction,
    convert: impl Fn(&ConsumerRecord) -> T,
) -> Result<Scan<T>> {
    let filter = Filter::of(cx)?;
    let _permit = cx.state.scans.acquire().await;
    let mut reader = RangeReader::new(cx, topic)?;
    let started = Instant::now();
    let count = ranges.len().max(1) as i64;
    let mut width = (FIRST_ROUND_RECORDS / count).clamp(1, PAGE_RECORDS as i64);
    let mut partitions: BTreeMap<i32, PartitionScan<T>> = ranges
        .into_iter()
        .map(|(index, unread)| (index, PartitionScan::new(unread)))
        .collect();
    let mut scan = Scan {
        items: Vec::new(),
        next: None,
        records_read: 0,
        bytes_read: 0,
        timed_out: Vec::new(),
    };
    loop {
        let windows: Ranges = partitions
            .iter()
            .map(|(index, partition)| (*index, partition.window(width, direction)))
            .collect();
        reader.start(windows.clone()).await?;
        let mut found: BTreeMap<i32, VecDeque<Match<T>>> = BTreeMap::new();
        let collect = |record: &ConsumerRecord| {
            scan.records_read += 1;
            scan.bytes_read += record_bytes(record);
            if filter.matches(record) {
                keep_match(
                    found.entry(record.partition).or_default(),
                    record,
                    convert(record),
                    direction,
                );
            }
        };
        reader.read_until(started + READ_TIME, collect).await?;
        scan.timed_out = reader.pending.keys().copied().collect();
        for (index, partition) in &mut partitions {
            if !scan.timed_out.contains(index) {
                let matches = found.remove(index).unwrap_or_default();
                partition.advance(&windows[index], matches, direction);
            }
        }
        let matches: usize = partitions.values().map(|it| it.matches.len()).sum();
        let is_exhausted = partitions.values().all(|it| it.unread.is_empty());
        let is_over_budget = scan.bytes_read >= SEARCH_BYTES || started.elapsed() >= SEARCH_TIME;
        if is_exhausted || is_over_budget || matches >= PAGE_RECORDS {
            (scan.items, scan.next) = take_page(partitions, direction);
            return Ok(scan);
        }
        width = width
            .saturating_mul(4)
            .min(scan.round_records_max() / count)
            .max(1);
    }
}

/// Adds a record that was read in offset order, keeping the matches that come first in the scan.
fn keep_match<T>(
    matches: &mut VecDeque<Match<T>>,
    record: &ConsumerRecord,
    item: T,
    direction: Direction,
) {
    let found = Match {
        offset: record.offset.0,
        timestamp: record.timestamp,
        item,
    };
    match direction {
        Direction::OldestFirst => matches.push_back(found),
        Direction::NewestFirst => matches.push_front(found),
    }
    matches.truncate(PAGE_RECORDS + 1);
}

impl<T> Scan<T> {
    /// Limits the next round by the average record size. Gaps from compaction cost nothing.
    fn round_records_max(&self) -> i64 {
        let average = self.bytes_read.checked_div(self.records_read);
        average.map_or(i64::MAX, |bytes| {
            ROUND_RECORDS.min((SEARCH_BYTES / 4 / bytes.max(1)) as i64)
        })
    }
}

impl<T> PartitionScan<T> {
    fn new(unread: Range<i64>) -> Self {
        PartitionScan {
            unread,
            matches: VecDeque::new(),
        }
    }

    fn window(&self, width: i64, direction: Direction) -> Range<i64> {
        let Range { start, end } = self.unread;
        match direction {
            Direction::OldestFirst => start..end.min(start.saturating_add(width)),
            Direction::NewestFirst => start.max(end.saturating_sub(width))..end,
        }
    }

    fn advance(&mut self, window: &Range<i64>, matches: VecDeque<Match<T>>, direction: Direction) {
        self.matches.extend(matches);
        match direction {
            Direction::OldestFirst => self.unread.start = window.end,
            Direction::NewestFirst => self.unread.end = window.start,
        }
    }

    fn position(&self, direction: Direction) -> i64 {
        let next = self.matches.front().map(|item| item.offset);
        match direction {
            Direction::OldestFirst => next.unwrap_or(self.unread.start),
            Direction::NewestFirst => next.map_or(self.unread.end, |offset| offset + 1),
        }
    }
}

/// Merges the partitions' matches by timestamp, keeping the offset order within each partition.
fn take_page<T>(
    mut partitions: BTreeMap<i32, PartitionScan<T>>,
    direction: Direction,
) -> (Vec<T>, Option<Cursor>) {
    let mut items = Vec::new();
    while items.len() < PAGE_RECORDS {
        let heads = partitions
            .values_mut()
            .filter_map(|partition| Some((partition.matches.front()?.timestamp.0, partition)));
        let next = match direction {
            Direction::OldestFirst => heads.min_by_key(|(time, _)| *time),
            Direction::NewestFirst => heads.max_by_key(|(time, _)| *time),
        };
        let Some(next) = next.and_then(|(_, partition)| partition.matches.pop_front()) else {
            break;
        };
        items.push(next.item);
    }
    let cursor: Cursor = partitions
        .iter()
        .filter(|(_, partition)| !(partition.matches.is_empty() && partition.unread.is_empty()))
        .map(|(index, partition)| (*index, partition.position(direction)))
        .collect();
    (items, Some(cursor).filter(|cursor| !cursor.is_empty()))
}
