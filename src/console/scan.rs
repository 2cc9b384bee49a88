//! Reads and searches the records of a topic, within limits of time and bytes.
//!
//! A scan reads a window of offsets from every partition, and then wider ones from the partitions that
//! may still have a match for the page. Its [`Cursor`] lets the next scan continue without a gap or a
//! duplicate.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::context::Context;
use crate::error::{PageError, Result};
use crate::range_reader::{RangeReader, Ranges, Status};
use crate::record_filter::Filter;
use milena_wire::CollectTree as _;
use milena_wire::model::Timestamp;
use milena_wire::record::ConsumerRecord;

pub(crate) const PAGE_RECORDS: usize = 50;
/// No further window is started after this time or this number of bytes.
const SEARCH_TIME: Duration = Duration::from_secs(2);
const SEARCH_BYTES: usize = 64 << 20;
/// A window that is incomplete after this time is abandoned.
pub(crate) const READ_TIME: Duration = Duration::from_secs(8);
/// Decoding ends earlier, so that the window can still be completed.
const DECODE_TIME: Duration = Duration::from_secs(6);
/// The limits of the sum of all windows, in the first round and in later rounds.
const FIRST_ROUND_RECORDS: i64 = 2_000;
const ROUND_RECORDS: i64 = 20_000;

/// An offset for each partition.
pub(crate) type Cursor = BTreeMap<i32, i64>;

pub(crate) fn format_cursor(cursor: &Cursor) -> String {
    let parts: Vec<_> = cursor
        .iter()
        .map(|(partition, offset)| format!("{partition}.{offset}"))
        .collect();
    parts.join("_")
}

/// Parses pairs of a partition and an offset.
pub(crate) fn parse_cursor<T: FromIterator<(i32, i64)>>(text: &str) -> Result<T> {
    let parse = |part: &str| {
        let (partition, offset) = part.split_once('.')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let cursor: Option<T> = text.split_terminator('_').map(parse).collect();
    cursor.ok_or_else(|| PageError::invalid("The position in this link is invalid."))
}

pub(crate) fn record_bytes(record: &ConsumerRecord) -> usize {
    let len = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + len(value));
    len(&record.key) + len(&record.value) + headers.sum::<usize>()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    OldestFirst,
    NewestFirst,
}

impl Direction {
    pub(crate) fn reversed(self) -> Direction {
        match self {
            Direction::OldestFirst => Direction::NewestFirst,
            Direction::NewestFirst => Direction::OldestFirst,
        }
    }

    /// Returns a number that is lower for records that come earlier in the scan.
    fn rank(self, timestamp: Timestamp) -> i64 {
        match self {
            Direction::OldestFirst => timestamp.0,
            Direction::NewestFirst => !timestamp.0,
        }
    }

    /// Returns the part of `range` that a scan reads from `position`.
    pub(crate) fn rest_of(self, range: &Range<i64>, position: i64) -> Range<i64> {
        let position = position.clamp(range.start, range.end);
        match self {
            Direction::OldestFirst => position..range.end,
            Direction::NewestFirst => range.start..position,
        }
    }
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
    /// The highest rank that was read. The unread records usually have higher ones.
    rank_read: Option<i64>,
}

/// The result of a scan.
pub(crate) struct Scan<T> {
    pub(crate) items: Vec<T>,
    /// The position of the next page, or `None` if all ranges were read.
    pub(crate) next: Option<Cursor>,
    pub(crate) records_read: usize,
    pub(crate) bytes_read: usize,
    /// The records that have a schema id, but were searched as bytes.
    pub(crate) undecoded: usize,
    /// The partitions that did not return their window in time.
    pub(crate) timed_out: Vec<i32>,
}

