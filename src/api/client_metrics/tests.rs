//! Tests of subscriptions, pushes and their limits.

use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use proptest::prelude::*;

use super::instances::{INSTANCES_MAX, Sender};
use super::series::{Identity, POINTS_PER_PUSH_MAX, Push};
use super::*;
use crate::tests::fixture::Fixture;
use milena_telemetry::exposition::Format;
use milena_wire::message;
use milena_wire::model::{Moment, Uuid};
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, PushTelemetryRequest,
    PushTelemetryResponse, model_uuid, wire_uuid,
};

const INSTANCE: Uuid = Uuid([7; 16]);
/// A zstd frame of 128 KiB of zeros.
const ZSTD_ZEROS: [u8; 10] = [0x28, 0xb5, 0x2f, 0xfd, 0, 0x38, 0x03, 0, 0x10, 0];

fn nested(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length >= 0x80 {
        field.push(length as u8 | 0x80);
        length >>= 7;
    }
    field.push(length as u8);
    [&field, bytes].concat()
}

fn attribute(number: u8, (key, value): &(&str, &str)) -> Vec<u8> {
    let value = nested(2, &nested(1, value.as_bytes()));
    nested(number, &[nested(1, key.as_bytes()), value].concat())
}

#[derive(Clone, Copy)]
enum Data {
    Gauge,
    Total,
    Delta,
}

/// Encodes a `MetricsData` message with one data point. Messages can be concatenated.
fn point(name: &str, data: Data, value: f64, attributes: &[(&str, &str)]) -> Vec<u8> {
    let mut point: Vec<u8> = attributes.iter().flat_map(|it| attribute(7, it)).collect();
    point.push(4 << 3 | 1);
    point.extend(value.to_le_bytes());
    let points = nested(1, &point);
    let data = match data {
        Data::Gauge => nested(5, &points),
        Data::Total => nested(7, &[&points[..], &[2 << 3, 2, 3 << 3, 1]].concat()),
        Data::Delta => nested(7, &[&points[..], &[2 << 3, 1, 3 << 3, 1]].concat()),
    };
    let metric = [nested(1, name.as_bytes()), data].concat();
    let resource = nested(1, &attribute(1, &("group_id", "billing")));
    nested(1, &[resource, nested(2, &nested(2, &metric))].concat())
}

fn subscribe(fixture: &Fixture, name: &str, values: &[(&str, &str)]) -> i16 {
    let config = |(key, value): &(&str, &str)| {
        message!(AlterableConfig {
            name: (*key).into(),
            value: Some((*value).into()),
        })
    };
    let resource = message!(AlterConfigsResource {
        resource_type: 16,
        resource_name: name.into(),
        configs: values.iter().map(config).collect(),
    });
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![resource]
    });
    let response: IncrementalAlterConfigsResponse = fixture.request(1, request);
    response.responses[0].error_code
}

fn get(fixture: &Fixture, instance: Uuid) -> GetTelemetrySubscriptionsResponse {
    let request = message!(GetTelemetrySubscriptionsRequest {
        client_instance_id: wire_uuid(instance)
    });
    fixture.request(0, request)
}

/// Returns a broker with a subscription for `org.apache.kafka.`, and a valid push to it.
fn subscribed(file: &[(&str, &str)]) -> (Fixture, PushTelemetryRequest) {
    let fixture = Fixture::with_file(file);
    subscribe(&fixture, "s", &[("metrics", "org.apache.kafka.")]);
    let metrics = point("org.apache.kafka.a.total", Data::Total, 3.0, &[]);
    let request = message!(PushTelemetryRequest {
        client_instance_id: wire_uuid(INSTANCE),
        subscription_id: get(&fixture, INSTANCE).subscription_id,
        metrics: metrics.into(),
    });
    (fixture, request)
}

fn send(fixture: &Fixture, request: &PushTelemetryRequest) -> i16 {
    let response: PushTelemetryResponse = fixture.request(0, request.clone());
    response.error_code
}

fn scrape(fixture: &Fixture) -> String {
    let mut text = Exposition::new(Format::Plain);
    fixture.gateway.client_metrics.write(&mut text);
    text.take()
}

