//! The configuration and the mode of a subject, of a context and of the registry.
//!
//! Invariant: a setting that is not enforced is rejected. If a taken-over topic has one, it blocks
//! new versions.

use serde_json::{Map, Value};

use super::request::{Route, Setting};
use super::{Action, Plan, Planner};
use crate::contracts::is_unset;
use crate::error::{Code, Result};
use crate::records::Key;
use crate::subject;

type Values = Map<String, Value>;

const LEVEL: &str = "compatibilityLevel";
const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];
const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];
const UNSUPPORTED: [&str; 6] = [
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
    "validateFields",
    "validateRules",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    Import,
}

/// The effective configuration for a request.
pub(super) struct Config {
    pub(super) level: &'static str,
    pub(super) normalizes: bool,
    pub(super) is_lenient: bool,
    pub(super) validates_defaults: bool,
    /// The metadata property within whose values versions must be compatible.
    pub(super) group: Option<String>,
    unsupported: Option<&'static str>,
}

impl Config {
    pub(super) fn check_supported(&self) -> Result<()> {
        self.unsupported.map_or(Ok(()), |name| {
            Err(Code::NotPermitted.because(format!(
                "The configuration has {name}, which Milena does not support. Remove it with DELETE /config or /config/SUBJECT."
            )))
        })
    }
}

fn unsupported(values: &Values) -> Option<&'static str> {
    UNSUPPORTED
        .into_iter()
        .find(|name| values.get(*name).is_some_and(|it| !is_unset(it)))
}

fn one_of(
    name: &str,
    value: Option<&Value>,
    choices: &[&'static str],
    code: Code,
) -> Result<&'static str> {
    let text = value.and_then(Value::as_str).unwrap_or_default();
    let choice = choices
        .iter()
        .copied()
        .find(|it| it.eq_ignore_ascii_case(text));
    choice.ok_or_else(|| {
        code.because(format!(
            "Invalid {name}. It must be one of {}.",
            choices.join(", ")
        ))
    })
}

impl Setting {
    fn key(self) -> fn(String) -> Key {
        match self {
            Setting::Config => Key::Config,
            Setting::Mode => Key::Mode,
        }
    }
}

