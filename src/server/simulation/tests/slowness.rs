//! Links, disks and nodes that stay slow: how a trial applies them, and scenarios in which the
//! controller dies meanwhile.

use std::time::Duration;

use super::health_rule::HealthCheck;
use super::machines::Machines;
use super::plan::{choose, host};
use super::scenario::{BROKERS, Scenario, VOTERS, node_config, voter_config};
use crate::simulation::{Node, Simulation};
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::health::Kind;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::WriteTxnMarkersRequest;
use milena_wire::protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};

/// What is slow for a whole trial. Zero means fast.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Slowness {
    /// The longest round trip between two nodes. Clients stay close to all of them.
    round_trip_ms: u64,
    /// The longest job of a disk thread.
    disk_ms: u64,
    /// The period of a CPU quota.
    throttle_ms: u64,
    /// The only node that is slow, if not all are.
    only: Option<usize>,
}

impl Slowness {
    pub(super) fn draw(simulation: &Simulation) -> Slowness {
        let mut slowness = Slowness::default();
        while !slowness.is_slow() {
            slowness = Slowness {
                round_trip_ms: choose(simulation, &[0, 0, 250, 1_000]),
                disk_ms: choose(simulation, &[0, 0, 400, 1_000]),
                throttle_ms: choose(simulation, &[0, 0, 100, 500]),
                only: choose(simulation, &[None, None, Some(1), Some(2)]),
            };
        }
        slowness
    }

    pub(super) fn is_slow(self) -> bool {
        !self.extend(Duration::ZERO).is_zero()
    }

    pub(super) fn has_slow_disks(self) -> bool {
        self.disk_ms > 0
    }

    /// Returns the time allowed for something that takes at most `limit` in a fast cluster.
    pub(super) fn extend(self, limit: Duration) -> Duration {
        limit + Duration::from_millis(self.round_trip_ms + self.disk_ms + self.throttle_ms) * 60
    }

    fn affects(self, id: usize) -> bool {
        self.only.is_none_or(|only| only == id)
    }

    pub(super) fn apply_to_links(self, simulation: &Simulation, ids: &[usize]) {
        let one_way = Duration::from_millis(self.round_trip_ms / 2);
        for from in ids.iter().copied().filter(|_| !one_way.is_zero()) {
            for to in ids.iter().copied().filter(|to| *to != from) {
                if self.affects(from) || self.affects(to) {
                    let delay = one_way * 9 / 10..=one_way;
                    simulation.network().slow(&host(from), &host(to), delay);
                }
            }
        }
    }

    pub(super) fn apply_to_node(self, id: usize, node: &Node) {
        let time = |ms| (ms > 0 && self.affects(id)).then(|| Duration::from_millis(ms));
        if let Some(longest) = time(self.disk_ms) {
            node.slow_disk(longest / 2..=longest);
        }
        node.throttle(time(self.throttle_ms));
    }
}

impl Machines {
    /// Makes all machines as slow as the plan wants, including new ones.
    pub(super) fn apply_slowness(&self) {
        let slowness = self.plan.slowness;
        slowness.apply_to_links(&self.simulation, &self.ids());
        for machine in &self.machines {
            slowness.apply_to_node(machine.id, &machine.node);
        }
    }
}

/// Returns whether the health check passes, and whether it has the notice about slowness.
async fn health(simulation: &Simulation) -> (bool, bool) {
    let health = HealthCheck::new(simulation, 1).run().await.unwrap();
    let has_notice = health.problems.iter().any(|it| it.is(Kind::QuorumSlow));
    log::info!("{:?}", health.problems);
    (health.is_healthy(), has_notice)
}

