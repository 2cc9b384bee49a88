//! Writes whole records as CSV, with a column for each field of the first values.
//!
//! Invariant: nothing is left out. The column `%value` has the fields that appear only later, and
//! the values that are not JSON objects.

use std::collections::BTreeMap;

use super::cell;
use crate::field::Field;
use crate::json_text::{self, Leaf};
use crate::record_view::RecordView;

/// The limits of the records that decide on the columns.
const SAMPLE_RECORDS: usize = 1_000;
const SAMPLE_BYTES: usize = 4 << 20;
const COLUMNS_MAX: usize = 200;
/// A longer value stays in one piece, because each of its members would take a path in memory.
const DIVIDED_BYTES_MAX: usize = 256 << 10;
const LEADING: [&str; 4] = ["%partition", "%offset", "%time", "%key"];
const TRAILING: [&str; 2] = ["%headers", "%value"];

/// The contents of a record.
struct Row {
    leading: Vec<String>,
    headers: String,
    leaves: Vec<Leaf>,
    /// The JSON of a value that is not divided into `leaves`.
    whole: Option<String>,
}

pub(crate) struct AllColumns {
    leading: [Field; 4],
    trailing: [Field; 2],
    /// The position of each path among the value's columns.
    positions: BTreeMap<Vec<String>, usize>,
    /// The rows that wait for the header, or `None` once that is written.
    sample: Option<Vec<Row>>,
    sample_bytes: usize,
}

impl Default for AllColumns {
    fn default() -> AllColumns {
        let field = |name| Field::parse(name).expect("the name is valid");
        AllColumns {
            leading: LEADING.map(field),
            trailing: TRAILING.map(field),
            positions: BTreeMap::new(),
            sample: Some(Vec::new()),
            sample_bytes: 0,
        }
    }
}

impl AllColumns {
    pub(crate) fn write(&mut self, view: &RecordView<'_>, out: &mut String) {
        let row = self.row(view);
        let Some(sample) = &mut self.sample else {
            return out.push_str(&self.line(row));
        };
        for (path, json) in &row.leaves {
            self.sample_bytes += json.len()
                + path
                    .iter()
                    .map(|name| size_of::<Leaf>() + name.len())
                    .sum::<usize>();
            let next = self.positions.len();
            if next < COLUMNS_MAX {
                self.positions.entry(path.clone()).or_insert(next);
            }
        }
        self.sample_bytes += view.record.memory_bytes() + row.whole.as_ref().map_or(0, String::len);
        sample.push(row);
        if sample.len() >= SAMPLE_RECORDS || self.sample_bytes >= SAMPLE_BYTES {
            self.flush(out);
        }
    }

    pub(crate) fn flush(&mut self, out: &mut String) {
        let Some(sample) = self.sample.take() else {
            return;
        };
        let mut names = vec![String::new(); self.positions.len()];
        for (path, position) in &self.positions {
            names[*position] = cell::guard(&column_name(path)).into_owned();
        }
        let names = names.iter().map(String::as_str);
        out.push_str(&cell::line(&Vec::from_iter(
            LEADING.into_iter().chain(names).chain(TRAILING),
        )));
        for row in sample {
            out.push_str(&self.line(row));
        }
    }

    fn row(&self, view: &RecordView<'_>) -> Row {
        let cell_of = |field: &Field| {
            let json = field.json(view).filter(|json| json != "null");
            json.as_deref().map(cell::from_json).unwrap_or_default()
        };
        let [headers, value] = &self.trailing;
        let json = value.json(view).unwrap_or_default();
        let is_divided = json.starts_with("{\"")
            && !json.starts_with(r#"{"base64":"#)
            && !json.contains(r"\u0000")
            && json.len() <= DIVIDED_BYTES_MAX;
        let leaves = is_divided
            .then(|| json_text::flatten(json.as_bytes()))
            .flatten();
        Row {
            leading: self.leading.iter().map(cell_of).collect(),
            headers: cell_of(headers),
            whole: leaves.is_none().then_some(json),
            leaves: leaves.unwrap_or_default(),
        }
    }

    fn line(&self, row: Row) -> String {
        let mut cells = vec![String::new(); self.positions.len()];
        let mut others = Vec::new();
        for (path, json) in &row.leaves {
            match self.positions.get(path) {
                Some(position) => cells[*position] = cell::from_json(json),
                None => others.push((&path[..], &json[..])),
            }
        }
        let rest = row
            .whole
            .or_else(|| (!others.is_empty()).then(|| json_text::nest(others)));
        let rest = rest.as_deref().map(cell::from_json).unwrap_or_default();
        cell::line(&[row.leading, cells, vec![row.headers, rest]].concat())
    }
}

/// Joins a path with dots. A name is quoted if it could be read as another path.
fn column_name(path: &[String]) -> String {
    let step = |name: &String| {
        let is_plain = !name.is_empty()
            && name.trim() == name
            && !name.starts_with(['%', '$', '\''])
            && !name.contains(['.', '[', '"'])
            && (path.len() == 1 || !name.contains(char::is_whitespace));
        if is_plain {
            name.clone()
        } else {
            json_text::quote(name)
        }
    };
    Vec::from_iter(path.iter().map(step)).join(".")
}
