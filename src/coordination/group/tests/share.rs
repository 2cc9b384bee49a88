//! Share groups: membership, the assignor, delivery state and the admin requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;

use super::harness::{GROUP, Harness};
use crate::config::{GroupConfig, ShareConfig};
use crate::group::share::messages::{
    ShareDescription, ShareHeartbeat, ShareReply, ShareRequest, ShareStateOutcome, ShareStateWork,
    StartOffset,
};
use crate::member::{Client, ConsumerHeartbeatReply};
use crate::messages::{GroupError, Reply, Request};
use crate::work::{Outcome, Work};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicId, Uuid};
use milena_wire::protocol::consumer_offsets::{Assignment, ClassicGroupValue, GroupRecord, Record};

pub(super) const JOBS: TopicId = Uuid([1; 16]);
const MAIL: TopicId = Uuid([2; 16]);

pub(super) fn group() -> Harness {
    let group = Harness::new(GroupConfig {
        share: ShareConfig {
            assignment_interval: Duration::ZERO,
            members_max: 12,
            ..ShareConfig::default()
        },
        ..GroupConfig::default()
    });
    group.cluster.put("jobs", 1, 2);
    group.cluster.put("mail", 2, 1);
    group
}

pub(super) fn heartbeat(member: &str, member_epoch: i32, topics: Option<&[&str]>) -> Request {
    Request::Share(ShareRequest::Heartbeat(ShareHeartbeat {
        client: Client {
            id: Arc::from("worker"),
            host: Arc::from("/h"),
        },
        member_id: Arc::from(member),
        member_epoch,
        rack_id: None,
        subscribed_topics: topics.map(|topics| topics.iter().copied().map(Arc::from).collect()),
    }))
}

pub(super) fn alter(partition: i32, offset: i64) -> Request {
    Request::Share(ShareRequest::AlterOffsets(vec![StartOffset {
        topic: JOBS,
        partition,
        offset: Some(Offset(offset)),
    }]))
}

pub(super) fn delete_offsets(topics: &[TopicId]) -> Request {
    Request::Share(ShareRequest::DeleteOffsets(
        topics.iter().copied().collect(),
    ))
}

