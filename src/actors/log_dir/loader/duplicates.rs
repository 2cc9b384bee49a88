//! Chooses the authoritative log of a partition that was found in several log directories.
//!
//! This happens after a crash in the last step of a move, or when an operator copied a directory.
//! During that step neither log is written until one has been renamed (see `mover::switch`), so the
//! log with the higher last leader epoch, or else the higher end offset, has all records.
//! Invariant: the other logs are renamed to `-stray`, never deleted.

use std::path::PathBuf;
use std::sync::Arc;

use super::LogLoader;
use crate::log_dir::LogDir;
use milena_storage::log_dir::{DirectoryRole, current_directory_name, rename_partition};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_storage::{Log, StorageError};
use milena_wire::model::{LeaderEpoch, Offset, Uuid};

/// The last leader epoch and the end offset of a log. `None` if it belongs to another topic id.
type LogEnd = Option<(LeaderEpoch, Offset)>;

impl LogLoader {
    /// Selects the directory with the most recent log, and sets the other logs aside.
    pub(crate) fn settle_duplicates(&mut self) -> Result<(), StorageError> {
        if self.duplicates.is_empty() {
            return Ok(());
        }
        let mut candidates = vec![Arc::clone(&self.dir)];
        candidates.append(&mut self.duplicates);
        let mut best: (LogEnd, usize) = (None, 0);
        for (index, dir) in candidates.iter().enumerate() {
            let log_end = self.log_end(dir)?;
            if log_end > best.0 {
                best = (log_end, index);
            }
        }
        let chosen = candidates.swap_remove(best.1);
        for dir in candidates {
            self.set_aside(&dir, &chosen)?;
        }
        self.dir = chosen;
        Ok(())
    }

    fn path_in(&self, dir: &LogDir) -> PathBuf {
        dir.device.path().join(current_directory_name(&self.name))
    }

    fn log_end(&self, dir: &Arc<LogDir>) -> Result<LogEnd, StorageError> {
        let path = self.path_in(dir);
        let disk = dir.device.disk();
        if read_partition_metadata(disk.as_ref(), &path)?.is_some_and(|id| id != self.topic_id) {
            return Ok(None);
        }
        let site = LogLoader {
            dir: Arc::clone(dir),
            duplicates: Vec::new(),
            name: self.name.clone(),
            config: Arc::clone(&self.config),
            ..*self
        };
        // Recover as after a crash, regardless of the clean-shutdown file, to compare the actual
        // contents.
        let mut input = site.input(true);
        input.clean_shutdown = false;
        let config = Arc::clone(&self.config);
        let (log, _) = Log::open(Arc::clone(disk), path, config, &input, self.clock.wall())?;
        let end = log.log_end_offset();
        let last = log.reader().epoch_for(Offset(end.0.saturating_sub(1)));
        Ok(Some((last.unwrap_or(LeaderEpoch::NONE), end)))
    }

    fn set_aside(&self, dir: &LogDir, chosen: &LogDir) -> Result<(), StorageError> {
        let name = current_directory_name(&self.name);
        let unique = Uuid(self.random);
        let role = DirectoryRole::Stray;
        let disk = dir.device.disk().as_ref();
        let aside = rename_partition(disk, dir.device.path(), &name, &self.name, role, unique)?;
        disk.sync_dir(dir.device.path())?;
        log::warn!(
            "{} exists in both {} and {}; using the more recent log in {}, the other was set aside as {aside}",
            self.name,
            dir.device.path().display(),
            chosen.device.path().display(),
            chosen.device.path().display()
        );
        Ok(())
    }
}
