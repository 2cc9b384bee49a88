//! Checks a new schema against the versions that its subject's level selects, and explains the result.

use serde_json::json;

use super::queries::property;
use super::request::Selector;
use super::settings::Config;
use super::{Action, Plan, Planner};
use crate::error::{ApiError, Code, Result};
use crate::format::{Check, Direction, Incompatibility};
use crate::protobuf::Imports;
use crate::schema::{Definition, Parsed};
use crate::state::Version;

impl<'a> Planner<'a> {
    /// Returns the versions to compare with, the newest first.
    fn predecessors(&self, subject: &str, new: &Definition, config: &Config) -> Vec<&'a Version> {
        let group = |definition| property(definition, config.group.as_ref()?);
        let own_group = group(new);
        let count = if config.level.ends_with("_TRANSITIVE") {
            usize::MAX
        } else {
            1
        };
        let versions = self.registry.versions(subject, false).rev();
        versions
            .filter(|it| own_group.is_none() || group(&it.schema.definition) == own_group)
            .take(count)
            .collect()
    }

    /// Returns the reasons for the first of `versions` that is incompatible.
    fn incompatibilities(
        &self,
        new: &Parsed,
        versions: &[&Version],
        config: &Config,
    ) -> Result<Vec<String>> {
        let directions: &[_] = match config.level.trim_end_matches("_TRANSITIVE") {
            "NONE" => return Ok(Vec::new()),
            "BACKWARD" => &[Direction::Backward],
            "FORWARD" => &[Direction::Forward],
            _ => &[Direction::Backward, Direction::Forward],
        };
        let mut messages = Vec::new();
        let mut imports = Imports::default();
        for version in versions {
            let number = version.number;
            let explain = |error: ApiError| {
                let advice = match error.code {
                    Code::TooLarge if versions.len() > 1 => {
                        ". Delete old versions, or use a level that is not transitive."
                    }
                    _ => "",
                };
                error.code.because(format!(
                    "Version {number} cannot be compared. {error}{advice}"
                ))
            };
            let old = self
                .registry
                .parse_version(version, &mut imports, &self.budget)
                .map_err(explain)?;
            for &direction in directions {
                let found = new
                    .check(
                        &old,
                        Check {
                            direction,
                            is_lenient: config.is_lenient,
                        },
                        &self.budget,
                    )
                    .map_err(|it| explain(it.into()))?;
                messages.extend(found.iter().map(|Incompatibility { kind, path, reason, remedy }| {
                    format!("{path}: {reason} ({kind}, against version {number}). To fix it, {remedy}.")
                }));
            }
            if !messages.is_empty() {
                break;
            }
        }
        Ok(messages)
    }

    pub(super) fn require_compatible(
        &self,
        subject: &str,
        new: &Parsed,
        definition: &Definition,
        config: &Config,
    ) -> Result<()> {
        let messages =
            self.incompatibilities(new, &self.predecessors(subject, definition, config), config)?;
        if messages.is_empty() {
            return Ok(());
        }
        // Clients match the start of this message.
        Err(Code::Incompatible.because(format!(
            "Schema being registered is incompatible with an earlier schema for subject '{subject}', whose level is {}. {}",
            config.level,
            messages.join(" ")
        )))
    }

    pub(super) fn test(&self, subject: &str, selector: Option<Selector>) -> Result<Plan> {
        self.authorize(Action::Describe, subject)?;
        let config = self.config(subject)?;
        let mut definition = self.submission(subject)?.definition;
        self.inherit(subject, &mut definition);
        let versions = match selector {
            None => self.predecessors(subject, &definition, &config),
            Some(Selector::Latest) => Vec::from_iter(self.latest(subject, false)),
            Some(number) => {
                let version = self.select(subject, number, false);
                vec![version.map_err(|error| Code::VersionNotFound.because(error.message))?]
            }
        };
        let new = self.parse_new(subject, &definition, &config)?;
        let messages = self.incompatibilities(&new, &versions, &config)?;
        let mut response = json!({ "is_compatible": messages.is_empty() });
        if self.request.flag("verbose") {
            response["messages"] = messages.into();
        }
        Ok(Plan::reply(response))
    }
}
