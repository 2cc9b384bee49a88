//! Checks whether a topic still has the records that a table has copied from it.
//!
//! It uses only the table's progress. The rows are no evidence, because other engines may change them.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::progress::{Position, Progress};
use crate::resume::Bounds;
use crate::windows::{WIDTH_MIN, WindowReader, Windows, take_last};
use crate::worker::{Source, Worker};
use milena_registry::client::Transport;
use milena_wire::model::TopicPartition;

/// The bytes of each partition in one fetch.
const FETCH_BYTES: usize = 16 << 10;

/// How a partition's newest record before the table's position compares with the table's last row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastRow {
    Equal,
    /// Equal, but written again in a later leader epoch, so the records before it can differ.
    Repeated,
    Different,
}

/// A partition is omitted if retention or compaction can explain that it lacks the last row.
pub(crate) type LastRows = BTreeMap<i32, LastRow>;

/// Returns `None` if the record can be one that was copied before the last row.
fn compare(position: &Position, newest: &Position) -> Option<LastRow> {
    let offset = |position: &Position| position.last_row.map(|(offset, _)| offset);
    let has_later_epoch = position.precedes(newest.leader_epoch);
    if newest.last_row == position.last_row {
        Some(if has_later_epoch {
            LastRow::Repeated
        } else {
            LastRow::Equal
        })
    } else {
        let is_newer = has_later_epoch || newest.timestamp_max > position.timestamp_max;
        // The offsets after the last row had only markers and aborted records when they were read.
        (is_newer || offset(newest) >= offset(position)).then_some(LastRow::Different)
    }
}

impl<T: Transport> Worker<T> {
    pub(crate) async fn compare_last_rows(
        &self,
        source: &Source,
        bounds: &Bounds,
        progress: &Progress,
    ) -> Result<LastRows> {
        let Some(first) = source.partitions.first() else {
            return Ok(LastRows::new());
        };
        let (mut earlier, mut latest) = (Windows::new(), Windows::new());
        for (index, position) in &progress.partitions {
            let Some(&(start, end)) = bounds.get(index) else {
                continue;
            };
            let last_row = position.last_row.map_or(start, |row| row.0.max(start));
            let offsets = last_row..position.next_offset.min(end);
            if !offsets.is_empty() {
                earlier.insert((*index).into(), start..last_row);
                latest.insert((*index).into(), offsets);
            }
        }
        let compared = Vec::from_iter(latest.keys().map(|index| *index as i32));
        let newest = self.newest_records(&first.topic, latest, earlier).await?;
        let mut results = LastRows::new();
        let mut missing = BTreeMap::new();
        for index in compared {
            let position = &progress.partitions[&index];
            let found = newest.get(&index);
            if let Some(result) = found.and_then(|newest| compare(position, newest)) {
                results.insert(index, result);
            } else if let Some((offset, _)) = position.last_row {
                missing.insert(TopicPartition::new(&*first.topic, index), offset);
            }
        }
        missing.retain(|name, offset| *offset >= bounds[&name.partition].0);
        for name in self.unexplained(&first.topic, missing).await? {
            results.insert(name.partition, LastRow::Different);
        }
        Ok(results)
    }

    /// Returns the partitions in which neither retention nor compaction can have removed the record at
    /// the given offset.
    async fn unexplained(
        &self,
        topic: &str,
        missing: BTreeMap<TopicPartition, i64>,
    ) -> Result<Vec<TopicPartition>> {
        if missing.is_empty() || self.is_compacted(topic).await? != Some(false) {
            return Ok(Vec::new());
        }
        // Retention may have run during the search.
        let names = Vec::from_iter(missing.keys().cloned());
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        let mut starts = consumer.beginning_offsets(&names).await?;
        starts.retain(|name, start| missing.get(name).is_some_and(|offset| start.0 <= *offset));
        Ok(starts.into_keys().collect())
    }

    /// Returns the position after each partition's newest record in `windows`, or else in `earlier`.
    pub(crate) async fn newest_records(
        &self,
        topic: &str,
        mut windows: Windows,
        mut earlier: Windows,
    ) -> Result<BTreeMap<i32, Position>> {
        let mut found = BTreeMap::new();
        let mut width = WIDTH_MIN;
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        loop {
            let mut reader = WindowReader::open(&consumer, topic, windows).await?;
            while let Some(records) = reader.poll().await? {
                for run in records.chunk_by(|one, next| one.partition == next.partition) {
                    let last = run.last();
                    found.extend(last.map(|last| (last.partition, Position::after(last))));
                }
            }
            earlier.retain(|index, offsets| {
                !offsets.is_empty() && !found.contains_key(&(*index as i32))
            });
            if earlier.is_empty() {
                return Ok(found);
            }
            windows = take_last(&mut earlier, width);
            width = width.saturating_mul(4);
        }
    }
}
