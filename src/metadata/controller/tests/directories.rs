use super::*;
use crate::image::PartitionImage;
use crate::lost_directory::lost_with;
use milena_wire::model::LeaderEpoch;
use milena_wire::model::{DirectoryId, LOST_DIRECTORY, TopicId};

const A: DirectoryId = Uuid([0xa; 16]);
const B: DirectoryId = Uuid([0xb; 16]);

/// Returns the registration of a broker with these directories.
fn with_directories(broker: i32, incarnation: u8, directories: &[DirectoryId]) -> Request {
    Request::RegisterBroker(BrokerRegistration {
        broker: BrokerId(broker),
        incarnation: Uuid([incarnation; 16]),
        endpoints: Vec::new(),
        rack: None,
        directories: directories.to_vec(),
        unclean: false,
        last_epoch: None,
        fenced: false,
    })
}

fn assign(epoch: i64, directory: DirectoryId, topic: TopicId, partitions: &[i32]) -> Request {
    Request::AssignDirectories {
        broker: BrokerId(1),
        broker_epoch: epoch,
        assignments: vec![(directory, vec![(topic, partitions.to_vec())])],
    }
}

fn change(epoch: i64, offline: &[DirectoryId], cordoned: &[DirectoryId]) -> Request {
    Request::ChangeDirectories {
        broker: BrokerId(1),
        broker_epoch: epoch,
        offline: offline.to_vec(),
        cordoned: cordoned.to_vec(),
    }
}

/// Formats the leader, leader epoch and directories of each partition.
fn describe(cluster: &Cluster, topic: &str) -> Vec<String> {
    let name = |directory: &DirectoryId| match *directory {
        A => "a",
        B => "b",
        LOST_DIRECTORY => "lost",
        Uuid::ZERO => "?",
        _ => "other",
    };
    let show = |partition: &PartitionImage| {
        let directories: Vec<&str> = partition.directories.iter().map(name).collect();
        format!(
            "{}@{} in {}",
            partition.leader,
            partition.leader_epoch,
            directories.join(",")
        )
    };
    let topic = cluster.image().topic(topic).expect("it exists");
    topic.partitions.iter().map(show).collect()
}

fn two_directories() -> (Cluster, TopicId) {
    let mut cluster = Cluster::of(0);
    cluster.submit(with_directories(1, 1, &[A, B]));
    let created = cluster.topic(topic("t", 2, 1));
    (cluster, created.id)
}

#[test]
fn a_broker_with_several_directories_reports_its_assignments() {
    let (mut cluster, id) = two_directories();
    assert_eq!(describe(&cluster, "t"), ["1@0 in ?", "1@0 in ?"]);
    cluster.submit(assign(1, A, id, &[0]));
    cluster.submit(assign(1, B, id, &[1, 7]));
    assert_eq!(describe(&cluster, "t"), ["1@0 in a", "1@0 in b"]);
    let before = cluster.log.len();
    cluster.submit(assign(1, A, id, &[0]));
    assert_eq!(
        cluster.log.len(),
        before,
        "an unchanged assignment writes no record"
    );
    let stale = cluster.submit(assign(0, B, id, &[0]));
    assert!(matches!(
        stale,
        Reply::AssignDirectories(Err(Refusal::StaleBrokerEpoch(_)))
    ));
    let copy = Image::of_records(&cluster.image().to_records());
    assert_eq!(copy.topics, cluster.image().topics);
}

#[test]
fn partitions_in_a_failed_directory_are_leaderless_until_it_returns() {
    let (mut cluster, id) = two_directories();
    cluster.submit(assign(1, A, id, &[0]));
    cluster.submit(assign(1, B, id, &[1]));
    cluster.submit(change(1, &[B], &[]));
    assert_eq!(describe(&cluster, "t"), ["1@0 in a", "-1@1 in b"]);
    cluster.submit(change(1, &[B], &[]));
    assert_eq!(
        describe(&cluster, "t")[1],
        "-1@1 in b",
        "a repeat is a no-op"
    );
    cluster.submit(with_directories(1, 2, &[A]));
    assert_eq!(describe(&cluster, "t"), ["1@1 in a", "-1@1 in b"]);
    cluster.submit(with_directories(1, 3, &[A, B]));
    assert_eq!(describe(&cluster, "t"), ["1@2 in a", "1@2 in b"]);
    cluster.submit(with_directories(1, 4, &[B]));
    assert_eq!(
        describe(&cluster, "t"),
        ["-1@4 in a", "1@3 in b"],
        "missing at a start"
    );
}

#[test]
fn an_unassigned_replica_counts_as_lost_when_its_broker_loses_any_directory() {
    for loss in [change(1, &[B], &[]), with_directories(1, 2, &[A])] {
        let mut cluster = Cluster::of(0);
        cluster.submit(with_directories(1, 1, &[A, B]));
        cluster.submit(with_directories(2, 1, &[A, B]));
        let id = cluster.topic(topic("t", 1, 2)).id;
        cluster.submit(loss);
        let partition = |cluster: &Cluster| cluster.image().topics[&id].partitions[0].clone();
        let lost = partition(&cluster);
        assert_eq!(lost.directory_of(BrokerId(1)), lost_with(B));
        assert_eq!(*lost.isr, [BrokerId(2)]);
        let epoch = cluster.image().brokers[&BrokerId(1)].broker_epoch;
        cluster.submit(assign(epoch, A, id, &[0]));
        assert_eq!(partition(&cluster).directory_of(BrokerId(1)), A);
    }
}

