//! DescribeProducers: returns the producer state of partitions (KIP-664).

use std::collections::HashSet;

use super::partition_queries::{find_named, query, target};
use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext};
use milena_actors::partition::messages::{DescribedProducer, ListProducers};
use milena_wire::message;
use milena_wire::model::{ErrorCode, validate_topic_name};
use milena_wire::protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use milena_wire::protocol::messages::{DescribeProducersRequest, DescribeProducersResponse};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeProducersRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeProducersResponse {
    let image = gateway.image.load_full();
    let mut queries = Vec::new();
    let mut seen = HashSet::new();
    for topic in &request.topics {
        let found = match find_named(&image, context, Operation::Read, &topic.name) {
            Err(ErrorCode::UnknownTopicOrPartition)
                if validate_topic_name(&topic.name).is_err() =>
            {
                Err(ErrorCode::InvalidTopicException)
            }
            found => found,
        };
        for index in &topic.partition_indexes {
            // Each repetition would return all producers of the partition again.
            let target = target(found, *index).and_then(|key| {
                let is_first = seen.insert(key);
                is_first.then_some(key).ok_or(ErrorCode::InvalidRequest)
            });
            queries.push((target, ()));
        }
    }
    let message = |(), slot| ListProducers { slot };
    let listed = query(gateway, &queries, message, errors::fetch_refusal_code).await;
    let mut listed = listed.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partition_indexes
            .iter()
            .zip(listed.by_ref())
            .map(|(index, listed)| partition_response(*index, listed));
        message!(TopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        })
    });
    message!(DescribeProducersResponse {
        topics: topics.collect()
    })
}

fn partition_response(
    index: i32,
    listed: Result<Vec<DescribedProducer>, ErrorCode>,
) -> PartitionResponse {
    let error = listed.as_ref().err().copied().unwrap_or(ErrorCode::None);
    let mut producers = listed.unwrap_or_default();
    producers.sort_unstable_by_key(|producer| producer.producer_id);
    let producers = producers.into_iter().map(|producer| {
        message!(ProducerState {
            producer_id: producer.producer_id.0,
            producer_epoch: i32::from(producer.producer_epoch.0),
            last_sequence: producer.last_sequence,
            last_timestamp: producer.last_timestamp.0,
            coordinator_epoch: producer.coordinator_epoch,
            current_txn_start_offset: producer.transaction_start.map_or(-1, |offset| offset.0),
        })
    });
    message!(PartitionResponse {
        partition_index: index,
        error_code: error.code(),
        error_message: error.is_error().then(|| error.message().into()),
        active_producers: producers.collect(),
    })
}
