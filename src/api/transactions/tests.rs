//! Tests of the transaction requests across versions.

use crate::tests::fixture::Fixture;
use milena_wire::message;
use milena_wire::protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_wire::protocol::messages::*;

/// Sends InitProducerId. Returns the producer id and epoch, or the error code.
fn begin(fixture: &Fixture, version: i16, before: (i64, i16)) -> Result<(i64, i16), i16> {
    let request = message!(InitProducerIdRequest {
        transactional_id: Some("orders".into()),
        transaction_timeout_ms: 60_000,
        producer_id: before.0,
        producer_epoch: before.1,
    });
    let response: InitProducerIdResponse = fixture.request(version, request);
    match response.error_code {
        0 => Ok((response.producer_id, response.producer_epoch)),
        code => Err(code),
    }
}

const NO_PRODUCER: (i64, i16) = (-1, -1);

fn topics(names: &[&str]) -> Vec<AddPartitionsToTxnTopic> {
    names
        .iter()
        .map(|name| {
            message!(AddPartitionsToTxnTopic {
                name: (*name).into(),
                partitions: vec![0],
            })
        })
        .collect()
}

fn add(fixture: &Fixture, version: i16, producer: (i64, i16), names: &[&str]) -> Vec<i16> {
    let request = message!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "orders".into(),
        v3_and_below_producer_id: producer.0,
        v3_and_below_producer_epoch: producer.1,
        v3_and_below_topics: topics(names),
    });
    let response: AddPartitionsToTxnResponse = fixture.request(version, request);
    response
        .results_by_topic_v3_and_below
        .into_iter()
        .flat_map(|topic| topic.results_by_partition)
        .map(|partition| partition.partition_error_code)
        .collect()
}

fn end(fixture: &Fixture, version: i16, producer: (i64, i16), committed: bool) -> (i16, i64, i16) {
    let request = message!(EndTxnRequest {
        transactional_id: "orders".into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        committed: committed,
    });
    let response: EndTxnResponse = fixture.request(version, request);
    (
        response.error_code,
        response.producer_id,
        response.producer_epoch,
    )
}

#[test]
fn the_error_for_a_fenced_producer_depends_on_the_version() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let zombie = begin(&fixture, 5, NO_PRODUCER).unwrap();
    begin(&fixture, 5, NO_PRODUCER).unwrap();
    assert_eq!(begin(&fixture, 3, zombie), Err(47));
    assert_eq!(begin(&fixture, 4, zombie), Err(90));
    let actual = [1, 2].map(|version| add(&fixture, version, zombie, &["t"]));
    assert_eq!(actual, [[47], [90]]);
    assert_eq!(end(&fixture, 1, zombie, true).0, 47);
    assert_eq!(end(&fixture, 2, zombie, true).0, 90);
}

#[test]
fn an_unknown_partition_prevents_adding_the_others() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let producer = begin(&fixture, 5, NO_PRODUCER).unwrap();
    let actual = add(&fixture, 3, producer, &["nosuch", "t"]);
    assert_eq!(actual, [3, 55]);
    let actual = add(&fixture, 3, producer, &["__consumer_offsets"]);
    assert_eq!(actual, [29], "only offsets are written there");
    assert_eq!(end(&fixture, 4, producer, true).0, 48, "it is empty");
}

#[test]
fn end_txn_returns_the_bumped_epoch_from_version_5() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let (id, epoch) = begin(&fixture, 5, NO_PRODUCER).unwrap();
    assert_eq!(add(&fixture, 3, (id, epoch), &["t"]), [0]);
    assert_eq!(end(&fixture, 4, (id, epoch), true), (0, -1, -1));
    assert_eq!(add(&fixture, 3, (id, epoch), &["t"]), [0]);
    assert_eq!(end(&fixture, 5, (id, epoch), true), (0, id, epoch + 1));
}

#[test]
fn brokers_verify_and_add_partitions_for_a_batch_of_transactions() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let producer = begin(&fixture, 5, NO_PRODUCER).unwrap();
    let transaction = |id: &str, verify_only| {
        message!(AddPartitionsToTxnTransaction {
            transactional_id: id.into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            verify_only: verify_only,
            topics: topics(&["t"]),
        })
    };
    let send = |transactions: Vec<_>| {
        let request = message!(AddPartitionsToTxnRequest {
            transactions: transactions,
        });
        let response: AddPartitionsToTxnResponse = fixture.request(5, request);
        response
            .results_by_transaction
            .into_iter()
            .map(|result| {
                let topic = &result.topic_results[0];
                topic.results_by_partition[0].partition_error_code
            })
            .collect::<Vec<_>>()
    };
    let verify = vec![transaction("orders", true), transaction("nosuch", true)];
    assert_eq!(send(verify.clone()), [120, 49]);
    assert_eq!(send(vec![transaction("orders", false)]), [0]);
    assert_eq!(send(verify), [0, 49]);
}

#[test]
fn offsets_belong_to_a_transaction_through_the_partition_of_their_group() {
    let fixture = Fixture::new();
    let producer = begin(&fixture, 5, NO_PRODUCER).unwrap();
    let request = message!(AddOffsetsToTxnRequest {
        transactional_id: "orders".into(),
        producer_id: producer.0,
        producer_epoch: producer.1,
        group_id: "group".into(),
    });
    let response: AddOffsetsToTxnResponse = fixture.request(4, request);
    assert_eq!(response.error_code, 0);
    let described = describe(&fixture, &["orders"]);
    let topic = &described[0].topics[0];
    let actual = (&*topic.topic, &*topic.partitions);
    assert_eq!(actual, ("__consumer_offsets", &[47][..]));
}

fn describe(
    fixture: &Fixture,
    ids: &[&str],
) -> Vec<describe_transactions_response::TransactionState> {
    let request = message!(DescribeTransactionsRequest {
        transactional_ids: ids.iter().map(|id| (*id).into()).collect(),
    });
    let response: DescribeTransactionsResponse = fixture.request(0, request);
    response.transaction_states
}

#[test]
fn transactions_are_listed_and_described() {
    let fixture = Fixture::new();
    fixture.create("t", 1, &[]);
    let list = |state: &str, pattern: &str| {
        let request = message!(ListTransactionsRequest {
            state_filters: vec!["Ongoing".into(), state.into()],
            transactional_id_pattern: Some(pattern.into()),
            duration_filter: -1,
        });
        let response: ListTransactionsResponse = fixture.request(2, request);
        let found = response.transaction_states.len();
        (
            response.error_code,
            response.unknown_state_filters.len(),
            found,
        )
    };
    let producer = begin(&fixture, 5, NO_PRODUCER).unwrap();
    assert_eq!(list("Dead", ""), (0, 0, 0));
    assert_eq!(list("Empty", "ord.*"), (0, 0, 1));
    assert_eq!(add(&fixture, 3, producer, &["t"]), [0]);
    assert_eq!(list("Dead", "orders"), (0, 0, 1));
    assert_eq!(list("Nosuch", "a("), (128, 1, 0));
    let actual: Vec<(i16, String, i64)> = describe(&fixture, &["orders", "nosuch", ""])
        .into_iter()
        .map(|it| {
            let state = it.transaction_state.as_str().to_owned();
            (it.error_code, state, it.transaction_start_time_ms)
        })
        .collect();
    let nothing = |code| (code, String::new(), 0);
    let expected = [(0, "Ongoing".to_owned(), 1_000), nothing(105), nothing(42)];
    assert_eq!(actual, expected);
}
