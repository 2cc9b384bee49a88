//! `milena storage format`, the equivalent of `kafka-storage.sh format`.
//!
//! Formatting is optional, because Milena creates its directories on the first start. It is used to
//! choose the cluster id and to add the first SCRAM users, without which no client could
//! authenticate. Directories that are already formatted are never modified.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::features;
use super::sources::SourceArguments;
use super::users::credentials;
use milena_config::ServerConfig;
use milena_security::sasl::new_salt;
use milena_security::{ScramCredential, ScramMechanism};
use milena_server::broker::Environment;
use milena_server::broker::bootstrap_users::{self, BootstrapUser};
use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::log_dir::{
    MetaProperties, QUORUM_DIRECTORY, read_meta_properties, write_meta_properties,
};
use milena_wire::CollectTree as _;
use milena_wire::model::{Uuid, shown};

/// The arguments of `milena storage format`.
#[derive(Debug, Args)]
pub(super) struct FormatArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// Cluster ID, which must be the same on all nodes [default: chosen at the first start]
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Add an initial SCRAM user, as SCRAM-SHA-256=[name=alice,password=SECRET] (repeatable)
    #[arg(short = 'S', long, value_name = "USER")]
    add_scram: Vec<String>,
    /// Succeed without changes if the directories are already formatted
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// Kafka release for the initial feature levels; prints the command to apply any that are below
    /// the highest
    #[arg(short = 'r', long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// Initial level of one feature, handled like --release-version (repeatable)
    #[arg(short = 'f', long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// Initial voters, which must match controller.quorum.voters
    #[arg(short = 'I', long, value_name = "ID@HOST:PORT:DIRECTORY", value_delimiter = ',', conflicts_with_all = ["standalone", "no_initial_controllers"], value_parser = crate::typed_values::list_entry::<String>)]
    initial_controllers: Vec<String>,
    /// Accepted for compatibility; the voters come from the configuration
    #[arg(short = 's', long, hide = true)]
    standalone: bool,
    #[arg(short = 'N', long, hide = true)]
    no_initial_controllers: bool,
}

/// Formats the directories of a configuration.
pub(super) fn run(arguments: &FormatArguments) -> ExitCode {
    match format(arguments) {
        Ok(text) => super::print(&text),
        Err(message) => super::fail(&message),
    }
}

/// Prints a new cluster id.
pub(super) fn random_uuid() -> ExitCode {
    let id = Uuid::from_random((Environment::system().random)());
    super::print(&format!("{id}\n"))
}

fn format(arguments: &FormatArguments) -> Result<String, String> {
    let config = arguments.sources.read()?;
    let environment = Environment::system();
    let disk = environment.disk.as_ref();
    let users = users(&arguments.add_scram, &environment)?;
    check_initial_controllers(&arguments.initial_controllers, &config)?;
    let lower_levels = lower_feature_levels(arguments)?;
    let metadata = config.log_dirs.absolute_metadata();
    let found = read_meta_properties(disk, &metadata).map_err(message)?;
    if found.is_some() {
        let place = metadata.display();
        return if arguments.ignore_formatted {
            Ok(format!("{place} is already formatted\n"))
        } else {
            Err(format!(
                "{place} is already formatted; add --ignore-formatted to keep it, or delete it if its data is not needed"
            ))
        };
    }
    disk.create_dir_all(&metadata).map_err(message)?;
    if !users.is_empty() {
        bootstrap_users::write(disk, &metadata, users).map_err(message)?;
    }
    if let Some(cluster) = &arguments.cluster_id {
        name_cluster(disk, &config, cluster)?;
    }
    if !lower_levels.is_empty() {
        super::warn(&format!(
            "a new cluster starts at the highest feature levels; when it runs, set the requested ones with: milena features downgrade --feature {}",
            lower_levels.join(" --feature ")
        ));
    }
    Ok(format!("{} is formatted\n", metadata.display()))
}

/// Returns the requested levels, as `name=level`, that are lower than those of a new cluster.
fn lower_feature_levels(arguments: &FormatArguments) -> Result<Vec<String>, String> {
    /// Kafka's features for which Milena has no level to lower.
    const ABSENT: [&str; 1] = ["kraft.version"];
    let highest = features::of_latest_release();
    let release = arguments.release_version.as_deref();
    let mut levels = release
        .map(features::of_release)
        .transpose()?
        .unwrap_or_default();
    for text in &arguments.feature {
        let (name, level) = features::parse_level(text)?;
        if !highest
            .get(&name)
            .is_some_and(|max| (0..=*max).contains(&level))
        {
            let known = highest.iter().map(|(name, max)| format!("{name}={max}"));
            return Err(format!(
                "--feature {text} is not supported; the highest levels are {}",
                known.collect::<Vec<_>>().join(", ")
            ));
        }
        levels.insert(name, level);
    }
    levels.retain(|name, level| !ABSENT.contains(&&**name) && highest.get(name) != Some(&*level));
    Ok(levels
        .iter()
        .map(|(name, level)| format!("{name}={level}"))
        .collect())
}

