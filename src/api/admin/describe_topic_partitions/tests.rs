//! Tests of DescribeTopicPartitions paging. The expected responses were recorded from Kafka 4.3.1.

use super::*;
use crate::tests::fixture::Fixture;
use milena_wire::protocol::messages::describe_topic_partitions_request::TopicRequest;

fn page(fixture: &Fixture, names: &[&str], limit: i32, cursor: Option<(&str, i32)>) -> String {
    let topic = |name: &&str| {
        message!(TopicRequest {
            name: (*name).into()
        })
    };
    let response: DescribeTopicPartitionsResponse = fixture.request(
        0,
        message!(DescribeTopicPartitionsRequest {
            topics: names.iter().map(topic).collect(),
            response_partition_limit: limit,
            cursor: cursor.map(|(topic, partition)| message!(Start {
                topic_name: topic.into(),
                partition_index: partition,
            })),
        }),
    );
    let mut shown: Vec<String> = response
        .topics
        .iter()
        .map(|topic| {
            for partition in &topic.partitions {
                assert_eq!(partition.eligible_leader_replicas, Some(vec![]));
                assert_eq!(partition.last_known_elr, Some(vec![]));
            }
            let partitions: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
            let name = topic.name.as_deref().unwrap_or("(null)");
            match topic.error_code {
                0 => format!("{name}{partitions:?}"),
                error => format!("{name}!{error}"),
            }
        })
        .collect();
    if let Some(next) = &response.next_cursor {
        shown.push(format!("next {}-{}", next.topic_name, next.partition_index));
    }
    shown.join(" ")
}

fn fixture() -> Fixture {
    let fixture = Fixture::new();
    fixture.create("meta", 2, &[]);
    fixture.create("auto1", 1, &[]);
    fixture
}

#[test]
fn a_page_ends_at_its_limit_and_has_a_cursor() {
    let fixture = fixture();
    for (names, limit, expected) in [
        (&["meta"][..], 2000, "meta[0, 1]"),
        (&["meta"], 1, "meta[0] next meta-1"),
        (&["meta"], 0, "meta[0] next meta-1"),
        (&["meta"], -5, "meta[0] next meta-1"),
        (&["meta", "auto1"], 2, "auto1[0] meta[0] next meta-1"),
        (&["meta", "auto1"], 1, "auto1[0] next meta-0"),
        (&["meta", "meta"], 5, "meta[0, 1]"),
        (&[], 2000, "auto1[0] meta[0, 1]"),
    ] {
        assert_eq!(
            page(&fixture, names, limit, None),
            expected,
            "{names:?} {limit}"
        );
    }
}

#[test]
fn the_next_page_begins_at_the_cursor() {
    let fixture = fixture();
    for (names, cursor, expected) in [
        (&["meta"][..], ("meta", 1), "meta[1]"),
        (&["meta"], ("meta", 5), "meta[]"),
        (&["meta"], ("meta", -1), "meta!42"),
        (&["meta"], ("zzz", 0), "meta!42"),
        (&["meta"], ("aaa", 0), "meta!42"),
        (&["auto1", "meta"], ("meta", 0), "meta[0, 1]"),
        (&[], ("auto2", 0), "meta[0, 1]"),
    ] {
        assert_eq!(
            page(&fixture, names, 9, Some(cursor)),
            expected,
            "{names:?} {cursor:?}"
        );
    }
}

#[test]
fn missing_and_invalid_topics_get_individual_errors() {
    assert_eq!(
        page(&fixture(), &["meta", "nosuch", "bad/name", ""], 2000, None),
        "!17 bad/name!17 meta[0, 1] nosuch!3"
    );
}

#[test]
fn the_brokers_limit_caps_the_requested_limit() {
    let fixture = Fixture::with_file(&[("max.request.partition.size.limit", "1")]);
    fixture.create("meta", 2, &[]);
    assert_eq!(page(&fixture, &[], 2000, None), "meta[0] next meta-1");
}
