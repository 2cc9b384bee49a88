//! DeleteGroups.

use std::sync::Arc;

use super::harness::{GROUP, Harness, commit_by};
use crate::config::GroupConfig;
use crate::messages::{GroupError, Reply, Request};
use crate::{GroupStep, Ticket};
use milena_wire::model::Timestamp;
use milena_wire::protocol::consumer_offsets::{ClassicGroupValue, GroupRecord, Record};

fn empty_group_record() -> GroupRecord {
    GroupRecord::Base(Record::ClassicGroup {
        group: Arc::from(GROUP),
        value: Some(ClassicGroupValue {
            protocol_type: Arc::from("consumer"),
            generation: 4,
            protocol: None,
            leader: None,
            state_since: Timestamp(1),
            members: Vec::new(),
        }),
    })
}

#[test]
fn deleting_a_group_removes_all_its_state() {
    let mut group = Harness::new(GroupConfig::default());
    group.log.push(empty_group_record());
    group.reload();
    group.commit(&[("t", 0, 1), ("u", 3, 1)]);
    assert_eq!(group.call(Request::Delete), Reply::Delete(Ok(())));
    assert!(group.group.is_gone());
    assert_eq!(group.log.len(), 6);
    group.assert_state_matches_log();
}

#[test]
fn deleting_an_unknown_group_fails() {
    let mut group = Harness::new(GroupConfig::default());
    let not_found = GroupError::GroupIdNotFound("Group g not found.".to_owned());
    assert_eq!(group.call(Request::Delete), Reply::Delete(Err(not_found)));
    assert_eq!(group.log, []);
}

fn large_group() -> Harness {
    let mut group = Harness::new(GroupConfig {
        batch_bytes_max: 1_000,
        ..GroupConfig::default()
    });
    for partition in 0..100 {
        group.commit(&[("t", partition, 1)]);
    }
    group
}

/// Handles DeleteGroups without running the follow-up steps.
fn begin(group: &mut Harness, ticket: u64) -> GroupStep {
    let now = group.now();
    let ticket = Ticket(ticket);
    group
        .group
        .handle(now, Request::Delete, ticket, &group.cluster)
}

#[test]
fn large_group_is_deleted_in_batches_and_the_reply_follows_the_last() {
    let mut group = large_group();
    let refused = group.send_with_failed_append(Request::Delete);
    let failed = Reply::Delete(Err(GroupError::CoordinatorNotAvailable));
    assert_eq!(group.replies[&refused], failed);
    assert_eq!(group.fetch_all().len(), 100);
    let ticket = group.send(Request::Delete);
    assert_eq!(group.replies[&ticket], Reply::Delete(Ok(())));
    assert!(group.group.is_gone());
    group.assert_state_matches_log();
}

#[test]
fn offsets_committed_during_a_deletion_are_deleted_too() {
    let mut group = large_group();
    let now = group.now();
    let step = begin(&mut group, 500);
    assert_eq!(step.replies, []);
    assert!(step.records.len() < 100);
    for record in &step.records {
        group.group.replay(record);
    }
    let commit = Request::CommitOffsets(commit_by("", -1, &[("a", 0, 1)]));
    let committed = group.group.handle(now, commit, Ticket(501), &group.cluster);
    assert_eq!(committed.records.len(), 1);
    group.group.replay(&committed.records[0]);
    let mut answered = Vec::new();
    while group.group.next_timeout().is_some() {
        let step = group.group.handle_timeout(now, &group.cluster);
        step.records
            .iter()
            .for_each(|record| group.group.replay(record));
        answered.extend(step.replies);
    }
    assert_eq!(answered, [(Ticket(500), Reply::Delete(Ok(())))]);
    assert!(group.group.is_gone());
}

/// `max.message.bytes` of the offsets topic can be changed to anything.
#[test]
fn deletion_fails_without_looping_if_no_tombstone_fits_a_batch() {
    let mut group = Harness::new(GroupConfig::default());
    group.commit(&[("t", 0, 1)]);
    let tiny = GroupConfig {
        batch_bytes_max: 50,
        ..GroupConfig::default()
    };
    group.group.set_config(Arc::new(tiny));
    assert_eq!(
        group.call(Request::Delete),
        Reply::Delete(Err(GroupError::TooLarge))
    );
    assert_eq!(group.group.next_timeout(), None);
    group.wall.0 += 30 * 24 * 60 * 60 * 1_000;
    group.expire();
    assert_eq!(group.group.next_timeout(), None);
    assert_eq!(group.fetch_all().len(), 1);
}
