//! Records as CSV, as spreadsheets open and save it.
//!
//! Invariant: a file that `columns` has written is read by `table` as the same keys, headers and
//! JSON values, apart from their whitespace and the order of their members.

pub mod cell;
pub(crate) mod columns;
mod layout;
pub mod row;
pub mod table;
#[cfg(test)]
mod tests;
mod typing;

pub use self::typing::ColumnType;

/// The byte order mark, without which Excel does not read a file as UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A column for a field of the record, and not of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordColumn {
    Partition,
    Key,
    Headers,
    /// The part of the value that has no column of its own.
    Value,
    /// A field that a new record does not take over, such as the offset.
    Informative,
}

impl RecordColumn {
    fn named(name: &str) -> Option<RecordColumn> {
        Some(match name {
            "%partition" => RecordColumn::Partition,
            "%key" => RecordColumn::Key,
            "%headers" => RecordColumn::Headers,
            "%value" => RecordColumn::Value,
            "%topic" | "%offset" | "%time" | "%timestamp" => RecordColumn::Informative,
            _ => return None,
        })
    }
}
