//! Checks whether a topic still has the records that a table has copied from it.
//!
//! It uses only the table's progress. Other engines may change the rows, so `older_rows` reads them
//! only if the progress cannot decide.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::progress::{Position, Progress};
use crate::resume::Bounds;
use crate::windows::{WIDTH_MIN, WindowReader, Windows, take_last};
use crate::worker::{Source, Worker};
use milena_registry::client::Transport;
use milena_wire::model::TopicPartition;

/// The bytes of each partition in one fetch.
pub(crate) const FETCH_BYTES: usize = 16 << 10;

/// How a partition's newest record before the table's position compares with the table's last row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LastRow {
    Equal,
    /// Equal, but written again in a later leader epoch, so the records before it can differ.
    Repeated,
    Different,
    /// The offset and the fingerprint of an earlier record. Compaction may have removed the later ones.
    Older(i64, u32),
    /// Why the rows cannot show whether an earlier record was copied.
    Unknown(String),
}

/// A partition is omitted if retention or compaction can explain that it has no record to compare.
pub(crate) type LastRows = BTreeMap<i32, LastRow>;

fn compare(position: &Position, newest: &Position) -> LastRow {
    let has_later_epoch = position.precedes(newest.leader_epoch);
    let is_newer = has_later_epoch || newest.timestamp_max > position.timestamp_max;
    match (newest.last_row, position.last_row) {
        (record, row) if record == row && has_later_epoch => LastRow::Repeated,
        (record, row) if record == row => LastRow::Equal,
        (Some((offset, fingerprint)), Some((last, _))) if offset < last && !is_newer => {
            LastRow::Older(offset, fingerprint)
        }
        // The offsets after the last row had only markers and aborted records when they were read.
        _ => LastRow::Different,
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
            let result = newest.get(&index).map(|newest| compare(position, newest));
            if let (None | Some(LastRow::Older(..)), Some((offset, _))) =
                (&result, position.last_row)
            {
                missing.insert(TopicPartition::new(&*first.topic, index), offset);
            }
            results.extend(result.map(|result| (index, result)));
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
