//! Partition reassignments and eligible leader replicas.

use super::elections::fence;
use super::unclean_recovery::report;
use super::*;
use milena_wire::model::Timestamp;

/// Creates five brokers and a single-partition topic `t` with these replicas and
/// `min.insync.replicas`.
pub(super) fn on(replicas: &[i32], min_isr: i32) -> Cluster {
    let mut cluster = Cluster::of(5);
    cluster.topic(NewTopic {
        assignments: vec![(0, ids(replicas))],
        configs: vec![("min.insync.replicas".to_owned(), Some(min_isr.to_string()))],
        ..topic("t", -1, -1)
    });
    cluster
}

fn reassign(cluster: &mut Cluster, replicas: Option<&[i32]>) -> Result<(), Refusal> {
    let partition = Reassignment {
        partition: 0,
        replicas: replicas.map(ids),
    };
    let reply = cluster.submit(Request::ReassignPartitions {
        topics: vec![("t".to_owned(), vec![partition])],
        allow_factor_change: true,
    });
    let Reply::ReassignPartitions(mut results) = reply else {
        panic!("not a reply to ReassignPartitions");
    };
    results.pop().expect("one result")
}

/// Sends an AlterPartition request from the leader.
pub(super) fn alter_isr(cluster: &mut Cluster, isr: &[i32]) {
    let topic = cluster.image().topic("t").expect("it exists").clone();
    let leader = topic.partitions[0].leader;
    let change = IsrChange {
        topic_id: topic.id,
        partition: 0,
        leader_epoch: topic.partitions[0].leader_epoch,
        partition_epoch: topic.partitions[0].partition_epoch,
        isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
    };
    let reply = cluster.submit(Request::AlterPartition {
        broker: leader,
        broker_epoch: cluster.image().brokers[&leader].broker_epoch,
        partitions: vec![change],
    });
    assert!(matches!(reply, Reply::AlterPartition(Ok(results)) if results[0].is_ok()));
}

/// Formats the leader, leader epoch, replicas, ISR, reassignment and eligible replicas.
pub(super) fn describe(cluster: &Cluster) -> String {
    let partition = &cluster.image().topic("t").expect("it exists").partitions[0];
    let list = |ids: &[BrokerId]| {
        let ids: Vec<String> = ids.iter().map(BrokerId::to_string).collect();
        ids.join(",")
    };
    let special = partition.special();
    let mut text = format!(
        "{}@{} {} [{}]",
        partition.leader,
        partition.leader_epoch,
        list(&partition.replicas),
        list(&partition.isr)
    );
    for (name, ids) in [
        ("adding", &special.adding),
        ("removing", &special.removing),
        ("eligible", &special.eligible),
        ("last known", &special.last_known),
    ] {
        if !ids.is_empty() {
            text += &format!(" {name} {}", list(ids));
        }
    }
    text
}

#[test]
fn a_partition_has_its_new_replicas_once_they_are_in_sync() {
    let mut cluster = on(&[1, 2], 1);
    assert_eq!(reassign(&mut cluster, Some(&[2, 3])), Ok(()));
    assert_eq!(describe(&cluster), "1@0 2,3,1 [1,2] adding 3 removing 1");
    let before = cluster.log.len();
    alter_isr(&mut cluster, &[1, 2, 3]);
    assert_eq!(describe(&cluster), "2@1 2,3 [2,3]");
    assert_eq!(cluster.log.len() - before, 2, "in one write");
    assert_eq!(
        reassign(&mut cluster, None),
        Err(Refusal::NoReassignmentInProgress)
    );
}

#[test]
fn a_reassignment_can_change_replica_count_and_order() {
    let mut cluster = on(&[1], 1);
    assert_eq!(reassign(&mut cluster, Some(&[2, 1, 3])), Ok(()));
    alter_isr(&mut cluster, &[1, 2]);
    assert_eq!(describe(&cluster), "1@0 2,1,3 [1,2] adding 2,3");
    alter_isr(&mut cluster, &[1, 2, 3]);
    assert_eq!(describe(&cluster), "1@0 2,1,3 [1,2,3]");
    assert_eq!(reassign(&mut cluster, Some(&[1, 2, 3])), Ok(()));
    assert_eq!(describe(&cluster), "1@0 1,2,3 [1,2,3]");
    alter_isr(&mut cluster, &[1, 2]);
    assert_eq!(reassign(&mut cluster, Some(&[2, 3])), Ok(()));
    let waiting = "1@0 2,3,1 [1,2] removing 1";
    assert_eq!(describe(&cluster), waiting, "the ISR must not shrink");
    alter_isr(&mut cluster, &[1, 2, 3]);
    assert_eq!(describe(&cluster), "2@1 2,3 [2,3]");
}

