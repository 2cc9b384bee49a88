//! Converts a row of CSV to a record whose value is a JSON object.
//!
//! An empty cell is left out. If a schema rejects a cell, [`Row::reinterpret`] offers its other
//! readings, so that the schema decides on the types.

use std::collections::BTreeSet;

use milena_client::record_json::{self, JsonRecord};
use milena_wire::model::shown;
use milena_wire::record::schema_id::Part;

use super::table::{Content, InvalidCsv, Table, invalid};
use super::{ColumnType, RecordColumn, cell};
use crate::json_text::{self, Leaf};

/// A cell that belongs to the value.
struct Member<'t> {
    path: &'t [String],
    /// The JSON that the cell may stand for, the likeliest last. `None` leaves the member out.
    readings: Vec<Option<String>>,
}

pub struct Row<'t> {
    pub line: u64,
    /// The partition, key and headers, and a value that is not an object.
    record: JsonRecord,
    members: Vec<Member<'t>>,
    /// The members in the column `%value`.
    others: Vec<Leaf>,
    has_whole_value: bool,
}

impl<'t> Row<'t> {
    pub(super) fn new<'c>(
        table: &'t Table,
        line: u64,
        cells: impl Iterator<Item = &'c str>,
    ) -> Result<Row<'t>, InvalidCsv> {
        let mut row = Row {
            line,
            record: JsonRecord::default(),
            members: Vec::new(),
            others: Vec::new(),
            has_whole_value: false,
        };
        let mut rest = "";
        for (column, cell) in table.columns.iter().zip(cells) {
            let unreadable = |expected: &dyn std::fmt::Display| {
                let (cell, name) = (shown(cell), shown(&column.name));
                invalid(
                    line,
                    format!("“{cell}” in the column {name} is not {expected}"),
                )
            };
            match &column.content {
                Content::Member(path, kind) => {
                    let readings = readings(table, cell, *kind)
                        .ok_or_else(|| unreadable(&format!("a {kind}")))?;
                    row.members.push(Member { path, readings });
                }
                _ if cell.is_empty() => {}
                Content::OfRecord(RecordColumn::Partition) => {
                    let index = cell.trim().parse().ok().filter(|index| *index >= 0);
                    row.record.partition = Some(index.ok_or_else(|| unreadable(&"a partition"))?);
                }
                Content::OfRecord(RecordColumn::Key) => {
                    row.record.key = bytes(Part::Key, cell).map_err(|_| unreadable(&"a key"))?;
                }
                Content::OfRecord(RecordColumn::Headers) => {
                    row.record.headers = record_json::parse_headers(cell)
                        .map_err(|_| unreadable(&r#"a list such as [["name","value"]]"#))?;
                }
                Content::OfRecord(RecordColumn::Value) => rest = cell,
                Content::OfRecord(RecordColumn::Informative) | Content::Nothing => {}
            }
        }
        row.add_rest(rest)
            .map_err(|problem| invalid(line, problem))?;
        Ok(row)
    }

    /// Takes the cell of the column `%value`, and checks that the cells fit into one document.
    fn add_rest(&mut self, cell: &str) -> Result<(), String> {
        let filled: BTreeSet<&[String]> = self.leaves().map(|(path, _)| path).collect();
        if cell.is_empty() {
            // The value consists of the other cells.
        } else if filled.is_empty() {
            self.record.value = bytes(Part::Value, cell).map_err(|error| error.to_string())?;
            self.has_whole_value = true;
        } else if cell.starts_with('{') && cell::is_structured(cell) {
            let mut others = json_text::flatten(cell.as_bytes())
                .ok_or("the column %value has too many fields to be combined with other columns")?;
            others.retain(|(path, _)| !filled.contains(&path[..]));
            self.others = others;
        } else {
            return Err(
                "the column %value has a whole value, but other columns have fields".to_owned(),
            );
        }
        let mut paths = Vec::from_iter(self.leaves().map(|(path, _)| path));
        paths.sort_unstable();
        match paths.windows(2).find(|pair| pair[1].starts_with(pair[0])) {
            Some(pair) => Err(format!(
                "both {} and {} are filled",
                shown(pair[0].join(".")),
                shown(pair[1].join("."))
            )),
            None => Ok(()),
        }
    }

    fn leaves(&self) -> impl Iterator<Item = (&[String], &str)> {
        let members = self
            .members
            .iter()
            .filter_map(|member| Some((member.path, member.readings.last()?.as_deref()?)));
        members.chain(
            self.others
                .iter()
                .map(|(path, json)| (&path[..], &json[..])),
        )
    }

    /// Returns the record with the current reading of each cell.
    pub fn record(&self) -> JsonRecord {
        let mut record = self.record.clone();
        if !self.has_whole_value {
            record.value = Some(json_text::nest(self.leaves()).into_bytes());
        }
        record
    }

    /// Switches the cell at a dotted path to its next reading. Returns `false` if it has none.
    pub fn reinterpret(&mut self, path: &str) -> bool {
        let member = self
            .members
            .iter_mut()
            .find(|member| member.path.join(".") == path);
        member.is_some_and(|member| member.readings.len() > 1 && member.readings.pop().is_some())
    }
}

/// Returns `None` if the cell does not have the type of its column.
fn readings(table: &Table, cell: &str, kind: ColumnType) -> Option<Vec<Option<String>>> {
    if cell.is_empty() || (kind != ColumnType::Text && cell.trim().is_empty()) {
        return Some(vec![Some("\"\"".to_owned()), Some("null".to_owned()), None]);
    }
    let notation = table.notation;
    let likeliest = notation.json(cell, kind)?;
    let other = if likeliest.starts_with('"') {
        let text = cell::unguard(cell).unwrap_or(cell);
        notation
            .literal(text)
            .map(|(_, json)| json)
            .or((cell == "null").then(|| cell.to_owned()))
    } else {
        Some(json_text::quote(cell::long_number(cell).unwrap_or(cell)))
    };
    Some(other.into_iter().chain([likeliest]).map(Some).collect())
}

/// Reads the cell of a whole key or value.
fn bytes(part: Part, cell: &str) -> Result<Option<Vec<u8>>, record_json::JsonError> {
    match cell::unguard(cell).or(cell::long_number(cell)) {
        None if cell == "null" || cell::is_structured(cell) => record_json::parse_bytes(part, cell),
        text => Ok(Some(text.unwrap_or(cell).into())),
    }
}