/// Finds up to `limit` records in `ranges` of the requested topic, at most a page, and converts each with `convert`.
pub(crate) async fn scan<T>(
    cx: &Context,
    filter: &Filter,
    ranges: Ranges,
    direction: Direction,
    limit: usize,
    convert: impl AsyncFn(&Context, &ConsumerRecord, Status) -> T,
) -> Result<Scan<T>> {
    let _permit = cx.state.scans.acquire().await;
    let mut reader = RangeReader::new(cx, cx.params.get("topic"))?;
    let started = Instant::now();
    cx.schemas.set_deadline(Some(started + DECODE_TIME));
    let count = ranges.values().filter(|it| !it.is_empty()).count().max(1) as i64;
    let mut width = (FIRST_ROUND_RECORDS / count).clamp(1, limit as i64);
    let mut partitions: BTreeMap<i32, PartitionScan<T>> = ranges
        .into_iter()
        .map(|(index, unread)| (index, PartitionScan::new(unread)))
        .collect_tree();
    let mut scan = Scan::new();
    let mut wanted = Vec::from_iter(partitions.keys().copied());
    loop {
        let windows: Ranges = wanted
            .iter()
            .map(|index| (*index, partitions[index].window(width, direction)))
            .collect_tree();
        reader.start(cx, windows.clone()).await?;
        let mut found: BTreeMap<i32, VecDeque<Match<T>>> = BTreeMap::new();
        let collect = async |record: &ConsumerRecord, status| {
            scan.records_read += 1;
            scan.bytes_read += record_bytes(record);
            partitions.entry(record.partition).and_modify(|it| {
                it.rank_read = it.rank_read.max(Some(direction.rank(record.timestamp)))
            });
            if filter.matches(cx, record, status).await? {
                let matches = found.entry(record.partition).or_default();
                keep_match(
                    matches,
                    record,
                    convert(cx, record, status).await,
                    direction,
                );
            }
            Ok(())
        };
        scan.timed_out = Vec::from_iter(reader.read_until(started + READ_TIME, collect).await?);
        for (index, partition) in &mut partitions {
            if windows.contains_key(index) && !scan.timed_out.contains(index) {
                let matches = found.remove(index).unwrap_or_default();
                partition.advance(&windows[index], matches, direction);
            }
        }
        wanted = undecided(&partitions, direction, limit);
        let is_over_budget = scan.bytes_read >= SEARCH_BYTES || started.elapsed() >= SEARCH_TIME;
        if wanted.is_empty() || is_over_budget {
            (scan.items, scan.next) = take_page(partitions, direction, limit);
            scan.undecoded = filter.undecoded.get();
            cx.schemas.set_deadline(None);
            return Ok(scan);
        }
        width = width
            .saturating_mul(4)
            .min(scan.round_records_max(started.elapsed()) / wanted.len() as i64)
            .max(1);
    }
}

/// Returns the partitions whose unread records may belong to the first `limit` matches.
fn undecided<T>(
    partitions: &BTreeMap<i32, PartitionScan<T>>,
    direction: Direction,
    limit: usize,
) -> Vec<i32> {
    let matches = partitions.values().flat_map(|it| &it.matches);
    let mut ranks = Vec::from_iter(matches.map(|it| direction.rank(it.timestamp)));
    ranks.sort_unstable();
    let last = ranks.get(limit - 1).copied();
    partitions
        .iter()
        .filter(|(_, it)| !it.unread.is_empty() && it.matches.len() < limit)
        .filter(|(_, it)| last.is_none() || it.rank_read < last)
        .map(|(index, _)| *index)
        .collect()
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
    fn new() -> Self {
        Scan {
            items: Vec::new(),
            next: None,
            records_read: 0,
            bytes_read: 0,
            undecoded: 0,
            timed_out: Vec::new(),
        }
    }

    /// Limits the next round by the average size and time of a record. Gaps from compaction cost
    /// nothing.
    fn round_records_max(&self, elapsed: Duration) -> i64 {
        let in_time = self.records_read as f64 * SEARCH_TIME.div_duration_f64(elapsed);
        let average = self.bytes_read.checked_div(self.records_read);
        average.map_or(i64::MAX, |bytes| {
            ROUND_RECORDS
                .min((SEARCH_BYTES / 4 / bytes.max(1)) as i64)
                .min(FIRST_ROUND_RECORDS.max(in_time as i64))
        })
    }
}

impl<T> PartitionScan<T> {
    fn new(unread: Range<i64>) -> Self {
        PartitionScan {
            unread,
            matches: VecDeque::new(),
            rank_read: None,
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
    limit: usize,
) -> (Vec<T>, Option<Cursor>) {
    let mut items = Vec::new();
    while items.len() < limit {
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
    let has_more = partitions
        .values()
        .any(|it| !(it.matches.is_empty() && it.unread.is_empty()));
    let positions = partitions
        .iter()
        .map(|(index, it)| (*index, it.position(direction)));
    (items, has_more.then(|| positions.collect_tree()))
}
