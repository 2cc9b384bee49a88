//! Finds partitions in a metadata image by their key.

use milena_metadata::{Image, PartitionImage, TopicImage};
use milena_replication::PartitionKey;

/// Looks up a partition and its topic in an image.
pub fn find<'a>(
    image: &'a Image,
    key: &PartitionKey,
) -> Option<(&'a TopicImage, &'a PartitionImage)> {
    let topic = image.topic_by_id(&key.0)?;
    Some((topic, topic.partition(key.1)?))
}
