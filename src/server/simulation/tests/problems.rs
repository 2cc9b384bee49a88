//! Each fault raises its problem in the health check and in the log, and its repair clears it.

use std::sync::Arc;

use super::client::{Client, Membership, Topic};
use super::health_rule::HealthCheck;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config, voter_config};
use super::*;
use milena_tier::{SeededStore, StoreFaults};
use milena_wire::model::health::{Kind, Problem};
use milena_wire::model::{ErrorCode, TopicPartition};

impl Scenario {
    async fn start_with(&mut self, settings: &[(&str, &str)]) {
        warnings::capture();
        let settings = [settings, &[("controller.quorum.voters", VOTERS)]].concat();
        self.start(|id| node_config(&host(id), id, &settings)).await;
    }

    /// Waits until the health check of broker 1 meets a condition.
    async fn wait_for_problems(&self, condition: &dyn Fn(&[Problem]) -> bool) {
        let check = HealthCheck::new(&self.simulation, 1);
        for _ in 0..45 {
            if condition(&check.run().await.unwrap().problems) {
                return;
            }
            self.pass_seconds(2).await;
        }
        panic!("unexpected problems: {}", check.run().await.unwrap());
    }

    async fn assert_raised(&self, kinds: &[Kind]) {
        let is_logged =
            |kind: &Kind| !warnings::containing(&format!("[{}]", kind.name())).is_empty();
        self.wait_for_problems(&|found| {
            let has = |kind: &Kind| found.iter().any(|it| it.is(*kind) && it.since.is_some());
            kinds.iter().all(|kind| has(kind) && is_logged(kind))
        })
        .await;
    }

    async fn assert_cleared(&self) {
        self.wait_for_problems(&<[Problem]>::is_empty).await;
    }

    fn topic(&self, name: &'static str) -> Topic {
        let id = self.broker(1).image().topic(name).unwrap().id;
        Topic { name, id }
    }

    /// Flips a bit of the first record with this text in every replica. A second call restores it.
    fn flip_everywhere(&mut self, partition: &str, text: &str) {
        let log = format!("{partition}/{:020}.log", 0);
        for id in BROKERS {
            let files = self.node(id).files();
            let (path, bytes) = files.iter().find(|(path, _)| path.ends_with(&log)).unwrap();
            let start = bytes
                .windows(text.len())
                .position(|it| it == text.as_bytes());
            self.node(id).flip_bit(path, start.unwrap() + text.len());
        }
    }
}

#[test]
fn a_restart_raises_no_alarm_about_its_metadata() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        warnings::capture();
        scenario.take_last_broker().stop().await.unwrap();
        let _broker = scenario.node(3).start(voter_config(3)).await.unwrap();
        scenario.pass_seconds(30).await;
        assert_eq!(warnings::containing("[stale-view]"), [""; 0]);
    });
}

#[test]
fn lost_brokers_are_logged_once_although_nobody_checks() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        scenario.create_assigned_topic("single", &[&[3]]).await;
        scenario.create_assigned_topic("double", &[&[1, 3]]).await;
        warnings::capture();
        scenario.node(3).pause();
        scenario.pass_seconds(60).await;
        assert_eq!(warnings::containing("critical [offline]").len(), 2);
        let kinds = [
            Kind::BrokerFenced,
            Kind::Quorum,
            Kind::Offline,
            Kind::UnderMinIsr,
            Kind::UnderReplicated,
        ];
        scenario.assert_raised(&kinds).await;
        assert_eq!(scenario.readiness(1).await.0, 200);
        scenario.node(2).pause();
        scenario
            .assert_raised(&[Kind::StaleView, Kind::BrokerUnresponsive])
            .await;
        scenario.node(2).resume();
        scenario.node(3).resume();
        scenario.assert_cleared().await;
    });
}

