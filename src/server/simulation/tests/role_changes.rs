//! Scenarios in which a replica changes its role while its log still waits for a slow disk.

use std::cell::RefCell;
use std::rc::Rc;

use super::cluster::start_three;
use super::durability::Durability;
use super::reassignment::{admin, create, move_to};
use super::replicas::logs;
use super::*;
use crate::broker::BrokerHandle;
use milena_actors::runtime::probe;
use milena_wire::model::BrokerId;

/// The time of each disk job. It is longer than `replica.lag.time.max.ms`, and too short for the
/// disk to count as hanging.
const DISK_JOB: Duration = Duration::from_secs(6);
const SETTINGS: &[(&str, &str)] = &[
    ("min.insync.replicas", "2"),
    ("replica.lag.time.max.ms", "2000"),
];

/// Starts three brokers, of which the first leads `letters`. The next append of that broker waits
/// for its disk, because it creates a segment.
async fn start_with_slow_leader(
    simulation: &Simulation,
    replicas: &[i32],
) -> ([Node; 3], [BrokerHandle; 3]) {
    let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
    let brokers = start_three(&mut nodes, SETTINGS).await;
    create(&admin(simulation), replicas).await;
    let short_segments = [("segment.ms", Some("1000"))];
    brokers[0]
        .alter_topic("letters", &short_segments)
        .await
        .unwrap();
    simulation.pass(Duration::from_secs(1)).await;
    let letters = brokers[0].partition("letters", 0);
    letters.send("committed").await.unwrap();
    simulation.pass(Duration::from_secs(2)).await;
    nodes[0].slow_disk(DISK_JOB..=DISK_JOB);
    milena_net::spawn(async move { letters.send("waits for the disk").await });
    simulation.pass(Duration::from_millis(10)).await;
    // The job that has begun still takes its time.
    nodes[0].repair_disk();
    (nodes, brokers)
}

#[test]
fn a_deposed_leader_does_not_commit_an_append_that_was_waiting_for_its_disk() {
    Simulation::run(1, async |simulation| {
        let (nodes, brokers) = start_with_slow_leader(&simulation, &[1, 2, 3]).await;
        let durability = Rc::new(RefCell::new(Durability::default()));
        let observer = Rc::clone(&durability);
        probe::observe(move |event| observer.borrow_mut().record(1, event));
        // Broker 1 follows broker 2 from now on, but cannot reach it.
        simulation.network().cut("broker-1", "broker-2");
        move_to(&simulation, &admin(&simulation), &[2, 1, 3]).await;
        let client = client::Client::of(&simulation, "operator", "broker-3", 9092);
        admin_workloads::elect(&client, ("letters", 0)).await;
        simulation.pass(Duration::from_secs(1)).await;
        let letters = brokers[1].partition("letters", 0);
        assert_eq!(letters.send("replaces it").await.unwrap(), Offset(1));

        simulation.pass(DISK_JOB).await;
        simulation.network().heal();
        simulation.pass(Duration::from_secs(20)).await;
        durability.borrow().assert_no_violation();
        let [deposed, leader] = [0, 1].map(|at| logs(&nodes[at]).into_values().flatten());
        assert!(deposed.eq(leader));
    });
}

#[test]
fn a_leader_whose_new_epoch_waits_for_its_disk_stays_idle_and_keeps_its_isr() {
    Simulation::run(1, async |simulation| {
        let (_nodes, brokers) = start_with_slow_leader(&simulation, &[1, 2, 3]).await;
        // Removing a replica starts a new leader epoch.
        move_to(&simulation, &admin(&simulation), &[1, 2]).await;
        let partition = || brokers[1].image().topic("letters").unwrap().partitions[0].clone();
        let partition_epoch = partition().partition_epoch;
        simulation.pass(2 * DISK_JOB).await;
        assert_eq!(*partition().isr, [BrokerId(1), BrokerId(2)]);
        assert_eq!(partition().partition_epoch, partition_epoch);
        let letters = brokers[0].partition("letters", 0);
        assert_eq!(letters.send("next").await.unwrap(), Offset(2));
    });
}
