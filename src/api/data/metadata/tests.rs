//! Tests of Metadata and DescribeCluster. The expected responses were recorded from Kafka 4.3.1.

use expect_test::expect;

use super::*;
use crate::tests::fixture::Fixture;
use milena_actors::control_plane::ControllerUnavailable;
use milena_wire::protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

fn named(names: &[&str]) -> MetadataRequest {
    message!(MetadataRequest {
        topics: Some(
            names
                .iter()
                .map(|name| message!(MetadataRequestTopic {
                    name: Some((*name).into())
                }))
                .collect()
        ),
        allow_auto_topic_creation: false,
    })
}

fn creating(names: &[&str]) -> MetadataRequest {
    let mut request = named(names);
    request.allow_auto_topic_creation = true;
    request
}

fn show(response: &MetadataResponse) -> String {
    let mut lines = vec![format!(
        "cluster {} controller {}",
        response.cluster_id.as_deref().unwrap_or("-"),
        response.controller_id
    )];
    lines.extend(response.brokers.iter().map(|broker| {
        let rack = broker.rack.as_deref().unwrap_or("-");
        format!(
            "broker {} {}:{} {rack}",
            broker.node_id, broker.host, broker.port
        )
    }));
    for topic in &response.topics {
        lines.push(format!(
            "topic {:?} error {} internal {} operations {}",
            topic.name.as_deref(),
            topic.error_code,
            topic.is_internal,
            topic.topic_authorized_operations
        ));
        lines.extend(topic.partitions.iter().map(|p| {
            format!(
                "  {} error {} leader {} epoch {} replicas {:?} isr {:?} offline {:?}",
                p.partition_index,
                p.error_code,
                p.leader_id,
                p.leader_epoch,
                p.replica_nodes,
                p.isr_nodes,
                p.offline_replicas
            )
        }));
    }
    lines.join("\n") + "\n"
}

fn errors(response: &MetadataResponse) -> Vec<(String, i16)> {
    response
        .topics
        .iter()
        .map(|topic| {
            let name = topic.name.as_deref().unwrap_or("(null)");
            (name.to_owned(), topic.error_code)
        })
        .collect()
}

#[test]
fn topics_and_brokers_are_described_for_the_requests_listener() {
    let fixture = Fixture::new();
    fixture.create("meta", 2, &[]);
    let mut request = named(&[
        "meta",
        "nosuch",
        "bad/name",
        "",
        "meta",
        "__consumer_offsets",
    ]);
    request.include_topic_authorized_operations = true;
    expect![[r#"
        cluster cluster controller 1
        broker 1 host-1:9092 -
        topic Some("meta") error 0 internal false operations 3576
          0 error 0 leader 1 epoch 0 replicas [1] isr [1] offline []
          1 error 0 leader 1 epoch 0 replicas [1] isr [1] offline []
        topic Some("nosuch") error 3 internal false operations -2147483648
        topic Some("bad/name") error 17 internal false operations -2147483648
        topic Some("") error 17 internal false operations -2147483648
        topic Some("__consumer_offsets") error 3 internal true operations -2147483648
    "#]]
    .assert_eq(&show(&fixture.request(12, request)));

    let inside = fixture.through("INSIDE");
    expect![[r#"
        cluster cluster controller 1
        broker 1 host-1:9094 -
    "#]]
    .assert_eq(&show(&inside.request(12, named(&[]))));
}

#[test]
fn all_topics_are_selected_by_an_empty_list_in_version_0_and_by_null_later() {
    let fixture = Fixture::new();
    fixture.create("a", 1, &[]);
    fixture.create("b", 1, &[]);
    for version in 0..=13 {
        let none: MetadataResponse = fixture.request(version, {
            let mut none = named(&[]);
            none.allow_auto_topic_creation = true;
            none
        });
        assert_eq!(none.topics.len(), if version == 0 { 2 } else { 0 });
        if version > 0 {
            let all = MetadataRequest::default();
            let all: MetadataResponse = fixture.request(
                version,
                message!(MetadataRequest {
                    topics: None,
                    allow_auto_topic_creation: all.allow_auto_topic_creation,
                }),
            );
            assert_eq!(
                errors(&all),
                [("a".into(), 0), ("b".into(), 0)],
                "{version}"
            );
        }
    }
}

#[test]
fn a_topic_is_found_by_its_id_from_version_12_on() {
    let fixture = Fixture::new();
    fixture.create("meta", 1, &[]);
    let id = wire_uuid(fixture.gateway.image.load().topic("meta").unwrap().id);
    let by_id = |id, name: Option<&str>| {
        message!(MetadataRequest {
            topics: Some(vec![message!(MetadataRequestTopic {
                topic_id: id,
                name: name.map(StrBytes::from)
            })]),
            allow_auto_topic_creation: false,
        })
    };
    let unknown = Uuid::from_bytes([9; 16]);
    for (id, name, expected) in [
        (id, None, ("meta", 0)),
        (id, Some("meta"), ("meta", 0)),
        (unknown, None, ("(null)", 100)),
        (unknown, Some("meta"), ("(null)", 100)),
        (Uuid::default(), None, ("", 42)),
    ] {
        let response: MetadataResponse = fixture.request(12, by_id(id, name));
        assert_eq!(errors(&response), [(expected.0.to_owned(), expected.1)]);
    }
    // Versions 10 and 11 have the id field, but no broker supports it.
    for version in 10..=11 {
        let response: MetadataResponse = fixture.request(version, by_id(id, None));
        assert_eq!(errors(&response), [(String::new(), 42)]);
        assert_eq!((response.brokers.len(), response.controller_id), (0, -1));
    }
}

#[test]
fn an_auto_created_topic_is_included_in_the_same_response() {
    let fixture = Fixture::new();
    let response: MetadataResponse =
        fixture.request(12, creating(&["auto1", "bad/name", "__consumer_offsets"]));
    assert_eq!(
        errors(&response),
        [
            ("auto1".into(), 0),
            ("bad/name".into(), 17),
            ("__consumer_offsets".into(), 0)
        ]
    );
    assert_eq!(response.topics[0].partitions.len(), 1);
    let collides: MetadataResponse = fixture.request(12, creating(&["auto.1", "auto1"]));
    assert_eq!(
        errors(&collides),
        [("auto.1".into(), 0), ("auto1".into(), 0)]
    );
    let collides: MetadataResponse = fixture.request(12, creating(&["auto_1"]));
    assert_eq!(errors(&collides), [("auto_1".into(), 17)]);
}

#[test]
fn nothing_is_created_unless_client_and_broker_both_want_it() {
    let fixture = Fixture::with_file(&[("auto.create.topics.enable", "false")]);
    let response: MetadataResponse = fixture.request(12, creating(&["auto1"]));
    assert_eq!(errors(&response), [("auto1".into(), 3)]);
    let fixture = Fixture::new();
    let response: MetadataResponse = fixture.request(12, named(&["auto1"]));
    assert_eq!(errors(&response), [("auto1".into(), 3)]);
    assert_eq!(fixture.controller.request_count.get(), 0);
}

#[test]
fn auto_creation_without_a_controller_returns_unknown_topic() {
    let fixture = Fixture::new();
    fixture
        .controller
        .unavailable
        .set(Some(ControllerUnavailable::Undecided));
    let response: MetadataResponse = fixture.request(12, creating(&["auto1"]));
    assert_eq!(errors(&response), [("auto1".into(), 3)]);
}

#[test]
fn a_partition_with_a_fenced_or_unreachable_leader_has_an_error() {
    let fixture = Fixture::new();
    fixture.create("meta", 1, &[]);
    let nowhere = fixture.through("NOWHERE");
    for (version, expected) in [(5, 5), (6, 72), (13, 72)] {
        let response: MetadataResponse = nowhere.request(version, named(&["meta"]));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id), (expected, -1));
        assert_eq!(partition.offline_replicas, [1], "{version}");
    }
    fixture.fence(1, true);
    let response: MetadataResponse = fixture.request(13, named(&["meta"]));
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.leader_id), (5, -1));
    assert_eq!((response.controller_id, response.brokers.len()), (-1, 0));
}