#[test]
fn a_reassignment_in_progress_can_be_cancelled_or_replaced() {
    let mut cluster = on(&[1, 2], 1);
    assert_eq!(reassign(&mut cluster, Some(&[3, 4])), Ok(()));
    alter_isr(&mut cluster, &[1, 2, 3]);
    assert_eq!(
        describe(&cluster),
        "1@0 3,4,1,2 [1,2,3] adding 3,4 removing 1,2"
    );
    assert_eq!(reassign(&mut cluster, Some(&[5, 2])), Ok(()));
    assert_eq!(
        describe(&cluster),
        "1@0 5,2,3,4,1 [1,2,3] adding 5,3,4 removing 3,4,1"
    );
    let mut other = on(&[1, 2], 1);
    other.commit(&cluster.log[other.log.len()..]);
    assert_eq!(reassign(&mut other, None), Ok(()));
    assert_eq!(describe(&other), "1@1 2,1 [1,2]");
    alter_isr(&mut cluster, &[1, 2, 3, 5]);
    assert_eq!(describe(&cluster), "5@1 5,2 [2,5]");
}

#[test]
fn cancelling_fails_if_only_adding_replicas_are_in_sync() {
    let mut cluster = on(&[1], 1);
    assert_eq!(reassign(&mut cluster, Some(&[2, 3])), Ok(()));
    alter_isr(&mut cluster, &[1, 2]);
    fence(&mut cluster, 1, true);
    assert_eq!(describe(&cluster), "2@1 2,3,1 [2] adding 2,3 removing 1");
    let refused = reassign(&mut cluster, None);
    assert!(matches!(refused, Err(Refusal::InvalidReplicaAssignment(_))));
    alter_isr(&mut cluster, &[2, 3]);
    assert_eq!(describe(&cluster), "2@2 2,3 [2,3]");
}

#[test]
fn cancelling_needs_a_live_original_replica() {
    let mut cluster = on(&[1, 2], 2);
    assert_eq!(reassign(&mut cluster, Some(&[1, 2, 3, 4])), Ok(()));
    alter_isr(&mut cluster, &[1, 2, 3]);
    alter_isr(&mut cluster, &[1, 3]);
    fence(&mut cluster, 1, true);
    assert_eq!(describe(&cluster), "3@1 1,2,3,4 [3] adding 3,4 eligible 1");
    let refused = reassign(&mut cluster, None);
    assert!(matches!(refused, Err(Refusal::InvalidReplicaAssignment(_))));
    fence(&mut cluster, 1, false);
    assert_eq!(reassign(&mut cluster, None), Ok(()));
    assert_eq!(describe(&cluster), "1@2 1,2 [1]");
}

#[test]
fn after_a_quorum_recovery_a_lost_broker_does_not_keep_others_out_of_the_isr() {
    let mut cluster = on(&[1, 2, 3], 2);
    alter_isr(&mut cluster, &[1, 2]);
    let recovered = crate::recovery::recovered_records(cluster.image(), Timestamp(0));
    cluster
        .controller
        .handle_loaded(Image::of_records(&recovered));
    // An earlier release elects a leader without changing the ISR.
    let unfence = |id| MetadataRecord::FenceBroker {
        id: BrokerId(id),
        fenced: false,
    };
    let election = MetadataRecord::PartitionChange {
        topic_id: cluster.image().topic("t").unwrap().id,
        partition: 0,
        isr: None,
        leader: Some(BrokerId(1)),
        replicas: None,
    };
    cluster.commit(&[unfence(1), election, unfence(3)]);
    alter_isr(&mut cluster, &[1, 2, 3]);
    assert_eq!(describe(&cluster), "1@100001 1,2,3 [1,3]");
}

#[test]
fn a_handover_from_a_leader_in_maintenance_is_not_an_unclean_election() {
    let mut cluster = on(&[1, 2], 1);
    alter_isr(&mut cluster, &[1]);
    cluster.commit(&[MetadataRecord::BrokerMode {
        id: BrokerId(1),
        mode: crate::records::BrokerMode::Maintenance,
    }]);
    let before = cluster.image().clone();
    let written = cluster.log.len();
    alter_isr(&mut cluster, &[1, 2]);
    assert_eq!(describe(&cluster), "2@1 1,2 [1,2]");
    assert_eq!(UncleanElection::of(&before, &cluster.log[written]), None);
}

#[test]
fn a_new_replica_that_leaves_a_sufficient_isr_does_not_become_eligible() {
    let mut cluster = on(&[1], 2);
    assert_eq!(reassign(&mut cluster, Some(&[1, 2, 3])), Ok(()));
    alter_isr(&mut cluster, &[1, 2]);
    fence(&mut cluster, 2, true);
    assert_eq!(describe(&cluster), "1@0 1,2,3 [1] adding 2,3");
}

