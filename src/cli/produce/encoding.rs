//! Encodes the keys and values of `milena produce` with registered schemas.

use std::borrow::Cow;

use clap::Args;

use crate::registry::RegistryArguments;
use crate::session::{Failure, Session};
use crate::warn;
use milena_client::record_json::JsonRecord;
use milena_registry::client::Encoder;
use milena_wire::record::schema_id::{Part, SchemaId};

#[derive(Debug, Args)]
#[command(next_help_heading = "Schema options")]
pub(super) struct SchemaArguments {
    /// Read values as JSON, and encode them with the schema of a subject [default: TOPIC-value]
    #[arg(long, value_name = "SUBJECT", num_args = 0..=1, default_missing_value = "")]
    value_schema: Option<String>,
    /// Version of the values' schema [default: the latest]
    #[arg(long, value_name = "NUMBER")]
    value_version: Option<i32>,
    /// Protobuf message of the values [default: the first in the schema]
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    /// Read keys as JSON, and encode them with the schema of a subject [default: TOPIC-key]
    #[arg(long, value_name = "SUBJECT", num_args = 0..=1, default_missing_value = "")]
    key_schema: Option<String>,
    /// Version of the keys' schema [default: the latest]
    #[arg(long, value_name = "NUMBER")]
    key_version: Option<i32>,
    /// Protobuf message of the keys [default: the first in the schema]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArguments,
}

/// The subject and the encoder of the key, and those of the value.
pub(super) struct Encoders([Option<(String, Encoder)>; 2]);

impl SchemaArguments {
    pub(super) async fn encoders(
        &self,
        session: &Session,
        topic: &str,
    ) -> Result<Encoders, Failure> {
        let registry = self.registry.connect(session)?;
        let mut encoders = [None, None];
        for part in Part::BOTH {
            let subject = match part.select(&self.key_schema, &self.value_schema).as_deref() {
                None => continue,
                Some("") => part.subject(topic),
                Some(subject) => subject.to_owned(),
            };
            let version = part.select(self.key_version, self.value_version);
            let message = part
                .select(&self.key_message, &self.value_message)
                .as_deref();
            let encoder = registry.encoder(&subject, version, message).await?;
            encoder.warning().iter().for_each(|it| warn(it));
            encoders[part as usize] = Some((subject, encoder));
        }
        Ok(Encoders(encoders))
    }
}

/// An Avro string would accept the encoded bytes as its text.
fn check_unencoded(part: Part, header: Option<&[u8]>, bytes: &[u8]) -> Result<(), String> {
    SchemaId::split(header, bytes).map_or(Ok(()), |(id, _)| {
        Err(format!("the {0} is already encoded with schema {id}; omit --{0}-schema, or export it with --decode", part.name()))
    })
}

impl Encoders {
    /// Returns the bytes unchanged if the part has no schema.
    pub(super) fn encode<'a>(&self, part: Part, json: &'a [u8]) -> Result<Cow<'a, [u8]>, String> {
        let Some((subject, encoder)) = &self.0[part as usize] else {
            return Ok(json.into());
        };
        check_unencoded(part, None, json)?;
        let invalid = |error| {
            format!(
                "the {} does not match the schema of {subject}: {error}",
                part.name()
            )
        };
        encoder.encode(json).map(Cow::Owned).map_err(invalid)
    }

    /// Encodes a record that was parsed from `line`.
    pub(super) fn encode_record(&self, record: &mut JsonRecord, line: &[u8]) -> Result<(), String> {
        let mut parts = Part::BOTH.into_iter().filter(|it| self.applies_to(*it));
        parts.try_for_each(|part| {
            record.encode(line, part, |header, json| {
                check_unencoded(part, header, json)?;
                self.encode(part, json).map(Cow::into_owned)
            })
        })
    }

    pub(super) fn applies_to(&self, part: Part) -> bool {
        self.0[part as usize].is_some()
    }
}
