//! Committing, fetching and deleting offsets, without members.

use std::sync::Arc;

use super::harness::{GROUP, Harness, commit_by, short};
use crate::config::GroupConfig;
use crate::messages::{FetchOffsets, GroupError, Reply, Request, RequestedOffsets};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, TopicId, Uuid};
use milena_wire::protocol::consumer_offsets::Record;

fn simple() -> Harness {
    Harness::new(GroupConfig::default())
}

fn done(results: usize) -> Reply {
    Reply::CommitOffsets(Ok(vec![Ok(()); results]))
}

fn wanted(topic: &str, id: TopicId, partitions: &[i32]) -> RequestedOffsets {
    RequestedOffsets {
        topic: Arc::from(topic),
        topic_id: id,
        partitions: partitions.to_vec(),
    }
}

fn fetch(harness: &mut Harness, wanted: Vec<RequestedOffsets>) -> Vec<(String, i32, i64)> {
    let request = FetchOffsets {
        member: None,
        require_stable: true,
        wanted: Some(wanted),
    };
    match harness.call(Request::FetchOffsets(request)) {
        Reply::FetchOffsets(Ok(offsets)) => offsets.iter().map(short).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn standalone_consumer_commits_without_joining() {
    let mut group = simple();
    assert!(group.group.is_gone());
    assert_eq!(
        group.commit(&[("t", 1, 10), ("t", 0, 20), ("a", 0, 5)]),
        done(3)
    );
    assert_eq!(group.commit(&[("t", 1, 11)]), done(1));
    let all = [("a", 0, 5), ("t", 0, 20), ("t", 1, 11)];
    let all = all.map(|(topic, partition, offset)| (topic.to_owned(), partition, offset));
    assert_eq!(group.fetch_all(), all);
    group.assert_state_matches_log();
    group.reload();
    assert_eq!(group.fetch_all(), all);
    assert!(!group.group.is_gone());
}

#[test]
fn failed_append_does_not_change_the_committed_offset() {
    let mut group = simple();
    group.commit(&[("t", 0, 1)]);
    let request = commit_by("", -1, &[("t", 0, 2)]);
    let ticket = group.send_with_failed_append(Request::CommitOffsets(request));
    assert_eq!(
        group.replies[&ticket],
        Reply::Failed(GroupError::CoordinatorNotAvailable)
    );
    assert_eq!(group.fetch_all(), [("t".to_owned(), 0, 1)]);
}

#[test]
fn offset_fetch_keeps_request_order_and_returns_minus_one_for_missing_offsets() {
    let mut group = simple();
    let unknown = fetch(&mut group, vec![wanted("t", Uuid::ZERO, &[0])]);
    assert_eq!(unknown, [("t".to_owned(), 0, -1)]);
    group.commit(&[("t", 0, 1), ("t", 1, 2)]);
    let requested = vec![
        wanted("t", Uuid::ZERO, &[1, 9, 0]),
        wanted("x", Uuid::ZERO, &[0]),
    ];
    let reply = fetch(&mut group, requested);
    let expected = [("t", 1, 2), ("t", 9, -1), ("t", 0, 1), ("x", 0, -1)];
    let expected = expected.map(|(topic, partition, offset)| (topic.to_owned(), partition, offset));
    assert_eq!(reply, expected);
}

#[test]
fn offset_of_an_earlier_topic_with_the_same_name_is_not_returned() {
    let mut group = simple();
    let old = Uuid([1; 16]);
    let new = Uuid([2; 16]);
    let mut commit = commit_by("", -1, &[("t", 0, 7)]);
    commit.offsets[0].topic_id = old;
    group.call(Request::CommitOffsets(commit));
    for (id, offset) in [(old, 7), (new, -1), (Uuid::ZERO, 7)] {
        let reply = fetch(&mut group, vec![wanted("t", id, &[0])]);
        assert_eq!(reply, [("t".to_owned(), 0, offset)], "{id}");
    }
}

#[test]
fn packing_preserves_every_field_of_a_commit() {
    let mut group = simple();
    for (partition, id, metadata, epoch) in [
        (0, 1, "", 3),
        (1, 1, "note", -1),
        (2, 2, "", 0),
        (0, 2, "", 4),
        (3, 0, "x", 9),
    ] {
        let mut commit = commit_by("", -1, &[("t", partition, i64::from(partition) + 100)]);
        commit.offsets[0].topic_id = Uuid([id; 16]);
        commit.offsets[0].metadata = Arc::from(metadata);
        commit.offsets[0].leader_epoch = LeaderEpoch(epoch);
        assert_eq!(group.call(Request::CommitOffsets(commit)), done(1));
        group.assert_state_matches_log();
        let value = group.group.offsets.get("t", partition).unwrap();
        assert_eq!(value.topic_id, Uuid([id; 16]));
        assert_eq!(&*value.metadata, metadata);
        assert_eq!(value.leader_epoch, LeaderEpoch(epoch));
        assert_eq!(value.offset, Offset(i64::from(partition) + 100));
        assert_eq!(value.committed, group.wall);
    }
}

#[test]
fn oversized_metadata_fails_only_its_partition() {
    let config = GroupConfig {
        offset_metadata_bytes_max: 4,
        ..GroupConfig::default()
    };
    let mut group = Harness::new(config);
    let mut commit = commit_by("", -1, &[("t", 0, 1), ("t", 1, 2), ("t", 2, 3)]);
    commit.offsets[0].metadata = Arc::from("12345");
    // Kafka counts Java characters: four here, in eight bytes.
    commit.offsets[1].metadata = Arc::from("äöüß");
    let reply = group.call(Request::CommitOffsets(commit));
    let refused = Err(GroupError::OffsetMetadataTooLarge);
    assert_eq!(
        reply,
        Reply::CommitOffsets(Ok(vec![refused, Ok(()), Ok(())]))
    );
    assert_eq!(group.fetch_all().len(), 2);
}

#[test]
fn error_for_an_unknown_group_depends_on_the_offset_commit_version() {
    let mut group = simple();
    let mut commit = commit_by("m", 3, &[("t", 0, 1)]);
    commit.version = 8;
    let reply = group.call(Request::CommitOffsets(commit.clone()));
    assert_eq!(
        reply,
        Reply::CommitOffsets(Err(GroupError::IllegalGeneration))
    );
    commit.version = 9;
    let reply = group.call(Request::CommitOffsets(commit.clone()));
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    assert_eq!(reply, Reply::CommitOffsets(Err(not_found)));
    group.commit(&[("t", 0, 1)]);
    let reply = group.call(Request::CommitOffsets(commit));
    assert_eq!(
        reply,
        Reply::CommitOffsets(Err(GroupError::UnknownMemberId))
    );
}

#[test]
fn commit_with_a_retention_time_uses_record_version_1() {
    let mut group = simple();
    let mut commit = commit_by("", -1, &[("t", 0, 1)]);
    commit.retention_ms = Some(5_000);
    commit.offsets[0].topic_id = Uuid([3; 16]);
    commit.offsets[0].leader_epoch = LeaderEpoch(8);
    group.call(Request::CommitOffsets(commit));
    let value = group.group.offsets.get("t", 0).unwrap();
    assert_eq!(value.expires, Some(Timestamp(group.wall.0 + 5_000)));
    // Version 1 has neither field.
    assert_eq!(value.leader_epoch, LeaderEpoch::NONE);
    assert_eq!(value.topic_id, TopicId::ZERO);
}

#[test]
fn offset_delete_removes_offsets_and_ignores_missing_ones() {
    let mut group = simple();
    let requested = vec![(Arc::from("t"), vec![0, 5]), (Arc::from("x"), vec![0])];
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    let reply = group.call(Request::DeleteOffsets(requested.clone()));
    assert_eq!(reply, Reply::DeleteOffsets(Err(not_found)));
    group.commit(&[("t", 0, 1), ("t", 1, 2)]);
    let reply = group.call(Request::DeleteOffsets(requested));
    assert_eq!(reply, Reply::DeleteOffsets(Ok(vec![Ok(()); 3])));
    let tombstone = Record::Offset {
        group: Arc::from(GROUP),
        topic: Arc::from("t"),
        partition: 0,
        value: None,
    };
    assert_eq!(group.log[2..], [tombstone.into()]);
    assert_eq!(group.fetch_all(), [("t".to_owned(), 1, 2)]);
    group.call(Request::DeleteOffsets(vec![(Arc::from("t"), vec![1])]));
    assert!(group.group.is_gone());
}

#[test]
fn an_ordinary_offset_takes_thirty_two_bytes() {
    assert_eq!(crate::group::offsets::PACKED_BYTES, 32);
}

#[test]
fn group_with_only_offsets_is_listed_as_an_empty_classic_group() {
    let mut group = simple();
    assert_eq!(group.call(Request::Summarize), Reply::Summarize(None));
    let reply = group.call(Request::DescribeClassic);
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    assert_eq!(reply, Reply::DescribeClassic(Err(not_found)));
    group.commit(&[("t", 0, 1)]);
    match group.call(Request::Summarize) {
        Reply::Summarize(Some(summary)) => {
            assert_eq!((summary.state, summary.group_type), ("Empty", "classic"));
        }
        other => panic!("{other:?}"),
    }
    match group.call(Request::DescribeClassic) {
        Reply::DescribeClassic(Ok(group)) => assert_eq!(group.state, "Empty"),
        other => panic!("{other:?}"),
    }
    let reply = group.call(Request::DescribeConsumer);
    let other_kind = GroupError::GroupIdNotFound("Group g is not a consumer group.".to_owned());
    assert_eq!(reply, Reply::DescribeConsumer(Err(other_kind)));
}
