//! InitProducerId: a producer takes a transactional id over, or goes on under it after an error.

use super::messages::{InitProducerId, Reply, TransactionError};
use super::{Decision, LAST_EPOCH, Producer, ending, next_epoch, successor};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{
    ClientVersion, Partitions, TransactionState, TransactionValue,
};

pub(super) fn decide(
    known: Option<&TransactionValue>,
    request: &InitProducerId,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let Some(known) = known else {
        return with_new_id(ProducerId::NONE, ProducerEpoch::NONE, request, now, fresh);
    };
    if request
        .producer
        .is_some_and(|asked| !is_current(known, asked))
    {
        return Decision::refuse(TransactionError::ProducerFenced);
    }
    match known.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => Decision::AskWhenEnded,
        // Late: the producer has had its answer, and has begun a transaction since.
        TransactionState::Ongoing if has_moved_on(known, request) => {
            Decision::refuse(TransactionError::ProducerFenced)
        }
        TransactionState::Ongoing if request.keeps_open => keep(known, request, now, fresh),
        // What is open is aborted first. Its epoch is never that of the one who asks.
        TransactionState::Ongoing => {
            Decision::StoreAndAskAgain(Box::new(ending::abort(known, now)))
        }
        TransactionState::Empty
        | TransactionState::CompleteCommit
        | TransactionState::CompleteAbort => take_over(known, request, now, fresh),
    }
}

/// Whether a producer is the one of now, or was it and has not heard of its new epoch or id.
fn is_current(known: &TransactionValue, asked: Producer) -> bool {
    let (id, epoch) = asked;
    if asked == successor(known) {
        return true;
    }
    if id == known.producer_id {
        return epoch == known.producer_epoch || epoch == known.last_producer_epoch;
    }
    id == known.previous_producer_id && epoch == known.last_producer_epoch && epoch.0 >= LAST_EPOCH
}

fn take_over(
    known: &TransactionValue,
    request: &InitProducerId,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let epoch = known.producer_epoch;
    let has_moved_on = has_moved_on(known, request);
    if has_moved_on && epoch.0 <= LAST_EPOCH {
        // The answer to its last request was lost.
        return Decision::Answer(Reply::InitProducerId(known.producer_id, epoch));
    }
    let last = request.producer.map(|(_, epoch)| epoch);
    let last = last.unwrap_or(ProducerEpoch::NONE);
    if epoch.0 >= LAST_EPOCH {
        return with_new_id(known.producer_id, last, request, now, fresh);
    }
    store(TransactionValue {
        producer_epoch: next_epoch(epoch),
        last_producer_epoch: last,
        previous_producer_id: known.producer_id,
        ..begun(known.producer_id, request, now)
    })
}

/// Whether the producer that asks has a newer epoch or id, and does not know it.
fn has_moved_on(known: &TransactionValue, request: &InitProducerId) -> bool {
    let asked = request.producer;
    asked.is_some_and(|(_, epoch)| epoch != successor(known).1)
}

/// The open transaction stays as it is and belongs to the producer that asks: nobody but it can end it.
fn keep(
    known: &TransactionValue,
    request: &InitProducerId,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let (id, epoch) = successor(known);
    let producer = match (epoch.0 >= LAST_EPOCH, fresh) {
        (false, _) => (id, next_epoch(epoch)),
        (true, Some(fresh)) => (fresh, ProducerEpoch(0)),
        (true, None) => return Decision::NeedsProducerId,
    };
    let next = TransactionValue {
        next_producer_id: producer.0,
        next_producer_epoch: producer.1,
        timeout_ms: request.timeout_ms,
        updated: now,
        ..known.clone()
    };
    let open = (known.producer_id, known.producer_epoch);
    Decision::Store(Box::new(next), Reply::Kept { producer, open })
}

fn with_new_id(
    previous: ProducerId,
    last: ProducerEpoch,
    request: &InitProducerId,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let Some(fresh) = fresh else {
        return Decision::NeedsProducerId;
    };
    store(TransactionValue {
        previous_producer_id: previous,
        last_producer_epoch: last,
        ..begun(fresh, request, now)
    })
}

fn begun(producer_id: ProducerId, request: &InitProducerId, now: Timestamp) -> TransactionValue {
    TransactionValue {
        producer_id,
        previous_producer_id: ProducerId::NONE,
        next_producer_id: ProducerId::NONE,
        next_producer_epoch: ProducerEpoch::NONE,
        producer_epoch: ProducerEpoch(0),
        last_producer_epoch: ProducerEpoch::NONE,
        timeout_ms: request.timeout_ms,
        state: TransactionState::Empty,
        partitions: Partitions::new(),
        updated: now,
        started: Timestamp::NONE,
        client_version: ClientVersion::V1,
    }
}

fn store(value: TransactionValue) -> Decision {
    let reply = Reply::InitProducerId(value.producer_id, value.producer_epoch);
    Decision::Store(Box::new(value), reply)
}
