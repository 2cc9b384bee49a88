//! Elections among replicas of which none is known to have every committed record.

use super::elections::{elect, fence};
use super::reassignments::{alter_isr, describe, on, set};
use super::*;
use milena_wire::model::election::{ElectionPlan, LogEnd, ReplicaState};
use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

/// Reports the last epoch and the end offset of all replicas of a broker, or that they are lost.
pub(super) fn report(cluster: &mut Cluster, broker: i32, end: Option<(i32, i64)>) {
    let broker = BrokerId(broker);
    let log_end = end.map(|(epoch, offset)| LogEnd {
        last_epoch: (offset > 0).then_some(LeaderEpoch(epoch)),
        end_offset: Offset(offset),
        high_watermark: Offset::ZERO,
    });
    let topics = cluster.image().topics.values();
    let mut replicas: Vec<ReportedReplica> = topics
        .map(|topic| ReportedReplica {
            partition: (topic.id, 0),
            leader_epoch: topic.partitions[0].leader_epoch,
            log_end,
        })
        .collect();
    replicas.sort_by_key(|replica| replica.partition);
    cluster.submit(Request::ReportLogEnds(LogEndReport {
        broker,
        broker_epoch: cluster.image().brokers[&broker].broker_epoch,
        replicas,
    }));
}

fn leader(cluster: &Cluster) -> i32 {
    cluster.image().topic("t").unwrap().partitions[0].leader.0
}

fn pass(cluster: &mut Cluster, seconds: u32) {
    for _ in 0..seconds {
        cluster.submit(Request::AdvanceElections);
    }
}

fn plan(cluster: &mut Cluster) -> ElectionPlan {
    let Reply::PlanElections(mut plans) = cluster.submit(Request::PlanElections { topic: None })
    else {
        panic!("not a reply to PlanElections");
    };
    plans
        .partitions
        .pop()
        .expect("a partition without a leader")
}

/// Restarts a broker with a new log directory.
fn replace_disk(cluster: &mut Cluster, broker: i32) {
    let Request::RegisterBroker(registration) = register(broker, 9, false) else {
        panic!("not a registration");
    };
    cluster.submit(Request::RegisterBroker(BrokerRegistration {
        directories: vec![Uuid([0xee; 16])],
        ..registration
    }));
}

/// Returns a partition on brokers 1 to 4 whose only ISR member, broker 4, is down.
fn without_isr() -> Cluster {
    let mut cluster = on(&[4, 1, 2, 3], 1);
    alter_isr(&mut cluster, &[4]);
    fence(&mut cluster, 4, true);
    cluster
}

/// Returns a partition whose brokers have all lost power. Broker 3 was the last in the ISR.
fn after_power_loss(returning: &[i32]) -> Cluster {
    let mut cluster = on(&[1, 2, 3], 1);
    (1..=3).for_each(|broker| fence(&mut cluster, broker, true));
    for broker in returning {
        cluster.submit(register(*broker, 2, true));
    }
    cluster
}

#[test]
fn a_requested_election_chooses_the_latest_epoch_and_then_the_greatest_offset() {
    for (ends, expected) in [
        ([(0, 0), (0, 0), (0, 99)], 3),
        ([(0, 50), (0, 99), (0, 70)], 2),
        ([(0, 99), (0, 70), (1, 60)], 3),
        ([(1, 60), (1, 60), (1, 60)], 1),
    ] {
        let mut cluster = without_isr();
        for (broker, end) in (1..).zip(ends) {
            report(&mut cluster, broker, Some(end));
        }
        pass(&mut cluster, 100);
        assert_eq!(plan(&mut cluster).leader, Some(BrokerId(expected)));
        assert_eq!(leader(&cluster), -1, "only an operator accepts the loss");
        assert_eq!(elect(&mut cluster, Election::Unclean, &[0]), ["elected"]);
        assert_eq!(leader(&cluster), expected);
    }
}

