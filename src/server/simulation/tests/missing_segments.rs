//! Scenarios in which one replica loses a segment file, and the others keep and serve its records.

use std::time::Duration;

use super::health_rule::HealthCheck;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::*;
use crate::broker::ReadError;
use milena_metadata::PartitionImage;
use milena_wire::message;
use milena_wire::model::health::Kind;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::{AlterPartitionReassignmentsRequest, ElectLeadersRequest};
use milena_wire::record::batches;

const RECORDS: i64 = 35;
const FLOOR_BYTES: u64 = 1_000_000;

fn config_of(id: i32) -> ServerConfig {
    let floor = FLOOR_BYTES.to_string();
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("log.dirs", "/data"),
        ("log.segment.bytes", "1048576"),
        ("log.retention.check.interval.ms", "1000"),
        ("milena.disk.free.bytes.min", &floor),
    ];
    node_config(&host(id), id, &settings)
}

/// Broker 1 leads `letters`, whose segments start at the offsets 0, 10, 20 and 30.
async fn start(simulation: &Simulation) -> Scenario {
    init_logging(simulation);
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(config_of).await;
    scenario.create_assigned_topic("letters", &[&BROKERS]).await;
    let letters = scenario.broker(1).partition("letters", 0);
    for _ in 0..RECORDS {
        letters.send("x".repeat(100_000)).await.unwrap();
    }
    scenario.pass_seconds(70).await;
    scenario
}

fn letters(scenario: &Scenario, id: i32) -> PartitionImage {
    let image = scenario.broker(id).image();
    image.topic("letters").unwrap().partitions[0].clone()
}

fn remove_segment(scenario: &mut Scenario, base: i64) {
    let path = PathBuf::from(format!("/data/letters-0/{base:020}.log"));
    scenario.node(1).disk().remove_file(&path).unwrap();
}

/// Returns the number of batches in the segments of each broker.
fn stored(scenario: &mut Scenario) -> [i64; 3] {
    BROKERS.map(|id| {
        let node = scenario.node(id);
        let files = node.files();
        let logs = replicas::logs(node);
        logs.keys()
            .map(|path| batches(&files[path]).map_while(Result::ok).count() as i64)
            .sum()
    })
}

/// Reads the log from the start that its leader reports, and asserts that nothing is skipped.
/// Returns whether the read has reached the end.
async fn read_all(scenario: &Scenario) -> bool {
    let leader = letters(scenario, 2).leader.0;
    let partition = scenario.broker(leader.max(1)).partition("letters", 0);
    let Ok(offsets) = partition.offsets().await else {
        return false;
    };
    assert_eq!(offsets.start, Offset::ZERO);
    for offset in (0..RECORDS).map(Offset) {
        match partition.read(offset, 1).await {
            Ok(fetched) if !fetched.bytes.is_empty() => assert_eq!(fetched.next_offset, offset + 1),
            Err(error @ ReadError::OffsetOutOfRange { .. }) => panic!("{error}"),
            _ => return false,
        }
    }
    true
}

async fn is_reported(scenario: &Scenario) -> bool {
    let health = HealthCheck::new(&scenario.simulation, 2).run().await;
    health
        .unwrap()
        .problems
        .iter()
        .any(|it| it.is(Kind::LogDamaged))
}

/// Leaves broker 1 as the last in-sync replica, and stops it.
async fn stop_followers_first(scenario: &mut Scenario) {
    for _ in BROKERS {
        // The last broker has no quorum, so its shutdown may report a timeout.
        let _ = scenario.take_last_broker().stop().await;
    }
}

#[test]
fn a_leader_that_restarts_without_its_first_segment_does_not_make_followers_delete_theirs() {
    for restarts in [1, 2] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            stop_followers_first(&mut scenario).await;
            remove_segment(&mut scenario, 0);
            for _ in 1..restarts {
                scenario.start(config_of).await;
                stop_followers_first(&mut scenario).await;
            }
            scenario.start(config_of).await;
            scenario.pass_seconds(60).await;
            assert_eq!(stored(&mut scenario), [RECORDS; 3], "{restarts} restarts");
            assert!(read_all(&scenario).await && !is_reported(&scenario).await);
        });
    }
}

