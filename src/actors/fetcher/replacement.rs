//! Copies a replica again whose damage cannot be repaired in place.
//!
//! The replica reports itself as lost, so that the controller moves the leadership and removes it
//! from the ISR. Its segments are then set aside, and the ordinary fetcher fills the empty log.
//!
//! Invariants:
//! - The log is emptied only while another replica leads, and this one cannot be elected.
//! - The replica stays lost until it has every offset that its leader may remember it to have.
//! - The old copy stays until the new one is in the ISR and has its committed records.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::parts::RepairerParts;
use super::requests;
use crate::deletion_hold::Cause;
use crate::log::messages::Truncate;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use crate::runtime::gather::gather;
use milena_metadata::PartitionImage;
use milena_replication::Truncation;
use milena_storage::log_dir::truncated::{self, Truncated};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{
    BrokerId, DirectoryId, LOST_DIRECTORY, LeaderEpoch, Offset, TopicPartition,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
const SOURCE_BACKOFF: Duration = Duration::from_secs(20);
const READ_BYTES: u64 = 1 << 20;

/// The replacement of one replica. No move between log directories runs meanwhile.
pub(super) struct Replacement {
    dir: Arc<LogDir>,
    parts: RepairerParts,
    name: TopicPartition,
    key: PartitionKey,
    log: OpenLog,
}

impl Replacement {
    /// Returns `None` if the replica must stay as it is for now.
    pub(super) fn begin(
        dir: &Arc<LogDir>,
        parts: &RepairerParts,
        name: &TopicPartition,
        log: &OpenLog,
    ) -> Option<Replacement> {
        let (key, partition) = parts.partition(name)?;
        let others = partition
            .isr
            .iter()
            .filter(|id| **id != parts.broker)
            .count();
        // Damage on a follower hurts no client, but its absence from a small ISR would.
        let is_needed = partition.leader != parts.broker
            && others < partition.isr.len()
            && partition.isr.len() < partition.replicas.len().min(3);
        if others == 0 || is_needed {
            return None;
        }
        if parts.dirs.cancel_move(name) {
            log::warn!(
                "{name} is damaged, so its move to another log directory is cancelled; repeat the move once the replica is in sync"
            );
        }
        log.gauges.set_being_replaced(true);
        let replacement = Replacement {
            dir: Arc::clone(dir),
            parts: parts.clone(),
            name: name.clone(),
            key,
            log: log.clone(),
        };
        // An earlier report of the directory could otherwise undo the report of the loss.
        let is_settled = partition.directory_of(parts.broker) == dir.device.id()
            && parts.dirs.settled_directory(name) == Some(dir.device.id());
        is_settled.then_some(replacement)
    }

    pub(super) async fn run(self) {
        let mut alarm = self.dir.device.metrics().problems.alarm();
        let mut announce = |message: &str, advice| {
            log::warn!("{}: {message}", self.name);
            let problem = Problem::new(
                Severity::Warning,
                Kind::LogDamaged,
                message.to_owned(),
                advice,
            );
            alarm.raise(problem.about("copy").in_partition(&self.name));
        };
        announce(
            "a damaged replica is being copied again",
            "wait until it is in sync, and check the disk; the old copy is kept until then",
        );
        let started = Instant::now();
        if self.verify_only_source().await.is_none() {
            announce(
                "a damaged replica is kept, because the only other one cannot serve all records either",
                "start the other replicas; if all are damaged, replace the damaged segment files of a stopped broker with intact copies",
            );
            return sleep(SOURCE_BACKOFF + started.elapsed() * 10).await;
        }
        let Some(partition) = self.report(LOST_DIRECTORY).await else {
            return;
        };
        // The other replicas may have failed in the meantime.
        if partition.leader != BrokerId::NONE
            && partition.electable().all(|id| id != self.parts.broker)
        {
            self.empty_log(partition.leader_epoch).await;
            self.catch_up(partition.leader, partition.leader_epoch)
                .await;
        }
        self.report(self.dir.device.id()).await;
    }

    pub(super) fn is_leader(&self) -> bool {
        self.current()
            .is_some_and(|it| it.leader == self.parts.broker)
    }

    /// Moves the leadership to another replica, and keeps the log. The replica then rejoins the
    /// ISR, because it still protects new records.
    pub(super) async fn hand_over(self) {
        let started = Instant::now();
        if self.verify_only_source().await.is_none() {
            return sleep(SOURCE_BACKOFF + started.elapsed() * 10).await;
        }
        log::warn!("{}: a damaged replica gives up its leadership", self.name);
        if self.report(LOST_DIRECTORY).await.is_some() {
            self.report(self.dir.device.id()).await;
        }
    }

    /// Reads the whole log from the other ISR member if there is just one. Were that damaged too,
    /// the copy would never end, and the partition could accept no writes.
    async fn verify_only_source(&self) -> Option<()> {
        let partition = self.current()?;
        let others = Vec::from_iter(partition.isr.iter().filter(|id| **id != self.parts.broker));
        let [source] = others[..] else {
            return Some(());
        };
        let source = self.parts.connect(*source)?;
        let end = self.log.gauges.high_watermark();
        let mut offset = self.log.reader.log_start_offset();
        let mut progressed = Instant::now();
        while offset < end {
            let request = requests::read(self.key, offset, READ_BYTES);
            let batches =
                requests::batches(source.send_encoded(request, self.parts.timeout).await).ok()?;
            // The source lags, or withholds a damaged batch while it hopes for a repair.
            let Some((_, next)) = requests::offsets(&batches) else {
                if progressed.elapsed() > SOURCE_TIMEOUT {
                    return None;
                }
                sleep(POLL_INTERVAL).await;
                continue;
            };
            progressed = Instant::now();
            offset = next.max(offset + 1).max(self.log.reader.log_start_offset());
        }
        Some(())
    }

    /// Returns the metadata of the partition, unless its log has been closed or has failed.
    fn current(&self) -> Option<PartitionImage> {
        let open = self.dir.logs.open_log(&self.name)?;
        let (key, partition) = self.parts.partition(&self.name)?;
        (key == self.key && open.actor == self.log.actor && !open.gauges.has_failed())
            .then_some(partition)
    }

    /// Reports the replica's directory until the metadata has it.
    async fn report(&self, directory: DirectoryId) -> Option<PartitionImage> {
        self.current()?;
        loop {
            self.parts.dirs.report(vec![(self.key, directory)]);
            sleep(POLL_INTERVAL).await;
            let partition = self.current()?;
            if partition.directory_of(self.parts.broker) == directory {
                return Some(partition);
            }
        }
    }

    async fn empty_log(&self, epoch: LeaderEpoch) {
        let (slots, replies) = gather(1);
        let request = |slot| {
            (
                self.key,
                Truncate {
                    to: Truncation::Replace,
                    epoch,
                    slot,
                },
            )
        };
        self.parts
            .router
            .send(slots.into_iter().map(request).collect());
        if let Some(Some(Err(error))) = replies.all().await.pop() {
            log::warn!(
                "{}: setting the damaged log aside failed and will be retried: {error}",
                self.name
            );
        }
        self.dir.logs.suspects().wake();
    }

    /// Waits until the log reaches the leader's present end. A new epoch forgets earlier fetches.
    async fn catch_up(&self, leader: BrokerId, epoch: LeaderEpoch) {
        let mut target = None;
        while self.current().is_some_and(|it| it.leader_epoch == epoch) {
            match target {
                Some(end) if self.log.reader.log_end_offset() >= end => return,
                Some(_) => {}
                None => target = self.log_end_of(leader, epoch).await,
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn log_end_of(&self, leader: BrokerId, epoch: LeaderEpoch) -> Option<Offset> {
        let connector = self.parts.connect(leader)?;
        let bounds = requests::bounds(
            &connector,
            self.parts.broker,
            &self.name.topic,
            self.name.partition,
            epoch,
        );
        Some(bounds.await.ok()?.1)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        self.log.gauges.set_being_replaced(false);
    }
}

/// What becomes of the old copy of a replica.
enum Disposal {
    Delete,
    /// It is kept like truncated records.
    Expire {
        is_committed: bool,
    },
}

/// Returns `None` while the new copy is incomplete.
fn disposal(parts: &RepairerParts, copy: &Truncated) -> Option<Disposal> {
    let image = parts.image.load_full();
    let names = image
        .topics
        .values()
        .map(|it| TopicPartition::new(Arc::clone(&it.name), copy.partition.partition));
    let mut disposal = Disposal::Expire {
        is_committed: false,
    };
    // Long names are shortened, so several can match.
    for name in names.filter(|name| copy.is_of(name)) {
        let Some((_, partition)) = parts.partition(&name) else {
            continue;
        };
        let (dir, log) = parts.dirs.open_log(&name)?;
        if !partition.isr.contains(&parts.broker)
            || log.gauges.is_being_replaced()
            || dir
                .device
                .hold()
                .permit(Cause::SpareCopy, parts.clock)
                .is_err()
        {
            return None;
        }
        let shared = log.reader.end_offset_for_epoch(copy.damaged?);
        let end = shared
            .map_or(Offset::ZERO, |it| it.1)
            .max(log.reader.log_start_offset());
        if end < copy.offsets.end {
            return Some(Disposal::Expire { is_committed: true });
        }
        disposal = Disposal::Delete;
    }
    Some(disposal)
}

/// Disposes of the old copies that are no longer needed. Returns whether any is left.
pub(super) async fn remove_old_copies(dir: &LogDir, parts: &RepairerParts) -> bool {
    let device = Arc::clone(&dir.device);
    let parts = parts.clone();
    let remove = move || {
        let disk = device.disk().as_ref();
        let mut is_left = false;
        for copy in truncated::list(disk, device.path())?
            .into_iter()
            .filter(|it| it.damaged.is_some())
        {
            let path = copy.path(device.path());
            match disposal(&parts, &copy) {
                None => is_left = true,
                // The replica is in sync, and has all offsets of this copy in the same epochs.
                Some(Disposal::Delete) => {
                    disk.remove_dir_all(&path)?;
                    log::info!(
                        "{} is in sync again; deleted its damaged copy",
                        copy.partition
                    );
                }
                Some(Disposal::Expire { is_committed }) => {
                    let kept = Truncated {
                        is_committed,
                        damaged: None,
                        ..copy
                    };
                    disk.rename(&path, &kept.path(device.path()))?;
                }
            }
        }
        Ok(is_left)
    };
    dir.device.run(remove).await.unwrap_or(true)
}