#[test]
fn the_plan_shows_what_each_replica_lacks() {
    let mut cluster = without_isr();
    report(&mut cluster, 1, Some((0, 40)));
    report(&mut cluster, 2, Some((0, 99)));
    let plan = plan(&mut cluster);
    let logs = plan.candidates.iter().map(|it| it.state.log_end());
    let missing: Vec<_> = logs.map(|log| Some(plan.missing_offsets(log?))).collect();
    assert_eq!(missing, [None, Some(59), Some(0), None]);
    assert_eq!(plan.candidates[0].state, ReplicaState::Fenced);
    assert_eq!(plan.candidates[3].state, ReplicaState::Unreported);
}

#[test]
fn a_request_awaits_the_reports_of_this_registration_and_leader_epoch() {
    let mut cluster = on(&[4, 1], 1);
    let request = Request::ElectLeaders {
        election: Election::Unclean,
        topics: None,
    };
    alter_isr(&mut cluster, &[4]);
    report(&mut cluster, 1, Some((0, 10)));
    assert!(!cluster.controller.awaits_reports(&request));
    fence(&mut cluster, 4, true);
    assert!(cluster.controller.awaits_reports(&request));
    report(&mut cluster, 1, Some((0, 10)));
    assert!(!cluster.controller.awaits_reports(&request));
    cluster.submit(register(1, 2, true));
    assert!(cluster.controller.awaits_reports(&request));
}

#[test]
fn an_automatic_election_waits_for_every_live_replica_but_not_for_ever() {
    for (reports, expected) in [(true, 2), (false, 3)] {
        let mut cluster = without_isr();
        set(&mut cluster, "unclean.leader.election.enable", "true");
        report(&mut cluster, 1, Some((0, 10)));
        report(&mut cluster, 2, Some((0, 20)));
        pass(&mut cluster, 4);
        assert_eq!(leader(&cluster), -1);
        if reports {
            report(&mut cluster, 3, Some((0, 15)));
        } else {
            pass(&mut cluster, 1);
        }
        assert_eq!(leader(&cluster), expected);
    }
}

#[test]
fn brokers_that_never_report_are_elected_in_replica_order() {
    let mut cluster = without_isr();
    set(&mut cluster, "unclean.leader.election.enable", "true");
    pass(&mut cluster, 6);
    assert_eq!(leader(&cluster), 1);
}

#[test]
fn an_automatic_election_of_an_empty_replica_waits_for_those_that_are_down() {
    let mut cluster = without_isr();
    set(&mut cluster, "unclean.leader.election.enable", "true");
    (1..=3).for_each(|broker| report(&mut cluster, broker, Some((0, 0))));
    pass(&mut cluster, 59);
    assert_eq!(leader(&cluster), -1);
    pass(&mut cluster, 1);
    assert_eq!(leader(&cluster), 1);
}

#[test]
fn after_a_power_loss_the_most_complete_replica_leads_instead_of_the_last_in_the_isr() {
    let mut cluster = after_power_loss(&[3, 2]);
    report(&mut cluster, 3, Some((0, 50)));
    report(&mut cluster, 2, Some((0, 70)));
    pass(&mut cluster, 30);
    assert_eq!(describe(&cluster), "-1@3 1,2,3 [3] last known 3");
    cluster.submit(register(1, 2, true));
    pass(&mut cluster, 2);
    assert_eq!(leader(&cluster), -1, "broker 1 has not reported yet");
    report(&mut cluster, 1, Some((0, 90)));
    assert_eq!(describe(&cluster), "1@4 1,2,3 [1]");
}

#[test]
fn a_replica_that_stays_down_delays_that_election_for_a_minute() {
    let mut cluster = after_power_loss(&[3, 2]);
    report(&mut cluster, 3, Some((0, 70)));
    report(&mut cluster, 2, Some((0, 70)));
    pass(&mut cluster, 59);
    assert_eq!(leader(&cluster), -1);
    pass(&mut cluster, 1);
    assert_eq!(leader(&cluster), 3);
}

