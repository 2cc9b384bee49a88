//! Chooses the authoritative log of a partition that was found in several log directories.
//!
//! This happens after a crash in the last step of a move, or when an operator copied a directory.
//! During that step neither log is written until one has been renamed (see `mover::switch`), so the
//! log with the higher last leader epoch, or else the higher end offset, has all records.
//! Invariant: the other logs are renamed to `-stray`, never deleted.

use std::path::PathBuf;
use std::sync::Arc;

use super::LogLoader;
use super::data_loss::has_segments;
use crate::log_dir::LogDir;
use milena_storage::log_dir::{DirectoryRole, current_directory_name, rename_partition};
use milena_storage::partition_metadata::read_partition_metadata;
use milena_storage::replica_state::Stored;
use milena_storage::{Log, StorageError};
use milena_wire::model::{LeaderEpoch, Offset, Uuid};

/// The last leader epoch and the end offset of a log. `None` if it may be of another topic.
type LogEnd = Option<(LeaderEpoch, Offset)>;

impl LogLoader {
    /// Selects the directory with the most recent log, and sets the other logs aside. After an
    /// error, `duplicates` has those that remain.
    pub(crate) fn settle_duplicates(&mut self) -> Result<(), StorageError> {
        if self.duplicates.is_empty() {
            return Ok(());
        }
        let mut latest = self.log_end(&self.dir)?;
        for index in 0..self.duplicates.len() {
            let dir = &self.duplicates[index];
            let log_end = self
                .log_end(dir)
                .map_err(|it| self.error_of_copy(dir, it))?;
            if log_end > latest {
                latest = log_end;
                std::mem::swap(&mut self.dir, &mut self.duplicates[index]);
            }
        }
        while let Some(dir) = self.duplicates.last().cloned() {
            self.set_aside(&dir)
                .map_err(|it| self.error_of_copy(&dir, it))?;
            self.duplicates.pop();
            dir.startup.lost().remove(&self.key());
            let synced = dir.device.disk().sync_dir(dir.device.path());
            synced.map_err(|it| self.error_of_copy(&dir, it))?;
        }
        Ok(())
    }

    /// Applies a device error to the directory of the copy. The result fails no other directory.
    fn error_of_copy(&self, dir: &LogDir, error: StorageError) -> StorageError {
        dir.device.fail_if_device(&error);
        if error.is_of_device() {
            return StorageError::corrupt(&self.path_in(dir), error.to_string());
        }
        error
    }

    fn path_in(&self, dir: &LogDir) -> PathBuf {
        dir.device.path().join(current_directory_name(&self.name))
    }

    /// Whether the log in `dir` is known to belong to this topic. Fails if that is unknown, and no
    /// other replica could restore its records.
    fn is_candidate(&self, dir: &LogDir) -> Result<bool, StorageError> {
        if dir.device.is_offline() {
            return Err(dir.device.poisoned());
        }
        let path = self.path_in(dir);
        let disk = dir.device.disk().as_ref();
        if disk.look(&path)?.is_none() {
            return Ok(false);
        }
        match read_partition_metadata(disk, &path) {
            Ok(Some(id)) => return Ok(id == self.topic_id),
            Ok(None) | Err(StorageError::Corrupt { .. }) => {}
            Err(error) => return Err(error),
        }
        let stored = self.stored_in(dir);
        if stored.is_own() {
            return Ok(true);
        }
        let is_foreign = stored == Stored::OtherTopic;
        if is_foreign || !self.others.rely_on_local_replica() || !has_segments(disk, &path)? {
            return Ok(false);
        }
        let copies = self.duplicates.iter().chain([&self.dir]);
        let others = copies.map(|it| self.path_in(it)).filter(|it| *it != path);
        let others: Vec<_> = others.map(|it| it.display().to_string()).collect();
        let what = format!(
            "it has no readable topic id, and the partition exists in {} too; either may be the newer one, so compare them with `milena dump-log`, move the outdated one away, and restart the broker",
            others.join(" and ")
        );
        Err(StorageError::corrupt(&path, what))
    }

    fn log_end(&self, dir: &Arc<LogDir>) -> Result<LogEnd, StorageError> {
        let path = self.path_in(dir);
        let disk = dir.device.disk();
        if !self.is_candidate(dir)? {
            return Ok(None);
        }
        let site = LogLoader {
            dir: Arc::clone(dir),
            duplicates: Vec::new(),
            dirs: Arc::clone(&self.dirs),
            name: self.name.clone(),
            config: Arc::clone(&self.config),
            boundary: self.boundary.clone(),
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

    fn set_aside(&self, dir: &LogDir) -> Result<(), StorageError> {
        let name = current_directory_name(&self.name);
        let unique = Uuid(self.random);
        let role = DirectoryRole::Stray;
        let disk = dir.device.disk().as_ref();
        if disk.look(&self.path_in(dir))?.is_none() {
            return Ok(());
        }
        let aside = rename_partition(disk, dir.device.path(), &name, &self.name, role, unique)?;
        let chosen = self.dir.device.path().display();
        log::warn!(
            "{} exists in both {} and {chosen}; using the more recent log in {chosen}, the other was set aside as {aside}",
            self.name,
            dir.device.path().display(),
        );
        Ok(())
    }
}
