//! Turns the logs of deleted topics into copies: those that are open, those that are offline, and
//! those that a broker finds after it has missed the deletion.
//!
//! Invariant: a copy is marked as complete only if its replica cannot have lost records.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::log::lifecycle::Retain;
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::runtime::clock::Clock;
use crate::runtime::probe::{self, Point};
use milena_metadata::Image;
use milena_replication::data_loss::committed_end;
use milena_storage::journal::FLUSHED_TOGETHER_MIN;
use milena_storage::log_dir::current_directory_name;
use milena_storage::log_dir::retained::{self, CopyState};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_storage::replica_state::{ReplicaOffsets, Stored};
use milena_storage::{DamagedTail, Log, LogConfig, RecoveryInput, RecoveryOptions, StorageError};
use milena_wire::model::{BrokerId, DirectoryId, LeaderEpoch, TopicId, TopicPartition};

/// A replica of a deleted topic, whose name is claimed.
#[derive(Clone)]
pub(crate) struct DeletedReplica {
    pub(crate) name: TopicPartition,
    pub(crate) topic_id: TopicId,
    pub(crate) copy_epoch: LeaderEpoch,
    pub(crate) metadata_version: u64,
}

impl DeletedReplica {
    /// Returns the replica, if the broker must keep a copy of it.
    pub(crate) fn of(
        image: &Image,
        broker: BrokerId,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Option<DeletedReplica> {
        Some(DeletedReplica {
            name: name.clone(),
            topic_id,
            copy_epoch: image.copy_epoch((topic_id, name.partition), broker)?,
            metadata_version: image.version,
        })
    }

    fn state(&self, offsets: ReplicaOffsets) -> CopyState {
        CopyState::new(
            (&self.name.topic, self.topic_id),
            self.metadata_version,
            self.copy_epoch,
            offsets,
        )
    }
}

/// An open log that is to become a copy.
pub(crate) struct OpenReplica {
    pub(crate) replica: DeletedReplica,
    /// Whether it has had a leader since any earlier restoration.
    pub(crate) was_served: bool,
}

impl LogDirs {
    /// Closes the logs and renames their directories. Returns for each whether that has succeeded.
    /// The caller deletes the others, and frees all names.
    pub(crate) async fn retain_open(self: &Arc<Self>, replicas: Vec<OpenReplica>) -> Vec<bool> {
        let can_flush_whole = self.all().iter().all(|dir| dir.device.can_flush_whole());
        let is_shared = replicas.len() >= FLUSHED_TOGETHER_MIN && can_flush_whole;
        let closed = join_all(replicas.iter().map(|open| self.close(open, !is_shared))).await;
        let mut by_directory: BTreeMap<DirectoryId, (Arc<LogDir>, Vec<_>)> = BTreeMap::new();
        for (index, (open, dir)) in replicas.into_iter().zip(&closed).enumerate() {
            if let Some(dir) = dir {
                let entry = by_directory.entry(dir.device.id());
                let (_, replicas) = entry.or_insert_with(|| (Arc::clone(dir), Vec::new()));
                replicas.push((index, open.replica));
            }
        }
        probe::reach(Point::DeletedLogsClosed);
        let mut is_retained = vec![false; closed.len()];
        for (dir, replicas) in by_directory.into_values() {
            let dirs = Arc::clone(self);
            let target = Arc::clone(&dir);
            let rename = move || dirs.rename_all(&target, replicas, is_shared);
            match dir.device.run(rename).await {
                Ok(renamed) => renamed
                    .into_iter()
                    .for_each(|index| is_retained[index] = true),
                Err(error) => dir.device.fail(&error),
            }
        }
        is_retained
    }

    /// Closes one log and stores its state. Returns its directory, which a move may just have changed.
    async fn close(&self, open: &OpenReplica, flush: bool) -> Option<Arc<LogDir>> {
        let name = &open.replica.name;
        let (dir, log) = self.open_log(name)?;
        if dir
            .device
            .space()
            .measure()
            .is_ok_and(|level| !level.has_room_for_copies())
        {
            dir.device.metrics().deleted_copies_dropped.inc();
            return None;
        }
        let mut state = open.replica.state(log.state(name).offsets);
        state.is_complete = open.was_served || log.intact_copy == Some(open.replica.copy_epoch);
        match log.actor.send(Retain { state, flush }).await {
            Ok(Ok(())) => self.directory_of(name),
            Ok(Err(error)) => {
                log::error!("this broker keeps no copy of the deleted partition {name}: {error}");
                dir.device.fail_if_device(&error);
                None
            }
            Err(_) => None,
        }
    }

