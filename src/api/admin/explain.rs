//! Explain: Milena's own request behind `milena why`.
//!
//! It is served on the broker listeners but omitted from ApiVersions, so that clients see the same
//! list as with Kafka. The connector infers support from a feature level. Groups and transactional
//! ids are explained by their coordinator, partitions by any broker. Invariant: explaining a
//! resource requires Describe permission on it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_util::future::join3;
use tokio::time::timeout;

use super::explain_tier::{describe_contents, describe_failures};
use crate::errors::{ApiError, transaction_code};
use crate::gateway::{CoordinatorRequest, Gateway};
use crate::groups::common::failure;
use crate::handler::Row;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use crate::transactions::common::failure as failure_of_transaction;
use milena_coordination::messages::{Reply as GroupReply, Request as GroupRequest};
use milena_coordination::transaction::messages::{
    Reply as TransactionReply, Request as TransactionRequest,
};
use milena_metadata::health::Staleness;
use milena_metadata::{ConfigLayers, PartitionChanges, TopicSettings, partition_status};
use milena_net::{LocalBoxFuture, Reply};
use milena_quorum::metadata::GetPartitionChanges;
use milena_wire::model::{ErrorCode, Explained, Explanation, TopicId, TopicPartition};
use milena_wire::protocol::explanation::{VERSIONS, read_request, write_response};
use milena_wire::protocol::{ProtocolError, RequestHead, Response, Segment, api_key};

/// The timeout for a partition's history, the quorum and the replicas. The response omits what is
/// missing by then, because released clients wait only two seconds.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_800);

/// The table row of this request. It is not part of the table of Kafka's requests.
pub(crate) static ROW: Row = Row {
    key: api_key::EXPLAIN,
    name: "ExplainRequest",
    min: VERSIONS.0,
    max: VERSIONS.1,
    serve,
};

fn serve(
    gateway: Rc<Gateway>,
    context: RequestContext,
    head: RequestHead,
) -> LocalBoxFuture<'static, Reply> {
    Box::pin(async move {
        let id = head.correlation_id;
        let explained = match read_request(head.body) {
            Ok(explained) => explained,
            Err(error) => return Reply::Close(error.to_string()),
        };
        let result = explain(&gateway, &context, &explained).await;
        respond(id, result).unwrap_or_else(|error| Reply::Close(error.to_string()))
    })
}

fn respond(id: i32, result: Result<Explanation, ApiError>) -> Result<Reply, ProtocolError> {
    let result = result.map_err(|error| {
        let message = error.message.map(|message| message.to_string());
        (error.code, message.unwrap_or_default())
    });
    let body = write_response(&result)?;
    let mut head = BytesMut::with_capacity(8);
    let size = i32::try_from(body.len() + 4);
    let size = size.map_err(|error| ProtocolError::Unencodable(error.to_string()))?;
    head.put_i32(size);
    head.put_i32(id);
    let body = vec![Segment::Bytes(body)];
    Ok(Reply::Respond(Response::from_parts(head.freeze(), body)))
}

async fn explain(
    gateway: &Gateway,
    context: &RequestContext,
    explained: &Explained,
) -> Result<Explanation, ApiError> {
    let may = |resource| authorize(context, Operation::Describe, resource);
    match explained {
        Explained::Group(group) => {
            if !may(Resource::Group(group)) {
                return Err(ErrorCode::GroupAuthorizationFailed.into());
            }
            explain_group(gateway, context, group).await
        }
        Explained::Partition(topic, _) if !may(Resource::Topic(topic)) => {
            Err(ErrorCode::TopicAuthorizationFailed.into())
        }
        Explained::Partition(topic, index) => explain_partition(gateway, topic, *index).await,
        Explained::TransactionalId(id) if !may(Resource::TransactionalId(id)) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed.into())
        }
        Explained::TransactionalId(id) => explain_transaction(gateway, context, id).await,
    }
}

/// Notes whether OffsetFetch omits topics for this client, which could not tell otherwise that the
/// lag it computes is incomplete. The topics are not named.
async fn explain_group(
    gateway: &Gateway,
    context: &RequestContext,
    group: &str,
) -> Result<Explanation, ApiError> {
    match gateway.groups.send(group, GroupRequest::Explain).await {
        GroupReply::Explain {
            explanation,
            topics,
        } => {
            let mut explanation = explanation.map_err(|error| ApiError::from(&error))?;
            let sees = |topic: &Arc<str>| {
                authorize_quietly(context, Operation::Describe, Resource::Topic(topic))
            };
            if !topics.iter().all(sees) {
                explanation.mark_hidden_topics();
            }
            Ok(explanation)
        }
        other => Err((&failure(other)).into()),
    }
}

