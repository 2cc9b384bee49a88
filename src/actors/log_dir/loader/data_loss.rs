//! Collects the facts for the data-loss check of a log that is being opened, and applies its
//! verdict.
//!
//! Records can be missing because the log's directory was removed, its tail was lost, or it was
//! being moved from a log directory that is now missing. [`milena_replication::data_loss`] has the
//! policy. Runs on a disk thread.

use std::ops::Range;
use std::path::Path;

use super::LogLoader;
use crate::log_dir::startup::Startup;
use milena_replication::PartitionKey;
use milena_replication::data_loss::{OpeningReplica, Verdict};
use milena_storage::StorageError;
use milena_storage::disk::Disk;
use milena_storage::partition_metadata::read_partition_metadata;
use milena_storage::replica_state::{ReplicaOffsets, Stored};
use milena_wire::model::Offset;

impl LogLoader {
    /// Fails if the missing directory at `path` had records, so that no empty log replaces it.
    pub(super) fn refuse_if_missing(&self, path: &Path) -> Result<(), StorageError> {
        for copy in self.dir.startup.copies_of(&self.name) {
            if self.others.rely_on_local_replica() && self.has_records(&copy)? {
                let copy = copy.display();
                return Err(self.refusal(path, &format!(
                    "the partition was being moved here from a log directory that is now missing; if no other replica can lead, restore that directory, or rename {copy} to this path and lose the records that it lacks"
                )));
            }
        }
        self.refuse_if_short(path, Offset::ZERO..Offset::ZERO)
    }

    /// Fails if the log at `path`, which has the offsets `found`, lacks committed records that
    /// other replicas may have.
    pub(super) fn refuse_if_short(
        &self,
        path: &Path,
        found: Range<Offset>,
    ) -> Result<(), StorageError> {
        for dir in self.earlier_directories().chain([&self.dir]) {
            self.compare_with(&dir.startup, path, found.clone())?;
        }
        Ok(())
    }

    /// Checks the offsets `found` against the checkpoints of one directory.
    fn compare_with(
        &self,
        startup: &Startup,
        path: &Path,
        found: Range<Offset>,
    ) -> Result<(), StorageError> {
        let stored = match startup.stored(&self.name, self.topic_id) {
            Stored::OtherTopic => return Ok(()),
            stored if self.is_of_last_run() => stored.offsets(),
            // The replica was created after startup, so the offsets are those of an earlier one.
            _ => ReplicaOffsets::ZERO,
        };
        let replica = OpeningReplica {
            others: self.others,
            is_unverified: self.is_unverified,
            recovery_point: stored.recovery_point,
            high_watermark: stored.high_watermark,
            may_lack_unflushed: startup.may_lack_records(),
        };
        match replica.check(found) {
            Verdict::Open => Ok(()),
            Verdict::OpenWithLoss(loss) => {
                log::error!(
                    "data loss in {}: {loss}; no other replica is known to have the missing records",
                    self.name
                );
                Ok(())
            }
            Verdict::StayOffline(recovery) => Err(self.refusal(path, &recovery.to_string())),
        }
    }

    /// Keeps the checks of startup in force for a later attempt, after the opening has failed.
    pub(crate) fn defer_check(&self) {
        for dir in self.duplicates.iter().chain([&self.dir]) {
            if !dir.startup.has_ended() {
                dir.startup.lost().insert(self.key());
            }
        }
    }

    /// Whether the partition was assigned to this broker at startup, as opposed to created since.
    pub(super) fn is_of_last_run(&self) -> bool {
        let startup = &self.dir.startup;
        !startup.has_ended() || startup.lost().contains(&self.key())
    }

    /// Whether a copy belongs to this topic and has records. A log that was never written has no
    /// directory, so an empty copy proves no loss.
    fn has_records(&self, copy: &Path) -> Result<bool, StorageError> {
        let disk = self.dir.device.disk().as_ref();
        if !read_partition_metadata(disk, copy).is_ok_and(|id| id == Some(self.topic_id)) {
            return Ok(false);
        }
        has_segments(disk, copy)
    }

    fn refusal(&self, path: &Path, what: &str) -> StorageError {
        self.dir.startup.lost().insert(self.key());
        StorageError::corrupt(path, what)
    }

    pub(super) fn key(&self) -> PartitionKey {
        (self.topic_id, self.name.partition)
    }
}

/// Whether a partition directory has a segment that is not empty.
pub(crate) fn has_segments(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    let mut files = disk.list(path)?.into_iter();
    Ok(files.any(|file| file.name.ends_with(".log") && file.length > 0))
}
