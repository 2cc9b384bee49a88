//! EndTxn: retries, empty transactions, fenced producers and timeouts.

use super::*;
use TransactionError::{InvalidProducerIdMapping, InvalidTxnState, ProducerFenced};

#[test]
fn end_txn_bumps_the_epoch_only_in_transaction_version_2() {
    for committed in [true, false] {
        let mut driven = Driven::default();
        let producer = driven.begin();
        driven.add(producer, ClientVersion::V1).unwrap();
        driven.end(producer, committed, ClientVersion::V1).unwrap();
        assert_eq!(
            driven.transaction.ending().unwrap().producer_epoch,
            producer.1
        );
        driven.add(producer, ClientVersion::V2).unwrap();
        let next = driven.end(producer, committed, ClientVersion::V2);
        assert_eq!(next, Ok(after(producer)));
        let ending = driven.transaction.ending().unwrap();
        assert_eq!(ending.producer_epoch, after(producer).1);
        assert_eq!(ending.committed, committed);
        assert_eq!(driven.add(producer, ClientVersion::V2), Err(ProducerFenced));
        driven.add(after(producer), ClientVersion::V2).unwrap();
    }
}

#[test]
fn end_txn_is_idempotent_and_its_result_cannot_be_reversed() {
    for version in [ClientVersion::V1, ClientVersion::V2] {
        for committed in [true, false] {
            let mut driven = Driven::default();
            let producer = driven.begin();
            driven.add(producer, version).unwrap();
            let first = driven.end(producer, committed, version).unwrap();
            let turned = driven.end(producer, !committed, version);
            assert_eq!(turned, Err(InvalidTxnState), "while markers are written");
            assert_eq!(driven.end(producer, committed, version), Ok(first));
            let turned = driven.end(producer, !committed, version);
            assert_eq!(turned, Err(InvalidTxnState), "after markers are written");
        }
    }
}

/// The table in `TransactionCoordinator.endTransaction`.
#[test]
fn empty_transaction_can_be_aborted_only_in_transaction_version_2() {
    let mut driven = Driven::default();
    let producer = driven.begin();
    for committed in [true, false] {
        let refused = driven.end(producer, committed, ClientVersion::V1);
        assert_eq!(refused, Err(InvalidTxnState));
    }
    let refused = driven.end(producer, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
    let second = driven.end(producer, false, ClientVersion::V2).unwrap();
    assert_eq!(second, after(producer));
    assert!(driven.transaction.ending().unwrap().partitions.is_empty());
    let third = driven.end(second, false, ClientVersion::V2).unwrap();
    assert_eq!(third, after(second));
    let refused = driven.end(third, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
}

#[test]
fn end_txn_with_wrong_producer_id_or_epoch_is_rejected() {
    let mut driven = Driven::default();
    let producer = driven.begin();
    driven.add(producer, ClientVersion::V1).unwrap();
    for version in [ClientVersion::V1, ClientVersion::V2] {
        let stranger = (ProducerId(99), producer.1);
        let refused = driven.end(stranger, true, version);
        assert_eq!(refused, Err(InvalidProducerIdMapping));
        let refused = driven.end(after(producer), true, version);
        assert_eq!(refused, Err(ProducerFenced));
    }
    assert_eq!(driven.state(), TransactionState::Ongoing);
}

#[test]
fn timed_out_transaction_is_aborted_and_its_producer_can_continue() {
    let mut driven = Driven::default();
    let producer = driven.begin();
    driven.now = Timestamp(1_000);
    driven.add(producer, ClientVersion::V2).unwrap();
    driven.now.0 += i64::from(TIMEOUT);
    assert_eq!(driven.transaction.time_out(driven.now), None);
    driven.now.0 += 1;
    let aborted = driven.transaction.time_out(driven.now);
    driven.append(aborted);
    assert_eq!(driven.transaction.time_out(driven.now), None);
    let refused = driven.end(producer, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
    let next = driven.end(producer, false, ClientVersion::V2);
    assert_eq!(next, Ok(after(producer)));
    assert_eq!(driven.init(Some(producer)), Ok(after(producer)));
}

#[test]
fn epoch_exhaustion_at_end_txn_assigns_a_new_producer_id() {
    for times_out in [false, true] {
        let mut driven = Driven::default();
        let mut producer = driven.begin();
        while producer.1.0 < LAST_EPOCH {
            producer = driven.end(producer, false, ClientVersion::V2).unwrap();
        }
        driven.add(producer, ClientVersion::V2).unwrap();
        if times_out {
            driven.now.0 += i64::from(TIMEOUT) + 1;
            let aborted = driven.transaction.time_out(driven.now);
            driven.append(aborted);
        }
        let next = driven.end(producer, false, ClientVersion::V2);
        assert_eq!(next, Ok((ProducerId(2), ProducerEpoch(0))));
        let again = driven.end(producer, false, ClientVersion::V2);
        assert_eq!(again, next, "retry after a lost response");
        driven.add(next.unwrap(), ClientVersion::V2).unwrap();
        let late = driven.end(producer, false, ClientVersion::V2);
        assert_eq!(late, Err(InvalidProducerIdMapping));
    }
}
