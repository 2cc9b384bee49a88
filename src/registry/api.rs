//! Confluent's REST API as a function from the state and a request to a response and records.
//!
//! Invariants: planning changes nothing. The response is valid once the records are committed
//! directly after those from which the state was replayed.

mod compatibility;
mod deletion;
mod queries;
mod registration;
mod request;
mod settings;
#[cfg(test)]
pub(crate) mod tests;

use serde::Serialize;
use serde_json::json;

pub use self::request::Request;
use self::request::{Route, Selector};
use crate::error::{Code, Result};
use crate::format::Budget;
use crate::records::{ClusterValue, Key, Record, to_json};
use crate::state::{Registry, Version};
use crate::subject;

/// The ids that are skipped in a restored or copied topic, whose source may have issued more.
const ID_GAP: i32 = 100_000;
/// The highest id that a completely lost log is assumed to have had. Imported ids often start at
/// 100,001.
const LOST_LOG_ID: i32 = 1_000_000;

/// What a caller wants to do with a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Describe,
    Write,
    Delete,
    AlterConfigs,
}

/// The caller's rights, and the settings of the broker that serves the request.
pub struct Environment<'a> {
    /// Decides an action on a subject, or with `None` on a context or the whole registry.
    pub permits: &'a dyn Fn(Action, Option<&str>) -> bool,
    /// Returns `milena.registry.id.min`.
    pub id_min: &'a dyn Fn() -> i32,
    /// Returns `milena.registry.id.skip`.
    pub id_skip: &'a dyn Fn() -> i32,
    pub cluster_id: &'a str,
    pub state_bytes_max: usize,
    pub response_bytes_max: usize,
}

#[derive(Debug)]
pub struct Plan {
    pub response: String,
    /// They must be appended atomically.
    pub records: Vec<Record>,
}

impl Plan {
    fn reply(response: impl Serialize) -> Plan {
        Plan::change(response, Vec::new())
    }

    fn change(response: impl Serialize, records: Vec<Record>) -> Plan {
        Plan {
            response: to_json(response),
            records,
        }
    }
}

/// One request against one state.
struct Planner<'a> {
    registry: &'a Registry,
    request: &'a Request<'a>,
    environment: &'a Environment<'a>,
    budget: Budget,
    /// It is read once, so that the new id and the stored floor agree.
    id_skip: i32,
}

impl Registry {
    pub fn plan(&self, request: &Request<'_>, environment: &Environment<'_>) -> Result<Plan> {
        let planner = Planner {
            registry: self,
            request,
            environment,
            budget: Budget::default(),
            id_skip: (environment.id_skip)(),
        };
        let mut plan = planner.dispatch()?;
        if plan.records.is_empty() {
            return Ok(plan);
        }
        let is_needed_to_delete = request.is_deletion() || planner.changes_existing_mode();
        if self.bytes() > environment.state_bytes_max && !is_needed_to_delete {
            let message = "The registry is full. Delete subjects permanently, or raise milena.registry.bytes.max.";
            return Err(Code::NotPermitted.because(message));
        }
        if self
            .cluster
            .as_ref()
            .is_none_or(|it| it.cluster_id != environment.cluster_id)
            || planner.pending_skip() > 0
        {
            plan.records.push(Key::Cluster.with(ClusterValue {
                cluster_id: environment.cluster_id.to_owned(),
                id_floor: planner.id_floor(),
                id_skip: Some(planner.id_skip).filter(|total| *total > 0),
            }));
            // The previous registry's hard-deleted ids last only until the next compaction.
            plan.records
                .extend(self.last_ids.keys().map(|it| planner.last_id_record(it)));
        }
        Ok(plan)
    }

    /// Whether the whole registry is in the mode IMPORT, and so issues no ids.
    pub fn is_importing(&self) -> bool {
        let mode = self.settings(Key::Mode, "").filter(|it| it.0 == "mode");
        mode.last().is_some_and(|(_, mode)| mode == "IMPORT")
    }

    /// Whether a successful response to `request` would be the same with a newer state, except after
    /// a hard deletion. With contexts, a newer subject can select another one.
    pub fn is_final(&self, request: &Request<'_>) -> bool {
        match request.route {
            Route::Constant(_) | Route::ByGuid(_) => true,
            Route::ById(..) => !self.has_contexts() && !request.flag("fetchMaxId"),
            _ => false,
        }
    }
}

