//! An event of the audit log, and its encoding.
//!
//! Invariant: text from clients is shortened and escaped, so it cannot pass for another field or
//! line, or control a terminal.

use serde::{Serialize, Serializer};
use serde_json::Value;

use milena_wire::model::{ErrorCode, Timestamp, escape_json_controls};

/// The maximum characters of a name, and of a value or a message.
const NAME_CHARS_MAX: usize = 300;
const VALUE_CHARS_MAX: usize = 4_000;

/// The type of an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum EventType {
    /// A request to change something, or an export from the console.
    #[default]
    Change,
    /// The start of a session, a failed attempt at it, or its end in the console.
    Login,
    /// An operation that the authorizer has refused.
    Denial,
    /// A connection's first fetch from a topic.
    Read,
    /// A connection's first write to a topic.
    Write,
}

impl EventType {
    /// Parses an entry of `milena.audit.events`.
    pub fn named(name: &str) -> Option<EventType> {
        use EventType::{Change, Denial, Login, Read, Write};
        let all = [Change, Login, Denial, Read, Write];
        all.into_iter()
            .find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }
}

/// How a request has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It has taken effect.
    Success,
    /// It has had no effect.
    Failure,
    /// The principal lacks a permission.
    Denied,
    /// It may have taken effect.
    #[default]
    Unknown,
}

/// One line of the audit log. It must contain no password, token or record.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Event {
    /// The type.
    #[serde(rename = "type")]
    pub kind: EventType,
    /// Empty if a login has named no known user.
    #[serde(serialize_with = "name", skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The client's address.
    #[serde(serialize_with = "name", skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The name of a listener, `console` or `registry`.
    pub listener: String,
    /// The id that the client has given itself.
    #[serde(serialize_with = "name", skip_serializing_if = "String::is_empty")]
    pub client_id: String,
    /// The principal of the node that has relayed the request.
    #[serde(serialize_with = "name", skip_serializing_if = "String::is_empty")]
    pub via: String,
    /// The name of the request.
    #[serde(serialize_with = "name")]
    pub request: String,
    /// The operation that was denied.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub operation: String,
    /// The resource, as `Topic:orders`.
    #[serde(serialize_with = "name", skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Whether the request was only to be validated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub validate_only: bool,
    /// The outcome.
    pub outcome: Outcome,
    /// The reason for any other outcome than success.
    #[serde(serialize_with = "message", skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// What was to be changed. The caller limits the number of its elements.
    #[serde(skip)]
    pub details: Value,
    /// Set for a change that some clients make continually. Those of one series count as
    /// repetitions, although their details differ.
    #[serde(skip)]
    pub series: Option<String>,
}

/// An event whose fields are encoded, without the braces.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) time: Timestamp,
    pub(super) fields: String,
    /// The length of the fields before the details.
    pub(super) head_bytes: usize,
    /// The number of repetitions that a summary stands for, or else 0.
    pub(super) count: u64,
}

fn shortened(text: &str, chars_max: usize) -> Option<String> {
    let (end, _) = text.char_indices().nth(chars_max)?;
    Some(format!(
        "{}… ({} more bytes)",
        &text[..end],
        text.len() - end
    ))
}

fn name<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(shortened(text, NAME_CHARS_MAX).as_deref().unwrap_or(text))
}

fn message<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(shortened(text, VALUE_CHARS_MAX).as_deref().unwrap_or(text))
}

/// Serializes a value with its texts shortened.
struct Shortened<'a>(&'a Value);

impl Serialize for Shortened<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let key = |text: &String| shortened(text, NAME_CHARS_MAX).unwrap_or_else(|| text.clone());
        match self.0 {
            Value::String(text) => message(text, to),
            Value::Array(all) => to.collect_seq(all.iter().map(Shortened)),
            Value::Object(all) => to.collect_map(all.iter().map(|it| (key(it.0), Shortened(it.1)))),
            other => other.serialize(to),
        }
    }
}

fn json(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("all keys are strings");
    escape_json_controls(&json).into_owned()
}

impl Event {
    /// Sets the outcome from the error code of a response.
    pub fn conclude(&mut self, code: ErrorCode, message: Option<&str>) {
        use ErrorCode as E;
        self.outcome = match code {
            E::None => Outcome::Success,
            E::ClusterAuthorizationFailed
            | E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed
            | E::DelegationTokenAuthorizationFailed => Outcome::Denied,
            // These can follow the append of the change.
            E::RequestTimedOut
            | E::UnknownServerError
            | E::NetworkException
            | E::NotController
            | E::NotLeaderOrFollower
            | E::NotCoordinator
            | E::CoordinatorNotAvailable
            | E::NotEnoughReplicasAfterAppend
            | E::KafkaStorageError => Outcome::Unknown,
            _ => Outcome::Failure,
        };
        self.error = match message.filter(|it| !it.is_empty()) {
            _ if code == E::None => String::new(),
            Some(message) => format!("{code:?}: {message}"),
            None => format!("{code:?}"),
        };
    }

    pub(super) fn may_have_changed(&self) -> bool {
        self.kind == EventType::Change
            && !self.validate_only
            && matches!(self.outcome, Outcome::Success | Outcome::Unknown)
    }

    pub(super) fn encode(&self, time: Timestamp) -> Entry {
        let head = json(self);
        let mut fields = head[1..head.len() - 1].to_owned();
        let head_bytes = fields.len();
        if !self.details.is_null() {
            fields += &format!(",\"details\":{}", json(&Shortened(&self.details)));
        }
        Entry {
            time,
            fields,
            head_bytes,
            count: 0,
        }
    }
}
