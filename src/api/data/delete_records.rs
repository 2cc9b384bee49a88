//! DeleteRecords: advances the log start offset on all replicas (KIP-107).

use std::time::Duration;

use super::partition_queries::{find_named, query, target};
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext};
use milena_actors::partition::messages::DeleteRecords;
use milena_metadata::internal_topics::is_owned_by_registry;
use milena_metadata::topic_policy::is_protected;
use milena_metadata::{Image, TopicImage};
use milena_wire::message;
use milena_wire::model::{ErrorCode, Offset};
use milena_wire::protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use milena_wire::protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

/// The offset that requests deletion up to the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The low watermark in an error response.
const NO_LOW_WATERMARK: Offset = Offset(-1);

/// Whether the cleanup policy is only `compact`, which forbids the request
/// (`Partition.deleteRecordsOnLeader`).
fn is_only_compacted(gateway: &Gateway, image: &Image, topic: &TopicImage) -> bool {
    let settings = gateway.data.settings(image, topic);
    settings.compacts && !settings.deletes
}

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DeleteRecordsRequest,
    _version: i16,
    context: &RequestContext,
) -> DeleteRecordsResponse {
    let image = gateway.image.load_full();
    let mut queries = Vec::new();
    for topic in &request.topics {
        let found = match find_named(&image, context, Operation::Delete, &topic.name) {
            Ok(topic) if topic.is_internal() || is_owned_by_registry(&image, &topic.name) => {
                Err(ErrorCode::InvalidTopicException)
            }
            Ok(topic)
                if is_only_compacted(gateway, &image, topic)
                    || image.is_mirrored(&topic.id)
                    || is_protected(&image, &topic.name) =>
            {
                Err(ErrorCode::PolicyViolation)
            }
            found => found,
        };
        for partition in &topic.partitions {
            let before = (partition.offset != HIGH_WATERMARK).then_some(Offset(partition.offset));
            queries.push((target(found, partition.partition_index), before));
        }
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = gateway.data.clock.now() + timeout;
    let message = |before, slot| DeleteRecords {
        before,
        deadline,
        slot,
    };
    let code = |error| errors::delete_records_code(&error);
    let deleted = query(gateway, &queries, message, code).await;
    let mut deleted = deleted.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions =
            topic
                .partitions
                .iter()
                .zip(deleted.by_ref())
                .map(|(partition, deleted)| {
                    let (error, low_watermark) = match deleted {
                        Ok(low_watermark) => (ErrorCode::None, low_watermark),
                        Err(error) => (error, NO_LOW_WATERMARK),
                    };
                    message!(DeleteRecordsPartitionResult {
                        partition_index: partition.partition_index,
                        low_watermark: low_watermark.0,
                        error_code: error.code(),
                    })
                });
        message!(DeleteRecordsTopicResult {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        })
    });
    message!(DeleteRecordsResponse {
        topics: topics.collect()
    })
}