#[test]
fn a_full_a_hanging_and_a_failed_disk_are_reported() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        let settings = [("log.dirs", "/one,/two")];
        scenario.start_with(&settings).await;
        scenario.create_topic("letters").await;
        let minute = Duration::from_secs(60);
        scenario.node(3).slow_disk(minute..=minute);
        scenario.assert_raised(&[Kind::DiskStalled]).await;
        scenario.node(3).repair_disk();
        scenario.assert_cleared().await;
        scenario.node(3).limit_space(Some(50_000));
        scenario.assert_raised(&[Kind::DiskFull]).await;
        scenario.node(3).repair_disk();
        scenario.assert_cleared().await;
        scenario.node(3).fail_directory("/two");
        scenario.assert_writable("letters").await;
        scenario.assert_raised(&[Kind::DiskFailed]).await;
        scenario.node(3).repair_disk();
        scenario.start_with(&settings).await;
        scenario.assert_cleared().await;
    });
}

#[test]
fn the_free_space_of_a_disk_that_stays_slow_is_kept_current() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start_with(&[]).await;
        let delay = Duration::from_millis(400);
        scenario.node(3).slow_disk(delay..=delay);
        for space in [Some(50_000), None] {
            scenario.node(3).limit_space(space);
            let is_current =
                |found: &[Problem]| found.iter().any(|it| it.is(Kind::DiskFull)) == space.is_some();
            scenario.wait_for_problems(&is_current).await;
        }
    });
}

#[test]
fn writes_that_wait_for_a_follower_in_the_isr_are_reported() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario
            .start_with(&[("replica.lag.time.max.ms", "600000")])
            .await;
        let controller = scenario.active_controller().await;
        let others = Vec::from_iter(BROKERS.into_iter().filter(|id| *id != controller));
        // Broker 1 must reach the leader, which has the lower id.
        scenario.create_assigned_topic("letters", &[&others]).await;
        simulation.network().cut(&host(others[0]), &host(others[1]));
        assert_eq!(
            scenario.produce(others[0], "letters", 0, -1).await,
            ErrorCode::RequestTimedOut
        );
        scenario.assert_raised(&[Kind::ReplicationStalled]).await;
        simulation.network().heal();
        scenario.assert_cleared().await;
    });
}

/// Starts a cluster with the tiered topic `cold`, and makes its store fail.
async fn start_with_failed_store(simulation: &Simulation) -> (Scenario, SeededStore) {
    let mut scenario = Scenario::new(simulation, "broker");
    let store = SeededStore::new(1);
    for id in BROKERS {
        scenario.node(id).object_store = Some(Arc::new(store.clone()));
    }
    let intervals = [
        ("milena.tier.backup.interval.ms", "5000"),
        ("log.retention.check.interval.ms", "1000"),
    ];
    scenario
        .start_with(&[tiering::BROKER_SETTINGS, &intervals].concat())
        .await;
    scenario
        .broker(1)
        .create_topic("cold", 1, &tiering::TOPIC_SETTINGS)
        .await
        .unwrap();
    scenario.pass_seconds(5).await;
    store.set_faults(StoreFaults {
        fail_percent: 100,
        ..StoreFaults::default()
    });
    scenario.assert_writable("cold").await;
    (scenario, store)
}

#[test]
fn the_failed_uploads_of_a_deleted_topic_are_no_longer_reported() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, store) = start_with_failed_store(&simulation).await;
        scenario.assert_raised(&[Kind::UploadsStalled]).await;
        // The cache of failed reads holds such handles beyond the life of the partition.
        let name = TopicPartition::new("cold", 0);
        let _handles = BROKERS.map(|id| scenario.node(id).metrics.tier.partition(&name));
        scenario.broker(1).delete_topic("cold").await.unwrap();
        store.set_faults(StoreFaults::default());
        scenario.assert_cleared().await;
    });
}

#[test]
fn a_failed_store_is_reported_and_blocks_no_restart() {
    Simulation::run(1, async |simulation| {
        let (scenario, store) = start_with_failed_store(&simulation).await;
        scenario
            .assert_raised(&[Kind::ObjectStore, Kind::UploadsStalled, Kind::BackupStalled])
            .await;
        for route in ["/health/ready", "/health/synced", "/health/safe-to-stop"] {
            assert_eq!(scenario.get(1, route).await.0, 200, "{route}");
        }
        store.set_faults(StoreFaults::default());
        scenario.assert_cleared().await;
    });
}

