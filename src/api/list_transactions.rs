//! ListTransactions (KIP-664): the transactional ids that this broker coordinates, as far as they pass
//! the filters.

use super::errors::transaction_code;
use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, may_see};
use milena_coordination::transaction::Filter;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerId};
use milena_wire::protocol::messages::list_transactions_response::TransactionState as Listed;
use milena_wire::protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, StrBytes,
};
use milena_wire::protocol::transaction_state::TransactionState;

/// States of Kafka's that are never stored, so that no id is in them.
const PASSING: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists them, and tells which filters name no state.
pub(super) async fn handle(
    gateway: &Gateway,
    request: ListTransactionsRequest,
    _version: i16,
    context: &RequestContext,
) -> ListTransactionsResponse {
    let named = |name: &StrBytes| {
        let mut states = TransactionState::ALL.into_iter();
        states.find(|state| state.name() == name.as_str())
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
        producer_ids: producer_ids.collect(),
        states: (!request.state_filters.is_empty()).then_some(states),
        duration_ms: request.duration_filter,
        pattern,
    };
    match gateway.transactions.list(filter).await {
        Ok(ids) => {
            let seen = ids.into_iter().filter(|listed| {
                let id = Resource::TransactionalId(&listed.id);
                may_see(context, Operation::Describe, id)
            });
            let listed = seen.map(|listed| {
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