/// Names the transaction's partitions only if the client may describe all of their topics.
async fn explain_transaction(
    gateway: &Gateway,
    context: &RequestContext,
    id: &str,
) -> Result<Explanation, ApiError> {
    let send = |named| {
        let request = TransactionRequest::Explain { named };
        let call = CoordinatorRequest {
            request,
            wait: Duration::ZERO,
            fresh: None,
        };
        gateway.transactions.send(id, call)
    };
    let mut reply = send(true).await;
    let sees =
        |topic: &Arc<str>| authorize_quietly(context, Operation::Describe, Resource::Topic(topic));
    if let TransactionReply::Explain { topics, .. } = &reply
        && !topics.iter().all(sees)
    {
        reply = send(false).await;
    }
    match reply {
        TransactionReply::Explain { explanation, .. } => Ok(*explanation),
        reply => {
            let error = failure_of_transaction(reply);
            Err(ApiError::new(transaction_code(error), error.to_string()))
        }
    }
}

/// Combines the partition's state in the metadata image with the history that this broker has
/// observed, and with the status of the replicas.
async fn explain_partition(
    gateway: &Gateway,
    name: &str,
    index: i32,
) -> Result<Explanation, ApiError> {
    let image = gateway.image.load_full();
    let unknown = |message: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic = image
        .topic(name)
        .ok_or_else(|| unknown(format!("there is no topic {name}")))?;
    let static_config = &gateway.config;
    let layers =
        ConfigLayers::of_topic(&image, &static_config.tables, static_config.broker_id, name);
    let settings = TopicSettings::from_layers(&layers, &static_config.tables);
    let min_isr = usize::try_from(settings.min_insync_replicas).unwrap_or(1);
    let missing = || {
        let count = topic.partitions.len();
        unknown(format!(
            "the topic {name} has {count} partitions, numbered from 0"
        ))
    };
    let partition = topic.partition(index).ok_or_else(missing)?;
    let statuses = async {
        let reports = gateway.reports.as_ref()?;
        let brokers = partition.replicas.to_vec();
        reports.replicas(brokers, (name.to_owned(), index)).await
    };
    let (statuses, quorum, history) = join3(
        timeout(STATUS_TIMEOUT, statuses),
        timeout(STATUS_TIMEOUT, gateway.quorum.status()),
        timeout(STATUS_TIMEOUT, history(gateway, topic.id, index)),
    )
    .await;
    let statuses = statuses.ok().flatten();
    let (mut present, advice) =
        partition_status::describe_status(&image, topic, index, min_isr, statuses.as_ref())
            .ok_or_else(missing)?;
    let PartitionChanges {
        known_since,
        changes,
    } = history.ok().flatten().unwrap_or_default();
    if settings.remote_storage_enable {
        let remote = partition.remote().copied();
        present = format!(
            "{present}; {}",
            describe_contents(&remote.unwrap_or_default())
        );
    }
    let mut explanation = Explanation {
        known_since,
        decisions: changes,
        present,
        advice,
    };
    if !quorum.is_ok_and(|quorum| quorum.leader.is_some()) {
        explanation.mark_stale();
        explanation.advice = Some(Staleness::NoController.advice().to_owned());
    }
    if let Some(failures) = tier_failures(gateway, &TopicPartition::new(name, index)) {
        explanation.add_tier_failures(&failures);
    }
    Ok(explanation)
}

async fn history(gateway: &Gateway, topic: TopicId, partition: i32) -> Option<PartitionChanges> {
    let query = GetPartitionChanges {
        topic,
        partition,
        broker: gateway.config.broker_id,
    };
    gateway.changes.as_ref()?.send(query).await.ok()
}

fn tier_failures(gateway: &Gateway, name: &TopicPartition) -> Option<String> {
    let status = gateway.data.router.tier_reader()?.metrics().status(name)?;
    describe_failures(gateway.config.broker_id, &status)
}

#[cfg(test)]
mod tests;
