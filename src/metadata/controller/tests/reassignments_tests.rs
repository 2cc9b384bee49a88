//! Reassignments of partitions from the first write to the last, and eligible leader replicas.

use super::elections_tests::fence;
use super::*;

/// A topic `t` of one partition on these brokers, of five, with a value of `min.insync.replicas`.
fn on(replicas: &[i32], min_isr: i32) -> Cluster {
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
    let reply = cluster.ask(Request::ReassignPartitions {
        topics: vec![("t".to_owned(), vec![partition])],
        allow_factor_change: true,
    });
    let Reply::ReassignPartitions(mut results) = reply else {
        panic!("not an answer to ReassignPartitions");
    };
    results.pop().expect("one answer")
}

/// The leader tells who is in sync.
fn in_sync(cluster: &mut Cluster, isr: &[i32]) {
    let topic = cluster.image().topic("t").expect("it exists").clone();
    let leader = topic.partitions[0].leader;
    let change = IsrChange {
        topic_id: topic.id,
        partition: 0,
        leader_epoch: topic.partitions[0].leader_epoch,
        partition_epoch: topic.partitions[0].partition_epoch,
        isr: isr.iter().map(|id| (BrokerId(*id), -1)).collect(),
    };
    let reply = cluster.ask(Request::AlterPartition {
        broker: leader,
        broker_epoch: cluster.image().brokers[&leader].broker_epoch,
        partitions: vec![change],
    });
    assert!(matches!(reply, Reply::AlterPartition(Ok(results)) if results[0].is_ok()));
}

/// Leader, leader epoch, replicas, replicas in sync, and what is special.
fn shown(cluster: &Cluster) -> String {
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
    assert_eq!(shown(&cluster), "1@0 2,3,1 [1,2] adding 3 removing 1");
    let before = cluster.log.len();
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(shown(&cluster), "2@1 2,3 [2,3]");
    assert_eq!(cluster.log.len() - before, 2, "in one write");
    assert_eq!(
        reassign(&mut cluster, None),
        Err(Refusal::NoReassignmentInProgress)
    );
}

#[test]
fn replicas_change_their_number_and_their_order() {
    let mut cluster = on(&[1], 1);
    assert_eq!(reassign(&mut cluster, Some(&[2, 1, 3])), Ok(()));
    in_sync(&mut cluster, &[1, 2]);
    assert_eq!(shown(&cluster), "1@0 2,1,3 [1,2] adding 2,3");
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(shown(&cluster), "1@0 2,1,3 [1,2,3]");
    assert_eq!(reassign(&mut cluster, Some(&[1, 2, 3])), Ok(()));
    assert_eq!(shown(&cluster), "1@0 1,2,3 [1,2,3]");
    in_sync(&mut cluster, &[1, 2]);
    assert_eq!(reassign(&mut cluster, Some(&[2, 3])), Ok(()));
    let waiting = "1@0 2,3,1 [1,2] removing 1";
    assert_eq!(shown(&cluster), waiting, "not fewer in sync than before");
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(shown(&cluster), "2@1 2,3 [2,3]");
}

#[test]
fn a_reassignment_is_cancelled_or_becomes_another_one_half_way() {
    let mut cluster = on(&[1, 2], 1);
    assert_eq!(reassign(&mut cluster, Some(&[3, 4])), Ok(()));
    in_sync(&mut cluster, &[1, 2, 3]);
    assert_eq!(
        shown(&cluster),
        "1@0 3,4,1,2 [1,2,3] adding 3,4 removing 1,2"
    );
    assert_eq!(reassign(&mut cluster, Some(&[5, 2])), Ok(()));
    assert_eq!(
        shown(&cluster),
        "1@0 5,2,3,4,1 [1,2,3] adding 5,3,4 removing 3,4,1"
    );
    let mut other = on(&[1, 2], 1);
    other.commit(&cluster.log[other.log.len()..]);
    assert_eq!(reassign(&mut other, None), Ok(()));
    assert_eq!(shown(&other), "1@1 2,1 [1,2]");
    in_sync(&mut cluster, &[1, 2, 3, 5]);
    assert_eq!(shown(&cluster), "5@1 5,2 [2,5]");
}

#[test]
fn what_only_new_replicas_have_is_not_given_up() {
    let mut cluster = on(&[1], 1);
    assert_eq!(reassign(&mut cluster, Some(&[2, 3])), Ok(()));
    in_sync(&mut cluster, &[1, 2]);
    fence(&mut cluster, 1, true);
    assert_eq!(shown(&cluster), "2@1 2,3,1 [2] adding 2,3 removing 1");
    let refused = reassign(&mut cluster, None);
    assert!(matches!(refused, Err(Refusal::InvalidReplicaAssignment(_))));
    in_sync(&mut cluster, &[2, 3]);
    assert_eq!(shown(&cluster), "2@2 2,3 [2,3]");
}

