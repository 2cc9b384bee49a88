//! InitProducerId: assigns a producer id and epoch.
//!
//! A transactional producer gets its id and epoch from the transaction coordinator, which fences
//! the previous producer.

use super::common::{CLIENT_WAIT, code_for, failure, send_to_coordinator};
use super::producer_ids::next_producer_id;
use crate::gateway::Gateway;
use crate::request_context::{
    Operation, RequestContext, Resource, authorize, authorize_for_any, authorize_quietly,
};
use milena_coordination::transaction::messages::{
    InitProducerId, NO_TIMEOUT, Reply, Request, TransactionError,
};
use milena_security::ResourceType;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId, shown};
use milena_wire::protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

const FIRST_FENCED: i16 = 4;

type Producer = (ProducerId, ProducerEpoch);
const NO_PRODUCER: Producer = (ProducerId::NONE, ProducerEpoch::NONE);

pub(crate) async fn handle(
    gateway: &Gateway,
    request: InitProducerIdRequest,
    version: i16,
    context: &RequestContext,
) -> InitProducerIdResponse {
    let identity = match request.transactional_id.as_deref() {
        _ if (request.producer_id == -1) != (request.producer_epoch == -1) => {
            Err(ErrorCode::InvalidRequest)
        }
        Some(id) => of_transactional_id(gateway, id, &request, version, context).await,
        None if !may_produce(context) => Err(ErrorCode::ClusterAuthorizationFailed),
        None => {
            let id = next_producer_id(gateway).await;
            id.map(|id| ((ProducerId(id), ProducerEpoch(0)), NO_PRODUCER))
        }
    };
    match identity {
        Ok((producer, open)) => message!(InitProducerIdResponse {
            producer_id: producer.0.0,
            producer_epoch: producer.1.0,
            ongoing_txn_producer_id: open.0.0,
            ongoing_txn_producer_epoch: open.1.0,
        }),
        Err(error) => refuse(error),
    }
}

/// Write permission on any topic implies permission for idempotent writes (KIP-679).
fn may_produce(context: &RequestContext) -> bool {
    authorize_quietly(context, Operation::IdempotentWrite, Resource::Cluster)
        || authorize_for_any(context, Operation::Write, ResourceType::Topic)
}

/// Returns the new producer, and the producer of the ongoing transaction if it is kept (KIP-939).
async fn of_transactional_id(
    gateway: &Gateway,
    id: &str,
    request: &InitProducerIdRequest,
    version: i16,
    context: &RequestContext,
) -> Result<(Producer, Producer), ErrorCode> {
    if !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let may_keep = || {
        let id = Resource::TransactionalId(id);
        authorize(context, Operation::TwoPhaseCommit, id)
    };
    let requested_ms = request.transaction_timeout_ms;
    let timeout_ms = if request.enable2_pc {
        if !gateway.config.has_two_phase_commit || !may_keep() {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
        NO_TIMEOUT
    } else if (1..=gateway.config.transaction_timeout_ms_max).contains(&requested_ms) {
        requested_ms
    } else {
        return Err(ErrorCode::InvalidTransactionTimeout);
    };
    let before = (
        ProducerId(request.producer_id),
        ProducerEpoch(request.producer_epoch),
    );
    let request = Request::InitProducerId(InitProducerId {
        timeout_ms,
        keeps_open: request.keep_prepared_txn,
        producer: (before.0 != ProducerId::NONE).then_some(before),
    });
    match send_to_coordinator(gateway, id, request, CLIENT_WAIT).await {
        Reply::InitProducerId(id, epoch) => Ok(((id, epoch), NO_PRODUCER)),
        Reply::Kept { producer, open } => Ok((producer, open)),
        reply => {
            let error = failure(reply);
            // The response has no field for a message.
            if matches!(error, TransactionError::TooManyIds) {
                gateway.warnings.warn(format_args!(
                    "transactional id {} is rejected: {error}; milena cluster health names the largest holder and the remedy",
                    shown(id)
                ));
            }
            Err(code_for(error, version, FIRST_FENCED))
        }
    }
}

fn refuse(error: ErrorCode) -> InitProducerIdResponse {
    message!(InitProducerIdResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
    })
}
