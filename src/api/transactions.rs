//! What the handlers of transactions share: how an id is asked, and how its answers are told to clients
//! of every age.

use std::time::Duration;

use super::errors::transaction_code;
use super::gateway::{Gateway, TransactionQuestion};
use super::init_producer_id::next_producer_id;
use milena_coordination::transaction::messages::{Reply, Request, TransactionError};
use milena_wire::model::{ErrorCode, ProducerId};

/// How long a producer's request waits for the end of the transaction before: longer than markers take,
/// and much shorter than a client waits for an answer.
pub(super) const CLIENT_WAIT: Duration = Duration::from_secs(1);

/// Asks a transactional id, with a new producer id if it needs one.
pub(super) async fn ask(gateway: &Gateway, id: &str, request: Request, wait: Duration) -> Reply {
    let question = |fresh| TransactionQuestion {
        request: request.clone(),
        wait,
        fresh,
    };
    let reply = gateway.transactions.ask(id, question(None)).await;
    if reply != Reply::NeedsProducerId {
        return reply;
    }
    match next_producer_id(gateway).await {
        Ok(fresh) => {
            let question = question(Some(ProducerId(fresh)));
            gateway.transactions.ask(id, question).await
        }
        Err(_) => Reply::Failed(TransactionError::CoordinatorNotAvailable),
    }
}

/// What went wrong when an id gave none of the answers its question has.
pub(super) fn failure(reply: Reply) -> TransactionError {
    match reply {
        Reply::Failed(error) => error,
        // An id answers a question with its own answer, or with `Failed`.
        _ => TransactionError::CoordinatorNotAvailable,
    }
}

/// The code of an error. Clients of versions before `first_fenced` know no PRODUCER_FENCED (KIP-588).
pub(super) fn code_for(error: TransactionError, version: i16, first_fenced: i16) -> ErrorCode {
    match transaction_code(error) {
        ErrorCode::ProducerFenced if version < first_fenced => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}
