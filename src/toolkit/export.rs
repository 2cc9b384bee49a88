//! Writes records with their decoded contents, or only chosen fields of them, as JSON Lines, as CSV
//! or as text. `milena consume` and the console's export share it.

use std::fmt::Write as _;

use crate::csv::cell;
use crate::csv::columns::AllColumns;
use crate::field::{Field, InvalidField, Observations};
use crate::json_path::split_unquoted;
use crate::json_text;
use crate::record_view::RecordView;

const FIELDS_MAX: usize = 200;
/// The fields of decoded JSON, which `milena produce --input json` reads.
const WHOLE_RECORD: &str = "%topic,%partition,%offset,%timestamp,%key,%value,%headers";

/// Why a list does not choose fields.
#[derive(Debug, thiserror::Error)]
pub enum InvalidFields {
    #[error(transparent)]
    Field(#[from] InvalidField),
    #[error("Choose at most {FIELDS_MAX} fields.")]
    TooMany,
}

/// A list of chosen fields.
pub struct Fields(Vec<Field>);

impl Fields {
    /// Parses a comma-separated list. Returns `None` if it is empty.
    pub fn parse(mut list: &str) -> Result<Option<Fields>, InvalidFields> {
        let mut fields = Vec::new();
        while !list.is_empty() {
            let (name, rest) = split_unquoted(list, &[',']);
            list = rest.strip_prefix(',').unwrap_or(rest);
            if !name.trim().is_empty() {
                fields.push(Field::parse(name.trim())?);
            }
            if fields.len() > FIELDS_MAX {
                return Err(InvalidFields::TooMany);
            }
        }
        Ok((!fields.is_empty()).then_some(Fields(fields)))
    }

    /// Returns an object with the fields that the record has, under their names.
    pub fn object(&self, view: &RecordView<'_>) -> String {
        self.object_with(view, |name| name)
    }

    fn object_with(&self, view: &RecordView<'_>, rename: fn(&str) -> &str) -> String {
        let member = |field: &Field| {
            let json = field.json(view)?;
            Some(format!("{}:{json}", json_text::quote(rename(&field.name))))
        };
        let members: Vec<String> = self.0.iter().filter_map(member).collect();
        format!("{{{}}}", members.join(","))
    }

    /// Converts the JSON of each field. A missing field gives empty text.
    fn texts(&self, view: &RecordView<'_>, convert: fn(&str) -> String) -> Vec<String> {
        let text = |field: &Field| field.json(view).as_deref().map(convert).unwrap_or_default();
        self.0.iter().map(text).collect()
    }
}

/// The syntax of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Json,
    Csv,
    /// Fields that are separated by tabs.
    Text,
}

/// Converts records to the lines of a file.
pub struct Exporter {
    format: Format,
    fields: Fields,
    are_fields_chosen: bool,
    /// The columns of CSV without chosen fields.
    all_columns: Option<AllColumns>,
    has_header: bool,
    observations: Observations,
}

impl Exporter {
    /// Without `fields`, whole records are exported.
    pub fn new(format: Format, fields: Option<Fields>) -> Exporter {
        let whole = || {
            Fields::parse(WHOLE_RECORD)
                .ok()
                .flatten()
                .expect("the list is valid")
        };
        Exporter {
            format,
            are_fields_chosen: fields.is_some(),
            all_columns: (format == Format::Csv && fields.is_none()).then(AllColumns::default),
            fields: fields.unwrap_or_else(whole),
            has_header: false,
            observations: Observations::default(),
        }
    }

    pub fn format(&self) -> Format {
        self.format
    }

    /// Appends the line of a record to `out`. The first lines of CSV may wait for
    /// [`Exporter::flush`], because their records decide on the columns.
    pub fn write(&mut self, view: &RecordView<'_>, out: &mut String) {
        if let Some(columns) = &mut self.all_columns {
            return columns.write(view, out);
        }
        self.observations.add(view);
        let line = match self.format {
            Format::Json if self.are_fields_chosen => self.fields.object(view),
            Format::Json => self.fields.object_with(view, |name| &name[1..]),
            Format::Text => self.fields.texts(view, tab_separated).join("\t"),
            Format::Csv => {
                self.flush(out);
                return out.push_str(&cell::line(&self.fields.texts(view, cell::from_json)));
            }
        };
        let _ = writeln!(out, "{line}");
    }

    /// Appends the header of CSV, unless that is done, and the lines that have waited.
    pub fn flush(&mut self, out: &mut String) {
        if let Some(columns) = &mut self.all_columns {
            columns.flush(out);
        } else if self.format == Format::Csv && !std::mem::replace(&mut self.has_header, true) {
            let names = self.fields.0.iter().map(|field| cell::guard(&field.name));
            out.push_str(&cell::line(&names.collect::<Vec<_>>()));
        }
    }

    /// Returns sentences about the chosen fields that no exported record has.
    pub fn notes(&self) -> Vec<String> {
        self.observations
            .notes(self.fields.0.iter().filter(|_| self.are_fields_chosen))
    }
}

/// Returns a string without its quotes, unless it would then look like several fields or lines.
fn tab_separated(json: &str) -> String {
    let text = serde_json::from_str::<String>(json).ok();
    text.filter(|text| !text.contains(['\t', '\n', '\r']))
        .unwrap_or_else(|| json.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_view::record;

    fn export(format: Format, fields: &str, value: &str) -> (String, Vec<String>) {
        let mut exporter = Exporter::new(format, Fields::parse(fields).unwrap());
        let mut out = String::new();
        let record = record(Some("k"), Some(value));
        exporter.write(&RecordView::new(&record, [None, None]), &mut out);
        exporter.flush(&mut out);
        (out, exporter.notes())
    }

    #[test]
    fn chosen_fields_keep_their_order_and_digits_in_each_format() {
        let value = r#"{"total": 3.20, "a,b": "x\ty", "items": [{"sku": "a"}, {"sku": "b"}]}"#;
        let fields = r#"key, total, "a,b", items.sku, totl"#;
        for (format, expected) in [
            (
                Format::Json,
                r#"{"key":"k","total":3.20,"\"a,b\"":"x\ty","items.sku":["a","b"]}"#,
            ),
            (Format::Text, "k\t3.20\t\"x\\ty\"\t[\"a\",\"b\"]\t"),
            (
                Format::Csv,
                "key,total,\"\"\"a,b\"\"\",items.sku,totl\n\"k\",3.20,\"x\ty\",\"[\"\"a\"\",\"\"b\"\"]\",\"\"",
            ),
        ] {
            let (text, notes) = export(format, fields, value);
            assert_eq!(text, format!("{expected}\n"));
            assert!(
                matches!(&notes[..], [note] if note.contains("“totl”")),
                "{notes:?}"
            );
        }
    }

    #[test]
    fn decoded_json_has_documents_as_json_and_other_values_as_text() {
        let start = r#"{"topic":"t","partition":0,"offset":0,"timestamp":1769860800000,"key":"k","#;
        for (value, expected) in [("{\n \"a\": 1.0}", r#"{"a":1.0}"#), ("null", "\"null\"")] {
            let (line, _) = export(Format::Json, "", value);
            assert_eq!(line, format!("{start}\"value\":{expected}}}\n"));
        }
    }
}
