//! Checks whether a topic still has the records that a table has copied from it.
//!
//! The table's progress decides, unless compaction has removed the record of a last row. Only then are
//! rows read, because other engines may change them.

use std::collections::BTreeMap;

use crate::digests::is_stored;
use crate::error::{Result, TableError};
use crate::progress::{Position, Progress};
use crate::resume::Bounds;
use crate::table::Table;
use crate::windows::{WIDTH_MIN, WindowReader, Windows, take_last};
use crate::worker::{Source, Worker};
use milena_registry::client::Transport;
use milena_wire::model::TopicPartition;

/// The bytes of each partition in one fetch.
const FETCH_BYTES: usize = 16 << 10;

/// How a partition's newest record before the table's position compares with the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastRow {
    Equal,
    /// Equal, but written again in a later leader epoch, so the records before it can differ.
    Repeated,
    Different,
    /// The record is older than the last row, and no row equals it.
    Unmatched,
}

impl LastRow {
    /// Describes why a partition with this result cannot continue at `next`.
    pub(crate) fn gap(self, index: i32, next: i64) -> Option<String> {
        match self {
            LastRow::Equal => None,
            LastRow::Repeated | LastRow::Different => Some(format!(
                "partition {index} was truncated: it has other records before offset {next} than the table"
            )),
            LastRow::Unmatched => Some(format!(
                "partition {index} was truncated, or another engine has changed its rows: no row equals its last record before offset {next}"
            )),
        }
    }
}

/// A partition is omitted if retention or compaction can explain that it has no record to compare.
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
        // The offsets after the last row had only markers and aborted records when they were read.
        (has_later_epoch || offset(newest) >= offset(position)).then_some(LastRow::Different)
    }
}

impl<T: Transport> Worker<T> {
    pub(crate) async fn compare_last_rows(
        &self,
        source: &Source,
        bounds: &Bounds,
        (progress, table): (&Progress, &Table<'_>),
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
        let undecided = |(index, newest): (i32, Position)| {
            let (offset, _) = newest.last_row.filter(|_| !results.contains_key(&index))?;
            Some((index.into(), offset..offset + 1))
        };
        let older = Windows::from_iter(newest.into_iter().filter_map(undecided));
        if !older.is_empty() {
            results.extend(Box::pin(self.compare_with_rows(&first.topic, &older, table)).await?);
        }
        Ok(results)
    }

    /// Looks in the table for the one record in each window.
    async fn compare_with_rows(
        &self,
        topic: &str,
        windows: &Windows,
        table: &Table<'_>,
    ) -> Result<LastRows> {
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        let read = self
            .topic_rows(
                &consumer,
                (topic, &table.mappings()?),
                &table.layout,
                windows,
            )
            .await?;
        // A row group of another engine can need all the memory for maintenance.
        let _turn = self.maintenance.lock().await;
        let stored = table.rows_like(&read).await?;
        let mut results = LastRows::new();
        for forms in read.chunk_by(|one, next| one.place == next.place) {
            let result = if is_stored(forms, &stored) {
                LastRow::Equal
            } else {
                LastRow::Unmatched
            };
            results.insert(forms[0].place.0 as i32, result);
        }
        if results.len() < windows.len() {
            return Err(TableError::Unavailable(
                "a record was removed while it was compared with the table".to_owned(),
            ));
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