#[test]
fn cluster_authorized_operations_are_returned_in_versions_8_to_10() {
    let fixture = Fixture::new();
    for version in 8..=10 {
        let mut request = named(&[]);
        request.include_cluster_authorized_operations = true;
        let response: MetadataResponse = fixture.request(version, request);
        assert_eq!(response.cluster_authorized_operations, 8096);
        let response: MetadataResponse = fixture.request(version, named(&[]));
        assert_eq!(response.cluster_authorized_operations, i32::MIN);
    }
}

fn describe(fixture: &Fixture, version: i16, endpoint_type: i8, fenced: bool) -> String {
    let response: DescribeClusterResponse = fixture.request(
        version,
        message!(DescribeClusterRequest {
            endpoint_type: endpoint_type,
            include_fenced_brokers: fenced,
            include_cluster_authorized_operations: true,
        }),
    );
    let brokers: Vec<String> = response
        .brokers
        .iter()
        .map(|b| {
            format!(
                "{}@{}:{} fenced {}",
                b.broker_id, b.host, b.port, b.is_fenced
            )
        })
        .collect();
    format!(
        "error {} {:?} cluster {} controller {} operations {} {brokers:?}",
        response.error_code,
        response.error_message.as_deref(),
        response.cluster_id,
        response.controller_id,
        response.cluster_authorized_operations,
    )
}

#[test]
fn the_cluster_is_described_with_its_brokers_and_on_demand_the_fenced_ones() {
    let fixture = Fixture::new();
    fixture.register(2, &[("PLAINTEXT", 9192)]);
    fixture.fence(2, true);
    let alive = "error 0 None cluster cluster controller 1 operations 8096 [\"1@host-1:9092 fenced false\"]";
    for version in 0..=2 {
        assert_eq!(describe(&fixture, version, 1, false), alive);
    }
    assert_eq!(
        describe(&fixture, 2, 1, true),
        "error 0 None cluster cluster controller 1 operations 8096 [\"1@host-1:9092 fenced false\", \"2@host-2:9192 fenced true\"]"
    );
    assert_eq!(
        describe(&fixture, 1, 2, false),
        "error 114 Some(\"The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER\") cluster  controller -1 operations -2147483648 []"
    );
    assert_eq!(
        describe(&fixture, 2, 3, false),
        "error 115 Some(\"Unsupported endpoint type 3\") cluster  controller -1 operations -2147483648 []"
    );
}

#[test]
fn internal_topics_are_auto_created_with_their_own_settings() {
    let fixture = Fixture::with_file(&[
        ("offsets.topic.num.partitions", "7"),
        ("transaction.state.log.num.partitions", "5"),
    ]);
    let names = ["__consumer_offsets", "__transaction_state"];
    let response: MetadataResponse = fixture.request(12, creating(&names));
    let partitions = response.topics.iter().map(|topic| topic.partitions.len());
    assert_eq!(partitions.collect::<Vec<_>>(), [7, 5]);
    let image = fixture.gateway.image.load();
    for name in names {
        let configs = image.config(milena_metadata::ResourceKind::Topic, name);
        assert_eq!(configs.unwrap()["cleanup.policy"], "compact");
    }
}
