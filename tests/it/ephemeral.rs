//! Tests of the faults of `milena::testing`. The client suite `ephemeral` tests the same faults
//! through `milena --ephemeral`.

use milena::client::Client;
use milena::model::{ErrorCode, Offset};
use milena::testing::{RequestFailure, TestBroker, TestCluster};

use crate::binary::wait_until;

#[tokio::test]
async fn a_producer_retries_injected_failures_and_stores_each_record_once() {
    let broker = TestBroker::start();
    broker.topic("letters", 1);
    let failure = |error| RequestFailure::new("Produce", error);
    let refused = failure(ErrorCode::NotEnoughReplicas).times(2);
    let lost = failure(ErrorCode::NetworkException).after_applying();
    broker.faults().fail(refused).expect("valid");
    broker.faults().fail(lost).expect("valid");

    let client = Client::new(broker.bootstrap_servers()).expect("valid");
    let producer = client.producer(&[]).expect("valid");
    for offset in 0..2 {
        let stored = producer.send("letters", "dear").await.expect("stored");
        assert_eq!(stored.offset, Offset(offset));
    }
    assert_eq!(broker.faults().pending_failures(), 0);
}

#[test]
fn an_isolated_leader_is_replaced_and_learns_of_it_after_reconnecting() {
    let cluster = TestCluster::start();
    cluster.topic("letters", 1);
    let isolated = cluster.leader("letters", 0);
    let own_view = || {
        let image = cluster.broker(isolated).image();
        Some(image.topic("letters")?.partition(0)?.leader.0)
    };

    cluster.faults().isolate(isolated);
    wait_until("a new leader", || {
        let leader = cluster.leader("letters", 0);
        (leader > 0 && leader != isolated).then_some(())
    });
    assert_eq!(own_view(), Some(isolated));

    cluster.faults().reconnect(isolated);
    wait_until("the old leader's metadata", || {
        own_view().filter(|leader| *leader != isolated)
    });
}
