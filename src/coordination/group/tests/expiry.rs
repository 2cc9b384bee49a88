//! Automatic removal of offsets: expiration and topic deletion.

use std::sync::Arc;
use std::time::Duration;

use super::harness::{GROUP, Harness, commit_by};
use crate::config::GroupConfig;
use crate::messages::{Request, TransactionalProducer};
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp, Uuid};
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, Record};

const RETENTION: Duration = Duration::from_secs(100);

fn group() -> Harness {
    Harness::new(GroupConfig {
        offsets_retention: RETENTION,
        ..GroupConfig::default()
    })
}

fn topics(group: &mut Harness) -> Vec<(String, i32)> {
    group
        .fetch_all()
        .into_iter()
        .map(|(topic, partition, _)| (topic, partition))
        .collect()
}

/// Loads a classic group that has been empty since `since`.
fn load_empty(group: &mut Harness, protocol_type: &str, since: Timestamp) {
    let record = Record::ClassicGroup {
        group: Arc::from(GROUP),
        value: Some(ClassicGroupValue {
            protocol_type: Arc::from(protocol_type),
            generation: 4,
            protocol: None,
            leader: None,
            state_since: since,
            members: Vec::new(),
        }),
    };
    group.log.push(record.into());
    group.reload();
}

#[test]
fn offsets_of_a_group_without_members_expire_by_commit_time() {
    let mut group = group();
    group.commit(&[("t", 0, 1), ("t", 1, 1)]);
    group.pass(RETENTION - Duration::from_millis(1));
    group.commit(&[("t", 1, 2)]);
    group.expire();
    assert_eq!(topics(&mut group).len(), 2);
    group.pass(Duration::from_millis(1));
    group.expire();
    assert_eq!(topics(&mut group), [("t".to_owned(), 1)]);
    group.pass(RETENTION);
    group.expire();
    assert!(group.group.is_gone());
    group.assert_state_matches_log();
    // Only offsets were written for this group: three commits and two tombstones.
    assert_eq!(group.log.len(), 5);
}

#[test]
fn offsets_of_an_emptied_group_expire_from_when_it_became_empty() {
    let mut group = group();
    group.commit(&[("t", 0, 1)]);
    group.pass(RETENTION * 3);
    let since = group.wall;
    load_empty(&mut group, "consumer", since);
    group.pass(RETENTION - Duration::from_millis(1));
    group.expire();
    assert_eq!(topics(&mut group).len(), 1);
    group.pass(Duration::from_millis(1));
    group.expire();
    assert!(group.group.is_gone());
    let tombstone = Record::ClassicGroup {
        group: Arc::from(GROUP),
        value: None,
    };
    assert_eq!(group.log.last(), Some(&tombstone.into()));
    group.assert_state_matches_log();
}

#[test]
fn group_without_a_state_timestamp_expires_by_commit_time() {
    let mut group = group();
    group.commit(&[("t", 0, 1)]);
    group.pass(RETENTION);
    load_empty(&mut group, "connect", Timestamp::NONE);
    group.expire();
    assert!(group.group.is_gone());
}

#[test]
fn per_commit_retention_overrides_the_broker_setting() {
    let mut group = group();
    for (partition, retention_ms) in [(0, 1_000), (1, 1_000_000)] {
        let mut commit = commit_by("", -1, &[("t", partition, 1)]);
        commit.retention_ms = Some(retention_ms);
        group.call(Request::CommitOffsets(commit));
    }
    group.pass(Duration::from_millis(1_000));
    group.expire();
    assert_eq!(topics(&mut group), [("t".to_owned(), 1)]);
    group.pass(RETENTION * 5);
    group.expire();
    assert_eq!(topics(&mut group), [("t".to_owned(), 1)]);
}

#[test]
fn pending_transactional_offset_prevents_expiration() {
    let mut group = group();
    group.commit(&[("t", 0, 1), ("t", 1, 1)]);
    let mut commit = commit_by("", -1, &[("t", 1, 2)]);
    commit.transaction = Some(TransactionalProducer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
    });
    group.call(Request::CommitOffsets(commit));
    group.pass(RETENTION);
    group.expire();
    assert_eq!(topics(&mut group), [("t".to_owned(), 1)]);
    assert!(!group.group.is_gone());
}

#[test]
fn expiration_spans_several_batches() {
    let mut group = Harness::new(GroupConfig {
        offsets_retention: RETENTION,
        batch_bytes_max: 1_000,
        ..GroupConfig::default()
    });
    for partition in 0..100 {
        group.commit(&[("t", partition, 1)]);
    }
    group.pass(RETENTION);
    let now = group.now();
    let step = group.group.handle_expiry(now);
    assert!((10..40).contains(&step.records.len()), "{step:?}");
    group.store(step);
    group.run();
    assert!(group.group.is_gone());
    assert_eq!(group.log.len(), 200);
}

#[test]
fn failed_removal_is_retried_after_a_backoff() {
    let mut group = group();
    group.commit(&[("t", 0, 1)]);
    group.delete_topics(&[]);
    group.cluster.put("t", 1, 1);
    group.cluster.remove("t");
    let now = group.now();
    let deleted = [Arc::from("t")];
    let step = group
        .group
        .handle_topics_changed(now, &group.cluster, &deleted);
    assert_eq!(step.records, []);
    let step = group.group.handle_timeout(now, &group.cluster);
    assert_eq!(step.records.len(), 1);
    group.fail_append(step);
    assert!(group.group.next_timeout().unwrap() > group.moment);
    assert_eq!(topics(&mut group).len(), 1);
    group.pass(Duration::from_secs(60));
    assert!(group.group.is_gone());
}

#[test]
fn topic_deletion_keeps_the_offsets_of_the_recreated_topic() {
    let mut group = group();
    for (topic, partition, id) in [("t", 0, 1), ("t", 1, 2), ("t", 2, 0), ("u", 0, 1)] {
        let mut commit = commit_by("", -1, &[(topic, partition, 1)]);
        commit.offsets[0].topic_id = Uuid([id; 16]);
        group.call(Request::CommitOffsets(commit));
    }
    group.cluster.put("t", 2, 3);
    group.topics_changed(&["t", "v"]);
    let left = [("t".to_owned(), 1), ("u".to_owned(), 0)];
    assert_eq!(topics(&mut group), left);
    group.delete_topics(&["t"]);
    assert_eq!(topics(&mut group), left[1..]);
    group.assert_state_matches_log();
}
