//! Scenarios in which one replica loses a segment file, and the others keep and serve its records.

use std::time::Duration;

use super::health_rule::HealthCheck;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::*;
use crate::broker::ReadError;
use milena_metadata::PartitionImage;
use milena_wire::message;
use milena_wire::model::health::Kind;
use milena_wire::protocol::messages::ElectLeadersRequest;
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

#[test]
fn the_last_in_sync_replica_serves_the_segments_that_it_has() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        scenario.create_assigned_topic("pair", &[&[1, 3]]).await;
        let pair = scenario.broker(1).partition("pair", 0);
        for _ in 0..RECORDS {
            pair.send("x".repeat(100_000)).await.unwrap();
        }
        scenario.node(3).kill().await;
        scenario.pass_seconds(70).await;
        scenario.node(1).kill().await;
        let first = PathBuf::from(format!("/data/pair-0/{:020}.log", 0));
        scenario.node(1).disk().remove_file(&first).unwrap();
        scenario.restart(1, config_of(1)).await;
        scenario.pass_seconds(20).await;
        let pair = scenario.broker(1).partition("pair", 0);
        assert_eq!(pair.offsets().await.unwrap(), Offset(10)..Offset(RECORDS));
        let lost = pair.read(Offset::ZERO, 1).await;
        assert!(matches!(lost, Err(ReadError::OffsetOutOfRange { .. })));
        // Neither time nor another restart makes the loss final.
        scenario.pass_seconds(70).await;
        scenario.restart(1, config_of(1)).await;
        scenario.restart(3, config_of(3)).await;
        scenario.pass_seconds(60).await;
        for id in [1, 3] {
            assert!(
                scenario.node(id).files().contains_key(&first),
                "broker {id}"
            );
        }
    });
}
