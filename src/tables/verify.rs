//! Compares the rows of a table with the records that its topic still has.
//!
//! Both sides are reduced to a digest of each row's values, a window of offsets at a time, so memory
//! does not grow with the table.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use tokio::time::Instant;

use crate::columns::{Batch, Column, Layout, Leaf};
use crate::data_file::DataFileReader;
use crate::error::{Result, TableError};
use crate::mapping::Mapping;
use crate::progress::Progress;
use crate::resume::{Bounds, bounds, gap};
use crate::schema::Primitive;
use crate::table::{Table, own_id};
use crate::worker::{FETCH_BYTES, POLL_TIME, STALL_TIME, Worker, stalled};
use milena_client::{ConfigResource, ConfigResourceType, Consumer};
use milena_registry::client::Transport;
use milena_registry::typed::Shape;
use milena_wire::model::{Offset, TopicPartition};

/// The number of offsets that are compared at a time.
const WINDOW: i64 = 1 << 20;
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

#[derive(Debug, Clone, Copy, Default)]
struct Row {
    /// The partition and the offset.
    place: (i64, i64),
    digest: u64,
}

/// Adds up the columns of some rows.
struct Digester {
    partition: Option<i32>,
    offset: Option<i32>,
    error: Option<i32>,
}

impl Digester {
    fn new(layout: &Layout) -> Digester {
        let id = |name, shape| own_id(&layout.fields, name, shape);
        Digester {
            partition: id("partition", Shape::Int),
            offset: id("offset", Shape::Long),
            error: id("error", Shape::String),
        }
    }

    /// Adds a chunk of a column to its rows, and returns their number.
    fn add(&self, leaf: &Leaf, column: &Column, rows: &mut [Row]) -> usize {
        let mut count = 0;
        let mut first_level = 0;
        let mut values = 0..;
        for (level, definition) in column.definitions.iter().enumerate() {
            if column
                .repetitions
                .get(level)
                .is_none_or(|repetition| *repetition == 0)
            {
                count += 1;
                first_level = level;
            }
            let Some((row, index)) = rows
                .get_mut(count.max(1) - 1)
                .filter(|_| *definition == leaf.defined)
                .and_then(|row| Some((row, values.next()?)))
            else {
                continue;
            };
            let mut hasher = DefaultHasher::new();
            (leaf.id, level - first_level).hash(&mut hasher);
            let number = column.numbers[index];
            let is_float = matches!(leaf.primitive, Primitive::Float | Primitive::Double);
            if leaf.primitive.is_bytes() {
                column.bytes[column.range(index)].hash(&mut hasher);
            } else if !(is_float && f64::from_bits(number.cast_unsigned()).is_nan()) {
                number.hash(&mut hasher);
            }
            match Some(leaf.id) {
                id if id == self.partition => row.place.0 = number,
                id if id == self.offset => row.place.1 = number,
                // Its wording can change between releases.
                id if id == self.error => {}
                _ => row.digest = row.digest.wrapping_add(hasher.finish()),
            }
        }
        count
    }
}

