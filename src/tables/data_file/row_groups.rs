//! Loads a data file one row group at a time, because other engines write files that are larger than
//! a worker's memory.

use std::ops::Range;

use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::statistics::Statistics;

use super::reader::{DataFileReader, Part, column_index};
use crate::error::{Result, TableError};
use crate::warehouse::Warehouse;

/// The bytes at the end of a file that are loaded first. A smaller file needs only this request.
const TAIL_BYTES: u64 = 1 << 20;

/// The row groups of a file that are yet to be read.
pub(crate) struct RowGroups<'a> {
    warehouse: &'a Warehouse,
    url: &'a str,
    tail: Part,
    groups: std::vec::IntoIter<RowGroupMetaData>,
}

impl<'a> RowGroups<'a> {
    /// Loads the footer of a file with `size` bytes.
    pub(crate) async fn open(warehouse: &'a Warehouse, url: &'a str, size: u64) -> Result<Self> {
        let mut parser = ParquetMetaDataReader::new();
        let mut length = TAIL_BYTES;
        let tail = loop {
            let start = size.saturating_sub(length);
            let bytes = warehouse.get_range(url, start..size).await?;
            match parser.try_parse_sized(&bytes, size) {
                Ok(()) => break Part { start, bytes },
                Err(ParquetError::NeedMoreData(needed)) if needed as u64 > length => {
                    length = needed as u64;
                }
                Err(error) => return Err(error.into()),
            }
        };
        Ok(RowGroups {
            warehouse,
            url,
            tail,
            groups: parser
                .finish()?
                .into_builder()
                .take_row_groups()
                .into_iter(),
        })
    }

    /// Loads the next of the row groups that are wanted.
    pub(crate) async fn next(
        &mut self,
        is_wanted: &dyn Fn(&RowGroupMetaData) -> bool,
    ) -> Result<Option<DataFileReader>> {
        let Some(group) = self.groups.find(is_wanted) else {
            return Ok(None);
        };
        let positions = positions(&group)
            .ok_or_else(|| TableError::Invalid("a row group has invalid positions".to_owned()))?;
        let part = if positions.start >= self.tail.start {
            self.tail.clone()
        } else {
            Part {
                start: positions.start,
                bytes: self.warehouse.get_range(self.url, positions).await?,
            }
        };
        Ok(Some(DataFileReader::of_group(group, part)))
    }
}

fn positions(group: &RowGroupMetaData) -> Option<Range<u64>> {
    let of_column = |column: &ColumnChunkMetaData| {
        let first_page = column
            .dictionary_page_offset()
            .unwrap_or(column.data_page_offset());
        let start = u64::try_from(first_page).ok()?;
        Some(start..start + u64::try_from(column.compressed_size()).ok()?)
    };
    let mut columns = group.columns().iter().map(of_column);
    let first = columns.next()??;
    columns.try_fold(first, |all, column| {
        column.map(|column| all.start.min(column.start)..all.end.max(column.end))
    })
}

/// Returns the lowest and the highest value of a column of 64-bit integers, if the group states them.
pub(crate) fn bounds(group: &RowGroupMetaData, id: i32) -> Option<(i64, i64)> {
    match group
        .column(column_index(group.schema_descr(), id)?)
        .statistics()?
    {
        Statistics::Int64(values) => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parquet::basic::Compression;
    use parquet::data_type::Int64Type;
    use parquet::file::metadata::KeyValue;
    use parquet::file::properties::WriterProperties;
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    use super::*;
    use crate::columns::{Column, Leaf};
    use crate::schema::Primitive;
    use milena_tier::SeededStore;

    const URL: &str = "s3://lake/file";
    const GROUP_ROWS: i64 = 1_000;

    /// Returns a file with three row groups of ascending numbers.
    fn file(footer_bytes: usize) -> Vec<u8> {
        let schema = parse_message_type("message row { required int64 number = 7; }").unwrap();
        let padding = KeyValue::new("padding".to_owned(), "x".repeat(footer_bytes));
        let properties = WriterProperties::builder()
            .set_compression(Compression::LZ4_RAW)
            .set_key_value_metadata(Some(vec![padding]));
        let mut writer =
            SerializedFileWriter::new(Vec::new(), schema.into(), properties.build().into())
                .unwrap();
        for start in [0, GROUP_ROWS, 2 * GROUP_ROWS] {
            let mut group = writer.next_row_group().unwrap();
            let mut column = group.next_column().unwrap().unwrap();
            let numbers = Vec::from_iter(start..start + GROUP_ROWS);
            column
                .typed::<Int64Type>()
                .write_batch(&numbers, None, None)
                .unwrap();
            column.close().unwrap();
            group.close().unwrap();
        }
        writer.into_inner().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_wanted_row_groups_are_loaded() {
        let leaf = Leaf {
            id: 7,
            primitive: Primitive::Long,
            defined: 0,
            is_repeated: false,
        };
        let tail_bytes = TAIL_BYTES as usize;
        for (footer_bytes, requests) in [(0, 1), (tail_bytes - 2_000, 2), (tail_bytes, 3)] {
            let store = SeededStore::new(1);
            let warehouse = Warehouse::new(Arc::new(store.clone()), "s3://lake");
            let bytes = file(footer_bytes);
            let size = bytes.len() as u64;
            store.tamper("file", Some(bytes.into()));
            let mut groups = RowGroups::open(&warehouse, URL, size).await.unwrap();
            let is_second = |group: &_| bounds(group, 7) == Some((GROUP_ROWS, 2 * GROUP_ROWS - 1));
            let mut numbers = Vec::new();
            while let Some(group) = groups.next(&is_second).await.unwrap() {
                let mut visit = |chunk: Column| {
                    numbers.extend(chunk.numbers);
                    Ok(())
                };
                group.read_column(&leaf, &mut visit).unwrap();
            }
            assert_eq!(numbers, Vec::from_iter(GROUP_ROWS..2 * GROUP_ROWS));
            assert_eq!(store.request_count(), requests);
            assert!(RowGroups::open(&warehouse, URL, size - 1).await.is_err());
        }
    }
}
