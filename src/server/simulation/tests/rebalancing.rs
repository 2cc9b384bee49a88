//! Rebalances and maintenance mode: the workload of a trial, its invariant, and scripted scenarios.

use std::time::Duration;

use bytes::Bytes;

use super::admin_workloads::describe_voters;
use super::client::Client;
use super::machines::Machines;
use super::plan::choose;
use super::reassignment::connect;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config, voter_config};
use super::trial::Trial;
use crate::simulation::Simulation;
use milena_metadata::Image;
use milena_net::connector::EncodedRequest;
use milena_wire::model::operations::{
    ClusterRebalanceState, Goal, Operation, OperationResponse, VERSIONS,
};
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::api_key;

/// The results that an operation may have under faults.
const RESULTS: [ErrorCode; 5] = [
    ErrorCode::None,
    ErrorCode::RequestTimedOut,
    ErrorCode::InvalidRequest,
    ErrorCode::InvalidReplicationFactor,
    ErrorCode::BrokerIdNotRegistered,
];
/// How many seconds a rebalance may take once there are no faults.
const FINISHED_WITHIN: u32 = 180;

/// Sends an operation to a broker. Returns `None` if no response arrives.
async fn operate(
    simulation: &Simulation,
    broker: i32,
    operation: &Operation,
) -> Option<OperationResponse> {
    let body = Bytes::from(serde_json::to_vec(operation).unwrap());
    let request = EncodedRequest {
        api_key: api_key::OPERATIONS,
        versions: VERSIONS,
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let connector = connect(simulation, &host(broker));
    let response = connector
        .send_encoded(request, Duration::from_secs(30))
        .await;
    Some(serde_json::from_slice(&response.ok()?.body).unwrap())
}

async fn must_operate(simulation: &Simulation, broker: i32, operation: Operation) {
    let response = operate(simulation, broker, &operation).await.unwrap();
    assert_eq!(
        response.error_code, 0,
        "{operation:?}: {:?}",
        response.error_message
    );
}

fn maintenance(broker: i32, is_on: bool) -> Operation {
    let broker = BrokerId(broker);
    Operation::Maintenance { broker, is_on }
}

fn decommission(broker: i32, throttle: Option<u64>) -> Operation {
    let goal = Goal::Decommission {
        brokers: vec![BrokerId(broker)],
        allow_fewer_racks: false,
    };
    Operation::Start { goal, throttle }
}

/// Balances the cluster, changes replication factors, throttles and cancels that work, and starts
/// and ends maintenance mode.
pub(super) async fn rebalance(trial: &Trial) {
    let simulation = &trial.simulation;
    while trial.is_running() {
        trial.sleep_random(10_000).await;
        if trial.cluster.is_converging.get() || !trial.is_running() {
            continue;
        }
        let throttle = choose(simulation, &[None, Some(100_000), Some(1_000_000)]);
        let broker = choose(simulation, &BROKERS);
        let operation = match simulation.below(8) {
            0 | 1 => Operation::Start {
                goal: Goal::Balance,
                throttle,
            },
            2 | 3 => {
                let topic = choose(simulation, &["kept", "latest", "trimmed", "passing"]);
                let goal = Goal::ReplicationFactor {
                    factor: trial.draw_replication_factor().unsigned_abs(),
                    topics: choose(simulation, &[None, Some(topic), Some(topic)])
                        .map(|it| vec![it.to_owned()]),
                };
                Operation::Start { goal, throttle }
            }
            4 => choose(
                simulation,
                &[&Operation::Cancel, &Operation::Throttle(throttle)],
            )
            .clone(),
            kind => maintenance(broker, kind == 5),
        };
        let response = operate(simulation, choose(simulation, &BROKERS), &operation).await;
        let outcome = response.map(|it| (it.error_code, it.error_message, it.plan.moves));
        log::info!("{operation:?}: {outcome:?}");
        let is_expected = |code| RESULTS.iter().any(|expected| expected.code() == code);
        assert!(
            outcome.as_ref().is_none_or(|it| is_expected(it.0)),
            "{operation:?}: {outcome:?}"
        );
    }
}

/// Checks that a broker in maintenance leads only where the whole ISR is in maintenance.
pub(super) fn check_maintenance(image: &Image) {
    let is_in_maintenance = |id: &BrokerId| image.operations.is_in_maintenance(*id);
    for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
        assert!(
            !is_in_maintenance(&partition.leader) || partition.isr.iter().all(is_in_maintenance),
            "a broker in maintenance leads {partition:?}"
        );
    }
}

