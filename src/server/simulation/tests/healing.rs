//! Scenarios in which a cluster recovers by itself from full disks, damage and wrong clocks.

use super::health_rule::HealthCheck;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::*;
use milena_metadata::PartitionImage;
use milena_wire::model::health::Kind;
use milena_wire::model::{BrokerId, ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::record::BatchBuilder;

const FLOOR_BYTES: u64 = 1_000_000;
const MONTH_MS: i64 = 30 * 86_400_000;
const SEGMENT: &str = "/data/letters-0/00000000000000000000.log";

fn config_of(id: i32) -> ServerConfig {
    let floor = FLOOR_BYTES.to_string();
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("log.dirs", "/data"),
        ("log.retention.check.interval.ms", "60000"),
        ("milena.disk.free.bytes.min", &floor),
    ];
    node_config(&host(id), id, &settings)
}

/// Broker 1 leads `letters`, which has ten batches.
async fn start(simulation: &Simulation) -> Scenario {
    start_with(simulation, &BROKERS).await
}

async fn start_with(simulation: &Simulation, replicas: &[i32]) -> Scenario {
    init_logging(simulation);
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(config_of).await;
    scenario.create_assigned_topic("letters", &[replicas]).await;
    for _ in 0..10 {
        scenario
            .broker(1)
            .partition("letters", 0)
            .send("x".repeat(100_000))
            .await
            .unwrap();
    }
    scenario.pass_seconds(10).await;
    scenario
}

fn letters(scenario: &Scenario) -> PartitionImage {
    scenario
        .broker(1)
        .image()
        .topic("letters")
        .unwrap()
        .partitions[0]
        .clone()
}

fn segment(scenario: &mut Scenario, id: i32) -> Option<Vec<u8>> {
    scenario.node(id).files().remove(&PathBuf::from(SEGMENT))
}

/// Returns the bytes of all segments.
fn content(node: &Node) -> Vec<u8> {
    let files = node.files();
    replicas::logs(node)
        .keys()
        .flat_map(|path| &files[path])
        .copied()
        .collect()
}

/// Returns the nodes that have a problem of this kind.
async fn nodes_with(scenario: &Scenario, kind: Kind) -> Vec<i32> {
    let health = HealthCheck::new(&scenario.simulation, 1)
        .run()
        .await
        .unwrap();
    health
        .problems
        .iter()
        .filter(|it| it.is(kind))
        .map(|it| it.node.unwrap().0)
        .collect()
}

#[test]
fn full_disks_only_reject_writes_and_a_lower_retention_ends_that() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        for id in BROKERS {
            scenario.node(id).limit_space(Some(FLOOR_BYTES - 1));
        }
        scenario.pass_seconds(5).await;
        let before = letters(&scenario);
        for _ in 0..20 {
            assert_eq!(
                scenario.produce(1, "letters", 0, -1).await,
                ErrorCode::KafkaStorageError
            );
            scenario.pass_seconds(1).await;
        }
        assert_eq!(letters(&scenario), before, "the leadership does not circle");
        assert_eq!(nodes_with(&scenario, Kind::DiskFull).await, BROKERS);
        scenario
            .broker(1)
            .alter_topic("letters", &[("retention.ms", Some("1000"))])
            .await
            .unwrap();
        scenario.pass_seconds(5).await;
        scenario.assert_writable("letters").await;
        assert_eq!(nodes_with(&scenario, Kind::DiskFull).await, [0; 0]);
    });
}

#[test]
fn one_full_broker_frees_the_expired_part_of_an_active_segment_while_writes_continue() {
    for (limit, retained) in [
        (("retention.ms", "10000"), 10),
        (("retention.bytes", "150000"), 8),
    ] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            scenario.node(3).limit_space(Some(FLOOR_BYTES - 1));
            scenario.assert_writable("letters").await;
            let leader = scenario.broker(1);
            leader
                .alter_topic("letters", &[(limit.0, Some(limit.1))])
                .await
                .unwrap();
            for _ in 0..9 {
                scenario.pass_seconds(1).await;
                scenario.assert_writable("letters").await;
            }
            assert_eq!(nodes_with(&scenario, Kind::DiskFull).await, [0; 0]);
            let offsets = leader.partition("letters", 0).offsets().await.unwrap();
            assert_eq!(offsets, Offset(retained)..Offset(20));
            let whole = segment(&mut scenario, 1).unwrap();
            scenario.start(config_of).await;
            let trimmed = content(scenario.node(3));
            assert!(whole.ends_with(&trimmed));
            assert_eq!(
                milena_wire::record::batches(&trimmed).count() as i64,
                20 - retained
            );
        });
    }
}

