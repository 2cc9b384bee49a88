//! Tests of quota enforcement from the client's point of view, in paused time.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::super::dispatch::{Dispatcher, dispatch};
use super::*;
use crate::connection::Connection;
use crate::tests::fixture::Fixture;
use milena_metadata::Image;
use milena_metadata::controller::{QuotaChange, Request};
use milena_net::Service;
use milena_security::{QuotaEntity, QuotaName, QuotaValue};
use milena_wire::message;
use milena_wire::protocol::messages::{self, Answer, *};
use milena_wire::protocol::{decode_response, encode_request};

/// A broker at which the client id `app` has this quota.
fn with_quota(key: &str, value: f64) -> Fixture {
    let fixture = Fixture::new();
    set_quota(&fixture, key, value);
    fixture
}

fn set_quota(fixture: &Fixture, key: &str, value: f64) {
    let entity = QuotaEntity {
        client_id: Some(QuotaName::Named("app".to_owned())),
        ..QuotaEntity::default()
    };
    let values = vec![(key.to_owned(), Some(QuotaValue(value)))];
    fixture.controller.plan(Request::AlterClientQuotas {
        changes: vec![QuotaChange { entity, values }],
        validate_only: false,
    });
}

fn frame<R: messages::Request>(client_id: &str, version: i16, request: &R) -> Bytes {
    let frame = encode_request(7, version, Some(client_id), request).unwrap();
    frame.slice(4..)
}

async fn send<R: messages::Request, A: Answer>(
    fixture: &Fixture,
    client_id: &str,
    version: i16,
    request: R,
) -> A {
    let gateway = Rc::clone(&fixture.gateway);
    let connection = Rc::clone(&fixture.connection);
    let frame = frame(client_id, version, &request);
    match dispatch(gateway, connection, frame).await {
        Reply::Respond(response) => {
            let response = Bytes::from(response.read_to_bytes().unwrap());
            decode_response(response.slice(4..), version).unwrap().1
        }
        other => panic!("{other:?}"),
    }
}

fn produce(bytes: usize) -> ProduceRequest {
    message!(ProduceRequest {
        acks: 1,
        timeout_ms: 1000,
        topic_data: vec![message!(produce_request::TopicProduceData {
            name: "t".into(),
            partition_data: vec![message!(produce_request::PartitionProduceData {
                records: Some(vec![0; bytes].into()),
            })],
        })],
    })
}

async fn throttled(fixture: &Fixture, client_id: &str, bytes: usize) -> i32 {
    let response: ProduceResponse = send(fixture, client_id, 9, produce(bytes)).await;
    response.throttle_time_ms
}

#[actix::test]
async fn a_client_over_its_quota_gets_its_response_immediately_and_is_then_throttled() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    let begun = Instant::now();
    assert_eq!(throttled(&fixture, "free", 10_000).await, 0);
    let throttle_ms = throttled(&fixture, "app", 20_000).await;
    assert!((10_000..10_050).contains(&throttle_ms), "{throttle_ms}");
    assert_eq!(begun.elapsed(), Duration::ZERO);

    // Other connections that share the quota are throttled too. Other clients are not.
    let other = fixture.through("PLAINTEXT");
    assert!(throttled(&other, "app", 0).await >= throttle_ms);
    assert_eq!(
        throttled(&fixture.through("PLAINTEXT"), "free", 10_000).await,
        0
    );
    assert_eq!(begun.elapsed(), Duration::ZERO);

    let _: ApiVersionsResponse = send(&fixture, "app", 0, ApiVersionsRequest::default()).await;
    let waited = i32::try_from(begun.elapsed().as_millis()).unwrap();
    assert!((throttle_ms..throttle_ms + 5).contains(&waited), "{waited}");
}

#[actix::test]
async fn a_burst_within_the_quota_window_is_not_throttled() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 30_000.0);
    assert_eq!(throttled(&fixture, "app", 250_000).await, 0);
    // The window allows 300,000 bytes; this is one second more.
    let throttle_ms = throttled(&fixture, "app", 80_000).await;
    assert!((1_000..1_010).contains(&throttle_ms), "{throttle_ms}");
    // An idle client never saves more than one window.
    tokio::time::sleep(Duration::from_secs(600)).await;
    let throttle_ms = throttled(&fixture, "app", 330_000).await;
    assert!((1_000..1_010).contains(&throttle_ms), "{throttle_ms}");
}

#[actix::test]
async fn a_larger_quota_shortens_the_throttle() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    assert!(throttled(&fixture, "app", 20_000).await > 9_000);
    set_quota(&fixture, "producer_byte_rate", 100_000.0);
    let throttle_ms = throttled(&fixture.through("PLAINTEXT"), "app", 0).await;
    assert!((90..110).contains(&throttle_ms), "{throttle_ms}");
}

