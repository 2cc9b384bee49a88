//! Reads the columns of a Parquet file, or of one of its row groups, from memory.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::DataType;
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::schema::types::{SchemaDescPtr, SchemaDescriptor};

use super::{CHUNK_LEVELS, element, unscaled};
use crate::columns::{Column, Layout, Leaf};
use crate::error::{Result, unreadable};
use crate::schema::Primitive;

const CHUNK_BYTES: usize = 256 << 10;

/// The bytes of a file from the position `start`.
#[derive(Clone)]
pub(super) struct Part {
    pub start: u64,
    pub bytes: Bytes,
}

impl Part {
    fn relative(&self, position: u64) -> ParquetResult<u64> {
        let outside = || ParquetError::EOF(format!("position {position} is outside its row group"));
        position.checked_sub(self.start).ok_or_else(outside)
    }
}

impl Length for Part {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for Part {
    type T = <Bytes as ChunkReader>::T;

    fn get_read(&self, start: u64) -> ParquetResult<Self::T> {
        self.bytes.get_read(self.relative(start)?)
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        self.bytes.get_bytes(self.relative(start)?, length)
    }
}

/// Row groups of a data file of any writer.
pub(crate) struct DataFileReader {
    schema: SchemaDescPtr,
    groups: Vec<RowGroupMetaData>,
    part: Arc<Part>,
}

impl DataFileReader {
    /// Opens a whole file.
    pub(crate) fn new(url: &str, bytes: Bytes) -> Result<DataFileReader> {
        let metadata = ParquetMetaDataReader::new()
            .parse_and_finish(&bytes)
            .map_err(|error| unreadable(url, error))?;
        Ok(DataFileReader {
            schema: metadata.file_metadata().schema_descr_ptr(),
            groups: metadata.into_builder().take_row_groups(),
            part: Arc::new(Part { start: 0, bytes }),
        })
    }

    pub(super) fn of_group(group: RowGroupMetaData, part: Part) -> DataFileReader {
        DataFileReader {
            schema: group.schema_descr_ptr(),
            groups: vec![group],
            part: Arc::new(part),
        }
    }

    pub(crate) fn rows(&self) -> u64 {
        let rows = |group: &RowGroupMetaData| group.num_rows().unsigned_abs();
        self.groups.iter().map(rows).sum()
    }

    /// Returns the size of its values without compression and dictionaries.
    pub(crate) fn plain_bytes(&self) -> u64 {
        let columns = self.groups.iter().flat_map(|group| group.columns());
        let size = |column: &ColumnChunkMetaData| {
            column
                .uncompressed_size()
                .max(column.unencoded_byte_array_data_bytes().unwrap_or(0))
        };
        columns.map(|column| size(column).unsigned_abs()).sum()
    }

    /// Whether it has exactly the columns of a layout.
    pub(crate) fn has_layout(&self, layout: &Layout) -> bool {
        let fields = layout.nodes.iter().map(element).collect::<Result<Vec<_>>>();
        fields.is_ok_and(|fields| fields == self.schema.root_schema().get_fields())
    }

    /// Visits a column in chunks of whole rows. A column that the file lacks has none.
    pub(crate) fn read_column(
        &self,
        leaf: &Leaf,
        visit: &mut dyn FnMut(Column) -> Result<()>,
    ) -> Result<()> {
        self.read_rows(leaf, std::slice::from_ref(&(0..usize::MAX)), visit)
    }

    /// Like [`Self::read_column`], but for ascending ranges of the rows of each row group.
    pub(crate) fn read_rows(
        &self,
        leaf: &Leaf,
        rows: &[Range<usize>],
        visit: &mut dyn FnMut(Column) -> Result<()>,
    ) -> Result<()> {
        let columns = self.schema.columns();
        let Some(index) = column_index(&self.schema, leaf.id) else {
            return Ok(());
        };
        if columns[index].max_def_level() != leaf.defined
            || (columns[index].max_rep_level() > 0) != leaf.is_repeated
        {
            return Err(unreadable(
                columns[index].name(),
                "its nesting in a file differs from that in the table",
            ));
        }
        let is_decimal = matches!(leaf.primitive, Primitive::Decimal { .. });
        let integer = |column: &mut Column, number: i64| {
            if is_decimal {
                column.push_bytes(&i128::from(number).to_be_bytes())
            } else {
                column.numbers.push(number)
            }
        };
        let float =
            |column: &mut Column, number: f64| column.numbers.push(number.to_bits().cast_signed());
        let bytes = |column: &mut Column, bytes: &[u8]| {
            if is_decimal {
                column.push_bytes(&unscaled(bytes).to_be_bytes())
            } else {
                column.push_bytes(bytes)
            }
        };
        // A string or a list can have megabytes.
        let is_large = leaf.primitive.is_bytes() || leaf.is_repeated;
        let rows = (rows, if is_large { 4 } else { CHUNK_LEVELS });
        for group in &self.groups {
            match self.column_reader(group, index)? {
                ColumnReader::BoolColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| {
                        integer(column, (*value).into())
                    })
                }
                ColumnReader::Int32ColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| {
                        integer(column, (*value).into())
                    })
                }
                ColumnReader::Int64ColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| integer(column, *value))
                }
                ColumnReader::FloatColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| {
                        float(column, (*value).into())
                    })
                }
                ColumnReader::DoubleColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| float(column, *value))
                }
                ColumnReader::ByteArrayColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| {
                        bytes(column, value.data())
                    })
                }
                ColumnReader::FixedLenByteArrayColumnReader(typed) => {
                    read(typed, rows, visit, |column, value| {
                        bytes(column, value.data())
                    })
                }
                ColumnReader::Int96ColumnReader(_) => {
                    Err(unreadable(columns[index].name(), "it has the type INT96"))
                }
            }?;
        }
        Ok(())
    }

    fn column_reader(&self, group: &RowGroupMetaData, index: usize) -> Result<ColumnReader> {
        let rows = group.num_rows().unsigned_abs() as usize;
        let pages =
            SerializedPageReader::new(Arc::clone(&self.part), group.column(index), rows, None)?;
        Ok(get_column_reader(
            self.schema.column(index),
            Box::new(pages),
        ))
    }
}

/// Finds a column by its field id.
pub(super) fn column_index(schema: &SchemaDescriptor, id: i32) -> Option<usize> {
    schema.columns().iter().position(|column| {
        let info = column.self_type().get_basic_info();
        info.has_id() && info.id() == id
    })
}

/// Reads the ranges of rows, at most `step` rows at a time.
fn read<T: DataType>(
    mut reader: ColumnReaderImpl<T>,
    (rows, step): (&[Range<usize>], usize),
    visit: &mut dyn FnMut(Column) -> Result<()>,
    push: impl Fn(&mut Column, &T::T),
) -> Result<()> {
    let mut values = Vec::new();
    let mut chunk = Column::default();
    let mut next = 0;
    for range in rows {
        next += reader.skip_records(range.start - next)?;
        while range.contains(&next) {
            let (count, ..) = reader.read_records(
                step.min(range.end - next),
                Some(&mut chunk.definitions),
                Some(&mut chunk.repetitions),
                &mut values,
            )?;
            values.drain(..).for_each(|value| push(&mut chunk, &value));
            if count == 0 {
                return visit(chunk);
            }
            next += count;
            if chunk.bytes.len() >= CHUNK_BYTES || chunk.definitions.len() >= CHUNK_LEVELS {
                visit(std::mem::take(&mut chunk))?;
            }
        }
    }
    visit(chunk)
}
