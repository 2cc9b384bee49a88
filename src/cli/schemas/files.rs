//! `milena schemas check` and `register`, which send a schema from a file.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::Command;
use crate::selection::missing;
use crate::session::{Done, Failure, read_text};
use crate::warn;
use milena_registry::client::{Reference, Schema, SchemaType, Verdict};

/// The exit statuses of `check`.
const REJECTED: u8 = 1;
const NO_VERDICT: u8 = 2;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    Avro,
    Protobuf,
    Json,
}

#[derive(Debug, Args)]
pub(super) struct FileArguments {
    /// File with the schema
    file: PathBuf,
    /// Subject, such as orders-value [default: the file's name without its extension]
    #[arg(short, long)]
    subject: Option<String>,
    /// Format of the schema [default: by the extension .avsc, .proto or .json]
    #[arg(long = "type", value_enum, value_name = "FORMAT", ignore_case = true)]
    kind: Option<Kind>,
    /// Registered schema for a type name, an import path or a $ref (repeatable) [default: those of the
    /// latest version, if the file needs any]
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]")]
    reference: Vec<Reference>,
}

impl FileArguments {
    fn subject(&self) -> String {
        self.subject.clone().unwrap_or_else(|| {
            self.file
                .file_stem()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned()
        })
    }

    fn schema(&self) -> Result<Schema, String> {
        let text = read_text(&self.file)?;
        if text.trim().is_empty() {
            return Err(format!("{} is empty", self.file.display()));
        }
        let json: Value = serde_json::from_str(&text).unwrap_or_default();
        // As a JSON Schema, it would be valid and accept every record.
        if json["schema"].is_string() && json["type"].is_null() {
            return Err(format!(
                "{} is a request or response of the REST API; save only the text of its field \"schema\"",
                self.file.display()
            ));
        }
        let extension = self
            .file
            .extension()
            .unwrap_or_default()
            .to_string_lossy()
            .to_lowercase();
        let kind = match (self.kind, &*extension) {
            (Some(Kind::Avro), _) | (None, "avsc") => SchemaType::Avro,
            (None, _) if matches!(json["type"].as_str(), Some("record" | "enum" | "fixed")) => {
                SchemaType::Avro
            }
            (Some(Kind::Protobuf), _) | (None, "proto") => SchemaType::Protobuf,
            (Some(Kind::Json), _) | (None, "json") => SchemaType::Json,
            _ => {
                return Err(format!(
                    "the format of {} is unknown; add --type avro, protobuf or json",
                    self.file.display()
                ));
            }
        };
        Ok(Schema {
            schema: Some(text),
            schema_type: Some(kind),
            references: Some(self.reference.clone()),
            ..Schema::default()
        })
    }
}

impl Command<'_> {
    pub(super) async fn check(&self, arguments: &FileArguments) -> Done {
        let is_compatible = self
            .print_verdict(arguments)
            .await
            .map_err(|it| it.with_status(NO_VERDICT))?;
        is_compatible
            .then_some(())
            .ok_or(Failure::stopped(REJECTED))
    }

    async fn schema(&self, arguments: &FileArguments) -> Result<Schema, Failure> {
        let mut schema = arguments.schema()?;
        let subject = arguments.subject();
        if let Some(version) = self
            .registry
            .complete_references(&subject, &mut schema)
            .await?
        {
            self.session
                .note(&format!("The references of version {version} apply."));
        }
        for warning in self.registry.warnings(&subject, &schema).await {
            warn(&warning);
        }
        Ok(schema)
    }

    async fn print_verdict(&self, arguments: &FileArguments) -> Result<bool, Failure> {
        let subject = arguments.subject();
        let schema = self.schema(arguments).await?;
        let verdict = self.registry.verdict(&subject, &schema).await?;
        if verdict.is_first {
            let message = missing("subject", &subject, &self.registry.subjects(false).await?);
            // A check against a guessed subject could never fail.
            if arguments.subject.is_none() {
                return Err(format!("name the subject with --subject; {message}").into());
            }
            warn(&message);
        }
        let Verdict {
            level,
            is_compatible,
            reasons,
            ..
        } = &verdict;
        let mut text = format!(
            "{} {} {subject} ({level}).",
            arguments.file.display(),
            verdict.predicate()
        );
        text.extend(reasons.iter().map(|it| format!("\n- {it}")));
        self.session.print_result(&text, &json!({ "subject": subject, "compatibility": level, "isCompatible": is_compatible, "reasons": reasons }));
        Ok(*is_compatible)
    }

    pub(super) async fn register(&self, arguments: &FileArguments) -> Done {
        let subject = arguments.subject();
        let response = self
            .registry
            .register(&subject, &self.schema(arguments).await?)
            .await?;
        let version = response["version"]
            .as_i64()
            .map_or("a version".to_owned(), |it| format!("version {it}"));
        self.session.print_result(
            &format!(
                "{} is {version} of {subject}, with the id {}.",
                arguments.file.display(),
                response["id"]
            ),
            &json!({ "subject": subject, "version": response["version"], "id": response["id"] }),
        );
        Ok(())
    }
}
