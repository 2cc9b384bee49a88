//! FindCoordinator: returns the coordinator of a group, a transactional id or a share-partition
//! (`KafkaApis.getCoordinator`).
//!
//! As in Kafka, the first request creates the coordinator's internal topic. Unlike in Kafka, it
//! waits for the topic, so the client need not retry.

use std::rc::Rc;

use super::common::bounded;
use crate::cluster_view::ClusterView;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::{decode, respond};
use crate::internal_topics::ensure_exists;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_actors::coordinator::router::partition_of;
use milena_metadata::{Endpoint, Image, PartitionImage};
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::message;
use milena_wire::model::{
    BrokerId, CONSUMER_OFFSETS, ErrorCode, SHARE_GROUP_STATE, TRANSACTION_STATE, TopicId, shown,
};
use milena_wire::protocol::RequestHead;
use milena_wire::protocol::messages::find_coordinator_response::Coordinator;
use milena_wire::protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse, StrBytes};

/// The first version with batched keys (KIP-699).
const FIRST_WITH_MANY_KEYS: i16 = 4;
/// The first version with an error message.
const FIRST_WITH_MESSAGE: i16 = 1;
/// The first version with the share coordinator (KIP-932).
const FIRST_WITH_SHARE: i16 = 6;
const NO_NODE: i32 = -1;

/// Responds, and closes the connection if this broker has suspended one of the coordinators.
///
/// Another broker may know the new coordinator. librdkafka asks the same broker three times, and
/// then blocks `send_offsets_to_transaction` until one of its connections changes state. A
/// consumer's connection stays open, because its reconnect backoff would delay other partitions.
pub(crate) fn handle(
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    Box::pin(async move {
        let (correlation_id, version) = (head.correlation_id, head.api_version);
        let request = match decode(head) {
            Ok(request) => request,
            Err(refused) => return refused,
        };
        let (coordinators, is_suspended) = find_all(&gateway, request, version, &context).await;
        let mut response = build_response(coordinators, version);
        response.throttle_time_ms = context.throttle_time_ms(gateway.data.clock);
        match respond(correlation_id, version, &response) {
            Reply::Respond(response) if is_suspended && !context.connection.has_fetched() => {
                let reason = "it needs a coordinator that this broker has suspended while no controller responds";
                Reply::RespondAndClose(response, reason.to_owned())
            }
            reply => reply,
        }
    })
}

/// Returns the result for each key, and whether this broker has suspended any of the coordinators.
async fn find_all(
    gateway: &Gateway,
    request: FindCoordinatorRequest,
    version: i16,
    context: &RequestContext,
) -> (Vec<Coordinator>, bool) {
    let keys = if version < FIRST_WITH_MANY_KEYS {
        vec![request.key]
    } else {
        bounded(gateway, request.coordinator_keys)
    };
    let kind = kind(request.key_type, version);
    let check = |key: &StrBytes| {
        let kind = kind.clone()?;
        kind.allow(context, key)?;
        Ok(kind)
    };
    let checked: Vec<Result<Kind, ApiError>> = keys.iter().map(check).collect();
    match &kind {
        Err(error) => log_rejection(gateway, context, error),
        Ok(kind) if checked.iter().any(Result::is_ok) => ensure_exists(gateway, kind.topic()).await,
        Ok(_) => {}
    }
    let image = gateway.image.load_full();
    let listener = &*context.connection.listener;
    let lease = gateway.data.router.lease();
    let mut is_any_suspended = false;
    let mut find = |kind, key: &str| {
        let partition = shard_of(&image, kind, key);
        let is_suspended = partition.is_some_and(|partition| lease.suspends(partition));
        is_any_suspended |= is_suspended;
        leader_of(&image, partition.filter(|_| !is_suspended), listener)
    };
    let coordinators = keys
        .into_iter()
        .zip(checked)
        .map(|(key, kind)| {
            let found = kind.and_then(|kind| find(kind, &key));
            coordinator(key, found)
        })
        .collect();
    (coordinators, is_any_suspended)
}

/// The coordinator type.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Group,
    Transaction,
    Share,
}

