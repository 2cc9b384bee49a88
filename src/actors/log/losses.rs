//! A replica that has less than the last run left of it: its directory was removed, its end was cut, or it was on
//! its way from a log directory that is not here.
//!
//! Asked by `opening`, on a disk thread. Invariant: such a replica stays offline until another one leads, unless it is
//! the last in sync and has some records left, or the only one. As a leader it would have all others cut their logs back.

use std::ops::Range;
use std::path::Path;

use super::opening::LogSite;
use crate::log_dir::assignment::Elsewhere;
use crate::partition::messages::PartitionKey;
use milena_storage::StorageError;
use milena_storage::partition_metadata::read_partition_metadata;
use milena_wire::model::Offset;

impl LogSite {
    /// There is no directory at `path`: refuses to begin an empty log in the place of one that had records.
    pub(super) fn refuse_if_missing(&self, path: &Path) -> Result<(), StorageError> {
        for copy in self.dir.startup.copies_of(&self.name) {
            if self.elsewhere != Elsewhere::All && self.has_records(&copy)? {
                let copy = copy.display();
                return Err(self.refusal(path, &format!(
                    "it was being moved here from a log directory that is missing; where no other replica leads, bring that back, or give {copy} this name and lose what it lacks"
                )));
            }
        }
        self.refuse_if_short(path, Offset::ZERO..Offset::ZERO)
    }

    /// The log at `path` has these offsets: refuses it if it lacks committed records that other replicas may have.
    pub(super) fn refuse_if_short(
        &self,
        path: &Path,
        found: Range<Offset>,
    ) -> Result<(), StorageError> {
        let startup = &self.dir.startup;
        let was_refused = startup.lost().contains(&self.key());
        if was_refused && self.elsewhere == Elsewhere::All && !self.is_led {
            // Else an unclean election could choose it.
            return Err(self.refusal(
                path,
                "it has lost records, and waits for another replica to lead",
            ));
        }
        let (flushed, committed) = self.checkpointed();
        // What was never flushed may have gone with the power, and nobody is to wait for that.
        let expected = match startup.may_lack_records() {
            true => flushed.min(committed),
            false => committed,
        };
        if found.end >= expected {
            return Ok(());
        }
        let loss = format!(
            "it had records up to offset {expected}, and ends at {}",
            found.end
        );
        let way_out = match self.elsewhere {
            Elsewhere::InSync => "it is copied again as soon as another replica leads",
            Elsewhere::Some if found.is_empty() => {
                "no other replica was in sync, so bring its files back, or use milena elect-leaders --election-type unclean"
            }
            Elsewhere::Some | Elsewhere::Nothing => {
                log::error!("{} goes on with what it has: {loss}", self.name);
                return Ok(());
            }
            Elsewhere::All => return Ok(()),
        };
        Err(self.refusal(path, &format!("{loss}; {way_out}")))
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