#[actix::test]
async fn a_throttled_connection_does_not_pipeline_or_delay_shutdown() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    let service = |fixture: &Fixture| {
        let connection = Connection::anonymous("PLAINTEXT", "127.0.0.1");
        Dispatcher::new(Rc::clone(&fixture.gateway), connection)
    };
    let service = service(&fixture);
    let large = frame("app", 9, &produce(20_000));
    let may = |service: &Dispatcher| (service.may_pipeline(&large), service.may_abandon(&large));
    assert_eq!(may(&service), (true, false));
    let reply = service.call(large.clone()).await;
    assert!(matches!(reply, Reply::Respond(_)));
    assert_eq!(may(&service), (false, true));
    assert_eq!(service.throttle_time().as_secs(), 10);
    let mut unanswered = produce(1);
    unanswered.acks = 0;
    for version in [3, 9] {
        assert!(service.outlasts_client(&frame("app", version, &unanswered)));
        assert!(!service.outlasts_client(&frame("app", version, &produce(1))));
    }
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(service.throttle_time(), Duration::ZERO);
    assert_eq!(may(&service), (true, false));
}

async fn create(fixture: &Fixture, version: i16, name: &str, partitions: i32) -> (i16, i32) {
    let topic = message!(create_topics_request::CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
    });
    let request = message!(CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 1000,
    });
    let response: CreateTopicsResponse = send(fixture, "app", version, request).await;
    (response.topics[0].error_code, response.throttle_time_ms)
}

#[actix::test]
async fn a_client_over_its_mutation_quota_is_rejected_until_the_throttle_ends() {
    tokio::time::pause();
    let fixture = with_quota("controller_mutation_rate", 1.0);
    // The burst is eleven partitions.
    assert_eq!(create(&fixture, 7, "a", 14).await, (0, 0));
    let (error, throttle_ms) = create(&fixture, 7, "b", 1).await;
    assert_eq!(error, ErrorCode::ThrottlingQuotaExceeded.code());
    assert!((2_900..3_100).contains(&throttle_ms), "{throttle_ms}");
    let image = fixture.gateway.image.load_full();
    assert!(image.topic("b").is_none());

    // The next request waits for the throttle and then succeeds.
    assert_eq!(create(&fixture, 7, "b", 1).await, (0, 0));
    let deletion = message!(DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 1000,
    });
    let response: DeleteTopicsResponse = send(&fixture, "app", 5, deletion).await;
    let refused = response.responses[0].error_code;
    assert_eq!(refused, ErrorCode::ThrottlingQuotaExceeded.code());
    // A version without THROTTLING_QUOTA_EXCEEDED is only throttled.
    let (error, throttle_ms) = create(&fixture, 5, "c", 5).await;
    assert_eq!(error, 0);
    assert!(throttle_ms > 4_000, "{throttle_ms}");
}

#[test]
fn the_connection_rate_of_an_address_is_limited() {
    let image = Image::default();
    let quotas = ClientQuotas::new(&Fixture::new().gateway.config.tables);
    let address = IpAddr::from([10, 0, 0, 7]);
    assert!((0..100).all(|_| quotas.admits(&image, address, Moment(0))));

    let fixture = Fixture::new();
    fixture.controller.plan(Request::AlterClientQuotas {
        changes: vec![QuotaChange {
            entity: QuotaEntity {
                ip: Some(QuotaName::Default),
                ..QuotaEntity::default()
            },
            values: vec![("connection_creation_rate".to_owned(), Some(QuotaValue(2.0)))],
        }],
        validate_only: false,
    });
    let image = fixture.gateway.image.load_full();
    let admitted = |at| {
        (0..100)
            .filter(|_| quotas.admits(&image, address, Moment(at)))
            .count()
    };
    assert_eq!(admitted(0), 21, "ten seconds' worth, and one above");
    assert_eq!((admitted(400), admitted(2_500)), (0, 5));
}

#[actix::test]
async fn inter_broker_requests_are_neither_charged_nor_throttled() {
    tokio::time::pause();
    let fixture = with_quota("request_percentage", 1.0);
    let gateway = &fixture.gateway;
    let connection = &fixture.connection;
    let image = gateway.image.load();
    let clock = gateway.data.clock;
    let quotas = gateway
        .quotas
        .of(&image, &connection.throttle, "ANONYMOUS", "app", clock)
        .unwrap();
    quotas.work.add(Duration::from_secs(5));
    let follower = message!(FetchRequest { replica_id: 7 });
    let _: FetchResponse = send(&fixture, "app", 12, follower).await;
    assert_eq!(quotas.work.take(), Duration::ZERO);

    connection
        .throttle
        .extend(Duration::from_secs(5), clock.now());
    let begun = Instant::now();
    let _: WriteTxnMarkersResponse =
        send(&fixture, "app", 1, WriteTxnMarkersRequest::default()).await;
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[actix::test]
async fn a_consumer_of_an_overdrawn_quota_waits_only_for_the_excess() {
    tokio::time::pause();
    let fixture = with_quota("consumer_byte_rate", 1000.0);
    let gateway = &fixture.gateway;
    let image = gateway.image.load_full();
    let clock = gateway.data.clock;
    let throttle = &fixture.connection.throttle;
    let quotas = gateway
        .quotas
        .of(&image, throttle, "ANONYMOUS", "app", clock)
        .unwrap();
    // Other consumers have fetched the burst, and 25 seconds of the quota.
    let bucket = &quotas.fetched.as_ref().unwrap().bucket;
    bucket.take(35_000.0, 1000.0, quotas.windows.all, clock.now());
    for seconds in [15, 0] {
        let request = message!(FetchRequest { replica_id: -1 });
        let response: FetchResponse = send(&fixture, "app", 12, request).await;
        assert_eq!(response.throttle_time_ms / 1000, seconds);
    }
}