type Windows = BTreeMap<i64, Range<i64>>;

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
        let progress = Progress::of(table.metadata())?;
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        let mut verdict = Verdict::default();
        let bounds = bounds(&consumer, &source.partitions).await?;
        let mut remaining = common_offsets(&bounds, &progress, &mut verdict);
        let mappings = table.mappings()?;
        let compared = remaining.clone();
        let is_compacted = self.is_compacted(topic).await?;
        let step = (WINDOW / (remaining.len() * mappings.len()).max(1) as i64).max(1);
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
            let stored = table_rows(&table, Some(&windows), &mut |_| {}).await?;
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
        let mut count = |row: &Row| {
            total += 1;
            if compared
                .get(&row.place.0)
                .is_none_or(|offsets| row.place.1 >= offsets.end.max(offsets.start))
            {
                total -= 1;
                verdict.differs(
                    row.place,
                    "is in the table, but beyond the topic's end or the table's offsets",
                );
            }
        };
        table_rows(&table, None, &mut count).await?;
        verdict.only_in_table += total - seen;
        Ok(verdict)
    }

    async fn is_compacted(&self, topic: &str) -> Result<bool> {
        let described = self
            .admin()
            .describe_configs(vec![ConfigResource::new(ConfigResourceType::Topic, topic)])
            .await?;
        let entries = described
            .into_values()
            .next()
            .transpose()?
            .unwrap_or_default();
        let policy = entries
            .into_iter()
            .find(|entry| entry.name == "cleanup.policy");
        Ok(policy
            .and_then(|entry| entry.value)
            .is_some_and(|policy| policy.contains("compact")))
    }

    /// Returns a row for each record in the windows with each mapping.
    async fn topic_rows(
        &self,
        consumer: &Consumer,
        (topic, mappings): (&str, &[Mapping]),
        layout: &Layout,
        windows: &Windows,
    ) -> Result<Vec<Row>> {
        let mut pending = BTreeMap::from_iter(
            windows
                .iter()
                .map(|(index, window)| (TopicPartition::new(topic, *index as i32), window)),
        );
        consumer.assign(pending.keys().cloned()).await?;
        consumer
            .resume(&Vec::from_iter(pending.keys().cloned()))
            .await?;
        for (partition, window) in &pending {
            consumer.seek(partition, Offset(window.start)).await?;
        }
        let digester = Digester::new(layout);
        let builders = mappings
            .iter()
            .map(|mapping| mapping.builder(&self.decoder));
        let mut builders = builders.collect::<Result<Vec<_>>>()?;
        let mut rows = Vec::new();
        let mut deadline = Instant::now() + STALL_TIME;
        while !pending.is_empty() {
            let mut batch = Batch::new(layout);
            for record in consumer.poll(POLL_TIME).await? {
                deadline = Instant::now() + STALL_TIME;
                let is_inside = windows[&record.partition.into()].contains(&record.offset.0);
                for builder in builders.iter_mut().filter(|_| is_inside) {
                    match builder.build(&record, layout.leaves.len()).await {
                        // A worker has then used a raw mapping for this record.
                        Err(TableError::Schema(_))
                            if mappings.iter().any(|mapping| mapping.is_raw) =>
                        {
                            continue;
                        }
                        result => result?,
                    }
                    match builder.bind(layout) {
                        Some((binding, tape, start)) => batch.append(layout, binding, tape, start),
                        None => rows.push(Row {
                            place: (record.partition.into(), record.offset.0),
                            ..Row::default()
                        }),
                    }
                }
            }
            let start = rows.len();
            rows.resize(start + batch.rows as usize, Row::default());
            for (leaf, column) in layout.leaves.iter().zip(&batch.columns) {
                digester.add(leaf, column, &mut rows[start..]);
            }
            for (partition, (offset, _)) in consumer.positions().await? {
                if pending
                    .get(&partition)
                    .is_some_and(|window| offset.0 >= window.end)
                {
                    pending.remove(&partition);
                    consumer.pause(&[partition]).await?;
                }
            }
            if Instant::now() > deadline {
                return Err(stalled());
            }
        }
        rows.sort_unstable_by_key(|row| row.place);
        Ok(rows)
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

/// Returns the rows in the windows. Without windows, visits the place of every row instead.
async fn table_rows(
    table: &Table<'_>,
    windows: Option<&Windows>,
    visit: &mut dyn FnMut(&Row),
) -> Result<Vec<Row>> {
    let digester = Digester::new(&table.layout);
    let mut found = Vec::new();
    for manifest in table.draft().await?.manifests {
        if manifest.content != 0 {
            return Err(TableError::Invalid(
                "another engine has deleted or updated rows, so the table cannot be compared"
                    .to_owned(),
            ));
        }
        let mut urls = Vec::new();
        let select = |entry: crate::manifest::Entry| {
            let (low, high) = digester
                .offset
                .and_then(|id| entry.data_file.bounds(id))
                .unwrap_or((i64::MIN, i64::MAX));
            if windows.is_none_or(|windows| {
                windows
                    .values()
                    .any(|window| low < window.end && high >= window.start)
            }) {
                urls.push(entry.data_file.file_path);
            }
        };
        table.read_manifest(&manifest, select).await?;
        for url in urls {
            let file = DataFileReader::new(&url, table.lake.warehouse.get(&url).await?)?;
            let mut rows = vec![
                Row {
                    place: (-1, -1),
                    ..Row::default()
                };
                file.rows() as usize
            ];
            let is_needed = |leaf: &&Leaf| {
                windows.is_some() || [digester.partition, digester.offset].contains(&Some(leaf.id))
            };
            for leaf in table.layout.leaves.iter().filter(is_needed) {
                let mut done = 0;
                file.read_column(leaf, &mut |chunk| {
                    done += digester.add(leaf, &chunk, rows.get_mut(done..).unwrap_or_default());
                    Ok(())
                })?;
            }
            rows.iter().for_each(&mut *visit);
            let is_inside = |row: &Row| {
                windows
                    .and_then(|windows| windows.get(&row.place.0))
                    .is_some_and(|window| window.contains(&row.place.1))
            };
            found.extend(rows.into_iter().filter(is_inside));
        }
    }
    found.sort_unstable_by_key(|row| row.place);
    Ok(found)
}

/// Compares sorted rows.
fn compare(
    stored: &[Row],
    read: &[Row],
    is_removed: &dyn Fn((i64, i64)) -> bool,
    verdict: &mut Verdict,
) {
    let at = |rows: &'_ [Row], place| {
        rows.partition_point(|row| row.place < place)
            ..rows.partition_point(|row| row.place <= place)
    };
    for copies in stored.chunk_by(|one, next| one.place == next.place) {
        let row = copies[0];
        match &read[at(read, row.place)] {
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
