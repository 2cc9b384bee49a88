//! `milena schemas copy`: moves in from a running registry.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::Command;
use crate::session::{Done, Failure};
use crate::{print_error, registry, warn};
use milena_registry::client::Copied;

#[derive(Debug, Args)]
pub(super) struct CopyArguments {
    /// URL of the source, such as http://registry:8081
    #[arg(long, value_name = "URL")]
    from: String,
    /// Properties file for the source: basic.auth.user.info, bearer.auth.token and ssl.*
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// Only look for conflicts and for what would be rejected, and count what would be copied
    #[arg(long)]
    dry_run: bool,
}

impl Command<'_> {
    pub(super) async fn copy(&self, arguments: &CopyArguments) -> Done {
        let source = registry::at("--from", &arguments.from, arguments.from_config.as_deref())?;
        let contents = source.contents().await.inspect_err(|_| {
            self.session
                .note("The source cannot be read, so nothing was copied.")
        })?;
        let Copied {
            subjects,
            versions,
            added,
            failures,
        } = match self.registry.import(&contents, arguments.dry_run).await {
            Err(error) if error.status().is_none() && !arguments.dry_run => {
                return Err(Failure::undecided(format!(
                    "the copy may be incomplete; run the command again: {error}"
                )));
            }
            result => result?,
        };
        let action = if arguments.dry_run {
            "Would copy"
        } else {
            "Copied"
        };
        self.session.print_result(
            &format!("{action} {added} new versions. The source has {versions} versions in {subjects} subjects."),
            &json!({ "subjects": subjects, "versions": versions, "added": added, "failures": failures }),
        );
        for reason in contents.unparsable() {
            warn(&format!(
                "a schema is copied only as text, so it cannot be compared or decoded: {reason}"
            ));
        }
        for failure in &failures {
            print_error(failure);
        }
        if failures.is_empty() {
            return Ok(());
        }
        if arguments.dry_run {
            return Err("the copy would be incomplete. Correct the source first".into());
        }
        Err("the copy is incomplete, so the target stays in the mode IMPORT. Correct the source and run the command again, or accept the result with: milena schemas config --mode READWRITE".into())
    }
}
