//! Writes Parquet files, one column at a time.

mod reader;
mod row_groups;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type as Element;

use crate::columns::{Batch, Column, Layout, Leaf, Node, NodeKind};
use crate::error::Result;
use crate::manifest::{Binary, Metrics, Pair};
use crate::schema::Primitive;
pub(crate) use reader::DataFileReader;
pub(crate) use row_groups::{RowGroups, bounds};

/// About this many levels are converted at a time.
const CHUNK_LEVELS: usize = 4_096;
/// The length of a string's bounds, which each manifest entry repeats.
const BOUND_BYTES_MAX: usize = 24;
/// Only this many columns have metrics, as in Java's library.
const METRICS_COLUMNS_MAX: usize = 100;
const DECIMAL_BYTES: usize = size_of::<i128>();

/// The contents of a data file.
pub(crate) struct Encoded {
    pub bytes: Vec<u8>,
    pub rows: u64,
    pub metrics: Metrics,
}

/// Returns the fewest bytes that hold a decimal.
fn decimal_width(precision: u8) -> usize {
    let bits = 10u128.pow(precision.into()).ilog2() + 2;
    bits.div_ceil(8) as usize
}

fn element(node: &Node) -> Result<Arc<Element>> {
    let repetition = if node.is_required {
        Repetition::REQUIRED
    } else {
        Repetition::OPTIONAL
    };
    let children = |nodes: &[Node]| nodes.iter().map(element).collect::<Result<Vec<_>>>();
    let group = || {
        Element::group_type_builder(&node.name)
            .with_repetition(repetition)
            .with_id(Some(node.id))
    };
    Ok(Arc::new(match &node.kind {
        NodeKind::Struct(nodes) => group().with_fields(children(nodes)?).build()?,
        NodeKind::Repeated(nodes) => {
            let (name, logical) = if nodes.len() == 1 {
                ("list", LogicalType::List)
            } else {
                ("key_value", LogicalType::Map)
            };
            let entry = Element::group_type_builder(name)
                .with_repetition(Repetition::REPEATED)
                .with_fields(children(nodes)?);
            group()
                .with_logical_type(Some(logical))
                .with_fields(vec![Arc::new(entry.build()?)])
                .build()?
        }
        NodeKind::Leaf(primitive) => {
            let (physical, logical) = stored_type(*primitive);
            let mut leaf =
                Element::primitive_type_builder(&node.name, physical).with_logical_type(logical);
            if let Primitive::Decimal { precision, scale } = *primitive {
                leaf = leaf
                    .with_precision(precision.into())
                    .with_scale(scale.into())
                    .with_length(decimal_width(precision) as i32);
            }
            leaf.with_repetition(repetition)
                .with_id(Some(node.id))
                .build()?
        }
    }))
}