fn decode(input: &[u8], previous: Option<&Push>) -> Push {
    Push::decode(input, &Identity::default(), |_| true, previous).unwrap()
}

fn shown_series(pushes: Vec<Push>) -> String {
    let mut text = Exposition::new(Format::OpenMetrics);
    let pushes: Vec<_> = pushes.into_iter().map(Arc::new).collect();
    series::write(&pushes, &mut text);
    let text = text.take();
    let lines = text.lines().filter(|line| line.starts_with("kafka_client"));
    lines.map(|line| format!("{line}\n")).collect()
}

fn sender(number: usize) -> Sender {
    Sender {
        instance: Uuid((number as u128).to_be_bytes()),
        port: Some(1),
        subscription_id: 1,
        interval: Duration::from_secs(1),
    }
}

#[test]
fn a_client_without_a_subscription_gets_an_id_and_leaves_no_state() {
    let fixture = Fixture::new();
    subscribe(&fixture, "s", &[("metrics", "*"), ("match", "client_id=x")]);
    let response = get(&fixture, Uuid::ZERO);
    assert!(!model_uuid(response.client_instance_id).is_zero());
    assert!(response.requested_metrics.is_empty());
    assert_eq!(response.push_interval_ms, 300_000);
    assert_eq!(fixture.gateway.client_metrics.instances().len(), 0);
}

#[test]
fn matching_subscriptions_are_combined() {
    let fixture = Fixture::new();
    subscribe(&fixture, "a", &[("metrics", "b,a"), ("interval.ms", "500")]);
    subscribe(
        &fixture,
        "b",
        &[("metrics", "c"), ("match", "client_id=te.*")],
    );
    subscribe(
        &fixture,
        "c",
        &[("metrics", "d"), ("match", "client_id=te")],
    );
    let response = get(&fixture, INSTANCE);
    assert_eq!(response.requested_metrics, ["a", "b", "c"].map(Into::into));
    assert_eq!(response.push_interval_ms, 500);
    subscribe(&fixture, "d", &[("metrics", "*")]);
    assert_eq!(get(&fixture, INSTANCE).requested_metrics, ["*".into()]);
    assert_eq!(subscribe(&fixture, "e", &[("match", "user=a")]), 40);
}

