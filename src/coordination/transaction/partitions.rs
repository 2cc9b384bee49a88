//! AddPartitionsToTxn: a producer writes to partitions, or a partition asks whether it may.

use super::messages::{AddPartitions, Reply, TransactionError};
use super::{Decision, is_ending, is_kept, objection, successor};
use milena_wire::model::Timestamp;
use milena_wire::protocol::transaction_state::{TransactionState, TransactionValue};

pub(super) fn decide(
    known: &TransactionValue,
    request: &AddPartitions,
    now: Timestamp,
) -> Decision {
    let asked = (request.producer_id, request.producer_epoch);
    // Who was told that it is decided may begin the next one before the markers are written.
    if let Some(error) = objection(successor(known), asked) {
        return Decision::refuse(error);
    }
    if is_ending(known) {
        return Decision::AskWhenEnded;
    }
    let has = |(topic, index): &(_, i32)| {
        let indexes = known.partitions.get(topic);
        indexes.is_some_and(|indexes| indexes.contains(index))
    };
    let asked = request.partitions.iter();
    let is_open = known.state == TransactionState::Ongoing;
    if is_kept(known) {
        return Decision::refuse(TransactionError::InvalidTxnState);
    }
    if request.verify_only {
        let of_partition = |partition| match is_open && has(partition) {
            true => Ok(()),
            false => Err(TransactionError::TransactionAbortable),
        };
        return Decision::Answer(Reply::AddPartitions(asked.map(of_partition).collect()));
    }
    let reply = Reply::AddPartitions(vec![Ok(()); request.partitions.len()]);
    if is_open && asked.clone().all(has) {
        return Decision::Answer(reply);
    }
    let mut next = TransactionValue {
        state: TransactionState::Ongoing,
        previous_producer_id: known.producer_id,
        started: if is_open { known.started } else { now },
        updated: now,
        client_version: request.version,
        ..known.clone()
    };
    for (topic, index) in asked {
        let indexes = next.partitions.entry(topic.clone()).or_default();
        indexes.insert(*index);
    }
    Decision::Store(Box::new(next), reply)
}
