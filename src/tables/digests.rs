//! Reduces the rows of a table and the records of its topic to digests of their values, which can be
//! compared a window of offsets at a time.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::columns::{Batch, Column, Layout, Leaf};
use crate::error::{Result, TableError};
use crate::mapping::Mapping;
use crate::schema::Primitive;
use crate::table::own_id;
use crate::windows::{WindowReader, Windows};
use crate::worker::Worker;
use milena_client::Consumer;
use milena_registry::client::Transport;
use milena_registry::typed::Shape;

/// The number of rows that are compared at a time.
const WINDOW: i64 = 1 << 20;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Row {
    /// The partition and the offset.
    pub place: (i64, i64),
    pub digest: u64,
    /// Set only for a record.
    pub leader_epoch: i32,
}

/// Adds up the columns of some rows.
pub(crate) struct Digester {
    pub partition: Option<i32>,
    pub offset: Option<i32>,
    pub timestamp: Option<i32>,
    error: Option<i32>,
}

impl Digester {
    pub(crate) fn new(layout: &Layout) -> Digester {
        let id = |name, shape| own_id(&layout.fields, name, shape);
        Digester {
            partition: id("partition", Shape::Int),
            offset: id("offset", Shape::Long),
            timestamp: id("timestamp", Shape::Instant),
            error: id("error", Shape::String),
        }
    }

    /// Adds a chunk of a column to its rows, and returns their number.
    pub(crate) fn add(&self, leaf: &Leaf, column: &Column, rows: &mut [Row]) -> usize {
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
            let number = column.numbers[index];
            match Some(leaf.id) {
                id if id == self.partition => row.place.0 = number,
                id if id == self.offset => row.place.1 = number,
                // Its wording can change between releases.
                id if id == self.error => {}
                _ => {
                    let digest = hash(leaf, level - first_level, column, index);
                    row.digest = row.digest.wrapping_add(digest);
                }
            }
        }
        count
    }
}

/// Hashes the value at `index` of a column, which is at `level` within its row.
fn hash(leaf: &Leaf, level: usize, column: &Column, index: usize) -> u64 {
    let mut hasher = DefaultHasher::new();
    (leaf.id, level).hash(&mut hasher);
    let number = column.numbers[index];
    let is_float = matches!(leaf.primitive, Primitive::Float | Primitive::Double);
    if leaf.primitive.is_bytes() {
        column.bytes[column.range(index)].hash(&mut hasher);
    } else if !(is_float && f64::from_bits(number.cast_unsigned()).is_nan()) {
        number.hash(&mut hasher);
    }
    hasher.finish()
}

/// Returns the most offsets that the window of each of these partitions may have.
pub(crate) fn width_max(partitions: &Windows, mappings: &[Mapping]) -> i64 {
    (WINDOW / (partitions.len() * mappings.len()).max(1) as i64).max(1)
}

/// Returns those of the sorted rows that have this place.
pub(crate) fn at(rows: &[Row], place: (i64, i64)) -> &[Row] {
    &rows[rows.partition_point(|row| row.place < place)
        ..rows.partition_point(|row| row.place <= place)]
}

impl<T: Transport> Worker<T> {
    /// Returns a row for each record in the windows with each mapping.
    pub(crate) async fn topic_rows(
        &self,
        consumer: &Consumer,
        (topic, mappings): (&str, &[Mapping]),
        layout: &Layout,
        windows: &Windows,
    ) -> Result<Vec<Row>> {
        let mut reader = WindowReader::open(consumer, topic, windows.clone()).await?;
        let digester = Digester::new(layout);
        let builders = mappings
            .iter()
            .map(|mapping| mapping.builder(&self.decoder));
        let mut builders = builders.collect::<Result<Vec<_>>>()?;
        let mut rows = Vec::new();
        while let Some(records) = reader.poll().await? {
            let mut batch = Batch::new(layout);
            let mut bound = Vec::new();
            for record in records {
                for builder in &mut builders {
                    match builder.build(&record, layout.leaves.len()).await {
                        // A worker has then used a raw mapping for this record.
                        Err(TableError::Schema(_))
                            if mappings.iter().any(|mapping| mapping.is_raw) =>
                        {
                            continue;
                        }
                        result => result?,
                    }
                    let row = Row {
                        place: (record.partition.into(), record.offset.0),
                        leader_epoch: record.leader_epoch.0,
                        ..Row::default()
                    };
                    match builder.bind(layout) {
                        Some((binding, tape, start)) => {
                            batch.append(layout, binding, tape, start);
                            bound.push(row);
                        }
                        None => rows.push(row),
                    }
                }
            }
            let start = rows.len();
            rows.append(&mut bound);
            for (leaf, column) in layout.leaves.iter().zip(&batch.columns) {
                digester.add(leaf, column, &mut rows[start..]);
            }
        }
        rows.sort_unstable_by_key(|row| row.place);
        Ok(rows)
    }
}
