//! Applies the records of `_schemas` to the state and its indexes.

use std::sync::{Arc, OnceLock};

use serde::Deserialize;
use serde_json::{Map, Value, from_slice};

use super::{Name, Registry, Version};
use crate::records::{Key, SchemaFields, to_json};
use crate::schema::Stored;
use crate::subject;

/// The memory of a version, and of a setting or context, besides their texts.
const VERSION_OVERHEAD: usize = 400;
const ENTRY_OVERHEAD: usize = 800;

#[derive(Deserialize)]
struct WithId {
    id: i32,
}

#[derive(Deserialize)]
struct WithVersion {
    version: i32,
}

impl Registry {
    /// Applies a record. One of an unknown type changes nothing.
    ///
    /// # Errors
    /// If the record is skipped, because it is malformed or at the wrong offset. Its id is still not
    /// reused.
    pub fn replay(
        &mut self,
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> serde_json::Result<()> {
        // Karapace writes its tombstones as empty values.
        let value = value.filter(|it| !it.is_empty());
        let spelling = String::from_utf8_lossy(key);
        let Some((key, intended_offset)) = Key::decode(key)? else {
            return Ok(());
        };
        self.note_spelling(&key, &spelling, value.is_some());
        let Some(value) = value else {
            self.remove(&key);
            return Ok(());
        };
        let result = match intended_offset.filter(|intended| *intended != offset) {
            Some(intended) => Err(serde::de::Error::custom(format!(
                "its key is valid only at offset {intended}"
            ))),
            None => self.set(&key, value),
        };
        if let (Err(_), Key::Schema(subject, _)) = (&result, &key) {
            self.note_id(subject::context(subject), from_slice::<WithId>(value)?.id);
        }
        result
    }

    fn note_spelling(&mut self, key: &Key, spelling: &str, has_value: bool) {
        if spelling == key.encode() {
            return;
        }
        let spellings = self.spellings.entry(key.clone()).or_default();
        if has_value && spellings.insert(spelling.to_owned()) {
            self.bytes += VERSION_OVERHEAD + spelling.len();
        } else if !has_value && spellings.remove(spelling) {
            self.bytes -= VERSION_OVERHEAD + spelling.len();
        }
        if spellings.is_empty() {
            self.spellings.remove(key);
        }
    }

    pub(super) fn note_id(&mut self, context: &str, id: i32) {
        let last = self.last_ids.entry(context.to_owned()).or_insert_with(|| {
            self.bytes += ENTRY_OVERHEAD + context.len();
            0
        });
        *last = id.max(*last);
    }

    fn set(&mut self, key: &Key, value: &[u8]) -> serde_json::Result<()> {
        match key {
            Key::Schema(subject, number) => {
                let fields: SchemaFields = from_slice(value)?;
                let id = fields
                    .id
                    .ok_or_else(|| serde::de::Error::missing_field("id"))?;
                self.remove(key);
                self.insert_version(subject, *number, id, fields);
            }
            Key::Config(subject) | Key::Mode(subject) => {
                let mut values: Map<String, Value> = from_slice(value)?;
                values.retain(|name, it| {
                    !it.is_null() && !["subject", "offset", "ts"].contains(&&**name)
                });
                self.remove(key);
                self.bytes += settings_bytes(subject, &values);
                self.settings.insert(key.clone(), values);
            }
            Key::DeleteSubject(subject) => {
                let last = from_slice::<WithVersion>(value)?.version;
                for version in self.subjects.get_mut(&**subject).into_iter().flatten() {
                    version.is_deleted |= version.number <= last;
                }
            }
            Key::ClearSubject(scope) => {
                let is_context = subject::split(scope).1.is_empty();
                let subjects = self.subjects(scope).filter(|it| is_context || it == scope);
                let versions = subjects.flat_map(|it| self.versions(it, true));
                for key in Vec::from_iter(versions.filter(|it| it.is_deleted).map(Version::key)) {
                    self.remove(&key);
                }
            }
            Key::Context(context) => self.note_id(context, 0),
            Key::LastId(context) => self.note_id(context, from_slice::<WithId>(value)?.id),
            Key::Cluster => self.cluster = Some(from_slice(value)?),
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => self.remove_version(subject, *number),
            Key::Config(subject) | Key::Mode(subject) => {
                self.bytes -= self
                    .settings
                    .remove(key)
                    .map_or(0, |it| settings_bytes(subject, &it));
            }
            _ => {}
        }
    }

    pub(crate) fn insert_version(
        &mut self,
        subject: &str,
        number: i32,
        id: i32,
        fields: SchemaFields,
    ) {
        let context = subject::context(subject);
        let is_deleted = fields.deleted.unwrap_or(false);
        let stated_guid = fields.stated_guid();
        let definition = fields.into_definition();
        let digest = definition.digest();
        let guid = stated_guid.unwrap_or(digest);
        let known = self.subjects.get_key_value(subject);
        let subject: Arc<str> = known.map_or_else(|| subject.into(), |(name, _)| Arc::clone(name));
        // The subjects of a context are adjacent in the index, so other contexts are not searched.
        let entry = (id, (Arc::clone(&subject), number));
        let shared = [
            self.by_id.range(..&entry).next_back(),
            self.by_id.range(&entry..).next(),
        ]
        .into_iter()
        .flatten()
        .filter(|(other, _)| *other == id)
        .filter_map(|(_, (subject, number))| self.version(subject, *number))
        .find(|it| {
            it.schema.guid == guid && it.context() == context && it.schema.definition == definition
        })
        .map(|it| Arc::clone(&it.schema));
        let version = Version {
            subject,
            number,
            id,
            is_deleted,
            schema: shared.unwrap_or_else(|| {
                Arc::new(Stored {
                    definition,
                    guid,
                    forms: OnceLock::new(),
                })
            }),
        };
        self.note_id(context, id);
        self.bytes += version.bytes();
        self.by_id.insert(entry);
        self.by_digest.extend([(digest, id), (guid, id)]);
        self.referrers.extend(version.references());
        let versions = self
            .subjects
            .entry(Arc::clone(&version.subject))
            .or_insert_with(|| Vec::with_capacity(1));
        versions.insert(versions.partition_point(|it| it.number < number), version);
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Ok(index) = versions.binary_search_by_key(&number, |it| it.number) else {
            return;
        };
        let version = versions.remove(index);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        self.bytes -= version.bytes();
        self.by_id.remove(&(version.id, version.name()));
        for reference in version.references() {
            self.referrers.remove(&reference);
        }
        let Stored {
            definition, guid, ..
        } = &*version.schema;
        if !self
            .with_id(version.id)
            .any(|it| it.schema.guid == *guid || it.schema.definition == *definition)
        {
            self.by_digest.remove(&(*guid, version.id));
            self.by_digest.remove(&(definition.digest(), version.id));
        }
    }
}

fn settings_bytes(subject: &str, values: &Map<String, Value>) -> usize {
    ENTRY_OVERHEAD + subject.len() + to_json(values).len()
}

impl Version {
    fn name(&self) -> Name {
        (Arc::clone(&self.subject), self.number)
    }

    /// A shared definition counts for each version, as it does in the log.
    pub(super) fn bytes(&self) -> usize {
        VERSION_OVERHEAD + self.subject.len() + self.schema.definition.bytes()
    }

    fn references(&self) -> impl Iterator<Item = (Name, Name)> {
        self.schema.definition.references.iter().map(|it| {
            let subject = subject::qualify(self.context(), &it.subject);
            ((subject.into(), it.version), self.name())
        })
    }
}
