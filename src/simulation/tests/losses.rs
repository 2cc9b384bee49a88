//! The replica that leads a partition has lost records, and others have them.

use super::administrators::{change_directory, reassign, throttle_moves};
use super::client::Client;
use super::cluster::config_with;
use super::placement::{admin, create, move_to};
use super::replicas::logs;
use super::*;
use crate::broker::BrokerHandle;
use milena_wire::model::BrokerId;

const RECORDS: usize = 100;
/// Longer than from one checkpoint to the next, and than any election.
const WHILE: Duration = Duration::from_secs(15);

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("min.insync.replicas", "2"),
        ("log.dirs", "/one,/two"),
        ("metadata.log.dir", "/metadata"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

/// Three brokers; the first leads `letters`, and has it in `/one`.
struct Cluster {
    simulation: Simulation,
    nodes: [Node; 3],
    brokers: [BrokerHandle; 3],
}

impl Cluster {
    async fn with_replicas(simulation: Simulation, replicas: &[i32]) -> Cluster {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let brokers = start(&mut nodes).await;
        create(&admin(&simulation), replicas).await;
        simulation.pass(WHILE).await;
        let letters = brokers[0].partition("letters", 0);
        letters
            .send_all(vec!["x".repeat(1000); RECORDS])
            .await
            .unwrap();
        simulation.pass(WHILE).await;
        Cluster {
            simulation,
            nodes,
            brokers,
        }
    }

    /// Returns when the controller knows of `/two`; the one batch keeps the move from ending for long.
    async fn begin_move(&self) {
        let recorded = || self.partition().directory_of(BrokerId(1));
        let before = recorded();
        throttle_moves(&self.simulation, 1000).await;
        change_directory(&self.simulation, ("letters", 0), 1, "/two").await;
        self.simulation.pass(Duration::from_secs(2)).await;
        assert_ne!(recorded(), before);
    }

    /// Kills all, and has something happen to the first. It is among the last two in sync, and the first to be back.
    async fn restart_after(&mut self, mishap: impl FnOnce(&Node)) {
        self.nodes[2].kill().await;
        self.simulation.pass(Duration::from_secs(3)).await;
        for node in &mut self.nodes {
            node.kill().await;
        }
        mishap(&self.nodes[0]);
        for other in &self.nodes[1..] {
            other.slow_disk(Duration::from_millis(100)..=Duration::from_millis(110));
        }
        self.brokers = start(&mut self.nodes).await;
        self.simulation.pass(WHILE).await;
    }

    async fn set(&self, key: &str, value: &str) {
        let changes = [(key, Some(value))];
        self.brokers[1]
            .alter_topic("letters", &changes)
            .await
            .unwrap();
        self.simulation.pass(WHILE).await;
    }

    fn partition(&self) -> milena_metadata::PartitionImage {
        self.brokers[1].image().topic("letters").unwrap().partitions[0].clone()
    }

    /// How many records whoever leads has.
    async fn served(&self) -> Option<usize> {
        let leader = usize::try_from(self.partition().leader.0).ok()?;
        let letters = self.brokers[leader - 1].partition("letters", 0);
        Some(letters.offsets().await.ok()?.end.0 as usize)
    }
}

async fn start([one, two, three]: &mut [Node; 3]) -> [BrokerHandle; 3] {
    let started = tokio::join!(
        one.start(config_of(1)),
        two.start(config_of(2)),
        three.start(config_of(3)),
    );
    [started.0, started.1, started.2].map(Result::unwrap)
}

fn remove_partition(node: &Node) {
    node.remove_directory("/one/letters-0".as_ref());
}

fn empty_segment(node: &Node) {
    let (segment, _) = logs(node).pop_first().unwrap();
    node.write_file(&segment, b"");
}

#[test]
fn a_replica_that_has_lost_committed_records_does_not_lead_and_is_copied_again() {
    for (seed, mishap) in (0..6).zip([remove_partition, empty_segment].iter().cycle()) {
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, &[1, 2, 3]).await;
            let written = logs(&cluster.nodes[0]);
            cluster.restart_after(mishap).await;
            assert_eq!(cluster.served().await, Some(RECORDS), "seed {seed}");
            assert_eq!(cluster.partition().isr.len(), 3, "seed {seed}");
            assert!(logs(&cluster.nodes[0]) == written, "seed {seed}");
        });
    }
}

