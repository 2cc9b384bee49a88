//! Copies the schemas of one registry to another, with their ids, versions and settings.
//!
//! Invariants: nothing is written if an id or a version is taken by another schema. The target stays
//! in the mode IMPORT, and so issues no ids, until a copy has completed. A copy can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::rehearsal::Rehearsal;
use super::{Client, Error, Result, Schema, Transport, optional, path};
use crate::error::Code;
use crate::format::Budget;
use crate::protobuf::Imports;
use crate::{Registry, subject};

/// This schema holds the source's highest id for a moment, so that the target never issues it.
const PLACEHOLDER: &str = r#"{"type":"record","name":"MilenaCopyPlaceholder","fields":[]}"#;

/// A subject and a version number.
type Name = (String, i32);

/// All that a registry lists.
#[derive(Default, PartialEq)]
pub struct Contents {
    versions: BTreeMap<Name, Schema>,
    /// The bodies for `PUT`, by subject. That of the global configuration is empty.
    configs: BTreeMap<String, Map<String, Value>>,
    modes: BTreeMap<String, Value>,
    /// The highest id of each context, including permanently deleted ones if the registry reports them.
    last_ids: BTreeMap<String, i32>,
}

#[derive(Debug, Default)]
pub struct Copied {
    pub subjects: usize,
    pub versions: usize,
    /// The versions that the target did not have yet.
    pub added: usize,
    /// What the target rejected, or in a dry run would reject. The copy has completed only if this is empty.
    pub failures: Vec<String>,
}

impl Copied {
    /// Notes a rejection, so that the copy continues with the other items.
    fn note(&mut self, item: impl std::fmt::Display, result: Result<Value>) -> Result<bool> {
        match result {
            Err(Error::Rejected { message, .. }) => {
                self.failures.push(format!("{item}: {message}"));
                Ok(false)
            }
            result => result.map(|_| true),
        }
    }
}

fn describe((subject, number): &Name) -> String {
    format!("version {number} of {subject}")
}

impl Contents {
    /// Returns the versions, each after those that it references.
    fn in_order(&self) -> Vec<(&Name, &Schema)> {
        let mut ordered = Vec::new();
        let mut seen = BTreeSet::new();
        let mut pending = Vec::from_iter(self.versions.iter().rev().map(|it| (it, false)));
        while let Some((entry @ (name, schema), is_ready)) = pending.pop() {
            if is_ready {
                ordered.push(entry);
            } else if seen.insert(name) {
                pending.push((entry, true));
                let references = schema.references_from(&name.0).into_iter();
                pending.extend(references.filter_map(|it| {
                    Some((
                        self.versions.get_key_value(&(it.subject, it.version))?,
                        false,
                    ))
                }));
            }
        }
        ordered
    }

    /// Describes the versions that Milena can serve only as text, with the reasons.
    pub fn unparsable(&self) -> Vec<String> {
        let mut registry = Registry::default();
        for ((subject, number), schema) in &self.versions {
            registry.insert_version(subject, *number, schema.id.unwrap_or(0), schema.clone());
        }
        let mut imports = Imports::default();
        let reasons = self.versions.keys().filter_map(|name| {
            let version = registry.version(&name.0, name.1)?;
            let error = registry
                .parse_version(version, &mut imports, &Budget::default())
                .err()?;
            Some(format!("{}: {error}", describe(name)))
        });
        reasons.collect()
    }

    /// Whether a subject has a schema other than the placeholder.
    fn uses(&self, subject: &str) -> bool {
        self.versions
            .range((subject.to_owned(), 0)..=(subject.to_owned(), i32::MAX))
            .any(|(_, it)| it.schema.as_deref() != Some(PLACEHOLDER))
    }

    fn check_conflicts(&self, target: &Contents) -> Result<()> {
        let ids = BTreeMap::from_iter(
            target
                .versions
                .iter()
                .map(|(name, it)| ((subject::context(&name.0), it.id), (name, it))),
        );
        for (name, schema) in &self.versions {
            let id = schema.id.unwrap_or_default();
            let conflict = match (
                target.versions.get(name),
                ids.get(&(subject::context(&name.0), schema.id)),
            ) {
                (Some(other), _) if other.id != schema.id => format!(
                    "the target gives it the id {}",
                    other.id.unwrap_or_default()
                ),
                (_, Some(&(holder, other)))
                    if !other
                        .clone()
                        .into_definition()
                        .is_same(&schema.clone().into_definition()) =>
                {
                    format!(
                        "the target uses that for another schema, {}",
                        describe(holder)
                    )
                }
                _ => continue,
            };
            return Err(Code::IdMismatch
                .because(format!(
                    "{} has the id {id}, but {conflict}. Nothing was copied",
                    describe(name)
                ))
                .into());
        }
        Ok(())
    }
}