#[test]
fn a_leader_or_follower_whose_clock_is_a_month_ahead_reports_it_and_deletes_nothing() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        for id in [1, 2] {
            scenario.node(id).set_clock(MONTH_MS);
            scenario.pass_seconds(65).await;
            assert_eq!(nodes_with(&scenario, Kind::WrongClock).await, [id]);
            assert!(segment(&mut scenario, id).is_some());
            scenario.node(id).set_clock(0);
        }
        for id in BROKERS {
            scenario.node(id).set_clock(MONTH_MS);
        }
        scenario.pass_seconds(130).await;
        assert_eq!(nodes_with(&scenario, Kind::WrongClock).await, [0; 0]);
        assert_eq!(
            BROKERS.map(|id| segment(&mut scenario, id).is_some()),
            [false; 3]
        );
    });
}

fn has_old_copy(scenario: &mut Scenario) -> bool {
    scenario
        .node(1)
        .files()
        .keys()
        .any(|it| it.to_string_lossy().contains(".damaged-"))
}

#[test]
fn a_replica_that_cannot_be_repaired_is_copied_again_and_keeps_its_old_copy_until_then() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        let intact = segment(&mut scenario, 1);
        // Recovery skips this batch, so a repair in place would leave its producer unknown.
        scenario.node(1).flip_bit(SEGMENT.as_ref(), 150_000);
        scenario.start(config_of).await;
        let is_lost = |image: &milena_metadata::Image| {
            image.is_in_offline_directory(
                &image.topic("letters").unwrap().partitions[0],
                BrokerId(1),
            )
        };
        scenario.wait_for(1, "the withdrawal", is_lost).await;
        for other in ["broker-2", "broker-3"] {
            simulation.network().cut("broker-1", other);
        }
        scenario.pass_seconds(70).await;
        assert!(segment(&mut scenario, 1).is_none() && has_old_copy(&mut scenario));
        simulation.network().heal();
        scenario.pass_seconds(60).await;
        assert_eq!(letters(&scenario).isr.len(), 3);
        assert!(segment(&mut scenario, 1) == intact && !has_old_copy(&mut scenario));
    });
}

#[test]
fn damage_that_every_replica_has_empties_none_of_them() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        for id in BROKERS {
            scenario.node(id).flip_bit(SEGMENT.as_ref(), 150_000);
        }
        let damaged = segment(&mut scenario, 1);
        scenario.start(config_of).await;
        scenario.pass_seconds(60).await;
        assert!(
            BROKERS
                .iter()
                .all(|id| segment(&mut scenario, *id) == damaged)
        );
        assert_eq!(nodes_with(&scenario, Kind::LogDamaged).await.len(), 3);
        scenario.assert_writable("letters").await;
    });
}

/// Writes the batch of one idempotent producer to the leader of `letters`.
async fn produce_sequence(scenario: &Scenario, sequence: i32) -> ErrorCode {
    let batch = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    let leader = letters(scenario).leader.0;
    scenario
        .produce_batch(leader, ("letters", 0), -1, batch)
        .await
}

/// Restarts the cluster after damaging the producer's second batch on `brokers`.
async fn damage_last_sequence(simulation: &Simulation, brokers: &[i32]) -> Scenario {
    let mut scenario = start(simulation).await;
    assert_eq!(produce_sequence(&scenario, 0).await, ErrorCode::None);
    let position = segment(&mut scenario, 1).unwrap().len();
    assert_eq!(produce_sequence(&scenario, 1).await, ErrorCode::None);
    scenario.assert_writable("letters").await;
    scenario.pass_seconds(10).await;
    for id in BROKERS {
        scenario.node(id).kill().await;
        // Without a snapshot, the producer state is rebuilt from the batches.
        let node = scenario.node(id);
        for path in node.files().keys() {
            if path.starts_with("/data/letters-0") && path.extension() == Some("snapshot".as_ref())
            {
                node.disk().remove_file_if_present(path).unwrap();
            }
        }
    }
    for id in brokers {
        // The high byte of the batch length.
        scenario.node(*id).flip_bit(SEGMENT.as_ref(), position + 8);
    }
    scenario.start(config_of).await;
    scenario
}

