//! A broker that cannot serve stops acting as leader and reports why; one that only lacks
//! controllers keeps serving.

use std::time::Duration;

use super::scenario::{BROKERS, Scenario, host, node_config};
use super::warnings;
use crate::simulation::{Node, Simulation};
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, ErrorCode};
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{
    FetchRequest, FindCoordinatorRequest, HeartbeatRequest, MetadataRequest, MetadataResponse,
    wire_uuid,
};

/// The default `broker.session.timeout.ms` plus one second, in seconds.
pub(super) const SESSION_OVER: u64 = 10;
/// How long each operation takes on a disk that hangs.
const HANG: Duration = Duration::from_secs(60);

fn others(id: i32) -> impl Iterator<Item = i32> {
    BROKERS.into_iter().filter(move |other| *other != id)
}

async fn metadata(scenario: &Scenario, id: i32, topic: &str) -> MetadataResponse {
    let topic = message!(MetadataRequestTopic {
        name: Some(topic.into())
    });
    let request = message!(MetadataRequest {
        topics: Some(vec![topic])
    });
    scenario.connect(id, 9092).send(request).await.unwrap()
}

async fn fetch_error(scenario: &Scenario, id: i32, partition: i32) -> i16 {
    let image = scenario.broker(id).image();
    let topic = message!(FetchTopic {
        topic_id: wire_uuid(image.topic("letters").unwrap().id),
        partitions: vec![message!(FetchPartition {
            partition: partition
        })],
    });
    let request = message!(FetchRequest {
        session_epoch: -1,
        topics: vec![topic]
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    response.responses[0].partitions[0].error_code
}

pub(super) async fn find_coordinator(scenario: &Scenario, id: i32, group: &str) -> i32 {
    let request = message!(FindCoordinatorRequest {
        coordinator_keys: vec![group.into()]
    });
    let response = scenario.connect(id, 9092).send(request).await.unwrap();
    response.coordinators[0].node_id
}

async fn assert_not_ready(scenario: &Scenario, id: i32, reason: &str) {
    let (status, body) = scenario.readiness(id).await;
    assert!(status == 503 && body.contains(reason), "{status} {body}");
}

async fn assert_ready(scenario: &Scenario, id: i32) {
    assert_eq!(scenario.readiness(id).await, (200, "ready".to_owned()));
}

/// Runs a scenario once for the active controller and once for another node.
fn for_controller_and_other(test: impl AsyncFn(Scenario, i32)) {
    for step in 0..2 {
        Simulation::run(1, async |simulation| {
            let scenario = Scenario::with_topic(&simulation).await;
            let id = (scenario.active_controller().await - 1 + step) % 3 + 1;
            test(scenario, id).await;
        });
    }
}

/// Starts brokers 1 to 3 around one dedicated controller, whose machine is returned as well.
pub(super) async fn with_dedicated_controller(
    simulation: &Simulation,
) -> (Scenario, Node, crate::broker::BrokerHandle) {
    let voters = ("controller.quorum.voters", "9@controller:9093");
    let settings = [
        ("process.roles", "controller"),
        ("listeners", "CONTROLLER://controller:9093"),
        voters,
    ];
    let mut node = simulation.node("controller");
    let controller = node.start(node_config("controller", 9, &settings)).await;
    let mut scenario = Scenario::new(simulation, "broker");
    let broker = |id| {
        let listeners = format!("PLAINTEXT://{}:9092", host(id));
        let settings = [
            ("process.roles", "broker"),
            ("listeners", &listeners),
            voters,
        ];
        node_config(&host(id), id, &settings)
    };
    scenario.start(broker).await;
    scenario.create_topic("letters").await;
    (scenario, node, controller.unwrap())
}

#[test]
fn an_isolated_leader_redirects_its_clients() {
    for_controller_and_other(async |scenario, id| {
        let partition = scenario.partition_led_by(id, "letters");
        for other in others(id) {
            scenario.simulation.network().cut(&host(id), &host(other));
        }
        scenario.pass_seconds(SESSION_OVER).await;
        let error = scenario.produce(id, "letters", partition, 1).await;
        assert_eq!(error, ErrorCode::NotLeaderOrFollower);
        assert_eq!(fetch_error(&scenario, id, partition).await, error.code());
        let response = metadata(&scenario, id, "letters").await;
        let mut partitions = response.topics[0].partitions.iter();
        assert!(partitions.all(|partition| partition.leader_id != id));
        let listed = response.brokers.iter().map(|broker| broker.node_id);
        assert!(listed.eq(others(id)), "{:?}", response.brokers);
        assert_not_ready(&scenario, id, "followers have stopped fetching").await;

        scenario.simulation.network().heal();
        scenario.pass_seconds(SESSION_OVER).await;
        scenario.wait_for_full_isr("letters").await;
        assert_ready(&scenario, id).await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn a_leader_logs_the_follower_that_it_removes_from_the_isr() {
    Simulation::run(1, async |simulation| {
        warnings::capture();
        let (scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
        scenario.wait_for_full_isr("letters").await;
        let partition = scenario.partition_led_by(1, "letters");
        simulation.network().cut(&host(1), &host(2));
        let error = scenario.produce(1, "letters", partition, 1).await;
        assert_eq!(error, ErrorCode::None);
        scenario.pass_seconds(40).await;
        let lines = warnings::containing("from the ISR of letters");
        let expected = format!("removal of broker 2 from the ISR of letters-{partition}:");
        assert!(
            lines.len() == 1 && lines[0].contains(&expected),
            "{lines:?}"
        );
    });
}

#[test]
fn a_deposed_controller_that_returns_acknowledges_nothing_as_a_former_leader() {
    for seed in 0..8 {
        Simulation::run(seed, async |simulation| {
            let scenario = Scenario::with_topic(&simulation).await;
            let id = scenario.active_controller().await;
            let partition = scenario.partition_led_by(id, "letters");
            for other in others(id) {
                simulation.network().cut(&host(id), &host(other));
            }
            scenario.pass_seconds(SESSION_OVER + 2 + seed).await;
            simulation.network().heal();
            let leader = || {
                let image = scenario.broker(id).image();
                image.topic("letters").unwrap().partitions[partition as usize].leader
            };
            while leader() == BrokerId(id) {
                let error = scenario.produce(id, "letters", partition, 1).await;
                assert_eq!(error, ErrorCode::NotLeaderOrFollower, "seed {seed}");
                simulation.pass(Duration::from_millis(20)).await;
            }
        });
    }
}

#[test]
fn an_isolated_group_coordinator_redirects_its_members() {
    Simulation::run(2, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        find_coordinator(&scenario, 1, "readers").await;
        scenario.wait_for_full_isr(CONSUMER_OFFSETS).await;
        let id = find_coordinator(&scenario, 1, "readers").await;
        for other in others(id) {
            simulation.network().cut(&host(id), &host(other));
        }
        scenario.pass_seconds(SESSION_OVER).await;
        let heartbeat = message!(HeartbeatRequest {
            group_id: "readers".into(),
            member_id: "member".into(),
        });
        let response = scenario.connect(id, 9092).send(heartbeat).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
        assert_eq!(find_coordinator(&scenario, id, "readers").await, -1);
        // The broker closes the connection, so that the client asks another one.
        let request = message!(FindCoordinatorRequest {
            coordinator_keys: vec!["readers".into()]
        });
        let connection = scenario.connect(id, 9092);
        let (first, second) = tokio::join!(
            connection.send(request.clone()),
            connection.send(request.clone())
        );
        assert!(first.is_ok() && second.is_err(), "{first:?} {second:?}");
        // A consumer keeps its connection, which other partitions may need.
        let connection = scenario.connect(id, 9092);
        connection.send(FetchRequest::default()).await.unwrap();
        let (first, second) =
            tokio::join!(connection.send(request.clone()), connection.send(request));
        assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");
    });
}

#[test]
fn the_last_of_three_nodes_is_not_ready() {
    for_controller_and_other(async |mut scenario, id| {
        for other in others(id) {
            scenario.node(other).kill().await;
        }
        scenario.pass_seconds(SESSION_OVER).await;
        assert_not_ready(&scenario, id, "no controller").await;
    });
}

#[test]
fn a_leader_that_is_cut_off_together_with_one_follower_stops_leading() {
    Simulation::run(3, async |simulation| {
        let (scenario, _node, _controller) = with_dedicated_controller(&simulation).await;
        let partition = scenario.partition_led_by(1, "letters");
        for minority in ["broker-1", "broker-2"] {
            simulation.network().cut(minority, "broker-3");
            simulation.network().cut(minority, "controller");
        }
        scenario.pass_seconds(SESSION_OVER).await;
        let error = scenario.produce(1, "letters", partition, 1).await;
        assert_eq!(error, ErrorCode::NotLeaderOrFollower);
    });
}

#[test]
fn losing_only_the_controllers_stops_no_partition() {
    Simulation::run(4, async |simulation| {
        let (scenario, mut controller, _handle) = with_dedicated_controller(&simulation).await;
        scenario.create_single_replica_topic("single").await;
        controller.kill().await;
        for _ in 0..3 {
            scenario.pass_seconds(20).await;
            scenario.assert_writable("letters").await;
            scenario.assert_writable("single").await;
        }
        for id in BROKERS {
            let (status, body) = scenario.readiness(id).await;
            assert!(status == 200 && body.contains("no controller"), "{body}");
        }
    });
}

#[test]
fn a_broker_that_is_cut_off_serves_partitions_that_have_no_other_replica() {
    Simulation::run(5, async |simulation| {
        let scenario = Scenario::with_topic(&simulation).await;
        scenario.create_single_replica_topic("single").await;
        let partition = scenario.partition_led_by(1, "single");
        for other in others(1) {
            simulation.network().cut(&host(1), &host(other));
        }
        scenario.pass_seconds(SESSION_OVER).await;
        let error = scenario.produce(1, "single", partition, -1).await;
        assert_eq!(error, ErrorCode::None);
        assert_eq!(metadata(&scenario, 1, "single").await.brokers.len(), 3);
    });
}

#[test]
fn a_leader_resumes_when_its_followers_fetch_again_without_a_controller() {
    Simulation::run(6, async |simulation| {
        let (scenario, mut controller, _handle) = with_dedicated_controller(&simulation).await;
        let partition = scenario.partition_led_by(1, "letters");
        controller.kill().await;
        simulation.network().cut("broker-1", "broker-2");
        scenario.pass_seconds(SESSION_OVER).await;
        let error = scenario.produce(1, "letters", partition, 1).await;
        assert_eq!(error, ErrorCode::NotLeaderOrFollower);
        simulation.network().heal();
        scenario.pass_seconds(2).await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn a_hanging_disk_of_the_only_controller_moves_no_leadership() {
    Simulation::run(7, async |simulation| {
        let (scenario, controller, _handle) = with_dedicated_controller(&simulation).await;
        let version = scenario.broker(1).image().version;
        controller.slow_disk(HANG..=HANG);
        scenario.pass_seconds(50).await;
        scenario.assert_writable("letters").await;
        controller.repair_disk();
        simulation.pass(HANG).await;
        assert_eq!(scenario.broker(1).image().version, version);
    });
}

#[test]
fn a_broker_whose_disk_hangs_gives_up_its_leaderships_until_the_disk_responds() {
    for_controller_and_other(async |mut scenario, id| {
        let healthy = id % 3 + 1;
        let partition = scenario.partition_led_by(id, "letters");
        scenario.node(id).slow_disk(HANG..=HANG);
        let has_new_leader = |image: &Image| {
            let topic = image.topic("letters").unwrap();
            let leader = topic.partition(partition).unwrap().leader;
            leader != BrokerId(id) && leader != BrokerId::NONE
        };
        scenario
            .wait_for(healthy, "a new leader", has_new_leader)
            .await;
        assert_not_ready(&scenario, id, "has not completed a write").await;
        let broker = scenario.broker(healthy);
        broker
            .alter_topic("letters", &[("retention.ms", Some("1000000"))])
            .await
            .unwrap();

        scenario.node(id).repair_disk();
        scenario.simulation.pass(HANG).await;
        scenario.wait_for_full_isr("letters").await;
        assert_ready(&scenario, id).await;
        scenario.assert_writable("letters").await;
    });
}

#[test]
fn one_of_two_voters_keeps_leading_when_the_other_is_dead() {
    for dead in [1, 2] {
        Simulation::run(1, async |simulation| {
            let mut scenario = Scenario::new(&simulation, "broker");
            let config = |id| {
                let mut settings = vec![
                    (
                        "controller.quorum.voters",
                        "1@broker-1:9093,2@broker-2:9093",
                    ),
                    ("min.insync.replicas", "1"),
                ];
                if id == 3 {
                    settings.push(("process.roles", "broker"));
                    settings.push(("listeners", "PLAINTEXT://broker-3:9092"));
                }
                node_config(&host(id), id, &settings)
            };
            scenario.start(config).await;
            scenario.create_topic("letters").await;
            let alive = 3 - dead;
            let partition = scenario.partition_led_by(alive, "letters");
            scenario.node(dead).kill().await;
            scenario.pass_seconds(30).await;
            let produced = scenario.produce(alive, "letters", partition, 1).await;
            assert_eq!(produced, ErrorCode::None);
            assert_eq!(scenario.readiness(alive).await.0, 200);
        });
    }
}