#[test]
fn the_mark_of_an_unassigned_replica_names_a_directory_until_a_second_one_is_lost() {
    const C: DirectoryId = Uuid([0xc; 16]);
    let marks_after = |restarts: &[&[DirectoryId]]| {
        let mut cluster = Cluster::of(0);
        cluster.submit(with_directories(1, 1, &[A, B, C]));
        cluster.submit(with_directories(2, 1, &[A]));
        let id = cluster.topic(topic("t", 1, 2)).id;
        // Broker 1 is left as the last ISR member.
        cluster.submit(with_directories(2, 2, &[B]));
        for (directories, incarnation) in restarts.iter().zip(2..) {
            cluster.submit(with_directories(1, incarnation, directories));
        }
        cluster.image().topics[&id].partitions[0].directory_of(BrokerId(1))
    };
    assert_eq!(marks_after(&[&[A, C], &[A, B, C], &[A, C]]), lost_with(B));
    assert_eq!(marks_after(&[&[A, C], &[A, B]]), LOST_DIRECTORY);
    assert_eq!(marks_after(&[&[A]]), LOST_DIRECTORY);
}

#[test]
fn a_replica_found_in_another_directory_leads_again_but_a_lost_one_does_not() {
    let (mut cluster, id) = two_directories();
    cluster.submit(assign(1, B, id, &[0, 1]));
    cluster.submit(with_directories(1, 2, &[A]));
    assert_eq!(describe(&cluster, "t"), ["-1@2 in b", "-1@2 in b"]);
    cluster.submit(assign(2, A, id, &[0]));
    cluster.submit(assign(2, LOST_DIRECTORY, id, &[1]));
    assert_eq!(describe(&cluster, "t"), ["1@3 in a", "-1@2 in lost"]);
    cluster.submit(with_directories(1, 3, &[A, B]));
    assert_eq!(
        describe(&cluster, "t")[1],
        "-1@2 in lost",
        "the broker has not reported the replica's directory"
    );
    cluster.submit(assign(3, B, id, &[1]));
    assert_eq!(describe(&cluster, "t")[1], "1@3 in b");
}

#[test]
fn a_directory_failure_moves_leadership_to_another_replica() {
    let mut cluster = Cluster::of(0);
    cluster.submit(with_directories(1, 1, &[A, B]));
    cluster.submit(register(2, 1, false));
    let created = cluster.topic(NewTopic {
        assignments: vec![(0, ids(&[1, 2]))],
        ..topic("t", -1, -1)
    });
    cluster.submit(assign(1, B, created.id, &[0]));
    cluster.submit(change(1, &[B], &[]));
    assert_eq!(describe(&cluster, "t"), ["2@1 in b,other"]);
    let change = IsrChange {
        topic_id: created.id,
        partition: 0,
        leader_epoch: LeaderEpoch(1),
        partition_epoch: 2,
        isr: vec![(BrokerId(2), -1), (BrokerId(1), -1)],
    };
    let reply = cluster.submit(Request::AlterPartition {
        broker: BrokerId(2),
        broker_epoch: 2,
        partitions: vec![change],
    });
    let Reply::AlterPartition(Ok(results)) = reply else {
        panic!("{reply:?}");
    };
    let refused = &results[0];
    assert!(
        matches!(refused, Err(Refusal::IneligibleReplica(_))),
        "{refused:?}"
    );
}

#[test]
fn a_broker_whose_directories_are_all_cordoned_takes_no_new_replicas() {
    let (mut cluster, _) = two_directories();
    cluster.submit(change(1, &[], &[A]));
    cluster.topic(topic("u", 1, 1));
    cluster.submit(change(1, &[], &[A, B]));
    let refused = cluster.create(vec![topic("v", 1, 1)]).remove(0);
    let Err(Refusal::InvalidReplicationFactor(why)) = refused else {
        panic!("not refused for its replicas: {refused:?}");
    };
    assert!(why.contains("all their log directories cordoned"), "{why}");
    let copy = Image::of_records(&cluster.image().to_records());
    assert_eq!(copy.brokers, cluster.image().brokers);
    cluster.submit(change(1, &[], &[]));
    cluster.topic(topic("v", 1, 1));
}

#[test]
fn a_replica_whose_directory_was_replaced_is_not_an_eligible_leader() {
    let mut cluster = Cluster::of(3);
    let created = cluster.topic(NewTopic {
        assignments: vec![(0, ids(&[1, 2, 3]))],
        configs: vec![("min.insync.replicas".to_owned(), Some("3".to_owned()))],
        ..topic("t", -1, -1)
    });
    elections::fence(&mut cluster, 2, true);
    let eligible = |cluster: &Cluster| {
        let topic = cluster.image().topic("t").expect("it exists");
        topic.partitions[0].special().eligible.clone()
    };
    assert_eq!(eligible(&cluster), ids(&[2]));
    cluster.submit(with_directories(2, 2, &[A]));
    assert_eq!(eligible(&cluster), []);
    let topic = cluster.image().topic("t").expect("it exists");
    let last_known = &topic.partitions[0].special().last_known;
    assert_eq!(*last_known, [], "its disk may be empty");
    cluster.submit(Request::AssignDirectories {
        broker: BrokerId(2),
        broker_epoch: 4,
        assignments: vec![(A, vec![(created.id, vec![0])])],
    });
    for broker in [1, 3] {
        elections::fence(&mut cluster, broker, true);
    }
    assert!(
        describe(&cluster, "t")[0].starts_with("-1@"),
        "2 may lack records"
    );
}
