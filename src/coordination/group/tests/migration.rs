//! Online migration between the classic and the consumer protocol.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::harness::{Harness, commit_by};
use crate::config::{GroupConfig, MigrationPolicy};
use crate::member::{Client, ConsumerHeartbeatReply};
use crate::messages::{
    ConsumerHeartbeat, GroupError, Identity, Join, JoinError, Joined, LeavingMember, Reply,
    Request, Sync, Synced,
};

use milena_wire::model::Uuid;
use milena_wire::protocol::consumer_offsets::{Assignment, GroupRecord, Record};
use milena_wire::protocol::consumer_protocol::{MemberAssignment, Subscription};

const FOO: Uuid = Uuid([1; 16]);

pub(super) fn world_with(policy: MigrationPolicy) -> Harness {
    let world = Harness::new(GroupConfig {
        initial_rebalance_delay: Duration::ZERO,
        consumer_assignment_interval: Duration::ZERO,
        consumer_migration_policy: policy,
        ..GroupConfig::default()
    });
    world.cluster.put("foo", 1, 4);
    world
}

fn client() -> Client {
    Client {
        id: Arc::from("client"),
        host: Arc::from("/127.0.0.1"),
    }
}

/// Encodes a subscription to `foo` with the given owned partitions.
pub(super) fn metadata(owned: &[i32]) -> Bytes {
    let owned = match owned {
        [] => Vec::new(),
        owned => vec![(Arc::from("foo"), owned.to_vec())],
    };
    let subscription = Subscription {
        version: 3,
        topics: vec![Arc::from("foo")],
        user_data: None,
        owned,
        generation: -1,
        rack_id: None,
    };
    subscription.encode().unwrap()
}

pub(super) fn joining(member: &str, owned: &[i32]) -> Join {
    Join {
        client: client(),
        member_id: Arc::from(member),
        instance_id: None,
        protocol_type: Arc::from("consumer"),
        protocols: vec![(Arc::from("range"), metadata(owned))],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 30_000,
        reason: None,
        requires_known_member_id: false,
        supports_skipping_assignment: true,
        fresh: Uuid([9; 16]),
    }
}

pub(super) fn assigned(partitions: &[i32]) -> Bytes {
    let assignment = MemberAssignment {
        version: 3,
        partitions: vec![(Arc::from("foo"), partitions.to_vec())],
        user_data: None,
    };
    assignment.encode().unwrap()
}

pub(super) fn heartbeat_request(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        client: client(),
        member_id: Arc::from(member),
        member_epoch: epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: None,
        subscribed_topics: None,
        subscribed_regex: None,
        server_assignor: None,
        owned: None,
        access: None,
        fresh: Uuid([7; 16]),
    }
}

pub(super) fn join_heartbeat(member: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: Some(30_000),
        subscribed_topics: Some(vec![Arc::from("foo")]),
        owned: Some(Assignment::new()),
        ..heartbeat_request(member, 0)
    }
}

pub(super) fn identity(member: &str, generation: i32) -> Identity {
    Identity {
        member_id: Arc::from(member),
        instance_id: None,
        generation,
    }
}