impl Machines {
    /// Waits until broker 1 sees no running rebalance.
    pub(super) async fn wait_for_rebalance(&self) {
        for _ in 0..FINISHED_WITHIN {
            if self.first().image().operations.running().is_none() {
                return;
            }
            self.check_invariants();
            self.simulation.pass(Duration::from_secs(1)).await;
        }
        let status = operate(&self.simulation, 1, &Operation::Describe).await;
        panic!("the rebalance is still running after {FINISHED_WITHIN} s: {status:?}");
    }

    /// Has the controller decommission a broker, which may be dead.
    pub(super) async fn decommission(&self, broker: i32) {
        let mut response = None;
        for _ in 0..20 {
            for other in BROKERS {
                operate(&self.simulation, 1, &maintenance(other, false)).await;
            }
            self.wait_for_rebalance().await;
            if self
                .first()
                .image()
                .operations
                .decommissioned
                .contains_key(&BrokerId(broker))
            {
                return;
            }
            response = operate(&self.simulation, 1, &decommission(broker, None)).await;
            self.simulation.pass(Duration::from_secs(1)).await;
        }
        panic!("broker {broker} was not decommissioned: {response:?}");
    }
}

fn is_completed(image: &Image) -> bool {
    let rebalance = image.operations.rebalance.as_ref();
    rebalance.is_some_and(|rebalance| rebalance.state == ClusterRebalanceState::Completed)
}

/// Writes 4 MB to each of the three partitions of a topic, and waits until the controller knows
/// the sizes.
async fn fill(scenario: &Scenario, topic: &str) {
    let image = scenario.broker(1).image();
    for (index, partition) in (0..).zip(&image.topic(topic).unwrap().partitions) {
        let handle = scenario.broker(partition.leader.0).partition(topic, index);
        for _ in 0..40 {
            handle.send("x".repeat(100_000)).await.unwrap();
        }
    }
    scenario.pass_seconds(7).await;
}

#[test]
fn a_throttled_rise_of_the_replication_factor_blocks_no_write_and_survives_a_failover() {
    Simulation::run(1, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario.start(voter_config).await;
        scenario.create_single_replica_topic("letters").await;
        fill(&scenario, "letters").await;
        let configs = scenario.broker(1).image().configs.clone();
        let goal = Goal::ReplicationFactor {
            factor: 3,
            topics: None,
        };
        let throttle = Some(1_000);
        must_operate(&simulation, 2, Operation::Start { goal, throttle }).await;
        scenario.pass_seconds(5).await;
        scenario.assert_writable("letters").await;
        let controller = scenario.active_controller().await;
        scenario.node(controller).kill().await;
        scenario.pass_seconds(5).await;
        let restarted = scenario
            .node(controller)
            .start(voter_config(controller))
            .await
            .unwrap();
        scenario.pass_seconds(20).await;
        let status = operate(&simulation, 1, &Operation::Describe)
            .await
            .unwrap()
            .status;
        assert!(
            status.rebalance.as_ref().unwrap().is_running(),
            "{status:?}"
        );
        assert!(status.bytes_in_progress > 0, "{status:?}");
        must_operate(&simulation, 3, Operation::Throttle(None)).await;
        let other = controller % 3 + 1;
        scenario
            .wait_for(other, "the end of the rebalance", is_completed)
            .await;
        scenario.pass_seconds(1).await;
        let image = restarted.image();
        let partitions = &image.topic("letters").unwrap().partitions;
        assert!(partitions.iter().all(|partition| partition.isr.len() == 3));
        assert_eq!(image.configs, configs);
    });
}

