//! EndTxn and coordinator-initiated aborts: the transaction enters a prepare state, its markers are
//! written, and it completes.
//!
//! With [`ClientVersion::V2`] the producer epoch is bumped after every transaction. The markers
//! carry the bumped epoch, so a delayed request cannot become part of the next transaction
//! (KIP-890). When the epochs are exhausted, the producer gets a new producer id.

use super::messages::{ClientVersion, End, Reply, TransactionError};
use super::{
    Decision, LAST_EPOCH, current_producer, is_completing, is_kept, next_epoch, validate_producer,
};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// The transaction markers that must be written to complete a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingMarkers<'a> {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// `true` for commit markers, `false` for abort markers.
    pub committed: bool,
    /// The transaction version, which determines how partitions validate the epoch.
    pub version: ClientVersion,
    pub partitions: &'a Partitions,
}

impl PendingMarkers<'_> {
    pub(super) fn of(known: &TransactionValue) -> Option<PendingMarkers<'_>> {
        is_completing(known).then_some(PendingMarkers {
            producer_id: known.producer_id,
            producer_epoch: known.producer_epoch,
            committed: known.state == TransactionState::PrepareCommit,
            version: known.client_version,
            partitions: &known.partitions,
        })
    }
}

pub(super) fn decide(
    known: &TransactionValue,
    request: &End,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    match request.version {
        ClientVersion::V1 => decide_v1(known, request, now),
        ClientVersion::V2 => decide_v2(known, request, now, fresh),
    }
}

