//! ListTransactions: lists the transactional ids that this broker coordinates and that match the
//! filters (KIP-664).

use crate::errors::transaction_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize_quietly};
use milena_coordination::transaction::Filter;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerId};
use milena_wire::protocol::messages::list_transactions_response::TransactionState as Listed;
use milena_wire::protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, StrBytes,
};
use milena_wire::protocol::transaction_state::TransactionState;

/// Kafka states that are never stored. They are valid filters that match nothing.
const PASSING: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists the matching ids, and reports the state filters that are unknown.
pub(crate) async fn handle(
    gateway: &Gateway,
    request: ListTransactionsRequest,
    _version: i16,
    context: &RequestContext,
) -> ListTransactionsResponse {
    let named = |name: &StrBytes| {
        TransactionState::ALL
            .into_iter()
            .find(|state| state.name() == name.as_str())
    };
    let mut unknown = request.state_filters.clone();
    unknown.retain(|name| named(name).is_none() && !PASSING.contains(&name.as_str()));
    let mut response = message!(ListTransactionsResponse {
        unknown_state_filters: unknown,
    });
    let pattern = request.transactional_id_pattern.unwrap_or_default();
    let Ok(pattern) = Filter::pattern(&pattern) else {
        response.error_code = ErrorCode::InvalidRegularExpression.code();
        return response;
    };
    let states = request.state_filters.iter().filter_map(named).collect();
    let producer_ids = request.producer_id_filters.into_iter().map(ProducerId);
    let filter = Filter {
        producer_ids: producer_ids.collect_tree(),
        states: (!request.state_filters.is_empty()).then_some(states),
        duration_ms: request.duration_filter,
        pattern,
    };
    match gateway.transactions.list(filter).await {
        Ok(ids) => {
            let listed = ids
                .into_iter()
                .filter(|listed| {
                    let id = Resource::TransactionalId(&listed.id);
                    authorize_quietly(context, Operation::Describe, id)
                })
                .map(|listed| {
                    message!(Listed {
                        transactional_id: (&*listed.id).into(),
                        producer_id: listed.producer_id.0,
                        transaction_state: listed.state.name().into(),
                    })
                });
            response.transaction_states = listed.collect();
        }
        Err(error) => response.error_code = transaction_code(error).code(),
    }
    response
}
