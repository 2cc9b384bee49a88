//! AlterReplicaLogDirs: moves replicas between the log directories of this broker (KIP-113).
//!
//! The response reports only whether each move has started. DescribeLogDirs shows its progress.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::errors::not_moved_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::mover::{NotMoved, RequestedDirectory};
use milena_metadata::Image;
use milena_storage::log_dir::{DirectoryRole, suffixed_directory_name};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition, Uuid, validate_topic_name};
use milena_wire::protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use milena_wire::protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, StrBytes,
};

/// The maximum length of a directory name.
const NAME_BYTES_MAX: usize = 255;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: AlterReplicaLogDirsRequest,
    _version: i16,
    context: &RequestContext,
) -> AlterReplicaLogDirsResponse {
    // As in Kafka, the last directory wins if a partition is listed more than once.
    let mut targets: BTreeMap<(StrBytes, i32), StrBytes> = BTreeMap::new();
    for dir in request.dirs {
        for topic in dir.topics {
            for partition in topic.partitions {
                targets.insert((topic.name.clone(), partition), dir.path.clone());
            }
        }
    }
    if !authorize(context, Operation::Alter, Resource::Cluster) {
        let refused = ErrorCode::ClusterAuthorizationFailed;
        return respond(targets.into_keys().map(|partition| (partition, refused)));
    }
    let image = gateway.image.load_full();
    let mut requested = Vec::new();
    let mut moving = Vec::new();
    let mut results = Vec::new();
    for ((topic, partition), path) in targets {
        let name = TopicPartition::new(&*topic, partition);
        match validate_name(&name) {
            Err(error) => results.push(((topic, partition), error)),
            Ok(()) => {
                requested.push(RequestedDirectory {
                    key: replica_here(&image, &name, gateway.config.broker_id),
                    name,
                    to: PathBuf::from(&*path),
                });
                moving.push((topic, partition));
            }
        }
    }
    let begun = gateway.log_dirs.move_replicas(requested).await;
    for ((topic, partition), begun) in moving.into_iter().zip(begun) {
        let known = || {
            let topic = image.topic(&topic);
            topic.is_some_and(|topic| topic.partition(partition).is_some())
        };
        let error = match begun {
            Ok(()) => ErrorCode::None,
            Err(NotMoved::NotHere) if !known() => ErrorCode::UnknownTopicOrPartition,
            Err(not_moved) => not_moved_code(not_moved),
        };
        results.push(((topic, partition), error));
    }
    respond(results.into_iter())
}

/// Rejects a name that is too long for the future replica's directory (KAFKA-4893). Also rejects an
/// invalid topic name, so that no preferred directory is recorded for it.
fn validate_name(name: &TopicPartition) -> Result<(), ErrorCode> {
    let copy = suffixed_directory_name(name, DirectoryRole::Future, Uuid::ZERO);
    match validate_topic_name(&name.topic) {
        Ok(()) if copy.len() <= NAME_BYTES_MAX => Ok(()),
        _ => Err(ErrorCode::InvalidTopicException),
    }
}

/// Returns the topic id and partition index if `broker` has a replica of the partition.
pub fn replica_here(image: &Image, name: &TopicPartition, broker: BrokerId) -> Option<(Uuid, i32)> {
    let topic = image.topic(&name.topic)?;
    let partition = topic.partition(name.partition)?;
    let here = partition.replicas.contains(&broker);
    here.then_some((topic.id, name.partition))
}

fn respond(
    results: impl Iterator<Item = ((StrBytes, i32), ErrorCode)>,
) -> AlterReplicaLogDirsResponse {
    let mut topics: BTreeMap<StrBytes, Vec<AlterReplicaLogDirPartitionResult>> = BTreeMap::new();
    for ((topic, partition), error) in results {
        let result = message!(AlterReplicaLogDirPartitionResult {
            partition_index: partition,
            error_code: error.code(),
        });
        topics.entry(topic).or_default().push(result);
    }
    message!(AlterReplicaLogDirsResponse {
        results: topics
            .into_iter()
            .map(
                |(name, partitions)| message!(AlterReplicaLogDirTopicResult {
                    topic_name: name,
                    partitions: partitions,
                })
            )
            .collect(),
    })
}
