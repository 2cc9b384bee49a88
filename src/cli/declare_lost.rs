//! `milena storage declare-lost`: records that a log directory will never return.
//!
//! The broker reads the mark at its next start, so it may be running. Invariant: a directory that
//! the broker could still open is not marked.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use super::sources::SourceArguments;
use milena_config::ServerConfig;
use milena_storage::StorageError;
use milena_storage::disk::{Disk, SystemDisk};
use milena_storage::log_dir::{KnownDirectories, QUORUM_DIRECTORY, read_meta_properties};
use milena_wire::model::{DirectoryId, shown, shown_path};

/// The arguments of `milena storage declare-lost`.
#[derive(Debug, Args)]
pub(super) struct DeclareLostArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// The path or the id of the lost directory [default: list the directories]
    #[arg(long, value_name = "PATH|ID", allow_hyphen_values = true)]
    directory: Option<String>,
    /// Record the loss, instead of only showing its consequences
    #[arg(long, requires = "directory")]
    execute: bool,
    /// Accept an id that is not in the list, such as one from the broker's log
    #[arg(long, requires = "directory")]
    force: bool,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{} has no metadata; pass the configuration file of the broker, and mount its metadata directory", shown_path(.0))]
    NoMetadata(PathBuf),
    #[error("{} is not a known log directory of this broker; list them without --directory, and name a removed one by its id", shown(.0))]
    Unknown(String),
    #[error("{} is not lost, so nothing was changed; if its disk is failing, unmount it or remove it from log.dirs first", shown_path(.0))]
    Present(PathBuf),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Runs `milena storage declare-lost`.
pub(super) fn run(arguments: &DeclareLostArguments) -> ExitCode {
    let config = arguments.sources.read();
    match config.and_then(|it| declare(&it, arguments).map_err(|error| error.to_string())) {
        Ok(text) => super::print(&text),
        Err(message) => super::fail(&message),
    }
}

fn declare(config: &ServerConfig, arguments: &DeclareLostArguments) -> Result<String, Error> {
    let metadata = config.log_dirs.absolute_metadata();
    if !SystemDisk.exists(&metadata.join(QUORUM_DIRECTORY))? {
        return Err(Error::NoMetadata(metadata));
    }
    let mut known = KnownDirectories::read(&SystemDisk, &metadata)?;
    let mut present = BTreeMap::new();
    for path in config.log_dirs.absolute() {
        let properties = read_meta_properties(&SystemDisk, &path).ok().flatten();
        present.extend(properties.and_then(|it| Some((path, it.directory_id?))));
    }
    let Some(name) = &arguments.directory else {
        return Ok(list(&known, &present));
    };
    let path = std::path::absolute(name).unwrap_or_default();
    let id = known
        .by_path
        .get(&path)
        .or(present.get(&path))
        .copied()
        .or_else(|| name.parse().ok());
    let id = id.ok_or_else(|| Error::Unknown(name.clone()))?;
    if let Some((path, _)) = present.into_iter().find(|it| it.1 == id) {
        return Err(Error::Present(path));
    }
    let mut ids = known
        .by_path
        .values()
        .chain(&known.removed)
        .chain(&known.gone);
    if !arguments.force && !ids.any(|it| *it == id) {
        return Err(Error::Unknown(name.clone()));
    }
    let effect = "At its next start, the broker copies the partitions of that directory from their other replicas.\nPartitions without another replica start empty, and their records are lost.\n";
    if !arguments.execute {
        return Ok(format!(
            "This would declare the log directory {id} lost.\n{effect}Nothing was changed; add --execute.\n"
        ));
    }
    known.declare_lost(id);
    known.write(&SystemDisk, &metadata)?;
    Ok(format!("Declared the log directory {id} lost.\n{effect}"))
}

fn list(known: &KnownDirectories, present: &BTreeMap<PathBuf, DirectoryId>) -> String {
    let no_path = Path::new("-");
    let mut states = BTreeMap::new();
    states.extend(
        known
            .by_path
            .iter()
            .map(|(path, id)| (id, ("missing", &**path))),
    );
    states.extend(known.removed.iter().map(|id| (id, ("removed", no_path))));
    states.extend(known.gone.iter().map(|id| (id, ("lost", no_path))));
    states.extend(present.iter().map(|(path, id)| (id, ("present", &**path))));
    let mut text = format!("{:22}  STATE    PATH\n", "ID");
    for (id, (state, path)) in states {
        let _ = writeln!(text, "{id}  {state:7}  {}", shown_path(path));
    }
    text
}