impl Kind {
    /// The topic whose leaders are the coordinators.
    fn topic(self) -> &'static str {
        match self {
            Kind::Group => CONSUMER_OFFSETS,
            Kind::Transaction => TRANSACTION_STATE,
            Kind::Share => SHARE_GROUP_STATE,
        }
    }

    /// Checks Describe permission on the group or transactional id. Only brokers may look up a share
    /// coordinator.
    fn allow(self, context: &RequestContext, id: &str) -> Result<(), ErrorCode> {
        let (resource, error) = match self {
            Kind::Group => (Resource::Group(id), ErrorCode::GroupAuthorizationFailed),
            Kind::Transaction => (
                Resource::TransactionalId(id),
                ErrorCode::TransactionalIdAuthorizationFailed,
            ),
            Kind::Share if !authorize(context, Operation::ClusterAction, Resource::Cluster) => {
                return Err(ErrorCode::ClusterAuthorizationFailed);
            }
            Kind::Share => {
                return is_share_key(id)
                    .then_some(())
                    .ok_or(ErrorCode::InvalidRequest);
            }
        };
        let may = authorize(context, Operation::Describe, resource);
        may.then_some(()).ok_or(error)
    }
}

/// Whether a key has the form `group:topicId:partition`.
fn is_share_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    parts
        .next()
        .is_some_and(|index| index.parse::<i32>().is_ok())
        && parts.next().is_some_and(|id| id.parse::<TopicId>().is_ok())
        && parts.next().is_some_and(|group| !group.trim().is_empty())
}

fn kind(key_type: i8, version: i16) -> Result<Kind, ApiError> {
    let message = match key_type {
        0 => return Ok(Kind::Group),
        1 => return Ok(Kind::Transaction),
        2 if version >= FIRST_WITH_SHARE => return Ok(Kind::Share),
        2 => "The share coordinator needs version 6 of FindCoordinator.",
        _ => "Unknown coordinator type.",
    };
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

/// Logs the rejection. Most clients replace our message with their own, which refers users to the
/// broker log.
fn log_rejection(gateway: &Gateway, context: &RequestContext, error: &ApiError) {
    let message = error.message.as_deref().unwrap_or_default();
    let client = shown(context.client_id.as_deref().unwrap_or("without a name"));
    let warnings = &gateway.data.coordinator_warnings;
    warnings.warn(format_args!(
        "rejected FindCoordinator from client {client}: {message}"
    ));
}

/// Returns the partition whose leader coordinates `id`.
fn shard_of<'a>(image: &'a Image, kind: Kind, id: &str) -> Option<&'a PartitionImage> {
    let topic = image.topic(kind.topic())?;
    let count = i32::try_from(topic.partitions.len()).ok()?;
    topic.partition(partition_of(id, count)?)
}

fn leader_of<'a>(
    image: &'a Image,
    partition: Option<&PartitionImage>,
    listener: &'a str,
) -> Result<(BrokerId, &'a Endpoint), ApiError> {
    let leader = partition.map(|partition| partition.leader);
    let mut brokers = ClusterView::new(image, listener).brokers();
    let found = brokers.find(|(broker, _)| Some(broker.id) == leader);
    let (broker, endpoint) = found.ok_or(ApiError::from(ErrorCode::CoordinatorNotAvailable))?;
    Ok((broker.id, endpoint))
}

fn coordinator(key: StrBytes, found: Result<(BrokerId, &Endpoint), ApiError>) -> Coordinator {
    match found {
        Ok((broker, endpoint)) => message!(Coordinator {
            key: key,
            node_id: broker.0,
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            error_message: None,
        }),
        Err(error) => message!(Coordinator {
            key: key,
            node_id: NO_NODE,
            port: NO_NODE,
            error_code: error.code.code(),
            error_message: error.message.or_else(|| Some(error.code.message().into())),
        }),
    }
}

fn build_response(mut coordinators: Vec<Coordinator>, version: i16) -> FindCoordinatorResponse {
    if version >= FIRST_WITH_MANY_KEYS {
        return message!(FindCoordinatorResponse {
            coordinators: coordinators
        });
    }
    let found = coordinators.pop().unwrap_or_default();
    message!(FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found
            .error_message
            .filter(|_| version >= FIRST_WITH_MESSAGE),
        node_id: found.node_id,
        host: found.host,
        port: found.port,
    })
}
