//! Looks up partitions and sends messages to many of them at once.
//!
//! Produce and Fetch use [`send`]. [`query`] also awaits the replies with a timeout, for
//! ListOffsets, OffsetForLeaderEpoch, DeleteRecords and DescribeProducers.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;

use crate::errors;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::PartitionActor;
use milena_actors::partition::host::HostIndex;
use milena_actors::partition::messages::PartitionRequest;
use milena_actors::partition::messages::{GetView, PartitionKey, View};
use milena_actors::runtime::gather::{Gathered, Slot, gather};
use milena_metadata::{Image, TopicImage};
use milena_wire::model::{ErrorCode, LeaderEpoch};
use milena_wire::protocol::TopicKey;

/// A requested partition, or the error of its lookup.
pub(crate) type Target = Result<PartitionKey, ErrorCode>;

/// Authorizes the operation, then looks up the topic by name.
pub(crate) fn find_named<'a>(
    image: &'a Image,
    context: &RequestContext,
    operation: Operation,
    name: &str,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if !authorize(context, operation, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Looks up a topic by name or id and authorizes the operation. As in Kafka, the existence of a
/// name is hidden from unauthorized clients, but that of an id is not.
pub(crate) fn find_permitted<'a>(
    image: &'a Image,
    context: &RequestContext,
    operation: Operation,
    key: &TopicKey,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    let id = match key {
        TopicKey::Name(name) => return find_named(image, context, operation, name),
        TopicKey::Id(id) => id,
    };
    let topic = image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
    if authorize(context, operation, Resource::Topic(&topic.name)) {
        Ok(topic)
    } else {
        Err(ErrorCode::TopicAuthorizationFailed)
    }
}

/// Looks up a partition in the result of a topic lookup.
pub(crate) fn target(topic: Result<&Arc<TopicImage>, ErrorCode>, index: i32) -> Target {
    let topic = topic?;
    topic
        .partition(index)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((topic.id, index))
}

/// Counts messages to these partitions towards the choice of the connection's thread.
pub(crate) fn count_traffic<A>(
    gateway: &Gateway,
    context: &RequestContext,
    messages: &[(PartitionKey, A)],
) {
    let data = &gateway.data;
    let threads = data.loads.count();
    if threads > 1 {
        let connection = &context.connection;
        let mut affinity = connection.affinity.borrow_mut();
        for (key, _) in messages {
            affinity.count(HostIndex::owner(key, threads));
        }
        affinity.decide(
            data.thread,
            connection.is_node(),
            &data.loads,
            data.clock.now(),
        );
    }
}

/// Sends one message to each of `count` partitions. The replies are gathered in the same order.
pub(crate) fn send<A, M, T>(
    gateway: &Gateway,
    count: usize,
    queries: impl Iterator<Item = (PartitionKey, A)>,
    mut message: impl FnMut(A, Slot<T>) -> M,
) -> Gathered<T>
where
    M: PartitionRequest,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    let (slots, gathered) = gather(count);
    let messages = queries
        .zip(slots)
        .map(|((key, params), slot)| (key, message(params, slot)));
    gateway.data.router.send(messages.collect());
    gathered
}

/// Sends one message to each valid target and returns the results in target order. A partition that
/// does not reply is offline or deleted. `code` maps the errors that partitions return.
pub(crate) async fn query<A, M, T, E>(
    gateway: &Gateway,
    queries: &[(Target, A)],
    message: impl FnMut(A, Slot<Result<T, E>>) -> M,
    code: impl Fn(E) -> ErrorCode,
) -> Vec<Result<T, ErrorCode>>
where
    A: Copy,
    M: PartitionRequest,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    let there = || {
        queries
            .iter()
            .filter_map(|(target, params)| Some((target.ok()?, *params)))
    };
    let gathered = send(gateway, there().count(), there(), message);
    let replies = tokio::time::timeout(gateway.data.limits.query_timeout, gathered.all()).await;
    let mut replies = replies
        .map(Vec::into_iter)
        .map_err(|_| ErrorCode::RequestTimedOut);
    let mut next_result = |(topic, partition): PartitionKey| {
        let replies = replies.as_mut().map_err(|timed_out| *timed_out)?;
        let reply = replies.next().flatten().ok_or_else(|| {
            let newest = gateway.data.router.newest(&gateway.image);
            errors::absent_partition_code(&newest, &TopicKey::Id(topic), partition)
        })?;
        reply.map_err(&code)
    };
    queries
        .iter()
        .map(|(target, _)| target.and_then(&mut next_result))
        .collect()
}

/// Returns a view of each target's log, after checking the client's leader epoch. Only the leader
/// responds, unless `any_replica` is set.
pub(crate) async fn partition_views(
    gateway: &Gateway,
    queries: &[(Target, LeaderEpoch)],
    any_replica: bool,
) -> Vec<Result<View, ErrorCode>> {
    let message = |epoch: LeaderEpoch, slot| GetView {
        current_epoch: (epoch != LeaderEpoch::NONE).then_some(epoch),
        any_replica,
        slot,
    };
    let image = gateway.image.load_full();
    let lease = gateway.data.router.lease();
    let unless_suspended = |(target, epoch): &(Target, LeaderEpoch)| match target {
        Ok(key) if lease.suspends_key(&image, key) => (Err(ErrorCode::NotLeaderOrFollower), *epoch),
        _ => (*target, *epoch),
    };
    let queries: Vec<_> = queries.iter().map(unless_suspended).collect();
    query(gateway, &queries, message, errors::fetch_refusal_code).await
}