#[test]
fn a_leader_that_has_skipped_a_damaged_batch_lets_its_producer_retry() {
    Simulation::run(1, async |simulation| {
        // Whichever of them leads, only broker 3 has the batch.
        let scenario = damage_last_sequence(&simulation, &[1, 2]).await;
        let mut errors = Vec::new();
        while errors.last() != Some(&ErrorCode::None) && errors.len() < 300 {
            errors.push(produce_sequence(&scenario, 2).await);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(errors.contains(&ErrorCode::KafkaStorageError), "{errors:?}");
        assert!(!errors.contains(&ErrorCode::OutOfOrderSequenceNumber));
        assert_eq!(errors.last(), Some(&ErrorCode::None));
    });
}

#[test]
fn idempotent_writes_resume_if_no_replica_has_the_damaged_batch() {
    Simulation::run(1, async |simulation| {
        let scenario = damage_last_sequence(&simulation, &BROKERS).await;
        scenario.pass_seconds(20).await;
        let held = produce_sequence(&scenario, 1).await;
        assert_eq!(held, ErrorCode::KafkaStorageError);
        scenario.pass_seconds(45).await;
        assert_eq!(produce_sequence(&scenario, 1).await, ErrorCode::None);
    });
}

#[test]
fn a_flip_in_each_field_of_a_header_is_found_by_a_scrub_and_repaired() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        let intact = segment(&mut scenario, 1).unwrap();
        let check = HealthCheck::new(&simulation, 1);
        for batch in [0, 4, 9] {
            for field in [0, 7, 8, 11, 15, 16, 17, 26] {
                scenario
                    .node(1)
                    .flip_bit(SEGMENT.as_ref(), intact.len() / 10 * batch + field);
                assert_ne!(
                    check.scrub().await.unwrap(),
                    [""; 0],
                    "byte {field} of batch {batch}"
                );
                scenario.pass_seconds(3).await;
                assert!(
                    segment(&mut scenario, 1).as_ref() == Some(&intact),
                    "byte {field} of batch {batch}"
                );
            }
        }
        assert_eq!(check.scrub().await.unwrap(), [""; 0]);
    });
}

#[test]
fn a_voter_with_a_flipped_bit_in_every_file_starts_and_heals() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start(&simulation).await;
        let intact = segment(&mut scenario, 1);
        scenario.stop().await;
        let node = scenario.node(1);
        for (path, bytes) in node.files().iter().filter(|it| !it.1.is_empty()) {
            node.flip_bit(path, bytes.len() / 3);
        }
        scenario.start(config_of).await;
        let check = HealthCheck::new(&simulation, 1);
        check.scrub().await;
        scenario.pass_seconds(20).await;
        check.assert_recovery().await;
        assert!(segment(&mut scenario, 1) == intact);
    });
}

#[test]
fn two_replicas_that_are_damaged_at_different_offsets_both_stay_in_sync() {
    Simulation::run(1, async |simulation| {
        let mut scenario = start_with(&simulation, &[1, 2]).await;
        scenario.node(1).flip_bit(SEGMENT.as_ref(), 150_000);
        scenario.node(2).flip_bit(SEGMENT.as_ref(), 750_000);
        scenario.start(config_of).await;
        scenario.pass_seconds(60).await;
        assert_eq!(letters(&scenario).isr.len(), 2);
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn a_replica_whose_segment_is_missing_or_empty_is_copied_again() {
    for (base, is_removed) in [(0, true), (10, true), (0, false), (10, false)] {
        Simulation::run(1, async |simulation| {
            let mut scenario = start(&simulation).await;
            let leader = scenario.broker(1);
            leader
                .alter_topic("letters", &[("segment.ms", Some("1000"))])
                .await
                .unwrap();
            for _ in 0..3 {
                scenario.pass_seconds(2).await;
                leader.partition("letters", 0).send("later").await.unwrap();
            }
            scenario.pass_seconds(10).await;
            let node = scenario.node(3);
            let intact = content(node);
            node.kill().await;
            let path = PathBuf::from(format!("/data/letters-0/{base:020}.log"));
            node.disk().remove_file(&path).unwrap();
            if !is_removed {
                node.write_file(&path, b"");
            }
            let _broker = node.start(config_of(3)).await.unwrap();
            simulation.pass(Duration::from_secs(30)).await;
            assert!(
                content(node) == intact,
                "segment {base}, removed: {is_removed}"
            );
        });
    }
}