impl Harness {
    fn join(&mut self, join: Join) -> Result<Joined, JoinError> {
        match self.call(Request::Join(join)) {
            Reply::Join(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn sync(&mut self, member: &str, generation: i32) -> Result<Synced, GroupError> {
        self.sync_with(member, generation, &[])
    }

    fn sync_with(
        &mut self,
        member: &str,
        generation: i32,
        assignments: &[(&str, &[i32])],
    ) -> Result<Synced, GroupError> {
        let sync = Sync {
            identity: identity(member, generation),
            protocol_type: Some(Arc::from("consumer")),
            protocol_name: Some(Arc::from("range")),
            assignments: assignments
                .iter()
                .map(|(member, partitions)| (Arc::from(*member), assigned(partitions)))
                .collect(),
        };
        match self.call(Request::Sync(sync)) {
            Reply::Sync(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn classic_beat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        match self.call(Request::Heartbeat(identity(member, generation))) {
            Reply::Heartbeat(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn beat(&mut self, request: ConsumerHeartbeat) -> Result<ConsumerHeartbeatReply, GroupError> {
        match self.call(Request::ConsumerHeartbeat(request)) {
            Reply::ConsumerHeartbeat(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn leave(&mut self, member: &str, instance: Option<&str>) -> Vec<Result<(), GroupError>> {
        let leaving = LeavingMember {
            member_id: Arc::from(member),
            instance_id: instance.map(Arc::from),
            reason: None,
        };
        match self.call(Request::Leave(vec![leaving])) {
            Reply::Leave(Ok(results)) => results,
            other => panic!("{other:?}"),
        }
    }

    fn kind(&mut self) -> (&'static str, &'static str) {
        match self.call(Request::Summarize) {
            Reply::Summarize(Some(summary)) => (summary.group_type, summary.state),
            other => panic!("{other:?}"),
        }
    }
}

/// Forms a stable classic group whose only member owns all of `foo`.
fn classic_group(world: &mut Harness) -> Arc<str> {
    let mut first = joining("", &[]);
    first.fresh = Uuid([3; 16]);
    let joined = world.join(first).unwrap();
    assert_eq!(joined.generation, 1);
    let id = joined.member_id;
    world.sync_with(&id, 1, &[(&*id, &[0, 1, 2, 3])]).unwrap();
    assert_eq!(world.kind(), ("classic", "Stable"));
    id
}

/// Adds a consumer-protocol member to that group and completes the rebalance.
fn mixed_group(world: &mut Harness) -> (Arc<str>, i32) {
    let old = classic_group(world);
    let reply = world.beat(join_heartbeat("new")).unwrap();
    let epoch = reply.member_epoch;
    assert_eq!(
        world.classic_beat(&old, 1),
        Err(GroupError::RebalanceInProgress)
    );
    // Cooperative rebalancing: the member reports its partitions and learns which to revoke.
    world.join(joining(&old, &[0, 1, 2, 3])).unwrap();
    assert_eq!(world.sync(&old, 1).unwrap().assignment, assigned(&[0, 1]));
    assert_eq!(
        world.classic_beat(&old, 1),
        Err(GroupError::RebalanceInProgress)
    );
    let joined = world.join(joining(&old, &[0, 1])).unwrap();
    assert_eq!(joined.generation, epoch);
    assert_eq!(
        world.sync(&old, epoch).unwrap().assignment,
        assigned(&[0, 1])
    );
    assert_eq!(world.classic_beat(&old, epoch), Ok(()));
    let reply = world.beat(heartbeat_request("new", epoch)).unwrap();
    assert_eq!(
        reply.assignment,
        Some(Assignment::from([(FOO, vec![2, 3])]))
    );
    assert_eq!(world.kind(), ("consumer", "Stable"));
    world.assert_state_matches_log();
    (old, epoch)
}

#[test]
fn classic_group_is_upgraded_when_a_consumer_protocol_member_joins() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    let Reply::DescribeConsumer(Ok(description)) = world.call(Request::DescribeConsumer) else {
        panic!("no consumer group");
    };
    let kinds: Vec<(&str, bool)> = description
        .members
        .iter()
        .map(|member| (&*member.member_id, member.is_classic))
        .collect();
    let mut expected = vec![(&*old, true), ("new", false)];
    expected.sort_unstable();
    assert_eq!(kinds, expected);
    let commit = world.call(Request::CommitOffsets(commit_by(
        &old,
        epoch,
        &[("foo", 0, 1)],
    )));
    assert!(matches!(commit, Reply::CommitOffsets(Ok(_))), "{commit:?}");
    let late = world.call(Request::CommitOffsets(commit_by(
        &old,
        epoch + 1,
        &[("foo", 0, 1)],
    )));
    assert_eq!(
        late,
        Reply::CommitOffsets(Err(GroupError::IllegalGeneration))
    );
}

#[test]
fn upgrade_fails_parked_joins_with_rebalance_in_progress() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let old = classic_group(&mut world);
    let mut second = joining("", &[]);
    second.fresh = Uuid([4; 16]);
    let parked = world.send(Request::Join(second));
    assert!(!world.replies.contains_key(&parked));
    world.beat(join_heartbeat("new")).unwrap();
    let released = world.replies.remove(&parked);
    assert!(
        matches!(&released, Some(Reply::Join(Err(refused))) if refused.error == GroupError::RebalanceInProgress),
        "{released:?}"
    );
    assert_eq!(
        world.classic_beat(&old, 1),
        Err(GroupError::RebalanceInProgress)
    );
    world.assert_state_matches_log();
}

#[test]
fn migration_policy_can_forbid_an_upgrade() {
    for policy in [MigrationPolicy::Disabled, MigrationPolicy::Downgrade] {
        let mut world = world_with(policy);
        let old = classic_group(&mut world);
        let refused = world.beat(join_heartbeat("new"));
        let why =
            "Cannot upgrade classic group g to consumer group because online upgrade is disabled.";
        assert_eq!(refused, Err(GroupError::GroupIdNotFound(why.to_owned())));
        assert_eq!(world.classic_beat(&old, 1), Ok(()));
    }
}

#[test]
fn group_of_another_protocol_type_is_not_upgraded() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let mut connect = joining("", &[]);
    connect.protocol_type = Arc::from("connect");
    world.join(connect).unwrap();
    assert!(matches!(
        world.beat(join_heartbeat("new")),
        Err(GroupError::GroupIdNotFound(_))
    ));
}

#[test]
fn assignment_with_user_data_or_malformed_bytes_prevents_an_upgrade() {
    let mut with_notes = MemberAssignment::parse(&assigned(&[0])).unwrap();
    with_notes.user_data = Some(Bytes::from_static(b"notes"));
    for bytes in [with_notes.encode().unwrap(), Bytes::from_static(&[0, 0, 7])] {
        let mut world = world_with(MigrationPolicy::Bidirectional);
        let id = world.join(joining("", &[])).unwrap().member_id;
        let sync = Sync {
            identity: identity(&id, 1),
            protocol_type: None,
            protocol_name: None,
            assignments: vec![(Arc::clone(&id), bytes)],
        };
        world.call(Request::Sync(sync));
        assert!(matches!(
            world.beat(join_heartbeat("new")),
            Err(GroupError::GroupIdNotFound(_))
        ));
        assert_eq!(world.kind(), ("classic", "Stable"));
    }
}

#[test]
fn rejected_heartbeat_does_not_upgrade_the_group() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let old = classic_group(&mut world);
    let request = ConsumerHeartbeat {
        server_assignor: Some(Arc::from("none")),
        ..join_heartbeat("new")
    };
    assert!(matches!(
        world.beat(request),
        Err(GroupError::UnsupportedAssignor(_))
    ));
    assert_eq!(world.classic_beat(&old, 1), Ok(()));
}

#[test]
fn failed_upgrade_append_keeps_the_classic_group() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let old = classic_group(&mut world);
    world.send_with_failed_append(Request::ConsumerHeartbeat(join_heartbeat("new")));
    assert_eq!(world.classic_beat(&old, 1), Ok(()));
    assert_eq!(world.kind(), ("classic", "Stable"));
    world.pass(Duration::from_millis(10_001));
    assert_eq!(
        world.kind(),
        ("classic", "Empty"),
        "the member's session timer must still run"
    );
}

#[test]
fn group_is_downgraded_when_its_last_consumer_protocol_member_leaves() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    world.beat(heartbeat_request("new", -1)).unwrap();
    assert_eq!(world.kind(), ("classic", "PreparingRebalance"));
    assert_eq!(
        world.classic_beat(&old, epoch),
        Err(GroupError::RebalanceInProgress)
    );
    let joined = world.join(joining(&old, &[0, 1])).unwrap();
    assert_eq!((joined.generation, &joined.leader), (epoch + 1, &old));
    world
        .sync_with(&old, epoch + 1, &[(&*old, &[0, 1, 2, 3])])
        .unwrap();
    assert_eq!(world.kind(), ("classic", "Stable"));
    world.assert_state_matches_log();
}

#[test]
fn group_is_downgraded_when_its_last_consumer_protocol_member_times_out() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    for _ in 0..9 {
        world.pass(Duration::from_secs(5));
        let _ = world.classic_beat(&old, epoch);
    }
    assert_eq!(world.kind(), ("classic", "PreparingRebalance"));
}

#[test]
fn migration_policy_can_forbid_a_downgrade() {
    let mut world = world_with(MigrationPolicy::Upgrade);
    let (old, epoch) = mixed_group(&mut world);
    world.beat(heartbeat_request("new", -1)).unwrap();
    assert_eq!(world.kind().0, "consumer");
    // Only this member's join can trigger the new target assignment.
    assert_eq!(
        world.classic_beat(&old, epoch),
        Err(GroupError::RebalanceInProgress)
    );
    world.join(joining(&old, &[0, 1])).unwrap();
    assert_eq!(
        world.sync(&old, epoch + 1).unwrap().assignment,
        assigned(&[0, 1, 2, 3])
    );
}

#[test]
fn failed_downgrade_append_keeps_the_consumer_group() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    world.send_with_failed_append(Request::ConsumerHeartbeat(heartbeat_request("new", -1)));
    assert_eq!(world.kind(), ("consumer", "Stable"));
    assert_eq!(world.classic_beat(&old, epoch), Ok(()));
    assert!(world.beat(heartbeat_request("new", epoch)).is_ok());
}

#[test]
fn static_member_rejoining_as_classic_downgrades_without_a_rebalance() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let request = ConsumerHeartbeat {
        instance_id: Some(Arc::from("one")),
        ..join_heartbeat("new")
    };
    let epoch = world.beat(request).unwrap().member_epoch;
    let mut join = joining("", &[]);
    join.instance_id = Some(Arc::from("one"));
    let joined = world.join(join).unwrap();
    assert_eq!(joined.generation, epoch);
    assert_eq!(world.kind(), ("classic", "Stable"));
    let mut identity = identity(&joined.member_id, epoch);
    identity.instance_id = Some(Arc::from("one"));
    let beat = world.call(Request::Heartbeat(identity));
    assert_eq!(beat, Reply::Heartbeat(Ok(())));
    let synced = world.sync(&joined.member_id, epoch).unwrap();
    assert_eq!(synced.assignment, assigned(&[0, 1, 2, 3]));
    world.assert_state_matches_log();
}

#[test]
fn new_classic_member_gets_member_id_required_and_then_joins() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let epoch = world.beat(join_heartbeat("new")).unwrap().member_epoch;
    let mut join = joining("", &[]);
    join.requires_known_member_id = true;
    let refused = world.join(join.clone()).unwrap_err();
    assert_eq!(refused.error, GroupError::MemberIdRequired);
    join.member_id = refused.member_id;
    let joined = world.join(join).unwrap();
    assert_eq!((joined.generation, &*joined.protocol), (epoch + 1, "range"));
    assert_eq!((&*joined.leader, joined.members.len()), ("", 0));
    assert_eq!(world.kind(), ("consumer", "Reconciling"));
}

#[test]
fn classic_join_to_a_consumer_group_is_validated() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    mixed_group(&mut world);
    let refused = |world: &mut Harness, join: Join| world.join(join).unwrap_err().error;
    let other_protocol = Join {
        protocols: vec![(Arc::from("mine"), metadata(&[]))],
        ..joining("", &[])
    };
    assert_eq!(
        refused(&mut world, other_protocol),
        GroupError::InconsistentGroupProtocol
    );
    let malformed = Join {
        protocols: vec![(Arc::from("range"), Bytes::from_static(&[0]))],
        ..joining("", &[])
    };
    assert_eq!(
        refused(&mut world, malformed),
        GroupError::InconsistentGroupProtocol
    );
    let connect = Join {
        protocol_type: Arc::from("connect"),
        ..joining("", &[])
    };
    assert_eq!(
        refused(&mut world, connect),
        GroupError::InconsistentGroupProtocol
    );
    let hasty = Join {
        session_timeout_ms: 1,
        ..joining("", &[])
    };
    assert_eq!(
        refused(&mut world, hasty),
        GroupError::InvalidSessionTimeout
    );
}