impl<'a> Planner<'a> {
    fn dispatch(&self) -> Result<Plan> {
        let given = &self.request.subject;
        let subject = &self.resolve_alias(given);
        match self.request.route {
            Route::Constant(json) => Ok(Plan {
                response: json.to_owned(),
                records: Vec::new(),
            }),
            Route::Contexts => self.contexts(),
            Route::Subjects => self.subjects(),
            Route::Schemas => self.schemas(),
            Route::ById(id, view) => self.show(self.by_id(id, subject)?, view),
            Route::ByGuid(guid) => self.by_guid(guid),
            Route::IdsOfGuid(guid) => self.ids_of_guid(guid),
            Route::SubjectsOfId(id) => self.uses_of_id(id, subject, false),
            Route::VersionsOfId(id) => self.uses_of_id(id, subject, true),
            Route::Versions => self.version_numbers(subject),
            Route::Version(selector, view) => self.in_any_context(subject, |subject| {
                self.authorize(Action::Describe, subject)?;
                self.show(
                    self.select(subject, selector, self.request.flag("deleted"))?,
                    view,
                )
            }),
            Route::WithMetadata => self.latest_with_metadata(subject),
            Route::ReferencedBy(selector) => self.referenced_by(subject, selector),
            Route::Register => self.register(subject),
            Route::Lookup => self.in_any_context(subject, |subject| self.lookup(subject)),
            Route::Test(selector) => self.test(subject, selector),
            Route::DeleteSubject => self.delete_subject(given),
            Route::DeleteVersion(selector) => self.delete_version(given, selector),
            Route::Get(setting) => self.get_setting(setting, given),
            Route::Put(setting) => self.put_setting(setting, given),
            Route::Delete(setting) => self.delete_setting(setting, given),
        }
    }

    /// Plans a read. An unqualified subject that the default context lacks is searched in the others,
    /// because a deserializer requests the references of a schema without its context.
    fn in_any_context(&self, subject: &str, plan: impl Fn(&str) -> Result<Plan>) -> Result<Plan> {
        let result = plan(subject);
        let is_unknown = result
            .as_ref()
            .is_err_and(|it| it.code == Code::SubjectNotFound)
            && self.latest(subject, true).is_err();
        if !is_unknown || self.request.context.is_some() || !subject::context(subject).is_empty() {
            return result;
        }
        let mut others = self.registry.last_ids.keys().filter_map(|prefix| {
            let qualified = format!("{prefix}{subject}");
            self.latest(&qualified, true).ok()?;
            plan(&qualified)
                .map(Some)
                .or_else(|error| match error.code {
                    Code::Unfinished | Code::TooLarge => Err(error),
                    _ => Ok(None),
                })
                .transpose()
        });
        others.next().unwrap_or(result)
    }

    fn permits(&self, action: Action, subject: &str) -> bool {
        (self.environment.permits)(
            action,
            Some(subject).filter(|it| !subject::split(it).1.is_empty()),
        )
    }

    fn authorize(&self, action: Action, subject: &str) -> Result<()> {
        if self.permits(action, subject) {
            return Ok(());
        }
        let resource = match subject::split(subject).1 {
            "" => "the cluster".to_owned(),
            _ => format!("the topic of subject '{subject}'"),
        };
        Err(Code::Denied.because(format!(
            "This request needs the permission {action:?} on {resource}."
        )))
    }

    fn latest(&self, subject: &str, with_deleted: bool) -> Result<&'a Version> {
        let latest = self.registry.versions(subject, with_deleted).next_back();
        latest
            .ok_or_else(|| Code::SubjectNotFound.because(format!("Subject '{subject}' not found.")))
    }

    fn select(&self, subject: &str, selector: Selector, with_deleted: bool) -> Result<&'a Version> {
        let latest = self.latest(subject, with_deleted)?;
        let Selector::Number(number) = selector else {
            return Ok(latest);
        };
        let found = self
            .registry
            .version(subject, number)
            .filter(|it| with_deleted || !it.is_deleted);
        found.ok_or_else(|| Code::VersionNotFound.because(format!("Version {number} not found.")))
    }

    /// Returns the number of ids that have yet to be skipped, because the log may have lost records.
    fn pending_skip(&self) -> i32 {
        let done = self.registry.cluster.as_ref().and_then(|it| it.id_skip);
        match self.id_skip.saturating_sub(done.unwrap_or(0)) {
            // The metadata is older than the log.
            ..0 => ID_GAP,
            pending => pending,
        }
    }

    fn id_floor(&self) -> i32 {
        let floor = self.id_floor_without_skip();
        match (self.pending_skip(), self.registry.highest_id()) {
            (0, _) => floor,
            (skip, 0) => floor.max(LOST_LOG_ID).saturating_add(skip),
            (skip, highest) => floor.max(highest).saturating_add(skip),
        }
    }

    fn id_floor_without_skip(&self) -> i32 {
        let configured = (self.environment.id_min)().saturating_sub(1);
        let after_gap = || self.registry.highest_id().saturating_add(ID_GAP);
        configured.max(match &self.registry.cluster {
            Some(last) if last.cluster_id == self.environment.cluster_id => last.id_floor,
            Some(_) => after_gap(),
            // A restored snapshot can be older than the first change by Milena.
            None if configured > 0 && !self.registry.last_ids.is_empty() => after_gap(),
            None => 0,
        })
    }

    fn last_id(&self, context: &str) -> i32 {
        self.registry.last_ids.get(context).copied().unwrap_or(0)
    }

    fn last_id_record(&self, context: &str) -> Record {
        Key::LastId(context.to_owned()).with(json!({ "id": self.last_id(context) }))
    }
}
