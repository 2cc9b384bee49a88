//! Tests of DeleteTopics. The expected responses were recorded from Kafka 4.3.1.

use super::*;
use crate::tests::fixture::Fixture;

fn by_name(name: &str) -> DeleteTopicState {
    message!(DeleteTopicState {
        name: Some(name.into())
    })
}

fn by_id(id: Uuid) -> DeleteTopicState {
    message!(DeleteTopicState { topic_id: id })
}

fn delete(fixture: &Fixture, topics: Vec<DeleteTopicState>) -> Vec<String> {
    let response: DeleteTopicsResponse = fixture.request(
        6,
        message!(DeleteTopicsRequest {
            topics: topics,
            timeout_ms: 5_000,
        }),
    );
    show(&response)
}

fn delete_names(fixture: &Fixture, version: i16, names: &[&str]) -> Vec<String> {
    let response: DeleteTopicsResponse = fixture.request(
        version,
        message!(DeleteTopicsRequest {
            topic_names: names.iter().map(|name| (*name).into()).collect(),
            timeout_ms: 5_000,
        }),
    );
    show(&response)
}

fn show(response: &DeleteTopicsResponse) -> Vec<String> {
    response
        .responses
        .iter()
        .map(|topic| {
            format!(
                "{} id {} error {} {}",
                topic.name.as_deref().unwrap_or("(null)"),
                !topic.topic_id.is_zero(),
                topic.error_code,
                topic.error_message.as_deref().unwrap_or("-")
            )
        })
        .collect()
}

fn id_of(fixture: &Fixture, name: &str) -> Uuid {
    wire_uuid(fixture.gateway.image.load().topic(name).unwrap().id)
}

#[test]
fn topics_are_deleted_by_name_and_by_id() {
    let fixture = Fixture::new();
    fixture.create("del1", 1, &[]);
    fixture.create("del2", 1, &[]);
    let first = id_of(&fixture, "del1");
    assert_eq!(
        delete(&fixture, vec![by_id(first), by_name("del2")]),
        ["del1 id true error 0 -", "del2 id true error 0 -"]
    );
    assert_eq!(fixture.gateway.image.load().topics.size(), 0);
    for version in 1..=5 {
        fixture.create("del3", 1, &[]);
        assert_eq!(
            delete_names(&fixture, version, &["del3"]),
            ["del3 id false error 0 -"]
        );
    }
}

#[test]
fn the_error_for_a_missing_topic_depends_on_name_or_id() {
    let fixture = Fixture::new();
    assert_eq!(
        delete(
            &fixture,
            vec![
                by_name("nosuch"),
                by_id(Uuid::from_bytes([9; 16])),
                DeleteTopicState::default(),
            ]
        ),
        [
            "(null) id false error 42 Neither topic name nor id were specified.",
            "nosuch id false error 3 This server does not host this topic-partition.",
            "(null) id true error 100 This server does not host this topic ID.",
        ]
    );
    assert_eq!(delete(&fixture, vec![]), [""; 0]);
    assert_eq!(
        delete_names(&fixture, 4, &["nosuch"]),
        ["nosuch id false error 3 -"]
    );
}

#[test]
fn a_topic_that_is_requested_twice_is_not_deleted() {
    let fixture = Fixture::new();
    fixture.create("del3", 1, &[]);
    let id = id_of(&fixture, "del3");
    let mut both = by_name("del3");
    both.topic_id = id;
    assert_eq!(
        delete(&fixture, vec![both]),
        ["del3 id true error 42 You may not specify both topic name and topic id."]
    );
    assert_eq!(
        delete(&fixture, vec![by_name("del3"), by_name("del3")]),
        ["del3 id false error 42 Duplicate topic name."]
    );
    assert_eq!(
        delete(&fixture, vec![by_id(id), by_id(id)]),
        ["(null) id true error 42 Duplicate topic id."]
    );
    for topics in [
        vec![by_name("del3"), by_id(id)],
        vec![by_id(id), by_name("del3")],
    ] {
        assert_eq!(
            delete(&fixture, topics),
            [
                "del3 id true error 42 The provided topic name maps to an ID that was already supplied."
            ]
        );
    }
    assert_eq!(fixture.gateway.image.load().topics.size(), 1);
}

#[test]
fn deletion_is_rejected_when_it_is_disabled() {
    let fixture = Fixture::with_file(&[("delete.topic.enable", "false")]);
    fixture.create("keep", 1, &[]);
    assert_eq!(
        delete_names(&fixture, 2, &["keep"]),
        ["keep id false error 42 -"]
    );
    assert_eq!(
        delete(&fixture, vec![by_name("keep")]),
        ["keep id false error 73 -"]
    );
}