#[test]
fn damage_that_stops_compaction_is_reported() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start_with(&[]).await;
        scenario
            .broker(1)
            .create_topic("latest", 1, &[("segment.ms", "1000")])
            .await
            .unwrap();
        let client = Client::new(&simulation, "writer", 3);
        let written = [(Some(1), u64::from_be_bytes(*b"intact.."))];
        for _ in 0..3 {
            scenario.pass_seconds(2).await;
            let produced = client.produce(
                scenario.topic("latest"),
                0,
                &written,
                simulation.now(),
                None,
            );
            assert_eq!(produced.await.unwrap().0, 0);
        }
        scenario.flip_everywhere("latest-0", "intact");
        let compact = [("cleanup.policy", Some("compact"))];
        scenario
            .broker(1)
            .alter_topic("latest", &compact)
            .await
            .unwrap();
        scenario
            .assert_raised(&[Kind::CompactionStopped, Kind::LogDamaged])
            .await;
        scenario.broker(1).delete_topic("latest").await.unwrap();
        scenario.assert_cleared().await;
    });
}

#[test]
fn a_coordinator_that_cannot_be_created_or_loaded_is_reported() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario
            .start_with(&[("offsets.topic.replication.factor", "4")])
            .await;
        let client = Client::new(&simulation, "reader", 3);
        assert_eq!(client.find_coordinator("billing").await, Ok(15));
        scenario
            .assert_raised(&[Kind::CoordinatorUnavailable])
            .await;
        let settings = [
            ("offsets.topic.num.partitions", "1"),
            ("log.roll.ms", "1000"),
            ("log.cleaner.backoff.ms", "3600000"),
        ];
        scenario.start_with(&settings).await;
        scenario.create_topic("letters").await;
        let client = Client::new(&simulation, "reader", 3);
        client.find_coordinator("billing").await.unwrap();
        let member = Membership {
            id: String::new(),
            epoch: -1,
        };
        for _ in 0..3 {
            scenario.pass_seconds(2).await;
            assert_eq!(
                client
                    .commit("billing", &member, (scenario.topic("letters"), 0), 0)
                    .await,
                Ok(0)
            );
        }
        for is_damaged in [true, false] {
            scenario.stop().await;
            scenario.flip_everywhere("__consumer_offsets-0", "bill");
            scenario.start_with(&settings).await;
            scenario
                .wait_for_problems(&|found| {
                    found.iter().any(|it| it.is(Kind::CoordinatorUnavailable)) == is_damaged
                })
                .await;
        }
    });
}

#[test]
fn a_leader_whose_voters_have_lost_their_disks_does_not_flood_its_log() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        let leader = scenario.active_controller().await;
        let others = || BROKERS.into_iter().filter(|id| *id != leader);
        for id in others() {
            scenario.node(id).kill().await;
        }
        scenario.pass_seconds(5).await;
        warnings::capture();
        let mut starts = Vec::new();
        for id in others() {
            *scenario.node(id) = simulation.node(&host(id));
            starts.push(scenario.node(id).launch(voter_config(id)).await);
        }
        scenario.pass_seconds(75).await;
        assert_eq!(warnings::containing("forward request"), [""; 0]);
        for text in ["demot", "replica fetch"] {
            let lines = warnings::containing(text);
            assert!(lines.len() < 10, "{lines:#?}");
        }
    });
}

#[test]
fn the_lag_on_an_offline_partition_is_unknown_in_burrows_route() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario
            .start_with(&[("offsets.topic.num.partitions", "1")])
            .await;
        scenario.create_assigned_topic("single", &[&[3]]).await;
        let client = Client::new(&simulation, "reader", 3);
        client.find_coordinator("billing").await.unwrap();
        scenario.pass_seconds(2).await;
        let member = Membership {
            id: String::new(),
            epoch: -1,
        };
        let committed = client.commit("billing", &member, (scenario.topic("single"), 0), 0);
        assert_eq!(committed.await, Ok(0));
        scenario.node(3).kill().await;
        scenario.pass_seconds(40).await;
        let (status, body) = scenario.get(1, "/v3/kafka/c/consumer/billing/status").await;
        assert!(status == 503 && body.contains("lag is unknown"), "{body}");
    });
}
