//! The live tail as server-sent events, and the limits that it shares with exports.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

use super::records::{self, Selection};
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::proxy;
use crate::range_reader::{RangeReader, Ranges, log_ranges};
use crate::record_filter::{self, Filter};
use crate::response::{self, Body};
use crate::scan::{self, Cursor};
use milena_client::IsolationLevel;
use milena_toolkit::export::Fields;
use milena_wire::CollectTree as _;
use milena_wire::model::shown;

/// The time after which a stream ends. The browser then resumes a tail at its last position.
pub(super) const STREAM_TIME: Duration = Duration::from_secs(600);
/// The time for which the browser of a tail, or a partition, may make no progress.
pub(super) const STALL_TIME: Duration = Duration::from_secs(20);
const TAIL_INTERVAL: Duration = Duration::from_millis(500);
/// The limits of a tail in each interval. Older records are skipped and counted.
const TAIL_ROWS: usize = 25;
const TAIL_RECORDS: i64 = 2_000;
/// The number of rows that the page keeps.
const UNDECIDED_MAX: usize = 200;

pub(super) fn stream_permit(cx: &Context) -> Result<OwnedSemaphorePermit> {
    let permit = Arc::clone(&cx.state.streams).try_acquire_owned();
    permit.map_err(|_| {
        PageError::Throttled("Too many live tails and exports are running on this node.")
    })
}

/// Sends a chunk. Returns `false` if the browser has disconnected or stopped reading.
async fn send(sender: &mpsc::Sender<Bytes>, chunk: String) -> bool {
    matches!(
        timeout(STALL_TIME, sender.send(chunk.into())).await,
        Ok(Ok(()))
    )
}

pub(super) fn check_session(cx: &Context) -> Result<()> {
    let ended = || PageError::Denied("The session has ended.".to_owned());
    cx.is_session_valid().then_some(()).ok_or_else(ended)
}

pub(crate) async fn tail(cx: &Rc<Context>, last_event: Option<&str>) -> Result<Response<Body>> {
    let permit = stream_permit(cx)?;
    let topic = cx.topic().await?;
    let selection = Selection::of(cx, &topic).await?;
    let given: Cursor = scan::parse_cursor(last_event.unwrap_or(cx.params.get("cursor")))?;
    let position = |index: &i32, end: i64| {
        given
            .get(index)
            .map_or(end, |offset| (*offset).clamp(0, end))
    };
    let mut tail = Tail {
        cursor: selection
            .ranges
            .iter()
            .map(|(index, range)| (*index, position(index, range.end)))
            .collect_tree(),
        reader: RangeReader::new(cx, &topic.name)?,
        filter: Filter::of(cx)?,
        fields: record_filter::fields(cx)?,
        undecided: scan::parse_cursor(cx.params.get("undecided"))?,
        topic: topic.name,
    };
    let cx = Rc::clone(cx);
    let (sender, receiver) = mpsc::channel(1);
    spawn_local(async move {
        let _permit = permit;
        let started = Instant::now();
        while started.elapsed() < STREAM_TIME {
            let stalled = |_| {
                Err(PageError::Unavailable(
                    "A partition did not respond.".to_owned(),
                ))
            };
            match timeout(STALL_TIME, tail.next_events(&cx))
                .await
                .unwrap_or_else(stalled)
            {
                Ok(event) => {
                    if !send(&sender, event).await {
                        return;
                    }
                }
                Err(error) => {
                    send(
                        &sender,
                        format!("event: failure\ndata: {}\n\n", shown(error)),
                    )
                    .await;
                    return;
                }
            }
            sleep(TAIL_INTERVAL).await;
        }
    });
    Ok(response::new(
        StatusCode::OK,
        "text/event-stream",
        Body::Stream(receiver),
    ))
}

struct Tail {
    topic: String,
    cursor: Cursor,
    reader: RangeReader,
    filter: Filter,
    fields: Option<Fields>,
    /// The partition and offset of the shown rows whose status will change, oldest first.
    undecided: Vec<(i32, i64)>,
}

impl Tail {
    async fn next_events(&mut self, cx: &Context) -> Result<String> {
        check_session(cx)?;
        cx.schemas.forget_failures();
        let events = self.decided_rows(cx).await? + &self.new_rows(cx).await?;
        Ok(proxy::prefix_links(&cx.state.settings.base_path, events))
    }