impl<T: Transport> Client<T> {
    pub async fn contents(&self) -> Result<Contents> {
        let mut contents = Contents::default();
        let mut scopes = BTreeSet::from_iter(self.subjects(true).await?);
        // Some registries list other contexts only with this prefix, and others take it literally.
        scopes.extend(
            self.call::<Vec<String>>("GET /subjects?deleted=true&subjectPrefix=:*:")
                .await?,
        );
        for subject in &scopes {
            self.read_subject(subject, &mut contents).await?;
        }
        for (context, last) in &mut contents.last_ids {
            let query = if context.is_empty() {
                String::new()
            } else {
                path("&subject=", context)
            };
            let found: Option<Schema> = optional(
                self.call(&format!("GET /schemas/ids/{last}?fetchMaxId=true{query}"))
                    .await,
            )?;
            *last = found.and_then(|it| it.max_id).unwrap_or(0).max(*last);
        }
        scopes.extend(contents.last_ids.keys().cloned().chain([String::new()]));
        for scope in scopes {
            let mut config: Map<String, Value> =
                optional(self.call(&path("GET /config/", &scope)).await)?.unwrap_or_default();
            let level = config.remove("compatibilityLevel");
            config.extend(level.map(|it| ("compatibility".to_owned(), it)));
            let mode: Option<Value> = optional(self.call(&path("GET /mode/", &scope)).await)?;
            contents.modes.extend(mode.map(|it| (scope.clone(), it)));
            contents
                .configs
                .extend((!config.is_empty()).then_some((scope, config)));
        }
        // Registries also answer with inherited modes.
        let global = contents.modes.get("").cloned();
        contents
            .modes
            .retain(|scope, mode| scope.is_empty() || Some(&*mode) != global.as_ref());
        Ok(contents)
    }

    async fn read_subject(&self, subject: &str, contents: &mut Contents) -> Result<()> {
        let all = optional(self.versions(subject, true).await)?.unwrap_or_default();
        let live =
            BTreeSet::from_iter(optional(self.versions(subject, false).await)?.unwrap_or_default());
        for number in all {
            let mut schema = self.version(subject, Some(number)).await?;
            // An alias returns the versions of its target.
            if schema
                .subject
                .take()
                .is_some_and(|it| subject::split(&it).1 != subject::split(subject).1)
            {
                continue;
            }
            schema.deleted = (!live.contains(&number)).then_some(true);
            let last = contents
                .last_ids
                .entry(subject::context(subject).to_owned())
                .or_default();
            *last = schema.id.unwrap_or(0).max(*last);
            contents
                .versions
                .insert((subject.to_owned(), number), schema);
        }
        Ok(())
    }

    async fn set_mode(&self, scope: &str, mode: &Value) -> Result<Value> {
        self.send(&(path("PUT /mode/", scope) + "?force=true"), mode)
            .await
    }

    /// Adds what this registry lacks of `source`. The global mode is not copied.
    pub async fn import(&self, source: &Contents, is_dry_run: bool) -> Result<Copied> {
        let own = self.contents().await?;
        source.check_conflicts(&own)?;
        if !is_dry_run {
            return self.write(source, &own, true).await;
        }
        let rehearsal = Client(Rehearsal::default());
        let mut copied = rehearsal.write(source, &Contents::default(), true).await?;
        let known = source
            .versions
            .keys()
            .filter(|it| own.versions.contains_key(it));
        copied.added = copied.added.saturating_sub(known.count());
        Ok(copied)
    }

    /// Like [`Client::import`], but stays in the mode IMPORT, because the source still issues ids.
    pub async fn follow(&self, source: &Contents) -> Result<Copied> {
        let own = self.contents().await?;
        source.check_conflicts(&own)?;
        self.write(source, &own, false).await
    }

