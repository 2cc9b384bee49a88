//! Compares the rows of a table with the records that its topic still has.
//!
//! It compares a window of offsets at a time, so memory does not grow with the table.

use crate::digests::{Row, at, width_max};
use crate::error::{Result, TableError};
use crate::progress::Progress;
use crate::resume::{Bounds, bounds, gap};
use crate::windows::Windows;
use crate::worker::{FETCH_BYTES, Worker};
use milena_registry::client::Transport;
use milena_wire::model::TopicPartition;

const EXAMPLES_MAX: usize = 10;

/// The result of a comparison.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verdict {
    /// The rows that equal their records.
    pub equal: u64,
    /// The rows whose records retention or compaction has removed, so that they cannot be compared.
    pub only_in_table: u64,
    /// The offsets after those in the table.
    pub lag: i64,
    pub differences: u64,
    /// The first differences.
    pub examples: Vec<String>,
}

impl Verdict {
    fn add_difference(&mut self, describe: impl FnOnce() -> String) {
        self.differences += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(describe());
        }
    }

    fn differs(&mut self, (partition, offset): (i64, i64), how: &str) {
        self.add_difference(|| format!("offset {offset} of partition {partition} {how}"));
    }
}

impl<T: Transport> Worker<T> {
    /// Compares a table with its topic.
    ///
    /// # Errors
    /// Fails if either cannot be read, or if the table has delete files.
    pub async fn verify(&self, topic: &str) -> Result<Verdict> {
        let source = self.describe(topic).await?;
        let table = self
            .lake
            .table(topic)
            .await?
            .ok_or_else(|| TableError::Invalid("the table does not exist".to_owned()))?;
        let manifests = table.draft().await?.manifests;
        if manifests.iter().any(|manifest| manifest.content != 0) {
            return Err(TableError::Invalid(
                "another engine has deleted or updated rows, so the table cannot be compared"
                    .to_owned(),
            ));
        }
        let progress = Progress::of(table.metadata())?;
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        let mut verdict = Verdict::default();
        let bounds = bounds(&consumer, &source.partitions).await?;
        let mut remaining = common_offsets(&bounds, &progress, &mut verdict);
        let mappings = table.mappings()?;
        let compared = remaining.clone();
        let is_compacted = self.is_compacted(topic).await?.ok_or_else(|| {
            TableError::Invalid("the comparison needs DescribeConfigs on the topic".to_owned())
        })?;
        let step = width_max(&remaining, &mappings);
        let mut seen = 0;
        loop {
            remaining.retain(|_, offsets| !offsets.is_empty());
            if remaining.is_empty() {
                break;
            }
            let windows = Windows::from_iter(remaining.iter_mut().map(|(partition, offsets)| {
                let window = offsets.start..offsets.end.min(offsets.start + step);
                offsets.start = window.end;
                (*partition, window)
            }));
            let stored = table.rows_in(&windows).await?;
            let read = self
                .topic_rows(&consumer, (topic, &mappings), &table.layout, &windows)
                .await?;
            seen += stored.len() as u64;
            let starts = consumer.beginning_offsets(&source.partitions).await?;
            let is_removed = |(partition, offset): (i64, i64)| {
                is_compacted
                    || starts
                        .get(&TopicPartition::new(topic, partition as i32))
                        .is_some_and(|start| offset < start.0)
            };
            compare(&stored, &read, &is_removed, &mut verdict);
        }
        let mut total = 0;
        let mut count = |place: (i64, i64)| {
            total += 1;
            if compared
                .get(&place.0)
                .is_none_or(|offsets| place.1 >= offsets.end.max(offsets.start))
            {
                total -= 1;
                verdict.differs(
                    place,
                    "is in the table, but beyond the topic's end or the table's offsets",
                );
            }
        };
        table.visit_places(&mut count).await?;
        verdict.only_in_table += total - seen;
        Ok(verdict)
    }
}

/// Returns the offsets that both sides should have, and notes the lag and any gap after the table's end.
fn common_offsets(bounds: &Bounds, progress: &Progress, verdict: &mut Verdict) -> Windows {
    let is_new = progress.partitions.is_empty();
    let mut common = Windows::new();
    for (&index, &(start, end)) in bounds {
        let position = progress.partitions.get(&index);
        let next = position.map_or(if is_new { start } else { 0 }, |position| {
            position.next_offset
        });
        if let Some(gap) = gap(index, next, (start, i64::MAX)) {
            verdict.add_difference(|| gap);
        }
        verdict.lag += (end - next.max(start)).max(0);
        common.insert(index.into(), start..next.min(end));
    }
    common
}

/// Compares sorted rows.
fn compare(
    stored: &[Row],
    read: &[Row],
    is_removed: &dyn Fn((i64, i64)) -> bool,
    verdict: &mut Verdict,
) {
    for copies in stored.chunk_by(|one, next| one.place == next.place) {
        let row = copies[0];
        match at(read, row.place) {
            _ if copies.len() > 1 => verdict.differs(
                row.place,
                &format!("is in the table {} times", copies.len()),
            ),
            [] if is_removed(row.place) => verdict.only_in_table += 1,
            [] => verdict.differs(row.place, "is in the table, but is no committed record"),
            forms if forms.iter().any(|form| form.digest == row.digest) => verdict.equal += 1,
            _ => verdict.differs(row.place, "has other values in the table"),
        }
    }
    let records = read
        .chunk_by(|one, next| one.place == next.place)
        .map(|forms| forms[0]);
    for record in records.filter(|record| at(stored, record.place).is_empty()) {
        verdict.differs(record.place, "is missing in the table");
    }
}