#[test]
fn a_replica_without_room_for_a_copy_gives_up_the_leadership_and_skips_nothing() {
    for base in [0, 10] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            scenario.node(1).kill().await;
            remove_segment(&mut scenario, base);
            scenario.node(1).limit_space(Some(FLOOR_BYTES * 5 / 2));
            scenario.pass_seconds(20).await;
            scenario.restart(1, config_of(1)).await;
            scenario.pass_seconds(40).await;
            assert!(is_reported(&scenario).await);
            let findings = HealthCheck::new(&simulation, 1).scrub().await.unwrap();
            assert_ne!(findings, [""; 0]);
            let epoch = letters(&scenario, 2).leader_epoch;
            let request = message!(ElectLeadersRequest {
                election_type: 0i8,
                topic_partitions: None,
                timeout_ms: 10_000,
            });
            scenario.connect(2, 9092).send(request).await.unwrap();
            for _ in 0..100 {
                read_all(&scenario).await;
                simulation.pass(Duration::from_millis(30)).await;
            }
            let partition = letters(&scenario, 2);
            assert!(partition.leader_epoch > epoch && partition.leader.0 != 1);
            assert!(read_all(&scenario).await);
            assert_eq!(stored(&mut scenario), [RECORDS - 10, RECORDS, RECORDS]);
            scenario.node(1).limit_space(None);
            scenario.pass_seconds(60).await;
            assert_eq!(stored(&mut scenario), [RECORDS; 3]);
            assert!(!is_reported(&scenario).await);
        });
    }
}

#[test]
fn a_segment_that_is_removed_under_a_leader_is_found_by_a_read_or_a_scrub_and_copied_again() {
    for (base, scrubs) in [(0, false), (10, false), (10, true), (30, true)] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            remove_segment(&mut scenario, base);
            if scrubs {
                let findings = HealthCheck::new(&simulation, 1).scrub().await.unwrap();
                assert!(
                    findings.concat().contains("the file is missing"),
                    "{findings:?}"
                );
            } else {
                assert!(!read_all(&scenario).await);
            }
            scenario.pass_seconds(30).await;
            assert_eq!(stored(&mut scenario), [RECORDS; 3], "segment {base}");
            assert_eq!(letters(&scenario, 2).isr.len(), 3);
            assert!(read_all(&scenario).await && !is_reported(&scenario).await);
        });
    }
}

#[test]
fn a_crash_after_retention_copies_nothing_even_if_a_follower_has_missed_the_deletion() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        scenario.node(3).kill().await;
        scenario.pass_seconds(20).await;
        let retention = [("retention.bytes", Some("1200000"))];
        scenario
            .broker(1)
            .alter_topic("letters", &retention)
            .await
            .unwrap();
        scenario.pass_seconds(3).await;
        scenario.start(config_of).await;
        for _ in 0..100 {
            let files = scenario.node(1).files();
            assert!(
                !files
                    .keys()
                    .any(|it| it.to_string_lossy().contains(".damaged-"))
            );
            simulation.pass(Duration::from_millis(200)).await;
        }
        assert_eq!(stored(&mut scenario), [RECORDS - 20; 3]);
        assert!(!is_reported(&scenario).await);
    });
}

