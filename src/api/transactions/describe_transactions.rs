//! DescribeTransactions: returns the state of transactional ids (KIP-664).

use super::common::{CLIENT_WAIT, failure};
use crate::errors::transaction_code;
use crate::gateway::{CoordinatorRequest, Gateway};
use crate::groups::common::bounded_once;
use crate::request_context::{Operation, RequestContext, Resource, authorize, authorize_quietly};
use milena_coordination::transaction::messages::{Description, Reply, Request};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::describe_transactions_response::{
    TopicData, TransactionState,
};
use milena_wire::protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, StrBytes,
};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: DescribeTransactionsRequest,
    _version: i16,
    context: &RequestContext,
) -> DescribeTransactionsResponse {
    let mut states = Vec::new();
    for id in bounded_once(gateway, request.transactional_ids, |id| id) {
        let found = describe(gateway, &id, context).await;
        states.push(state(id, found, context));
    }
    message!(DescribeTransactionsResponse {
        transaction_states: states,
    })
}

async fn describe(
    gateway: &Gateway,
    id: &str,
    context: &RequestContext,
) -> Result<Description, ErrorCode> {
    if !authorize(context, Operation::Describe, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let call = CoordinatorRequest {
        request: Request::Describe,
        wait: CLIENT_WAIT,
        fresh: None,
    };
    match gateway.transactions.send(id, call).await {
        Reply::Describe(description) => Ok(description),
        reply => Err(transaction_code(failure(reply))),
    }
}

fn state(
    id: StrBytes,
    found: Result<Description, ErrorCode>,
    context: &RequestContext,
) -> TransactionState {
    let found = match found {
        Ok(found) => found,
        Err(error) => {
            return message!(TransactionState {
                error_code: error.code(),
                transactional_id: id,
            });
        }
    };
    let topics = found
        .partitions
        .iter()
        .filter(|(name, _)| authorize_quietly(context, Operation::Describe, Resource::Topic(name)))
        .map(|(name, indexes)| {
            message!(TopicData {
                topic: (&**name).into(),
                partitions: indexes.iter().copied().collect(),
            })
        });
    message!(TransactionState {
        transactional_id: id,
        transaction_state: found.state.name().into(),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.started.0,
        producer_id: found.producer_id.0,
        producer_epoch: found.producer_epoch.0,
        topics: topics.collect(),
    })
}
