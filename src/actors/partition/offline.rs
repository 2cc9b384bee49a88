//! Collects the partitions that cannot be opened because their log directory is missing or has
//! failed, and logs one line per cause.
//!
//! Requests for these partitions fail with `KAFKA_STORAGE_ERROR`.

use std::collections::BTreeMap;

use super::messages::PartitionKey;
use milena_metadata::Image;
use milena_replication::log_location::OfflineReason;
use milena_wire::model::{BrokerId, DirectoryId, TopicPartition};

/// The maximum partitions named in one log line.
const NAMED_MAX: usize = 10;

/// The offline and recreated partitions of one batch of openings.
pub(super) struct OfflinePartitions {
    /// The directories in this broker's last registration.
    directories: Vec<DirectoryId>,
    names: BTreeMap<OfflineReason, Vec<String>>,
    /// The partitions that were recreated empty.
    recreated: Vec<String>,
    /// The missing replicas that have no directory in the metadata.
    unassigned: Vec<PartitionKey>,
}

impl OfflinePartitions {
    pub(super) fn new(broker: BrokerId, image: &Image) -> OfflinePartitions {
        let registered = image.brokers.get(&broker);
        OfflinePartitions {
            directories: registered.map_or_else(Vec::new, |known| known.directories.clone()),
            names: BTreeMap::new(),
            recreated: Vec::new(),
            unassigned: Vec::new(),
        }
    }

    /// The directories in this broker's last registration.
    pub(super) fn directories(&self) -> &[DirectoryId] {
        &self.directories
    }

    pub(super) fn add(
        &mut self,
        key: PartitionKey,
        name: &TopicPartition,
        recorded: DirectoryId,
        why: OfflineReason,
    ) {
        self.names.entry(why).or_default().push(name.to_string());
        if why == OfflineReason::Missing && recorded.is_zero() {
            self.unassigned.push(key);
        }
    }

    /// Records a partition that starts empty because its directory is permanently lost.
    pub(super) fn record_recreated(&mut self, name: &TopicPartition) {
        self.recreated.push(name.to_string());
    }

    /// Logs the partitions, and returns those to report to the controller as being in the `missing`
    /// directory.
    pub(super) fn finish(self, missing: DirectoryId) -> Vec<(PartitionKey, DirectoryId)> {
        for (why, names) in self.names {
            let count = names.len();
            log::error!("{count} partitions are offline, {why}: {}", named(names));
        }
        if !self.recreated.is_empty() {
            log::warn!(
                "{} partitions were recreated empty because their log directory is lost: {}",
                self.recreated.len(),
                named(self.recreated)
            );
        }
        self.unassigned
            .into_iter()
            .map(|key| (key, missing))
            .collect()
    }
}

/// Formats the first few names, with user topics before internal ones.
fn named(mut names: Vec<String>) -> String {
    names.sort_by_key(|name| name.starts_with("__"));
    let more = match names.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    names.truncate(NAMED_MAX);
    format!("{}{more}", names.join(", "))
}
