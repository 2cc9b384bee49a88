use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;

fn value() -> TransactionValue {
    TransactionValue {
        producer_id: ProducerId(7),
        previous_producer_id: ProducerId(7),
        next_producer_id: ProducerId::NONE,
        next_producer_epoch: ProducerEpoch::NONE,
        producer_epoch: ProducerEpoch(3),
        last_producer_epoch: ProducerEpoch(2),
        timeout_ms: 60_000,
        state: TransactionState::PrepareCommit,
        partitions: [(Arc::from("t"), BTreeSet::from([0, 2]))].into(),
        updated: Timestamp(1_000),
        started: Timestamp(900),
        client_version: ClientVersion::V2,
    }
}

fn round_trip(value: Option<TransactionValue>) {
    let id = Arc::from("orders");
    let record = Record { id, value };
    let encoded = encode(&record).unwrap();
    let decoded = decode(&encoded.key, encoded.value.as_deref()).unwrap();
    assert_eq!(decoded, Some(record));
}

#[test]
fn records_round_trip_in_every_state() {
    round_trip(None);
    for state in TransactionState::ALL {
        let partitions = match state {
            TransactionState::Empty => Partitions::new(),
            _ => value().partitions,
        };
        round_trip(Some(TransactionValue {
            state,
            partitions,
            ..value()
        }));
    }
    round_trip(Some(TransactionValue {
        previous_producer_id: ProducerId::NONE,
        next_producer_id: ProducerId(9),
        next_producer_epoch: ProducerEpoch(1),
        last_producer_epoch: ProducerEpoch::NONE,
        client_version: ClientVersion::V1,
        ..value()
    }));
}

#[test]
fn encoding_matches_kafkas_schema() {
    let record = Record {
        id: Arc::from("id"),
        value: Some(TransactionValue {
            last_producer_epoch: ProducerEpoch::NONE,
            ..value()
        }),
    };
    let encoded = encode(&record).unwrap();
    assert_eq!(&*encoded.key, b"\0\0\0\x02id");
    let expected: Vec<u8> = [
        &[0, 1][..],
        &7i64.to_be_bytes(),
        &3i16.to_be_bytes(),
        &60_000i32.to_be_bytes(),
        &[2],
        // One topic of one letter with two partitions.
        &[2, 2, b't', 3, 0, 0, 0, 0, 0, 0, 0, 2, 0],
        &1_000i64.to_be_bytes(),
        &900i64.to_be_bytes(),
        // Two tagged fields: the previous producer id, the client's version.
        &[2, 0, 8, 0, 0, 0, 0, 0, 0, 0, 7, 2, 2, 0, 2],
    ]
    .concat();
    assert_eq!(encoded.value.as_deref(), Some(&*expected));
}

#[test]
fn version_0_values_are_decoded() {
    let bytes: Vec<u8> = [
        &[0, 0][..],
        &7i64.to_be_bytes(),
        &3i16.to_be_bytes(),
        &60_000i32.to_be_bytes(),
        &[1],
        &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 5],
        &1_000i64.to_be_bytes(),
        &900i64.to_be_bytes(),
    ]
    .concat();
    let record = decode(b"\0\0\0\x02id", Some(&bytes)).unwrap().unwrap();
    let read = record.value.unwrap();
    assert_eq!(read.state, TransactionState::Ongoing);
    assert_eq!(read.partitions["t"], BTreeSet::from([5]));
    assert_eq!(read.previous_producer_id, ProducerId::NONE);
}

#[test]
fn malformed_records_are_rejected_and_unknown_keys_skipped() {
    assert_eq!(decode(b"\0\x01\0\x02id", None), Ok(None));
    assert!(decode(b"\0", None).is_err());
    let encoded = encode(&Record {
        id: Arc::from("id"),
        value: Some(value()),
    });
    let bytes = encoded.unwrap().value.unwrap();
    for length in 0..bytes.len() {
        assert!(decode(b"\0\0\0\x02id", Some(&bytes[..length])).is_err());
    }
    let mut unknown_state = bytes.to_vec();
    unknown_state[16] = 6;
    assert!(decode(b"\0\0\0\x02id", Some(&unknown_state)).is_err());
}
