//! Converts the keys and values of records to JSON and back, for the console and the commands.
//!
//! Invariant: the time and the memory of a conversion are limited, whatever the schema and the input.

#[cfg(test)]
mod tests;

use crate::avro::AvroSchema;
use crate::format::{Budget, Dependency, SchemaError, Validation};
use crate::json::Json;
use crate::json_schema::Validator;
use crate::payload::{Output, PayloadError, Result, mismatch, utf8};
use crate::protobuf::ProtobufSchema;
use crate::schema::{Definition, Parsed};

/// The work for one record.
const STEPS_MAX: usize = 5_000_000;

/// A schema that is ready for records.
pub(crate) enum Codec {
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
        Ok(
            match Parsed::new(definition, dependencies, Validation::Stored, &budget)? {
                Parsed::Avro(schema) => Codec::Avro(schema),
                Parsed::Json(_) => {
                    Codec::Json(Validator::new(&definition.text, dependencies, &budget)?)
                }
                Parsed::Protobuf(schema) => Codec::Protobuf(schema),
            },
        )
    }

    /// Returns one line of JSON. `header` is what follows the id, if that is in a header.
    pub(crate) fn decode(&self, header: Option<&[u8]>, payload: &[u8]) -> Result<String> {
        let mut output = Output::for_payload(payload);
        match self {
            Codec::Avro(schema) => schema.decode(payload, &mut output)?,
            Codec::Protobuf(schema) => schema.decode(header, payload, &mut output)?,
            Codec::Json(validator) => {
                let json = Json::parse(utf8(payload)?)?;
                match validator.check(&json, &Budget::new(STEPS_MAX)) {
                    Ok(()) | Err(PayloadError::Limit(_)) => output.write(json)?,
                    Err(mismatch) => return Err(mismatch),
                }
            }
        }
        Ok(output.into_text())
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
        match self {
            Codec::Protobuf(schema) => schema.encode(text, message, out),
            _ if message.is_some() => Err(mismatch("only a Protobuf schema has messages")),
            Codec::Avro(schema) => schema.encode(text, &budget, out),
            Codec::Json(validator) => {
                let json = Json::parse(text)?;
                validator.check(&json, &budget)?;
                out.extend(json.to_string().as_bytes());
                Ok(())
            }
        }
    }
}
