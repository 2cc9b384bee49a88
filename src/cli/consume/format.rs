//! Formats records as lines, with the properties of Kafka's `DefaultMessageFormatter`.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::io::{self, Write};

use serde_json::{Value, json};

use super::decoding::{Decoding, Need, Readable};
use super::template::{self, Part};
use crate::registry::RegistryArguments;
use crate::session::{Failure, Session};
use crate::terminal::{escape_controls, escape_json_controls};
use milena_client::deserializer::Deserializer;
use milena_client::internal_records::{Decoded, Fields, InternalTopic};
use milena_client::record_json;
use milena_toolkit::csv::BYTE_ORDER_MARK;
use milena_toolkit::dead_letter::binary_number;
use milena_toolkit::export::{self, Exporter};
use milena_toolkit::time;
use milena_wire::model::{LeaderEpoch, shown};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part as RecordPart;

/// The maximum number of characters of a key or value printed to a terminal.
const CHARS_MAX: usize = 1 << 16;

/// An internal topic and the record types to print from it.
type Internal = (InternalTopic, &'static [i16]);

/// The output format for records.
pub(crate) struct Formatter {
    prints: Prints,
    internal: Option<Internal>,
    /// The format string, which replaces the `print.*` properties.
    template: Option<Vec<Part>>,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: Option<String>,
    key: Deserializer,
    value: Deserializer,
    /// Whether the output is a terminal, in which case control characters are escaped.
    pub(super) is_terminal: bool,
    pub(super) is_json: bool,
    pub(super) decoding: Option<Decoding>,
    /// Replaces all of the layout above.
    pub(super) exporter: Option<RefCell<Exporter>>,
    /// Whether a byte order mark must precede the export.
    pub(super) needs_mark: Cell<bool>,
}

/// The record fields to print.
#[derive(Debug, Clone, Copy)]
struct Prints {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
}

impl Formatter {
    /// Creates a formatter from `--formatter-property` values.
    pub(super) fn new(properties: &[(String, String)]) -> Result<Formatter, String> {
        let mut formatter = Formatter {
            prints: Prints {
                timestamp: false,
                partition: false,
                offset: false,
                delivery: false,
                epoch: false,
                headers: false,
                key: false,
                value: true,
            },
            internal: None,
            template: None,
            key_separator: "\t".to_owned(),
            line_separator: "\n".to_owned(),
            headers_separator: ",".to_owned(),
            null_literal: None,
            key: Deserializer::Text,
            value: Deserializer::Text,
            is_terminal: false,
            is_json: false,
            decoding: None,
            exporter: None,
            needs_mark: Cell::new(false),
        };
        for (key, value) in properties {
            formatter.set(key, value)?;
        }
        Ok(formatter)
    }

    /// Creates a formatter that only decodes records for a filter.
    pub(crate) fn for_search(
        session: &Session,
        registry: &RegistryArguments,
    ) -> Result<Formatter, String> {
        let need = if registry.has_url() {
            Need::Required
        } else {
            Need::UnlessAbsent
        };
        let decoding = Some(Decoding::new(registry.connect(session)?, need));
        Ok(Formatter {
            decoding,
            ..Formatter::new(&[])?
        })
    }

    /// Selects the Kafka formatter to emulate, by class name or by the name without
    /// `MessageFormatter`.
    pub(super) fn emulate(&mut self, class: &str) -> Result<(), String> {
        let name = class.rsplit(['.', '$']).next().unwrap_or_default();
        self.internal = match name.strip_suffix("MessageFormatter").unwrap_or(name) {
            "Default" => None,
            "Offsets" => Some((InternalTopic::ConsumerOffsets, &[0, 1])),
            "GroupMetadata" => Some((InternalTopic::ConsumerOffsets, &[2])),
            "ConsumerGroup" => Some((InternalTopic::ConsumerOffsets, &[3, 5, 6, 7, 8, 16])),
            "TransactionLog" => Some((InternalTopic::TransactionState, &[0])),
            _ => {
                return Err(format!(
                    "unknown --formatter {class}: expected Default, Offsets, GroupMetadata, ConsumerGroup or TransactionLog"
                ));
            }
        };
        Ok(())
    }

    /// Sets the format string.
    pub(super) fn set_template(&mut self, format: &str) -> Result<(), String> {
        self.template = Some(template::parse(format)?);
        Ok(())
    }

    /// Sets a formatter property.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let is_true = value.trim().eq_ignore_ascii_case("true");
        // Accept \t and \n as escapes, since shells pass them literally.
        let text = || value.replace("\\t", "\t").replace("\\n", "\n");
        match key {
            "print.timestamp" => self.prints.timestamp = is_true,
            "print.partition" => self.prints.partition = is_true,
            "print.offset" => self.prints.offset = is_true,
            "print.delivery" => self.prints.delivery = is_true,
            "print.epoch" => self.prints.epoch = is_true,
            "print.headers" => self.prints.headers = is_true,
            "print.key" => self.prints.key = is_true,
            "print.value" => self.prints.value = is_true,
            "key.separator" => self.key_separator = text(),
            "line.separator" => self.line_separator = text(),
            "headers.separator" => self.headers_separator = text(),
            "null.literal" => self.null_literal = Some(text()),
            "key.deserializer" => self.key = deserializer(value)?,
            "value.deserializer" => self.value = deserializer(value)?,
            _ => {
                return Err(format!(
                    "unknown --formatter-property {key}: expected print.key, print.value, print.timestamp, print.partition, print.offset, print.delivery, print.epoch, print.headers, key.separator, line.separator, headers.separator, null.literal, key.deserializer or value.deserializer"
                ));
            }
        }
        Ok(())
    }

    /// Decodes the parts that have no deserializer, if they are printed or searched.
    pub(crate) async fn decode<'a>(
        &self,
        record: &'a ConsumerRecord,
        is_searched: bool,
    ) -> Result<Readable<'a>, Failure> {
        let mut json = [None, None];
        for (part, json) in RecordPart::BOTH.into_iter().zip(&mut json) {
            if let Some(decoding) = &self.decoding
                && matches!(part.select(self.key, self.value), Deserializer::Text)
                && (is_searched || self.is_printed(part))
            {
                *json = decoding.json(record, part).await?;
            }
        }
        let numbers = RecordPart::BOTH.map(|part| {
            let stored = part.select(&record.key, &record.value).as_deref()?;
            let number = part.select(self.key, self.value).number(stored);
            number.filter(|number| number.parse().is_ok_and(f64::is_finite))
        });
        Ok(Readable {
            record,
            json,
            numbers,
        })
    }

    fn is_printed(&self, part: RecordPart) -> bool {
        match &self.template {
            _ if self.exporter.is_some() => true,
            Some(parts) => parts.contains(&part.select(Part::Key, Part::Value)),
            None => self.is_json || part.select(self.prints.key, self.prints.value),
        }
    }

    /// JSON escapes only some of the control characters.
    fn write_line(&self, line: &dyn Display, to: &mut impl Write) -> io::Result<()> {
        if self.is_terminal {
            return writeln!(to, "{}", escape_json_controls(&line.to_string()));
        }
        writeln!(to, "{line}")
    }

    /// Runs a step of the exporter, if there is one, and writes its output.
    fn export(
        &self,
        to: &mut impl Write,
        step: impl FnOnce(&mut Exporter, &mut String) -> Result<(), export::RepeatedFields>,
    ) -> io::Result<()> {
        let Some(exporter) = &self.exporter else {
            return Ok(());
        };
        let mut exporter = exporter.borrow_mut();
        let mut text = String::from(if self.needs_mark.take() {
            BYTE_ORDER_MARK
        } else {
            ""
        });
        step(&mut exporter, &mut text).map_err(io::Error::other)?;
        match exporter.format() {
            _ if !self.is_terminal => to.write_all(text.as_bytes()),
            export::Format::Json => write!(to, "{}", escape_json_controls(&text)),
            _ => write!(to, "{}", escape_controls(&text)),
        }
    }

    /// Writes what an export has held back.
    pub(super) fn flush(&self, to: &mut impl Write) -> io::Result<()> {
        self.export(to, |exporter, text| {
            exporter.flush(text);
            Ok(())
        })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.exporter
            .as_ref()
            .map(|exporter| exporter.borrow().notes())
            .unwrap_or_default()
    }

    /// Writes a record that has a delivery count if it is from a share group.
    pub(crate) fn write(
        &self,
        readable: &Readable<'_>,
        delivery_count: Option<i16>,
        to: &mut impl Write,
    ) -> io::Result<()> {
        let record = readable.record;
        if self.exporter.is_some() {
            return self.export(to, |exporter, text| exporter.write(&readable.view(), text));
        }
        if let Some(internal) = self.internal {
            return decoded(internal, record).map_or(Ok(()), |line| self.write_line(&line, to));
        }
        if self.is_json {
            return self.write_line(&json_line(readable), to);
        }
        if let Some(parts) = &self.template {
            return parts
                .iter()
                .try_for_each(|part| self.write_part(*part, readable, to));
        }
        let mut is_first = true;
        let mut field = |to: &mut dyn Write, bytes: &[u8]| {
            if !std::mem::take(&mut is_first) {
                to.write_all(self.key_separator.as_bytes())?;
            }
            to.write_all(bytes)
        };
        let prints = self.prints;
        if prints.timestamp {
            let kind = match record.timestamp.0 {
                -1 => "NO_TIMESTAMP".to_owned(),
                time => format!("{:?}:{time}", record.timestamp_type),
            };
            field(to, kind.as_bytes())?;
        }
        if prints.partition {
            field(to, format!("Partition:{}", record.partition).as_bytes())?;
        }
        if prints.offset {
            field(to, format!("Offset:{}", record.offset).as_bytes())?;
        }
        if prints.delivery {
            let count = delivery_count.map_or("NOT_PRESENT".to_owned(), |count| count.to_string());
            field(to, format!("Delivery:{count}").as_bytes())?;
        }
        if prints.epoch {
            let epoch = match record.leader_epoch {
                LeaderEpoch::NONE => "NOT_PRESENT".to_owned(),
                epoch => epoch.to_string(),
            };
            field(to, format!("Epoch:{epoch}").as_bytes())?;
        }
        if prints.headers {
            field(to, &self.headers(record))?;
        }
        if prints.key {
            field(to, &self.bytes(readable.bytes(RecordPart::Key), self.key))?;
        }
        if prints.value {
            field(
                to,
                &self.bytes(readable.bytes(RecordPart::Value), self.value),
            )?;
        }
        to.write_all(self.line_separator.as_bytes())
    }

    fn write_part(
        &self,
        part: Part,
        readable: &Readable<'_>,
        to: &mut impl Write,
    ) -> io::Result<()> {
        let record = readable.record;
        let length =
            |bytes: Option<&[u8]>| bytes.map_or("-1".to_owned(), |bytes| bytes.len().to_string());
        match part {
            Part::Text(character) => write!(to, "{character}"),
            Part::Topic => write!(to, "{}", record.topic),
            Part::Partition => write!(to, "{}", record.partition),
            Part::Offset => write!(to, "{}", record.offset),
            Part::Key => to.write_all(&self.bytes(readable.bytes(RecordPart::Key), self.key)),
            Part::KeyLength => write!(to, "{}", length(record.key.as_deref())),
            Part::Value => to.write_all(&self.bytes(readable.bytes(RecordPart::Value), self.value)),
            Part::ValueLength => write!(to, "{}", length(record.value.as_deref())),
            Part::Headers if record.headers.is_empty() => Ok(()),
            Part::Headers => to.write_all(&self.headers(record)),
            Part::Timestamp => write!(to, "{}", record.timestamp.0),
            Part::Date => write!(to, "{}", time::format(record.timestamp)),
        }
    }

    fn headers(&self, record: &ConsumerRecord) -> Vec<u8> {
        if record.headers.is_empty() {
            return b"NO_HEADERS".to_vec();
        }
        // A format string prints headers as kcat does.
        let is_template = self.template.is_some();
        let separator = if is_template { b"=" } else { b":" };
        let headers: Vec<Vec<u8>> = record
            .headers
            .iter()
            .map(|(name, value)| {
                let value = match value.as_deref() {
                    None if is_template => b"NULL".to_vec(),
                    Some(bytes) if self.is_terminal && binary_number(name, bytes).is_some() => {
                        binary_number(name, bytes)
                            .unwrap_or_default()
                            .to_string()
                            .into_bytes()
                    }
                    value => self.bytes(value, Deserializer::Text),
                };
                [
                    &self.bytes(Some(name.as_bytes()), Deserializer::Text),
                    &separator[..],
                    &value,
                ]
                .concat()
            })
            .collect();
        headers.join(self.headers_separator.as_bytes())
    }

    fn bytes(&self, bytes: Option<&[u8]>, deserializer: Deserializer) -> Vec<u8> {
        let Some(bytes) = bytes else {
            // In a format string, null is empty, as in kcat.
            let default = if self.template.is_some() { "" } else { "null" };
            return self.null_literal.as_deref().unwrap_or(default).into();
        };
        match deserializer.number(bytes) {
            Some(number) => number.into_bytes(),
            None if self.is_terminal => {
                let text = String::from_utf8_lossy(bytes);
                shown(text).up_to(CHARS_MAX).to_string().into_bytes()
            }
            None => bytes.to_vec(),
        }
    }
}