/// Transaction version 1. A retry with the same result succeeds again.
fn decide_v1(known: &TransactionValue, request: &End, now: Timestamp) -> Decision {
    let requested = (request.producer_id, request.producer_epoch);
    let current = if is_kept(known) {
        current_producer(known)
    } else {
        (known.producer_id, known.producer_epoch)
    };
    if let Some(error) = validate_producer(current, requested) {
        return Decision::refuse(error);
    }
    let reply = Reply::End(ProducerId::NONE, ProducerEpoch::NONE);
    match (known.state, request.committed) {
        (TransactionState::Ongoing, _) => {
            let next = prepared(known, request, now);
            Decision::Store(Box::new(next), reply)
        }
        (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
            Decision::Reply(reply)
        }
        (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => {
            Decision::RetryWhenComplete
        }
        _ => Decision::refuse(TransactionError::InvalidTxnState),
    }
}

/// Transaction version 2. The epoch identifies the transaction: the previous epoch marks a retry,
/// and the current epoch refers to the current transaction, which can be aborted even if it is
/// empty.
fn decide_v2(
    known: &TransactionValue,
    request: &End,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let id = request.producer_id;
    let epoch = request.producer_epoch;
    let is_before_epoch = id == known.producer_id && next_epoch(epoch) == known.producer_epoch;
    let is_before_id =
        id == known.previous_producer_id && epoch.0 == LAST_EPOCH && known.producer_epoch.0 == 0;
    let is_before_next = (id, next_epoch(epoch)) == current_producer(known);
    let is_repeated = known.state != TransactionState::Ongoing
        && known.state != TransactionState::Empty
        && epoch.0 <= LAST_EPOCH
        && (is_before_epoch || is_before_id || is_before_next);
    if !is_repeated {
        // Only the current producer may end the transaction.
        if let Some(error) = validate_producer(current_producer(known), (id, epoch)) {
            return Decision::refuse(error);
        }
    }
    match (known.state, request.committed, is_repeated) {
        (TransactionState::Ongoing, _, _)
        | (TransactionState::Empty, false, _)
        | (TransactionState::CompleteCommit | TransactionState::CompleteAbort, false, false) => {
            end_v2(known, request, now, fresh)
        }
        (TransactionState::CompleteCommit, true, true)
        | (TransactionState::CompleteAbort, false, true) => reply_to_retry(known, fresh),
        (TransactionState::PrepareCommit, true, true)
        | (TransactionState::PrepareAbort, false, true)
        // Aborts the next transaction, which is still empty.
        | (TransactionState::PrepareCommit | TransactionState::PrepareAbort, false, false) => {
            Decision::RetryWhenComplete
        }
        _ => Decision::refuse(TransactionError::InvalidTxnState),
    }
}

fn end_v2(
    known: &TransactionValue,
    request: &End,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let ended = bump_epoch(known);
    let next_producer_id = match (ended.producer_epoch.0 > LAST_EPOCH, fresh) {
        // The producer already has a new id.
        _ if ended.next_producer_id != ProducerId::NONE => ended.next_producer_id,
        (false, _) => ProducerId::NONE,
        (true, Some(fresh)) => fresh,
        (true, None) => return Decision::NeedsProducerId,
    };
    let is_open = known.state == TransactionState::Ongoing;
    let next = TransactionValue {
        next_producer_id,
        next_producer_epoch: ended.next_producer_epoch,
        producer_epoch: ended.producer_epoch,
        last_producer_epoch: ended.last_producer_epoch,
        started: if is_open { known.started } else { now },
        ..prepared(known, request, now)
    };
    let (id, epoch) = current_producer(&next);
    Decision::Store(Box::new(next), Reply::End(id, epoch))
}

/// Bumps the epoch, so that the markers have a higher epoch than any the producer used. Markers
/// keep the producer id of the transaction's records, even if the producer continues with a new id
/// (KIP-939).
fn bump_epoch(known: &TransactionValue) -> TransactionValue {
    let (id, epoch) = current_producer(known);
    let keeps_id = !is_kept(known) || id == known.producer_id;
    let last = if keeps_id {
        epoch
    } else {
        known.producer_epoch
    };
    TransactionValue {
        producer_epoch: next_epoch(last),
        last_producer_epoch: last,
        next_producer_id: if keeps_id { ProducerId::NONE } else { id },
        next_producer_epoch: if keeps_id {
            ProducerEpoch::NONE
        } else {
            next_epoch(epoch)
        },
        ..known.clone()
    }
}

/// Replies to a retried EndTxn with the producer's current id and epoch.
fn reply_to_retry(known: &TransactionValue, fresh: Option<ProducerId>) -> Decision {
    if known.producer_epoch.0 <= LAST_EPOCH {
        return Decision::Reply(Reply::End(known.producer_id, known.producer_epoch));
    }
    // The transaction timed out in the last epoch, so the producer needs a new id.
    let Some(fresh) = fresh else {
        return Decision::NeedsProducerId;
    };
    let next = TransactionValue {
        producer_id: fresh,
        previous_producer_id: known.producer_id,
        producer_epoch: ProducerEpoch(0),
        ..known.clone()
    };
    Decision::Store(Box::new(next), Reply::End(fresh, ProducerEpoch(0)))
}

fn prepared(known: &TransactionValue, request: &End, now: Timestamp) -> TransactionValue {
    let state = if request.committed {
        TransactionState::PrepareCommit
    } else {
        TransactionState::PrepareAbort
    };
    TransactionValue {
        state,
        previous_producer_id: known.producer_id,
        updated: now,
        client_version: request.version,
        ..known.clone()
    }
}

/// Returns the state for a coordinator-initiated abort, which bumps the epoch. The producer may
/// continue in the new epoch unless another producer takes over.
pub(super) fn abort(known: &TransactionValue, now: Timestamp) -> TransactionValue {
    TransactionValue {
        state: TransactionState::PrepareAbort,
        previous_producer_id: known.producer_id,
        updated: now,
        client_version: ClientVersion::V2,
        ..bump_epoch(known)
    }
}

pub(super) fn complete(known: &TransactionValue, now: Timestamp) -> Option<TransactionValue> {
    let state = match known.state {
        TransactionState::PrepareCommit => TransactionState::CompleteCommit,
        TransactionState::PrepareAbort => TransactionState::CompleteAbort,
        _ => return None,
    };
    let (producer_id, producer_epoch) = current_producer(known);
    Some(TransactionValue {
        producer_id,
        producer_epoch,
        previous_producer_id: known.producer_id,
        next_producer_id: ProducerId::NONE,
        next_producer_epoch: ProducerEpoch::NONE,
        state,
        partitions: Partitions::new(),
        updated: now,
        ..known.clone()
    })
}
