//! Describes the deleted topics, with the copies that this broker has.

use std::sync::Arc;

use crate::log_dir::assignment::LogDirs;
use milena_metadata::deleted_topics::RetainedTopic;
use milena_metadata::{ConfigLayers, ConfigTables, Image, PartitionImage, TopicSettings};
use milena_replication::PartitionKey;
use milena_storage::StorageError;
use milena_storage::log_dir::retained::{self, CopyState};
use milena_wire::model::BrokerId;
use milena_wire::model::deleted_topics::{
    DeletedPartition, DeletedTopic, DeletedTopics, ReplicaCopy,
};

impl LogDirs {
    /// Returns the deleted topics with this name, or all, starting with the latest.
    ///
    /// # Errors
    /// Fails if a copy cannot be read.
    pub async fn list_deleted(
        &self,
        image: &Image,
        (tables, broker): (&ConfigTables, BrokerId),
        name: Option<&str>,
    ) -> Result<DeletedTopics, StorageError> {
        let mut topics = Vec::new();
        let all = image.deleted.oldest_first().rev();
        for kept in all.filter(|kept| name.is_none_or(|name| *kept.topic.name == *name)) {
            let RetainedTopic {
                topic,
                config,
                retention,
            } = &**kept;
            while let Some(copies) = self.retained.making(topic.id) {
                copies.wait().await;
            }
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for (partition, index) in topic.partitions.iter().zip(0..) {
                partitions.push(
                    self.describe_deleted(image, broker, (topic.id, index), partition)
                        .await?,
                );
            }
            let layers =
                ConfigLayers::of_topic(image, tables, broker, "").with_topic_values(config);
            let settings = TopicSettings::from_layers(&layers, tables);
            topics.push(DeletedTopic {
                name: topic.name.to_string(),
                id: topic.id,
                deleted_at: retention.deleted_at,
                expires_at: retention.expires_at,
                retention_ms: settings.retention_ms,
                deletes: settings.deletes,
                partitions,
                reported_by: vec![broker],
            });
        }
        let metadata_version = image.version;
        Ok(DeletedTopics {
            metadata_version,
            topics,
        })
    }

    async fn describe_deleted(
        &self,
        image: &Image,
        broker: BrokerId,
        key: PartitionKey,
        partition: &PartitionImage,
    ) -> Result<DeletedPartition, StorageError> {
        let restored = partition.after_restoration();
        let mut in_sync = restored.in_sync.unwrap_or_default();
        in_sync.retain(|id| image.brokers.contains_key(id));
        let remote = partition.remote().filter(|remote| remote.has_records());
        let mut described = DeletedPartition {
            in_sync,
            copies: Vec::new(),
            tiered_bytes: remote.map_or(0, |remote| remote.size_bytes),
            tiered_newest: remote.map(|remote| remote.newest),
        };
        let dir = self
            .retained
            .directory_of(key)
            .and_then(|id| self.with_id(id));
        let Some(dir) = dir.filter(|dir| !dir.device.is_offline()) else {
            return Ok(described);
        };
        let disk = Arc::clone(dir.device.disk());
        let path = retained::path(dir.device.path(), key);
        let read = move || {
            let Some(state) = CopyState::read(&*disk, &path, key.0)? else {
                return Ok(None);
            };
            Ok(Some(ReplicaCopy {
                broker,
                is_intact: state.copy_epoch == restored.copy_epoch
                    && state.is_intact(&*disk, &path)?,
                contents: state.contents,
            }))
        };
        match dir.device.run(read).await {
            // It has just been restored or removed.
            Err(error) if error.is_not_found() => {}
            copy => described.copies.extend(copy?),
        }
        Ok(described)
    }
}
