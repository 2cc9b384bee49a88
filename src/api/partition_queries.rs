//! Questions to many partitions at once.
//!
//! Every request sends them by [`send`], Produce and Fetch too. [`ask`] also waits for the answers, for
//! handlers that name topics by name: ListOffsets, OffsetForLeaderEpoch, DeleteRecords,
//! DescribeProducers.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;

use super::errors;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::partition::PartitionActor;
use milena_actors::partition::host::questions::Question;
use milena_actors::partition::messages::{Look, PartitionKey, View};
use milena_actors::runtime::gather::{Gathered, Slot, gather};
use milena_metadata::{Image, TopicImage};
use milena_wire::model::{ErrorCode, LeaderEpoch};
use milena_wire::protocol::TopicKey;

/// One partition a request names, and whether it is there.
pub(super) type Target = Result<PartitionKey, ErrorCode>;

/// The topic of this name, if the client may do this with it.
pub(super) fn find_named<'a>(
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

/// The topic a request names by name or by id, if the client may do this with it. Of a name it does not learn
/// whether it is there unless it may; an id is no secret, as in Kafka.
pub(super) fn find_permitted<'a>(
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
    match authorize(context, operation, Resource::Topic(&topic.name)) {
        true => Ok(topic),
        false => Err(ErrorCode::TopicAuthorizationFailed),
    }
}

/// The partition of a topic found by name.
pub(super) fn target(topic: Result<&Arc<TopicImage>, ErrorCode>, index: i32) -> Target {
    let topic = topic?;
    topic
        .partition(index)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok((topic.id, index))
}

/// Sends `count` partitions a question each, made of what is asked of it. The answers are in the order
/// of the questions.
pub(super) fn send<A, M, T>(
    gateway: &Gateway,
    count: usize,
    asked: impl Iterator<Item = (PartitionKey, A)>,
    mut question: impl FnMut(A, Slot<T>) -> M,
) -> Gathered<T>
where
    M: Question,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    let (slots, gathered) = gather(count);
    let questions = asked.zip(slots);
    let questions = questions.map(|((key, asked), slot)| (key, question(asked, slot)));
    gateway.data.router.send(questions.collect());
    gathered
}

/// Asks each target one question, in one round; the answers are in the order of the targets. A
/// partition that should be here and does not answer is offline; `code` is that of a refusal.
pub(super) async fn ask<A, M, T, E>(
    gateway: &Gateway,
    asked: &[(Target, A)],
    question: impl FnMut(A, Slot<Result<T, E>>) -> M,
    code: impl Fn(E) -> ErrorCode,
) -> Vec<Result<T, ErrorCode>>
where
    A: Copy,
    M: Question,
    PartitionActor: Handler<M>,
    <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
{
    let there = || {
        let asked = asked.iter();
        asked.filter_map(|(target, asked)| Some((target.ok()?, *asked)))
    };
    let gathered = send(gateway, there().count(), there(), question);
    let replies = tokio::time::timeout(gateway.data.limits.question_timeout, gathered.all()).await;
    let mut replies = replies
        .map(Vec::into_iter)
        .map_err(|_| ErrorCode::RequestTimedOut);
    let mut told = |(topic, partition): PartitionKey| {
        let replies = replies.as_mut().map_err(|timed_out| *timed_out)?;
        let reply = replies.next().flatten().ok_or_else(|| {
            let newest = gateway.data.router.newest(&gateway.image);
            errors::absent_partition_code(&newest, &TopicKey::Id(topic), partition)
        })?;
        reply.map_err(&code)
    };
    let targets = asked.iter().map(|(target, _)| target);
    targets.map(|target| target.and_then(&mut told)).collect()
}

/// Asks each target for a view, under the leader epoch its asker believes in. Only the leader responds,
/// unless `any_replica` is set.
pub(super) async fn look(
    gateway: &Gateway,
    asked: &[(Target, LeaderEpoch)],
    any_replica: bool,
) -> Vec<Result<View, ErrorCode>> {
    let question = |epoch: LeaderEpoch, slot| Look {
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
    let asked: Vec<_> = asked.iter().map(unless_suspended).collect();
    ask(gateway, &asked, question, errors::fetch_refusal_code).await
}