    /// Returns an event for each shown row that the last stable offset has passed.
    async fn decided_rows(&mut self, cx: &Context) -> Result<String> {
        let undecided = &mut self.undecided;
        undecided.drain(..undecided.len().saturating_sub(UNDECIDED_MAX));
        undecided.retain(|(index, _)| self.cursor.contains_key(index));
        let partitions = Vec::from_iter(undecided.iter().map(|(index, _)| *index));
        let mut ranges =
            log_ranges(cx, &self.topic, &partitions, IsolationLevel::ReadCommitted).await?;
        let share = (TAIL_RECORDS / ranges.len().max(1) as i64).max(1);
        for (index, range) in &mut ranges {
            let first = undecided.iter().filter(|(it, _)| it == index).min();
            range.start = first.map_or(range.end, |(_, at)| (*at).clamp(range.start, range.end));
            range.end = range.end.min(range.start + share);
        }
        self.reader.start(cx, ranges.clone()).await?;
        let mut events = String::new();
        while !self.reader.is_done() {
            for (record, status) in self.reader.poll().await? {
                if undecided.contains(&(record.partition, record.offset.0)) {
                    let row = records::row(cx, &record, status, self.fields.as_ref())
                        .await
                        .into_string();
                    let _ = writeln!(events, "event: decided\ndata: {row}\n");
                }
            }
        }
        undecided.retain(|(index, offset)| ranges.get(index).is_none_or(|it| *offset >= it.end));
        Ok(events)
    }

    /// Returns an event whose data is the number of skipped records, followed by the new rows.
    async fn new_rows(&mut self, cx: &Context) -> Result<String> {
        let partitions: Vec<i32> = self.cursor.keys().copied().collect();
        let mut ranges =
            log_ranges(cx, &self.topic, &partitions, record_filter::isolation(cx)).await?;
        for (index, range) in &mut ranges {
            let position = self.cursor.insert(*index, range.end).unwrap_or(range.end);
            range.start = position.clamp(range.start, range.end);
        }
        let mut skipped = keep_newest(&mut ranges);
        self.reader.start(cx, ranges).await?;
        let mut rows = VecDeque::new();
        while !self.reader.is_done() {
            for (record, status) in self.reader.poll().await? {
                if self.filter.matches(cx, &record, status).await? {
                    // The row is short, while the record keeps its batch in memory.
                    let row = records::row(cx, &record, status, self.fields.as_ref())
                        .await
                        .into_string();
                    let undecided =
                        (!status.is_final()).then_some((record.partition, record.offset.0));
                    rows.push_back((record.timestamp.0, row, undecided));
                }
                if rows.len() > TAIL_ROWS {
                    rows.pop_front();
                    skipped += 1;
                }
            }
        }
        rows.make_contiguous()
            .sort_by_key(|(timestamp, ..)| *timestamp);
        let mut event = format!(
            "id: {}\ndata: {skipped}\n",
            scan::format_cursor(&self.cursor)
        );
        for (_, row, undecided) in rows {
            self.undecided.extend(undecided);
            let _ = writeln!(event, "data: {row}");
        }
        Ok(event + "\n")
    }
}

/// Shortens the longest ranges to fit [`TAIL_RECORDS`], and returns the number of skipped offsets.
fn keep_newest(ranges: &mut Ranges) -> i64 {
    let mut pending = Vec::from_iter(ranges.values_mut());
    pending.sort_by_key(|range| range.start - range.end);
    let mut remaining = TAIL_RECORDS;
    let mut skipped = 0;
    while let Some(range) = pending.pop() {
        let share = (remaining / (pending.len() as i64 + 1)).max(1);
        let start = range.start.max(range.end - share);
        skipped += start - range.start;
        remaining -= range.end - start;
        range.start = start;
    }
    skipped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_partitions_leave_their_share_of_a_tail_to_busy_ones() {
        let mut ranges = Ranges::from_iter((0..200).map(|index| (index, 5..5)));
        ranges.extend([(0, 0..15), (1, 0..TAIL_RECORDS)]);
        assert_eq!(keep_newest(&mut ranges), 15);
        assert_eq!([&ranges[&0], &ranges[&1]], [&(0..15), &(15..TAIL_RECORDS)]);
    }
}
