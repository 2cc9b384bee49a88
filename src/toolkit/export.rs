//! Writes records with their decoded contents, or only chosen fields of them, as JSON Lines, as CSV
//! or as text. `milena consume` and the console's export share it.

use std::cell::RefCell;

use crate::csv::cell;
use crate::csv::columns::AllColumns;
use crate::field::{Field, Observations};
use crate::json_path::{InvalidPath, split_unquoted};
use crate::json_text;
use crate::record_view::RecordView;

const FIELDS_MAX: usize = 200;
/// The fields of decoded JSON, which `milena produce --input json` reads.
const WHOLE_RECORD: &str = "%topic,%partition,%offset,%timestamp,%key,%value,%headers";

/// Why a list does not choose fields.
#[derive(Debug, thiserror::Error)]
pub enum InvalidFields {
    #[error(transparent)]
    Field(#[from] InvalidPath),
    #[error("Choose at most {FIELDS_MAX} fields.")]
    TooMany,
}

/// The chosen fields would take many times the memory of their record.
#[derive(Debug, thiserror::Error)]
#[error("The chosen fields repeat a large part of the record too often. Choose each field once.")]
pub struct RepeatedFields;

/// A list of chosen fields.
pub struct Fields {
    list: Vec<Field>,
    observations: RefCell<Observations>,
}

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
        Ok((!fields.is_empty()).then(|| Fields {
            list: fields,
            observations: RefCell::default(),
        }))
    }

    /// Returns an object with the fields that the record has, under their names.
    pub fn object(&self, view: &RecordView<'_>) -> Result<String, RepeatedFields> {
        self.object_with(view, |name| name)
    }

    fn object_with(
        &self,
        view: &RecordView<'_>,
        rename: fn(&str) -> &str,
    ) -> Result<String, RepeatedFields> {
        let member = |(field, json): (&Field, Option<String>)| {
            Some(format!(
                "{}:{}",
                json_text::quote(rename(&field.name)),
                json?
            ))
        };
        let members = self.list.iter().zip(self.read(view)?).filter_map(member);
        Ok(format!("{{{}}}", Vec::from_iter(members).join(",")))
    }

    /// Converts the JSON of each field. A missing field gives empty text.
    fn texts(
        &self,
        view: &RecordView<'_>,
        convert: fn(&str) -> String,
    ) -> Result<Vec<String>, RepeatedFields> {
        let text = |json: Option<String>| json.as_deref().map(convert).unwrap_or_default();
        Ok(self.read(view)?.into_iter().map(text).collect())
    }

    /// Returns the JSON of each field that the record has.
    fn read(&self, view: &RecordView<'_>) -> Result<Vec<Option<String>>, RepeatedFields> {
        self.observations.borrow_mut().add(view);
        // JSON takes up to six bytes for a character.
        let mut room = 8 * view.size() + (1 << 20);
        let read = |field: &Field| {
            let json = field.json(view);
            room = room
                .checked_sub(json.as_ref().map_or(0, String::len))
                .ok_or(RepeatedFields)?;
            Ok(json)
        };
        self.list.iter().map(read).collect()
    }

    /// Returns sentences about the fields that no record has had.
    pub fn notes(&self) -> Vec<String> {
        self.observations.borrow().notes(self.list.iter())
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
        }
    }

    pub fn format(&self) -> Format {
        self.format
    }

    /// Appends the line of a record to `out`. The first lines of CSV may wait for
    /// [`Exporter::flush`], because their records decide on the columns.
    pub fn write(&mut self, view: &RecordView<'_>, out: &mut String) -> Result<(), RepeatedFields> {
        if let Some(columns) = &mut self.all_columns {
            columns.write(view, out);
            return Ok(());
        }
        let line = match self.format {
            Format::Json if self.are_fields_chosen => self.fields.object(view)? + "\n",
            Format::Json => self.fields.object_with(view, |name| &name[1..])? + "\n",
            Format::Text => self.fields.texts(view, tab_separated)?.join("\t") + "\n",
            Format::Csv => {
                self.flush(out);
                cell::line(&self.fields.texts(view, cell::from_json)?)
            }
        };
        out.push_str(&line);
        Ok(())
    }

    /// Appends the header of CSV, unless that is done, and the lines that have waited.
    pub fn flush(&mut self, out: &mut String) {
        if let Some(columns) = &mut self.all_columns {
            columns.flush(out);
        } else if self.format == Format::Csv && !std::mem::replace(&mut self.has_header, true) {
            let names = self
                .fields
                .list
                .iter()
                .map(|field| cell::guard(&field.name));
            out.push_str(&cell::line(&names.collect::<Vec<_>>()));
        }
    }

    /// Returns sentences about the chosen fields that no exported record has.
    pub fn notes(&self) -> Vec<String> {
        if self.are_fields_chosen {
            self.fields.notes()
        } else {
            Vec::new()
        }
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
        exporter
            .write(&RecordView::new(&record, [None, None]), &mut out)
            .unwrap();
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
    fn a_large_field_cannot_be_repeated_without_limit() {
        let record = record(None, Some(&"x".repeat(100_000)));
        let fields = Fields::parse(&["value"; 100].join(",")).unwrap().unwrap();
        assert!(
            fields
                .object(&RecordView::new(&record, [None, None]))
                .is_err()
        );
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
