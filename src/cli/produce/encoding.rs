//! Encodes the keys and values of `milena produce` with registered schemas.

use std::borrow::Cow;

use clap::Args;

use crate::registry::RegistryArguments;
use crate::session::{Failure, Session};
use crate::warn;
use milena_client::record_json::JsonRecord;
use milena_registry::client::{Encoder, Error, PayloadError};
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
    /// Send CSV and documents as plain JSON, even if the topic has a schema
    #[arg(long, conflicts_with_all = ["key_schema", "value_schema"])]
    no_schema: bool,
    #[command(flatten)]
    registry: RegistryArguments,
}

/// The subject and the encoder of the key, and those of the value.
pub(super) struct Encoders([Option<(String, Encoder)>; 2]);

/// Why a key or value is not encoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncodingError {
    #[error(
        "the {0} is already encoded with schema {1}; omit --{0}-schema, or export it with --decode"
    )]
    AlreadyEncoded(&'static str, String),
    #[error("the {} does not match the schema of {subject}: {error}", .part.name())]
    Mismatch {
        part: Part,
        subject: String,
        error: PayloadError,
    },
}

impl EncodingError {
    /// Returns the field of the value that the schema has rejected.
    pub(super) fn value_path(&self) -> Option<&str> {
        match self {
            EncodingError::Mismatch {
                part: Part::Value,
                error: PayloadError::Mismatch { path, .. },
                ..
            } => Some(path.trim_start_matches('.')),
            _ => None,
        }
    }
}

impl SchemaArguments {
    /// Returns the subject of a part of the topic, if that has a schema.
    pub(super) async fn existing_subject(
        &self,
        session: &Session,
        topic: &str,
        part: Part,
    ) -> Result<Option<String>, Failure> {
        if self.no_schema {
            return Ok(None);
        }
        let subject = part.subject(topic);
        match self.registry.connect(session)?.versions(&subject, false).await {
            Ok(_) => Ok(Some(subject)),
            Err(Error::Absent(_)) if !self.registry.has_url() => Ok(None),
            Err(error) if error.status() == Some(404) => Ok(None),
            Err(error) => Err(format!(
                "cannot find out whether {topic} has a schema: {error}; to send plain JSON, pass --no-schema"
            ).into()),
        }
    }

    /// With `is_automatic`, a part without an option gets the topic's schema if there is one.
    pub(super) async fn encoders(
        &self,
        session: &Session,
        topic: &str,
        is_automatic: bool,
    ) -> Result<Encoders, Failure> {
        let registry = self.registry.connect(session)?;
        let mut encoders = [None, None];
        for part in Part::BOTH {
            let subject = match part.select(&self.key_schema, &self.value_schema).as_deref() {
                None if !is_automatic => continue,
                None => match self.existing_subject(session, topic, part).await? {
                    Some(subject) => {
                        session.note(&format!(
                            "note: {}s are encoded with the schema of {subject}",
                            part.name()
                        ));
                        subject
                    }
                    None => continue,
                },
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
fn check_unencoded(part: Part, header: Option<&[u8]>, bytes: &[u8]) -> Result<(), EncodingError> {
    SchemaId::split(header, bytes).map_or(Ok(()), |(id, _)| {
        Err(EncodingError::AlreadyEncoded(part.name(), id.to_string()))
    })
}

impl Encoders {
    /// Returns the bytes unchanged if the part has no schema.
    pub(super) fn encode<'a>(
        &self,
        part: Part,
        json: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, EncodingError> {
        let Some((subject, encoder)) = &self.0[part as usize] else {
            return Ok(json.into());
        };
        check_unencoded(part, None, json)?;
        let invalid = |error| EncodingError::Mismatch {
            part,
            subject: subject.clone(),
            error,
        };
        encoder.encode(json).map(Cow::Owned).map_err(invalid)
    }

    /// Encodes a record that was parsed from `line`, which is empty if the input has only values.
    pub(super) fn encode_record(
        &self,
        record: &mut JsonRecord,
        line: &[u8],
    ) -> Result<(), EncodingError> {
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
