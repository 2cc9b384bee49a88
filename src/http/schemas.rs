//! Finds the registered schema that a request selects, and encodes JSON with it.
//!
//! Invariants: nothing is ever registered. A caller uses only schemas that the registry has given to
//! the same identity.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Code, Result};
use crate::sessions::Session;
use milena_registry::client::{CodecCache, Encoder, Schema, SchemaType, optional, path};
use milena_security::identity::Identity;
use milena_wire::model::shown;
use milena_wire::record::schema_id::SchemaId;

/// How long a selection is reused. It also delays the effect of a new version.
const LIFETIME: Duration = Duration::from_secs(2);
const ENTRIES_MAX: usize = 256;

/// How a request names a schema.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    /// The default follows from the topic.
    pub subject: Option<String>,
    pub version: Version,
    /// The type that the request expects.
    pub kind: Option<SchemaType>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Version {
    #[default]
    Latest,
    Number(i32),
    Id(i32),
    Text(String),
}

/// What a response says about a schema.
#[derive(Debug)]
pub(crate) struct SchemaName {
    pub subject: String,
    pub id: i32,
    pub version: Option<i32>,
    pub kind: SchemaType,
}

struct Entry {
    caller: Identity,
    default_subject: String,
    selector: Selector,
    loaded: Instant,
    name: Rc<SchemaName>,
    encoder: Encoder,
}

pub(crate) struct Schemas {
    /// The newest first.
    encoders: RefCell<VecDeque<Rc<Entry>>>,
    bytes_max: usize,
    pub decoders: Rc<CodecCache>,
}

/// Encodes the keys, or the values, of one request.
pub(crate) struct PartEncoder<'a> {
    pub schemas: &'a Schemas,
    pub session: &'a Session,
    pub default_subject: String,
    pub started: Instant,
}

impl Schemas {
    pub(crate) fn new(bytes_max: usize) -> Schemas {
        Schemas {
            encoders: RefCell::default(),
            bytes_max: bytes_max / 2,
            decoders: Rc::new(CodecCache::new(bytes_max / 2)),
        }
    }

    /// Two entries always fit, for a key and a value.
    fn insert(&self, entry: Rc<Entry>) {
        let mut entries = self.encoders.borrow_mut();
        entries.retain(|old| old.loaded.elapsed() < LIFETIME);
        entries.push_front(entry);
        let fitting = entries.iter().scan(self.bytes_max, |left, entry| {
            *left = left.checked_sub(entry.encoder.bytes())?;
            Some(())
        });
        let count = fitting.count().clamp(2, ENTRIES_MAX);
        entries.truncate(count);
    }
}

impl PartEncoder<'_> {
    pub(crate) async fn encode(
        &self,
        selector: &Selector,
        json: &[u8],
    ) -> Result<(Vec<u8>, Rc<SchemaName>)> {
        let matches = |entry: &&Rc<Entry>| {
            entry.selector == *selector
                && entry.default_subject == self.default_subject
                && entry.caller == self.session.identity
                && entry.loaded + LIFETIME > self.started
        };
        let mut cached = self.schemas.encoders.borrow().iter().find(matches).cloned();
        loop {
            let entry = match cached.take() {
                Some(entry) => entry,
                None => Box::pin(self.load(selector)).await?,
            };
            match entry.encoder.encode(json) {
                Ok(bytes) => return Ok((bytes, Rc::clone(&entry.name))),
                // The record may be for a version that has just been registered.
                Err(_) if selector.version == Version::Latest && entry.loaded < self.started => {}
                Err(error) => {
                    let SchemaName { subject, id, .. } = &*entry.name;
                    let message = format!(
                        "does not match the schema {id} of {}: {error}",
                        shown(subject)
                    );
                    return Err(Code::SchemaMismatch.because(message));
                }
            }
        }
    }

    async fn load(&self, selector: &Selector) -> Result<Rc<Entry>> {
        let (subject, version) = self.locate(selector).await?;
        let encoder = self
            .session
            .registry()
            .encoder(&subject, version, None)
            .await?;
        if let Some(expected) = selector.kind.filter(|kind| *kind != encoder.kind) {
            let message = format!(
                "the schema {} is {}, not {}",
                encoder.id,
                encoder.kind.name(),
                expected.name()
            );
            return Err(Code::InvalidSchema.because(message));
        }
        let entry = Rc::new(Entry {
            caller: self.session.identity.clone(),
            default_subject: self.default_subject.clone(),
            selector: selector.clone(),
            loaded: Instant::now(),
            name: Rc::new(SchemaName {
                subject,
                id: encoder.id,
                version: encoder.version,
                kind: encoder.kind,
            }),
            encoder,
        });
        self.schemas.insert(Rc::clone(&entry));
        Ok(entry)
    }

    /// Returns the subject, and the version unless it is the latest.
    async fn locate(&self, selector: &Selector) -> Result<(String, Option<i32>)> {
        let registry = self.session.registry();
        let subject = selector
            .subject
            .clone()
            .unwrap_or_else(|| self.default_subject.clone());
        match &selector.version {
            Version::Latest => Ok((subject, None)),
            Version::Number(number) => Ok((subject, Some(*number))),
            Version::Id(id) => match registry.locate(SchemaId::Number(*id), &subject).await? {
                Some((owner, number)) if selector.subject.is_none() || owner == subject => {
                    Ok((owner, Some(number)))
                }
                Some(_) => Err(Code::InvalidSchema.because(format!(
                    "the schema {id} is not registered under {}",
                    shown(subject)
                ))),
                None => Err(Code::InvalidSchema
                    .because(format!("the registry has no schema with the id {id}"))),
            },
            Version::Text(text) => {
                let schema = Schema {
                    schema: Some(text.clone()),
                    schema_type: selector.kind,
                    ..Schema::default()
                };
                let found = optional(
                    registry
                        .send(&path("POST /subjects/", &subject), schema)
                        .await,
                )?;
                let number = found.and_then(|found| i32::try_from(found["version"].as_i64()?).ok());
                let message = || {
                    format!(
                        "the schema is not registered under {}, and producing registers none; register it first",
                        shown(&subject)
                    )
                };
                let number = number.ok_or_else(|| Code::InvalidSchema.because(message()))?;
                Ok((subject, Some(number)))
            }
        }
    }
}
