//! What a client does with a fetched schema: showing it, comparing it, and fetching its references.

use std::time::Duration;

use md5::{Digest as _, Md5};
use similar::TextDiff;

use super::{Client, Reference, Result, Schema, SchemaType, Transport};
use crate::codec::Codec;
use crate::error::ApiError;
use crate::format::{Budget, Validation};
use crate::json::Json;
use crate::schema::{Definition, Digest, Parsed};
use crate::state::{DEPENDENCIES_MAX, RESOLVED_BYTES_MAX, Registry};
use crate::subject;

/// After this time, a comparison settles for a longer result.
const DIFF_TIME: Duration = Duration::from_millis(200);

impl SchemaType {
    pub fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "Avro",
            SchemaType::Json => "JSON Schema",
            SchemaType::Protobuf => "Protobuf",
        }
    }
}

fn indented(text: &str) -> String {
    let mut lines = String::new();
    match Json::parse(text) {
        Ok(json) => json.indent(0, &mut lines),
        Err(_) => lines += text.trim_end(),
    }
    lines + "\n"
}

impl Schema {
    pub fn kind(&self) -> SchemaType {
        self.schema_type.unwrap_or_default()
    }

    /// Returns the text with line breaks.
    pub fn text(&self) -> String {
        indented(self.schema.as_deref().unwrap_or_default())
    }

    /// Returns the references, with their subjects qualified by the context of `subject`.
    pub fn references_from(&self, subject: &str) -> Vec<Reference> {
        let mut references = self.references.clone().unwrap_or_default();
        for reference in &mut references {
            reference.subject = subject::qualify(subject::context(subject), &reference.subject);
        }
        references
    }

    /// Returns the metadata and the rules as text.
    pub fn contract(&self) -> String {
        [("metadata", &self.metadata), ("ruleSet", &self.rule_set)]
            .into_iter()
            .filter_map(|(name, json)| {
                Some(format!("{name}: {}", indented(&json.as_ref()?.to_string())))
            })
            .collect()
    }

    /// Returns the hunks of a unified diff. It also covers references, metadata and rules.
    pub fn changes_since(&self, old: &Schema) -> String {
        let [old, new] = [old, self].map(|schema| {
            let references = schema.references.iter().flatten();
            let lines = references.map(|it| format!("reference: {it}\n"));
            schema.text() + &String::from_iter(lines) + &schema.contract()
        });
        TextDiff::configure()
            .timeout(DIFF_TIME)
            .diff_lines(&old, &new)
            .unified_diff()
            .to_string()
    }
}

/// A schema with all that it references.
pub(super) struct Resolved {
    context: String,
    definition: Definition,
    referenced: Registry,
    /// Identifies the contents.
    pub(super) digest: Digest,
}

impl Resolved {
    pub(super) fn parse(&self) -> Result<Parsed> {
        let budget = Budget::default();
        Ok(self
            .referenced
            .parse(&self.context, &self.definition, Validation::Stored, &budget)?)
    }

    pub(super) fn compile(&self) -> Result<Codec> {
        let dependencies = self
            .referenced
            .dependencies(&self.context, &self.definition)?;
        Ok(Codec::new(&self.definition, &dependencies).map_err(ApiError::from)?)
    }
}

impl<T: Transport> Client<T> {
    /// Fetches the references of a schema in the context of `subject`, up to the registry's limits.
    pub(super) async fn resolve(&self, subject: &str, schema: Schema) -> Result<Resolved> {
        let mut pending = schema.references_from(subject);
        let definition = schema.into_definition();
        let mut digest = Md5::new()
            .chain_update(definition.kind.name())
            .chain_update(definition.digest());
        let mut referenced = Registry::default();
        let mut count = 0;
        while let Some(it) = pending
            .pop()
            .filter(|_| count < DEPENDENCIES_MAX && referenced.bytes() < 2 * RESOLVED_BYTES_MAX)
        {
            if referenced.version(&it.subject, it.version).is_none() {
                let found = self.version(&it.subject, Some(it.version)).await?;
                pending.extend(found.references_from(&it.subject));
                digest.update(found.clone().into_definition().digest());
                referenced.insert_version(&it.subject, it.version, 0, found);
                count += 1;
            }
        }
        Ok(Resolved {
            context: subject::context(subject).to_owned(),
            definition,
            referenced,
            digest: digest.finalize().into(),
        })
    }
}
