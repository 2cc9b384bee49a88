//! `milena storage recover-quorum`: makes a stopped controller the only voter of a quorum that has
//! lost its majority, or prepares another surviving node to rejoin that quorum.
//!
//! Invariants: the command prints its plan first, and executes it only after a confirmation. It
//! holds the lock of the metadata directory, keeps a backup of the log, and changes no partition.

use std::fmt::Write as _;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;

use super::sources::SourceArguments;
use milena_actors::runtime::clock::Clock;
use milena_config::{ConfigError, QuorumNodes, ServerConfig};
use milena_metadata::Image;
use milena_quorum::raft::recovery::{
    LogPosition, RecoveryError, SurvivingLog, backup_path, copy_log, set_log_aside,
};
use milena_server::broker::Environment;
use milena_storage::StorageError;
use milena_storage::disk::{Disk, SystemDisk};
use milena_storage::log_dir::{
    CLEAN_SHUTDOWN_FILE, MetaProperties, QUORUM_DIRECTORY, epoch_of_this_boot, find_use, lock,
    read_meta_properties, write_meta_properties,
};
use milena_wire::model::{BrokerId, ClusterId, Uuid, shown};

/// How long to wait for a connection to another controller.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of partitions that the plan names.
const NAMED_MAX: usize = 10;

/// The arguments of `milena storage recover-quorum`.
#[derive(Debug, Args)]
pub(super) struct RecoverQuorumArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// Recover from another node's log: a directory with copies of its meta.properties and quorum/
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Set this node's metadata log aside, or replace a lost one, and keep its partitions, so that
    /// it can join the quorum. With the position that the recovery printed, a newer log is refused
    #[arg(
        long,
        value_name = "EPOCH:OFFSET",
        require_equals = true,
        conflicts_with = "from"
    )]
    #[expect(clippy::option_option, reason = "clap's form of an optional value")]
    rejoin: Option<Option<LogPosition>>,
    /// Execute the plan, after asking for confirmation
    #[arg(long)]
    execute: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "execute")]
    force: bool,
}

