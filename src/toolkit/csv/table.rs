//! Reads a file of CSV with a header, and checks all of it before the first row is used.
//!
//! Invariant: where a file has several plausible readings, the error names the line and the option
//! that decides.

use milena_client::record_json::INCOMPLETE;
use milena_settings::properties::encoding;
use milena_wire::model::shown;

use super::layout::{self, Layout, RawRow};
use super::row::Row;
use super::typing::{Doubt, Evidence, Notation};
use super::{ColumnType, RecordColumn, cell};
use crate::json_path::JsonPath;

/// The decisions that a file may need.
#[derive(Debug, Default)]
pub struct Options {
    pub delimiter: Option<u8>,
    pub has_decimal_comma: bool,
    /// The types of columns, by their names.
    pub types: Vec<(String, ColumnType)>,
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct InvalidCsv {
    pub line: u64,
    pub problem: String,
}

pub(super) fn invalid(line: u64, problem: impl ToString) -> InvalidCsv {
    let problem = problem.to_string();
    InvalidCsv { line, problem }
}

pub(super) enum Content {
    /// A column without a name, which must be empty.
    Nothing,
    OfRecord(RecordColumn),
    /// The member of the value at this path.
    Member(Vec<String>, ColumnType),
}

pub(super) struct Column {
    pub(super) name: String,
    pub(super) content: Content,
}

/// A checked file.
pub struct Table {
    text: String,
    layout: Layout,
    header_line: u64,
    pub(super) notation: Notation,
    pub(super) columns: Vec<Column>,
    /// Whether a space follows each delimiter, as in `id, name`.
    is_spaced: bool,
    /// Sentences on the columns whose numbers are text because of another cell.
    text_notes: Vec<String>,
}

impl Table {
    pub fn parse(bytes: Vec<u8>, options: &Options) -> Result<Table, InvalidCsv> {
        let text = decode(bytes)?;
        let layout = Layout::detect(&text, options.delimiter);
        let header = layout::rows(&text, layout.delimiter).nth(layout.title_rows);
        let header = header.ok_or_else(|| invalid(1, "the input is empty; CSV needs a header"))?;
        let columns = columns(&header)?;
        let is_exported = |column: &Column| matches!(column.content, Content::OfRecord(_));
        let mut table = Table {
            layout,
            header_line: header.line,
            notation: Notation {
                has_decimal_comma: options.has_decimal_comma,
                is_export: columns.iter().any(is_exported),
            },
            is_spaced: header.cells.len() > 1
                && header
                    .cells
                    .iter()
                    .skip(1)
                    .all(|name| name.starts_with(' ')),
            columns,
            text_notes: Vec::new(),
            text,
        };
        table.choose_types(&options.types)?;
        Ok(table)
    }

    /// Returns sentences on how the file was read. The types do not matter if a schema decides.
    pub fn notes(&self, with_types: bool) -> Vec<String> {
        let mut notes = Vec::new();
        if self.layout.title_rows > 0 {
            notes.push(format!(
                "line {} is the header, and the lines above it are skipped",
                self.header_line
            ));
        }
        let described = self
            .columns
            .iter()
            .filter_map(|column| match column.content {
                Content::Member(_, kind) => Some(format!("{} ({kind})", shown(&column.name))),
                _ => None,
            });
        let described = Vec::from_iter(described).join(", ");
        notes.extend(
            (with_types && !described.is_empty()).then(|| format!("the columns are {described}")),
        );
        notes.extend(self.text_notes.iter().filter(|_| with_types).cloned());
        notes
    }

    /// Returns the rows below the header.
    pub fn rows(&self) -> impl Iterator<Item = Result<Row<'_>, InvalidCsv>> {
        self.raw_rows()
            .map(|raw| Row::new(self, raw.line, self.cells(&raw)))
    }