fn stored_type(primitive: Primitive) -> (Physical, Option<LogicalType>) {
    let micros = |is_utc| {
        (
            Physical::INT64,
            Some(LogicalType::timestamp(is_utc, TimeUnit::MICROS)),
        )
    };
    match primitive {
        Primitive::Boolean => (Physical::BOOLEAN, None),
        Primitive::Int => (Physical::INT32, None),
        Primitive::Long => (Physical::INT64, None),
        Primitive::Float => (Physical::FLOAT, None),
        Primitive::Double => (Physical::DOUBLE, None),
        Primitive::Decimal { precision, scale } => {
            let physical = match precision {
                ..=9 => Physical::INT32,
                10..=18 => Physical::INT64,
                _ => Physical::FIXED_LEN_BYTE_ARRAY,
            };
            (
                physical,
                Some(LogicalType::decimal(scale.into(), precision.into())),
            )
        }
        Primitive::Date => (Physical::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => micros(false),
        Primitive::Timestamptz => micros(true),
        Primitive::String => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => (Physical::BYTE_ARRAY, None),
    }
}

/// Encodes a batch, and frees each of its columns as soon as possible.
pub(crate) fn encode(layout: &Layout, batch: Batch) -> Result<Encoded> {
    let mut columns = batch.columns.into_iter();
    write(layout, batch.rows, &mut |leaf, writer| {
        write_column(leaf, columns.next().unwrap_or_default(), writer)
    })
}

/// Joins files that were written with this layout.
pub(crate) fn concatenate(layout: &Layout, files: &[DataFileReader]) -> Result<Encoded> {
    let rows = files.iter().map(DataFileReader::rows).sum();
    write(layout, rows, &mut |leaf, writer| {
        files.iter().try_for_each(|file| {
            file.read_column(leaf, &mut |chunk| write_column(leaf, chunk, writer))
        })
    })
}

fn write(
    layout: &Layout,
    rows: u64,
    fill: &mut dyn FnMut(&Leaf, &mut ColumnWriter<'_>) -> Result<()>,
) -> Result<Encoded> {
    let fields = layout.nodes.iter().map(element).collect::<Result<_>>()?;
    let schema = Element::group_type_builder("table")
        .with_fields(fields)
        .build()?;
    let properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_statistics_truncate_length(Some(BOUND_BYTES_MAX))
        .set_dictionary_page_size_limit(128 << 10)
        .build();
    let mut file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?;
    let mut group = file.next_row_group()?;
    for leaf in &layout.leaves {
        let mut writer = group
            .next_column()?
            .expect("the file has the leaves of its layout");
        fill(leaf, writer.untyped())?;
        writer.close()?;
    }
    let group = group.close()?;
    let mut metrics = Metrics::default();
    let columns = layout.leaves.iter().zip(group.columns());
    for (leaf, column) in columns
        .filter(|(leaf, _)| !leaf.is_repeated)
        .take(METRICS_COLUMNS_MAX)
    {
        add_metrics(&mut metrics, leaf, column);
    }
    Ok(Encoded {
        bytes: file.into_inner()?,
        rows,
        metrics,
    })
}

fn add_metrics(metrics: &mut Metrics, leaf: &Leaf, column: &ColumnChunkMetaData) {
    let Some(statistics) = column.statistics() else {
        return;
    };
    let key = leaf.id;
    metrics.value_counts.get_or_insert_default().push(Pair {
        key,
        value: column.num_values(),
    });
    if let Some(nulls) = statistics.null_count_opt() {
        metrics
            .null_value_counts
            .get_or_insert_default()
            .push(Pair {
                key,
                value: nulls.cast_signed(),
            });
    }
    let bound = |bytes: Option<&[u8]>| {
        let mut bytes = bytes?.to_vec();
        match (leaf.primitive, column.column_type()) {
            // Readers need the number of NaNs to use their bounds.
            (Primitive::Float | Primitive::Double, _) => return None,
            (Primitive::Decimal { .. }, Physical::INT32 | Physical::INT64) => bytes.reverse(),
            _ => {}
        }
        Some(Pair {
            key,
            value: Binary(bytes),
        })
        .filter(|bound| bound.value.0.len() <= 2 * BOUND_BYTES_MAX)
    };
    if let Some((lower, upper)) =
        bound(statistics.min_bytes_opt()).zip(bound(statistics.max_bytes_opt()))
    {
        metrics.lower_bounds.get_or_insert_default().push(lower);
        metrics.upper_bounds.get_or_insert_default().push(upper);
    }
}

fn write_column(leaf: &Leaf, mut column: Column, writer: &mut ColumnWriter<'_>) -> Result<()> {
    let bytes = Bytes::from(std::mem::take(&mut column.bytes));
    let mut levels = 0..0;
    let mut values = 0..0;
    while levels.end < column.definitions.len() {
        // A chunk ends where a row does.
        let end = (levels.end + CHUNK_LEVELS).min(column.definitions.len());
        levels = levels.end
            ..end
                + column
                    .repetitions
                    .iter()
                    .skip(end)
                    .take_while(|level| **level > 0)
                    .count();
        let definitions = &column.definitions[levels.clone()];
        values = values.end
            ..values.end
                + definitions
                    .iter()
                    .filter(|level| **level == leaf.defined)
                    .count();
        let repetitions = column.repetitions.get(levels.clone());
        let float = |index: usize| f64::from_bits(column.numbers[index].cast_unsigned());
        let integer = |index: usize| match leaf.primitive {
            Primitive::Decimal { .. } => unscaled(&bytes[column.range(index)]) as i64,
            _ => column.numbers[index],
        };
        let slice = |range: Range<usize>| ByteArray::from(bytes.slice(range));
        macro_rules! write_all {
            ($writer:ident, $convert:expr) => {
                $writer.write_batch(
                    &Vec::from_iter(values.clone().map($convert)),
                    Some(definitions),
                    repetitions,
                )
            };
        }
        match writer {
            ColumnWriter::BoolColumnWriter(typed) => write_all!(typed, |index| integer(index) != 0),
            ColumnWriter::Int32ColumnWriter(typed) => {
                write_all!(typed, |index| integer(index) as i32)
            }
            ColumnWriter::Int64ColumnWriter(typed) => write_all!(typed, integer),
            ColumnWriter::FloatColumnWriter(typed) => {
                write_all!(typed, |index| float(index) as f32)
            }
            ColumnWriter::DoubleColumnWriter(typed) => write_all!(typed, float),
            ColumnWriter::ByteArrayColumnWriter(typed) => {
                write_all!(typed, |index| slice(column.range(index)))
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(typed) => {
                let width = typed.get_descriptor().type_length() as usize;
                write_all!(typed, |index| slice(
                    (index + 1) * DECIMAL_BYTES - width..(index + 1) * DECIMAL_BYTES
                )
                .into())
            }
            ColumnWriter::Int96ColumnWriter(_) => unreachable!("no layout has this type"),
        }?;
    }
    Ok(())
}

/// Reads a big-endian integer in two's complement.
fn unscaled(bytes: &[u8]) -> i128 {
    let sign = bytes
        .first()
        .map_or(0, |first| i128::from(first.cast_signed() >> 7));
    bytes
        .iter()
        .fold(sign, |number, byte| number << 8 | i128::from(*byte))
}