    /// Enters or leaves the mode IMPORT, unless that has happened.
    pub async fn set_importing(&self, is_importing: bool) -> Result<()> {
        let current: Value = self.call("GET /mode").await?;
        if (current["mode"] == "IMPORT") != is_importing {
            let mode = if is_importing { "IMPORT" } else { "READWRITE" };
            self.set_mode("", &json!({ "mode": mode })).await?;
        }
        Ok(())
    }

    async fn write(&self, source: &Contents, own: &Contents, is_last: bool) -> Result<Copied> {
        let subjects = BTreeSet::from_iter(source.versions.keys().map(|(subject, _)| subject));
        let mut copied = Copied {
            subjects: subjects.len(),
            versions: source.versions.len(),
            ..Copied::default()
        };
        let importing = json!({ "mode": "IMPORT" });
        self.set_mode("", &importing).await?;
        let mut modes = own.modes.clone();
        let global = modes.remove("").filter(|it| *it != importing);
        let writable = json!({ "mode": "READWRITE" });
        // Their own modes would override the global one. A restriction stays unless a repeated
        // copy would restore it.
        let may_lift = |scope| {
            source.modes.contains_key(scope) || modes.get(scope).is_none_or(|it| *it == writable)
        };
        for scope in subjects
            .into_iter()
            .chain(source.last_ids.keys())
            .filter(|it| !it.is_empty() && may_lift(*it))
        {
            optional(self.call::<Value>(&path("DELETE /mode/", scope)).await)?;
        }
        self.import_versions(source, own, &mut copied).await?;
        self.reserve_ids(source, own).await?;
        for (scope, config) in &source.configs {
            let item = format!(
                "the configuration of {}",
                if scope.is_empty() {
                    "the registry"
                } else {
                    scope
                }
            );
            let result = self.send(&path("PUT /config/", scope), config).await;
            copied.note(item, result)?;
        }
        modes.extend(source.modes.clone());
        modes.retain(|_, mode| is_last || *mode != writable);
        for (scope, mode) in modes.iter().filter(|(scope, _)| !scope.is_empty()) {
            let result = self.set_mode(scope, mode).await;
            copied.note(format!("the mode of {scope}"), result)?;
        }
        if is_last && copied.failures.is_empty() {
            self.set_mode("", &global.unwrap_or(writable)).await?;
        }
        Ok(copied)
    }

    async fn import_versions(
        &self,
        source: &Contents,
        own: &Contents,
        copied: &mut Copied,
    ) -> Result<()> {
        let mut deletions = Vec::new();
        for (name, schema) in source.in_order() {
            let is_live = match own.versions.get(name) {
                Some(known) => known.deleted.is_none(),
                None => {
                    let result = self
                        .register(
                            &name.0,
                            &Schema {
                                deleted: None,
                                ..schema.clone()
                            },
                        )
                        .await;
                    let is_added = copied.note(describe(name), result)?;
                    copied.added += usize::from(is_added);
                    is_added
                }
            };
            deletions.extend(schema.deleted.filter(|_| is_live).and(Some(name)));
        }
        for name in deletions.into_iter().rev() {
            let result = self.delete(&name.0, Some(name.1), false).await;
            copied.note(format!("the deletion of {}", describe(name)), result)?;
        }
        Ok(())
    }

    /// Keeps the target from issuing the ids of schemas that were permanently deleted or not copied.
    async fn reserve_ids(&self, source: &Contents, own: &Contents) -> Result<()> {
        for (context, id) in &source.last_ids {
            let mut subject = format!("{context}milena.copy");
            while source.uses(&subject) || own.uses(&subject) {
                subject.push('_');
            }
            let line = path(&format!("GET /schemas/ids/{id}?subject="), context);
            if own.last_ids.get(context) < Some(id)
                && optional(self.call::<Value>(&line).await)?.is_none()
            {
                self.register(
                    &subject,
                    &Schema {
                        id: Some(*id),
                        schema: Some(PLACEHOLDER.to_owned()),
                        ..Schema::default()
                    },
                )
                .await?;
            }
            for is_permanent in [false, true] {
                optional(self.delete(&subject, None, is_permanent).await)?;
            }
        }
        Ok(())
    }
}
