//! Scenarios in which a log directory fails before the controller knows which replicas it holds.

use super::acknowledged::{dedicated, letters, reached};
use super::admin_workloads::set_config;
use super::client::Client;
use super::plan::host;
use super::reassignment::{connect, create, create_named};
use super::*;
use crate::broker::BrokerHandle;
use milena_actors::runtime::probe::{self, Point};
use milena_wire::model::{BrokerId, LOST_DIRECTORY};

pub(super) const SETTLE: Duration = Duration::from_secs(15);
/// How long each report to the controller is delayed.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// Starts a controller and one broker, and creates `letters`. Returns when the broker has placed
/// its replica in `/one`, and has not reported that yet.
async fn place_replica(simulation: &Simulation) -> ([Node; 2], [BrokerHandle; 2]) {
    let [mut controller, mut broker] = [11, 1].map(|id| simulation.node(&host(id)));
    let handles = [
        controller.start(dedicated(11)).await.unwrap(),
        broker.start(dedicated(1)).await.unwrap(),
    ];
    probe::set_stalls(|point| (point == Point::DirectoryUnassigned).then_some(REPORT_DELAY));
    let placed = reached("broker-1", Point::DirectoryUnassigned);
    let admin = connect(simulation, "broker-1");
    tokio::join!(create(&admin, &[1]), placed);
    ([controller, broker], handles)
}

/// Restarts the broker with all its directories, and checks that the partition accepts writes.
async fn assert_returns(simulation: &Simulation, node: &mut Node) -> BrokerHandle {
    node.repair_disk();
    let broker = node.start(dedicated(1)).await.unwrap();
    simulation.pass(SETTLE).await;
    assert_eq!(letters(&broker).leader, BrokerId(1));
    let first = broker.partition("letters", 0).send("dear Milena").await;
    assert_eq!(first.unwrap(), Offset::ZERO);
    broker
}

#[test]
fn an_empty_replica_that_is_reported_after_its_directory_failed_returns_with_it() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node], [_handle, broker]) = place_replica(&simulation).await;
        // The report of this topic's replica waits behind the first one, and so behind the report
        // of the failure.
        broker.create_topic("other", 2, &[]).await.unwrap();
        node.fail_directory("/one");
        broker.partition("letters", 0).send("x").await.unwrap_err();
        simulation.pass(SETTLE).await;
        assert_eq!(letters(&broker).leader, BrokerId::NONE);
        let image = assert_returns(&simulation, &mut node).await.image();
        let others = &image.topic("other").unwrap().partitions;
        assert!(
            others.iter().all(|it| it.leader == BrokerId(1)),
            "{others:?}"
        );
    });
}

#[test]
fn an_unreported_replica_returns_with_the_directory_that_was_missing_at_a_start() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node], _handles) = place_replica(&simulation).await;
        node.kill().await;
        node.fail_directory("/two");
        let broker = node.start(dedicated(1)).await.unwrap();
        simulation.pass(SETTLE).await;
        assert_eq!(letters(&broker).leader, BrokerId::NONE);
        assert_returns(&simulation, &mut node).await;
    });
}

#[test]
fn an_unreported_replica_returns_with_a_missing_directory_whose_id_was_unknown() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node], _handles) = place_replica(&simulation).await;
        node.kill().await;
        node.write_file("/metadata/milena-log-dirs".as_ref(), b"");
        node.fail_directory("/two");
        let broker = node.start(dedicated(1)).await.unwrap();
        simulation.pass(SETTLE).await;
        assert_eq!(letters(&broker).directory_of(BrokerId(1)), LOST_DIRECTORY);
        assert_returns(&simulation, &mut node).await;
    });
}

