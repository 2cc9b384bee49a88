//! Compares the newest remaining record of a compacted partition with its row.
//!
//! The table's columns and the registry may have changed since the row was written, so only the columns
//! count in which both have a value. Only a worker's own file proves a difference.

use std::collections::BTreeMap;

use crate::columns::{Batch, Layout};
use crate::digests::{Digester, Row};
use crate::error::{Result, TableError};
use crate::last_rows::{FETCH_BYTES, LastRow, LastRows};
use crate::mapping::Mapping;
use crate::rows;
use crate::stored_rows::{Extent, Search, Selection};
use crate::table::Table;
use crate::windows::{WindowReader, Windows};
use crate::worker::{Source, Worker};
use milena_registry::client::Transport;
use milena_wire::record::ConsumerRecord;

/// The digests of the columns that have a value, by field id.
type Cells = BTreeMap<i32, u64>;

/// A record, and what the table has shown about it.
struct Candidate {
    offset: i64,
    /// In microseconds.
    timestamp: Option<i64>,
    /// Its cells with each mapping.
    forms: Vec<Cells>,
    /// `Equal` or `Different`, once a row has decided.
    result: Option<LastRow>,
}

/// By partition.
type Candidates = BTreeMap<i64, Candidate>;

impl Candidate {
    /// Notes a row with the record's partition and offset. There are several after an accepted gap.
    fn compare(&mut self, row: &Cells, is_own: bool) {
        let agrees = |form: &Cells| {
            form.iter()
                .all(|(id, digest)| row.get(id).is_none_or(|other| other == digest))
        };
        if self.forms.iter().any(agrees) {
            self.result = Some(LastRow::Equal);
        } else if is_own {
            self.result.get_or_insert(LastRow::Different);
        }
    }
}

impl<T: Transport> Worker<T> {
    /// Replaces each [`LastRow::Older`] by what the rows show.
    pub(crate) async fn compare_older_rows(
        &self,
        source: &Source,
        mut last_rows: LastRows,
        table: &Table<'_>,
    ) -> Result<LastRows> {
        let windows = Windows::from_iter(last_rows.iter().filter_map(|(index, row)| match row {
            LastRow::Older(offset, _) => Some(((*index).into(), *offset..offset + 1)),
            _ => None,
        }));
        let Some(first) = source.partitions.first().filter(|_| !windows.is_empty()) else {
            return Ok(last_rows);
        };
        let mut candidates = self.candidates(&first.topic, windows, table).await?;
        // A row group of another engine can need all the memory for maintenance.
        let _turn = self.maintenance.lock().await;
        let unreadable = match search(table, &mut candidates).await {
            Err(TableError::Invalid(cause)) => Some(cause),
            result => result.map(|()| None)?,
        };
        for (index, Candidate { offset, result, .. }) in candidates {
            let missing = || format!("no row equals its record at offset {offset}");
            let unknown = || LastRow::Unknown(unreadable.clone().unwrap_or_else(missing));
            last_rows.insert(index as i32, result.unwrap_or_else(unknown));
        }
        Ok(last_rows)
    }

    /// Reads the one record in each window.
    async fn candidates(
        &self,
        topic: &str,
        windows: Windows,
        table: &Table<'_>,
    ) -> Result<Candidates> {
        let count = windows.len();
        let mappings = table.mappings()?;
        let consumer = self.consumer("earliest", FETCH_BYTES)?;
        let mut reader = WindowReader::open(&consumer, topic, windows).await?;
        let mut candidates = Candidates::new();
        while let Some(records) = reader.poll().await? {
            for record in records {
                let candidate = Candidate {
                    offset: record.offset.0,
                    timestamp: rows::millis(&record).map(|millis| millis * 1_000),
                    forms: self.forms(&record, &mappings, table).await?,
                    result: None,
                };
                candidates.insert(record.partition.into(), candidate);
            }
        }
        if candidates.len() < count {
            return Err(TableError::Unavailable(
                "a record was removed while it was compared with the table".to_owned(),
            ));
        }
        Ok(candidates)
    }

    async fn forms(
        &self,
        record: &ConsumerRecord,
        mappings: &[Mapping],
        table: &Table<'_>,
    ) -> Result<Vec<Cells>> {
        let raw = Mapping {
            is_raw: true,
            columns: None,
        };
        let mut forms = Vec::new();
        for mapping in mappings {
            forms.push(match self.cells(record, mapping, table).await {
                Err(TableError::Schema(_)) => self.cells(record, &raw, table).await?,
                result => result?,
            });
        }
        Ok(forms)
    }

    async fn cells(
        &self,
        record: &ConsumerRecord,
        mapping: &Mapping,
        table: &Table<'_>,
    ) -> Result<Cells> {
        let mut builder = mapping.builder(&self.decoder)?;
        builder.build(record, table.layout.leaves.len()).await?;
        // No file has the columns that this adds.
        let extended = table.extended_for(&rows::members(builder.shape.as_deref()))?;
        let extended = extended
            .map(|(schema, _)| Layout::new(&schema.fields))
            .transpose()?;
        let layout = extended.as_ref().unwrap_or(&table.layout);
        let mut batch = Batch::new(layout);
        let (binding, tape, start) = builder.bind(layout).ok_or_else(rows::unbound)?;
        batch.append(layout, binding, tape, start);
        let digester = Digester::new(layout);
        let mut cells = Cells::new();
        for (leaf, column) in layout.leaves.iter().zip(&batch.columns) {
            let mut row = [Row::default()];
            digester.add(leaf, column, &mut row);
            note(&mut cells, leaf.id, &row[0]);
        }
        Ok(cells)
    }
}

/// Adds a column from a row that has only that one.
fn note(cells: &mut Cells, id: i32, row: &Row) {
    if row.digest != 0 {
        cells.insert(id, row.digest);
    }
}

/// Looks first where the timestamps allow an equal row, because the offsets alone select most files if
/// the partitions differ in length. Then it looks for a different row.
async fn search(table: &Table<'_>, candidates: &mut Candidates) -> Result<()> {
    for is_own_only in [false, true] {
        let undecided = candidates
            .iter()
            .filter(|(_, candidate)| candidate.result.is_none());
        let wanted = BTreeMap::from_iter(undecided.map(|(partition, candidate)| {
            let timestamp = candidate.timestamp.filter(|_| !is_own_only);
            ((*partition, candidate.offset), timestamp)
        }));
        if wanted.is_empty() {
            break;
        }
        let search = Search {
            is_own_only,
            may_have: &|Extent {
                            offsets,
                            timestamps,
                        }| {
                wanted.iter().any(|((_, offset), timestamp)| {
                    offsets.contains(offset)
                        && timestamp.is_none_or(|time| timestamps.contains(&time))
                })
            },
            is_wanted: &mut |place| wanted.contains_key(&place),
        };
        let mut compare = |selection: &Selection<'_>| compare(selection, &table.layout, candidates);
        table.search(search, &mut compare).await?;
    }
    Ok(())
}

fn compare(selection: &Selection<'_>, layout: &Layout, candidates: &mut Candidates) -> Result<()> {
    let places = selection.places(&layout.leaves)?;
    let mut rows = vec![Cells::new(); places.len()];
    for leaf in &layout.leaves {
        for (cells, row) in rows.iter_mut().zip(selection.rows([leaf])?) {
            note(cells, leaf.id, &row);
        }
    }
    for (Row { place, .. }, cells) in places.iter().zip(&rows) {
        if let Some(candidate) = candidates.get_mut(&place.0) {
            candidate.compare(cells, selection.is_own);
        }
    }
    Ok(())
}
