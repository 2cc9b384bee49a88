//! Decodes the keys and values of records with the schemas that their ids name.
//!
//! Invariant: a decoder uses only schemas that its own client was permitted to fetch.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use serde_json::Value;

use super::{Client, Result, Schema, SchemaType, Transport, optional, path};
use crate::codec::Codec;
use crate::schema::Digest;
use crate::subject;
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::{Part, SchemaId};

/// The size of the cached schemas as text. Each counts with a minimum, and two always fit.
const CACHED_BYTES_MAX: usize = 1 << 20;
const CACHED_BYTES_MIN: usize = 4 << 10;
const IDS_MAX: usize = 2_000;

/// The parsed schemas that decoders share, the most recently used first.
#[derive(Default)]
pub struct CodecCache(RefCell<VecDeque<(Digest, usize, Rc<Codec>)>>);

impl CodecCache {
    fn get(&self, digest: Digest) -> Option<Rc<Codec>> {
        let mut entries = self.0.borrow_mut();
        let index = entries.iter().position(|it| it.0 == digest)?;
        let entry = entries.remove(index)?;
        entries.push_front(entry);
        Some(Rc::clone(&entries[0].2))
    }

    fn insert(&self, digest: Digest, bytes: usize, codec: Codec) {
        let mut entries = self.0.borrow_mut();
        entries.push_front((digest, bytes.max(CACHED_BYTES_MIN), Rc::new(codec)));
        while entries.len() > 2 && entries.iter().map(|it| it.1).sum::<usize>() > CACHED_BYTES_MAX {
            entries.pop_back();
        }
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

/// The part and the topic select the context of an id.
type Key = (SchemaId, Part, Arc<str>);
/// The schema of an id, or why the registry does not provide it.
type Lookup = std::result::Result<(SchemaType, Digest), String>;

pub struct Decoder<T> {
    client: Client<T>,
    codecs: Rc<CodecCache>,
    lookups: RefCell<BTreeMap<Key, Lookup>>,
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
        }
    }

    /// Makes the decoder look up the ids again that were unknown or denied.
    pub fn forget_failures(&self) {
        self.lookups.borrow_mut().retain(|_, lookup| lookup.is_ok());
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
        let key = (id, part, Arc::clone(&record.topic));
        let (kind, codec) = loop {
            match self.lookups.borrow().get(&key) {
                Some(Err(reason)) => {
                    return Ok(Some(Decoded {
                        id,
                        kind: None,
                        json: Err(reason.clone()),
                    }));
                }
                Some(Ok((kind, digest))) => {
                    if let Some(codec) = self.codecs.get(*digest) {
                        break (*kind, codec);
                    }
                }
                None => {}
            }
            let lookup = match self.load(id, &part.subject(&record.topic)).await {
                Err(error) if matches!(error.status(), None | Some(401)) => return Err(error),
                result => result.map_err(|error| format!("schema {id} is not available: {error}")),
            };
            let mut lookups = self.lookups.borrow_mut();
            if lookups.len() >= IDS_MAX {
                lookups.clear();
            }
            lookups.insert(key.clone(), lookup);
        };
        let json = codec.decode(
            header.and(Some(rest)),
            if header.is_some() { data } else { rest },
        );
        let json = json.map_err(|error| {
            format!(
                "it cannot be read with schema {id} ({}): {error}",
                kind.name()
            )
        });
        Ok(Some(Decoded {
            id,
            kind: Some(kind),
            json,
        }))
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
            self.codecs
                .insert(resolved.digest, resolved.bytes(), resolved.compile()?);
        }
        Ok((kind, resolved.digest))
    }
}