fn replaces_a_dead_controller(slowness: Slowness) {
    Simulation::run(1, async |simulation| {
        super::init_logging(&simulation);
        let mut scenario = Scenario::with_topic(&simulation).await;
        slowness.apply_to_links(&simulation, &[1, 2, 3]);
        for id in BROKERS {
            slowness.apply_to_node(id as usize, scenario.node(id));
        }
        scenario.pass_seconds(20).await;
        // A single slow flush does not raise the timeouts.
        scenario.create_topic("first").await;
        scenario.create_topic("slow").await;
        assert_eq!(health(&simulation).await, (true, true));

        let dead = scenario.active_controller().await;
        scenario.node(dead).kill().await;
        let has_moved = |image: &Image| {
            let mut partitions = image.topic("slow").unwrap().partitions.iter();
            partitions.all(|it| !it.isr.contains(&BrokerId(dead)))
        };
        for id in BROKERS.into_iter().filter(|id| *id != dead) {
            scenario.wait_for(id, "new leaders", has_moved).await;
        }
        scenario.pass_seconds(2).await;
        let image = scenario.broker(dead % 3 + 1).image();
        for (index, partition) in (0..).zip(&image.topic("slow").unwrap().partitions) {
            let error = scenario.produce(partition.leader.0, "slow", index, -1);
            assert_eq!(error.await, ErrorCode::None, "partition {index}");
        }

        simulation.network().heal();
        for id in BROKERS {
            scenario.node(id).repair_disk();
            scenario.node(id).throttle(None);
        }
        scenario.restart(dead, voter_config(dead)).await;
        scenario.wait_for_full_isr("slow").await;
        scenario.pass_seconds(60).await;
        assert_eq!(health(&simulation).await, (true, false));
    });
}

#[test]
fn a_dead_controller_is_replaced_at_a_round_trip_of_a_second() {
    replaces_a_dead_controller(Slowness {
        round_trip_ms: 1_000,
        ..Slowness::default()
    });
}

#[test]
fn a_dead_controller_is_replaced_with_flushes_of_over_a_second() {
    replaces_a_dead_controller(Slowness {
        disk_ms: 2_000,
        ..Slowness::default()
    });
}

#[test]
fn a_dead_controller_is_replaced_while_all_nodes_are_throttled() {
    replaces_a_dead_controller(Slowness {
        throttle_ms: 1_000,
        ..Slowness::default()
    });
}

#[test]
fn a_lease_is_renewed_although_a_round_trip_exceeds_the_heartbeat_interval() {
    Simulation::run(1, async |simulation| {
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("broker.heartbeat.interval.ms", "500"),
        ];
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario
            .start(|id| node_config(&host(id as usize), id, &settings))
            .await;
        let slowness = Slowness {
            round_trip_ms: 1_000,
            ..Slowness::default()
        };
        slowness.apply_to_links(&simulation, &[1, 2, 3]);
        scenario.pass_seconds(30).await;
        for id in BROKERS {
            assert_eq!(scenario.readiness(id).await, (200, "ready".to_owned()));
        }
    });
}

#[test]
fn a_retried_marker_succeeds_although_replication_takes_longer_than_the_first_timeout() {
    Simulation::run(1, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        scenario.create_assigned_topic("far", &[&BROKERS]).await;
        let slowness = Slowness {
            round_trip_ms: 2_200,
            ..Slowness::default()
        };
        slowness.apply_to_links(&simulation, &[1, 2, 3]);
        scenario.pass_seconds(60).await;
        let topic = message!(WritableTxnMarkerTopic {
            name: "far".into(),
            partition_indexes: vec![0],
        });
        let request = message!(WriteTxnMarkersRequest {
            markers: vec![message!(WritableTxnMarker {
                producer_id: 7,
                topics: vec![topic],
            })],
        });
        let leader = scenario.broker(1).image().topic("far").unwrap().partitions[0].leader;
        let connection = scenario.connect(leader.0, 9092);
        for expected in [ErrorCode::RequestTimedOut, ErrorCode::None] {
            let response = connection.send(request.clone()).await.unwrap();
            let code = response.markers[0].topics[0].partitions[0].error_code;
            assert_eq!(code, expected.code());
            scenario.pass_seconds(5).await;
        }
    });
}
