//! Reads the digests of a table's rows, from only the files and row groups that can have them.
//!
//! Rows that another engine has marked as deleted are included.

use std::ops::RangeInclusive;

use crate::columns::Leaf;
use crate::data_file::{DataFileReader, RowGroups, bounds};
use crate::digests::{Digester, Row, at};
use crate::error::Result;
use crate::manifest::Entry;
use crate::table::Table;
use crate::windows::Windows;

/// The values that a file or a row group can have.
struct Extent {
    offsets: RangeInclusive<i64>,
    timestamps: RangeInclusive<i64>,
}

impl Extent {
    /// `bounds` gets the id of a column. A file of another engine may have no bounds.
    fn new(digester: &Digester, bounds: &dyn Fn(i32) -> Option<(i64, i64)>) -> Extent {
        let range = |id: Option<i32>| {
            let (low, high) = id.and_then(bounds).unwrap_or((i64::MIN, i64::MAX));
            low..=high
        };
        Extent {
            offsets: range(digester.offset),
            timestamps: range(digester.timestamp),
        }
    }
}

impl Table<'_> {
    /// Returns an offset above those of all rows.
    pub(crate) async fn offset_limit(&self) -> Result<i64> {
        let digester = Digester::new(&self.layout);
        let mut limit = 0;
        for manifest in self.draft().await?.manifests {
            let raise = |entry: Entry| {
                let extent = Extent::new(&digester, &|id| entry.data_file.bounds(id));
                limit = limit.max(extent.offsets.end().saturating_add(1));
            };
            if manifest.content == 0 {
                self.read_manifest(&manifest, raise).await?;
            }
        }
        Ok(limit)
    }

    /// Returns the rows in the windows, sorted.
    pub(crate) async fn rows_in(&self, windows: &Windows) -> Result<Vec<Row>> {
        let overlaps = |Extent { offsets, .. }: &Extent| {
            let mut windows = windows.values();
            windows.any(|window| *offsets.start() < window.end && *offsets.end() >= window.start)
        };
        let is_inside = |row: &Row| {
            let window = windows.get(&row.place.0);
            window.is_some_and(|window| window.contains(&row.place.1))
        };
        self.find_rows(&overlaps, &is_inside).await
    }

    /// Returns the rows that can equal one of a few sorted records. The offsets alone would select most
    /// files if the partitions differ in length.
    pub(crate) async fn rows_like(&self, records: &[Row]) -> Result<Vec<Row>> {
        let has_one = |Extent {
                           offsets,
                           timestamps,
                       }: &Extent| {
            records.iter().any(|record| {
                offsets.contains(&record.place.1)
                    && record
                        .timestamp
                        .is_none_or(|time| timestamps.contains(&time.get()))
            })
        };
        self.find_rows(&has_one, &|row| !at(records, row.place).is_empty())
            .await
    }

    /// Visits every row, without its digest.
    pub(crate) async fn visit_places(&self, visit: &mut dyn FnMut(&Row)) -> Result<()> {
        let digester = Digester::new(&self.layout);
        let is_place =
            |leaf: &&Leaf| [digester.partition, digester.offset].contains(&Some(leaf.id));
        let leaves = Vec::from_iter(self.layout.leaves.iter().filter(is_place));
        self.visit_rows(&leaves, &|_| true, visit).await
    }

    async fn find_rows(
        &self,
        may_have: &dyn Fn(&Extent) -> bool,
        is_wanted: &dyn Fn(&Row) -> bool,
    ) -> Result<Vec<Row>> {
        let leaves = Vec::from_iter(&self.layout.leaves);
        let mut found = Vec::new();
        let mut keep = |row: &Row| found.extend(is_wanted(row).then_some(*row));
        self.visit_rows(&leaves, may_have, &mut keep).await?;
        found.sort_unstable_by_key(|row| row.place);
        Ok(found)
    }

    async fn visit_rows(
        &self,
        leaves: &[&Leaf],
        may_have: &dyn Fn(&Extent) -> bool,
        visit: &mut dyn FnMut(&Row),
    ) -> Result<()> {
        let digester = Digester::new(&self.layout);
        let is_wanted = |group: &_| may_have(&Extent::new(&digester, &|id| bounds(group, id)));
        for manifest in self.draft().await?.manifests {
            let mut files = Vec::new();
            let select = |Entry { data_file, .. }| {
                if may_have(&Extent::new(&digester, &|id| data_file.bounds(id))) {
                    files.push((data_file.file_path, data_file.file_size_in_bytes));
                }
            };
            if manifest.content == 0 {
                self.read_manifest(&manifest, select).await?;
            }
            for (url, size) in files {
                let mut groups = RowGroups::open(&self.lake.warehouse, &url, size).await?;
                while let Some(group) = groups.next(&is_wanted).await? {
                    digest(&digester, &group, leaves)?
                        .iter()
                        .for_each(&mut *visit);
                }
            }
        }
        Ok(())
    }
}

fn digest(digester: &Digester, group: &DataFileReader, leaves: &[&Leaf]) -> Result<Vec<Row>> {
    let without_place = Row {
        place: (-1, -1),
        ..Row::default()
    };
    let mut rows = vec![without_place; group.rows() as usize];
    for leaf in leaves {
        let mut done = 0;
        group.read_column(leaf, &mut |chunk| {
            done += digester.add(leaf, &chunk, rows.get_mut(done..).unwrap_or_default());
            Ok(())
        })?;
    }
    Ok(rows)
}