/// Fails unless the configuration forms the quorum that `--initial-controllers` describes. Milena
/// takes its first voters from the configuration, so ignoring the option could start several
/// separate clusters.
fn check_initial_controllers(controllers: &[String], config: &ServerConfig) -> Result<(), String> {
    let mut voters = Vec::new();
    let mut ids = BTreeSet::new();
    for controller in controllers {
        let parsed = controller
            .trim()
            .rsplit_once(':')
            .and_then(|(voter, directory)| {
                directory.parse::<Uuid>().ok()?;
                Some((voter.split_once('@')?.0.parse::<i32>().ok()?, voter))
            });
        let (id, voter) = parsed.ok_or_else(|| {
            format!("--initial-controllers: {controller} is not ID@HOST:PORT:DIRECTORY")
        })?;
        ids.insert(id);
        voters.push(voter);
    }
    let quorum = config.quorum_nodes().map_err(|error| error.to_string())?;
    let configured: BTreeSet<i32> = if quorum.names_only_itself() {
        BTreeSet::from([config.node.id.0])
    } else {
        quorum.voters.keys().map(|id| id.0).collect_tree()
    };
    if ids.is_empty() || ids == configured {
        return Ok(());
    }
    Err(format!(
        "--initial-controllers does not match the configuration, from which Milena takes its first voters; set controller.quorum.voters={} on each of these nodes",
        voters.join(",")
    ))
}

fn message(error: StorageError) -> String {
    error.to_string()
}

/// Writes `meta.properties`, with the cluster id and node id, into every log directory that has
/// none.
fn name_cluster(disk: &dyn Disk, config: &ServerConfig, cluster: &str) -> Result<(), String> {
    if cluster.parse::<Uuid>().is_err() {
        return Err(format!(
            "invalid cluster id {cluster}; generate one with milena storage random-uuid"
        ));
    }
    let metadata = config.log_dirs.absolute_metadata();
    let quorum = metadata.join(QUORUM_DIRECTORY);
    let mut directories: Vec<PathBuf> = config.log_dirs.absolute();
    directories.retain(|directory| *directory != metadata);
    directories.push(metadata);
    let properties = MetaProperties {
        cluster_id: cluster.to_owned(),
        node_id: config.node.id,
        directory_id: None,
    };
    let mut unformatted = Vec::new();
    for directory in directories {
        match read_meta_properties(disk, &directory).map_err(message)? {
            None => unformatted.push(directory),
            Some(found) if (&*found.cluster_id, found.node_id) == (cluster, config.node.id) => {}
            Some(found) => {
                return Err(format!(
                    "{} belongs to node {} of cluster {}; correct --cluster-id or the configuration",
                    directory.display(),
                    found.node_id,
                    shown(&found.cluster_id)
                ));
            }
        }
    }
    disk.create_dir_all(&quorum).map_err(message)?;
    for directory in unformatted {
        disk.create_dir_all(&directory).map_err(message)?;
        write_meta_properties(disk, &directory, &properties).map_err(message)?;
    }
    Ok(())
}

pub(super) fn users(
    written: &[String],
    environment: &Environment,
) -> Result<Vec<BootstrapUser>, String> {
    let mut users = Vec::new();
    for text in written {
        for (name, item) in credentials(text)? {
            let mechanism = ScramMechanism::ALL
                .into_iter()
                .find(|mechanism| mechanism.name() == name);
            let mechanism = mechanism.ok_or_else(|| {
                format!("unknown SCRAM mechanism {name}: expected SCRAM-SHA-256 or SCRAM-SHA-512")
            })?;
            let user = item.name.filter(|user| !user.is_empty()).ok_or(
                "--add-scram requires a name, as in SCRAM-SHA-256=[name=alice,password=SECRET]",
            )?;
            let salt = new_salt((environment.random)());
            let credential =
                ScramCredential::of_password(mechanism, &item.password, salt, item.iterations);
            users.push((user, mechanism, credential));
        }
    }
    Ok(users)
}