/// Starts a controller and broker 1, with delayed reports. Broker 2 is fenced, so that broker 1 is
/// the only ISR member of a new partition.
pub(super) async fn start_without_follower(
    simulation: &Simulation,
) -> ([Node; 3], Vec<BrokerHandle>) {
    init_logging(simulation);
    let ids = [11, 1, 2];
    let mut nodes = ids.map(|id| simulation.node(&host(id)));
    let mut handles = Vec::new();
    for (node, id) in nodes.iter_mut().zip(ids) {
        handles.push(node.start(dedicated(id)).await.unwrap());
    }
    let client = Client::of(simulation, "admin", "broker-1", 9092);
    let setting = ("min.insync.replicas", 1);
    assert_eq!(set_config(&client, None, setting).await, Ok(0));
    nodes[2].kill().await;
    simulation.pass(SETTLE).await;
    probe::set_stalls(|point| (point == Point::DirectoryUnassigned).then_some(REPORT_DELAY));
    (nodes, handles)
}

/// Restarts broker 1 with one failed directory or none.
pub(super) async fn restart(
    simulation: &Simulation,
    node: &mut Node,
    failed: Option<&str>,
) -> BrokerHandle {
    node.kill().await;
    node.repair_disk();
    if let Some(directory) = failed {
        node.fail_directory(directory);
    }
    let broker = node.start(dedicated(1)).await.unwrap();
    simulation.pass(SETTLE).await;
    broker
}

#[test]
fn the_last_isr_member_returns_with_the_directory_in_which_its_log_was_never_created() {
    for is_failure_reported in [true, false] {
        Simulation::run(1, async |simulation| {
            let ([_controller, mut node, mut follower], handles) =
                start_without_follower(&simulation).await;
            node.fail_directory("/one");
            create(&connect(&simulation, "broker-1"), &[1, 2]).await;
            if is_failure_reported {
                // The replica is reported after the failure, and the broker does not live that long.
                simulation.pass(REPORT_DELAY * 3 / 2).await;
                assert_eq!(letters(&handles[1]).leader, BrokerId::NONE);
            } else {
                let broker = restart(&simulation, &mut node, Some("/one")).await;
                assert_eq!(letters(&broker).leader, BrokerId::NONE);
            }
            node.kill().await;
            let _follower = follower.start(dedicated(2)).await.unwrap();
            let broker = restart(&simulation, &mut node, None).await;
            assert_eq!(letters(&broker).isr.len(), 2);
        });
    }
}

#[test]
fn an_unreported_log_is_not_replaced_by_an_empty_one_when_a_second_directory_fails() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node, mut follower], handles) =
            start_without_follower(&simulation).await;
        // While `other` is being reported, `letters` is placed in `/two`, and `/one` fails.
        let admin = connect(&simulation, "broker-1");
        create_named(&admin, "other", &[1]).await;
        create(&admin, &[1, 2]).await;
        let records = vec!["x"; 100];
        let partition = |name| handles[1].partition(name, 0);
        partition("letters").send_all(records).await.unwrap();
        node.fail_directory("/one");
        partition("other").send("x").await.unwrap_err();
        simulation.pass(REPORT_DELAY * 5 / 2).await;
        assert_eq!(letters(&handles[1]).leader, BrokerId::NONE);

        node.kill().await;
        let _follower = follower.start(dedicated(2)).await.unwrap();
        let broker = restart(&simulation, &mut node, Some("/two")).await;
        assert_eq!(letters(&broker).leader, BrokerId::NONE);
        let broker = restart(&simulation, &mut node, None).await;
        let offsets = broker.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(offsets.end, Offset(100));
    });
}

#[test]
fn an_empty_log_stays_online_when_another_directory_is_missing() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node, _follower], _handles) =
            start_without_follower(&simulation).await;
        create(&connect(&simulation, "broker-1"), &[1, 2]).await;
        simulation.pass(SETTLE).await;
        let broker = restart(&simulation, &mut node, Some("/two")).await;
        // After an unclean shutdown, the controller may wait a minute for the follower's log.
        simulation.pass(SETTLE * 5).await;
        assert_eq!(letters(&broker).leader, BrokerId(1));
    });
}