impl Planner<'_> {
    fn effective(&self, setting: Setting, subject: &str) -> Values {
        let (name, default) = match setting {
            Setting::Config => (LEVEL, LEVELS[0]),
            Setting::Mode => ("mode", MODES[0]),
        };
        let mut values = Values::from_iter([(name.to_owned(), default.into())]);
        for (name, value) in self.registry.settings(setting.key(), subject) {
            if values
                .get("mode")
                .is_none_or(|mode| mode != "READONLY_OVERRIDE")
            {
                values.insert(name.clone(), value.clone());
            }
        }
        values
    }

    fn own(&self, setting: Setting, subject: &str) -> Option<&Values> {
        self.registry
            .own_settings(&setting.key()(subject.to_owned()))
    }

    pub(super) fn config(&self, subject: &str) -> Result<Config> {
        let values = self.effective(Setting::Config, subject);
        let text = |name| values.get(name).and_then(Value::as_str);
        Ok(Config {
            level: one_of(
                "stored compatibility level",
                values.get(LEVEL),
                &LEVELS,
                Code::InvalidConfig,
            )?,
            normalizes: self.request.flag("normalize")
                || values.get("normalize") == Some(&true.into()),
            is_lenient: text("compatibilityPolicy") == Some("LENIENT"),
            validates_defaults: values.get("validateNewSchemas") == Some(&true.into()),
            group: text("compatibilityGroup").map(str::to_owned),
            unsupported: unsupported(&values),
        })
    }

    pub(super) fn mode(&self, subject: &str) -> Mode {
        match self.effective(Setting::Mode, subject)["mode"].as_str() {
            Some("READWRITE") => Mode::ReadWrite,
            Some("IMPORT") => Mode::Import,
            _ => Mode::ReadOnly,
        }
    }

    pub(super) fn check_writable(&self, subject: &str) -> Result<()> {
        if self.mode(subject) == Mode::ReadOnly {
            return Err(
                Code::NotPermitted.because("The subject or the registry is in read-only mode.")
            );
        }
        Ok(())
    }

    pub(super) fn changes_existing_mode(&self) -> bool {
        self.request.route == Route::Put(Setting::Mode)
            && self.own(Setting::Mode, &self.request.subject).is_some()
    }

    pub(super) fn resolve_alias(&self, subject: &str) -> String {
        let (context, name) = subject::split(subject);
        match self
            .own(Setting::Config, subject)
            .and_then(|it| it.get("alias")?.as_str())
        {
            Some(alias) if !alias.is_empty() && !name.is_empty() => {
                subject::qualify(context, alias)
            }
            _ => subject.to_owned(),
        }
    }

    pub(super) fn get_setting(&self, setting: Setting, subject: &str) -> Result<Plan> {
        if !subject::split(subject).1.is_empty() {
            self.authorize(Action::Describe, subject)?;
            if self.own(setting, subject).is_none() && !self.request.flag("defaultToGlobal") {
                let (code, name) = match setting {
                    Setting::Config => (Code::NoSubjectConfig, "configuration"),
                    Setting::Mode => (Code::NoSubjectMode, "mode"),
                };
                return Err(code.because(format!("Subject '{subject}' has no {name} of its own.")));
            }
        }
        Ok(Plan::reply(self.effective(setting, subject)))
    }

    fn authorize_change(&self, setting: Setting, subject: &str) -> Result<()> {
        self.authorize(Action::AlterConfigs, subject)?;
        match setting {
            Setting::Config => self.check_writable(subject),
            Setting::Mode => Ok(()),
        }
    }

    pub(super) fn put_setting(&self, setting: Setting, subject: &str) -> Result<Plan> {
        self.authorize_change(setting, subject)?;
        subject::validate(subject)?;
        let changes = match setting {
            Setting::Config => config_changes(self.request.body(Code::InvalidConfig)?)?,
            Setting::Mode => self.mode_change(subject)?,
        };
        // The subject's producers would register their schemas under the target.
        if let Some(alias) = changes
            .get("alias")
            .and_then(Value::as_str)
            .filter(|it| !it.is_empty())
        {
            self.authorize(
                Action::Write,
                &subject::qualify(subject::context(subject), alias),
            )?;
        }
        let own = self.own(setting, subject);
        let mut values = own.cloned().unwrap_or_default();
        for (name, value) in &changes {
            let name = if name == "compatibility" { LEVEL } else { name };
            values.insert(name.to_owned(), value.clone());
        }
        if own == Some(&values) {
            return Ok(Plan::reply(changes));
        }
        values.extend((!subject.is_empty()).then(|| ("subject".to_owned(), subject.into())));
        Ok(Plan::change(
            changes,
            vec![setting.key()(subject.to_owned()).with(values)],
        ))
    }

    fn mode_change(&self, scope: &str) -> Result<Values> {
        let body: Values = self.request.body(Code::InvalidMode)?;
        let mode = one_of("mode", body.get("mode"), &MODES, Code::InvalidMode)?;
        let is_context = subject::split(scope).1.is_empty();
        let is_live = |it: &str| (is_context || it == scope) && self.latest(it, false).is_ok();
        if mode == "IMPORT"
            && self.mode(scope) != Mode::Import
            && !self.request.flag("force")
            && self.registry.subjects(scope).any(is_live)
        {
            return Err(Code::NotPermitted
                .because("There are schemas already. Add force=true to import beside them."));
        }
        Ok(Values::from_iter([("mode".to_owned(), mode.into())]))
    }

    pub(super) fn delete_setting(&self, setting: Setting, subject: &str) -> Result<Plan> {
        self.authorize_change(setting, subject)?;
        let previous = self.effective(setting, subject);
        match self.own(setting, subject) {
            Some(_) => Ok(Plan::change(
                previous,
                self.registry
                    .tombstones(&setting.key()(subject.to_owned()))
                    .collect(),
            )),
            None if subject::split(subject).1.is_empty() => Ok(Plan::reply(previous)),
            None => {
                Err(Code::SubjectNotFound
                    .because(format!("Subject '{subject}' has no such setting.")))
            }
        }
    }
}

/// Validates the body of `PUT /config`. An unknown field passes only if it is unset.
fn config_changes(mut body: Values) -> Result<Values> {
    let invalid = |message: String| Err(Code::InvalidConfig.because(message));
    // Some clients send the fields of a response back.
    body.remove("subject");
    if let Some(level) = body.remove(LEVEL).filter(|it| !is_unset(it))
        && body.get("compatibility").is_none_or(is_unset)
    {
        body.insert("compatibility".to_owned(), level);
    }
    let mut changes = Values::new();
    for (name, value) in body {
        let choose = |name, choices| one_of(name, Some(&value), choices, Code::InvalidConfig);
        let value = match (&*name, &value) {
            (_, Value::Null) => continue,
            ("compatibility", _) => choose("compatibility level", &LEVELS)?.into(),
            ("compatibilityPolicy", _) => {
                choose("compatibility policy", &["STRICT", "LENIENT"])?.into()
            }
            ("normalize" | "validateNewSchemas", Value::Bool(_))
            | ("validateFields" | "validateRules", Value::Bool(false)) => value,
            ("alias" | "compatibilityGroup", Value::String(text))
                if subject::validate(text).is_ok() =>
            {
                value
            }
            ("normalize" | "validateNewSchemas" | "alias" | "compatibilityGroup", _) => {
                return invalid(format!("The {name} is invalid."));
            }
            _ if is_unset(&value) => continue,
            _ => return invalid(format!("Milena does not support {name:.100}.")),
        };
        changes.insert(name, value);
    }
    if changes.is_empty() {
        return invalid(
            r#"The body has no setting, such as {"compatibility": "FULL"}."#.to_owned(),
        );
    }
    Ok(changes)
}
