//! EndTxn: retries, empty transactions, fenced producers and timeouts.

use super::*;
use TransactionError::{InvalidProducerIdMapping, InvalidTxnState, ProducerFenced};

#[test]
fn end_txn_bumps_the_epoch_only_in_transaction_version_2() {
    for committed in [true, false] {
        let mut harness = Harness::default();
        let producer = harness.begin();
        harness.add(producer, ClientVersion::V1).unwrap();
        harness.end(producer, committed, ClientVersion::V1).unwrap();
        assert_eq!(
            harness
                .transaction
                .pending_markers()
                .unwrap()
                .producer_epoch,
            producer.1
        );
        harness.add(producer, ClientVersion::V2).unwrap();
        let next = harness.end(producer, committed, ClientVersion::V2);
        assert_eq!(next, Ok(after(producer)));
        let ending = harness.transaction.pending_markers().unwrap();
        assert_eq!(ending.producer_epoch, after(producer).1);
        assert_eq!(ending.committed, committed);
        assert_eq!(
            harness.add(producer, ClientVersion::V2),
            Err(ProducerFenced)
        );
        harness.add(after(producer), ClientVersion::V2).unwrap();
    }
}

#[test]
fn end_txn_is_idempotent_and_its_result_cannot_be_reversed() {
    for version in [ClientVersion::V1, ClientVersion::V2] {
        for committed in [true, false] {
            let mut harness = Harness::default();
            let producer = harness.begin();
            harness.add(producer, version).unwrap();
            let first = harness.end(producer, committed, version).unwrap();
            let turned = harness.end(producer, !committed, version);
            assert_eq!(turned, Err(InvalidTxnState), "while markers are written");
            assert_eq!(harness.end(producer, committed, version), Ok(first));
            let turned = harness.end(producer, !committed, version);
            assert_eq!(turned, Err(InvalidTxnState), "after markers are written");
        }
    }
}

/// The table in `TransactionCoordinator.endTransaction`.
#[test]
fn empty_transaction_can_be_aborted_only_in_transaction_version_2() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    for committed in [true, false] {
        let refused = harness.end(producer, committed, ClientVersion::V1);
        assert_eq!(refused, Err(InvalidTxnState));
    }
    let refused = harness.end(producer, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
    let second = harness.end(producer, false, ClientVersion::V2).unwrap();
    assert_eq!(second, after(producer));
    assert!(
        harness
            .transaction
            .pending_markers()
            .unwrap()
            .partitions
            .is_empty()
    );
    let third = harness.end(second, false, ClientVersion::V2).unwrap();
    assert_eq!(third, after(second));
    let refused = harness.end(third, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
}

#[test]
fn end_txn_with_wrong_producer_id_or_epoch_is_rejected() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    harness.add(producer, ClientVersion::V1).unwrap();
    for version in [ClientVersion::V1, ClientVersion::V2] {
        let stranger = (ProducerId(99), producer.1);
        let refused = harness.end(stranger, true, version);
        assert_eq!(refused, Err(InvalidProducerIdMapping));
        let refused = harness.end(after(producer), true, version);
        assert_eq!(refused, Err(ProducerFenced));
    }
    assert_eq!(harness.state(), TransactionState::Ongoing);
}

#[test]
fn timed_out_transaction_is_aborted_and_its_producer_can_continue() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    harness.now = Timestamp(1_000);
    harness.add(producer, ClientVersion::V2).unwrap();
    harness.now.0 += i64::from(TIMEOUT);
    assert_eq!(harness.time_out(), None);
    harness.now.0 += 1;
    let aborted = harness.time_out();
    harness.append(aborted);
    assert_eq!(harness.time_out(), None);
    let refused = harness.end(producer, true, ClientVersion::V2);
    assert_eq!(refused, Err(InvalidTxnState));
    let next = harness.end(producer, false, ClientVersion::V2);
    assert_eq!(next, Ok(after(producer)));
    assert_eq!(harness.init(Some(producer)), Ok(after(producer)));
}

#[test]
fn epoch_exhaustion_at_end_txn_assigns_a_new_producer_id() {
    for times_out in [false, true] {
        let mut harness = Harness::default();
        let mut producer = harness.begin();
        while producer.1.0 < LAST_EPOCH {
            producer = harness.end(producer, false, ClientVersion::V2).unwrap();
        }
        harness.add(producer, ClientVersion::V2).unwrap();
        if times_out {
            harness.now.0 += i64::from(TIMEOUT) + 1;
            let aborted = harness.time_out();
            harness.append(aborted);
        }
        let next = harness.end(producer, false, ClientVersion::V2);
        assert_eq!(next, Ok((ProducerId(2), ProducerEpoch(0))));
        let again = harness.end(producer, false, ClientVersion::V2);
        assert_eq!(again, next, "retry after a lost response");
        harness.add(next.unwrap(), ClientVersion::V2).unwrap();
        let late = harness.end(producer, false, ClientVersion::V2);
        assert_eq!(late, Err(InvalidProducerIdMapping));
    }
}