/// Restarts broker 1 without a segment of `pair`, whose other replica is down and has `copied`
/// records.
async fn lose_on_last_member(simulation: &Simulation, copied: i64, base: i64) -> Scenario {
    let mut scenario = start(simulation).await;
    let assignment: [&[i32]; 1] = [&[1, 3]];
    scenario.create_assigned_topic("pair", &assignment).await;
    let alone = [("min.insync.replicas", Some("1"))];
    let broker = scenario.broker(1);
    broker.alter_topic("pair", &alone).await.unwrap();
    for offset in 0..=RECORDS {
        if offset == copied {
            scenario.node(3).kill().await;
            scenario.pass_seconds(40).await;
        }
        if offset < RECORDS {
            let pair = scenario.broker(1).partition("pair", 0);
            pair.send("x".repeat(100_000)).await.unwrap();
        }
    }
    scenario.pass_seconds(70).await;
    scenario.node(1).kill().await;
    let path = PathBuf::from(format!("/data/pair-0/{base:020}.log"));
    scenario.node(1).disk().remove_file(&path).unwrap();
    scenario.restart(1, config_of(1)).await;
    scenario.pass_seconds(20).await;
    scenario
}

/// Returns the offset after the first batch that a read of `pair` gets on its leader.
async fn read_pair(scenario: &Scenario, offset: i64) -> Result<Offset, ReadError> {
    let image = scenario.broker(2).image();
    let leader = image.topic("pair").unwrap().partitions[0].leader;
    let pair = scenario.broker(leader.0.max(1)).partition("pair", 0);
    Ok(pair.read(Offset(offset), 1).await?.next_offset)
}

#[test]
fn the_last_in_sync_replica_withholds_a_lost_segment_until_the_other_one_returns_with_it() {
    for base in [0, 10] {
        Simulation::run(1, async |simulation| {
            let mut scenario = lose_on_last_member(&simulation, RECORDS, base).await;
            // Neither time nor another restart makes the loss final.
            for _ in 0..2 {
                let withheld = read_pair(&scenario, base).await.unwrap_err();
                assert!(!matches!(withheld, ReadError::OffsetOutOfRange { .. }));
                assert_eq!(read_pair(&scenario, 20).await.unwrap(), Offset(21));
                assert!(is_reported(&scenario).await);
                scenario.restart(1, config_of(1)).await;
                scenario.pass_seconds(70).await;
            }
            scenario.restart(3, config_of(3)).await;
            scenario.pass_seconds(60).await;
            assert_eq!(read_pair(&scenario, base).await.unwrap(), Offset(base + 1));
            let path = PathBuf::from(format!("/data/pair-0/{base:020}.log"));
            assert!(scenario.node(1).files().contains_key(&path));
            assert!(!is_reported(&scenario).await);
        });
    }
}

#[test]
fn a_loss_is_accepted_once_the_other_replica_lacks_the_records_or_is_reassigned() {
    for (base, returns) in [(0, true), (10, true), (0, false), (10, false)] {
        Simulation::run(1, async |simulation| {
            let mut scenario = lose_on_last_member(&simulation, base / 2, base).await;
            assert!(read_pair(&scenario, base).await.is_err());
            if returns {
                scenario.restart(3, config_of(3)).await;
            } else {
                let partition = message!(ReassignablePartition {
                    partition_index: 0,
                    replicas: Some(vec![1, 2]),
                });
                let request = message!(AlterPartitionReassignmentsRequest {
                    timeout_ms: 10_000,
                    topics: vec![message!(ReassignableTopic {
                        name: "pair".into(),
                        partitions: vec![partition],
                    })],
                });
                scenario.connect(2, 9092).send(request).await.unwrap();
            }
            scenario.pass_seconds(60).await;
            scenario.wait_for_full_isr("pair").await;
            // The decision outlasts a crash, also without the other replica.
            for crashes in [returns, false] {
                match read_pair(&scenario, base).await {
                    Err(ReadError::OffsetOutOfRange { .. }) => assert_eq!(base, 0),
                    next => assert_eq!(next.unwrap(), Offset(21)),
                }
                assert!(!is_reported(&scenario).await);
                if crashes {
                    scenario.node(3).kill().await;
                    scenario.pass_seconds(40).await;
                    scenario.node(1).kill().await;
                    scenario.restart(1, config_of(1)).await;
                    scenario.pass_seconds(20).await;
                }
            }
        });
    }
}

