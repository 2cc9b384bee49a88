//! A replica that has less than the last run left of it: its directory was removed, its end was cut, or it was on
//! its way from a log directory that is not here.
//!
//! Asked by `opening`, on a disk thread. Invariant: while the metadata counts on such a replica it stays offline,
//! unless nobody has more. As a leader it would have all others cut their logs back to its own.

use std::path::Path;

use super::opening::LogSite;
use crate::actors::log_dir::assignment::Elsewhere;
use crate::actors::partition::messages::PartitionKey;
use crate::model::Offset;
use crate::storage::StorageError;
use crate::storage::partition_metadata::read_partition_metadata;

const COPIED_AGAIN: &str = "it is copied again as soon as another replica leads";

impl LogSite {
    /// There is no directory at `path`: refuses to begin an empty log in the place of one that had records.
    pub(super) fn refuse_if_missing(&self, path: &Path) -> Result<(), StorageError> {
        if self.elsewhere == Elsewhere::All {
            return Ok(());
        }
        for copy in self.dir.startup.copies_of(&self.name) {
            if self.has_records(&copy)? {
                let copy = copy.display();
                return Err(self.refusal(path, &format!(
                    "it was being moved here from a log directory that is missing; where no other replica leads, bring that back, or give {copy} this name and lose what it lacks"
                )));
            }
        }
        let (flushed, committed) = self.checkpointed();
        match self.elsewhere {
            Elsewhere::InSync if committed > Offset::ZERO => {
                let what = format!("it had records up to {committed}, and is gone; {COPIED_AGAIN}");
                Err(self.refusal(path, &what))
            }
            // What was never flushed may have gone with the power, and nobody is to wait for that.
            Elsewhere::Some if flushed > Offset::ZERO => Err(self.refusal(path, &format!(
                "it had records up to {flushed}, and is gone, and no other replica was in sync; bring it back, or use milena elect-leaders --election-type unclean"
            ))),
            _ => Ok(()),
        }
    }

    /// The log at `path` ends there: refuses it if it lacks committed records that another replica has.
    pub(super) fn refuse_if_short(&self, path: &Path, end: Offset) -> Result<(), StorageError> {
        let (_, committed) = self.checkpointed();
        if self.elsewhere != Elsewhere::InSync || end >= committed {
            return Ok(());
        }
        let what = format!("it had records up to {committed}, and ends at {end}; {COPIED_AGAIN}");
        Err(self.refusal(path, &what))
    }

    /// Recovery point and high watermark of the last run. For a partition that came later they are another topic's.
    fn checkpointed(&self) -> (Offset, Offset) {
        let startup = &self.dir.startup;
        let is_of_last_run = !startup.has_ended() || startup.lost().contains(&self.key());
        let told = |offset: Option<&Offset>| {
            let offset = offset.filter(|_| is_of_last_run);
            offset.copied().unwrap_or(Offset::ZERO)
        };
        let checkpoints = startup.checkpoints();
        (
            told(checkpoints.recovery_points.get(&self.name)),
            told(checkpoints.high_watermarks.get(&self.name)),
        )
    }

    /// Whether a copy is of this topic, and not empty: a log that was never written to has no directory.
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
