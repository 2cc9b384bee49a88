//! A schema of any format: its stored definition, and its parsed form.

use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};

use crate::avro::AvroSchema;
use crate::format::{Budget, Check, Dependency, Format, Incompatibility, SchemaError, Validation};
use crate::json_schema::JsonSchema;
use crate::protobuf::ProtobufSchema;

/// An MD5 digest, which Confluent's GUIDs require.
pub(crate) type Digest = [u8; 16];

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    #[default]
    #[serde(alias = "")]
    Avro,
    Json,
    Protobuf,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl FromStr for Reference {
    type Err = &'static str;

    /// Without a version, the reference is to the latest one.
    fn from_str(text: &str) -> Result<Reference, &'static str> {
        let (name, target) = text
            .split_once('=')
            .ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
        let numbered = target
            .rsplit_once(':')
            .and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
        let (subject, version) = numbered.unwrap_or((target, -1));
        Ok(Reference {
            name: name.to_owned(),
            subject: subject.to_owned(),
            version,
        })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}:{}", self.name, self.subject, self.version)
    }
}

/// Everything that distinguishes one schema id from another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Definition {
    pub(crate) kind: SchemaType,
    pub(crate) text: Box<str>,
    pub(crate) references: Box<[Reference]>,
    /// JSON that only clients interpret.
    pub(crate) metadata: Option<Box<str>>,
    pub(crate) rule_set: Option<Box<str>>,
}

impl Definition {
    pub(crate) fn digest(&self) -> Digest {
        let mut digest = Md5::new();
        digest.update(self.text.as_bytes());
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        for json in self.metadata.iter().chain(&self.rule_set) {
            digest.update(json.as_bytes());
        }
        digest.finalize().into()
    }

    pub(crate) fn bytes(&self) -> usize {
        const REFERENCE_OVERHEAD: usize = 160;
        let references = self
            .references
            .iter()
            .map(|it| it.name.len() + 2 * it.subject.len() + REFERENCE_OVERHEAD);
        self.text.len() + self.contract_bytes() + references.sum::<usize>()
    }

    pub(crate) fn contract_bytes(&self) -> usize {
        let parts = self.metadata.iter().chain(&self.rule_set);
        parts.map(|json| json.len()).sum()
    }

    /// Whether the text is a `FileDescriptorProto` in Base64. Every `.proto` statement has a character
    /// outside that alphabet.
    pub(crate) fn is_descriptor(&self) -> bool {
        self.kind == SchemaType::Protobuf && !self.text.contains([';', '{'])
    }
}

/// A registered definition, which the versions with its id share.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) definition: Definition,
    pub(crate) guid: Digest,
    /// Computed at the first lookup that needs them. `None` if the text cannot be parsed.
    pub(crate) forms: OnceLock<Option<Box<Forms>>>,
}

impl Stored {
    pub(crate) fn forms(&self) -> Option<&Forms> {
        self.forms.get()?.as_deref()
    }
}

/// The digests of a schema's printed forms. Another registry's text may be in none of them.
#[derive(Debug)]
pub(crate) struct Forms {
    pub(crate) canonical: Digest,
    pub(crate) normalized: Digest,
    /// An Avro schema with its references inlined.
    pub(crate) resolved: Option<Digest>,
}

impl Forms {
    /// Whether another registry printed the definition. JSON Schema keeps its order when Milena prints
    /// it, so sorted keys count too.
    pub(crate) fn may_be_reordered(&self, definition: &Definition) -> bool {
        let text: Digest = Md5::digest(definition.text.as_bytes()).into();
        text != self.canonical || (definition.kind == SchemaType::Json && text == self.normalized)
    }
}

pub(crate) enum Parsed {
    Avro(Box<AvroSchema>),
    Json(Box<JsonSchema>),
    Protobuf(Box<ProtobufSchema>),
}

macro_rules! with_format {
    ($parsed:expr, $schema:ident => $call:expr) => {
        match $parsed {
            Parsed::Avro($schema) => $call,
            Parsed::Json($schema) => $call,
            Parsed::Protobuf($schema) => $call,
        }
    };
}

impl Parsed {
    pub(crate) fn new(
        definition: &Definition,
        dependencies: &[Dependency<'_>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<Parsed, SchemaError> {
        let text = &definition.text;
        Ok(match definition.kind {
            SchemaType::Avro => Parsed::Avro(Box::new(Format::parse(
                text,
                dependencies,
                validation,
                budget,
            )?)),
            SchemaType::Json => Parsed::Json(Box::new(Format::parse(
                text,
                dependencies,
                validation,
                budget,
            )?)),
            SchemaType::Protobuf => Parsed::Protobuf(Box::new(Format::parse(
                text,
                dependencies,
                validation,
                budget,
            )?)),
        })
    }

    pub(crate) fn print(&self, normalizes: bool) -> Result<String, SchemaError> {
        with_format!(self, it => if normalizes { it.normalized() } else { it.canonical() })
    }

    pub(crate) fn formatted(&self, format: &str) -> Result<Option<String>, SchemaError> {
        with_format!(self, it => it.formatted(format))
    }

    /// Returns a warning if clients disagree on the indexes of one of its Protobuf messages.
    pub(crate) fn ambiguity(&self) -> Option<String> {
        match self {
            Parsed::Protobuf(schema) => schema.any_ambiguity(),
            _ => None,
        }
    }

    pub(crate) fn forms(&self) -> Result<Forms, SchemaError> {
        let digest = |text: String| Md5::digest(text).into();
        let canonical = digest(self.print(false)?);
        Ok(Forms {
            canonical,
            normalized: self.print(true).map_or(canonical, digest),
            resolved: self.formatted("resolved").ok().flatten().map(digest),
        })
    }

    pub(crate) fn check(
        &self,
        old: &Parsed,
        check: Check,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        match (self, old) {
            (Parsed::Avro(new), Parsed::Avro(old)) => new.check(old, check, budget),
            (Parsed::Json(new), Parsed::Json(old)) => new.check(old, check, budget),
            (Parsed::Protobuf(new), Parsed::Protobuf(old)) => new.check(old, check, budget),
            _ => Ok(vec![Incompatibility {
                kind: "SCHEMA_TYPE_CHANGED",
                path: "schemaType".to_owned(),
                reason: "the schemas have different formats".to_owned(),
                remedy: "use another subject, or set its compatibility to NONE".to_owned(),
            }]),
        }
    }
}
