//! Prepares and checks a schema that a person submits as the next version of a subject.

use serde_json::Value;

use super::{Client, Result, Schema, SchemaType, Transport, optional, path};
use crate::format::{Budget, Validation};
use crate::schema::Parsed;

/// A JSON Schema has at least one of these, or a valid `type`, unless it accepts everything.
const STRUCTURAL_KEYWORDS: [&str; 10] = [
    "$schema",
    "$ref",
    "$defs",
    "definitions",
    "properties",
    "allOf",
    "anyOf",
    "oneOf",
    "enum",
    "const",
];

/// Whether a schema could become the next version.
pub struct Verdict {
    /// The compatibility level of the subject.
    pub level: String,
    /// Whether the subject has no version yet.
    pub is_first: bool,
    pub is_compatible: bool,
    pub reasons: Vec<String>,
}

impl Verdict {
    /// Returns the words between the schema and the subject in a sentence.
    pub fn predicate(&self) -> &'static str {
        match (self.is_compatible, self.is_first) {
            (true, true) => "would be the first version of",
            (true, false) => "is compatible with",
            (false, _) => "is not compatible with",
        }
    }
}

impl Schema {
    /// Whether a JSON Schema seems to be a sample record. As a schema, that accepts nearly anything.
    fn resembles_a_record(&self) -> bool {
        let text = self.schema.as_deref().unwrap_or_default();
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        self.kind() == SchemaType::Json
            && json.as_object().is_some_and(|members| {
                let has = |keyword| members.contains_key(keyword);
                !members.is_empty() && !has("type") && !STRUCTURAL_KEYWORDS.into_iter().any(has)
            })
    }
}

impl<T: Transport> Client<T> {
    /// Gives a schema without references those of the latest version, if it needs any or is
    /// unchanged. Returns the number of that version.
    pub async fn complete_references(
        &self,
        subject: &str,
        schema: &mut Schema,
    ) -> Result<Option<i32>> {
        if schema.references.iter().flatten().next().is_some() {
            return Ok(None);
        }
        let latest = optional(self.version(subject, None).await)?;
        let Some(latest) =
            latest.filter(|it| it.kind() == schema.kind() && it.references.is_some())
        else {
            return Ok(None);
        };
        let definition = schema.clone().into_definition();
        if schema.text() != latest.text()
            && Parsed::new(&definition, &[], Validation::New, &Budget::default()).is_ok()
        {
            return Ok(None);
        }
        schema.references = latest.references;
        Ok(latest.version)
    }

    /// Returns why a valid schema may still cause trouble in applications.
    pub async fn warnings(&self, subject: &str, schema: &Schema) -> Vec<String> {
        let mut warnings = Vec::from_iter(schema.resembles_a_record().then(|| {
            r#"the schema looks like a sample record; without "type" or "properties", it accepts nearly everything"#.to_owned()
        }));
        // A check or a registration reports a schema that cannot be parsed.
        let Ok(parsed) = self
            .resolve(subject, schema.clone())
            .await
            .and_then(|it| it.parse())
        else {
            return warnings;
        };
        if let Parsed::Avro(schema) = &parsed
            && let Err(error) = schema.validate_defaults(&Budget::default())
        {
            warnings.push(format!("{error}; Python's deserializer rejects such a schema, and Java's fails when it needs the default"));
        }
        warnings.extend(parsed.ambiguity());
        warnings
    }

    /// Changes nothing. An invalid schema is incompatible.
    pub async fn verdict(&self, subject: &str, schema: &Schema) -> Result<Verdict> {
        let mut versions = optional(self.versions(subject, false).await)?.unwrap_or_default();
        let level = self.level(subject).await?;
        if !level.ends_with("TRANSITIVE") {
            versions = Vec::from_iter(versions.pop());
        }
        let (is_compatible, reasons) = match self.compare(subject, schema, &versions).await {
            Err(invalid) if invalid.status() == Some(422) => (false, vec![invalid.to_string()]),
            result => result?,
        };
        Ok(Verdict {
            level,
            is_first: versions.is_empty(),
            is_compatible,
            reasons,
        })
    }

    async fn compare(
        &self,
        subject: &str,
        schema: &Schema,
        versions: &[i32],
    ) -> Result<(bool, Vec<String>)> {
        let send = async |version: &str| {
            let line = path("POST /compatibility/subjects/", subject);
            self.send(&format!("{line}/versions{version}?verbose=true"), schema)
                .await
        };
        let mut response = optional(send("").await)?;
        // Karapace compares with one version at a time.
        for number in versions {
            if response.is_none() {
                response = Some(send(&format!("/{number}")).await?)
                    .filter(|it| it["is_compatible"] != true);
            }
        }
        let Some(rejection) = response.filter(|it| it["is_compatible"] != true) else {
            return Ok((true, Vec::new()));
        };
        // Registering an existing version succeeds, whatever came after it.
        if let Some(known) = optional(self.send(&path("POST /subjects/", subject), schema).await)? {
            return Ok((
                true,
                vec![format!("It is already version {}.", known["version"])],
            ));
        }
        let messages = rejection["messages"].as_array().into_iter().flatten();
        Ok((
            false,
            messages
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        ))
    }
}