#[test]
fn the_last_replica_in_sync_that_is_empty_takes_nothing_from_those_that_lag() {
    for mishap in [remove_partition, empty_segment] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, &[1, 3]).await;
            cluster.set("min.insync.replicas", "1").await;
            cluster.restart_after(mishap).await;
            assert_eq!(cluster.served().await, None);
            cluster.set("unclean.leader.election.enable", "true").await;
            assert_eq!(cluster.served().await, Some(RECORDS));
        });
    }
}

#[test]
fn an_unclean_election_passes_over_a_replica_that_has_lost_its_records() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation.clone(), &[1, 3, 2]).await;
        for index in [1, 2, 0] {
            cluster.nodes[index].kill().await;
            simulation.pass(WHILE).await;
        }
        remove_partition(&cluster.nodes[0]);
        let [one, two, _] = &mut cluster.nodes;
        let started = tokio::join!(one.start(config_of(1)), two.start(config_of(2)));
        (cluster.brokers[0], cluster.brokers[1]) = (started.0.unwrap(), started.1.unwrap());
        simulation.pass(WHILE).await;
        cluster.set("unclean.leader.election.enable", "true").await;
        assert_eq!(cluster.served().await, Some(RECORDS));
    });
}

#[test]
fn a_log_on_its_way_from_a_directory_that_is_missing_does_not_begin_anew() {
    for (replicas, served) in [(&[1][..], None), (&[1, 2, 3], Some(RECORDS))] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, replicas).await;
            cluster.begin_move().await;
            cluster
                .restart_after(|node| node.fail_directory("/one"))
                .await;
            assert_eq!(cluster.served().await, served);
            cluster.restart_after(Node::repair_disk).await;
            assert_eq!(cluster.served().await, Some(RECORDS));
        });
    }
}

#[test]
fn another_leads_when_the_directory_fails_that_a_log_is_leaving() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2, 3]).await;
        cluster.begin_move().await;
        cluster.nodes[0].fail_directory("/one");
        // Others notice it: a log that fails itself says so by itself.
        let made = cluster.brokers[1].create_topic("others", 9, &[]);
        made.await.unwrap();
        simulation.pass(WHILE).await;
        assert_ne!(cluster.partition().leader, BrokerId(1));
        assert_eq!(cluster.served().await, Some(RECORDS));
    });
}

#[test]
fn a_move_between_directories_goes_on_when_its_log_is_cut_back() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2, 3]).await;
        throttle_moves(&simulation, 20_000).await;
        for other in ["broker-2", "broker-3"] {
            simulation.network().cut("broker-1", other);
        }
        // It is copied at once, and paid for until the log has other batches.
        let letters = cluster.brokers[0].partition("letters", 0);
        let uncommitted = letters.send("x".repeat(500_000));
        tokio::time::timeout(Duration::from_secs(1), uncommitted)
            .await
            .unwrap_err();
        change_directory(&simulation, ("letters", 0), 1, "/two").await;
        simulation.pass(WHILE).await;
        let leader = &cluster.brokers[cluster.partition().leader.0 as usize - 1];
        leader
            .partition("letters", 0)
            .send_all(["a", "b"])
            .await
            .unwrap();
        simulation.network().heal();
        simulation.pass(6 * WHILE).await;
        let segments = logs(&cluster.nodes[0]);
        assert!(
            segments
                .keys()
                .all(|path| path.starts_with("/two/letters-0")),
            "{:?}",
            segments.keys()
        );
        assert!(segments.values().eq(logs(&cluster.nodes[1]).values()));
    });
}

#[test]
fn a_replica_that_was_moved_away_and_back_unnoticed_says_in_which_directory_it_is() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2]).await;
        let directory = cluster.partition().directory_of(BrokerId(1));
        simulation.network().isolate("broker-1");
        simulation.pass(WHILE).await;
        move_to(&simulation, &admin(&simulation), &[2, 3]).await;
        let client = Client::of(&simulation, "mover", "broker-3", 9092);
        assert_eq!(
            reassign(&client, ("letters", 0), Some(vec![2, 1])).await,
            Ok(0)
        );
        simulation.network().heal();
        simulation.pass(WHILE).await;
        assert_eq!(cluster.partition().directory_of(BrokerId(1)), directory);
    });
}
