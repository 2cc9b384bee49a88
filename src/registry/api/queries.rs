//! The requests that read subjects, versions and schemas.
//!
//! Invariant: a response names only subjects that the caller may describe.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Value, json};

use super::request::{Selector, View};
use super::{Action, Plan, Planner};
use crate::error::{Code, Result};
use crate::format::Validation;
use crate::records::{SchemaFields, format_guid, to_json};
use crate::schema::{Definition, Digest};
use crate::state::Version;
use crate::subject;

/// Returns a property in the metadata of a schema.
pub(super) fn property(definition: &Definition, name: &str) -> Option<String> {
    let metadata: Value = serde_json::from_str(definition.metadata.as_ref()?).ok()?;
    metadata["properties"][name].as_str().map(str::to_owned)
}

fn fields(version: &Version) -> SchemaFields {
    SchemaFields {
        guid: Some(format_guid(version.schema.guid)),
        deleted: version.is_deleted.then_some(true),
        ..version.fields()
    }
}

impl<'a> Planner<'a> {
    fn sees(&self, version: &Version) -> bool {
        self.permits(Action::Describe, &version.subject)
    }

    /// Responds with the items that the parameters `offset` and `limit` select.
    fn page<T, S: Serialize>(
        &self,
        items: impl IntoIterator<Item = T>,
        convert: impl Fn(T) -> S,
    ) -> Result<Plan> {
        let offset = self.request.count("offset")?.unwrap_or(0);
        let limit = self
            .request
            .count("limit")?
            .filter(|it| *it > 0)
            .unwrap_or(usize::MAX);
        let mut response = "[".to_owned();
        for (index, item) in items.into_iter().skip(offset).take(limit).enumerate() {
            if response.len() > self.environment.response_bytes_max {
                let message =
                    format!("The list is too large. Request pages with offset and limit={index}.");
                return Err(Code::TooLarge.because(message));
            }
            response.extend((index > 0).then_some(','));
            response += &to_json(convert(item));
        }
        Ok(Plan {
            response: response + "]",
            records: Vec::new(),
        })
    }

    /// Returns a version, with its text in the form that the parameter `format` selects.
    pub(super) fn formatted(&self, version: &Version) -> Result<SchemaFields> {
        let mut fields = fields(version);
        if let Some(format) = self.request.text("format") {
            if format == "resolved" {
                self.authorize_references(version)?;
            }
            let definition = &version.schema.definition;
            let parsed = self.registry.parse(
                version.context(),
                definition,
                Validation::Stored,
                &self.budget,
            )?;
            fields.schema = parsed.formatted(&format)?.or(fields.schema);
        }
        Ok(fields)
    }

    pub(super) fn show(&self, version: &Version, view: View) -> Result<Plan> {
        let fields = self.formatted(version)?;
        Ok(match view {
            View::Text => Plan {
                response: fields.schema.unwrap_or_default(),
                records: Vec::new(),
            },
            View::Definition => Plan::reply(SchemaFields {
                subject: None,
                version: None,
                id: None,
                deleted: None,
                max_id: self
                    .request
                    .flag("fetchMaxId")
                    .then(|| self.last_id(version.context()).max(self.id_floor())),
                ..fields
            }),
            View::Version => Plan::reply(fields),
        })
    }

    /// A resolved schema discloses all the schemas that it references, directly or not.
    fn authorize_references(&self, version: &Version) -> Result<()> {
        let mut seen = BTreeSet::new();
        let mut pending = vec![version];
        while let Some(referrer) = pending.pop() {
            for reference in &referrer.schema.definition.references {
                let referenced = subject::qualify(referrer.context(), &reference.subject);
                if seen.insert((referenced.clone(), reference.version)) {
                    self.authorize(Action::Describe, &referenced)?;
                    pending.extend(self.registry.version(&referenced, reference.version));
                }
            }
        }
        Ok(())
    }

    pub(super) fn contexts(&self) -> Result<Plan> {
        let is_visible = |prefix: &&String| {
            !prefix.is_empty()
                && self
                    .registry
                    .subjects(prefix)
                    .any(|it| self.permits(Action::Describe, it))
        };
        let others = self.registry.last_ids.keys().filter(is_visible);
        self.page(
            [""].into_iter().chain(others.map(String::as_str)),
            subject::context_name,
        )
    }

    /// Returns the parameter `subjectPrefix`, in the context of the path.
    fn subject_prefix(&self, default: &str) -> String {
        let given = self
            .request
            .text("subjectPrefix")
            .unwrap_or_else(|| default.to_owned());
        match &self.request.context {
            Some(context) => subject::qualify(context, given.trim_start_matches(":*:")),
            None => subject::qualify("", &given),
        }
    }

    /// Whether the parameters `deleted` and `deletedOnly` select an item in this state.
    fn lists(&self) -> impl Fn(bool) -> bool {
        let [with_deleted, only_deleted] =
            ["deleted", "deletedOnly"].map(|it| self.request.flag(it));
        move |is_deleted| {
            if only_deleted {
                is_deleted
            } else {
                with_deleted || !is_deleted
            }
        }
    }

