//! Converts the data of a stopped Apache Kafka node into a Milena log directory.
//!
//! Called by `milena storage import`. The metadata is translated. Partitions are only copied,
//! because their file format is the same, and a broker then validates every batch. Invariants:
//! Kafka's files are never modified, and the copy is removed if the import fails.

pub(crate) mod command;
mod kafka_cluster;
mod kafka_users;
mod metadata_log;
mod source;
mod target;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::source::Lock;
use self::target::Copied;
use milena_config::ServerConfig;
use milena_metadata::MetadataRecord;
use milena_storage::disk::DiskFile;
use milena_storage::log_dir::MetaProperties;
use milena_wire::model::{Offset, TopicPartition};

/// A validated import that has not written anything yet.
pub(crate) struct ImportPlan {
    /// The cluster id and node id of the Kafka node.
    pub(crate) properties: MetaProperties,
    pub(crate) topic_count: usize,
    /// The source directory of each partition.
    pub(crate) partitions: BTreeMap<TopicPartition, PathBuf>,
    /// A description of each item of metadata that cannot be imported.
    pub(crate) skipped: Vec<String>,
    /// The absolute path of the new log directory.
    pub(crate) to: PathBuf,
    config: ServerConfig,
    records: Vec<MetadataRecord>,
    offsets: [BTreeMap<TopicPartition, Offset>; 2],
    _locks: Vec<Arc<dyn DiskFile>>,
}

impl ImportPlan {
    /// Locks and validates Kafka's directories, and checks that `to` is empty.
    pub(crate) fn new(from: &[PathBuf], to: &Path, lock: Lock) -> Result<ImportPlan, String> {
        let source = source::inspect(from, lock)?;
        let to = std::path::absolute(to).map_err(|error| error.to_string())?;
        let directory = to.display().to_string();
        if fs::read_dir(&to).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(format!(
                "{directory} is not empty; choose another directory with --to"
            ));
        }
        let node = source.properties.node_id;
        // Disable retention and compaction, because the broker does not have its real settings yet.
        let config = ServerConfig::embedded(&[
            ("log.dirs", &directory),
            ("node.id", &node.to_string()),
            ("log.initial.task.delay.ms", "2000000000"),
            ("log.cleaner.enable", "false"),
        ])
        .map_err(|error| error.to_string())?;
        let topic_count = source.cluster.topics_count();
        let (records, skipped) = source.cluster.into_records(node, &config.tables());
        Ok(ImportPlan {
            properties: source.properties,
            topic_count,
            partitions: source.partitions,
            skipped,
            to,
            config,
            records,
            offsets: source.offsets,
            _locks: source.locks,
        })
    }

    /// Performs the import and returns the number of records. `progress` receives the number of
    /// partitions copied so far.
    pub(crate) fn execute(self, progress: impl FnMut(u64)) -> Result<i64, String> {
        let copied = Copied::start(&self.partitions, &self.to, progress)?;
        let imported = target::recover(
            self.config,
            &self.to,
            &self.properties,
            &self.offsets,
            self.records,
        )?;
        copied.keep();
        Ok(imported)
    }
}