fn beat(
    group: &mut Harness,
    member: &str,
    epoch: i32,
    topics: Option<&[&str]>,
) -> ConsumerHeartbeatReply {
    match group.call(heartbeat(member, epoch, topics)) {
        Reply::Share(ShareReply::Heartbeat(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

pub(super) fn describe(group: &mut Harness) -> Option<ShareDescription> {
    match group.call(Request::Share(ShareRequest::Describe)) {
        Reply::Share(ShareReply::Describe(description)) => Some(description),
        _ => None,
    }
}

/// Removes and returns the work in flight, of which there is never more than one piece.
pub(super) fn take_work(group: &mut Harness) -> Option<ShareStateWork> {
    assert!(group.work.len() <= 1, "{:?}", group.work);
    group.work.pop().map(|work| match work {
        Work::ShareState(work) => work,
    })
}

/// Completes the work in flight successfully, and returns it.
fn succeed(group: &mut Harness) -> ShareStateWork {
    let work = take_work(group).expect("work is in flight");
    let done = match &work {
        ShareStateWork::Initialize { partitions, .. } => partitions
            .iter()
            .map(|one| (one.topic, one.partition))
            .collect(),
        ShareStateWork::Delete { partitions, .. } => partitions.clone(),
        ShareStateWork::Verify(_) => Vec::new(),
    };
    group.finish(Outcome::ShareState(ShareStateOutcome {
        done,
        ..ShareStateOutcome::default()
    }));
    work
}

/// Fails the work in flight, except for the partitions in `done`.
fn fail(group: &mut Harness, done: &[(TopicId, i32)], fenced_by: Option<i32>) -> ShareStateWork {
    let work = take_work(group).expect("work is in flight");
    group.finish(Outcome::ShareState(ShareStateOutcome {
        done: done.to_vec(),
        error: Some(ErrorCode::CoordinatorNotAvailable),
        fenced_by,
        lost: Vec::new(),
    }));
    work
}

/// Returns the state epoch of an initialization, and its partition indexes with their start offsets.
fn initialization(work: ShareStateWork) -> (i32, Vec<(i32, Option<i64>)>) {
    let ShareStateWork::Initialize {
        state_epoch,
        partitions,
    } = work
    else {
        panic!("{work:?}");
    };
    let start = |one: &StartOffset| (one.partition, one.offset.map(|offset| offset.0));
    (state_epoch, partitions.iter().map(start).collect())
}

/// Returns the state epoch and the partitions of a deletion.
fn deletion(work: ShareStateWork) -> (i32, Vec<(TopicId, i32)>) {
    let ShareStateWork::Delete {
        state_epoch,
        partitions,
    } = work
    else {
        panic!("{work:?}");
    };
    (state_epoch, partitions)
}

/// Sends a heartbeat for every member, and returns their assignments.
pub(super) fn assignments(group: &mut Harness) -> BTreeMap<Arc<str>, Assignment> {
    let members = |group: &mut Harness| describe(group).map_or(Vec::new(), |group| group.members);
    for member in members(group) {
        beat(group, &member.member_id, member.member_epoch, None);
    }
    members(group)
        .into_iter()
        .map(|member| (member.member_id, member.assigned))
        .collect()
}

/// Returns an empty group that has state for `jobs` and `mail`.
fn empty_group() -> Harness {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs", "mail"]));
    succeed(&mut group);
    beat(&mut group, "a", -1, None);
    group
}

fn partitions(group: &mut Harness) -> Assignment {
    match group.call(Request::Share(ShareRequest::ListPartitions)) {
        Reply::Share(ShareReply::ListPartitions(partitions)) => partitions,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_partition_is_assigned_only_after_its_state_is_initialized() {
    let mut group = group();
    let joined = beat(&mut group, "a", 0, Some(&["jobs"]));
    assert_eq!(
        (joined.member_epoch, joined.assignment),
        (2, Some(Assignment::new()))
    );
    assert_eq!(
        joined.heartbeat_interval_ms, 250,
        "the assignment is imminent"
    );
    assert_eq!(
        initialization(fail(&mut group, &[(JOBS, 1)], None)).1,
        [(0, None), (1, None)]
    );
    let partial = beat(&mut group, "a", 2, None);
    assert_eq!(
        partial.assignment,
        Some(Assignment::from([(JOBS, vec![1])]))
    );
    let explanation = group.group.explain(group.now()).unwrap();
    assert_eq!(
        explanation.present,
        "waiting for the share coordinator to initialize 1 partition"
    );

    assert!(group.work.is_empty(), "the retry waits for its backoff");
    group.pass(Duration::from_secs(2));
    assert_eq!(initialization(succeed(&mut group)).1, [(0, None)]);
    let complete = beat(&mut group, "a", partial.member_epoch, None);
    assert_eq!(
        complete.assignment,
        Some(Assignment::from([(JOBS, vec![0, 1])]))
    );
    assert_eq!(complete.heartbeat_interval_ms, 5_000);
    let records = group.log.len();
    assert_eq!(
        beat(&mut group, "a", complete.member_epoch, None).assignment,
        None
    );
    assert_eq!(group.log.len(), records);
    group.assert_state_matches_log();
}

#[test]
fn a_group_that_the_share_coordinator_rejects_names_the_memory_limit() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    take_work(&mut group).unwrap();
    group.finish(Outcome::ShareState(ShareStateOutcome {
        done: Vec::new(),
        error: Some(ErrorCode::InvalidRequest),
        fenced_by: None,
        lost: Vec::new(),
    }));
    let advice = group.group.explain(group.now()).unwrap().advice.unwrap();
    assert!(advice.contains("milena.group.state.bytes.max"), "{advice}");
}

#[test]
fn a_new_coordinator_resumes_unfinished_work_with_a_higher_state_epoch() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    let (first_epoch, _) = initialization(take_work(&mut group).unwrap());
    group.reload();
    let (second_epoch, partitions) = initialization(succeed(&mut group));
    assert_eq!(partitions, [(0, None), (1, None)]);
    beat(&mut group, "a", -1, None);
    group.send(delete_offsets(&[JOBS]));
    group.reload();
    let (third_epoch, partitions) = deletion(succeed(&mut group));
    assert_eq!(partitions, [(JOBS, 0), (JOBS, 1)]);
    assert!(first_epoch < second_epoch && second_epoch < third_epoch);
    assert!(group.work.is_empty());
}

#[test]
fn a_reset_that_an_earlier_group_fences_is_repeated_with_a_higher_epoch() {
    let mut group = group();
    let ticket = group.send(alter(0, 7));
    fail(&mut group, &[], Some(i32::MAX - 9));
    assert_eq!(
        initialization(succeed(&mut group)),
        (i32::MAX - 8, vec![(0, Some(7))])
    );
    assert_eq!(
        group.replies[&ticket],
        Reply::Share(ShareReply::AlterOffsets)
    );
    assert_eq!(describe(&mut group).unwrap().epoch, 1);
}

#[test]
fn a_group_that_is_recreated_after_the_share_coordinator_has_forgotten_it_has_higher_state_epochs()
{
    let mut group = empty_group();
    group.pass(Duration::from_secs(3 * 365 * 86_400));
    group.send(Request::Delete);
    let (deleted, _) = deletion(succeed(&mut group));
    group.pass(Duration::from_secs(3_600));
    group.reload();
    group.send(alter(0, 0));
    assert!(initialization(succeed(&mut group)).0 > deleted);
}

#[test]
fn partitions_that_wait_for_their_state_are_listed() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    fail(&mut group, &[(JOBS, 1)], None);
    // The group is backing off, so it has not tried to initialize this topic yet.
    beat(&mut group, "b", 0, Some(&["mail"]));
    let all = Assignment::from([(JOBS, vec![0, 1]), (MAIL, vec![0])]);
    assert_eq!(partitions(&mut group), all);
    beat(&mut group, "a", -1, None);
    let used = Assignment::from([(JOBS, vec![1]), (MAIL, vec![0])]);
    assert_eq!(partitions(&mut group), used);
}

#[test]
fn added_partitions_start_at_zero_and_deleted_topics_are_forgotten() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs", "mail"]));
    fail(&mut group, &[(JOBS, 0), (MAIL, 0)], None);
    group.cluster.put("jobs", 1, 3);
    group.reload();
    let expected = [(1, None), (2, Some(0))];
    assert_eq!(initialization(fail(&mut group, &[], None)).1, expected);
    group.reload();
    assert_eq!(initialization(succeed(&mut group)).1, expected);
    group.delete_topics(&["mail"]);
    let remaining = Assignment::from([(JOBS, vec![0, 1, 2])]);
    assert_eq!(partitions(&mut group), remaining);
    assert_eq!(assignments(&mut group)["a"], remaining);
    group.assert_state_matches_log();
}

#[test]
fn a_retained_topic_keeps_its_state_but_is_not_assigned() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs", "mail", "post"]));
    succeed(&mut group);
    let before = partitions(&mut group);
    group.cluster.retain("mail");
    group.topics_changed(&["mail"]);
    assert!(!partitions(&mut group).contains_key(&MAIL));
    assert!(!assignments(&mut group)["a"].contains_key(&MAIL));
    group.reload();
    group
        .cluster
        .put("post", MAIL.0[0], before[&MAIL].len() as i32);
    group.topics_changed(&[]);
    assert_eq!(assignments(&mut group)["a"], before);
    let initializes =
        |work: &Work| matches!(work, Work::ShareState(ShareStateWork::Initialize { .. }));
    assert!(!group.work.iter().any(initializes));
    group.assert_state_matches_log();
}

#[test]
fn a_partition_that_is_added_while_the_group_is_empty_starts_at_zero() {
    let mut group = group();
    group.send(alter(0, 7));
    succeed(&mut group);
    group.cluster.put("jobs", 1, 3);
    group.topics_changed(&[]);
    beat(&mut group, "a", 0, Some(&["jobs"]));
    assert_eq!(
        initialization(succeed(&mut group)).1,
        [(1, None), (2, Some(0))]
    );
}

#[test]
fn topic_changes_between_two_heartbeats_cost_two_epochs_as_in_kafka() {
    let mut group = group();
    assert_eq!(beat(&mut group, "a", 0, Some(&["x", "y"])).member_epoch, 2);
    for (name, id) in [("x", 7), ("y", 8)] {
        group.cluster.put(name, id, 2);
        group.topics_changed(&[]);
    }
    assert_eq!(beat(&mut group, "a", 2, None).member_epoch, 3);
    succeed(&mut group);
    let reply = beat(&mut group, "a", 3, None);
    assert_eq!(
        (reply.member_epoch, reply.assignment.unwrap().len()),
        (4, 2)
    );
}

#[test]
fn lost_state_is_replaced_and_starts_at_zero() {
    let mut group = empty_group();
    group.reload();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    let all = vec![(JOBS, 0), (JOBS, 1), (MAIL, 0)];
    assert_eq!(take_work(&mut group), Some(ShareStateWork::Verify(all)));
    group.finish(Outcome::ShareState(ShareStateOutcome {
        lost: vec![(JOBS, 1)],
        ..ShareStateOutcome::default()
    }));
    assert_eq!(initialization(succeed(&mut group)).1, [(1, Some(0))]);
    assignments(&mut group);
    assert!(group.work.is_empty());
    group.pass(Duration::from_secs(30));
    assignments(&mut group);
    assert!(matches!(succeed(&mut group), ShareStateWork::Verify(_)));
}

#[test]
fn member_epochs_and_the_group_size_are_enforced() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    succeed(&mut group);
    assert_eq!(beat(&mut group, "a", 2, None).member_epoch, 3);
    let repeated = beat(&mut group, "a", 2, None);
    assert_eq!(
        repeated.assignment,
        Some(Assignment::from([(JOBS, vec![0, 1])]))
    );
    for epoch in [1, 4] {
        let reply = group.call(heartbeat("a", epoch, None));
        assert!(
            matches!(reply, Reply::Failed(GroupError::FencedMemberEpoch(_))),
            "{reply:?}"
        );
    }
    for epoch in [3, -1] {
        assert_eq!(
            group.call(heartbeat("b", epoch, None)),
            Reply::Failed(GroupError::UnknownMemberId)
        );
    }
    for member in 1..12 {
        beat(&mut group, &member.to_string(), 0, Some(&["jobs"]));
    }
    let full = group.call(heartbeat("b", 0, Some(&["jobs"])));
    assert_eq!(full, Reply::Failed(GroupError::GroupMaxSizeReached));
    beat(&mut group, "a", 0, Some(&["jobs"]));
}

