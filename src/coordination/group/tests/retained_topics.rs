//! The offsets of topics that are deleted and restored.

use std::sync::Arc;
use std::time::Duration;

use super::harness::{Harness, commit_by, short};
use crate::config::GroupConfig;
use crate::messages::{FetchOffsets, Reply, Request, RequestedOffsets};
use milena_wire::model::Uuid;
use milena_wire::model::deleted_topics::alias;

const OLD: u8 = 1;
const NEW: u8 = 2;

fn commit_request(topic: &str, id: u8, offset: i64) -> Request {
    let mut request = commit_by("", -1, &[(topic, 0, offset)]);
    request.offsets[0].topic_id = Uuid([id; 16]);
    Request::CommitOffsets(request)
}

fn fetch_request(topic: &str) -> Request {
    let wanted = RequestedOffsets {
        topic: Arc::from(topic),
        topic_id: Uuid::ZERO,
        partitions: vec![0],
    };
    Request::FetchOffsets(FetchOffsets {
        member: None,
        require_stable: true,
        wanted: Some(vec![wanted]),
    })
}

/// Returns a group with the offset 7 in `t`, which names the topic by `id`.
fn group(id: u8) -> Harness {
    let mut group = Harness::new(GroupConfig::default());
    group.cluster.put("t", OLD, 1);
    group.call(commit_request("t", id, 7));
    group
}

fn old_alias() -> String {
    alias(Uuid([OLD; 16]))
}

fn offsets(all: &[(&str, i64)]) -> Vec<(String, i32, i64)> {
    all.iter()
        .map(|(topic, offset)| ((*topic).to_owned(), 0, *offset))
        .collect()
}

/// Queues the work for deleted names, without doing it yet.
fn notify(group: &mut Harness, name: &str) {
    let step = group
        .group
        .handle_topics_changed(group.now(), &group.cluster, &[Arc::from(name)]);
    group.store(step);
}

#[test]
fn offsets_are_hidden_outlast_their_retention_and_return_under_the_new_name() {
    // A commit with an explicit retention has no topic id.
    for id in [OLD, 0] {
        let mut group = group(id);
        group.cluster.retain("t");
        group.topics_changed(&["t"]);
        assert_eq!(group.fetch_all(), []);
        assert_eq!(group.group.committed_offsets().commits().count(), 0);
        group.pass(Duration::from_secs(30 * 86_400));
        group.expire();
        group.cluster.put("t", NEW, 1);
        group.call(commit_request("t", NEW, 2));
        group.reload();
        group.cluster.put("u", OLD, 1);
        group.topics_changed(&[&old_alias()]);
        assert_eq!(group.fetch_all(), offsets(&[("t", 2), ("u", 7)]));
        assert_eq!(group.group.committed_offsets().len(), 2);
        group.assert_state_matches_log();
    }
}

#[test]
fn a_purge_removes_them() {
    let mut group = group(OLD);
    group.cluster.retain("t");
    group.topics_changed(&["t"]);
    assert!(!group.group.is_gone());
    group.cluster.retained.borrow_mut().clear();
    group.topics_changed(&[&old_alias()]);
    assert!(group.group.is_gone());
}

#[test]
fn a_commit_to_the_new_topic_saves_the_offset_that_it_overwrites() {
    let mut group = group(OLD);
    group.cluster.retain("t");
    group.cluster.put("t", NEW, 1);
    notify(&mut group, "t");
    group.call(commit_request("t", NEW, 2));
    group.cluster.put("u", OLD, 1);
    group.topics_changed(&[&old_alias()]);
    assert_eq!(group.fetch_all(), offsets(&[("t", 2), ("u", 7)]));
}

#[test]
fn a_fetch_and_a_commit_can_overtake_the_restoration() {
    for (request, expected) in [(fetch_request("u"), 7), (commit_request("u", OLD, 9), 9)] {
        let mut group = group(OLD);
        group.cluster.retain("t");
        group.topics_changed(&["t"]);
        group.cluster.put("u", OLD, 1);
        notify(&mut group, &old_alias());
        if let Reply::FetchOffsets(fetched) = group.call(request) {
            assert_eq!(short(&fetched.unwrap()[0]).2, 7);
        }
        assert_eq!(group.fetch_all(), offsets(&[("u", expected)]));
        assert_eq!(group.group.committed_offsets().len(), 1);
    }
}

#[test]
fn a_new_coordinator_follows_topics_that_have_swapped_their_names() {
    let mut group = group(OLD);
    group.cluster.put("u", NEW, 1);
    group.call(commit_request("u", NEW, 2));
    group.cluster.put("u", OLD, 1);
    group.cluster.put("t", NEW, 1);
    group.reload();
    group.group.find_deleted_topics(group.now(), &group.cluster);
    group.run();
    assert_eq!(group.fetch_all(), offsets(&[("t", 2), ("u", 7)]));
    group.assert_state_matches_log();
}
