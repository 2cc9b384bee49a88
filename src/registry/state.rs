//! The registry's state, which is the replay of `_schemas`.
//!
//! Invariants: a compacted log replays to the same subjects, settings and next ids as the whole log.
//! A replay parses no schema.

mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::error::{Code, Result};
use crate::format::{Budget, Dependency, SCHEMA_BYTES_MAX, SchemaError, Validation};
use crate::protobuf::Imports;
use crate::records::{ClusterValue, Key, Record, SchemaFields};
use crate::schema::{Definition, Digest, Parsed, SchemaType, Stored};
use crate::subject;
use milena_wire::record::schema_id::SchemaId;

pub(crate) const DEPENDENCIES_MAX: usize = 500;
const REFERENCE_DEPTH_MAX: usize = 64;
/// The size of a schema together with all that it references.
pub(crate) const RESOLVED_BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;

/// A subject and a version number.
type Name = (Arc<str>, i32);

#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) number: i32,
    pub(crate) id: i32,
    pub(crate) is_deleted: bool,
    pub(crate) schema: Arc<Stored>,
}

impl Version {
    pub(crate) fn key(&self) -> Key {
        Key::Schema(self.subject.to_string(), self.number)
    }

    pub(crate) fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    pub(crate) fn fields(&self) -> SchemaFields {
        SchemaFields {
            subject: Some(self.subject.to_string()),
            version: Some(self.number),
            id: Some(self.id),
            ..SchemaFields::of(&self.schema.definition)
        }
    }

    pub(crate) fn record(&self, is_deleted: bool) -> Record {
        let Stored {
            definition, guid, ..
        } = &*self.schema;
        let mut fields = self.fields();
        fields.deleted = Some(is_deleted);
        // Other registries digest metadata and rules differently.
        if definition.metadata.is_some()
            || definition.rule_set.is_some()
            || *guid != definition.digest()
        {
            fields.state_guid(*guid);
        }
        self.key().with(fields)
    }
}

#[derive(Debug, Default)]
pub struct Registry {
    /// The versions of each subject in ascending order, including soft-deleted ones.
    subjects: BTreeMap<Arc<str>, Vec<Version>>,
    by_id: BTreeSet<(i32, Name)>,
    /// The ids by GUID, and by the digest of their definition.
    by_digest: BTreeSet<(Digest, i32)>,
    /// Each referenced version with a version that references it.
    referrers: BTreeSet<(Name, Name)>,
    /// The values of [`Key::Config`] and [`Key::Mode`].
    settings: BTreeMap<Key, Map<String, Value>>,
    /// The highest id that each context has had, by its prefix.
    pub(crate) last_ids: BTreeMap<String, i32>,
    pub(crate) cluster: Option<ClusterValue>,
    /// The other spellings of a key in the log. Compaction compares bytes, so each needs a tombstone.
    spellings: BTreeMap<Key, BTreeSet<String>>,
    bytes: usize,
}

impl Registry {
    /// Returns an estimate of the memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns each subject with the memory of its versions.
    pub fn subject_bytes(&self) -> impl Iterator<Item = (&str, usize)> {
        let subjects = self.subjects.iter();
        subjects.map(|(name, versions)| (&**name, versions.iter().map(Version::bytes).sum()))
    }

    /// Keeps new ids above those of an earlier replay, whose log may since have been truncated.
    pub fn continue_ids_of(&mut self, earlier: &Registry) {
        for (context, id) in &earlier.last_ids {
            self.note_id(context, *id);
        }
    }

    /// Returns the highest id that any context has used or skipped.
    pub fn highest_id(&self) -> i32 {
        let floor = self.cluster.as_ref().map_or(0, |it| it.id_floor);
        self.last_ids.values().copied().fold(floor, i32::max)
    }

    /// Whether a subject has an id, perhaps soft-deleted. `accepts` gets names without their context.
    pub fn is_registered(&self, id: SchemaId, accepts: impl Fn(&str) -> bool) -> bool {
        let is_accepted = |it: &Version| accepts(subject::split(&it.subject).1);
        match id {
            SchemaId::Number(id) => self.with_id(id).any(is_accepted),
            SchemaId::Guid(guid) => self.with_guid(guid).any(is_accepted),
        }
    }

    pub(crate) fn with_guid(&self, guid: Digest) -> impl Iterator<Item = &Version> {
        self.with_digest(guid)
            .filter(move |it| it.schema.guid == guid)
    }

    /// Whether there is a context besides the default one.
    pub(crate) fn has_contexts(&self) -> bool {
        self.last_ids.keys().any(|prefix| !prefix.is_empty())
    }

