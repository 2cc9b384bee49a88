//! Requested elections and reassignments, compared with the responses of Kafka 4.4.0.

use super::*;

pub(super) fn elect(cluster: &mut Cluster, election: Election, partitions: &[i32]) -> Vec<String> {
    let request = Request::ElectLeaders {
        election,
        topics: Some(vec![("t".to_owned(), partitions.to_vec())]),
    };
    let Reply::ElectLeaders(mut elections) = cluster.submit(request) else {
        panic!("not a reply to ElectLeaders");
    };
    let (_, results) = elections.pop().expect("one topic");
    let describe = |(_, result): (i32, Result<(), Refusal>)| match result {
        Ok(()) => "elected".to_owned(),
        Err(refusal) => format!("{refusal:?}"),
    };
    results.into_iter().map(describe).collect()
}

pub(super) fn fence(cluster: &mut Cluster, broker: i32, fenced: bool) {
    cluster.submit(Request::FenceBroker {
        broker: BrokerId(broker),
        fenced,
    });
}

/// Returns the leader and ISR of partition `t-0`.
fn state(cluster: &Cluster) -> (i32, Vec<i32>) {
    let topic = cluster.image().topic("t").expect("it exists");
    let partition = &topic.partitions[0];
    let isr = partition.isr.iter().map(|id| id.0).collect();
    (partition.leader.0, isr)
}

fn replicated(brokers: &[i32]) -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.topic(NewTopic {
        assignments: vec![(0, ids(brokers))],
        ..topic("t", -1, -1)
    });
    cluster
}

#[test]
fn a_preferred_election_needs_the_first_replica_in_the_isr() {
    use Election::Preferred;
    let mut cluster = replicated(&[2, 3]);
    assert_eq!(elect(&mut cluster, Preferred, &[0]), ["ElectionNotNeeded"]);
    fence(&mut cluster, 2, true);
    let unavailable = ["PreferredLeaderNotAvailable"];
    assert_eq!(elect(&mut cluster, Preferred, &[0]), unavailable);
    fence(&mut cluster, 2, false);
    assert_eq!(elect(&mut cluster, Preferred, &[0]), unavailable);
    let topic = cluster.image().topic("t").expect("it exists").clone();
    cluster.commit(&[MetadataRecord::PartitionChange {
        topic_id: topic.id,
        partition: 0,
        isr: Some(ids(&[3, 2])),
        leader: None,
        replicas: None,
    }]);
    assert_eq!(elect(&mut cluster, Preferred, &[0]), ["elected"]);
    assert_eq!(state(&cluster), (2, vec![3, 2]));
}

#[test]
fn an_unclean_election_gives_a_partition_without_a_leader_any_live_replica() {
    use Election::Unclean;
    let mut cluster = replicated(&[2, 3]);
    assert_eq!(elect(&mut cluster, Unclean, &[0]), ["ElectionNotNeeded"]);
    fence(&mut cluster, 3, true);
    fence(&mut cluster, 2, true);
    assert_eq!(state(&cluster), (-1, vec![2]));
    let unavailable = ["EligibleLeadersNotAvailable"];
    assert_eq!(elect(&mut cluster, Unclean, &[0]), unavailable);
    fence(&mut cluster, 3, false);
    assert_eq!(state(&cluster), (-1, vec![2]), "3 may lack records");
    assert_eq!(elect(&mut cluster, Unclean, &[0]), ["elected"]);
    assert_eq!(state(&cluster), (3, vec![3]));
}

#[test]
fn electing_all_partitions_omits_those_that_need_no_election() {
    let mut cluster = replicated(&[2, 3]);
    let mut all = || {
        let request = Request::ElectLeaders {
            election: Election::Preferred,
            topics: None,
        };
        cluster.submit(request)
    };
    assert_eq!(
        all(),
        Reply::ElectLeaders(vec![("t".to_owned(), Vec::new())])
    );
    fence(&mut cluster, 2, true);
    assert_eq!(elect(&mut cluster, Election::Preferred, &[9]).len(), 1);
}

#[test]
fn electing_all_partitions_sorts_results_by_topic() {
    let mut cluster = replicated(&[2, 3]);
    for name in ["z", "c", "x", "a", "y", "b"] {
        cluster.topic(topic(name, 1, 1));
    }
    let request = Request::ElectLeaders {
        election: Election::Preferred,
        topics: None,
    };
    let Reply::ElectLeaders(elections) = cluster.submit(request) else {
        panic!("not a reply to ElectLeaders");
    };
    let names: Vec<_> = elections.into_iter().map(|(topic, _)| topic).collect();
    assert_eq!(names, ["a", "b", "c", "t", "x", "y", "z"]);
}

#[test]
fn an_invalid_reassignment_changes_nothing() {
    let mut cluster = replicated(&[2]);
    let mut reassign = |topic: &str, partition: i32, replicas: Option<&[i32]>| {
        let partition = Reassignment {
            partition,
            replicas: replicas.map(ids),
        };
        let plan = cluster.plan(Request::ReassignPartitions {
            topics: vec![(topic.to_owned(), vec![partition])],
            allow_factor_change: false,
        });
        assert!(plan.records.is_empty());
        let Reply::ReassignPartitions(mut results) = plan.reply else {
            panic!("not a reply to ReassignPartitions");
        };
        results.pop().expect("one result")
    };
    assert_eq!(reassign("t", 0, Some(&[2])), Ok(()));
    assert_eq!(
        reassign("t", 0, None),
        Err(Refusal::NoReassignmentInProgress)
    );
    for replicas in [&[][..], &[2, 2], &[9], &[-1]] {
        let refused = reassign("t", 0, Some(replicas));
        let is_assignment = matches!(refused, Err(Refusal::InvalidReplicaAssignment(_)));
        assert!(is_assignment, "{replicas:?}: {refused:?}");
    }
    let other_factor = reassign("t", 0, Some(&[2, 3]));
    assert_eq!(
        other_factor,
        Err(Refusal::InvalidReplicationFactor(
            "The replication factor is changed from 1 to 2".to_owned()
        ))
    );
    for (topic, partition) in [("t", 9), ("t", -1), ("nosuch", 0)] {
        let refused = reassign(topic, partition, Some(&[2]));
        let is_unknown = matches!(refused, Err(Refusal::UnknownTopicOrPartition(_)));
        assert!(is_unknown, "{topic}-{partition}: {refused:?}");
    }
}
