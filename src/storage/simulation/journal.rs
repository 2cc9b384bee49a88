//! The journal of the simulated log directory, driven as the broker drives it.

use std::path::Path;
use std::sync::Arc;

use super::world::DIRECTORY;
use crate::disk::seeded::SeededDisk;
use crate::journal::{self, Journal};
use crate::log_dir::{MetaProperties, write_meta_properties};
use crate::{FlushJob, Flushed, StorageError};
use milena_wire::model::BrokerId;

#[derive(Debug)]
pub(super) struct TestJournal {
    /// 0 in a run without a journal.
    bytes: u64,
    open: Option<Journal>,
}

impl TestJournal {
    pub(super) fn new(bytes: u64) -> TestJournal {
        TestJournal { bytes, open: None }
    }

    /// Writes the file in which a journal is marked.
    pub(super) fn format(&self, disk: &SeededDisk) -> Result<(), StorageError> {
        if self.bytes == 0 {
            return Ok(());
        }
        let properties = MetaProperties {
            cluster_id: "cluster".to_owned(),
            node_id: BrokerId(1),
            directory_id: None,
        };
        write_meta_properties(disk, Path::new(DIRECTORY), &properties)
    }

    pub(super) fn recover(&mut self, disk: &SeededDisk) -> Result<(), StorageError> {
        self.open = None;
        if self.bytes == 0 {
            return Ok(());
        }
        journal::recover(disk, Path::new(DIRECTORY), &[]).map(drop)
    }

    /// Creates the journal. The run continues without one if that fails.
    pub(super) fn create(&mut self, disk: &SeededDisk) {
        if self.bytes > 0 {
            let disk = Arc::new(disk.clone());
            self.open = Journal::create(disk, Path::new(DIRECTORY), self.bytes).ok();
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Writes a job to the journal, or else runs it.
    pub(super) fn flush(&mut self, job: &FlushJob) -> Result<Flushed, StorageError> {
        let jobs = std::slice::from_ref(job);
        let results = self.open.as_mut().and_then(|it| it.write(jobs).ok());
        results.and_then(|it| it[0]).map_or_else(|| job.run(), Ok)
    }

    /// Tries to free the other half, also after an earlier attempt has failed.
    pub(super) fn write_back(&mut self) {
        if let Some(journal) = &mut self.open
            && journal.write_back().is_some_and(|job| job.run().is_ok())
        {
            journal.written_back();
        }
    }

    pub(super) fn close(&mut self) -> Result<(), StorageError> {
        self.open.take().map_or(Ok(()), Journal::close)
    }
}