#[test]
fn a_silent_member_is_removed_and_the_group_never_expires() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    succeed(&mut group);
    group.pass(Duration::from_secs(44));
    assert_eq!(describe(&mut group).unwrap().state, "Stable");
    group.pass(Duration::from_secs(30 * 24 * 3600));
    group.expire();
    assert_eq!(describe(&mut group).unwrap().state, "Empty");
    group.assert_state_matches_log();
}

#[test]
fn offsets_change_only_in_an_empty_group_and_with_a_new_state_epoch() {
    let mut group = group();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    let (first_epoch, _) = initialization(succeed(&mut group));
    for request in [alter(0, 7), delete_offsets(&[JOBS])] {
        assert_eq!(
            group.call(request),
            Reply::Failed(GroupError::NonEmptyGroup)
        );
    }
    assert_eq!(
        group.call(Request::Delete),
        Reply::Delete(Err(GroupError::NonEmptyGroup))
    );
    beat(&mut group, "a", -1, None);

    let tickets = [group.send(alter(0, 7)), group.send(alter(0, 9))];
    assert!(
        group.replies.is_empty(),
        "replies wait for the share coordinator"
    );
    let (second_epoch, _) = initialization(succeed(&mut group));
    let (third_epoch, _) = initialization(fail(&mut group, &[], None));
    assert!(first_epoch < second_epoch && second_epoch < third_epoch);
    assert_eq!(
        group.replies[&tickets[0]],
        Reply::Share(ShareReply::AlterOffsets)
    );
    assert_eq!(
        group.replies[&tickets[1]],
        Reply::Failed(GroupError::ShareCoordinatorNotAvailable)
    );

    // The failed request must not cause the partition to be initialized without an offset.
    group.reload();
    beat(&mut group, "a", 0, Some(&["jobs"]));
    assert!(matches!(succeed(&mut group), ShareStateWork::Verify(_)));
    group.pass(Duration::from_secs(5));
    assert!(group.work.is_empty());
}