    /// Renames closed logs, and returns the indexes of those that are copies now. Blocks.
    fn rename_all(
        &self,
        dir: &LogDir,
        replicas: Vec<(usize, DeletedReplica)>,
        needs_flush: bool,
    ) -> Result<Vec<usize>, StorageError> {
        if needs_flush {
            dir.device.flush_whole()?;
        }
        let renamed = replicas
            .into_iter()
            .filter(|(_, replica)| self.rename(dir, replica));
        let renamed = renamed.map(|(index, _)| index).collect();
        sync(dir);
        Ok(renamed)
    }

    /// Blocks.
    fn rename(&self, dir: &LogDir, DeletedReplica { name, topic_id, .. }: &DeletedReplica) -> bool {
        let disk = dir.device.disk().as_ref();
        let key = (*topic_id, name.partition);
        // The log is newer than a copy that was not used, such as one on a disk that has returned.
        if let Some(other) = self
            .retained
            .directory_of(key)
            .and_then(|id| self.with_id(id))
            && self.retained.take(key)
        {
            super::keeper::set_aside(other, key, *topic_id);
        }
        if let Err(error) = retained::retain(disk, dir.device.path(), name, *topic_id) {
            log::error!("this broker keeps no copy of the deleted partition {name}: {error}");
            dir.device.fail_if_device(&error);
            return false;
        }
        self.retained.insert(key, dir.device.id());
        true
    }

    /// Keeps an incomplete copy of a replica that is offline. Returns whether it did. Blocks.
    pub(in crate::log_dir) fn retain_offline(
        &self,
        dir: &LogDir,
        replica: &DeletedReplica,
    ) -> Result<bool, StorageError> {
        let name = current_directory_name(&replica.name);
        let disk = dir.device.disk().as_ref();
        let id = read_partition_metadata(disk, &dir.device.path().join(name))?;
        Ok(id == Some(replica.topic_id) && self.retain_closed(dir, replica, None)?)
    }

    /// Makes copies of the logs whose deletion this broker has missed. Call it with the first image,
    /// before any partition is opened. It claims the names at once.
    pub(super) fn retain_leftovers(
        self: &Arc<Self>,
        image: &Arc<Image>,
        broker: BrokerId,
        clock: Clock,
    ) -> impl Future<Output = ()> + use<> {
        let may_be_deleted = |name: &TopicPartition, dir: &LogDir| {
            let topic = image.topic(&name.topic);
            let live = topic.and_then(|topic| Some((topic.id, topic.partition(name.partition)?)));
            live.is_none_or(|(id, partition)| {
                partition.restoring_replicas().is_some() || !dir.startup.stored(name, id).is_own()
            })
        };
        let leftovers =
            self.take_unopened(|name, dir| !image.deleted.is_empty() && may_be_deleted(name, dir));
        let guard = (!leftovers.is_empty()).then(|| self.retained.begin_making(None));
        let jobs = Vec::from_iter(leftovers.into_iter().map(|(name, dir)| {
            let dirs = Arc::clone(self);
            let image = Arc::clone(image);
            async move {
                let job = {
                    let (dirs, dir, name) = (Arc::clone(&dirs), Arc::clone(&dir), name.clone());
                    move || dirs.retain_leftover(&dir, &name, (&image, broker), clock)
                };
                match dir.startup.threads().run(job).await {
                    Ok(Ok(true)) => return dirs.forget(&name),
                    Ok(Err(error)) if error.is_passing() || error.is_of_device() => {
                        log::error!(
                            "could not check whether {name} belongs to a deleted topic: {error}"
                        );
                        // The next start must not take this log for a complete one.
                        dir.device.mark_unclean();
                    }
                    _ => {}
                }
                dirs.release(&name);
            }
        }));
        async move {
            join_all(jobs).await;
            drop(guard);
        }
    }