#[test]
fn classic_join_is_rejected_when_migration_is_disabled() {
    let mut world = world_with(MigrationPolicy::Disabled);
    world.beat(join_heartbeat("new")).unwrap();
    let refused = world.join(joining("", &[])).unwrap_err();
    assert_eq!(refused.error, GroupError::InconsistentGroupProtocol);
}

#[test]
fn classic_requests_with_wrong_member_generation_or_protocol_are_rejected() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    assert_eq!(
        world.classic_beat("nobody", epoch),
        Err(GroupError::UnknownMemberId)
    );
    assert_eq!(
        world.classic_beat("new", epoch),
        Err(GroupError::UnknownMemberId)
    );
    assert_eq!(
        world.classic_beat(&old, epoch - 1),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(
        world.sync(&old, epoch - 1),
        Err(GroupError::IllegalGeneration)
    );
    let sync = Sync {
        identity: identity(&old, epoch),
        protocol_type: None,
        protocol_name: Some(Arc::from("other")),
        assignments: Vec::new(),
    };
    let refused = world.call(Request::Sync(sync));
    assert_eq!(
        refused,
        Reply::Sync(Err(GroupError::InconsistentGroupProtocol))
    );
}

#[test]
fn classic_member_that_does_not_rejoin_in_time_is_removed() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let old = classic_group(&mut world);
    let epoch = world.beat(join_heartbeat("new")).unwrap().member_epoch;
    for _ in 0..6 {
        let reply = world.classic_beat(&old, 1);
        assert_eq!(reply, Err(GroupError::RebalanceInProgress));
        world.beat(heartbeat_request("new", epoch)).unwrap();
        world.pass(Duration::from_secs(5));
    }
    assert_eq!(
        world.classic_beat(&old, 1),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn classic_member_that_does_not_sync_in_time_is_removed() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let old = classic_group(&mut world);
    let epoch = world.beat(join_heartbeat("new")).unwrap().member_epoch;
    world.join(joining(&old, &[0, 1])).unwrap();
    for _ in 0..6 {
        assert_eq!(world.classic_beat(&old, epoch), Ok(()));
        world.beat(heartbeat_request("new", epoch)).unwrap();
        world.pass(Duration::from_secs(5));
    }
    assert_eq!(
        world.classic_beat(&old, epoch),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn classic_member_keeps_its_own_session_timeout() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    world.pass(Duration::from_millis(9_999));
    assert_eq!(world.classic_beat(&old, epoch), Ok(()));
    world.pass(Duration::from_millis(10_000));
    assert_eq!(
        world.classic_beat(&old, epoch),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn leave_group_removes_members_of_either_protocol() {
    let mut world = world_with(MigrationPolicy::Upgrade);
    let (old, _) = mixed_group(&mut world);
    assert_eq!(
        world.leave("nobody", None),
        [Err(GroupError::UnknownMemberId)]
    );
    assert_eq!(world.leave(&old, None), [Ok(())]);
    let request = ConsumerHeartbeat {
        instance_id: Some(Arc::from("one")),
        ..join_heartbeat("static")
    };
    world.beat(request).unwrap();
    assert_eq!(
        world.leave("wrong", Some("one")),
        [Err(GroupError::FencedInstanceId)]
    );
    assert_eq!(world.leave("", Some("one")), [Ok(())]);
    assert_eq!(world.leave("new", None), [Ok(())]);
    assert_eq!(world.kind(), ("consumer", "Empty"));
    world.assert_state_matches_log();
}

#[test]
fn mixed_group_survives_a_coordinator_change() {
    let mut world = world_with(MigrationPolicy::Bidirectional);
    let (old, epoch) = mixed_group(&mut world);
    world.reload();
    assert_eq!(world.classic_beat(&old, epoch), Ok(()));
    assert!(world.beat(heartbeat_request("new", epoch)).is_ok());
    world.beat(heartbeat_request("new", -1)).unwrap();
    world.reload();
    assert_eq!(world.kind(), ("classic", "Stable"));
    assert_eq!(world.classic_beat(&old, world_epoch(&world)), Ok(()));
}

fn world_epoch(world: &Harness) -> i32 {
    let mut generations = world.log.iter().rev().filter_map(|record| match record {
        GroupRecord::Base(Record::ClassicGroup { value, .. }) => {
            value.as_ref().map(|value| value.generation)
        }
        _ => None,
    });
    generations.next().unwrap()
}

#[test]
fn empty_group_adopts_the_protocol_of_its_next_member() {
    let mut world = world_with(MigrationPolicy::Disabled);
    let old = classic_group(&mut world);
    world.leave(&old, None);
    assert_eq!(world.kind(), ("classic", "Empty"));
    world.beat(join_heartbeat("new")).unwrap();
    assert_eq!(world.kind(), ("consumer", "Stable"));
    world.beat(heartbeat_request("new", -1)).unwrap();
    let joined = world.join(joining("", &[])).unwrap();
    assert_eq!(joined.generation, 1);
    assert_eq!(world.kind().0, "classic");
    world
        .sync_with(&joined.member_id, 1, &[(&*joined.member_id, &[0])])
        .unwrap();
    world.assert_state_matches_log();
}
