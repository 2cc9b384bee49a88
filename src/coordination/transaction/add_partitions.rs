//! AddPartitionsToTxn: adds partitions to a transaction, or verifies that they are part of it.

use super::messages::{AddPartitions, Reply, TransactionError};
use super::{Decision, current_producer, is_completing, is_kept, validate_producer};
use milena_wire::model::Timestamp;
use milena_wire::protocol::transaction_state::{TransactionState, TransactionValue};

pub(super) fn decide(
    known: &TransactionValue,
    request: &AddPartitions,
    now: Timestamp,
) -> Decision {
    let requested = (request.producer_id, request.producer_epoch);
    // The producer may begin its next transaction before the previous one's markers are written.
    if let Some(error) = validate_producer(current_producer(known), requested) {
        return Decision::refuse(error);
    }
    if is_completing(known) {
        return Decision::RetryWhenComplete;
    }
    let has = |(topic, index): &(_, i32)| {
        known
            .partitions
            .get(topic)
            .is_some_and(|indexes| indexes.contains(index))
    };
    let is_open = known.state == TransactionState::Ongoing;
    if is_kept(known) {
        return Decision::refuse(TransactionError::InvalidTxnState);
    }
    if request.verify_only {
        let verify = |partition| {
            if is_open && has(partition) {
                Ok(())
            } else {
                Err(TransactionError::TransactionAbortable)
            }
        };
        let results = request.partitions.iter().map(verify).collect();
        return Decision::Reply(Reply::AddPartitions(results));
    }
    let reply = Reply::AddPartitions(vec![Ok(()); request.partitions.len()]);
    if is_open && request.partitions.iter().all(has) {
        return Decision::Reply(reply);
    }
    let mut next = TransactionValue {
        state: TransactionState::Ongoing,
        previous_producer_id: known.producer_id,
        started: if is_open { known.started } else { now },
        updated: now,
        client_version: request.version,
        ..known.clone()
    };
    for (topic, index) in &request.partitions {
        let indexes = next.partitions.entry(topic.clone()).or_default();
        indexes.insert(*index);
    }
    Decision::Store(Box::new(next), reply)
}