    fn raw_rows(&self) -> impl Iterator<Item = RawRow<'_>> {
        layout::rows(&self.text, self.layout.delimiter).skip(self.layout.title_rows + 1)
    }

    fn cells<'r>(&self, row: &'r RawRow<'_>) -> impl Iterator<Item = &'r str> + use<'r> {
        let is_spaced = self.is_spaced;
        row.cells
            .iter()
            .map(move |cell| if is_spaced { cell.trim_start() } else { cell })
    }

    fn check(&self, row: &RawRow<'_>) -> Result<(), String> {
        let header = self.header_line;
        let named = self
            .columns
            .iter()
            .rposition(|column| !column.name.is_empty());
        let expected = named.map_or(0, |last| last + 1);
        let name = |at: usize| self.columns.get(at).map_or("", |column| &column.name);
        let cells = || row.cells.iter().map(str::trim).enumerate();
        if row.cells[0].starts_with(INCOMPLETE) {
            return Err(format!("records are missing: {}", shown(&row.cells[0])));
        }
        // The reader lets an open quotation take the lines up to the next quotation mark.
        let is_quoted = |cell: &str| {
            row.text
                .contains(&format!("\"{}\"", cell.replace('"', "\"\"")))
        };
        if row
            .cells
            .iter()
            .any(|cell| cell.contains(['\n', '\r']) && !is_quoted(cell))
        {
            return Err("a quotation mark is not closed".to_owned());
        }
        if self.is_spaced && row.cells.iter().any(|cell| cell.starts_with(" \"")) {
            return Err(
                "a space precedes a quoted cell; remove the spaces after the delimiters".to_owned(),
            );
        }
        if let Some((at, cell)) =
            cells().find(|(at, cell)| !cell.is_empty() && name(*at).is_empty())
        {
            return Err(format!(
                "“{}” is in column {}, which has no name in the header in line {header}; name the column, quote cells that contain the delimiter, or remove a title",
                shown(cell),
                at + 1
            ));
        }
        if row.cells.len() < expected {
            return Err(format!(
                "the header in line {header} has {expected} cells, but this line has {}",
                row.cells.len()
            ));
        }
        if expected > 1 && cells().all(|(at, cell)| cell == name(at)) {
            return Err("the header is repeated; remove this line".to_owned());
        }
        Ok(())
    }

    fn choose_types(&mut self, declared: &[(String, ColumnType)]) -> Result<(), InvalidCsv> {
        let is_missing = |name: &String| self.columns.iter().all(|column| column.name != *name);
        if let Some((name, _)) = declared.iter().find(|(name, _)| is_missing(name)) {
            return Err(invalid(
                self.header_line,
                format!("the header has no column “{}”", shown(name)),
            ));
        }
        let mut evidence = Vec::from_iter(self.columns.iter().map(|_| Evidence::default()));
        for row in self.raw_rows() {
            self.check(&row)
                .map_err(|problem| invalid(row.line, problem))?;
            for (evidence, cell) in evidence.iter_mut().zip(self.cells(&row)) {
                evidence.add(self.notation, row.line, cell);
            }
        }
        for (Column { name, content }, evidence) in self.columns.iter_mut().zip(evidence) {
            let Content::Member(_, kind) = content else {
                continue;
            };
            if let Some((_, declared)) = declared.iter().rfind(|(other, _)| other == name) {
                *kind = *declared;
                continue;
            }
            self.text_notes
                .extend(evidence.text_among_numbers().map(|(line, cell)| {
                    format!(
                        "the column {} is text because of “{}” in line {line}",
                        shown(&*name),
                        shown(cell)
                    )
                }));
            let decided = evidence.decide(self.notation, self.layout.delimiter);
            *kind = decided.map_err(|doubt| explain(name, doubt))?;
            if cell::is_number(name) && !self.notation.is_export {
                let name = shown(name);
                return Err(invalid(
                    self.header_line,
                    format!(
                        "“{name}” looks like data, but the first line must name the columns; if it does, pass --column {name}={kind}"
                    ),
                ));
            }
        }
        Ok(())
    }
}

fn explain(name: &str, doubt: Doubt) -> InvalidCsv {
    let name = shown(name);
    let ((line, cell), doubt, remedy) = match doubt {
        Doubt::DecimalComma(example)
            if example.1.trim().rsplit(',').next().map(str::len) == Some(3) =>
        {
            (
                example,
                "may have a comma between its thousands, which you must remove",
                "--decimal-comma if it is a decimal comma".to_owned(),
            )
        }
        Doubt::DecimalComma(example) => (
            example,
            "may have a decimal comma",
            "--decimal-comma".to_owned(),
        ),
        Doubt::Thousands(example) => (
            example,
            "may have a dot between its thousands",
            format!("--column {name}=number for a decimal point"),
        ),
        Doubt::Mixed(example) => (
            example,
            "is not text, unlike other cells",
            format!("--column {name}=any to keep each cell's type"),
        ),
    };
    invalid(
        line,
        format!(
            "“{}” in the column {name} {doubt}; pass {remedy}, or --column {name}=text",
            shown(cell)
        ),
    )
}

/// The many 8-bit encodings of spreadsheets cannot be told apart, so only Unicode is read.
fn decode(bytes: Vec<u8>) -> Result<String, InvalidCsv> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(invalid(
            1,
            "the file is a workbook or an archive; save the sheet as CSV in UTF-8",
        ));
    }
    let decoded =
        encoding::decode(&bytes).map_err(|(line, problem)| invalid(line as u64, problem))?;
    let is_utf_16 = bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff");
    if is_utf_16 {
        return Ok(decoded.into_owned());
    }
    let mut text = String::from_utf8(bytes).map_err(|error| {
        let valid = String::from_utf8_lossy(&error.as_bytes()[..error.utf8_error().valid_up_to()]);
        invalid(
            layout::line_breaks(&valid) + 1,
            "the text is not UTF-8; save the file as “CSV UTF-8”",
        )
    })?;
    let start = text.len() - text.trim_start_matches(super::BYTE_ORDER_MARK).len();
    text.drain(..start);
    Ok(text)
}

fn columns(header: &RawRow<'_>) -> Result<Vec<Column>, InvalidCsv> {
    if header.text.trim_start().starts_with(['{', '[']) && header.text.contains("\":")
        || header.text.trim() == "["
    {
        return Err(invalid(
            header.line,
            "the input is JSON; use --input documents",
        ));
    }
    let mut columns: Vec<Column> = Vec::new();
    let mut names = std::collections::BTreeSet::new();
    for name in header.cells.iter().map(str::trim) {
        let name = cell::unguard(name).unwrap_or(name);
        let content = match RecordColumn::named(name) {
            Some(column) => Content::OfRecord(column),
            None if name.is_empty() => Content::Nothing,
            None => Content::Member(path(name), ColumnType::Text),
        };
        if !name.is_empty() && !names.insert(name) {
            return Err(invalid(
                header.line,
                format!("two columns have the name “{}”", shown(name)),
            ));
        }
        columns.push(Column {
            name: name.to_owned(),
            content,
        });
    }
    Ok(columns)
}

/// `customer.id` is a path, but `No.` and `Price incl. VAT` are names.
fn path(name: &str) -> Vec<String> {
    let is_path =
        name.contains('"') || !(name.contains(char::is_whitespace) || name.starts_with(['.', '$']));
    let names = JsonPath::parse(name)
        .ok()
        .filter(|_| is_path)
        .and_then(JsonPath::into_names);
    names
        .filter(|names| !names.is_empty())
        .unwrap_or_else(|| vec![name.to_owned()])
}
