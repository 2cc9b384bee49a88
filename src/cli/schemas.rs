//! `milena schemas`: lists, shows, compares, deletes and configures the subjects of a schema registry.

mod config;
mod copy;
mod files;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::registry::{Registry, RegistryArguments};
use crate::session::{self, Done, Session, SessionArguments};
use crate::table::Table;
use milena_registry::client::{Schema, optional, parse_id};
use milena_wire::model::shown;

/// The arguments of `milena schemas`.
#[derive(Debug, Args)]
pub(super) struct SchemasArguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    registry: RegistryArguments,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the subjects (the default action), or the versions of one.
    List {
        /// Subject whose versions to list
        subject: Option<String>,
        /// Include what is soft-deleted
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema. With --output json, also its id, references, metadata and rules.
    Show {
        /// Subject, such as orders-value
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// Version [default: the latest]
        version: Option<i32>,
        /// Select the schema by its id or GUID
        #[arg(long, conflicts_with = "version")]
        id: Option<String>,
    },
    /// Print the differences between two versions.
    Diff {
        /// Subject, such as orders-value
        subject: String,
        /// Older version [default: the one before the latest]
        old: Option<i32>,
        /// Newer version [default: the latest]
        new: Option<i32>,
    },
    /// Check whether a schema could become the next version of a subject, and explain why not.
    ///
    /// Changes nothing. The exit status is 0 if the schema is compatible, 1 if it is incompatible or
    /// invalid, and 2 if it could not be checked.
    Check(files::FileArguments),
    /// Register a schema as the next version of a subject.
    Register(files::FileArguments),
    /// Soft-delete a subject or one version. Its records stay readable.
    Delete {
        /// Subject, such as orders-value
        subject: String,
        /// Version [default: all]
        version: Option<i32>,
        /// Remove what is already soft-deleted. Its records can then no longer be decoded
        #[arg(long)]
        permanent: bool,
    },
    /// Show or change the compatibility level, the mode and the other settings.
    Config(config::ConfigArguments),
    /// Copy all schemas and settings from another registry, keeping ids and versions.
    ///
    /// The source is only read. Nothing is copied if the target uses one of its ids or versions for
    /// another schema. Run the command again to continue it, or to add newer schemas.
    Copy(copy::CopyArguments),
}

/// Runs `milena schemas`.
pub(super) fn run(arguments: &SchemasArguments) -> ExitCode {
    let command = async |session: &Session| {
        let it = Command {
            session,
            registry: arguments.registry.connect(session)?,
        };
        match arguments.action.as_ref().unwrap_or(&Action::List {
            subject: None,
            deleted: false,
        }) {
            Action::List {
                subject: None,
                deleted,
            } => it.subjects(*deleted).await,
            Action::List {
                subject: Some(subject),
                deleted,
            } => it.versions(subject, *deleted).await,
            Action::Show {
                subject,
                version,
                id,
            } => {
                it.show(
                    subject.as_deref().unwrap_or_default(),
                    *version,
                    id.as_deref(),
                )
                .await
            }
            Action::Diff { subject, old, new } => it.diff(subject, *old, *new).await,
            Action::Check(file) => it.check(file).await,
            Action::Register(file) => it.register(file).await,
            Action::Delete {
                subject,
                version,
                permanent,
            } => {
                if *permanent && !arguments.registry.has_url() {
                    session.name_cluster();
                }
                it.delete(subject, *version, *permanent).await
            }
            Action::Config(config) => it.config(config).await,
            Action::Copy(copy) => it.copy(copy).await,
        }
    };
    if arguments.registry.has_url() {
        session::run_unconnected(&arguments.session, command)
    } else {
        session::run(&arguments.session, &[], command)
    }
}

struct Command<'a> {
    session: &'a Session,
    registry: Registry,
}

impl Command<'_> {
    async fn subjects(&self, with_deleted: bool) -> Done {
        let subjects = self.registry.subjects(with_deleted).await?;
        if self.session.is_json() {
            self.session.print_json(&json!(subjects));
        } else {
            self.session.print(&String::from_iter(
                subjects.iter().map(|it| format!("{it}\n")),
            ));
        }
        Ok(())
    }

    async fn versions(&self, subject: &str, with_deleted: bool) -> Done {
        let live = optional(self.registry.versions(subject, false).await)?.unwrap_or_default();
        let mut table = Table::new(&[("VERSION", 0), ("ID", 0), ("FORMAT", 0), ("STATE", 0)]);
        for number in self.registry.versions(subject, with_deleted).await? {
            let schema = self.registry.version(subject, Some(number)).await?;
            let state = if live.contains(&number) {
                "live"
            } else {
                "deleted"
            };
            table.row([
                number.to_string(),
                schema.id.unwrap_or_default().to_string(),
                schema.kind().name().to_owned(),
                state.to_owned(),
            ]);
        }
        self.session.print_records(&table, &["VERSION", "ID"]);
        Ok(())
    }

    async fn show(&self, subject: &str, version: Option<i32>, id: Option<&str>) -> Done {
        let schema = match id {
            None => self.registry.version(subject, version).await?,
            Some(text) => {
                let id = parse_id(text).ok_or("--id must be a number or a GUID")?;
                let (subject, version) = self
                    .registry
                    .locate(id, subject)
                    .await?
                    .ok_or(format!("the registry has no schema {text}"))?;
                self.registry.version(&subject, Some(version)).await?
            }
        };
        self.session
            .print_result(schema.text().trim_end(), &json!(schema));
        Ok(())
    }

    async fn diff(&self, subject: &str, old: Option<i32>, new: Option<i32>) -> Done {
        let new = self.registry.version(subject, new).await?;
        let old = match old {
            Some(old) => old,
            None => self
                .registry
                .versions(subject, false)
                .await?
                .into_iter()
                .rfind(|it| Some(*it) < new.version)
                .ok_or(format!("{subject} has only one version"))?,
        };
        let old = self.registry.version(subject, Some(old)).await?;
        let changes = new.changes_since(&old);
        let label = |it: &Schema| {
            format!(
                "{} version {}",
                shown(subject),
                it.version.unwrap_or_default()
            )
        };
        let text = format!("--- {}\n+++ {}\n{changes}", label(&old), label(&new));
        self.session.print_result(
            text.trim_end(),
            &json!({ "old": old.version, "new": new.version, "diff": changes }),
        );
        Ok(())
    }

    async fn delete(&self, subject: &str, version: Option<i32>, is_permanent: bool) -> Done {
        let versions = match self.registry.delete(subject, version, is_permanent).await? {
            Value::Array(all) => all,
            one => vec![one],
        };
        let action = if is_permanent {
            "Permanently deleted"
        } else {
            "Soft-deleted"
        };
        let numbers = Vec::from_iter(versions.iter().map(Value::to_string)).join(", ");
        let noun = if versions.len() == 1 {
            "version"
        } else {
            "versions"
        };
        self.session.print_result(
            &format!("{action} {noun} {numbers} of {subject}."),
            &json!({ "deleted": versions }),
        );
        Ok(())
    }
}
