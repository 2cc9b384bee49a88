//! Converts the keys and values of records to JSON and back, for the console and the commands.
//!
//! Invariant: the time and the memory of a conversion are limited, whatever the schema and the input.

#[cfg(test)]
mod tests;

use std::rc::Rc;

use crate::avro::AvroSchema;
use crate::format::{Budget, Dependency, SchemaError, Validation};
use crate::json::{Json, elements};
use crate::json_schema::Validator;
use crate::payload::{Output, PayloadError, Result, mismatch, utf8};
use crate::protobuf::ProtobufSchema;
use crate::schema::{Definition, Parsed};
use crate::typed::{Shape, Shapes, Tape};

/// The name of the shape of a schema that has only one.
const ROOT: &str = "root";
/// The work for one record.
const STEPS_MAX: usize = 5_000_000;
/// The memory of a parsed schema: at least, for each byte of its text, and for each JSON element.
const BYTES_MIN: usize = 16 << 10;
const BYTES_PER_TEXT_BYTE: usize = 4;
const BYTES_PER_ELEMENT: usize = 128;

/// A schema that is ready for records.
pub(crate) struct Codec {
    schema: Compiled,
    bytes: usize,
    shapes: Shapes,
}

enum Compiled {
    Avro(Box<AvroSchema>),
    Json(Validator),
    Protobuf(Box<ProtobufSchema>),
}

impl Codec {
    pub(crate) fn new(
        definition: &Definition,
        dependencies: &[Dependency<'_>],
    ) -> std::result::Result<Codec, SchemaError> {
        let budget = Budget::default();
        let texts = dependencies
            .iter()
            .map(|it| it.text)
            .chain([&*definition.text]);
        let mut bytes = texts
            .map(|it| it.len() * BYTES_PER_TEXT_BYTE + elements(it.as_bytes()) * BYTES_PER_ELEMENT)
            .sum();
        let schema = match Parsed::new(definition, dependencies, Validation::Stored, &budget)? {
            Parsed::Avro(schema) => Compiled::Avro(schema),
            Parsed::Json(_) => {
                Compiled::Json(Validator::new(&definition.text, dependencies, &budget)?)
            }
            Parsed::Protobuf(mut schema) => {
                bytes += schema.shrink();
                Compiled::Protobuf(schema)
            }
        };
        Ok(Codec {
            schema,
            bytes,
            shapes: Shapes::default(),
        })
    }

    /// Returns an estimate of its memory, which grows as records need patterns.
    pub(crate) fn bytes(&self) -> usize {
        let patterns = match &self.schema {
            Compiled::Json(validator) => validator.pattern_bytes(),
            _ => 0,
        };
        BYTES_MIN + self.bytes + patterns
    }

    /// Returns one line of JSON. `header` is what follows the id, if that is in a header.
    pub(crate) fn decode(&self, header: Option<&[u8]>, payload: &[u8]) -> Result<String> {
        let mut output = Output::for_payload(payload);
        match &self.schema {
            Compiled::Avro(schema) => schema.decode(payload, &mut output)?,
            Compiled::Protobuf(schema) => drop(schema.decode(header, payload, &mut output)?),
            Compiled::Json(validator) => {
                let json = Json::parse(utf8(payload)?)?;
                match validator.check(&json, &Budget::new(STEPS_MAX)) {
                    Ok(()) | Err(PayloadError::Limit(_)) => output.write(json)?,
                    Err(mismatch) => return Err(mismatch),
                }
            }
        }
        Ok(output.into_text())
    }

    /// Appends the typed value to `tape`, and returns its shape.
    pub(crate) fn decode_typed(
        &self,
        header: Option<&[u8]>,
        payload: &[u8],
        tape: &mut Tape,
    ) -> Result<Rc<Shape>> {
        match &self.schema {
            Compiled::Protobuf(schema) => schema.decode_typed(header, payload, &self.shapes, tape),
            Compiled::Avro(schema) => {
                let shape = self.shapes.get(ROOT, || schema.shape())?;
                schema.decode_typed(&shape, payload, tape).map(|()| shape)
            }
            Compiled::Json(validator) => {
                let shape = self.shapes.get(ROOT, || validator.shape())?;
                tape.append_json(utf8(payload)?, &shape).map(|()| shape)
            }
        }
    }

    /// Returns the name of a Protobuf record's message.
    pub(crate) fn message_of(&self, header: Option<&[u8]>, payload: &[u8]) -> Option<String> {
        let Compiled::Protobuf(schema) = &self.schema else {
            return None;
        };
        let message = schema.decode(header, payload, &mut Output::for_payload(payload));
        Some(message.ok()?.full_name().to_owned())
    }

    /// Returns a warning if some clients would take a Protobuf message for another one.
    pub(crate) fn ambiguity(&self, message: Option<&str>) -> Option<String> {
        match &self.schema {
            Compiled::Protobuf(schema) => schema.ambiguity(message),
            _ => None,
        }
    }

    /// Appends what follows the id. `message` selects a Protobuf message other than the first.
    pub(crate) fn encode(
        &self,
        json: &[u8],
        message: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let text = utf8(json)?.trim_start_matches('\u{feff}');
        let budget = Budget::new(STEPS_MAX);
        match &self.schema {
            Compiled::Protobuf(schema) => schema.encode(text, message, out),
            _ if message.is_some() => Err(mismatch("only a Protobuf schema has messages")),
            Compiled::Avro(schema) => schema.encode(text, &budget, out),
            Compiled::Json(validator) => {
                let json = Json::parse(text)?;
                validator.check_new(&json, &budget)?;
                out.extend(json.to_string().as_bytes());
                Ok(())
            }
        }
    }
}