/// Why the command did not complete.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// A precondition is not met; the message names it.
    #[error("{0}; nothing was changed")]
    Refused(String),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("{0}; correct that and repeat the command before starting the node")]
    Storage(#[from] StorageError),
    #[error("{0}; correct that and repeat the command before starting the node")]
    Log(#[from] RecoveryError),
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, Error> {
    Err(Error::Refused(reason.into()))
}

/// The stopped node on which the command runs.
struct Node {
    disk: Arc<dyn Disk>,
    id: BrokerId,
    quorum: QuorumNodes,
    /// The metadata directory.
    metadata: PathBuf,
    log_dirs: Vec<PathBuf>,
    /// Where its log is kept.
    backup: PathBuf,
}

/// Runs `milena storage recover-quorum`.
pub(super) fn run(arguments: &RecoverQuorumArguments) -> ExitCode {
    let config = match arguments.sources.read() {
        Ok(config) => config,
        Err(message) => return super::fail(&message),
    };
    match run_locked(&config, arguments) {
        Ok(text) => super::print(&text),
        Err(error) => super::fail(&error.to_string()),
    }
}

fn run_locked(config: &ServerConfig, arguments: &RecoverQuorumArguments) -> Result<String, Error> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let metadata = config.log_dirs.absolute_metadata();
    if arguments.from.is_none() && arguments.rejoin.is_none() && !disk.exists(&metadata)? {
        return refuse(no_log(&metadata));
    }
    // A dry run creates no directory, because its disk may only be unmounted.
    if arguments.execute {
        disk.create_dir_all(&metadata)?;
    }
    let lock = disk
        .exists(&metadata)?
        .then(|| lock(&*disk, &metadata))
        .transpose()?;
    if matches!(lock, Some(None)) {
        let path = metadata.display();
        return refuse(format!("{path} is in use; stop the node first"));
    }
    let node = Node {
        id: config.node.id,
        quorum: config.quorum_nodes()?,
        log_dirs: config.log_dirs.absolute(),
        backup: backup_path(&*disk, &metadata)?,
        metadata,
        disk,
    };
    match arguments.rejoin {
        Some(position) => rejoin(&node, position, arguments),
        None => recover(&node, arguments),
    }
}

fn no_log(metadata: &Path) -> String {
    format!(
        "{} has no metadata log; run the command on a node that has kept its disk, or pass a copy of that node's metadata directory with --from",
        metadata.display()
    )
}

fn recover(node: &Node, arguments: &RecoverQuorumArguments) -> Result<String, Error> {
    let source = arguments.from.as_ref().unwrap_or(&node.metadata);
    let Some(log) = SurvivingLog::read(&node.disk, source)? else {
        return refuse(no_log(source));
    };
    let Some(MetaProperties { cluster_id, .. }) = read_meta_properties(&*node.disk, source)? else {
        return refuse(format!("{} has no meta.properties", source.display()));
    };
    super::print_part(&describe(source, &cluster_id, &log));
    let Some(address) = &node.quorum.address else {
        let reason = format!(
            "node {} has no controller listener, so it cannot be the voter. If its log is the newest, copy its meta.properties and quorum/ to a controller, and run this command there with --from",
            node.id
        );
        return if arguments.execute {
            refuse(reason)
        } else {
            Ok(format!("{reason}.\n"))
        };
    };
    node.check_cluster(&cluster_id)?;
    node.check_log(&log, arguments.from.is_some())?;
    let has_log = node.has_log()?;
    super::print_part(&plan(node, &log, has_log));
    if !arguments.execute {
        return Ok(DRY_RUN.to_owned());
    }
    check_stopped(node.id, &log)?;
    confirm(arguments)?;
    if has_log {
        copy_log(&*node.disk, &node.metadata, &node.backup)?;
    }
    node.format(cluster_id)?;
    log.recover(
        &node.disk,
        &node.metadata,
        node.id,
        &address.to_string(),
        Clock::system().wall(),
    )?;
    Ok(format!(
        "Node {} is now the only voter, and deletion is on hold. Brokers before version 0.3.0 ignore the hold, so upgrade them first. Next:\n  \
         1. Start this node.\n  \
         2. On every other node that has kept its disk, run this command with --rejoin={} --execute, and start that node.\n  \
         3. Start the nodes that have lost their disks.\n  \
         4. For partitions that stay offline, run: milena elect-leaders --election-type unclean --all-topic-partitions --dry-run\n  \
         5. Lift the hold, which first lists any pending decisions: milena cluster hold --lift\n",
        node.id, log.position
    ))
}

const DRY_RUN: &str = "Dry run: nothing was changed. To execute this plan, add --execute.\n";

impl Node {
    fn has_log(&self) -> Result<bool, StorageError> {
        self.disk.exists(&self.metadata.join(QUORUM_DIRECTORY))
    }

    /// Returns the cluster of the first directory that is formatted.
    fn cluster_id(&self) -> Result<Option<ClusterId>, StorageError> {
        for directory in std::iter::once(&self.metadata).chain(&self.log_dirs) {
            if let Some(owner) = read_meta_properties(&*self.disk, directory)? {
                return Ok(Some(owner.cluster_id));
            }
        }
        Ok(None)
    }

    /// Whether the node's machine may have lost power while it ran.
    fn may_lack_records(&self) -> bool {
        self.log_dirs.iter().any(|directory| {
            let marker = directory.join(CLEAN_SHUTDOWN_FILE);
            !self.disk.exists(&marker).unwrap_or(false)
                && epoch_of_this_boot(&*self.disk, directory).is_none()
        })
    }

    /// Refuses directories of another node or cluster, such as one that empty controllers created.
    fn check_cluster(&self, cluster: &ClusterId) -> Result<(), Error> {
        for directory in std::iter::once(&self.metadata).chain(&self.log_dirs) {
            let path = directory.display();
            match read_meta_properties(&*self.disk, directory)? {
                Some(owner) if owner.node_id != self.id => {
                    let found = owner.node_id;
                    return refuse(format!(
                        "{path} belongs to node {found}; use the configuration of that node"
                    ));
                }
                Some(owner) if owner.cluster_id != *cluster => {
                    let found = shown(&owner.cluster_id);
                    return refuse(format!(
                        "{path} belongs to cluster {found}; if the controllers created that cluster after losing their disks, rename the directory on each of them and repeat the command"
                    ));
                }
                None if find_use(&*self.disk, directory)?.is_some() => {
                    return refuse(format!("{path} has data but no meta.properties"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Refuses a recovery that is unnecessary, or that would replace a newer log.
    fn check_log(&self, log: &SurvivingLog, is_copy: bool) -> Result<(), Error> {
        if !is_copy && is_only_voter(self.id, log) {
            return refuse(format!(
                "node {} is already the only voter, and elects itself when it starts; if its log is outdated, start it with milena.deletion.hold=true",
                self.id
            ));
        }
        if is_copy
            && let Some(own) = SurvivingLog::read(&self.disk, &self.metadata)?
            && own.position > log.position
        {
            return refuse(format!(
                "this node's own log is newer, at position {}; omit --from",
                own.position
            ));
        }
        Ok(())
    }

    /// Gives an empty metadata directory the id of the recovered cluster.
    fn format(&self, cluster_id: ClusterId) -> Result<(), StorageError> {
        if read_meta_properties(&*self.disk, &self.metadata)?.is_some() {
            return Ok(());
        }
        let properties = MetaProperties {
            cluster_id,
            node_id: self.id,
            directory_id: Some(Uuid::from_random((Environment::system().random)())),
        };
        write_meta_properties(&*self.disk, &self.metadata, &properties)
    }
}

fn is_only_voter(node: BrokerId, log: &SurvivingLog) -> bool {
    log.voters.iter().eq([&node]) && !log.is_catching_up
}

/// Refuses while another controller accepts connections, because the quorum may then be intact.
fn check_stopped(own_id: BrokerId, log: &SurvivingLog) -> Result<(), Error> {
    for (id, address) in log.members.iter().filter(|(id, _)| **id != own_id) {
        let mut resolved = address.to_socket_addrs().into_iter().flatten();
        if resolved.any(|at| TcpStream::connect_timeout(&at, PROBE_TIMEOUT).is_ok()) {
            return refuse(format!(
                "node {id} accepts connections at {}; stop all nodes of the cluster first",
                shown(address)
            ));
        }
    }
    Ok(())
}

fn confirm(arguments: &RecoverQuorumArguments) -> Result<(), Error> {
    if arguments.force {
        return Ok(());
    }
    super::print_part("Type yes to continue: ");
    let mut answer = String::new();
    if std::io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes" {
        return Ok(());
    }
    refuse("not confirmed (--force skips the confirmation)")
}

fn list(ids: impl Iterator<Item = BrokerId>) -> String {
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    if ids.is_empty() {
        return "none".to_owned();
    }
    ids.join(", ")
}

fn describe(directory: &Path, cluster: &ClusterId, log: &SurvivingLog) -> String {
    let image = &log.image;
    let observers = log.members.keys().filter(|id| !log.voters.contains(id));
    let partitions: usize = image.topics.values().map(|it| it.partitions.len()).sum();
    let incomplete = if log.is_catching_up {
        " (incomplete: the node was still copying the log)"
    } else {
        ""
    };
    format!(
        "Metadata log: {}\nCluster ID:   {}\nPosition:     {}{incomplete}\nVoters:       {}\n\
         Observers:    {}\nBrokers:      {}\nTopics:       {}, with {partitions} partitions\n\n",
        directory.join(QUORUM_DIRECTORY).display(),
        shown(cluster),
        log.position,
        list(log.voters.iter().copied()),
        list(observers.copied()),
        list(image.brokers.keys().copied()),
        image.topics.size(),
    )
}

fn plan(node: &Node, log: &SurvivingLog, has_log: bool) -> String {
    let mut text = "Plan:\n".to_owned();
    if has_log {
        let backup = node.backup.display();
        let _ = writeln!(text, "  - Copy this node's metadata log to {backup}.");
    }
    let _ = write!(
        text,
        "  - Make node {} the only voter. The cluster ID and all partition data stay unchanged.\n  \
         - Put deletion on hold, because an outdated topic configuration could delete records.\n  \
         - Fence all brokers, and skip the producer ids, schema ids and leader epochs that lost entries may have used.\n\n\
         What may be lost:\n  \
         - Metadata changes after position {}: topics, partitions, configurations, ACLs, users, reassignments, ISR changes\n    \
         and uploads to tiered storage. Run this command on every surviving node, and recover from the greatest position.\n  \
         - If this log is outdated, a stale replica can become a leader, and the others then truncate newer records and set them aside.\n",
        node.id, log.position
    );
    let (of_others, unverified) = partitions_at_risk(node, &log.image);
    if !of_others.is_empty() {
        let _ = writeln!(
            text,
            "  - Partitions without an in-sync replica on this node: {}. Each stays offline until one of its brokers\n    \
             returns with its data: {}",
            of_others.len(),
            first_few(&of_others)
        );
    }
    if !unverified.is_empty() {
        let _ = writeln!(
            text,
            "  - Partitions that may lack their newest records on this node, because it was not shut down cleanly: {}.\n    \
             If no other in-sync replica returns with its data, each needs an unclean election, which chooses the most\n    \
             complete replica: {}",
            unverified.len(),
            first_few(&unverified)
        );
    }
    text + "\n"
}

fn first_few(partitions: &[String]) -> String {
    let more = if partitions.len() > NAMED_MAX {
        ", ..."
    } else {
        ""
    };
    partitions[..partitions.len().min(NAMED_MAX)].join(", ") + more
}

/// Returns the partitions that `node` cannot lead, and those that it cannot lead because it may have
/// lost power. Each has the brokers that were in sync.
fn partitions_at_risk(node: &Node, image: &Image) -> (Vec<String>, Vec<String>) {
    let directory_id = |path: &PathBuf| read_meta_properties(&*node.disk, path).ok()??.directory_id;
    let kept: Vec<Uuid> = node.log_dirs.iter().filter_map(directory_id).collect();
    let registration = image.brokers.get(&node.id);
    let has_kept_all =
        registration.is_some_and(|it| it.directories.iter().all(|id| kept.contains(id)));
    let may_lack_records = node.may_lack_records();
    let mut of_others = Vec::new();
    let mut unverified = Vec::new();
    let mut topics: Vec<_> = image.topics.values().collect();
    topics.sort_by_key(|topic| (topic.is_internal(), &topic.name));
    for topic in topics {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let brokers = [&*partition.isr, &partition.special().eligible].concat();
            let name = format!("{}-{index} [{}]", topic.name, list(brokers.iter().copied()));
            let has_data = has_kept_all || kept.contains(&partition.directory_of(node.id));
            if !has_data || !brokers.contains(&node.id) {
                of_others.push(name);
            } else if may_lack_records && brokers.len() > 1 {
                unverified.push(name);
            }
        }
    }
    (of_others, unverified)
}

fn rejoin(
    node: &Node,
    recovered: Option<LogPosition>,
    arguments: &RecoverQuorumArguments,
) -> Result<String, Error> {
    let Some(cluster_id) = node.cluster_id()? else {
        return refuse("this node has no data, and can be started as it is");
    };
    node.check_cluster(&cluster_id)?;
    if node.quorum.names_only_itself() {
        return refuse(
            "the configuration names no other node, so this one would create a new cluster; add the recovered controller to controller.quorum.bootstrap.servers",
        );
    }
    let loss = match SurvivingLog::read(&node.disk, &node.metadata) {
        Ok(None) if node.has_log()? => {
            return Ok("This node's metadata log is already empty. Start the node.\n".to_owned());
        }
        // The metadata disk is new, or an earlier run was interrupted after it had moved the log.
        Ok(None) => return rejoin_without_log(node, arguments),
        Ok(Some(log)) => {
            super::print_part(&describe(&node.metadata, &cluster_id, &log));
            loss_by_rejoining(node.id, &log, recovered)?
        }
        Err(error) => format!("unknown, because the log cannot be read: {error}"),
    };
    super::print_part(&format!(
        "Plan:\n  - Move this node's metadata log to {}. All partition data stays unchanged.\n  \
         - At its next start, the node replicates the metadata from the recovered quorum.\n\n\
         What may be lost: {loss}.\n\n",
        node.backup.display()
    ));
    if !arguments.execute {
        return Ok(DRY_RUN.to_owned());
    }
    confirm(arguments)?;
    set_log_aside(&*node.disk, &node.metadata, &node.backup)?;
    Ok("Start this node after the recovered controller.\n".to_owned())
}

/// Creates an empty metadata log, without which a node that has partitions refuses to start.
fn rejoin_without_log(node: &Node, arguments: &RecoverQuorumArguments) -> Result<String, Error> {
    super::print_part(&format!(
        "Plan:\n  - Create an empty metadata log in {}. All partition data stays unchanged.\n  \
         - At its next start, the node replicates the metadata from the quorum.\n\n\
         What may be lost: nothing. If the metadata disk is only not mounted, mount it instead.\n\n",
        node.metadata.display()
    ));
    if !arguments.execute {
        return Ok(DRY_RUN.to_owned());
    }
    confirm(arguments)?;
    set_log_aside(&*node.disk, &node.metadata, &node.backup)?;
    Ok("Start this node.\n".to_owned())
}

/// Describes what is lost by setting `log` aside, or refuses to do that.
fn loss_by_rejoining(
    node: BrokerId,
    log: &SurvivingLog,
    recovered: Option<LogPosition>,
) -> Result<String, Error> {
    match recovered {
        Some(recovered) if log.position.is_recovered_from(recovered) => refuse(format!(
            "this node already belongs to a recovered quorum. If that was the latest recovery, start the node as it is. If you have since recovered from another log, set this one aside with --rejoin={}",
            log.position
        )),
        Some(recovered) if log.position > recovered => refuse(format!(
            "this log is newer than position {recovered}, from which the quorum was recovered. Recover from this log instead, or accept the loss of its newer entries with --rejoin={}",
            log.position
        )),
        Some(recovered) => Ok(format!(
            "nothing, if the quorum was recovered from position {recovered}"
        )),
        None if is_only_voter(node, log) => refuse(format!(
            "node {node} is the only voter, so no other node may have this metadata; if another quorum of this cluster has it, confirm that with --rejoin={}",
            log.position
        )),
        None => Ok("the entries of this log that the recovered one lacks. To check that there are none, pass the position that the recovery printed: --rejoin=EPOCH:OFFSET".to_owned()),
    }
}
