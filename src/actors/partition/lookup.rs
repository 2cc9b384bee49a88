//! Finds partitions in a metadata image by their key, and their records in the remote tier.

use crate::tiering::manifest_ref;
use milena_metadata::{Image, PartitionImage, TopicImage};
use milena_replication::PartitionKey;
use milena_tier::reader::TieredLog;
use milena_wire::model::{Offset, RemoteLog, TopicId, TopicPartition};

/// Looks up a partition and its topic in an image.
pub fn find<'a>(
    image: &'a Image,
    key: &PartitionKey,
) -> Option<(&'a TopicImage, &'a PartitionImage)> {
    let topic = image.topic_by_id(&key.0)?;
    Some((topic, topic.partition(key.1)?))
}

/// Returns the remote part of a log, if the tier has records below the local start offset.
pub fn tiered_log(
    topic_id: TopicId,
    name: TopicPartition,
    remote: &RemoteLog,
    local_start_offset: Offset,
) -> Option<TieredLog> {
    let manifest = manifest_ref(remote.manifest?);
    (remote.has_records() && remote.log_start < local_start_offset).then_some(TieredLog {
        topic_id,
        name,
        manifest,
        local_start_offset,
    })
}
