//! Two-phase commit (KIP-939): a new producer takes over an open transaction and ends it.

use super::*;
use TransactionError::{InvalidTxnState, ProducerFenced};

impl Harness {
    /// Initializes a producer that keeps the open transaction. Returns it and the producer that
    /// wrote the transaction.
    fn keep(&mut self) -> (Producer, Producer) {
        let request = Request::InitProducerId(InitProducerId {
            timeout_ms: NO_TIMEOUT,
            keeps_open: true,
            producer: None,
        });
        match self.send(request) {
            Reply::Kept { producer, open } => (producer, open),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_the_newest_producer_can_end_a_kept_transaction() {
    for committed in [true, false] {
        let mut harness = Harness::default();
        let writer = harness.begin();
        harness.add(writer, ClientVersion::V2).unwrap();
        let (first, open) = harness.keep();
        assert_eq!((first, open), (after(writer), writer));
        let (second, open) = harness.keep();
        assert_eq!(
            (second, open),
            (after(first), writer),
            "the same transaction"
        );
        for zombie in [writer, first] {
            let refused = harness.end(zombie, !committed, ClientVersion::V2);
            assert_eq!(refused, Err(ProducerFenced));
        }
        let refused = harness.add(second, ClientVersion::V2);
        assert_eq!(refused, Err(InvalidTxnState), "no partitions can be added");
        let next = harness.end(second, committed, ClientVersion::V2);
        assert_eq!(next, Ok(after(second)));
        let ending = harness.transaction.pending_markers().unwrap();
        assert_eq!(
            (ending.producer_id, ending.committed),
            (writer.0, committed)
        );
        assert_eq!(
            ending.producer_epoch,
            after(second).1,
            "the markers have the highest epoch"
        );
        let again = harness.end(second, committed, ClientVersion::V2);
        assert_eq!(again, next, "retry after a lost response");
        harness.add(after(second), ClientVersion::V2).unwrap();
    }
}

#[test]
fn two_phase_transaction_has_no_timeout() {
    let mut harness = Harness::default();
    let writer = harness.begin();
    harness.add(writer, ClientVersion::V2).unwrap();
    harness.keep();
    harness.now = Timestamp(i64::MAX / 2);
    assert_eq!(harness.time_out(), None);
    let other = harness.begin();
    assert_eq!(
        harness.state(),
        TransactionState::Empty,
        "an ordinary producer still aborts it"
    );
    harness.add(other, ClientVersion::V2).unwrap();
}

#[test]
fn keep_without_an_open_transaction_is_a_plain_init() {
    let mut harness = Harness::default();
    let request = Request::InitProducerId(InitProducerId {
        timeout_ms: NO_TIMEOUT,
        keeps_open: true,
        producer: None,
    });
    assert!(matches!(harness.send(request), Reply::InitProducerId(..)));
}

#[test]
fn markers_keep_the_original_producer_id_after_epoch_exhaustion() {
    let mut harness = Harness::default();
    let mut writer = harness.begin();
    while writer.1.0 < LAST_EPOCH {
        writer = harness.end(writer, false, ClientVersion::V2).unwrap();
    }
    harness.add(writer, ClientVersion::V2).unwrap();
    let (keeper, open) = harness.keep();
    assert_eq!((keeper, open), ((ProducerId(2), ProducerEpoch(0)), writer));
    let next = harness.end(keeper, true, ClientVersion::V2);
    assert_eq!(next, Ok(after(keeper)));
    let ending = harness.transaction.pending_markers().unwrap();
    let marker = (ending.producer_id, ending.producer_epoch);
    assert_eq!(marker, after(writer));
    let again = harness.end(keeper, true, ClientVersion::V2);
    assert_eq!(again, next, "retry after a lost response");
    harness.add(after(keeper), ClientVersion::V2).unwrap();
}
