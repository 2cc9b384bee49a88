//! Who uses up his quota, as a client sees it. Time passes only while somebody waits.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::super::dispatch::{Dispatcher, dispatch};
use super::super::testing_tests::Fixture;
use super::*;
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

async fn ask<R: messages::Request, A: Answer>(
    fixture: &Fixture,
    client_id: &str,
    version: i16,
    request: R,
) -> A {
    let (gateway, connection) = (Rc::clone(&fixture.gateway), Rc::clone(&fixture.connection));
    let frame = frame(client_id, version, &request);
    match dispatch(gateway, connection, frame).await {
        Reply::Respond(response) => {
            let answer = Bytes::from(response.read_to_bytes().unwrap());
            decode_response(answer.slice(4..), version).unwrap().1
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
    let answer: ProduceResponse = ask(fixture, client_id, 9, produce(bytes)).await;
    answer.throttle_time_ms
}

#[actix::test]
async fn who_has_used_more_than_his_share_is_answered_at_once_and_then_waits() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    let begun = Instant::now();
    assert_eq!(throttled(&fixture, "free", 10_000).await, 0);
    let silence = throttled(&fixture, "app", 20_000).await;
    assert!((10_000..10_050).contains(&silence), "{silence}");
    assert_eq!(begun.elapsed(), Duration::ZERO);

    // Whoever shares the quota hears of it; who does not goes on.
    let other = fixture.through("PLAINTEXT");
    assert!(throttled(&other, "app", 0).await >= silence);
    assert_eq!(
        throttled(&fixture.through("PLAINTEXT"), "free", 10_000).await,
        0
    );
    assert_eq!(begun.elapsed(), Duration::ZERO);

    let _: ApiVersionsResponse = ask(&fixture, "app", 0, ApiVersionsRequest::default()).await;
    let waited = i32::try_from(begun.elapsed().as_millis()).unwrap();
    assert!((silence..silence + 5).contains(&waited), "{waited}");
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

#[test]
fn a_used_burst_is_remembered_when_idle_clients_are_forgotten() {
    let quotas = ClientQuotas::new(&Fixture::new().gateway.facts.tables);
    let bucket = |client_id: usize| {
        let share = QuotaShare {
            key: QuotaKey::ProducerByteRate,
            user: None,
            client_id: Some(client_id.to_string()),
            ip: None,
        };
        quotas.bucket(share, 1000.0, Moment(0))
    };
    let use_burst = || bucket(0).take(10_000.0, 1000.0, quotas.windows.all, Moment(0));
    assert_eq!(use_burst(), Duration::ZERO);
    for idle in 1..=SHARES_MIN {
        bucket(idle);
    }
    assert_eq!(quotas.shares.lock().unwrap().by_owner.len(), 2);
    assert_eq!(use_burst(), Duration::from_secs(10));
}

#[actix::test]
async fn who_gets_a_larger_quota_waits_less() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    assert!(throttled(&fixture, "app", 20_000).await > 9_000);
    set_quota(&fixture, "producer_byte_rate", 100_000.0);
    let silence = throttled(&fixture.through("PLAINTEXT"), "app", 0).await;
    assert!((90..110).contains(&silence), "{silence}");
}

#[actix::test]
async fn a_silent_connection_begins_nothing_and_holds_no_stop_up() {
    tokio::time::pause();
    let fixture = with_quota("producer_byte_rate", 1000.0);
    let service = |fixture: &Fixture| {
        let connection = Connection::anonymous("PLAINTEXT", "127.0.0.1");
        Dispatcher::new(Rc::clone(&fixture.gateway), connection)
    };
    let (service, large) = (service(&fixture), frame("app", 9, &produce(20_000)));
    let may = |service: &Dispatcher| (service.may_pipeline(&large), service.may_abandon(&large));
    assert_eq!(may(&service), (true, false));
    let answered = service.call(large.clone()).await;
    assert!(matches!(answered, Reply::Respond(_)));
    assert_eq!(may(&service), (false, true));
    tokio::time::sleep(Duration::from_secs(11)).await;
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
    let answer: CreateTopicsResponse = ask(fixture, "app", version, request).await;
    (answer.topics[0].error_code, answer.throttle_time_ms)
}

#[actix::test]
async fn who_changes_too_many_partitions_is_refused_until_he_has_waited() {
    tokio::time::pause();
    let fixture = with_quota("controller_mutation_rate", 1.0);
    // Eleven may be changed at once.
    assert_eq!(create(&fixture, 7, "a", 14).await, (0, 0));
    let (error, silence) = create(&fixture, 7, "b", 1).await;
    assert_eq!(error, ErrorCode::ThrottlingQuotaExceeded.code());
    assert!((2_900..3_100).contains(&silence), "{silence}");
    let image = fixture.gateway.image.load_full();
    assert!(image.topic("b").is_none());

    // The next request waits until then, and may do it.
    assert_eq!(create(&fixture, 7, "b", 1).await, (0, 0));
    let deletion = message!(DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 1000,
    });
    let answer: DeleteTopicsResponse = ask(&fixture, "app", 5, deletion).await;
    let refused = answer.responses[0].error_code;
    assert_eq!(refused, ErrorCode::ThrottlingQuotaExceeded.code());
    // Who does not know the refusal is only silenced.
    let (error, silence) = create(&fixture, 5, "c", 5).await;
    assert_eq!(error, 0);
    assert!(silence > 4_000, "{silence}");
}

#[test]
fn an_address_may_connect_so_often() {
    let image = Image::default();
    let quotas = ClientQuotas::new(&Fixture::new().gateway.facts.tables);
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
async fn what_brokers_ask_each_other_uses_up_nothing_and_waits_for_nothing() {
    tokio::time::pause();
    let fixture = with_quota("request_percentage", 1.0);
    let (gateway, connection) = (&fixture.gateway, &fixture.connection);
    let (image, clock) = (gateway.image.load(), gateway.data.clock);
    let quotas = gateway.quotas.of(&image, connection, "app", clock).unwrap();
    quotas.work.done.set(Duration::from_secs(5));
    let follower = message!(FetchRequest { replica_id: 7 });
    let _: FetchResponse = ask(&fixture, "app", 12, follower).await;
    assert_eq!(quotas.work.done.get(), Duration::ZERO);

    connection
        .throttle
        .silence(Duration::from_secs(5), clock.now());
    let begun = Instant::now();
    let _: WriteTxnMarkersResponse =
        ask(&fixture, "app", 1, WriteTxnMarkersRequest::default()).await;
    assert_eq!(begun.elapsed(), Duration::ZERO);
}
