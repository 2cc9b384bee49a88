//! `milena storage info`: reports whether the directories of a configuration are formatted, in the
//! layout of `kafka-storage info`. It changes nothing, and the broker may be running.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::sources::SourceArguments;
use milena_storage::disk::SystemDisk;
use milena_storage::log_dir::{MetaProperties, read_meta_properties};
use milena_wire::CollectTree as _;

/// Prints the report. The status is 1 if it lists a problem.
pub(super) fn run(sources: &SourceArguments) -> ExitCode {
    let log_dirs = match sources.read() {
        Ok(config) => config.log_dirs,
        Err(message) => return super::fail(&message),
    };
    let mut directories: BTreeSet<PathBuf> = log_dirs.absolute().into_iter().collect_tree();
    directories.insert(log_dirs.absolute_metadata());
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let mut first: Option<MetaProperties> = None;
    for directory in &directories {
        let name = directory.display();
        if directory.is_dir() {
            found.push(name.to_string());
        }
        match (read(directory), &first) {
            (Err(problem), _) => problems.push(format!("{name} {problem}")),
            (Ok(meta), None) => first = Some(meta),
            (Ok(meta), Some(first)) if meta.cluster_id != first.cluster_id => {
                problems.push(format!("{name} belongs to cluster {}", meta.cluster_id));
            }
            (Ok(meta), Some(first)) if meta.node_id != first.node_id => {
                problems.push(format!("{name} belongs to node {}", meta.node_id));
            }
            (Ok(_), Some(_)) => {}
        }
    }
    let metadata = first.map_or_else(String::new, |meta| {
        let text = meta.to_text();
        let lines: BTreeSet<&str> = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .collect_tree();
        format!(
            "Found metadata: {{{}}}\n\n",
            Vec::from_iter(lines).join(", ")
        )
    });
    let status = super::print(&format!(
        "{}{metadata}{}",
        section(["log directory", "log directories"], &found),
        section(["problem", "problems"], &problems)
    ));
    if problems.is_empty() {
        status
    } else {
        ExitCode::FAILURE
    }
}

fn read(directory: &Path) -> Result<MetaProperties, String> {
    if !directory.exists() {
        return Err("does not exist".to_owned());
    }
    match read_meta_properties(&SystemDisk, directory) {
        Ok(Some(meta)) => Ok(meta),
        Ok(None) => Err("is not formatted.".to_owned()),
        Err(error) => Err(format!("cannot be read: {error}")),
    }
}

fn section([singular, plural]: [&str; 2], lines: &[String]) -> String {
    match lines {
        [] => String::new(),
        [line] => format!("Found {singular}:\n  {line}\n\n"),
        _ => format!("Found {plural}:\n  {}\n\n", lines.join("\n  ")),
    }
}
