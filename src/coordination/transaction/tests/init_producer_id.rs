//! InitProducerId: takeover, epoch bumps and delayed retries.

use super::*;

#[test]
fn new_producer_bumps_the_epoch_and_fences_the_old_one() {
    for version in [ClientVersion::V1, ClientVersion::V2] {
        let mut harness = Harness::default();
        let zombie = harness.begin();
        assert_eq!(zombie.1, ProducerEpoch(0));
        let producer = harness.begin();
        assert_eq!(producer, after(zombie));
        let fenced = TransactionError::ProducerFenced;
        assert_eq!(harness.add(zombie, version), Err(fenced));
        assert_eq!(harness.end(zombie, true, version), Err(fenced));
        assert_eq!(harness.init(Some(zombie)), Err(fenced));
        harness.add(producer, version).unwrap();
    }
}

#[test]
fn open_transaction_is_aborted_before_a_new_producer_takes_over() {
    let mut harness = Harness::default();
    let zombie = harness.begin();
    harness.add(zombie, ClientVersion::V1).unwrap();
    assert_eq!(harness.try_send(&init(None)), None);
    assert_eq!(harness.state(), TransactionState::PrepareAbort);
    let ending = harness.transaction.pending_markers().unwrap();
    assert_eq!(ending.producer_epoch, after(zombie).1);
    assert!(!ending.committed);
    let refused = harness.end(zombie, true, ClientVersion::V1);
    assert_eq!(refused, Err(TransactionError::ProducerFenced));
    assert_eq!(harness.begin(), after(after(zombie)));
}

#[test]
fn retried_init_producer_id_returns_the_same_epoch() {
    let mut harness = Harness::default();
    let first = harness.begin();
    let second = harness.init(Some(first)).unwrap();
    assert_eq!(second, after(first));
    assert_eq!(harness.init(Some(first)), Ok(second));
    harness.add(second, ClientVersion::V2).unwrap();
    let late = harness.init(Some(first));
    assert_eq!(late, Err(TransactionError::ProducerFenced));
    assert_eq!(
        harness.state(),
        TransactionState::Ongoing,
        "the delayed retry must not abort the transaction"
    );
}

#[test]
fn epoch_exhaustion_assigns_a_new_producer_id() {
    let mut harness = Harness::default();
    let mut producer = harness.begin();
    while producer.1.0 < LAST_EPOCH {
        producer = harness.begin();
    }
    assert_eq!(producer.0, ProducerId(1));
    let next = harness.init(Some(producer)).unwrap();
    assert_eq!(next, (ProducerId(2), ProducerEpoch(0)));
    assert_eq!(
        harness.init(Some(producer)),
        Ok(next),
        "retry after a lost response"
    );
    let next = harness.begin();
    assert_eq!(next, (ProducerId(2), ProducerEpoch(1)));
    let fenced = harness.init(Some(producer));
    assert_eq!(fenced, Err(TransactionError::ProducerFenced));
}