#[test]
fn a_replica_that_leaves_the_isr_below_min_isr_stays_eligible() {
    let mut cluster = on(&[1, 2, 3], 2);
    fence(&mut cluster, 3, true);
    assert_eq!(describe(&cluster), "1@0 1,2,3 [1,2]");
    fence(&mut cluster, 2, true);
    assert_eq!(describe(&cluster), "1@0 1,2,3 [1] eligible 2");
    fence(&mut cluster, 1, true);
    assert_eq!(describe(&cluster), "-1@1 1,2,3 [1] eligible 2");
    fence(&mut cluster, 3, false);
    assert_eq!(
        describe(&cluster),
        "-1@1 1,2,3 [1] eligible 2",
        "3 may lack records"
    );
    fence(&mut cluster, 2, false);
    assert_eq!(describe(&cluster), "2@2 1,2,3 [2] eligible 1");
    cluster.submit(register(1, 2, true));
    assert_eq!(describe(&cluster), "2@2 1,2,3 [2] last known 1");
    alter_isr(&mut cluster, &[2, 3]);
    assert_eq!(describe(&cluster), "2@2 1,2,3 [2,3]");
}

#[test]
fn an_eligible_replica_replaces_the_last_isr_member_after_an_unclean_stop() {
    let mut cluster = on(&[1, 2], 2);
    fence(&mut cluster, 2, true);
    fence(&mut cluster, 1, true);
    cluster.submit(register(1, 2, true));
    assert_eq!(describe(&cluster), "-1@1 1,2 [2] last known 1");
    cluster.submit(register(2, 2, true));
    assert_eq!(describe(&cluster), "-1@1 1,2 [2] last known 1,2");
}

pub(super) fn set(cluster: &mut Cluster, key: &str, value: &str) {
    let operation = ConfigOperation {
        key: key.to_owned(),
        operation: Operation::Set,
        value: Some(value.to_owned()),
    };
    cluster.submit(Request::AlterConfigs {
        resources: vec![(resource(ResourceKind::Topic, "t"), vec![operation])],
        replace: false,
        validate_only: false,
    });
}

#[test]
fn elections_follow_the_settings_of_a_topic() {
    let mut cluster = on(&[1, 2], 2);
    fence(&mut cluster, 2, true);
    assert_eq!(describe(&cluster), "1@0 1,2 [1] eligible 2");
    set(&mut cluster, "min.insync.replicas", "1");
    assert_eq!(
        describe(&cluster),
        "1@0 1,2 [1]",
        "the leader commits without 2"
    );
    fence(&mut cluster, 1, true);
    fence(&mut cluster, 2, false);
    assert_eq!(describe(&cluster), "-1@1 1,2 [1]");
    set(&mut cluster, "unclean.leader.election.enable", "true");
    report(&mut cluster, 2, Some((0, 10)));
    assert_eq!(describe(&cluster), "2@2 1,2 [2]");
}

#[test]
fn leader_rebalancing_elects_at_most_a_thousand_per_round() {
    let mut cluster = Cluster::of(2);
    cluster.topic(NewTopic {
        assignments: (0..1500).map(|index| (index, ids(&[1, 2]))).collect(),
        ..topic("t", -1, -1)
    });
    fence(&mut cluster, 1, true);
    assert_eq!(
        cluster.submit(Request::BalanceLeaders),
        Reply::BalanceLeaders(false),
        "the preferred replica is fenced"
    );
    fence(&mut cluster, 1, false);
    let topic = cluster.image().topic("t").expect("it exists").id;
    let catch_up = |partition| MetadataRecord::PartitionChange {
        topic_id: topic,
        partition,
        isr: Some(ids(&[2, 1])),
        leader: None,
        replicas: None,
    };
    let caught_up: Vec<_> = (0..1500).map(catch_up).collect();
    cluster.commit(&caught_up);
    for (led, more) in [(1000, true), (1500, false), (1500, false)] {
        let reply = cluster.submit(Request::BalanceLeaders);
        assert_eq!(reply, Reply::BalanceLeaders(more));
        let partitions = &cluster.image().topic("t").expect("it exists").partitions;
        let by_first = partitions.iter().filter(|each| each.leader.0 == 1);
        assert_eq!(by_first.count(), led);
    }
}

#[test]
fn an_election_can_complete_a_reassignment() {
    let mut cluster = on(&[1], 2);
    fence(&mut cluster, 1, true);
    assert_eq!(reassign(&mut cluster, Some(&[4])), Ok(()));
    set(&mut cluster, "unclean.leader.election.enable", "true");
    report(&mut cluster, 4, Some((0, 10)));
    assert_eq!(describe(&cluster), "4@2 4 [4]");
}

#[test]
fn partitions_added_during_a_reassignment_use_the_target_replication_factor() {
    let mut cluster = on(&[1, 2], 1);
    assert_eq!(reassign(&mut cluster, Some(&[3, 4])), Ok(()));
    for (count, assignments) in [(2, None), (3, Some(vec![ids(&[4, 5])]))] {
        let topic = "t".to_owned();
        cluster.submit(Request::CreatePartitions {
            topics: vec![NewPartitions {
                topic,
                count,
                assignments,
            }],
            validate_only: false,
        });
    }
    let partitions = cluster.image().topic("t").unwrap().partitions.iter();
    let factors: Vec<_> = partitions.map(|it| it.replicas.len()).collect();
    assert_eq!(factors, [4, 2, 2]);
}
