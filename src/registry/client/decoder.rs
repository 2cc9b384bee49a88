//! Decodes the keys and values of records with the schemas that their ids name.
//!
//! Invariant: a decoder uses only schemas that its own client was permitted to fetch.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use serde_json::Value;

use super::schemas::Resolved;
use super::{
    Client, Error, PayloadError, Result, Schema, SchemaType, Transport, optional, path, windows,
};
use crate::codec::Codec;
use crate::schema::Digest;
use crate::subject;
use crate::typed::{Shape, Tape};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::{Part, SchemaId};

const IDS_MAX: usize = 2_000;

/// The parsed schemas that decoders share.
pub struct CodecCache {
    /// The most recently used first.
    entries: RefCell<VecDeque<(Digest, Rc<Codec>)>>,
    bytes_max: usize,
}

impl CodecCache {
    /// Two schemas always fit, for a key and a value.
    pub fn new(bytes_max: usize) -> CodecCache {
        CodecCache {
            entries: RefCell::default(),
            bytes_max,
        }
    }

    fn get(&self, digest: Digest) -> Option<Rc<Codec>> {
        let mut entries = self.entries.borrow_mut();
        let index = entries.iter().position(|it| it.0 == digest)?;
        let entry = entries.remove(index)?;
        entries.push_front(entry);
        Some(Rc::clone(&entries[0].1))
    }

    fn insert(&self, resolved: &Resolved) -> Result<()> {
        self.evict(1);
        self.entries
            .borrow_mut()
            .push_front((resolved.digest, Rc::new(resolved.compile()?)));
        self.evict(2);
        Ok(())
    }

    /// Removes the entries that exceed the limit, except for the first `count_min`.
    fn evict(&self, count_min: usize) {
        let mut entries = self.entries.borrow_mut();
        let fitting = entries.iter().scan(self.bytes_max, |left, (_, codec)| {
            *left = left.checked_sub(codec.bytes())?;
            Some(())
        });
        let count = fitting.count().max(count_min);
        entries.truncate(count);
    }
}

/// A key or value that has a schema id.
#[derive(Debug)]
pub struct Decoded {
    pub id: SchemaId,
    /// `None` if the schema cannot be used.
    pub kind: Option<SchemaType>,
    /// One line of JSON, or the reason why there is none.
    pub json: std::result::Result<String, String>,
}

/// A value that has a schema id, and whose tokens are on a tape.
pub struct Typed<'a> {
    pub id: SchemaId,
    /// Its shape, or the reason why it cannot be decoded.
    pub shape: std::result::Result<Rc<Shape>, String>,
    /// Its text, if it has a JSON Schema.
    pub json: Option<&'a [u8]>,
}

/// A decoded key or value, with the arguments of [`Client::encoder`] for it.
pub struct Editable {
    pub json: String,
    pub subject: String,
    pub version: i32,
    pub message: Option<String>,
}

/// The part and the topic select the context of an id.
type Key = (SchemaId, Part, Arc<str>);
/// The schema of an id, or why the registry does not provide it.
type Lookup<S> = std::result::Result<(SchemaType, S), String>;

pub struct Decoder<T> {
    client: Client<T>,
    codecs: Rc<CodecCache>,
    lookups: RefCell<BTreeMap<Key, Lookup<Digest>>>,
    /// The topics whose keys of 8 bytes are numbers, many of which begin like a schema id.
    numeric_keys: RefCell<BTreeSet<Arc<str>>>,
    /// Whether a schema that is denied, or whose lookup fails for now, is an error instead of the reason
    /// why a record cannot be decoded.
    pub is_strict: bool,
}