    /// Returns whether the log has become a copy. Blocks.
    fn retain_leftover(
        &self,
        dir: &LogDir,
        name: &TopicPartition,
        (image, broker): (&Image, BrokerId),
        clock: Clock,
    ) -> Result<bool, StorageError> {
        let disk = dir.device.disk().as_ref();
        let path = dir.device.path().join(current_directory_name(name));
        let id = read_partition_metadata(disk, &path)?;
        let Some(replica) = id.and_then(|id| DeletedReplica::of(image, broker, name, id)) else {
            return Ok(false);
        };
        let id = replica.topic_id;
        let live = image.topic_by_id(&id);
        let topic = live.or_else(|| Some(&image.deleted.get(&id)?.topic));
        let Some(partition) = topic.and_then(|topic| topic.partition(name.partition)) else {
            return Ok(false);
        };
        let is_in_place = live.is_some_and(|topic| topic.name == name.topic);
        let earlier = CopyState::read(disk, &path, id)?;
        let is_marked = earlier
            .as_ref()
            .is_some_and(|state| state.copy_epoch == replica.copy_epoch);
        if is_in_place && (is_marked || partition.restoring_replicas().is_none()) {
            return Ok(false);
        }
        let stored = dir.startup.stored(name, id);
        if let Some(earlier) = earlier.as_ref().filter(|_| is_marked || !stored.is_own()) {
            let mut offsets = earlier.offsets();
            // A recovered quorum can lack a restoration, after which the log start offset has advanced.
            if let Stored::Own(later) = stored {
                offsets.log_start = offsets.log_start.max(later.log_start);
            }
            dir.startup.set_stored(name, id, offsets);
        }
        // As at any start, the only replica has nothing to be compared with.
        let is_trusted = !dir.startup.may_lack_records() || partition.replicas.len() == 1;
        let is_complete = match earlier {
            Some(earlier) if is_marked => earlier.is_complete,
            _ => is_trusted,
        };
        let boundary = image.copy_boundary(&id, partition);
        let has_all_writes = !dir.startup.may_lack_records();
        let options = RecoveryOptions {
            is_complete: has_all_writes,
            // A copy that was shortened at its damage must not be preferred to the other ones.
            damaged_tail: if has_all_writes && partition.replicas.len() > 1 {
                DamagedTail::Refuse
            } else {
                DamagedTail::Salvage
            },
            boundary: boundary.as_ref(),
            ..RecoveryOptions::default()
        };
        probe::reach(Point::DeletionMissed);
        self.retain_closed(dir, &replica, Some((is_complete, clock, options)))
    }

    /// Makes a copy of a log that is not open. With `recovery`, the log is recovered and flushed, and
    /// may count as complete. Blocks.
    fn retain_closed(
        &self,
        dir: &LogDir,
        replica: &DeletedReplica,
        recovery: Option<(bool, Clock, RecoveryOptions<'_>)>,
    ) -> Result<bool, StorageError> {
        let name = &replica.name;
        let path = dir.device.path().join(current_directory_name(name));
        let offsets = dir.startup.stored(name, replica.topic_id).offsets();
        let mut state = replica.state(offsets);
        if let Some((is_complete, clock, options)) = recovery {
            let input = RecoveryInput {
                recovery_point: offsets.recovery_point,
                log_start_offset: offsets.log_start,
                topic_id: Some(replica.topic_id),
                ..RecoveryInput::unknown()
            };
            let config = Arc::new(LogConfig {
                producer_id_expiration_ms: i64::MAX,
                ..LogConfig::default()
            });
            let disk = Arc::clone(dir.device.disk());
            let opened = Log::open_with(disk, path.clone(), config, &input, clock.wall(), options);
            match opened.and_then(|(mut log, _)| state.close(&mut log, true)) {
                Ok(()) => {
                    let committed = committed_end(
                        offsets.recovery_point,
                        offsets.high_watermark,
                        dir.startup.may_lack_records(),
                    );
                    state.is_complete = is_complete && state.contents.end_offset >= committed;
                }
                Err(error) => {
                    log::warn!("the copy of the deleted partition {name} is incomplete: {error}")
                }
            }
        }
        state.store(dir.device.disk().as_ref(), &path, true)?;
        let is_renamed = self.rename(dir, replica);
        if is_renamed {
            sync(dir);
            dir.logs.remove(name);
            dir.startup.take_closed(name);
        }
        Ok(is_renamed)
    }
}

/// Flushes the new names. If they are lost, the next start makes the copies again. Blocks.
fn sync(dir: &LogDir) {
    if let Err(error) = dir.device.disk().sync_dir(dir.device.path()) {
        log::warn!("the copies of deleted partitions were not flushed: {error}");
        dir.device.fail_if_device(&error);
    }
}
