//! Tests of topology validation and of the derivation of partition counts.

use super::super::messages::StatusCode;
use super::super::topology::{ResolvedTopology, resolve, validate};
use super::super::{SUBTOPOLOGIES_MAX, TOPIC_REFERENCES_MAX};
use super::{internal, word_count};
use milena_wire::protocol::consumer_offsets::streams::{CopartitionGroup, Subtopology, Topology};

fn resolved(topology: &Topology, existing: &[(&str, i32)]) -> ResolvedTopology {
    validate(topology).unwrap();
    let existing = existing
        .iter()
        .map(|(name, count)| ((*name).into(), *count));
    resolve(topology, existing.collect())
}

fn missing(resolved: &ResolvedTopology) -> Vec<(&str, i32)> {
    resolved
        .missing
        .iter()
        .map(|it| (&*it.name, it.partitions))
        .collect()
}

fn status(resolved: ResolvedTopology) -> (StatusCode, String) {
    assert!(resolved.tasks.is_empty());
    resolved.status.map(|it| (it.code, it.detail)).unwrap()
}

/// Subtopology 1 of [`word_count`] also joins the topic `table`.
fn join() -> Topology {
    let mut topology = word_count();
    topology.subtopologies[1].sources = vec!["table".into()];
    topology.subtopologies[1].copartition_groups = vec![CopartitionGroup {
        sources: vec![0],
        repartition_sources: vec![0],
    }];
    topology
}

#[test]
fn invalid_topologies_are_rejected() {
    type Edit = fn(&mut Vec<Subtopology>);
    let cases: [(Edit, &str); 9] = [
        (|all| all[1].id = "0".into(), "more than once"),
        (|all| all[0].sources.clear(), "No source topics"),
        (
            |all| all[1].changelogs[0].partitions = 2,
            "undefined partition count",
        ),
        (
            |all| all[1].repartition_sources[0].partitions = -1,
            "negative",
        ),
        (
            |all| all[0].repartition_sinks.clear(),
            "never used as a sink",
        ),
        (
            |all| all[1].copartition_groups[0].sources = vec![-1],
            "out of range",
        ),
        (
            |all| {
                all[0].sources.clear();
                all[0].repartition_sources = vec![internal("words", 0)];
            },
            "loops",
        ),
        (
            |all| all.resize(SUBTOPOLOGIES_MAX + 1, Subtopology::default()),
            "1001 subtopologies",
        ),
        (
            |all| all[0].sources = vec!["in".into(); TOPIC_REFERENCES_MAX],
            "topic references",
        ),
    ];
    for (edit, expected) in cases {
        let mut topology = join();
        edit(&mut topology.subtopologies);
        let error = validate(&topology).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn internal_topics_get_the_partition_count_of_their_inputs() {
    let topology = word_count();
    assert_eq!(
        status(resolved(&topology, &[])),
        (
            StatusCode::MissingSourceTopics,
            "Source topics in are missing.".to_owned()
        )
    );
    assert_eq!(
        missing(&resolved(&topology, &[("in", 3)])),
        [("counts", 3), ("words", 3)]
    );
    let ready = resolved(&topology, &[("in", 3), ("words", 3), ("counts", 3)]);
    assert_eq!(ready.status, None);
    assert_eq!(ready.tasks, [("0".into(), 3), ("1".into(), 3)].into());
}

#[test]
fn a_count_is_derived_in_the_first_pass_in_which_an_input_is_known() {
    let subtopology = |id: &str, source: Option<&str>, reads: &[&str], writes: &str| Subtopology {
        id: id.into(),
        sources: source.into_iter().map(Into::into).collect(),
        repartition_sources: reads.iter().map(|name| internal(name, 0)).collect(),
        repartition_sinks: vec![writes.into()],
        ..Subtopology::default()
    };
    // Subtopology 2 is visited before the count of `d` is known, and subtopology 0 afterwards.
    let subtopologies = vec![
        subtopology("0", None, &["b", "d"], "a"),
        subtopology("1", Some("small"), &[], "b"),
        subtopology("2", None, &["b", "d"], "c"),
        subtopology("3", Some("large"), &[], "d"),
        subtopology("4", None, &["a", "c"], "unread"),
    ];
    let topology = Topology::new(0, subtopologies);
    assert_eq!(
        missing(&resolved(&topology, &[("small", 2), ("large", 5)])),
        [("a", 5), ("b", 2), ("c", 2), ("d", 5)]
    );
}

#[test]
fn a_fixed_count_applies_to_the_subtopology_that_reads_the_topic() {
    let mut topology = word_count();
    topology.subtopologies[1].repartition_sources[0].partitions = 7;
    assert_eq!(
        missing(&resolved(&topology, &[("in", 3)])),
        [("counts", 7), ("words", 7)]
    );
    topology.subtopologies[1].repartition_sources[0].partitions = i32::MAX;
    let (_, detail) = status(resolved(&topology, &[("in", 3)]));
    assert!(detail.ends_with("tasks; the maximum is 50000."), "{detail}");
}

#[test]
fn a_repartition_topic_gets_the_count_of_the_topic_that_it_is_joined_with() {
    let existing = [("in", 3), ("table", 2)];
    let mut topology = join();
    assert_eq!(
        missing(&resolved(&topology, &existing)),
        [("counts", 2), ("words", 2)]
    );
    topology.subtopologies[1].repartition_sources[0].partitions = 5;
    let (code, detail) = status(resolved(&topology, &existing));
    assert_eq!(code, StatusCode::IncorrectlyPartitionedTopics);
    assert!(
        detail.contains("[5] of repartition topic [words]"),
        "{detail}"
    );
}

#[test]
fn joined_source_topics_must_have_the_same_count() {
    let mut topology = join();
    topology.subtopologies[1].sources.push("in".into());
    topology.subtopologies[1].copartition_groups[0]
        .sources
        .push(1);
    assert_eq!(
        status(resolved(&topology, &[("in", 3), ("table", 2)])).1,
        "Following topics do not have the same number of partitions: [{in=3, table=2}]"
    );
}

#[test]
fn an_expanded_source_topic_no_longer_matches_the_internal_topics() {
    let expanded = resolved(&word_count(), &[("in", 4), ("words", 3), ("counts", 3)]);
    assert!(expanded.missing.is_empty());
    assert_eq!(
        status(expanded).1,
        "Existing topic words has different number of partitions: expected 4, found 3"
    );
}