impl<T: Transport> Client<T> {
    /// Returns a subject and a version with an id. `hint` is the subject that is expected.
    pub async fn locate(&self, id: SchemaId, hint: &str) -> Result<Option<(String, i32)>> {
        let name = subject::split(hint).1;
        let line = match id {
            SchemaId::Number(id) => path(
                &format!("GET /schemas/ids/{id}/versions?deleted=true&subject="),
                hint,
            ),
            SchemaId::Guid(_) => {
                let ids: Value =
                    optional(self.call(&format!("GET /schemas/guids/{id}/ids")).await)?
                        .unwrap_or_default();
                let Some((id, context)) = ids[0]["id"].as_i64().zip(ids[0]["context"].as_str())
                else {
                    return Ok(None);
                };
                path(
                    &format!("GET /schemas/ids/{id}/versions?deleted=true&subject="),
                    &subject::prefix_of(context),
                )
            }
        };
        let uses: Vec<Schema> = optional(self.call(&line).await)?.unwrap_or_default();
        let uses = uses.into_iter().filter_map(|it| it.subject.zip(it.version));
        Ok(uses.max_by_key(|(it, _)| subject::split(it).1 == name))
    }
}

impl<T: Transport> Decoder<T> {
    pub fn new(client: Client<T>, codecs: Rc<CodecCache>) -> Decoder<T> {
        Decoder {
            client,
            codecs,
            lookups: RefCell::default(),
            numeric_keys: RefCell::default(),
            is_strict: false,
        }
    }

    /// Makes the decoder look up the ids again that were unknown or denied.
    pub fn forget_failures(&self) {
        self.lookups.borrow_mut().retain(|_, lookup| lookup.is_ok());
        self.numeric_keys.take();
    }

    /// Makes the decoder look up all ids of a topic again.
    pub fn forget_topic(&self, topic: &str) {
        self.lookups
            .borrow_mut()
            .retain(|(.., name), _| **name != *topic);
    }

    /// Returns `None` if the part has no schema id.
    ///
    /// # Errors
    /// If the registry is absent or unavailable, or rejects the login.
    pub async fn decode(&self, record: &ConsumerRecord, part: Part) -> Result<Option<Decoded>> {
        let header = record.header(part.id_header()).map(|it| &**it);
        let data = part.select(&record.key, &record.value).as_deref();
        let Some((data, (id, rest))) = data.and_then(|it| Some((it, SchemaId::split(header, it)?)))
        else {
            return Ok(None);
        };
        let may_be_number = part == Part::Key && header.is_none() && data.len() == size_of::<i64>();
        let key = (id, part, Arc::clone(&record.topic));
        let (kind, codec) = match self.codec(key, may_be_number).await? {
            None => return Ok(None),
            Some(Err(reason)) => {
                return Ok(Some(Decoded {
                    id,
                    kind: None,
                    json: Err(reason),
                }));
            }
            Some(Ok(found)) => found,
        };
        let bytes = codec.bytes();
        let (header, payload) = header.map_or((None, rest), |_| (Some(rest), data));
        let json = codec.decode(header, payload).or_else(|error| {
            let windowed = (part == Part::Key).then(|| windows::decode(&codec, header, payload));
            windowed.flatten().ok_or(error)
        });
        if codec.bytes() > bytes {
            self.codecs.evict(2);
        }
        let json = json.map_err(|error| unreadable(id, kind, &error));
        Ok(Some(Decoded {
            id,
            kind: Some(kind),
            json,
        }))
    }