#[test]
fn that_election_needs_the_last_isr_member_which_stays_unverified_through_clean_restarts() {
    let mut cluster = after_power_loss(&[1, 2, 3]);
    fence(&mut cluster, 3, true);
    (1..=2).for_each(|broker| report(&mut cluster, broker, Some((0, 70))));
    pass(&mut cluster, 100);
    cluster.submit(register(3, 3, false));
    assert_eq!(describe(&cluster), "-1@3 1,2,3 [3] last known 3");
    assert_eq!(
        elect(&mut cluster, Election::Preferred, &[0]),
        ["PreferredLeaderNotAvailable"]
    );
    report(&mut cluster, 3, Some((0, 50)));
    assert_eq!(leader(&cluster), 1);
}

#[test]
fn the_only_survivor_of_a_quorum_recovery_leads_again_after_a_clean_restart() {
    for min_isr in [1, 2] {
        let mut cluster = on(&[1, 2, 3], min_isr);
        let recovered = crate::recovery::recovered_records(cluster.image(), Timestamp(0));
        cluster
            .controller
            .handle_loaded(Image::of_records(&recovered));
        for fenced in [false, true, false] {
            fence(&mut cluster, 3, fenced);
        }
        assert_eq!(leader(&cluster), 3);
    }
}

#[test]
fn a_quorum_recovery_repeats_no_epoch_or_producer_id_of_another_from_the_same_log() {
    // Returns the image after the recovery, in which a topic has then been created.
    let recover = |image: &Image, minute: i64, name: &str| {
        let now = Timestamp(1_800_000_000_000 + minute * 60_000);
        let mut cluster = Cluster::of(1);
        // The new topic must not get the id of an existing one.
        cluster.counter = 1_000 * image.topics.values().count() as u64;
        let records = crate::recovery::recovered_records(image, now);
        cluster
            .controller
            .handle_loaded(Image::of_records(&records));
        let version = image.version + crate::recovery::INDEX_GAP;
        fence(&mut cluster, 1, false);
        cluster.controller.handle_replayed(version);
        cluster.topic(topic(name, 1, 1));
        Image {
            version,
            ..cluster.image().clone()
        }
    };
    let epoch = |image: &Image, name| image.topic(name).unwrap().partitions[0].leader_epoch.0;
    let mut log = on(&[1], 1).image().clone();
    assert_eq!(epoch(&log, "t"), 0);
    for (minute, new) in [(0, "a"), (2, "b")] {
        let [lost, repeated] = [minute, minute + 1].map(|minute| recover(&log, minute, new));
        for name in ["t", new] {
            assert!(epoch(&lost, name) >= epoch(&log, "t") + 100_000);
            assert_eq!(epoch(&repeated, name), epoch(&lost, name) + 60);
        }
        assert!(repeated.next_producer_id > lost.next_producer_id + 1_000_000);
        log = repeated;
    }
}

#[test]
fn a_request_restarts_a_partition_whose_only_disk_is_lost() {
    let mut cluster = on(&[2], 1);
    set(&mut cluster, "unclean.leader.election.enable", "true");
    replace_disk(&mut cluster, 2);
    let unavailable = ["EligibleLeadersNotAvailable"];
    assert_eq!(
        elect(&mut cluster, Election::Unclean, &[0]),
        unavailable,
        "it may be mounted again"
    );
    report(&mut cluster, 2, None);
    pass(&mut cluster, 100);
    assert_eq!(leader(&cluster), -1);
    assert_eq!(elect(&mut cluster, Election::Unclean, &[0]), ["elected"]);
    let partition = &cluster.image().topic("t").unwrap().partitions[0];
    assert_eq!(partition.leader, BrokerId(2));
    assert_eq!(partition.directory_of(BrokerId(2)), Uuid([0xee; 16]));
}

#[test]
fn a_lost_replica_is_not_restarted_while_another_may_return() {
    let mut cluster = on(&[2, 3], 1);
    fence(&mut cluster, 3, true);
    replace_disk(&mut cluster, 2);
    report(&mut cluster, 2, None);
    let unavailable = ["EligibleLeadersNotAvailable"];
    assert_eq!(elect(&mut cluster, Election::Unclean, &[0]), unavailable);
}