#[test]
fn deleting_offsets_reports_the_topics_that_had_state() {
    let mut group = empty_group();
    let ticket = group.send(delete_offsets(&[MAIL, Uuid([3; 16])]));
    assert_eq!(deletion(succeed(&mut group)).1, [(MAIL, 0)]);
    assert_eq!(
        group.replies[&ticket],
        Reply::Share(ShareReply::DeleteOffsets(BTreeSet::from([MAIL])))
    );
    assert_eq!(
        partitions(&mut group),
        Assignment::from([(JOBS, vec![0, 1])])
    );
    let nothing = Reply::Share(ShareReply::DeleteOffsets(BTreeSet::new()));
    assert_eq!(group.call(delete_offsets(&[MAIL])), nothing);
}

#[test]
fn a_group_is_deleted_only_after_its_delivery_state() {
    let mut group = empty_group();
    let ticket = group.send(Request::Delete);
    fail(&mut group, &[], None);
    assert_eq!(
        group.replies[&ticket],
        Reply::Failed(GroupError::ShareCoordinatorNotAvailable)
    );
    assert!(describe(&mut group).is_some());
    let ticket = group.send(Request::Delete);
    assert_eq!(
        deletion(succeed(&mut group)).1,
        [(JOBS, 0), (JOBS, 1), (MAIL, 0)]
    );
    assert_eq!(group.replies[&ticket], Reply::Delete(Ok(())));
    assert!(group.group.is_gone());
    group.assert_state_matches_log();
}