#[test]
fn only_the_requested_metrics_of_a_push_appear_in_the_scrape() {
    let (fixture, mut request) = subscribed(&[]);
    let other = point("com.example.b", Data::Gauge, 1.0, &[]);
    request.metrics = [&request.metrics[..], &other].concat().into();
    assert_eq!(send(&fixture, &request), 0);
    let text = scrape(&fixture);
    let samples: Vec<&str> = text.lines().filter(|it| !it.starts_with('#')).collect();
    expect![[r#"
        milena_client_instances 1
        milena_client_series_dropped_total 0
        milena_client_info{client_id="test",client_instance_id="BwcHBwcHBwcHBwcHBwcHBw",client_software_name="",client_software_version="",client_source_address="127.0.0.1",group_id="billing"} 1
        kafka_client_a_total{client_id="test",client_instance_id="BwcHBwcHBwcHBwcHBwcHBw"} 3"#]]
    .assert_eq(&samples.join("\n"));
}

#[test]
fn an_invalid_push_gets_kafkas_error_and_stores_nothing() {
    type Change = fn(&mut PushTelemetryRequest);
    let cases: [(Change, i16); 7] = [
        (|it| it.client_instance_id = wire_uuid(Uuid::ZERO), 42),
        (|it| it.subscription_id += 1, 117),
        (|it| it.compression_type = 5, 76),
        (|it| it.metrics = vec![0; 1001].into(), 118),
        (|it| it.metrics.truncate(20), 87),
        (|it| it.compression_type = 1, 87),
        (
            |it| {
                it.compression_type = 4;
                it.metrics = ZSTD_ZEROS.to_vec().into();
            },
            118,
        ),
    ];
    for (number, (change, code)) in cases.into_iter().enumerate() {
        let (fixture, mut request) = subscribed(&[("telemetry.max.bytes", "1000")]);
        change(&mut request);
        assert_eq!(send(&fixture, &request), code, "case {number}");
        assert!(!scrape(&fixture).contains("kafka_client"), "case {number}");
    }
}

#[test]
fn requests_within_the_interval_are_throttled_except_the_last_push() {
    let (fixture, mut request) = subscribed(&[]);
    assert_eq!(get(&fixture, INSTANCE).error_code, 89);
    assert_eq!(send(&fixture, &request), 0);
    assert_eq!(send(&fixture, &request), 89);
    request.terminating = true;
    assert_eq!(send(&fixture, &request), 0);
    assert_eq!(send(&fixture, &request), 42);
}

#[test]
fn a_removed_subscription_ends_the_pushes_and_the_series() {
    let (fixture, request) = subscribed(&[]);
    assert_eq!(send(&fixture, &request), 0);
    subscribe(&fixture, "s", &[("metrics", "")]);
    assert_eq!(send(&fixture, &request), 117);
    assert_eq!(get(&fixture, INSTANCE).error_code, 0);
    assert!(!scrape(&fixture).contains("kafka_client"));
}

#[test]
fn names_and_labels_from_clients_cannot_break_the_scrape() {
    let attributes = [("__name__", "x"), ("client_id", "y"), ("a b", "\"}\n")];
    let input = [
        point("a\n{b}", Data::Gauge, f64::INFINITY, &attributes),
        point("c.total", Data::Total, 1e300, &[]),
        point("c.total", Data::Gauge, 2.0, &[]),
        point(&"n".repeat(161), Data::Gauge, 1.0, &[]),
        point("d", Data::Gauge, 1.0, &[("k", &"v".repeat(512))]),
    ];
    let push = decode(&input.concat(), None);
    assert_eq!(push.dropped, 2);
    expect![[r#"
        kafka_client_a__b_{client_id="",client_instance_id="",a_b="\"}\n",key___name__="x"} +Inf
        kafka_client_c_total{client_id="",client_instance_id=""} 1e300
    "#]]
    .assert_eq(&shown_series(vec![push]));
}

#[test]
fn deltas_are_added_up() {
    let input = point("a", Data::Delta, 2.0, &[]);
    let second = decode(&input, Some(&decode(&input, None)));
    assert!(shown_series(vec![second]).ends_with("} 4\n"));
}

#[test]
fn series_are_limited_per_push_and_per_broker_and_expire() {
    let many = |count: usize| {
        let gauge = |number: usize| point(&number.to_string(), Data::Gauge, 1.0, &[]);
        decode(&(0..count).flat_map(gauge).collect::<Vec<u8>>(), None)
    };
    assert_eq!(many(POINTS_PER_PUSH_MAX + 2).len(), POINTS_PER_PUSH_MAX);
    let mut instances = Instances::new(10);
    let mut push_at = |number: usize, ms: u64| {
        let sender = sender(number);
        instances.admit_push(sender, false, Moment(ms)).unwrap();
        instances.store(sender.instance, many(7));
        let lengths: Vec<usize> = instances.pushes().iter().map(|it| it.len()).collect();
        (lengths, instances.dropped)
    };
    assert_eq!(push_at(1, 0), (vec![7], 0));
    assert_eq!(push_at(2, 59_000), (vec![7, 3], 4));
    assert_eq!(push_at(2, 60_000), (vec![7], 4));
}

#[test]
fn the_number_of_instances_is_limited() {
    let mut instances = Instances::new(10);
    for number in 0..INSTANCES_MAX + 5 {
        instances.admit_get(sender(number), Moment(0)).unwrap();
    }
    assert_eq!(instances.len(), INSTANCES_MAX);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(714),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_corrupt_push_is_rejected_or_yields_at_most_its_one_series(at in 0..64usize, byte: u8) {
        let mut input = point("a.b", Data::Total, 1.0, &[("topic", "orders")]);
        input[at] = byte;
        if let Ok(push) = Push::decode(&input, &Identity::default(), |_| true, None) {
            prop_assert!(shown_series(vec![push]).lines().count() <= 1);
        }
    }
}
