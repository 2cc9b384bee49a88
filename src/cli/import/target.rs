//! Creates the new log directory: copies Kafka's partitions, and recovers them with a broker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::source::OFFSETS;
use milena_config::ServerConfig;
use milena_metadata::MetadataRecord;
use milena_server::broker::{BrokerHandle, Environment, StartError, spawn_with_metadata};
use milena_storage::StorageError;
use milena_storage::checkpoint::write_offsets;
use milena_storage::disk::{Disk as _, SystemDisk};
use milena_storage::log_dir::{MetaProperties, QUORUM_DIRECTORY, write_meta_properties};
use milena_wire::model::{Offset, TopicPartition};

/// A guard that removes the copied data on drop, unless [`Copied::keep`] is called.
pub(super) struct Copied {
    to: PathBuf,
    is_kept: bool,
}

impl Copied {
    /// Copies the partitions, and calls `progress` with the number copied before each.
    pub(super) fn start(
        partitions: &BTreeMap<TopicPartition, PathBuf>,
        to: &Path,
        mut progress: impl FnMut(u64),
    ) -> Result<Copied, String> {
        let copied = Copied {
            to: to.to_owned(),
            is_kept: false,
        };
        fs::create_dir_all(to).map_err(|error| format!("{}: {error}", to.display()))?;
        for ((partition, from), count) in partitions.iter().zip(0..) {
            progress(count);
            copy(from, &to.join(partition.to_string()))
                .map_err(|error| format!("cannot copy {}: {error}", from.display()))?;
        }
        Ok(copied)
    }

    pub(super) fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Copied {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.to)
        {
            log::warn!(
                "cannot remove the incomplete import in {}: {error}",
                self.to.display()
            );
        }
    }
}

/// Copies and syncs the files of a partition. Like the broker, it ignores symbolic links.
fn copy(from: &Path, into: &Path) -> io::Result<()> {
    fs::create_dir(into)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let to = into.join(entry.file_name());
            fs::copy(entry.path(), &to)?;
            fs::File::open(&to)?.sync_all()?;
        }
    }
    Ok(())
}

/// Formats `to` with Kafka's cluster id and runs a broker on it, which recovers the partitions and
/// applies the metadata. Returns the number of records.
pub(super) fn recover(
    config: ServerConfig,
    to: &Path,
    properties: &MetaProperties,
    offsets: &[BTreeMap<TopicPartition, Offset>; 2],
    records: Vec<MetadataRecord>,
) -> Result<i64, String> {
    let message = |error: StorageError| error.to_string();
    let properties = MetaProperties {
        directory_id: None,
        ..properties.clone()
    };
    let quorum = to.join(QUORUM_DIRECTORY);
    SystemDisk.create_dir_all(&quorum).map_err(message)?;
    write_meta_properties(&SystemDisk, to, &properties).map_err(message)?;
    for (offsets, file) in offsets.iter().zip(OFFSETS) {
        write_offsets(&SystemDisk, &to.join(file), offsets).map_err(message)?;
    }
    let [_, flushed] = offsets;
    let system = actix_rt::System::new();
    system.block_on(async {
        let broker = spawn_with_metadata(config, Environment::system(), records).await;
        let broker = broker.map_err(|error: StartError| error.to_string())?;
        let counted = count(&broker, flushed).await;
        let stopped = broker.stop().await.map_err(|error| error.to_string());
        stopped.and(counted)
    })
}

/// Counts the records of all partitions. Fails if a partition did not open or ends before Kafka's
/// recovery point.
async fn count(
    broker: &BrokerHandle,
    flushed: &BTreeMap<TopicPartition, Offset>,
) -> Result<i64, String> {
    let mut records = 0;
    let image = broker.image();
    for topic in image.topics.values() {
        let described = broker.describe_topic(&topic.name).await;
        let described = described.map_err(|error| error.to_string())?;
        for (partition, index) in described.partitions.iter().zip(0..) {
            let at = TopicPartition::new(&*topic.name, index);
            let offsets = partition.offsets.as_ref();
            let offsets = offsets.ok_or_else(|| format!("{at} cannot be opened"))?;
            if flushed
                .get(&at)
                .is_some_and(|flushed| offsets.end < *flushed)
            {
                return Err(format!(
                    "{at} is damaged: it ends at offset {}",
                    offsets.end
                ));
            }
            records += offsets.end.0 - offsets.start.0;
        }
    }
    Ok(records)
}
