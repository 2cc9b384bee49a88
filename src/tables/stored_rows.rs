//! Reads the digests of a table's rows, from only the files and row groups that can have them.
//!
//! Rows that another engine has marked as deleted are included.

use std::ops::{Range, RangeInclusive};

use crate::columns::Leaf;
use crate::data_file::{DataFileReader, RowGroups, bounds};
use crate::digests::{Digester, Row};
use crate::error::{Result, TableError, unreadable};
use crate::manifest::{DataFile, Entry};
use crate::table::Table;
use crate::windows::Windows;

/// The number of rows whose places are read at a time. A row group can have many millions.
pub(crate) const SLICE_ROWS: usize = 1 << 17;

/// The values that a file or a row group can have.
pub(crate) struct Extent {
    pub offsets: RangeInclusive<i64>,
    /// In microseconds.
    pub timestamps: RangeInclusive<i64>,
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

/// Selects rows of a table.
pub(crate) struct Search<'a> {
    /// Whether to leave out the files of other engines.
    pub is_own_only: bool,
    pub may_have: &'a dyn Fn(&Extent) -> bool,
    /// Gets the partition and the offset of each row in the row groups that remain.
    pub is_wanted: &'a mut dyn FnMut((i64, i64)) -> bool,
}

/// Some rows of a row group.
pub(crate) struct Selection<'a> {
    /// Whether a worker has written their file.
    pub is_own: bool,
    digester: &'a Digester,
    group: &'a DataFileReader,
    ranges: Vec<Range<usize>>,
}

impl Selection<'_> {
    /// Returns the rows, with only these columns.
    pub(crate) fn rows<'l>(&self, leaves: impl IntoIterator<Item = &'l Leaf>) -> Result<Vec<Row>> {
        let without_place = Row {
            place: (-1, -1),
            ..Row::default()
        };
        let mut rows = vec![without_place; self.ranges.iter().map(Range::len).sum()];
        for leaf in leaves {
            let mut done = 0;
            self.group.read_rows(leaf, &self.ranges, &mut |chunk| {
                let rest = rows.get_mut(done..).unwrap_or_default();
                done += self.digester.add(leaf, &chunk, rest);
                Ok(())
            })?;
        }
        Ok(rows)
    }

    /// Returns the rows without their digests.
    pub(crate) fn places(&self, leaves: &[Leaf]) -> Result<Vec<Row>> {
        let ids = [self.digester.partition, self.digester.offset];
        self.rows(leaves.iter().filter(|leaf| ids.contains(&Some(leaf.id))))
    }

    /// Selects those of all rows in the group that are wanted.
    async fn select(
        &mut self,
        leaves: &[Leaf],
        is_wanted: &mut dyn FnMut((i64, i64)) -> bool,
    ) -> Result<()> {
        let count = self.group.rows() as usize;
        let mut wanted: Vec<Range<usize>> = Vec::new();
        for start in (0..count).step_by(SLICE_ROWS) {
            self.ranges.clear();
            self.ranges.push(start..count.min(start + SLICE_ROWS));
            for (index, row) in (start..).zip(self.places(leaves)?) {
                match wanted.last_mut() {
                    _ if !is_wanted(row.place) => {}
                    Some(last) if last.end == index => last.end += 1,
                    _ => wanted.push(index..index + 1),
                }
            }
            // The other tables share this thread.
            tokio::task::yield_now().await;
        }
        self.ranges = wanted;
        Ok(())
    }
}

type Visitor<'a> = &'a mut dyn FnMut(&Selection<'_>) -> Result<()>;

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
        let search = Search {
            is_own_only: false,
            may_have: &|Extent { offsets, .. }| {
                let mut windows = windows.values();
                windows
                    .any(|window| *offsets.start() < window.end && *offsets.end() >= window.start)
            },
            is_wanted: &mut |(partition, offset)| {
                let window = windows.get(&partition);
                window.is_some_and(|window| window.contains(&offset))
            },
        };
        let mut found = Vec::new();
        let mut keep = |selection: &Selection<'_>| {
            found.extend(selection.rows(&self.layout.leaves)?);
            Ok(())
        };
        self.search(search, &mut keep).await?;
        found.sort_unstable_by_key(|row| row.place);
        Ok(found)
    }

    /// Visits the partition and the offset of every row.
    pub(crate) async fn visit_places(&self, visit: &mut dyn FnMut((i64, i64))) -> Result<()> {
        let search = Search {
            is_own_only: false,
            may_have: &|_| true,
            is_wanted: &mut |place| {
                visit(place);
                false
            },
        };
        self.search(search, &mut |_| Ok(())).await
    }

    /// Visits the wanted rows of each row group that has some.
    pub(crate) async fn search(&self, mut search: Search<'_>, visit: Visitor<'_>) -> Result<()> {
        let digester = Digester::new(&self.layout);
        for manifest in self.draft().await?.manifests {
            let mut files = Vec::new();
            let select = |Entry { data_file, .. }| {
                let is_own = self.written_at(&data_file.file_path).is_some();
                let extent = Extent::new(&digester, &|id| data_file.bounds(id));
                if (is_own || !search.is_own_only) && (search.may_have)(&extent) {
                    let metrics = Default::default();
                    files.push(DataFile {
                        metrics,
                        ..data_file
                    });
                }
            };
            if manifest.content == 0 {
                self.read_manifest(&manifest, select).await?;
            }
            for file in files {
                match self.search_file(&file, &mut search, visit).await {
                    Err(TableError::Invalid(cause)) => {
                        return Err(unreadable(&file.file_path, cause));
                    }
                    result => result?,
                }
            }
        }
        Ok(())
    }

    async fn search_file(
        &self,
        file: &DataFile,
        search: &mut Search<'_>,
        visit: Visitor<'_>,
    ) -> Result<()> {
        let url = &file.file_path;
        if !file.file_format.eq_ignore_ascii_case("parquet") {
            return Err(TableError::Invalid(format!(
                "it has the format {}",
                file.file_format
            )));
        }
        let digester = Digester::new(&self.layout);
        let may_have = search.may_have;
        let may_have = |group: &_| may_have(&Extent::new(&digester, &|id| bounds(group, id)));
        let mut groups =
            RowGroups::open(&self.lake.warehouse, url, file.file_size_in_bytes).await?;
        let mut rows_left = file.record_count;
        while let Some(group) = groups.next(&may_have).await? {
            // The search takes time for each row that the footer claims.
            rows_left = rows_left.checked_sub(group.rows()).ok_or_else(|| {
                let rows = file.record_count;
                TableError::Invalid(format!(
                    "its footer has more rows than the {rows} in its manifest"
                ))
            })?;
            let mut selection = Selection {
                is_own: self.written_at(url).is_some(),
                digester: &digester,
                group: &group,
                ranges: Vec::new(),
            };
            selection
                .select(&self.layout.leaves, search.is_wanted)
                .await?;
            if !selection.ranges.is_empty() {
                visit(&selection)?;
            }
        }
        Ok(())
    }
}
