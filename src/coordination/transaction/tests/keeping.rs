//! Two-phase commit (KIP-939): a new producer takes over an open transaction and ends it.

use super::*;
use TransactionError::{InvalidTxnState, ProducerFenced};

impl Driven {
    /// Initializes a producer that keeps the open transaction. Returns it and the producer that
    /// wrote the transaction.
    fn keep(&mut self) -> (Producer, Producer) {
        let request = Request::InitProducerId(InitProducerId {
            timeout_ms: NO_TIMEOUT,
            keeps_open: true,
            producer: None,
        });
        match self.ask(request) {
            Reply::Kept { producer, open } => (producer, open),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_the_newest_producer_can_end_a_kept_transaction() {
    for committed in [true, false] {
        let mut driven = Driven::default();
        let writer = driven.begin();
        driven.add(writer, ClientVersion::V2).unwrap();
        let (first, open) = driven.keep();
        assert_eq!((first, open), (after(writer), writer));
        let (second, open) = driven.keep();
        assert_eq!(
            (second, open),
            (after(first), writer),
            "the same transaction"
        );
        for zombie in [writer, first] {
            let refused = driven.end(zombie, !committed, ClientVersion::V2);
            assert_eq!(refused, Err(ProducerFenced));
        }
        let refused = driven.add(second, ClientVersion::V2);
        assert_eq!(refused, Err(InvalidTxnState), "no partitions can be added");
        let next = driven.end(second, committed, ClientVersion::V2);
        assert_eq!(next, Ok(after(second)));
        let ending = driven.transaction.ending().unwrap();
        assert_eq!(
            (ending.producer_id, ending.committed),
            (writer.0, committed)
        );
        assert_eq!(
            ending.producer_epoch,
            after(second).1,
            "the markers have the highest epoch"
        );
        let again = driven.end(second, committed, ClientVersion::V2);
        assert_eq!(again, next, "retry after a lost response");
        driven.add(after(second), ClientVersion::V2).unwrap();
    }
}

#[test]
fn two_phase_transaction_has_no_timeout() {
    let mut driven = Driven::default();
    let writer = driven.begin();
    driven.add(writer, ClientVersion::V2).unwrap();
    driven.keep();
    driven.now = Timestamp(i64::MAX / 2);
    assert_eq!(driven.transaction.time_out(driven.now), None);
    let other = driven.begin();
    assert_eq!(
        driven.state(),
        TransactionState::Empty,
        "an ordinary producer still aborts it"
    );
    driven.add(other, ClientVersion::V2).unwrap();
}

#[test]
fn keep_without_an_open_transaction_is_a_plain_init() {
    let mut driven = Driven::default();
    let request = Request::InitProducerId(InitProducerId {
        timeout_ms: NO_TIMEOUT,
        keeps_open: true,
        producer: None,
    });
    assert!(matches!(driven.ask(request), Reply::InitProducerId(..)));
}

#[test]
fn markers_keep_the_original_producer_id_after_epoch_exhaustion() {
    let mut driven = Driven::default();
    let mut writer = driven.begin();
    while writer.1.0 < LAST_EPOCH {
        writer = driven.end(writer, false, ClientVersion::V2).unwrap();
    }
    driven.add(writer, ClientVersion::V2).unwrap();
    let (keeper, open) = driven.keep();
    assert_eq!((keeper, open), ((ProducerId(2), ProducerEpoch(0)), writer));
    let next = driven.end(keeper, true, ClientVersion::V2);
    assert_eq!(next, Ok(after(keeper)));
    let ending = driven.transaction.ending().unwrap();
    let marker = (ending.producer_id, ending.producer_epoch);
    assert_eq!(marker, after(writer));
    let again = driven.end(keeper, true, ClientVersion::V2);
    assert_eq!(again, next, "retry after a lost response");
    driven.add(after(keeper), ClientVersion::V2).unwrap();
}