    pub(super) fn subjects(&self) -> Result<Plan> {
        let prefix = self.subject_prefix(":*:");
        let lists = self.lists();
        let subjects = self.registry.subjects(&prefix).filter(|it| {
            lists(self.registry.versions(it, false).next_back().is_none())
                && self.permits(Action::Describe, it)
        });
        self.page(subjects, |it| it)
    }

    pub(super) fn schemas(&self) -> Result<Plan> {
        let prefix = self.subject_prefix("");
        let [with_deleted, only_latest] = ["deleted", "latestOnly"].map(|it| self.request.flag(it));
        let subjects = self
            .registry
            .subjects(&prefix)
            .filter(|it| self.permits(Action::Describe, it));
        let versions = subjects.flat_map(|subject| {
            let all = self.registry.versions(subject, with_deleted);
            let latest = all.clone().next_back().map(|it| it.number);
            all.filter(move |it| !only_latest || Some(it.number) == latest)
        });
        self.page(versions, fields)
    }

    pub(super) fn version_numbers(&self, subject: &str) -> Result<Plan> {
        self.authorize(Action::Describe, subject)?;
        let lists = self.lists();
        self.latest(subject, lists(true))?;
        let versions = self.registry.versions(subject, true);
        self.page(versions.filter(|it| lists(it.is_deleted)), |it| it.number)
    }

    /// Finds an id in the context of `subject`. An unqualified subject selects another context if
    /// only that has the id under its name.
    pub(super) fn by_id(&self, id: i32, subject: &str) -> Result<&'a Version> {
        let (mut context, name) = subject::split(subject);
        if context.is_empty()
            && !name.is_empty()
            && self.request.context.is_none()
            && self.registry.has_contexts()
        {
            let named = self
                .registry
                .with_id(id)
                .filter(|it| subject::split(&it.subject).1 == name);
            context = named.map(Version::context).min().unwrap_or(context);
        }
        self.first_visible(
            self.registry
                .with_id(id)
                .filter(|it| it.context() == context),
            &id.to_string(),
        )
    }

    pub(super) fn by_guid(&self, guid: Digest) -> Result<Plan> {
        self.show(
            self.first_visible(self.registry.with_guid(guid), &format_guid(guid))?,
            View::Definition,
        )
    }

    pub(super) fn ids_of_guid(&self, guid: Digest) -> Result<Plan> {
        let versions = self.registry.with_guid(guid).filter(|it| self.sees(it));
        self.page(
            BTreeSet::from_iter(versions.map(|it| (it.context(), it.id))),
            |(context, id)| json!({ "context": subject::context_name(context), "id": id }),
        )
    }

    fn first_visible(
        &self,
        versions: impl Iterator<Item = &'a Version>,
        id: &str,
    ) -> Result<&'a Version> {
        let mut versions = versions.peekable();
        if versions.peek().is_none() {
            return Err(Code::SchemaNotFound.because(format!("Schema {id} not found.")));
        }
        let message = "This request needs the permission Describe on the topic of a subject with this schema.";
        versions
            .find(|it| self.sees(it))
            .ok_or_else(|| Code::Denied.because(message))
    }

    pub(super) fn uses_of_id(&self, id: i32, subject: &str, with_versions: bool) -> Result<Plan> {
        let context = self.by_id(id, subject)?.context();
        let lists = self.lists();
        let versions = self
            .registry
            .with_id(id)
            .filter(|it| it.context() == context && lists(it.is_deleted) && self.sees(it));
        if with_versions {
            self.page(
                versions,
                |it| json!({ "subject": &*it.subject, "version": it.number }),
            )
        } else {
            self.page(BTreeSet::from_iter(versions.map(|it| &*it.subject)), |it| {
                it
            })
        }
    }

    pub(super) fn referenced_by(&self, subject: &str, selector: Selector) -> Result<Plan> {
        self.authorize(Action::Describe, subject)?;
        let version = self.select(subject, selector, selector != Selector::Latest)?;
        let referrers = self.registry.referrers(version).filter(|it| !it.is_deleted);
        self.page(BTreeSet::from_iter(referrers.map(|it| it.id)), |it| it)
    }

    pub(super) fn latest_with_metadata(&self, subject: &str) -> Result<Plan> {
        self.authorize(Action::Describe, subject)?;
        let with_deleted = self.request.flag("deleted");
        self.latest(subject, with_deleted)?;
        let wanted = BTreeSet::from_iter(self.request.all("key").zip(self.request.all("value")));
        for version in self.registry.versions(subject, with_deleted).rev() {
            let definition = &version.schema.definition;
            self.budget
                .spend(wanted.len() * definition.metadata.as_deref().map_or(1, str::len))?;
            if wanted
                .iter()
                .all(|(key, value)| property(definition, key).as_ref() == Some(value))
            {
                return self.show(version, View::Version);
            }
        }
        Err(Code::SchemaNotFound.because("No version has this metadata."))
    }
}