#[test]
fn replicas_that_go_are_not_the_last_ones_that_live() {
    let mut cluster = on(&[1], 2);
    assert_eq!(reassign(&mut cluster, Some(&[1, 2, 3])), Ok(()));
    in_sync(&mut cluster, &[1, 2]);
    fence(&mut cluster, 1, true);
    assert_eq!(shown(&cluster), "2@1 1,2,3 [2] adding 2,3 eligible 1");
    let refused = reassign(&mut cluster, None);
    assert!(matches!(refused, Err(Refusal::InvalidReplicaAssignment(_))));
    fence(&mut cluster, 1, false);
    assert_eq!(reassign(&mut cluster, None), Ok(()));
    assert_eq!(shown(&cluster), "1@2 1 [1]");
}

#[test]
fn who_drops_out_while_too_few_are_in_sync_may_lead() {
    let mut cluster = on(&[1, 2, 3], 2);
    fence(&mut cluster, 3, true);
    assert_eq!(shown(&cluster), "1@0 1,2,3 [1,2]");
    fence(&mut cluster, 2, true);
    assert_eq!(shown(&cluster), "1@0 1,2,3 [1] eligible 2");
    fence(&mut cluster, 1, true);
    assert_eq!(shown(&cluster), "-1@1 1,2,3 [1] eligible 2");
    fence(&mut cluster, 3, false);
    assert_eq!(
        shown(&cluster),
        "-1@1 1,2,3 [1] eligible 2",
        "3 may lack records"
    );
    fence(&mut cluster, 2, false);
    assert_eq!(shown(&cluster), "2@2 1,2,3 [2] eligible 1");
    cluster.ask(register(1, 2, true));
    assert_eq!(shown(&cluster), "2@2 1,2,3 [2] last known 1");
    in_sync(&mut cluster, &[2, 3]);
    assert_eq!(shown(&cluster), "2@2 1,2,3 [2,3]");
}

#[test]
fn the_last_one_in_sync_gives_way_to_an_eligible_one_after_an_unclean_stop() {
    let mut cluster = on(&[1, 2], 2);
    fence(&mut cluster, 2, true);
    fence(&mut cluster, 1, true);
    cluster.ask(register(1, 2, true));
    assert_eq!(shown(&cluster), "-1@1 1,2 [2] last known 1");
    cluster.ask(register(2, 2, true));
    assert_eq!(
        shown(&cluster),
        "2@2 1,2 [2] last known 1",
        "nobody has more"
    );
}

fn set(cluster: &mut Cluster, key: &str, value: &str) {
    let operation = ConfigOperation {
        key: key.to_owned(),
        operation: Operation::Set,
        value: Some(value.to_owned()),
    };
    cluster.ask(Request::AlterConfigs {
        resources: vec![(resource(ResourceKind::Topic, "t"), vec![operation])],
        replace: false,
        validate_only: false,
    });
}

#[test]
fn elections_follow_the_settings_of_a_topic() {
    let mut cluster = on(&[1, 2], 2);
    fence(&mut cluster, 2, true);
    assert_eq!(shown(&cluster), "1@0 1,2 [1] eligible 2");
    set(&mut cluster, "min.insync.replicas", "1");
    assert_eq!(
        shown(&cluster),
        "1@0 1,2 [1]",
        "the leader commits without 2"
    );
    fence(&mut cluster, 1, true);
    fence(&mut cluster, 2, false);
    assert_eq!(shown(&cluster), "-1@1 1,2 [1]");
    set(&mut cluster, "unclean.leader.election.enable", "true");
    assert_eq!(shown(&cluster), "2@2 1,2 [2]");
}

#[test]
fn preferred_leaders_come_back_a_thousand_at_a_time() {
    let mut cluster = Cluster::of(2);
    cluster.topic(NewTopic {
        assignments: (0..1500).map(|index| (index, ids(&[1, 2]))).collect(),
        ..topic("t", -1, -1)
    });
    fence(&mut cluster, 1, true);
    assert_eq!(
        cluster.ask(Request::BalanceLeaders),
        Reply::BalanceLeaders(false),
        "nobody is there to lead"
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
        let reply = cluster.ask(Request::BalanceLeaders);
        assert_eq!(reply, Reply::BalanceLeaders(more));
        let partitions = &cluster.image().topic("t").expect("it exists").partitions;
        let by_first = partitions.iter().filter(|each| each.leader.0 == 1);
        assert_eq!(by_first.count(), led);
    }
}

#[test]
fn a_reassignment_is_over_when_an_election_leaves_nothing_to_wait_for() {
    let mut cluster = on(&[1], 2);
    fence(&mut cluster, 1, true);
    assert_eq!(reassign(&mut cluster, Some(&[4])), Ok(()));
    set(&mut cluster, "unclean.leader.election.enable", "true");
    assert_eq!(shown(&cluster), "4@2 4 [4]");
}

#[test]
fn partitions_that_are_added_during_a_reassignment_have_as_many_replicas_as_it_leaves() {
    let mut cluster = on(&[1, 2], 1);
    assert_eq!(reassign(&mut cluster, Some(&[3, 4])), Ok(()));
    for (count, assignments) in [(2, None), (3, Some(vec![ids(&[4, 5])]))] {
        let topic = "t".to_owned();
        cluster.ask(Request::CreatePartitions {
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
