//! Tests of CreateTopics and CreatePartitions. The expected responses were recorded from Kafka
//! 4.3.1. The controller's own validation is tested with the controller.

use super::*;
use crate::tests::fixture::Fixture;
use milena_actors::control_plane::ControllerUnavailable;
use milena_wire::protocol::messages::create_partitions_request::CreatePartitionsTopic;
use milena_wire::protocol::messages::create_topics_request::CreatableTopicConfig;
use milena_wire::protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

fn topic(name: &str, partitions: i32) -> CreatableTopic {
    message!(CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor: 1,
    })
}

fn create(
    fixture: &Fixture,
    version: i16,
    topics: Vec<CreatableTopic>,
) -> Vec<CreatableTopicResult> {
    let response: CreateTopicsResponse = fixture.request(
        version,
        message!(CreateTopicsRequest {
            topics: topics,
            timeout_ms: 5_000,
        }),
    );
    response.topics
}

fn show(result: &CreatableTopicResult) -> String {
    let configs = result.configs.as_ref().map(Vec::len);
    format!(
        "{} error {} {:?} counts {}x{} configs {configs:?} id {}",
        result.name,
        result.error_code,
        result.error_message.as_deref(),
        result.num_partitions,
        result.replication_factor,
        !result.topic_id.is_zero()
    )
}

#[test]
fn a_new_topic_is_described_according_to_the_version() {
    let fixture = Fixture::new();
    for (version, outcome) in [
        (2, "error 0 None counts -1x-1 configs Some(0) id false"),
        (4, "error 0 None counts -1x-1 configs Some(0) id false"),
        (5, "error 0 None counts 2x1 configs Some(37) id false"),
        (6, "error 0 None counts 2x1 configs Some(37) id false"),
        (7, "error 0 None counts 2x1 configs Some(37) id true"),
    ] {
        let name = format!("v{version}");
        let results = create(&fixture, version, vec![topic(&name, 2)]);
        assert_eq!(show(&results[0]), format!("{name} {outcome}"));
    }
}

#[test]
fn a_rejected_topic_has_counts_of_minus_one_and_an_empty_config_list() {
    let fixture = Fixture::new();
    create(&fixture, 7, vec![topic("plain", 2)]);
    for version in 5..=7 {
        let results = create(&fixture, version, vec![topic("plain", 2)]);
        assert_eq!(
            show(&results[0]),
            "plain error 36 Some(\"Topic 'plain' already exists.\") counts -1x-1 configs Some(0) id false"
        );
    }
}

#[test]
fn invalid_topics_are_rejected_in_request_order_and_the_others_are_created() {
    let fixture = Fixture::new();
    let topics = vec![
        topic("twice", 2),
        topic("fine", 1),
        topic("__cluster_metadata", 1),
        topic("twice", 1),
        topic("a/b", 1),
    ];
    let outcome: Vec<(String, i16, String)> = create(&fixture, 7, topics)
        .into_iter()
        .map(|result| {
            let message = result.error_message.as_deref().unwrap_or("").to_owned();
            (result.name.into_string(), result.error_code, message)
        })
        .collect();
    let outcome: Vec<(&str, i16, &str)> = outcome.iter().map(|t| (&*t.0, t.1, &*t.2)).collect();
    assert_eq!(
        outcome,
        [
            ("twice", 42, "Duplicate topic name."),
            ("fine", 0, ""),
            (
                "__cluster_metadata",
                42,
                "Creation of internal topic __cluster_metadata is prohibited."
            ),
            (
                "a/b",
                17,
                "Topic name is invalid: 'a/b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
            ),
        ]
    );
    assert!(fixture.gateway.image.load().topic("twice").is_none());
}

#[test]
fn config_values_include_their_source() {
    let fixture = Fixture::with_file(&[
        ("log.retention.hours", "168"),
        ("log.segment.bytes", "2000000"),
    ]);
    let mut topic = topic("conf", 1);
    topic.configs = vec![message!(CreatableTopicConfig {
        name: "flush.ms".into(),
        value: Some("1000".into()),
    })];
    let results = create(&fixture, 7, vec![topic]);
    let configs = results[0].configs.as_ref().unwrap();
    let outcome = |name: &str| {
        let config = configs.iter().find(|config| *config.name == *name).unwrap();
        (
            config.value.as_deref().unwrap_or("(null)").to_owned(),
            config.config_source,
        )
    };
    assert_eq!(outcome("flush.ms"), ("1000".into(), 1));
    assert_eq!(outcome("retention.ms"), ("604800000".into(), 4));
    assert_eq!(outcome("segment.bytes"), ("2000000".into(), 4));
    assert_eq!(outcome("cleanup.policy"), ("delete".into(), 5));
}

#[test]
fn an_unavailable_controller_times_out_each_topic() {
    let fixture = Fixture::new();
    let unavailable = &fixture.controller.unavailable;
    unavailable.set(Some(ControllerUnavailable::Undecided));
    let results = create(&fixture, 7, vec![topic("a", 1), topic("b", 1)]);
    assert_eq!(
        show(&results[0]),
        "a error 7 None counts -1x-1 configs Some(0) id false"
    );
    assert_eq!(results[1].error_code, 7);
    unavailable.set(Some(ControllerUnavailable::Busy));
    assert_eq!(create(&fixture, 7, vec![topic("a", 1)])[0].error_code, 7);
}

#[test]
fn an_empty_request_does_not_reach_the_controller() {
    let fixture = Fixture::new();
    for version in 2..=7 {
        assert!(create(&fixture, version, vec![]).is_empty());
    }
    assert_eq!(fixture.controller.request_count.get(), 0);
}

fn grow(fixture: &Fixture, version: i16, topics: &[(&str, i32)]) -> Vec<String> {
    let response: CreatePartitionsResponse = fixture.request(
        version,
        message!(CreatePartitionsRequest {
            topics: topics
                .iter()
                .map(|(name, count)| message!(CreatePartitionsTopic {
                    name: (*name).into(),
                    count: *count,
                    assignments: None,
                }))
                .collect(),
            timeout_ms: 5_000,
        }),
    );
    response
        .results
        .iter()
        .map(|result| {
            let message = result.error_message.as_deref();
            format!("{} {} {message:?}", result.name, result.error_code)
        })
        .collect()
}

#[test]
fn partitions_are_added_never_removed() {
    let fixture = Fixture::new();
    create(&fixture, 7, vec![topic("grow", 2)]);
    let shrink = r#"grow 37 Some("The topic grow currently has 2 partition(s); 1 would not be an increase.")"#;
    assert_eq!(grow(&fixture, 3, &[("grow", 1)]), [shrink]);
    assert_eq!(grow(&fixture, 3, &[("nosuch", 4)]), ["nosuch 3 None"]);
    assert_eq!(
        grow(&fixture, 3, &[("grow", 3), ("nosuch", 4), ("grow", 4)]),
        [r#"grow 42 Some("Duplicate topic name.")"#, "nosuch 3 None"]
    );
    for version in 0..=3 {
        let count = 3 + i32::from(version);
        assert_eq!(grow(&fixture, version, &[("grow", count)]), ["grow 0 None"]);
    }
    assert_eq!(
        fixture
            .gateway
            .image
            .load()
            .topic("grow")
            .unwrap()
            .partitions
            .len(),
        6
    );
}