/// The decoded fields are added as text, which keeps their order and the digits of their numbers.
fn json_line(readable: &Readable<'_>) -> String {
    let mut line = record_json::to_json(readable.record).to_string();
    for (part, json) in RecordPart::BOTH.into_iter().zip(&readable.json) {
        if let Some(json) = json {
            line.insert_str(
                line.len() - 1,
                &format!(r#","{}":{json}"#, record_json::decoded_field(part)),
            );
        }
    }
    line
}

fn decoded((topic, types): Internal, record: &ConsumerRecord) -> Option<Value> {
    let key = record.key.as_deref()?;
    let value = record.value.as_deref();
    let Decoded {
        key: (kind, key),
        value,
    } = match topic.decode(key, value, Fields::AsStored) {
        Ok(decoded) => decoded?,
        Err(why) => return Some(json!({ "offset": record.offset.0, "error": why })),
    };
    let value = value.map(|(version, data)| json!({ "version": version, "data": data }));
    let line = json!({ "key": { "type": kind, "data": key }, "value": value });
    types.contains(&kind).then_some(line)
}

/// Parses a Kafka deserializer class name, with or without the package and the `Deserializer`
/// suffix.
fn deserializer(class: &str) -> Result<Deserializer, String> {
    let name = class.trim().rsplit('.').next().unwrap_or_default();
    let name = name.strip_suffix("Deserializer").unwrap_or(name);
    Ok(match name.to_ascii_lowercase().as_str() {
        "string" | "bytearray" | "bytes" | "bytebuffer" => Deserializer::Text,
        "short" => Deserializer::Short,
        "integer" => Deserializer::Integer,
        "long" => Deserializer::Long,
        "float" => Deserializer::Float,
        "double" => Deserializer::Double,
        _ => {
            return Err(format!(
                "unknown deserializer {class}: expected String, Short, Integer, Long, Float or Double"
            ));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_deserializer_decodes_values_of_the_right_length() {
        let long = deserializer("org.apache.kafka.common.serialization.LongDeserializer").unwrap();
        assert_eq!(long.number(&7i64.to_be_bytes()).as_deref(), Some("7"));
        assert_eq!(long.number(b"seven"), None);
        assert!(deserializer("com.example.Mine").is_err());
    }

    #[test]
    fn control_characters_are_escaped_on_a_terminal() {
        let mut formatter = Formatter::new(&[]).unwrap();
        let bell = |formatter: &Formatter| formatter.bytes(Some(b"a\x07\x1b[2J"), formatter.value);
        assert_eq!(bell(&formatter), b"a\x07\x1b[2J");
        formatter.is_terminal = true;
        assert_eq!(bell(&formatter), br"a\u{7}\u{1b}[2J");
        assert!(Formatter::new(&[("print.keys".to_owned(), "true".to_owned())]).is_err());
    }
}
