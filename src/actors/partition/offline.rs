//! Partitions whose log directory is missing or has failed, gathered while many are opened, told in
//! a line.
//!
//! Used by `partition/opening` alone. They are offline: whoever asks is told KAFKA_STORAGE_ERROR.

use super::messages::PartitionKey;
use crate::log_dir::assignment::OfflineReason;
use milena_metadata::Image;
use milena_wire::model::{BrokerId, DirectoryId, LOST_DIRECTORY, TopicPartition};

/// So many are named.
const NAMED_MAX: usize = 10;

/// See the module.
pub(super) struct OfflinePartitions {
    /// The directories this broker had when it registered last.
    directories: Vec<DirectoryId>,
    missing: Vec<String>,
    failed: Vec<String>,
    /// Those that are here again, empty.
    anew: Vec<String>,
    /// Those of which the metadata must remember that their directory is not here.
    lost: Vec<(PartitionKey, DirectoryId)>,
}

impl OfflinePartitions {
    pub(super) fn new(broker: BrokerId, image: &Image) -> OfflinePartitions {
        let registered = image.brokers.get(&broker);
        OfflinePartitions {
            directories: registered.map_or_else(Vec::new, |known| known.directories.clone()),
            missing: Vec::new(),
            failed: Vec::new(),
            anew: Vec::new(),
            lost: Vec::new(),
        }
    }

    /// The directories this broker had when it registered last.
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
        match why {
            OfflineReason::Failed => self.failed.push(name.to_string()),
            OfflineReason::Missing => {
                self.missing.push(name.to_string());
                if recorded.is_zero() {
                    self.lost.push((key, LOST_DIRECTORY));
                }
            }
        }
    }

    /// The directory of a partition is gone for good, and with it what it had.
    pub(super) fn begin_anew(&mut self, name: &TopicPartition) {
        self.anew.push(name.to_string());
    }

    /// Says which they are; those the metadata must know of as lost come back.
    pub(super) fn tell(self) -> Vec<(PartitionKey, DirectoryId)> {
        for (names, why) in [
            (self.missing, OfflineReason::Missing),
            (self.failed, OfflineReason::Failed),
        ] {
            if !names.is_empty() {
                let count = names.len();
                log::error!("{count} partitions are offline, {why}: {}", named(names));
            }
        }
        if !self.anew.is_empty() {
            log::warn!(
                "{} partitions begin anew, empty, because their log directory is gone: {}",
                self.anew.len(),
                named(self.anew)
            );
        }
        self.lost
    }
}

/// The first few, those of users' topics before internal ones.
fn named(mut names: Vec<String>) -> String {
    names.sort_by_key(|name| name.starts_with("__"));
    let more = match names.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    names.truncate(NAMED_MAX);
    format!("{}{more}", names.join(", "))
}
