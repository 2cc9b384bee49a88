//! The end of a transaction: decided by its producer, or for it; then markers; then complete.
//!
//! Producers of [`ClientVersion::V2`] have a new epoch after each transaction. The markers have it
//! already, so that nothing which comes late can be taken for a part of the next transaction
//! (KIP-890). When epochs run out the producer goes on with another id.

use super::messages::{ClientVersion, End, Reply, TransactionError};
use super::{Decision, LAST_EPOCH, is_ending, is_kept, next_epoch, objection, successor};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::{Partitions, TransactionState, TransactionValue};

/// The markers that tell partitions of the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ending<'a> {
    /// Whose transaction it was.
    pub producer_id: ProducerId,
    /// The epoch of the markers.
    pub producer_epoch: ProducerEpoch,
    /// Committed, or else aborted.
    pub committed: bool,
    /// By which rules the partitions take the epoch.
    pub version: ClientVersion,
    /// Where they are written to.
    pub partitions: &'a Partitions,
}

impl Ending<'_> {
    pub(super) fn of(known: &TransactionValue) -> Option<Ending<'_>> {
        is_ending(known).then_some(Ending {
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

/// Who ends the same transaction twice, in the same way, is told twice that it is done.
fn decide_v1(known: &TransactionValue, request: &End, now: Timestamp) -> Decision {
    let asked = (request.producer_id, request.producer_epoch);
    let now_in_use = match is_kept(known) {
        true => successor(known),
        false => (known.producer_id, known.producer_epoch),
    };
    if let Some(error) = objection(now_in_use, asked) {
        return Decision::refuse(error);
    }
    let reply = Reply::End(ProducerId::NONE, ProducerEpoch::NONE);
    match (known.state, request.committed) {
        (TransactionState::Ongoing, _) => {
            let next = decided(known, request, now);
            Decision::Store(Box::new(next), reply)
        }
        (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
            Decision::Answer(reply)
        }
        (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => {
            Decision::AskWhenEnded
        }
        _ => Decision::refuse(TransactionError::InvalidTxnState),
    }
}

/// The epoch tells which transaction is meant: the one before the last change of epochs, or the one of
/// now, which may be empty and can be aborted all the same.
fn decide_v2(
    known: &TransactionValue,
    request: &End,
    now: Timestamp,
    fresh: Option<ProducerId>,
) -> Decision {
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let is_before_epoch = id == known.producer_id && next_epoch(epoch) == known.producer_epoch;
    let is_before_id =
        id == known.previous_producer_id && epoch.0 == LAST_EPOCH && known.producer_epoch.0 == 0;
    let is_before_next = (id, next_epoch(epoch)) == successor(known);
    let is_repeated = known.state != TransactionState::Ongoing
        && known.state != TransactionState::Empty
        && epoch.0 <= LAST_EPOCH
        && (is_before_epoch || is_before_id || is_before_next);
    if !is_repeated {
        // Only the one that has ended it, or keeps it, can speak of it.
        if let Some(error) = objection(successor(known), (id, epoch)) {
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
        | (TransactionState::CompleteAbort, false, true) => answer_again(known, fresh),
        (TransactionState::PrepareCommit, true, true)
        | (TransactionState::PrepareAbort, false, true)
        // The next one, of which nothing is there yet.
        | (TransactionState::PrepareCommit | TransactionState::PrepareAbort, false, false) => {
            Decision::AskWhenEnded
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
    let ended = epoch_over(known);
    let next_producer_id = match (ended.producer_epoch.0 > LAST_EPOCH, fresh) {
        // Its producer has another id already.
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
        ..decided(known, request, now)
    };
    let (id, epoch) = successor(&next);
    Decision::Store(Box::new(next), Reply::End(id, epoch))
}

/// The producer's epoch is over, and that of the markers lies above all it had. Records of one id have markers
/// of the same, also if its producer goes on with another (KIP-939).
fn epoch_over(known: &TransactionValue) -> TransactionValue {
    let (id, epoch) = successor(known);
    let goes_on_with_id = !is_kept(known) || id == known.producer_id;
    let last = if goes_on_with_id {
        epoch
    } else {
        known.producer_epoch
    };
    TransactionValue {
        producer_epoch: next_epoch(last),
        last_producer_epoch: last,
        next_producer_id: if goes_on_with_id {
            ProducerId::NONE
        } else {
            id
        },
        next_producer_epoch: match goes_on_with_id {
            true => ProducerEpoch::NONE,
            false => next_epoch(epoch),
        },
        ..known.clone()
    }
}

/// Tells who missed the answer what it has become.
fn answer_again(known: &TransactionValue, fresh: Option<ProducerId>) -> Decision {
    if known.producer_epoch.0 <= LAST_EPOCH {
        return Decision::Answer(Reply::End(known.producer_id, known.producer_epoch));
    }
    // It was aborted in its last epoch, because it took too long: it goes on with another id.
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

fn decided(known: &TransactionValue, request: &End, now: Timestamp) -> TransactionValue {
    let state = match request.committed {
        true => TransactionState::PrepareCommit,
        false => TransactionState::PrepareAbort,
    };
    TransactionValue {
        state,
        previous_producer_id: known.producer_id,
        updated: now,
        client_version: request.version,
        ..known.clone()
    }
}

/// The state in which an open transaction is aborted, whatever its producer wants. Its epoch is over;
/// if no other producer takes over it may go on in the next one.
pub(super) fn abort(known: &TransactionValue, now: Timestamp) -> TransactionValue {
    TransactionValue {
        state: TransactionState::PrepareAbort,
        previous_producer_id: known.producer_id,
        updated: now,
        client_version: ClientVersion::V2,
        ..epoch_over(known)
    }
}

pub(super) fn complete(known: &TransactionValue, now: Timestamp) -> Option<TransactionValue> {
    let state = match known.state {
        TransactionState::PrepareCommit => TransactionState::CompleteCommit,
        TransactionState::PrepareAbort => TransactionState::CompleteAbort,
        _ => return None,
    };
    let (producer_id, producer_epoch) = successor(known);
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
