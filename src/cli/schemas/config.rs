//! `milena schemas config`, which shows and changes the settings of a subject or of the registry.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Value};

use super::Command;
use crate::session::Done;
use milena_registry::client::path;

#[derive(Debug, Args)]
pub(super) struct ConfigArguments {
    /// Subject [default: the whole registry]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// NONE, or BACKWARD, FORWARD or FULL, each optionally with _TRANSITIVE
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<String>,
    /// STRICT, or LENIENT to let a JSON Schema gain and lose optional properties
    #[arg(long)]
    policy: Option<String>,
    /// Whether schemas that differ only in their spelling count as the same
    #[arg(long, value_name = "BOOLEAN")]
    normalize: Option<bool>,
    /// Whether an Avro default must match the type of its field
    #[arg(long, value_name = "BOOLEAN")]
    validate_new_schemas: Option<bool>,
    /// READWRITE, READONLY, READONLY_OVERRIDE or IMPORT
    #[arg(long, conflicts_with_all = ["compatibility", "policy", "normalize", "validate_new_schemas"])]
    mode: Option<String>,
}

impl ConfigArguments {
    fn changes(&self) -> Map<String, Value> {
        let keyword = |text: &Option<String>| text.as_ref().map(|it| it.to_uppercase().into());
        let changes = [
            ("compatibility", keyword(&self.compatibility)),
            ("compatibilityPolicy", keyword(&self.policy)),
            ("normalize", self.normalize.map(Value::from)),
            (
                "validateNewSchemas",
                self.validate_new_schemas.map(Value::from),
            ),
            ("mode", keyword(&self.mode)),
        ];
        let given = changes
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));
        given.collect()
    }
}

impl Command<'_> {
    pub(super) async fn config(&self, arguments: &ConfigArguments) -> Done {
        let subject = arguments.subject.as_deref().unwrap_or_default();
        let mut settings = arguments.changes();
        if settings.is_empty() {
            let [level, mode] = self.registry.settings(subject).await?;
            let config = self.registry.config(subject).await?;
            settings = config.as_object().cloned().unwrap_or_default();
            settings.retain(|name, value| name != "compatibilityLevel" && !value.is_null());
            settings.insert("compatibility".to_owned(), level.into());
            settings.insert("mode".to_owned(), mode.into());
        } else {
            let route = if arguments.mode.is_some() {
                "PUT /mode/"
            } else {
                "PUT /config/"
            };
            self.registry.send(&path(route, subject), &settings).await?;
        }
        let lines = settings.iter().map(|(name, value)| match value {
            Value::String(text) => format!("{name}={text}"),
            other => format!("{name}={other}"),
        });
        let text = Vec::from_iter(lines).join("\n");
        self.session.print_result(&text, &settings.into());
        Ok(())
    }
}
