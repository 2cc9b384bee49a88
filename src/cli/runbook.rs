//! `milena runbook`: prints the steps that resolve a problem, from the manual in the binary.

use std::process::ExitCode;

use clap::Args;

use crate::selection::missing;
use milena_console::manual;
use milena_wire::model::health::Kind;

/// The arguments of `milena runbook`.
#[derive(Debug, Args)]
pub(super) struct RunbookArguments {
    /// Kind of problem, such as disk-full, or the path after "runbook:" in a message [default: all runbooks]
    #[arg(value_name = "PROBLEM")]
    problem: Option<String>,
}

pub(super) fn run(arguments: &RunbookArguments) -> ExitCode {
    let name = arguments.problem.as_deref().unwrap_or(manual::INDEX);
    let kind = Kind::ALL.iter().find(|kind| kind.name() == name);
    match manual::section(kind.map_or(name, |kind| kind.runbook())) {
        Some(text) => crate::print(text),
        None => {
            let kinds = Vec::from_iter(Kind::ALL.iter().map(|kind| kind.name().to_owned()));
            crate::fail(&missing("the runbook", name, &kinds))
        }
    }
}
