//! EndTxn: commits or aborts a transaction.
//!
//! Answered when the end is decided for good; markers are written after that. By which rules it goes
//! follows the version of the request: from the fifth on, the answer has the producer's next epoch
//! (KIP-890).

use super::gateway::Gateway;
use super::request_context::{Operation, RequestContext, Resource, authorize};
use super::transactions::{CLIENT_WAIT, ask, code_for, failure};
use milena_coordination::transaction::messages::{ClientVersion, End, Reply, Request};
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::{EndTxnRequest, EndTxnResponse};

const FIRST_FENCED: i16 = 2;
const FIRST_WITH_EPOCHS: i16 = 5;

/// Handles one request.
pub(super) async fn handle(
    gateway: &Gateway,
    request: EndTxnRequest,
    version: i16,
    context: &RequestContext,
) -> EndTxnResponse {
    let id = &*request.transactional_id;
    if !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        return refuse(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let end = Request::End(End {
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        committed: request.committed,
        version: match version >= FIRST_WITH_EPOCHS {
            true => ClientVersion::V2,
            false => ClientVersion::V1,
        },
    });
    match ask(gateway, id, end, CLIENT_WAIT).await {
        Reply::End(producer_id, producer_epoch) => message!(EndTxnResponse {
            producer_id: producer_id.0,
            producer_epoch: producer_epoch.0,
        }),
        reply => refuse(code_for(failure(reply), version, FIRST_FENCED)),
    }
}

fn refuse(error: ErrorCode) -> EndTxnResponse {
    message!(EndTxnResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
    })
}
