//! Scenarios in which a log directory fails before the controller knows which replicas it holds.

use super::acknowledged::{dedicated, letters, reached};
use super::plan::host;
use super::reassignment::{connect, create};
use super::*;
use crate::broker::BrokerHandle;
use milena_actors::runtime::probe::{self, Point};
use milena_wire::model::{BrokerId, LOST_DIRECTORY};

const SETTLE: Duration = Duration::from_secs(15);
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
