//! InitProducerId: takeover, epoch bumps and delayed retries.

use super::*;

#[test]
fn new_producer_bumps_the_epoch_and_fences_the_old_one() {
    for version in [ClientVersion::V1, ClientVersion::V2] {
        let mut driven = Driven::default();
        let zombie = driven.begin();
        assert_eq!(zombie.1, ProducerEpoch(0));
        let producer = driven.begin();
        assert_eq!(producer, after(zombie));
        let fenced = TransactionError::ProducerFenced;
        assert_eq!(driven.add(zombie, version), Err(fenced));
        assert_eq!(driven.end(zombie, true, version), Err(fenced));
        assert_eq!(driven.init(Some(zombie)), Err(fenced));
        driven.add(producer, version).unwrap();
    }
}

#[test]
fn open_transaction_is_aborted_before_a_new_producer_takes_over() {
    let mut driven = Driven::default();
    let zombie = driven.begin();
    driven.add(zombie, ClientVersion::V1).unwrap();
    assert_eq!(driven.try_ask(&init(None)), None);
    assert_eq!(driven.state(), TransactionState::PrepareAbort);
    let ending = driven.transaction.ending().unwrap();
    assert_eq!(ending.producer_epoch, after(zombie).1);
    assert!(!ending.committed);
    let refused = driven.end(zombie, true, ClientVersion::V1);
    assert_eq!(refused, Err(TransactionError::ProducerFenced));
    assert_eq!(driven.begin(), after(after(zombie)));
}

#[test]
fn retried_init_producer_id_returns_the_same_epoch() {
    let mut driven = Driven::default();
    let first = driven.begin();
    let second = driven.init(Some(first)).unwrap();
    assert_eq!(second, after(first));
    assert_eq!(driven.init(Some(first)), Ok(second));
    driven.add(second, ClientVersion::V2).unwrap();
    let late = driven.init(Some(first));
    assert_eq!(late, Err(TransactionError::ProducerFenced));
    assert_eq!(
        driven.state(),
        TransactionState::Ongoing,
        "the delayed retry must not abort the transaction"
    );
}

#[test]
fn epoch_exhaustion_assigns_a_new_producer_id() {
    let mut driven = Driven::default();
    let mut producer = driven.begin();
    while producer.1.0 < LAST_EPOCH {
        producer = driven.begin();
    }
    assert_eq!(producer.0, ProducerId(1));
    let next = driven.init(Some(producer)).unwrap();
    assert_eq!(next, (ProducerId(2), ProducerEpoch(0)));
    assert_eq!(
        driven.init(Some(producer)),
        Ok(next),
        "retry after a lost response"
    );
    let next = driven.begin();
    assert_eq!(next, (ProducerId(2), ProducerEpoch(1)));
    let fenced = driven.init(Some(producer));
    assert_eq!(fenced, Err(TransactionError::ProducerFenced));
}
