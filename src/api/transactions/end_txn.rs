//! EndTxn: commits or aborts a transaction.
//!
//! The response is sent once the decision is committed to the transaction log; markers are written
//! afterwards. From version 5 on, transaction version 2 applies and the response carries the
//! producer's bumped epoch (KIP-890).

use super::common::{CLIENT_WAIT, code_for, failure, send_to_coordinator};
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::transaction::messages::{
    ClientVersion, End, Reply, Request, TransactionError,
};
use milena_metadata::mirrors::RepeatedCommit;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::{EndTxnRequest, EndTxnResponse};

const FIRST_FENCED: i16 = 2;
const FIRST_WITH_EPOCHS: i16 = 5;

pub(crate) async fn handle(
    gateway: &Gateway,
    request: EndTxnRequest,
    version: i16,
    context: &RequestContext,
) -> EndTxnResponse {
    let id = &*request.transactional_id;
    let outcomes = &gateway.outcomes;
    let refuse = |error| {
        outcomes.count_errors("EndTxn", [error]);
        refuse(error)
    };
    if !authorize(context, Operation::Write, Resource::TransactionalId(id)) {
        return refuse(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let end = Request::End(End {
        producer_id: ProducerId(request.producer_id),
        producer_epoch: ProducerEpoch(request.producer_epoch),
        committed: request.committed,
        version: if version >= FIRST_WITH_EPOCHS {
            ClientVersion::V2
        } else {
            ClientVersion::V1
        },
    });
    let mut reply = send_to_coordinator(gateway, id, end, CLIENT_WAIT).await;
    if request.committed && reply == Reply::Failed(TransactionError::InvalidProducerIdMapping) {
        reply = reply_for_mirrored(gateway, &request).unwrap_or(reply);
    }
    match reply {
        Reply::End(producer_id, producer_epoch) => {
            if request.committed {
                outcomes.commits.inc();
            } else {
                outcomes.aborts.inc();
            }
            message!(EndTxnResponse {
                producer_id: producer_id.0,
                producer_epoch: producer_epoch.0,
            })
        }
        reply => refuse(code_for(failure(reply), version, FIRST_FENCED)),
    }
}

/// Responds as the source of a mirror would have, if a promotion has kept the producer's outcome.
fn reply_for_mirrored(gateway: &Gateway, request: &EndTxnRequest) -> Option<Reply> {
    let producer_id = ProducerId(request.producer_id);
    let producer = (producer_id, ProducerEpoch(request.producer_epoch));
    let mirrors = &gateway.image.load().mirrors;
    Some(
        match mirrors.repeat_commit(&request.transactional_id, producer)? {
            RepeatedCommit::Confirmed(epoch) => Reply::End(producer_id, epoch),
            RepeatedCommit::Fenced => Reply::Failed(TransactionError::ProducerFenced),
            RepeatedCommit::NotCommitted => Reply::Failed(TransactionError::InvalidTxnState),
        },
    )
}

fn refuse(error: ErrorCode) -> EndTxnResponse {
    message!(EndTxnResponse {
        error_code: error.code(),
        producer_id: -1,
        producer_epoch: -1,
    })
}