#[test]
fn the_active_controller_is_decommissioned_and_returns_only_when_recommissioned() {
    Simulation::run(2, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        let joining = [
            (
                "controller.quorum.bootstrap.servers",
                "broker-1:9093,broker-2:9093",
            ),
            ("controller.quorum.auto.join.enable", "true"),
        ];
        let mut fourth = simulation.node(&host(4));
        let _fourth = fourth
            .start(node_config(&host(4), 4, &joining))
            .await
            .unwrap();
        let leaving = scenario.active_controller().await;
        let other = leaving % 3 + 1;
        let judge = Client::of(&simulation, "judge", &host(other), 9093);
        must_operate(&simulation, leaving, decommission(leaving, None)).await;
        scenario
            .wait_for(other, "the end of the rebalance", is_completed)
            .await;
        scenario.pass_seconds(20).await;
        let mut voters = vec![1, 2, 3, 4];
        voters.retain(|id| *id as i32 != leaving);
        assert_eq!(describe_voters(&judge).await, voters);
        assert!(
            !scenario
                .broker(other)
                .image()
                .brokers
                .contains_key(&BrokerId(leaving))
        );

        scenario.node(leaving).kill().await;
        let refused = scenario.node(leaving).start(voter_config(leaving)).await;
        assert!(
            refused
                .err()
                .unwrap()
                .to_string()
                .contains("was decommissioned")
        );
        assert_eq!(describe_voters(&judge).await, voters);
        must_operate(
            &simulation,
            other,
            Operation::Recommission(BrokerId(leaving)),
        )
        .await;
        scenario.node(leaving).kill().await;
        let _back = scenario
            .node(leaving)
            .start(voter_config(leaving))
            .await
            .unwrap();
        scenario.pass_seconds(5).await;
        assert_eq!(describe_voters(&judge).await, [1, 2, 3, 4]);
    });
}

#[test]
fn a_broker_that_joins_receives_its_share_automatically() {
    Simulation::run(3, async |simulation| {
        let mut scenario = Scenario::new(&simulation, "broker");
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("milena.balance.enable", "true"),
        ];
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        scenario
            .broker(1)
            .create_topic("letters", 8, &[])
            .await
            .unwrap();
        scenario
            .wait_for(1, "the first balance", is_completed)
            .await;
        let joining = [("controller.quorum.bootstrap.servers", "broker-1:9093")];
        let mut fourth = simulation.node(&host(4));
        let _fourth = fourth
            .start(node_config(&host(4), 4, &joining))
            .await
            .unwrap();
        scenario.pass_seconds(60).await;
        let status = operate(&simulation, 1, &Operation::Describe)
            .await
            .unwrap()
            .status;
        let loads: Vec<_> = status
            .brokers
            .iter()
            .map(|it| (it.load.replicas, it.load.leaders))
            .collect();
        assert_eq!(loads, [(6, 2); 4]);
        assert_eq!(
            status.rebalance.map(|it| (it.id, it.is_automatic)),
            Some((2, true))
        );
    });
}

#[test]
fn maintenance_lasts_across_a_restart_of_the_whole_cluster() {
    Simulation::run(4, async |simulation| {
        let mut scenario = Scenario::with_topic(&simulation).await;
        let led_by_2 = |scenario: &Scenario| {
            let image = scenario.broker(1).image();
            let partitions = image.topic("letters").unwrap().partitions.iter();
            partitions.filter(|it| it.leader == BrokerId(2)).count()
        };
        must_operate(&simulation, 1, maintenance(2, true)).await;
        assert_eq!(led_by_2(&scenario), 0);
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("leader.imbalance.check.interval.seconds", "5"),
        ];
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        scenario.pass_seconds(20).await;
        assert_eq!(led_by_2(&scenario), 0);
        scenario.assert_writable("letters").await;
        must_operate(&simulation, 1, maintenance(2, false)).await;
        assert_eq!(led_by_2(&scenario), 1);
    });
}
