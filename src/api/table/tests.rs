//! Tests that the table matches a stock Kafka 4.4 broker, and tests of malformed frames.

use std::rc::Rc;

use bytes::Bytes;

use super::*;
use crate::connection::Connection;
use crate::dispatch::Dispatcher;
use crate::tests::fixture::Fixture;
use milena_net::{NodeIdentity, Peer, Reply, Service};
use milena_random::SplitMix64;
use milena_wire::message;
use milena_wire::model::{BrokerId, Uuid};
use milena_wire::protocol::messages::ListGroupsRequest;
use milena_wire::protocol::{api_key, encode_request, supported_versions};

/// The versions in Kafka's schemas that a stock 4.4 broker does not serve: they are not stable yet.
const UNSTABLE: &[(i16, i16)] = &[(api_key::INIT_PRODUCER_ID, 6)];

#[test]
fn every_row_serves_the_versions_of_a_stock_broker() {
    for row in API_TABLE {
        let (min, max) = supported_versions(row.key).unwrap();
        let unstable = i16::from(UNSTABLE.contains(&(row.key, max)));
        assert_eq!((row.min, row.max), (min, max - unstable), "{}", row.name);
    }
}

#[test]
fn rows_are_in_order_of_their_keys_and_found_by_them() {
    assert!(API_TABLE.is_sorted_by(|a, b| a.key < b.key));
    for row in API_TABLE {
        assert_eq!(find(row.key).map(|found| found.name), Some(row.name));
    }
    assert!(find(-1).is_none() && find(4).is_none() && find(i16::MAX).is_none());
}

fn frame(hex: &str) -> Bytes {
    let digits: String = hex.split_whitespace().collect();
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect::<Vec<u8>>()
        .into()
}

#[test]
fn a_malformed_or_unsupported_request_closes_the_connection() {
    let fixture = Fixture::new();
    for (what, hex) in [
        ("unknown request", "7fff 0000 00000001 0003 61736b"),
        ("unknown version", "0003 0063 00000001 0003 61736b"),
        (
            "produce of an old version",
            "0000 0002 00000001 0003 61736b ffff 0001 00000000 00000000",
        ),
        ("cut off", "0003 000c 00000001"),
        ("one byte", "00"),
        ("nothing", ""),
        (
            "a count of 2147483647",
            "0003 0001 00000001 0003 61736b 7fffffff",
        ),
        (
            "a request among controllers",
            "0034 0000 00000001 0003 61736b 00",
        ),
        (
            "a huge number of tags",
            "0003 000c 00000001 0003 61736b ffffffff0f",
        ),
    ] {
        let outcome = fixture.send(frame(hex));
        assert!(matches!(outcome, Reply::Close(_)), "{what}: {outcome:?}");
    }
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn a_client_without_an_id_is_served() {
    let fixture = Fixture::new();
    let outcome = fixture.send(frame("0003 0001 00000001 ffff 00000000"));
    assert!(matches!(outcome, Reply::Respond(_)), "{outcome:?}");
}

#[test]
fn only_produce_and_share_state_writes_are_pipelined() {
    let gateway = Rc::clone(&Fixture::new().gateway);
    let fixture = Dispatcher::new(gateway, Connection::anonymous("PLAINTEXT", "127.0.0.1"));
    assert!(fixture.may_pipeline(&[0, 0, 0, 9]));
    assert!(fixture.may_pipeline(&[0, 85, 0, 1]));
    assert!(!fixture.may_pipeline(&[0, 1, 0, 9]));
    assert!(!fixture.may_pipeline(&[0]) && !fixture.may_pipeline(&[]));
}

#[test]
fn random_request_bodies_cause_no_panic() {
    let fixture = Fixture::new();
    let mut random = SplitMix64::new(0);
    for row in API_TABLE {
        for version in row.min..=row.max {
            for length in [0usize, 1, 3, 8, 21, 60] {
                let mut bytes = vec![0, row.key as u8];
                bytes.extend(version.to_be_bytes());
                bytes.extend([0, 0, 0, 1, 0xff, 0xff]);
                bytes.extend((0..length).map(|_| random.below(16) as u8));
                fixture.send(bytes.into());
            }
        }
    }
}

#[test]
fn a_request_with_too_many_elements_closes_the_connection() {
    let fixture = Fixture::new();
    let elements_max = fixture.gateway.data.limits.request_elements_max;

    let with_filters = |count: usize| {
        let request = message!(ListGroupsRequest {
            states_filter: vec![Default::default(); count]
        });
        fixture.send(encode_request(7, 4, None, &request).unwrap().slice(4..))
    };
    assert!(matches!(with_filters(elements_max), Reply::Respond(_)));
    assert!(matches!(with_filters(elements_max + 1), Reply::Close(_)));
}

#[test]
fn only_the_registered_incarnation_of_a_broker_is_a_node() {
    let fixture = Fixture::new();
    fixture.register(2, &[("PLAINTEXT", 9092)]);
    let metadata = frame("0003 0001 00000001 ffff 00000000");
    let connect = || {
        let connection = Connection::anonymous("PLAINTEXT", "127.0.0.1");
        Dispatcher::new(Rc::clone(&fixture.gateway), connection)
    };
    let greeting = |id, incarnation| {
        let (id, incarnation) = (BrokerId(id), Uuid([incarnation; 16]));
        NodeIdentity { id, incarnation }.greeting().slice(4..)
    };
    assert_eq!(connect().peer(&metadata), Peer::Client);
    assert_eq!(connect().peer(&greeting(2, 2)), Peer::Node);
    assert_eq!(connect().peer(&greeting(2, 9)), Peer::UnknownNode);

    // A broker may connect before this one has seen its registration.
    let early = connect();
    assert_eq!(early.peer(&greeting(3, 3)), Peer::UnknownNode);
    fixture.register(3, &[("PLAINTEXT", 9092)]);
    assert_eq!(early.peer(&metadata), Peer::Node);
}
