//! Why something is as it is: the request of our own behind `milena why`.
//!
//! Served on the ordinary listeners, and not listed in ApiVersions, so that Kafka's clients see what Kafka
//! would say (`net::connector::versions` knows who has it). Groups and transactional ids are explained by their
//! coordinator, partitions by any broker. Invariant: who may describe something is told why it is so, and nobody else.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};

use super::errors::{ApiError, transaction_code};
use super::gateway::{Gateway, TransactionQuestion};
use super::groups::failure;
use super::request_context::{Operation, RequestContext, Resource, authorize, may_see};
use super::table::Row;
use super::transactions::failure as failure_of_transaction;
use milena_actors::quorum::metadata::TellChanges;
use milena_coordination::messages::{Reply as GroupReply, Request as GroupRequest};
use milena_coordination::transaction::messages::{
    Reply as TransactionReply, Request as TransactionRequest,
};
use milena_metadata::{ConfigLayers, PartitionChanges, TopicSettings, partition_present};
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::{ErrorCode, Explained, Explanation};
use milena_wire::protocol::explanation::{VERSIONS, read_question, write_answer};
use milena_wire::protocol::{ProtocolError, RequestHead, Response, Segment, api_key};

/// How long the broker may take to remember; how the partition is now is told all the same.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// The request, as the table of Kafka's has others.
pub(super) static ROW: Row = Row {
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
        let explained = match read_question(head.body) {
            Ok(explained) => explained,
            Err(error) => return Reply::Close(error.to_string()),
        };
        let answer = explain(&gateway, &context, &explained).await;
        respond(id, answer).unwrap_or_else(|error| Reply::Close(error.to_string()))
    })
}

fn respond(id: i32, answer: Result<Explanation, ApiError>) -> Result<Reply, ProtocolError> {
    let answer = answer.map_err(|error| {
        let sentence = error.message.map(|message| message.to_string());
        (error.code, sentence.unwrap_or_default())
    });
    let body = write_answer(&answer)?;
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
            match gateway.groups.ask(group, GroupRequest::Explain).await {
                GroupReply::Explain(Ok(explanation)) => Ok(explanation),
                GroupReply::Explain(Err(error)) => Err((&error).into()),
                other => Err((&failure(other)).into()),
            }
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

/// Names partitions only to who may describe all of them, as DescribeTransactions does.
async fn explain_transaction(
    gateway: &Gateway,
    context: &RequestContext,
    id: &str,
) -> Result<Explanation, ApiError> {
    let ask = |named| {
        let request = TransactionRequest::Explain { named };
        let question = TransactionQuestion {
            request,
            wait: Duration::ZERO,
            fresh: None,
        };
        gateway.transactions.ask(id, question)
    };
    let mut reply = ask(true).await;
    let sees = |topic: &Arc<str>| may_see(context, Operation::Describe, Resource::Topic(topic));
    if let TransactionReply::Explain { topics, .. } = &reply
        && !topics.iter().all(sees)
    {
        reply = ask(false).await;
    }
    match reply {
        TransactionReply::Explain { explanation, .. } => Ok(*explanation),
        reply => {
            let error = failure_of_transaction(reply);
            Err(ApiError::new(transaction_code(error), error.to_string()))
        }
    }
}

/// How the partition is stands in the metadata, what became of it this broker remembers.
async fn explain_partition(
    gateway: &Gateway,
    name: &str,
    index: i32,
) -> Result<Explanation, ApiError> {
    let image = gateway.image.load_full();
    let unknown = |sentence: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, sentence);
    let topic = image.topic(name);
    let topic = topic.ok_or_else(|| unknown(format!("there is no topic {name}")))?;
    let facts = &gateway.facts;
    let layers = ConfigLayers::of_topic(&image, &facts.tables, facts.broker_id, name);
    let settings = TopicSettings::from_layers(&layers, &facts.tables);
    let min_isr = usize::try_from(settings.min_insync_replicas).unwrap_or(1);
    let present = partition_present::present(&image, topic, index, min_isr);
    let (mut present, mut advice) = present.ok_or_else(|| {
        let count = topic.partitions.len();
        unknown(format!(
            "the topic {name} has {count} partitions, numbered from 0"
        ))
    })?;
    if gateway.quorum.status().await.leader.is_none() {
        present = format!(
            "not known, as this broker reaches no active controller; last it was {present}"
        );
        advice =
            Some("start a majority of the voters, or mend the network between them".to_owned());
    }
    let tell = TellChanges {
        topic: topic.id,
        partition: index,
        broker: facts.broker_id,
    };
    let told = async {
        let asked = gateway.changes.as_ref()?.send(tell);
        tokio::time::timeout(HISTORY_TIMEOUT, asked)
            .await
            .ok()?
            .ok()
    };
    let PartitionChanges {
        known_since,
        changes,
    } = told.await.unwrap_or_default();
    Ok(Explanation {
        known_since,
        decisions: changes,
        present,
        advice,
    })
}

#[cfg(test)]
#[path = "explain_tests.rs"]
mod tests;
