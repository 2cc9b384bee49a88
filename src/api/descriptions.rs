//! Limits how many large descriptions of the broker's state are built at once.
//!
//! A tiny request can return all offsets, members or producers. Its memory is unknown until the
//! response exists, so the dispatcher lets only a few requests of each type run. Invariant: a
//! request that waits for its turn holds only its frame.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::gateway::Gateway;
use super::handler::{REQUEST_TIMEOUT, Row, decode};
use super::request_context::RequestContext;
use milena_metadata::{Image, TopicImage};
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::protocol::messages::{MetadataRequest, OffsetFetchRequest, model_uuid};
use milena_wire::protocol::{RequestHead, api_key};

/// A request gives up its turn after this long, so that one stuck coordinator or disk does not
/// hide the others from an operator.
const TURN_MAX: Duration = Duration::from_secs(1);
/// How often a request checks whether clients have read their responses.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A Metadata request for up to this many partitions needs no turn.
const SMALL_METADATA_PARTITIONS_MAX: usize = 256;

/// Calls the handler of a request: immediately, or in its turn if it is a large description.
pub(super) fn serve(
    row: &'static Row,
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    let turns = gateway.data.descriptions.0.get(&row.key);
    let is_limited = || !context.connection.is_node() && may_be_large(&gateway, &head);
    let Some(turns) = turns.filter(|_| is_limited()).cloned() else {
        return (row.serve)(gateway, context, head);
    };
    Box::pin(async move {
        let turn = take_turn(turns, &gateway, &context, head.body.len());
        let Ok(turn) = timeout(REQUEST_TIMEOUT, turn).await else {
            return Reply::Close(format!(
                "its {} waited {} s behind others of that type, or behind unread responses",
                row.name,
                REQUEST_TIMEOUT.as_secs()
            ));
        };
        let mut reply = (row.serve)(gateway, context, head);
        if let Ok(reply) = timeout(TURN_MAX, &mut reply).await {
            return reply;
        }
        drop(turn);
        reply.await
    })
}

/// Waits for a turn, and then until unread responses leave room for another.
async fn take_turn(
    turns: Arc<Semaphore>,
    gateway: &Gateway,
    context: &RequestContext,
    request_bytes: usize,
) -> Option<OwnedSemaphorePermit> {
    let waiting = &gateway.data.waiting;
    if turns.available_permits() == 0 || waiting.is_full() {
        context.connection.begin_waiting(waiting, request_bytes);
    }
    // The semaphore is never closed.
    let turn = turns.acquire_owned().await.ok();
    while waiting.is_full() {
        sleep(RECHECK_INTERVAL).await;
    }
    turn
}

/// Excludes the Metadata and OffsetFetch requests of ordinary producers and consumers.
fn may_be_large(gateway: &Gateway, head: &RequestHead) -> bool {
    match head.api_key {
        api_key::METADATA => decode(head.clone())
            .is_ok_and(|it| has_many_partitions(&it, head.api_version, &gateway.image.load())),
        api_key::OFFSET_FETCH => decode(head.clone()).is_ok_and(|it| wants_all_offsets(&it)),
        _ => true,
    }
}

fn wants_all_offsets(request: &OffsetFetchRequest) -> bool {
    if request.groups.is_empty() {
        request.topics.is_none()
    } else {
        request.groups.iter().any(|group| group.topics.is_none())
    }
}

fn has_many_partitions(request: &MetadataRequest, version: i16, image: &Image) -> bool {
    let mut partitions = 0;
    let is_too_many = |topic: &Arc<TopicImage>| {
        partitions += topic.partitions.len();
        partitions > SMALL_METADATA_PARTITIONS_MAX
    };
    // In version 0, an empty list means all topics.
    let named = request.topics.as_ref();
    match named.filter(|topics| version > 0 || !topics.is_empty()) {
        Some(topics) => topics
            .iter()
            .filter_map(|topic| match &topic.name {
                Some(name) if !name.is_empty() => image.topic(name),
                _ => image.topic_by_id(&model_uuid(topic.topic_id)),
            })
            .any(is_too_many),
        None => image
            .topic_ids
            .keys()
            .filter_map(|name| image.topic(name))
            .any(is_too_many),
    }
}
