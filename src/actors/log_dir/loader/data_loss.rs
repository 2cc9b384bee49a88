//! Checks a log for data loss when it is opened: its directory was removed, its tail is missing, or
//! it was being moved from a log directory that is now missing.
//!
//! Called by the loader, on a disk thread. Invariant: a replica that lost records stays offline
//! until another one leads, because as the leader it would make all others truncate. The exceptions
//! are the only replica, and the last ISR member if it has some records left.

use std::ops::Range;
use std::path::Path;

use super::LogLoader;
use crate::log_dir::assignment::OtherReplicas;
use milena_replication::PartitionKey;
use milena_storage::StorageError;
use milena_storage::partition_metadata::read_partition_metadata;
use milena_wire::model::Offset;

impl LogLoader {
    /// Fails if the missing directory at `path` had records, so that no empty log replaces it.
    pub(super) fn refuse_if_missing(&self, path: &Path) -> Result<(), StorageError> {
        for copy in self.dir.startup.copies_of(&self.name) {
            if self.elsewhere != OtherReplicas::Complete && self.has_records(&copy)? {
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
        let startup = &self.dir.startup;
        let was_refused = startup.lost().contains(&self.key());
        if was_refused && self.elsewhere == OtherReplicas::Complete && !self.has_leader {
            // Otherwise an unclean election could choose this replica.
            return Err(self.refusal(
                path,
                "this replica has lost records and stays offline until another replica leads",
            ));
        }
        let (flushed, committed) = self.checkpointed();
        // A power failure may lose unflushed records. That must not keep the replica offline.
        let expected = if startup.may_lack_records() {
            flushed.min(committed)
        } else {
            committed
        };
        if found.end >= expected {
            return Ok(());
        }
        let loss = format!(
            "log ends at offset {}, but {expected} was committed",
            found.end
        );
        let way_out = match self.elsewhere {
            OtherReplicas::AlsoElectable => {
                "it will be replicated again once another replica leads"
            }
            OtherReplicas::MaybeBehind if found.is_empty() => {
                "no other replica was in the ISR, so restore its files or run `milena elect-leaders --election-type unclean`"
            }
            OtherReplicas::MaybeBehind | OtherReplicas::None => {
                log::error!(
                    "data loss in {}: {loss}; no other replica is known to have the missing records",
                    self.name
                );
                return Ok(());
            }
            OtherReplicas::Complete => return Ok(()),
        };
        Err(self.refusal(path, &format!("{loss}; {way_out}")))
    }

    /// Returns the checkpointed recovery point and high watermark. For a partition created after
    /// startup they would belong to an earlier topic of the same name, so they are zero.
    fn checkpointed(&self) -> (Offset, Offset) {
        let startup = &self.dir.startup;
        let is_of_last_run = !startup.has_ended() || startup.lost().contains(&self.key());
        let told = |offset: Option<&Offset>| {
            offset
                .filter(|_| is_of_last_run)
                .copied()
                .unwrap_or(Offset::ZERO)
        };
        let checkpoints = startup.checkpoints();
        (
            told(checkpoints.recovery_points.get(&self.name)),
            told(checkpoints.high_watermarks.get(&self.name)),
        )
    }

    /// Whether a copy belongs to this topic and has records. A log that was never written has no
    /// directory, so an empty copy proves no loss.
    fn has_records(&self, copy: &Path) -> Result<bool, StorageError> {
        let disk = self.dir.device.disk().as_ref();
        if !read_partition_metadata(disk, copy).is_ok_and(|id| id == Some(self.topic_id)) {
            return Ok(false);
        }
        let mut files = disk.list(copy)?.into_iter();
        Ok(files.any(|file| file.name.ends_with(".log") && file.length > 0))
    }

    fn refusal(&self, path: &Path, what: &str) -> StorageError {
        self.dir.startup.lost().insert(self.key());
        StorageError::corrupt(path, what)
    }

    fn key(&self) -> PartitionKey {
        (self.topic_id, self.name.partition)
    }
}
