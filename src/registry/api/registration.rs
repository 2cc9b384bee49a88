//! Registers, imports and looks up schemas.
//!
//! Invariant: a new id is above every id that its context has had.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use serde_json::json;

use super::request::Route;
use super::settings::{Config, Mode};
use super::{Action, Plan, Planner};
use crate::contracts::{self, Contract};
use crate::error::{Code, Result};
use crate::format::{Budget, SCHEMA_BYTES_MAX, SchemaError, Validation};
use crate::protobuf::Imports;
use crate::records::{Key, SchemaFields};
use crate::schema::{Definition, Digest, Parsed, SchemaType, Stored};
use crate::state::{Version, missing_reference};
use crate::subject;

/// The work on stored versions after which other requests get their turn.
const SLICE_STEPS: usize = 500_000;

/// The schema of a request.
pub(super) struct Submission {
    pub(super) definition: Definition,
    id: Option<i32>,
    guid: Option<Digest>,
    version: Option<i32>,
}

impl<'a> Planner<'a> {
    /// Reads the body, and replaces the version -1 in references with the latest one.
    pub(super) fn submission(&self, subject: &str) -> Result<Submission> {
        let fields: SchemaFields = self.request.body(Code::InvalidSchema)?;
        contracts::validate(&fields)?;
        let guid = fields.stated_guid();
        let id = fields.id.filter(|id| *id > 0);
        let version = fields.version.filter(|version| *version > 0);
        let mut definition = fields.into_definition();
        if definition.text.trim().is_empty() {
            let message = r#"The schema is missing. The body must be {"schema": "…"}, with the schema as a string."#;
            return Err(Code::InvalidSchema.because(message));
        }
        if definition.bytes() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooComplex("it exceeds 1 MB").into());
        }
        for reference in &mut definition.references {
            let referenced = subject::qualify(subject::context(subject), &reference.subject);
            self.authorize(Action::Describe, &referenced)?;
            if reference.version == -1 {
                reference.version = self.latest(&referenced, false).map_or(-1, |it| it.number);
            }
        }
        Ok(Submission {
            definition,
            id,
            guid,
            version,
        })
    }

    fn parse(
        &self,
        subject: &str,
        definition: &Definition,
        validation: Validation,
    ) -> Result<Parsed> {
        self.registry.parse(
            subject::context(subject),
            definition,
            validation,
            &self.budget,
        )
    }

    pub(super) fn parse_new(
        &self,
        subject: &str,
        definition: &Definition,
        config: &Config,
    ) -> Result<Parsed> {
        let parsed = self.parse(subject, definition, Validation::New)?;
        if let Parsed::Avro(schema) = &parsed
            && config.validates_defaults
        {
            schema.validate_defaults(&self.budget)?;
        }
        Ok(parsed)
    }

    /// Returns the versions with the format and the contract of a definition, the newest first.
    fn candidates(
        &self,
        subject: &str,
        wanted: &Definition,
        with_deleted: bool,
    ) -> Result<Vec<&'a Version>> {
        let contract = Contract::of(wanted);
        let mut candidates = Vec::new();
        for version in self.registry.versions(subject, with_deleted).rev() {
            let stored = &version.schema.definition;
            if wanted.contract_bytes() > 0 {
                self.budget.spend(stored.contract_bytes() / 4)?;
            }
            candidates
                .extend((stored.kind == wanted.kind && contract.finds(stored)).then_some(version));
        }
        // Earlier releases stored a version for each spelling, and each keeps its id.
        candidates.sort_by_key(|it| {
            let stored = &it.schema.definition;
            (wanted.metadata.is_some() && wanted.metadata != stored.metadata)
                || (wanted.rule_set.is_some() && wanted.rule_set != stored.rule_set)
        });
        Ok(candidates)
    }

    /// Finds the newest version of a subject that is equivalent to a definition.
    fn find(
        &self,
        subject: &str,
        wanted: &Definition,
        config: &Config,
        with_deleted: bool,
    ) -> Result<Option<&'a Version>> {
        let candidates = self.candidates(subject, wanted, with_deleted)?;
        let mut candidates = candidates.iter().copied();
        let with_text = |text: &str| {
            candidates.clone().find(|it| {
                *it.schema.definition.text == *text
                    && it.schema.definition.references == wanted.references
            })
        };
        let identical = with_text(&wanted.text);
        if identical.is_some() || candidates.clone().next().is_none() {
            return Ok(identical);
        }
        let parsed = self.parse(subject, wanted, Validation::Stored)?;
        if let Some(printed) = with_text(&parsed.print(false)?) {
            return Ok(Some(printed));
        }
        let forms = parsed.forms()?;
        let is_ambiguous = wanted.is_descriptor() && parsed.ambiguity().is_some();
        drop(parsed);
        self.compute_forms(candidates.clone())?;
        let references = BTreeSet::from_iter(&wanted.references);
        let is_equivalent = |version: &&Version| {
            let stored = &version.schema.definition;
            version.schema.forms().is_some_and(|it| {
                if BTreeSet::from_iter(&stored.references) == references {
                    it.canonical == forms.canonical
                        || (config.normalizes && it.normalized == forms.normalized)
                } else {
                    references.is_empty() && it.resolved == Some(forms.canonical)
                }
            })
        };
        // A serializer derives its Protobuf schema from generated code, so it never has the spelling
        // of a registered file. Only a lookup settles for that.
        let ignores_spelling =
            wanted.kind == SchemaType::Protobuf && self.request.route == Route::Lookup;
        // Another registry may have reordered the keys of the text that the same client sent to it.
        let is_reordered = |version: &&Version| {
            let stored = &version.schema.definition;
            BTreeSet::from_iter(&stored.references) == references
                && version.schema.forms().is_some_and(|it| {
                    it.normalized == forms.normalized
                        && (ignores_spelling || it.may_be_reordered(stored))
                })
        };
        if let Some(equivalent) = candidates.clone().find(is_equivalent) {
            return Ok(Some(equivalent));
        }
        match candidates.find(is_reordered) {
            Some(it) if is_ambiguous && it.schema.forms().is_some_and(|forms| !forms.may_be_reordered(&it.schema.definition)) => {
                Err(Code::SchemaNotFound.because(format!(
                    "Schema not found. Version {} is equivalent, but has a message nested after a map field, which other clients would misread. Move that message, or set normalize.schemas=true.",
                    it.number
                )))
            }
            found => Ok(found),
        }
    }

    /// Each version is parsed once, with a budget of its own, so that a subject with many versions
    /// stays usable.
    fn compute_forms(&self, versions: impl Iterator<Item = &'a Version>) -> Result<()> {
        let mut steps = 0;
        let mut imports = Imports::default();
        for version in versions.filter(|it| it.schema.forms.get().is_none()) {
            if steps > SLICE_STEPS {
                return Err(Code::Unfinished.because("The registry is still parsing the versions of the subject. Repeat the request."));
            }
            let definition = &version.schema.definition;
            let budget = Budget::default();
            let parsed = self.registry.parse_version(version, &mut imports, &budget);
            version
                .schema
                .forms
                .get_or_init(|| parsed.ok()?.forms().ok().map(Box::new));
            steps += Budget::default().remaining() - budget.remaining() + definition.text.len();
        }
        Ok(())
    }

    pub(super) fn lookup(&self, subject: &str) -> Result<Plan> {
        self.authorize(Action::Describe, subject)?;
        let with_deleted = self.request.flag("deleted");
        self.latest(subject, with_deleted)?;
        let definition = self.submission(subject)?.definition;
        let found = self.find(subject, &definition, &self.config(subject)?, with_deleted)?;
        let found = found.ok_or_else(|| Code::SchemaNotFound.because("Schema not found."))?;
        self.confirm(found, &definition)
    }

    /// Responds with a version. A client that has sent a descriptor caches the response as one.
    fn confirm(&self, version: &Version, given: &Definition) -> Result<Plan> {
        let mut fields = self.formatted(version)?;
        if given.is_descriptor() && self.request.text("format").is_none() {
            fields.schema = Some(given.text.to_string());
        }
        Ok(Plan::reply(fields))
    }

    pub(super) fn register(&self, subject: &str) -> Result<Plan> {
        self.authorize(Action::Write, subject)?;
        subject::validate(subject)?;
        if subject::split(subject).1.is_empty() {
            return Err(Code::InvalidSubject.because("The subject has no name."));
        }
        let submission = self.submission(subject)?;
        let config = self.config(subject)?;
        if self.mode(subject) == Mode::Import
            && let Some(id) = submission.id
        {
            return self.import(subject, id, submission);
        }
        if let Some(found) = self.find(subject, &submission.definition, &config, false)? {
            if submission.id.is_some_and(|id| id != found.id) {
                return Err(Code::IdMismatch
                    .because(format!("The schema already has the id {}.", found.id)));
            }
            if submission.version.is_none_or(|it| it == found.number) {
                return self.confirm(found, &submission.definition);
            }
        }
        self.check_writable(subject)?;
        if self.mode(subject) == Mode::Import || submission.id.is_some() {
            return Err(Code::NotPermitted.because(
                "A new schema needs an id in the mode IMPORT, and must have none in other modes.",
            ));
        }
        let number = self.next_version(subject)?;
        if submission.version.is_some_and(|it| it != number) {
            return Err(Code::InvalidSchema
                .because(format!("The next version of the subject is {number}.")));
        }
        let (id, schema) = self.admit(subject, submission.definition.clone(), &config)?;
        self.store(
            Version {
                subject: subject.into(),
                number,
                id,
                is_deleted: false,
                schema,
            },
            &submission.definition,
        )
    }

    /// Completes a definition with the metadata and the rules of the latest version.
    pub(super) fn inherit(&self, subject: &str, definition: &mut Definition) {
        if let Ok(latest) = self.latest(subject, false) {
            let latest = &latest.schema.definition;
            definition.metadata = definition
                .metadata
                .take()
                .or_else(|| latest.metadata.clone());
            definition.rule_set = definition
                .rule_set
                .take()
                .or_else(|| latest.rule_set.clone());
        }
    }

    /// Checks a new version, and returns its id and its stored form.
    fn admit(
        &self,
        subject: &str,
        mut given: Definition,
        config: &Config,
    ) -> Result<(i32, Arc<Stored>)> {
        config.check_supported()?;
        let context = subject::context(subject);
        for reference in &given.references {
            let referenced = subject::qualify(context, &reference.subject);
            if self
                .registry
                .version(&referenced, reference.version)
                .is_none_or(|it| it.is_deleted)
            {
                return Err(missing_reference(&referenced, reference.version));
            }
        }
        self.inherit(subject, &mut given);
        let parsed = self.parse_new(subject, &given, config)?;
        self.require_compatible(subject, &parsed, &given, config)?;
        let mut printed = Definition {
            text: parsed.print(config.normalizes)?.into(),
            ..given.clone()
        };
        if config.normalizes && printed.kind != SchemaType::Avro {
            printed.references.sort();
        }
        let known = [&printed, &given].into_iter().find_map(|definition| {
            let mut versions = self.registry.with_digest(definition.digest());
            versions.find(|it| it.context() == context && it.schema.definition == *definition)
        });
        if let Some(known) = known {
            return Ok((known.id, Arc::clone(&known.schema)));
        }
        let id = self.last_id(context).max(self.id_floor()).checked_add(1);
        let id = id.ok_or_else(|| Code::NotPermitted.because("The context has no more ids."))?;
        Ok((id, stored(printed, None)))
    }

    /// Stores the text as it is, even if it cannot be parsed: another registry has accepted it, and its
    /// GUID must not change. Ids belong to the whole context, so choosing one needs the right to
    /// configure that.
    fn import(&self, subject: &str, id: i32, submission: Submission) -> Result<Plan> {
        let context = subject::context(subject);
        self.authorize(Action::AlterConfigs, context)?;
        let given = &submission.definition;
        let mut definition = given.clone();
        if given.is_descriptor()
            && let Ok(parsed) = self.parse(subject, given, Validation::Stored)
        {
            definition.text = parsed.print(false)?.into();
        }
        let mut holders = self
            .registry
            .with_id(id)
            .filter(|it| it.context() == context)
            .peekable();
        let schema = match holders.peek() {
            Some(holder) if holder.schema.definition.is_same(&definition) => {
                Arc::clone(&holder.schema)
            }
            Some(_) => {
                return Err(
                    Code::NotPermitted.because(format!("The id {id} belongs to another schema."))
                );
            }
            None => {
                let is_free = |guid: &Digest| {
                    self.registry
                        .with_guid(*guid)
                        .all(|it| it.schema.definition == definition)
                };
                let guid = submission.guid.filter(is_free);
                stored(definition, guid)
            }
        };
        let imported = holders
            .find(|it| *it.subject == *subject && !it.is_deleted)
            .map(|it| it.number);
        let number = submission
            .version
            .or(imported)
            .map_or_else(|| self.next_version(subject), Ok)?;
        match self.registry.version(subject, number) {
            Some(other) if other.id != id => Err(Code::NotPermitted
                .because(format!("Version {number} already has the id {}.", other.id))),
            Some(same) if !same.is_deleted => self.confirm(same, given),
            _ => self.store(
                Version {
                    subject: subject.into(),
                    number,
                    id,
                    is_deleted: false,
                    schema,
                },
                given,
            ),
        }
    }

    fn next_version(&self, subject: &str) -> Result<i32> {
        let last = self.latest(subject, true).map_or(0, |it| it.number);
        last.checked_add(1)
            .ok_or_else(|| Code::NotPermitted.because("The subject has no more versions."))
    }

    fn store(&self, version: Version, given: &Definition) -> Result<Plan> {
        let mut plan = self.confirm(&version, given)?;
        let context = version.context();
        if !context.is_empty() && !self.registry.last_ids.contains_key(context) {
            let value = json!({ "tenant": "default", "context": subject::context_name(context) });
            plan.records
                .push(Key::Context(context.to_owned()).with(value));
        }
        plan.records.push(version.record(false));
        Ok(plan)
    }
}

fn stored(definition: Definition, guid: Option<Digest>) -> Arc<Stored> {
    Arc::new(Stored {
        guid: guid.unwrap_or_else(|| definition.digest()),
        definition,
        forms: OnceLock::new(),
    })
}
