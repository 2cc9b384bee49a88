//! Opens the node's metadata log, and keeps the node alive if that log is damaged or its disk full.
//!
//! Invariant: a damaged log is set aside only while the other voters have a leader, which has every
//! committed entry. The node then rejoins like one with a new disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::controller_listeners::Cluster;
use super::disks::Disks;
use super::{Environment, World};
use milena_actors::log_dir::stalled::StalledDirectories;
use milena_net::Shutdown;
use milena_quorum::cluster::bootstrap::wait_for_other_leader;
use milena_quorum::raft::recovery::{backup_path, set_log_aside};
use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::log_dir::QUORUM_DIRECTORY;
use milena_storage::quorum_log::{QuorumLog, SpaceWait, find_damage};
use milena_telemetry::problems::Alarm;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::shown_path;

/// The segment size of the metadata log.
const FILE_BYTES: u64 = 16 << 20;
/// How long a node with a damaged log waits for a leader, before it tries to open the log anyway.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const SPACE_BACKOFF: Duration = Duration::from_millis(200);

/// Makes writes that wait for space fail, at the latest when it is dropped.
pub(super) struct WaitGuard(Shutdown);

impl WaitGuard {
    pub(super) fn end_waits(&self) {
        self.0.begin();
    }
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.end_waits();
    }
}

/// Opens the log in a metadata directory.
pub(super) async fn open(
    metadata: &Path,
    environment: &Environment,
    world: &World,
    (cluster, disks): (Option<&Cluster>, &Disks),
) -> Result<(QuorumLog, WaitGuard), StorageError> {
    let disk = &environment.disk;
    if let Some(cluster) = cluster {
        replace_if_damaged(&**disk, metadata, cluster, !disks.unclean).await?;
    }
    let directory = metadata.join(QUORUM_DIRECTORY);
    let mut log = QuorumLog::open(Arc::clone(disk), directory.clone(), FILE_BYTES)?;
    let shutdown = Shutdown::new();
    // Only a thread of its own can block.
    if world.threads.has_threads() && disk.waits() {
        log.wait_for_space(Box::new(FullDisk {
            directory,
            stalled: disks.watchdog.stalled.clone(),
            alarm: environment.metrics.problems.alarm(),
            shutdown: shutdown.clone(),
        }));
    }
    Ok((log, WaitGuard(shutdown)))
}

async fn replace_if_damaged(
    disk: &dyn Disk,
    metadata: &Path,
    cluster: &Cluster,
    is_complete: bool,
) -> Result<(), StorageError> {
    let Some(damage) = find_damage(disk, &metadata.join(QUORUM_DIRECTORY), is_complete) else {
        return Ok(());
    };
    log::warn!("{damage}; this node copies the metadata again if the other voters have a leader");
    let leader = tokio::time::timeout(LEADER_TIMEOUT, wait_for_other_leader(&cluster.node));
    if let Ok(Some(leader)) = leader.await {
        let backup = backup_path(disk, metadata)?;
        set_log_aside(disk, metadata, &backup)?;
        log::warn!(
            "copying the metadata from node {leader}; the damaged log is in {}, and can be deleted once the cluster is healthy",
            shown_path(&backup)
        );
    }
    Ok(())
}

/// Withdraws the node from the quorum while a write waits, so that the others continue.
#[derive(Debug)]
struct FullDisk {
    directory: PathBuf,
    stalled: StalledDirectories,
    alarm: Alarm,
    shutdown: Shutdown,
}

impl SpaceWait for FullDisk {
    fn wait(&mut self, error: &StorageError) -> bool {
        if !self.alarm.is_raised() {
            let message = format!("the metadata log has used up its reserve, and waits: {error}");
            let advice =
                "remove other files from that disk, or enlarge it; the node then continues";
            log::error!("{message}; {advice}");
            self.alarm.raise(
                Problem::new(Severity::Critical, Kind::DiskFull, message, advice).about("metadata"),
            );
            self.stalled.paths().insert(self.directory.clone());
        }
        std::thread::sleep(SPACE_BACKOFF);
        !self.shutdown.is_begun()
    }

    fn end(&mut self) {
        if self.alarm.is_raised() {
            self.alarm.clear();
            self.stalled.paths().remove(&self.directory);
        }
    }
}
