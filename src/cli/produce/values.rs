//! Turns JSON documents and rows of CSV into records: finds their keys, and applies the schemas.

use super::encoding::{Encoders, EncodingError};
use milena_client::record_json::{JsonError, JsonRecord};
use milena_toolkit::csv::row::Row;
use milena_toolkit::{json_path, json_text};
use milena_wire::model::shown;
use milena_wire::record::schema_id::Part;

pub(super) struct Values<'a> {
    pub(super) encoders: &'a Encoders,
    pub(super) key_field: Option<&'a str>,
}

impl Values<'_> {
    /// An indented document is stored as one line.
    pub(super) fn document(&self, bytes: &[u8]) -> Result<JsonRecord, String> {
        if bytes.contains(&0) {
            return Err(JsonError::Utf16.to_string());
        }
        str::from_utf8(bytes).map_err(|_| "the text is not UTF-8; save the file as UTF-8")?;
        json_text::validate(bytes).map_err(|error| {
            let advice = if bytes.starts_with(b"{") {
                ""
            } else {
                "the elements of an array must be objects; "
            };
            format!(
                "invalid JSON: {error} of this document; {advice}for other formats, see --input"
            )
        })?;
        let mut record = JsonRecord::default();
        record.value = Some(if bytes.contains(&b'\n') || bytes.contains(&b'\r') {
            json_text::compact(bytes).into_bytes()
        } else {
            bytes.to_vec()
        });
        self.set_key(&mut record)?;
        self.encoders
            .encode_record(&mut record, b"")
            .map_err(|error| error.to_string())?;
        Ok(record)
    }

    /// Tries the other readings of each cell that the schema rejects.
    pub(super) fn row(&self, mut row: Row<'_>) -> Result<JsonRecord, String> {
        // The first error about a cell is about its likeliest reading.
        let mut first: Option<EncodingError> = None;
        loop {
            let mut record = row.record();
            self.set_key(&mut record)?;
            let Err(error) = self.encoders.encode_record(&mut record, b"") else {
                return Ok(record);
            };
            let error = first
                .take()
                .filter(|first| first.value_path() == error.value_path())
                .unwrap_or(error);
            if !error.value_path().is_some_and(|path| row.reinterpret(path)) {
                return Err(error.to_string());
            }
            first = Some(error);
        }
    }

    fn set_key(&self, record: &mut JsonRecord) -> Result<(), String> {
        let Some(name) = self.key_field else {
            return Ok(());
        };
        let value = record
            .value
            .as_deref()
            .filter(|value| json_text::validate(value).is_ok());
        let json = value
            .and_then(|value| json_path::find(value, name))
            .filter(|json| json != b"null");
        let json =
            json.ok_or_else(|| format!("the key field “{}” is missing or empty", shown(name)))?;
        let text = serde_json::from_slice::<String>(&json).ok();
        let text = text.filter(|_| !self.encoders.applies_to(Part::Key));
        let key = text.map_or(json, String::into_bytes);
        // A partition that the input names was chosen for its previous key.
        if record
            .key
            .replace(key.clone())
            .is_some_and(|previous| previous != key)
        {
            record.partition = None;
        }
        Ok(())
    }
}
