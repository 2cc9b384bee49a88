//! Brokers whose disks are throttled, full or broken.

use super::admin_workloads::{change_directory, throttle_moves};
use super::cluster::start_three;
use super::*;
use crate::broker::{AppendError, BrokerHandle};
use milena_wire::model::BrokerId;

const DIRECTORIES: &[(&str, &str)] = &[("log.dirs", "/one,/two"), ("metadata.log.dir", "/meta")];

fn three_nodes(simulation: &Simulation) -> [Node; 3] {
    [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")))
}

fn leader_of(broker: &BrokerHandle, partition: usize) -> BrokerId {
    broker.image().topic("letters").unwrap().partitions[partition].leader
}

#[test]
fn a_move_between_log_directories_speeds_up_when_its_throttle_is_raised() {
    Simulation::run(1, async |simulation| {
        let mut node = simulation.node("broker-1");
        let listeners = [("listeners", "PLAINTEXT://broker-1:9092")];
        let config = ServerConfig::of(&[DIRECTORIES, &listeners].concat()).unwrap();
        let broker = node.start(config).await.unwrap();
        broker.create_topic("letters", 1, &[]).await.unwrap();
        let letters = broker.partition("letters", 0);
        for _ in 0..3 {
            letters.send("x".repeat(100_000)).await.unwrap();
        }
        let has_moved = || {
            let files = node.files();
            files.keys().any(|path| path.starts_with("/two/letters-0"))
        };
        throttle_moves(&simulation, 100).await;
        change_directory(&simulation, ("letters", 0), 1, "/two").await;
        simulation.pass(Duration::from_secs(10)).await;
        assert!(!has_moved());
        throttle_moves(&simulation, 1_000_000).await;
        simulation.pass(Duration::from_secs(3)).await;
        assert!(has_moved());
    });
}

#[test]
fn a_follower_with_a_full_disk_does_not_log_every_retry() {
    Simulation::run(2, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let brokers = start_three(&mut nodes, &[("default.replication.factor", "3")]).await;
        brokers[0].create_topic("letters", 9, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        warnings::capture();
        nodes[2].limit_space(Some(5_000));
        for (index, partition) in (0..9).enumerate() {
            let leader = usize::try_from(leader_of(&brokers[0], index).0).unwrap();
            if leader != 3 {
                let letters = brokers[leader - 1].partition("letters", partition);
                letters.send("x".repeat(10_000)).await.unwrap();
            }
        }
        simulation.pass(Duration::from_secs(5)).await;
        assert_ne!(warnings::containing("no space"), [""; 0]);
        warnings::capture();
        simulation.pass(Duration::from_secs(60)).await;
        // Each of the three nodes logs the full disk and the missing replicas once.
        let problems = warnings::containing("runbook: ");
        assert!(problems.len() <= 6, "{problems:?}");
        let mut lines = warnings::containing("");
        lines.retain(|line| !problems.contains(line));
        assert!(
            lines.len() <= 10,
            "{} lines: {:?}",
            lines.len(),
            &lines[..10]
        );
    });
}

#[test]
fn a_broker_whose_metadata_log_has_failed_stops_serving_and_loses_its_leaderships() {
    Simulation::run(3, async |simulation| {
        let mut nodes = three_nodes(&simulation);
        let settings = [DIRECTORIES, &[("default.replication.factor", "3")]].concat();
        let brokers = start_three(&mut nodes, &settings).await;
        brokers[0].create_topic("letters", 1, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        let leader = leader_of(&brokers[0], 0);
        let index = usize::try_from(leader.0).unwrap() - 1;
        let other = &brokers[(index + 1) % 3];
        let letters = brokers[index].partition("letters", 0);
        letters.send("before").await.unwrap();

        nodes[index].fail_directory("/meta");
        // The outcome is unknown if the failing node is the controller.
        let _ = other.create_topic("more", 1, &[]).await;
        let reason = brokers[index].failed().await;
        simulation.pass(Duration::from_secs(15)).await;
        let refused = letters.send("after").await;
        assert!(matches!(refused, Err(AppendError::Stopped)), "{refused:?}");
        assert!(brokers[index].connect().is_err());
        assert_ne!(leader_of(other, 0), leader);
        assert_eq!(brokers[index].failed().await, reason);
    });
}
