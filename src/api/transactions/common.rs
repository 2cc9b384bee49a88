//! Helpers shared by the transaction handlers: coordinator requests and version-dependent error
//! codes.

use std::time::Duration;

use super::producer_ids::next_producer_id;
use crate::errors::transaction_code;
use crate::gateway::{CoordinatorRequest, Gateway};
use milena_coordination::transaction::messages::{Reply, Request, TransactionError};
use milena_wire::model::{ErrorCode, ProducerId};

/// How long a producer's request waits for its previous transaction to complete. It is longer than
/// writing markers takes, and much shorter than the client's request timeout.
pub(crate) const CLIENT_WAIT: Duration = Duration::from_secs(1);

/// Sends a request to the coordinator, and repeats it with a new producer id if one is needed.
pub(crate) async fn send_to_coordinator(
    gateway: &Gateway,
    id: &str,
    request: Request,
    wait: Duration,
) -> Reply {
    let call = |fresh| CoordinatorRequest {
        request: request.clone(),
        wait,
        fresh,
    };
    let reply = gateway.transactions.send(id, call(None)).await;
    if reply != Reply::NeedsProducerId {
        return reply;
    }
    match next_producer_id(gateway).await {
        Ok(fresh) => {
            let call = call(Some(ProducerId(fresh)));
            gateway.transactions.send(id, call).await
        }
        Err(_) => Reply::Failed(TransactionError::CoordinatorNotAvailable),
    }
}

/// Returns the error of a reply that is not the variant the request expects.
pub(crate) fn failure(reply: Reply) -> TransactionError {
    match reply {
        Reply::Failed(error) => error,
        // Unreachable: the coordinator replies with the matching variant or with `Failed`.
        _ => TransactionError::CoordinatorNotAvailable,
    }
}

/// Maps an error for a request version. Versions before `first_fenced` lack PRODUCER_FENCED
/// (KIP-588).
pub(crate) fn code_for(error: TransactionError, version: i16, first_fenced: i16) -> ErrorCode {
    match transaction_code(error) {
        ErrorCode::ProducerFenced if version < first_fenced => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}