#[test]
fn a_group_id_of_another_type_is_rejected() {
    let not_a = |what: &str| GroupError::GroupIdNotFound(format!("Group g is not a {what} group."));
    let mut share = empty_group();
    assert_eq!(
        share.commit(&[("jobs", 0, 1)]),
        Reply::CommitOffsets(Err(not_a("consumer")))
    );
    assert_eq!(
        share.call(Request::DescribeClassic),
        Reply::DescribeClassic(Err(not_a("classic")))
    );
    let mut simple = group();
    simple.commit(&[("jobs", 0, 1)]);
    for request in [
        heartbeat("a", 0, Some(&["jobs"])),
        alter(0, 1),
        delete_offsets(&[JOBS]),
    ] {
        assert_eq!(simple.call(request), Reply::Failed(not_a("share")));
    }
    assert_eq!(simple.log.len(), 1);
}

#[test]
fn records_that_an_earlier_release_skipped_are_deleted_when_their_id_was_reused() {
    let mut group = empty_group();
    group.log.push(GroupRecord::Base(Record::ClassicGroup {
        group: Arc::from(GROUP),
        value: Some(ClassicGroupValue {
            protocol_type: Arc::from("consumer"),
            generation: 1,
            protocol: None,
            leader: None,
            state_since: Timestamp(1),
            members: Vec::new(),
        }),
    }));
    group.reload();
    assert!(matches!(
        group.call(Request::DescribeClassic),
        Reply::DescribeClassic(Ok(_))
    ));
    assert_eq!(group.call(Request::Delete), Reply::Delete(Ok(())));
    group.reload();
    assert!(group.group.is_gone());
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(932),
        ..ProptestConfig::with_cases(100)
    })]

    #[test]
    fn the_assignment_is_complete_balanced_and_sticky(
        count in 1..9_i32,
        changes in proptest::collection::vec(0..12_u8, 1..25),
    ) {
        let mut group = group();
        group.cluster.put("jobs", 1, count);
        let mut before: BTreeMap<Arc<str>, Assignment> = BTreeMap::new();
        for member in changes.iter().map(u8::to_string) {
            let epoch = if before.contains_key(&*member) { -1 } else { 0 };
            beat(&mut group, &member, epoch, Some(&["jobs"]));
            if !group.work.is_empty() {
                succeed(&mut group);
            }
            let after = assignments(&mut group);
            let sizes: Vec<usize> = after.values().map(|own| own[&JOBS].len()).collect();
            if let (Some(least), Some(most)) = (sizes.iter().min(), sizes.iter().max()) {
                prop_assert!(most - least <= 1, "{after:?}");
                let covered: BTreeSet<i32> = after.values().flat_map(|own| own[&JOBS].clone()).collect();
                prop_assert_eq!(covered, (0..count).collect());
            }
            let is_exclusive = before.len().max(after.len()) <= usize::try_from(count).unwrap();
            for (id, own) in after.iter().filter(|_| is_exclusive) {
                let Some(old) = before.get(id) else { continue };
                let kept = own[&JOBS].iter().filter(|one| old[&JOBS].contains(one)).count();
                prop_assert_eq!(kept, own[&JOBS].len().min(old[&JOBS].len()));
            }
            before = after;
        }
    }
}

#[test]
fn the_memory_of_a_group_includes_the_state_of_its_partitions() {
    let mut group = group();
    group.cluster.put("jobs", 1, 500);
    let expected = 500_000..550_000;
    beat(&mut group, "a", 0, Some(&["jobs"]));
    assert!(expected.contains(&group.group.memory_bytes()));
    succeed(&mut group);
    beat(&mut group, "a", -1, None);
    assert!(expected.contains(&group.group.memory_bytes()));
}