    pub(crate) fn versions(
        &self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &Version> + Clone + use<'_> {
        let all = self.subjects.get(subject).into_iter().flatten();
        all.filter(move |it| with_deleted || !it.is_deleted)
    }

    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        let versions = self.subjects.get(subject)?;
        versions.get(
            versions
                .binary_search_by_key(&number, |it| it.number)
                .ok()?,
        )
    }

    /// Returns the subjects that start with `prefix` in its context, or with `:*:` in any context.
    pub(crate) fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let name = prefix.strip_prefix(":*:");
        let start = if name.is_some() { "" } else { prefix };
        self.subjects
            .range::<str, _>((Bound::Included(start), Bound::Unbounded))
            .map(|(subject, _)| &**subject)
            .take_while(move |subject| subject.starts_with(start))
            .filter(move |it| match name {
                Some(name) => subject::split(it).1.starts_with(name),
                None => subject::context(it) == subject::context(prefix),
            })
    }

    /// Returns the versions with an id, in all contexts.
    pub(crate) fn with_id(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.by_id
            .range((id, (Arc::default(), i32::MIN))..)
            .take_while(move |(found, _)| *found == id)
            .filter_map(|(_, (subject, number))| self.version(subject, *number))
    }

    /// Returns the versions that have a digest, among others with the same ids.
    pub(crate) fn with_digest(&self, digest: Digest) -> impl Iterator<Item = &Version> {
        let ids = self
            .by_digest
            .range((digest, i32::MIN)..=(digest, i32::MAX));
        ids.flat_map(|(_, id)| self.with_id(*id))
    }

    pub(crate) fn referrers(&self, version: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        let name = (Arc::clone(&version.subject), version.number);
        self.referrers
            .range((name.clone(), (Arc::default(), i32::MIN))..)
            .take_while(move |(referenced, _)| *referenced == name)
            .filter_map(|(_, (subject, number))| self.version(subject, *number))
    }

    pub(crate) fn own_settings(&self, key: &Key) -> Option<&Map<String, Value>> {
        self.settings.get(key)
    }

    /// Returns the settings of one kind for a subject, from the global ones to its own.
    pub(crate) fn settings(
        &self,
        kind: fn(String) -> Key,
        subject: &str,
    ) -> impl Iterator<Item = (&String, &Value)> {
        let scopes = [":.__GLOBAL:", "", subject::context(subject), subject];
        scopes
            .map(|scope| self.settings.get(&kind(scope.to_owned())))
            .into_iter()
            .flatten()
            .flatten()
    }

    pub(crate) fn tombstones(&self, key: &Key) -> impl Iterator<Item = Record> + use<'_> {
        let others = self.spellings.get(key).into_iter().flatten().cloned();
        others.chain([key.encode()]).map(|key| (key, None))
    }

    /// Parses a definition whose references are relative to `context`.
    pub(crate) fn parse(
        &self,
        context: &str,
        definition: &Definition,
        validation: Validation,
        budget: &Budget,
    ) -> Result<Parsed> {
        Ok(Parsed::new(
            definition,
            &self.dependencies(context, definition)?,
            validation,
            budget,
        )?)
    }

    /// Parses one of several versions, which share their `imports`.
    pub(crate) fn parse_version<'a>(
        &'a self,
        version: &'a Version,
        imports: &mut Imports<'a>,
        budget: &Budget,
    ) -> Result<Parsed> {
        let definition = &version.schema.definition;
        if definition.kind != SchemaType::Protobuf {
            return self.parse(version.context(), definition, Validation::Stored, budget);
        }
        let dependencies = self.dependencies(version.context(), definition)?;
        let schema = imports.parse(&definition.text, &dependencies, Validation::Stored, budget)?;
        Ok(Parsed::Protobuf(Box::new(schema)))
    }

    pub(crate) fn dependencies<'a>(
        &'a self,
        context: &str,
        definition: &'a Definition,
    ) -> Result<Vec<Dependency<'a>>> {
        let mut dependencies = Vec::new();
        self.resolve(
            context,
            definition,
            0,
            &mut BTreeSet::new(),
            &mut dependencies,
        )?;
        let bytes =
            dependencies.iter().map(|it| it.text.len()).sum::<usize>() + definition.text.len();
        if bytes > RESOLVED_BYTES_MAX {
            return Err(SchemaError::TooComplex("it exceeds 2 MB with its references").into());
        }
        Ok(dependencies)
    }

    fn resolve<'a>(
        &'a self,
        context: &str,
        definition: &'a Definition,
        depth: usize,
        seen: &mut BTreeSet<&'a str>,
        dependencies: &mut Vec<Dependency<'a>>,
    ) -> Result<()> {
        for reference in &definition.references {
            if !seen.insert(&reference.name) {
                continue;
            }
            if seen.len() > DEPENDENCIES_MAX || depth >= REFERENCE_DEPTH_MAX {
                return Err(SchemaError::TooComplex(
                    "it has more than 500 references, or 64 levels of them",
                )
                .into());
            }
            let subject = subject::qualify(context, &reference.subject);
            let version = self
                .version(&subject, reference.version)
                .ok_or_else(|| missing_reference(&subject, reference.version))?;
            let referenced = &version.schema.definition;
            self.resolve(version.context(), referenced, depth + 1, seen, dependencies)?;
            dependencies.push(Dependency {
                name: &reference.name,
                text: &referenced.text,
            });
        }
        Ok(())
    }
}

pub(crate) fn missing_reference(subject: &str, version: i32) -> crate::ApiError {
    Code::InvalidSchema.because(format!(
        "Invalid schema: it references version {version} of subject '{subject}', which does not exist."
    ))
}
