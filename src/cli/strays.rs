//! `milena log-dirs --list-strays` and `--remove-strays`: the partition directories that brokers do
//! not use.
//!
//! Invariant: only directories that the command has just listed are deleted, and only after a
//! confirmation.

use chrono::{DateTime, SecondsFormat};
use clap::Args;
use serde_json::{Value, json};

use super::session::{Done, Failure, Session};
use super::table::{NOTHING, Table, bytes};
use super::terminal;
use milena_client::ClientError;
use milena_wire::model::BrokerId;
use milena_wire::model::health::StrayDirectory;

/// The arguments of `milena log-dirs` that concern stray directories.
#[derive(Debug, Args)]
pub(super) struct StrayArguments {
    /// List the partition directories that the brokers do not use
    #[arg(long, conflicts_with_all = ["describe", "topic_list"])]
    list_strays: bool,
    /// Permanently delete those directories, after a confirmation
    #[arg(long, conflicts_with_all = ["describe", "topic_list", "list_strays"])]
    remove_strays: bool,
    /// Delete only the stray directory with this path (repeatable)
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// Delete without asking
    #[arg(long)]
    execute: bool,
}

type Strays = Vec<(BrokerId, StrayDirectory)>;

impl StrayArguments {
    /// Whether the command concerns stray directories.
    pub(super) fn is_selected(&self) -> bool {
        self.list_strays || self.remove_strays
    }

    pub(super) async fn run(&self, session: &Session, brokers: Option<Vec<BrokerId>>) -> Done {
        let strays = self.select(session, brokers).await?;
        print(session, &strays);
        if !self.remove_strays || strays.is_empty() {
            return Ok(());
        }
        session.name_cluster();
        let question = "Delete these directories? Their records cannot be recovered.";
        if !self.execute && !terminal::confirm(question) {
            return Err("nothing was deleted; confirm on a terminal, or add --execute".into());
        }
        for (broker, stray) in strays {
            let name = format!("{} on broker {broker}", stray.path);
            if stray.may_be_only_copy() && self.path.is_empty() {
                let why = "kept, because it may be the only copy; name it with --path to delete it";
                session.failed(name, &ClientError::Invalid(why.to_owned()));
                continue;
            }
            match session
                .admin
                .remove_stray_directory(broker, stray.path)
                .await
            {
                Ok(()) => session.note(&format!("deleted {}", name.escape_debug())),
                Err(error) => session.failed(name, &error),
            }
        }
        Ok(())
    }

    async fn select(
        &self,
        session: &Session,
        brokers: Option<Vec<BrokerId>>,
    ) -> Result<Strays, Failure> {
        let mut strays = Strays::new();
        for (broker, found) in session.admin.list_stray_directories(brokers).await? {
            match found {
                Ok(found) => strays.extend(found.into_iter().map(|stray| (broker, stray))),
                Err(error) => session.failed(format!("broker {broker}"), &error),
            }
        }
        let is_listed = |path: &String| strays.iter().any(|(_, stray)| stray.path == *path);
        if let Some(path) = self.path.iter().find(|path| !is_listed(path)) {
            return Err(format!(
                "{path} is not a stray directory, and nothing was deleted; `milena log-dirs --list-strays` shows the paths"
            )
            .into());
        }
        strays.retain(|(_, stray)| self.path.is_empty() || self.path.contains(&stray.path));
        Ok(strays)
    }
}

fn print(session: &Session, strays: &Strays) {
    let modified = |stray: &StrayDirectory| {
        let at = DateTime::from_timestamp_millis(stray.modified?.0)?;
        Some(at.to_rfc3339_opts(SecondsFormat::Secs, true))
    };
    if session.is_json() {
        let entries = strays.iter().map(|(broker, stray)| {
            json!({
                "broker": broker.0,
                "path": stray.path,
                "sizeBytes": stray.size_bytes,
                "modified": modified(stray),
                "reason": stray.reason,
            })
        });
        return session.print_json(&entries.collect::<Value>());
    }
    if strays.is_empty() {
        return session.note("No stray directories were found.");
    }
    let columns = ["BROKER", "PATH", "SIZE", "LAST-WRITE", "REASON"];
    let mut table = Table::new(&columns.map(|name| (name, 0)));
    for (broker, stray) in strays {
        table.row([
            broker.to_string(),
            stray.path.clone(),
            bytes(stray.size_bytes),
            modified(stray).unwrap_or_else(|| NOTHING.to_owned()),
            stray.reason.clone(),
        ]);
    }
    session.print_records(&table, &[]);
}
