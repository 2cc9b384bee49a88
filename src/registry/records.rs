//! The records of `_schemas`, in Confluent's JSON format.
//!
//! Milena's own records have the key type `NOOP`, which other registries skip.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json::Quoted;
use crate::schema::{Definition, Digest, Reference, SchemaType};
use crate::subject;
use milena_wire::record::schema_id::SchemaId;

/// The key and the value of a record. `None` is a tombstone.
pub(crate) type Record = (String, Option<String>);

const CLUSTER: &str = "milena.cluster";
const LAST_ID: &str = "milena.last.id";

/// The subject of a setting is empty for the global one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(String, i32),
    Config(String),
    Mode(String),
    DeleteSubject(String),
    ClearSubject(String),
    /// This key and the next have a context's prefix.
    Context(String),
    /// The highest id of a context, which would otherwise be lost with its schema.
    LastId(String),
    Cluster,
}

#[derive(Deserialize)]
struct KeyFields {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
    seq: Option<i64>,
}

impl Key {
    /// Returns the key, unless its type is unknown, and the offset at which Redpanda meant to write it.
    pub(crate) fn decode(bytes: &[u8]) -> serde_json::Result<Option<(Key, Option<i64>)>> {
        let fields: KeyFields = serde_json::from_slice(bytes)?;
        let subject = fields.subject.unwrap_or_default();
        let key = match &*fields.keytype {
            "SCHEMA" => fields.version.map(|version| Key::Schema(subject, version)),
            "CONFIG" => Some(Key::Config(subject)),
            "MODE" => Some(Key::Mode(subject)),
            "DELETE_SUBJECT" => Some(Key::DeleteSubject(subject)),
            "CLEAR_SUBJECT" => Some(Key::ClearSubject(subject)),
            "CONTEXT" => fields
                .context
                .map(|it| Key::Context(subject::prefix_of(&it))),
            "NOOP" if subject == CLUSTER => Some(Key::Cluster),
            "NOOP" => subject
                .strip_suffix(LAST_ID)
                .map(|it| Key::LastId(it.to_owned())),
            _ => None,
        };
        Ok(key.map(|key| (key, fields.seq)))
    }

    pub(crate) fn encode(&self) -> String {
        let of_subject = |kind, subject: &str| match subject {
            "" => format!(r#"{{"keytype":"{kind}","subject":null,"magic":0}}"#),
            _ => format!(
                r#"{{"keytype":"{kind}","subject":{},"magic":0}}"#,
                Quoted(subject)
            ),
        };
        match self {
            Key::Schema(subject, version) => {
                format!(
                    r#"{{"keytype":"SCHEMA","subject":{},"version":{version},"magic":1}}"#,
                    Quoted(subject)
                )
            }
            Key::Context(prefix) => {
                format!(
                    r#"{{"keytype":"CONTEXT","tenant":"default","context":{},"magic":0}}"#,
                    Quoted(subject::context_name(prefix))
                )
            }
            Key::Config(subject) => of_subject("CONFIG", subject),
            Key::Mode(subject) => of_subject("MODE", subject),
            Key::DeleteSubject(subject) => of_subject("DELETE_SUBJECT", subject),
            Key::ClearSubject(subject) => of_subject("CLEAR_SUBJECT", subject),
            Key::LastId(prefix) => of_subject("NOOP", &format!("{prefix}{LAST_ID}")),
            Key::Cluster => of_subject("NOOP", CLUSTER),
        }
    }

    pub(crate) fn with(&self, value: impl Serialize) -> Record {
        (self.encode(), Some(to_json(value)))
    }
}

pub(crate) fn to_json(value: impl Serialize) -> String {
    serde_json::to_string(&value).expect("the keys of all maps are strings")
}

/// The value of [`Key::Cluster`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterValue {
    /// The cluster that last wrote to the topic.
    pub(crate) cluster_id: String,
    /// New ids of all contexts are above this one.
    pub(crate) id_floor: i32,
    /// The value of `milena.registry.id.skip` that the floor includes, unless that is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id_skip: Option<i32>,
}

/// The JSON form of a schema in a record, a request or a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<SchemaType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<Reference>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    /// The highest id of the context, with `fetchMaxId=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
}

impl SchemaFields {
    pub(crate) fn of(definition: &Definition) -> SchemaFields {
        let parse = |json: &Option<Box<str>>| serde_json::from_str(json.as_ref()?).ok();
        SchemaFields {
            schema_type: Some(definition.kind).filter(|kind| *kind != SchemaType::Avro),
            references: Some(definition.references.to_vec()).filter(|all| !all.is_empty()),
            metadata: parse(&definition.metadata),
            rule_set: parse(&definition.rule_set),
            schema: Some(definition.text.to_string()),
            ..SchemaFields::default()
        }
    }

    pub(crate) fn into_definition(self) -> Definition {
        Definition {
            kind: self.schema_type.unwrap_or_default(),
            text: self.schema.unwrap_or_default().into(),
            references: self.references.unwrap_or_default().into(),
            metadata: self.metadata.map(|it| it.to_string().into()),
            rule_set: self.rule_set.map(|it| it.to_string().into()),
        }
    }

    /// Returns the GUID that a record states, instead of the one that follows from its definition.
    pub(crate) fn stated_guid(&self) -> Option<Digest> {
        let md5 = self
            .md5
            .as_ref()
            .and_then(|it| STANDARD.decode(it).ok()?.try_into().ok());
        md5.or_else(|| parse_guid(self.guid.as_ref()?))
    }

    pub(crate) fn state_guid(&mut self, guid: Digest) {
        self.md5 = Some(STANDARD.encode(guid));
    }
}

pub(crate) fn parse_guid(text: &str) -> Option<Digest> {
    u128::from_str_radix(&text.replace('-', ""), 16)
        .ok()
        .map(u128::to_be_bytes)
}

/// Accepts only the form with hyphens, which all libraries read.
pub(crate) fn parse_uuid(text: &str) -> Option<Digest> {
    parse_guid(text).filter(|it| format_guid(*it).eq_ignore_ascii_case(text))
}

pub(crate) fn format_guid(guid: Digest) -> String {
    SchemaId::Guid(guid).to_string()
}