#[test]
fn a_follower_that_has_a_part_of_a_lost_segment_restores_that_part() {
    for (base, next) in [(0, 11), (10, 21)] {
        Simulation::run(1, async |simulation| {
            let mut scenario = lose_on_last_member(&simulation, base + 8, base).await;
            scenario.restart(3, config_of(3)).await;
            for _ in 0..300 {
                let read = read_pair(&scenario, base).await;
                assert!(!read.is_ok_and(|it| it > Offset(base + 1)));
                simulation.pass(Duration::from_millis(200)).await;
            }
            scenario.wait_for_full_isr("pair").await;
            scenario.node(3).kill().await;
            scenario.pass_seconds(40).await;
            assert_eq!(
                read_pair(&scenario, base + 7).await.unwrap(),
                Offset(base + 8)
            );
            assert_eq!(read_pair(&scenario, base + 8).await.unwrap(), Offset(next));
            assert!(!is_reported(&scenario).await);
        });
    }
}

#[test]
fn a_start_that_every_in_sync_replica_has_lost_is_restored_from_a_replica_that_was_down() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        scenario.node(3).kill().await;
        scenario.pass_seconds(40).await;
        let first = PathBuf::from(format!("/data/letters-0/{:020}.log", 0));
        for id in [1, 2] {
            scenario.node(id).kill().await;
            scenario.node(id).disk().remove_file(&first).unwrap();
        }
        scenario.restart_together(&[1, 2], config_of).await;
        scenario.pass_seconds(70).await;
        assert!(!read_all(&scenario).await && is_reported(&scenario).await);
        scenario.restart(3, config_of(3)).await;
        scenario.pass_seconds(200).await;
        assert_eq!(stored(&mut scenario), [RECORDS; 3]);
        assert!(read_all(&scenario).await && !is_reported(&scenario).await);
    });
}

#[test]
fn a_partition_directory_that_is_removed_under_an_idle_leader_is_copied_again() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        let disk = scenario.node(1).disk();
        disk.remove_dir_all("/data/letters-0".as_ref()).unwrap();
        let findings = HealthCheck::new(&simulation, 1).scrub().await.unwrap();
        assert!(findings.concat().contains("the file is missing"));
        scenario.pass_seconds(30).await;
        assert_eq!(stored(&mut scenario), [RECORDS; 3]);
        assert!(read_all(&scenario).await && !is_reported(&scenario).await);
    });
}

#[test]
fn a_compacted_segment_is_restored_although_no_replica_has_its_last_record() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        scenario.create_assigned_topic("table", &[&BROKERS]).await;
        let settings = [
            ("cleanup.policy", Some("compact")),
            ("min.cleanable.dirty.ratio", Some("0")),
        ];
        let broker = scenario.broker(1);
        broker.alter_topic("table", &settings).await.unwrap();
        let table = broker.partition("table", 0);
        for offset in 0..RECORDS {
            let key = if offset == 19 { 25 } else { offset }.to_string();
            let value = [b'x'; 100_000];
            let append = table.append_record(Some(key.as_bytes()), Some(&value));
            append.await.unwrap();
        }
        scenario.pass_seconds(140).await;
        let path = PathBuf::from(format!("/data/table-0/{:020}.log", 10));
        assert!(scenario.node(2).files()[&path].len() < 1_000_000);
        stop_followers_first(&mut scenario).await;
        scenario.node(1).disk().remove_file(&path).unwrap();
        scenario.start(config_of).await;
        scenario.pass_seconds(90).await;
        let files = scenario.node(1).files();
        let logs = files.iter().filter(|(it, _)| {
            it.starts_with("/data/table-0") && it.extension().is_some_and(|it| it == "log")
        });
        let stored = logs.flat_map(|(_, bytes)| batches(bytes).map_while(Result::ok));
        let records: i32 = stored.map(|it| it.0.records_count).sum();
        assert_eq!(i64::from(records), RECORDS - 1);
    });
}