    /// Appends a record's value to `tape`. Returns `None` if it has no schema id.
    ///
    /// # Errors
    /// Those of [`Self::decode`].
    pub async fn decode_typed<'a>(
        &self,
        record: &'a ConsumerRecord,
        tape: &mut Tape,
    ) -> Result<Option<Typed<'a>>> {
        let header = record
            .header(Part::Value.id_header())
            .map(|header| &**header);
        let data = record.value.as_deref();
        let Some((data, (id, rest))) =
            data.and_then(|data| Some((data, SchemaId::split(header, data)?)))
        else {
            return Ok(None);
        };
        let (header, payload) = header.map_or((None, rest), |_| (Some(rest), data));
        let lookup = self
            .codec((id, Part::Value, Arc::clone(&record.topic)), false)
            .await?;
        Ok(lookup.map(|lookup| Typed {
            id,
            json: matches!(lookup, Ok((SchemaType::Json, _))).then_some(payload),
            shape: lookup.and_then(|(kind, codec)| {
                codec
                    .decode_typed(header, payload, tape)
                    .map_err(|error| unreadable(id, kind, &error))
            }),
        }))
    }

    /// Returns `None` unless the part is decoded, and its JSON can be encoded again.
    pub async fn editable(&self, record: &ConsumerRecord, part: Part) -> Option<Editable> {
        let decoded = self.decode(record, part).await.ok()??;
        let hint = part.subject(&record.topic);
        let (subject, version) = self.client.locate(decoded.id, &hint).await.ok()??;
        let key = (decoded.id, part, Arc::clone(&record.topic));
        let (_, codec) = self.codec(key, false).await.ok()??.ok()?;
        let header = record.header(part.id_header()).map(|it| &**it);
        let data = part.select(&record.key, &record.value).as_deref()?;
        let rest = SchemaId::split(header, data)?.1;
        let (header, payload) = header.map_or((None, rest), |_| (Some(rest), data));
        // This fails for a windowed key, whose JSON is not that of the schema.
        let json = codec.decode(header, payload).ok()?;
        let message = codec.message_of(header, payload);
        let encoder = self
            .client
            .encoder(&subject, Some(version), message.as_deref());
        encoder.await.ok()?.encode(json.as_bytes()).ok()?;
        Some(Editable {
            json,
            subject,
            version,
            message,
        })
    }

    /// Returns `None` if the id turns out to be part of a number.
    async fn codec(&self, key: Key, may_be_number: bool) -> Result<Option<Lookup<Rc<Codec>>>> {
        let (id, part, ref topic) = key;
        loop {
            match self.lookups.borrow().get(&key) {
                Some(Err(reason)) => return Ok(Some(Err(reason.clone()))),
                Some(Ok((kind, digest))) => {
                    if let Some(codec) = self.codecs.get(*digest) {
                        return Ok(Some(Ok((*kind, codec))));
                    }
                }
                None if may_be_number && self.numeric_keys.borrow().contains(topic) => {
                    return Ok(None);
                }
                None => {}
            }
            let subject = part.subject(topic);
            let lookup = match self.load(id, &subject).await {
                Err(error)
                    if may_be_number
                        && error.status() == Some(404)
                        && self.lacks(&subject).await =>
                {
                    self.numeric_keys.borrow_mut().insert(Arc::clone(topic));
                    return Ok(None);
                }
                Err(error) if matches!(error.status(), None | Some(401)) => return Err(error),
                Err(error) if self.is_strict && !concerns_schema(&error) => return Err(error),
                result => result.map_err(|error| format!("schema {id} is not available: {error}")),
            };
            let mut lookups = self.lookups.borrow_mut();
            if lookups.len() >= IDS_MAX {
                lookups.clear();
            }
            lookups.insert(key.clone(), lookup);
        }
    }

    async fn lacks(&self, subject: &str) -> bool {
        optional(self.client.versions(subject, true).await) == Ok(None)
    }

    /// Fetches a schema into the cache.
    async fn load(&self, id: SchemaId, hint: &str) -> Result<(SchemaType, Digest)> {
        let schema: Schema = match id {
            // Other registries fail if the id is not under the hinted subject.
            SchemaId::Number(_) => match optional(
                self.client
                    .call(&path(&format!("GET /schemas/ids/{id}?subject="), hint))
                    .await,
            )? {
                Some(schema) => schema,
                None => self.client.call(&format!("GET /schemas/ids/{id}")).await?,
            },
            SchemaId::Guid(_) => {
                self.client
                    .call(&format!("GET /schemas/guids/{id}"))
                    .await?
            }
        };
        let (subject, _) = match schema.references {
            Some(_) => self.client.locate(id, hint).await?.unwrap_or_default(),
            None => Default::default(),
        };
        let kind = schema.kind();
        let resolved = self.client.resolve(&subject, schema).await?;
        if self.codecs.get(resolved.digest).is_none() {
            self.codecs.insert(&resolved)?;
        }
        Ok((kind, resolved.digest))
    }
}

fn unreadable(id: SchemaId, kind: SchemaType, error: &PayloadError) -> String {
    format!(
        "it cannot be read with schema {id} ({}): {error}",
        kind.name()
    )
}

/// Whether a registry has judged the schema. Any other server answers a wrong URL with a plain 404.
fn concerns_schema(error: &Error) -> bool {
    matches!(error, Error::Rejected { code: 422 | 40_400..40_500 | 42_200..42_300, .. })
}
