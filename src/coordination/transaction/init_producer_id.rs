//! InitProducerId: a new producer takes over a transactional id, or an existing one bumps its epoch
//! after an error.

use super::messages::{InitProducerId, Reply, TransactionError};
use super::{Decision, LAST_EPOCH, Producer, current_producer, end_txn, next_epoch};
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
        .is_some_and(|requested| !is_current_producer(known, requested))
    {
        return Decision::refuse(TransactionError::ProducerFenced);
    }
    match known.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
            Decision::RetryWhenComplete
        }
        // A delayed retry: the producer already got its response and began a transaction.
        TransactionState::Ongoing if is_stale_epoch(known, request) => {
            Decision::refuse(TransactionError::ProducerFenced)
        }
        TransactionState::Ongoing if request.keeps_open => keep(known, request, now, fresh),
        // Abort the open transaction first. The requester never gets that transaction's epoch.
        TransactionState::Ongoing => Decision::StoreAndRetry(Box::new(end_txn::abort(known, now))),
        TransactionState::Empty
        | TransactionState::CompleteCommit
        | TransactionState::CompleteAbort => take_over(known, request, now, fresh),
    }
}

/// Whether `requested` is the current producer, possibly with its previous epoch or id because it
/// missed a response.
fn is_current_producer(known: &TransactionValue, requested: Producer) -> bool {
    let (id, epoch) = requested;
    if requested == current_producer(known) {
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
    let is_stale_epoch = is_stale_epoch(known, request);
    if is_stale_epoch && epoch.0 <= LAST_EPOCH {
        // A retry: the response to the previous request was lost.
        return Decision::Reply(Reply::InitProducerId(known.producer_id, epoch));
    }
    let last = request
        .producer
        .map_or(ProducerEpoch::NONE, |(_, epoch)| epoch);
    if epoch.0 >= LAST_EPOCH {
        return with_new_id(known.producer_id, last, request, now, fresh);
    }
    store(TransactionValue {
        producer_epoch: next_epoch(epoch),
        last_producer_epoch: last,
        previous_producer_id: known.producer_id,
        ..empty_state(known.producer_id, request, now)
    })
}

/// Whether the request carries an epoch other than the producer's current one.
fn is_stale_epoch(known: &TransactionValue, request: &InitProducerId) -> bool {
    request
        .producer
        .is_some_and(|(_, epoch)| epoch != current_producer(known).1)
}

/// Keeps the open transaction and hands it to the requesting producer, which alone may end it
/// (KIP-939).
fn keep(
    known: &TransactionValue,
    request: &InitProducerId,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let (id, epoch) = current_producer(known);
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
        ..empty_state(fresh, request, now)
    })
}

fn empty_state(
    producer_id: ProducerId,
    request: &InitProducerId,
    now: Timestamp,
) -> TransactionValue {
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
