//! DescribeTopicPartitions: returns topics and their partitions in pages (KIP-966).
//!
//! Lists are empty and never null, because null makes the Java admin client fail.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use crate::cluster_view::{ClusterView, ids};
use crate::gateway::Gateway;
use crate::request_context::{
    OPERATIONS_OMITTED, Operation, RequestContext, Resource, authorize, authorize_quietly,
    authorized_operations,
};
use milena_metadata::{Image, TopicImage};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{ErrorCode, is_internal, validate_topic_name};
use milena_wire::protocol::messages::describe_topic_partitions_request::Cursor as Start;
use milena_wire::protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use milena_wire::protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, wire_uuid,
};

/// Returns one page.
pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeTopicPartitionsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeTopicPartitionsResponse {
    let image = gateway.image.load();
    let start = request.cursor;
    let all = request.topics.is_empty();
    let first = start.as_ref().map_or("", |cursor| &*cursor.topic_name);
    // Sorted and deduplicated, because the cursor is a topic name.
    let named: BTreeSet<Arc<str>> = request
        .topics
        .iter()
        .map(|topic| Arc::from(topic.name.as_str()))
        .collect_tree();
    if let Some(cursor) = &start
        && (cursor.partition_index < 0 || (!all && !named.contains(first)))
    {
        return refuse(named.iter());
    }
    let onwards: (Bound<&str>, Bound<&str>) = (Bound::Included(first), Bound::Unbounded);
    let names: Box<dyn Iterator<Item = &Arc<str>>> = if all {
        Box::new(
            image
                .topic_ids
                .range::<str, _>(onwards)
                .map(|(name, _)| name),
        )
    } else {
        Box::new(named.range::<str, _>(onwards))
    };
    let limit = gateway.config.partitions_per_response_max;
    let mut page = Page {
        image: &image,
        view: ClusterView::new(&image, &context.connection.listener)
            .with_lease(gateway.data.router.lease()),
        context,
        start: start.as_ref(),
        remaining: request.response_partition_limit.min(limit).max(1),
        response: DescribeTopicPartitionsResponse::default(),
    };
    for name in names {
        if !page.add(name, all) {
            break;
        }
    }
    page.response
}

fn refuse<'a>(names: impl Iterator<Item = &'a Arc<str>>) -> DescribeTopicPartitionsResponse {
    message!(DescribeTopicPartitionsResponse {
        topics: names
            .map(|name| no_topic(name, ErrorCode::InvalidRequest))
            .collect(),
    })
}

/// The page that is being filled.
struct Page<'a> {
    image: &'a Image,
    view: ClusterView<'a>,
    context: &'a RequestContext,
    start: Option<&'a Start>,
    /// The number of partitions that still fit.
    remaining: i32,
    response: DescribeTopicPartitionsResponse,
}

impl Page<'_> {
    /// Adds as much of a topic as fits. Returns `false` once the page is complete.
    fn add(&mut self, name: &str, only_existing: bool) -> bool {
        let topic = Resource::Topic(name);
        if only_existing && !authorize_quietly(self.context, Operation::Describe, topic) {
            return true;
        }
        if self.remaining == 0 {
            self.set_next_cursor(name, 0);
            return false;
        }
        if !only_existing && !authorize(self.context, Operation::Describe, topic) {
            let refused = no_topic(name, ErrorCode::TopicAuthorizationFailed);
            self.response.topics.push(refused);
            return true;
        }
        match self.image.topic(name) {
            Some(topic) => self.add_topic(topic),
            None if only_existing => true,
            None => {
                let code = match validate_topic_name(name) {
                    Ok(()) => ErrorCode::UnknownTopicOrPartition,
                    Err(_) => ErrorCode::InvalidTopicException,
                };
                self.response.topics.push(no_topic(name, code));
                true
            }
        }
    }

    fn add_topic(&mut self, topic: &TopicImage) -> bool {
        let first = match self.start {
            Some(cursor) if *cursor.topic_name == *topic.name => cursor.partition_index,
            _ => 0,
        };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let end = first.saturating_add(self.remaining).min(count);
        let partitions: Vec<_> = (first..end)
            .filter_map(|index| self.partition(topic, index))
            .collect();
        self.remaining -= end.saturating_sub(first).max(0);
        self.response
            .topics
            .push(message!(DescribeTopicPartitionsResponseTopic {
                name: Some((&*topic.name).into()),
                topic_id: wire_uuid(topic.id),
                is_internal: topic.is_internal(),
                partitions: partitions,
                topic_authorized_operations: authorized_operations(
                    self.context,
                    Resource::Topic(&topic.name)
                ),
            }));
        if end < count {
            self.set_next_cursor(&topic.name, end);
            return false;
        }
        true
    }

    fn partition(
        &self,
        topic: &TopicImage,
        index: i32,
    ) -> Option<DescribeTopicPartitionsResponsePartition> {
        let partition = topic.partition(index)?;
        let view = self.view.partition(partition);
        let special = partition.special();
        Some(message!(DescribeTopicPartitionsResponsePartition {
            error_code: view.error.code(),
            partition_index: index,
            leader_id: view.leader_id,
            leader_epoch: view.leader_epoch,
            replica_nodes: view.replicas,
            isr_nodes: view.isr,
            eligible_leader_replicas: Some(ids(&special.eligible)),
            last_known_elr: Some(ids(&special.last_known)),
            offline_replicas: view.offline,
        }))
    }

    /// Sets the cursor of the next page.
    fn set_next_cursor(&mut self, topic: &str, partition: i32) {
        self.response.next_cursor = Some(message!(Cursor {
            topic_name: topic.into(),
            partition_index: partition,
        }));
    }
}

fn no_topic(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    message!(DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name.into()),
        is_internal: is_internal(name),
        topic_authorized_operations: OPERATIONS_OMITTED,
    })
}

#[cfg(test)]
mod tests;
