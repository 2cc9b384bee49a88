//! Tests of a leader that has lost records which other replicas still have.

use super::admin_workloads::{change_directory, elect_unclean, reassign, throttle_moves};
use super::client::Client;
use super::cluster::config_with;
use super::reassignment::{admin, create, move_to};
use super::replicas::logs;
use super::*;
use crate::broker::BrokerHandle;
use milena_wire::model::BrokerId;

const RECORDS: usize = 100;
/// Longer than the checkpoint interval or an election.
const SETTLE: Duration = Duration::from_secs(15);

fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("min.insync.replicas", "2"),
        ("log.dirs", "/one,/two"),
        ("metadata.log.dir", "/metadata"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

/// Three brokers. Broker 1 leads `letters` and stores it in `/one`.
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
        simulation.pass(SETTLE).await;
        let letters = brokers[0].partition("letters", 0);
        letters
            .send_all(vec!["x".repeat(1000); RECORDS])
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        Cluster {
            simulation,
            nodes,
            brokers,
        }
    }

    /// Starts a throttled move to `/two`, which the one large batch keeps from finishing, and
    /// returns once the controller has recorded the new directory.
    async fn begin_move(&self) {
        let recorded = || self.partition().directory_of(BrokerId(1));
        let before = recorded();
        throttle_moves(&self.simulation, 1000).await;
        change_directory(&self.simulation, ("letters", 0), 1, "/two").await;
        self.simulation.pass(Duration::from_secs(2)).await;
        assert_ne!(recorded(), before);
    }

    /// Kills all brokers, applies `fault` to broker 1 and restarts them. Broker 1 is among the last
    /// two ISR members and is the first to return.
    async fn restart_after(&mut self, fault: impl FnOnce(&Node)) {
        self.nodes[2].kill().await;
        self.simulation.pass(Duration::from_secs(3)).await;
        for node in &mut self.nodes {
            node.kill().await;
        }
        fault(&self.nodes[0]);
        for other in &self.nodes[1..] {
            other.slow_disk(Duration::from_millis(100)..=Duration::from_millis(110));
        }
        self.brokers = start(&mut self.nodes).await;
        self.simulation.pass(SETTLE).await;
    }

    async fn set(&self, key: &str, value: &str) {
        let changes = [(key, Some(value))];
        self.brokers[1]
            .alter_topic("letters", &changes)
            .await
            .unwrap();
        self.simulation.pass(SETTLE).await;
    }

    /// Returns the path and the content of broker 1's segment.
    fn segment(&self) -> (PathBuf, Vec<u8>) {
        let (path, _) = logs(&self.nodes[0]).pop_first().unwrap();
        let content = self.nodes[0].files().remove(&path).unwrap();
        (path, content)
    }

    fn partition(&self) -> milena_metadata::PartitionImage {
        self.brokers[1].image().topic("letters").unwrap().partitions[0].clone()
    }

    /// Returns the number of records on the current leader, or `None` without one.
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
    for (seed, fault) in (0..6).zip([remove_partition, empty_segment].iter().cycle()) {
        Simulation::run(seed, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, &[1, 2, 3]).await;
            let written = logs(&cluster.nodes[0]);
            cluster.restart_after(fault).await;
            assert_eq!(cluster.served().await, Some(RECORDS), "seed {seed}");
            assert_eq!(cluster.partition().isr.len(), 3, "seed {seed}");
            assert!(logs(&cluster.nodes[0]) == written, "seed {seed}");
        });
    }
}

#[test]
fn an_emptied_last_isr_member_does_not_truncate_lagging_replicas() {
    for fault in [remove_partition, empty_segment] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, &[1, 3]).await;
            cluster.set("min.insync.replicas", "1").await;
            cluster.restart_after(fault).await;
            assert_eq!(cluster.served().await, None);
            cluster.set("unclean.leader.election.enable", "true").await;
            assert_eq!(cluster.served().await, Some(RECORDS));
        });
    }
}

#[test]
fn an_unclean_election_skips_a_replica_that_has_lost_its_records() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation.clone(), &[1, 3, 2]).await;
        for index in [1, 2, 0] {
            cluster.nodes[index].kill().await;
            simulation.pass(SETTLE).await;
        }
        remove_partition(&cluster.nodes[0]);
        let [one, two, _] = &mut cluster.nodes;
        let started = tokio::join!(one.start(config_of(1)), two.start(config_of(2)));
        (cluster.brokers[0], cluster.brokers[1]) = (started.0.unwrap(), started.1.unwrap());
        simulation.pass(SETTLE).await;
        cluster.set("unclean.leader.election.enable", "true").await;
        assert_eq!(cluster.served().await, Some(RECORDS));
    });
}

#[test]
fn a_log_whose_source_directory_is_missing_during_a_move_is_not_recreated_empty() {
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
fn leadership_fails_over_when_the_source_directory_of_a_move_fails() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2, 3]).await;
        cluster.begin_move().await;
        cluster.nodes[0].fail_directory("/one");
        // Let other logs detect the failure. A log that hits the error would report itself.
        cluster.brokers[1]
            .create_topic("others", 9, &[])
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        assert_ne!(cluster.partition().leader, BrokerId(1));
        assert_eq!(cluster.served().await, Some(RECORDS));
    });
}

#[test]
fn a_move_between_directories_continues_after_a_truncation() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2, 3]).await;
        throttle_moves(&simulation, 20_000).await;
        for other in ["broker-2", "broker-3"] {
            simulation.network().cut("broker-1", other);
        }
        // The move copies this batch at once, then is throttled until after the truncation.
        let letters = cluster.brokers[0].partition("letters", 0);
        let uncommitted = letters.send("x".repeat(500_000));
        tokio::time::timeout(Duration::from_secs(1), uncommitted)
            .await
            .unwrap_err();
        change_directory(&simulation, ("letters", 0), 1, "/two").await;
        simulation.pass(SETTLE).await;
        let leader = &cluster.brokers[cluster.partition().leader.0 as usize - 1];
        leader
            .partition("letters", 0)
            .send_all(["a", "b"])
            .await
            .unwrap();
        simulation.network().heal();
        simulation.pass(6 * SETTLE).await;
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
fn a_replica_reassigned_away_and_back_while_isolated_reports_its_directory() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1, 2]).await;
        let directory = cluster.partition().directory_of(BrokerId(1));
        simulation.network().isolate("broker-1");
        simulation.pass(SETTLE).await;
        move_to(&simulation, &admin(&simulation), &[2, 3]).await;
        let client = Client::of(&simulation, "mover", "broker-3", 9092);
        assert_eq!(
            reassign(&client, ("letters", 0), Some(vec![2, 1])).await,
            Ok(0)
        );
        simulation.network().heal();
        simulation.pass(SETTLE).await;
        assert_eq!(cluster.partition().directory_of(BrokerId(1)), directory);
    });
}

#[test]
fn a_last_isr_member_with_a_short_log_yields_to_a_more_complete_replica() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation.clone(), &[1, 3]).await;
        cluster.set("min.insync.replicas", "1").await;
        let (segment, first_batch) = cluster.segment();
        let letters = cluster.brokers[0].partition("letters", 0);
        letters.send("last").await.unwrap();
        simulation.pass(SETTLE).await;
        cluster
            .restart_after(|node| node.write_file(&segment, &first_batch))
            .await;
        assert_eq!(cluster.served().await, Some(RECORDS + 1));
    });
}

/// Returns the bytes of the segments in the directories whose paths contain `part`.
fn segment_bytes(node: &Node, part: &str) -> usize {
    let files = node.files().into_iter();
    let found = files.filter(|(path, _)| {
        path.to_string_lossy().contains(part) && path.extension().is_some_and(|it| it == "log")
    });
    found.map(|(_, bytes)| bytes.len()).sum()
}

#[test]
fn a_replica_that_an_unclean_election_reassigns_away_keeps_its_records() {
    Simulation::run(1, async |simulation| {
        let cluster = Cluster::with_replicas(simulation.clone(), &[1]).await;
        simulation.network().isolate("broker-1");
        simulation.pass(SETTLE).await;
        let operator = Client::of(&simulation, "operator", "broker-3", 9092);
        assert_eq!(
            reassign(&operator, ("letters", 0), Some(vec![2])).await,
            Ok(0)
        );
        elect_unclean(&operator).await;
        simulation.network().heal();
        simulation.pass(8 * SETTLE).await;
        assert_eq!(*cluster.partition().replicas, [BrokerId(2)]);
        assert!(segment_bytes(&cluster.nodes[0], "-stray/") > RECORDS * 1000);
    });
}

#[test]
fn a_replica_that_restarts_beyond_its_log_after_an_unclean_election_saves_its_records() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Cluster::with_replicas(simulation.clone(), &[1, 2]).await;
        cluster.set("min.insync.replicas", "1").await;
        simulation.network().isolate("broker-2");
        simulation.pass(SETTLE).await;
        let letters = cluster.brokers[0].partition("letters", 0);
        letters.send("only on broker 1").await.unwrap();
        cluster.nodes[0].kill().await;
        simulation.network().heal();
        simulation.pass(SETTLE).await;
        elect_unclean(&Client::of(&simulation, "operator", "broker-3", 9092)).await;
        simulation.pass(SETTLE).await;
        let letters = cluster.brokers[1].partition("letters", 0);
        letters.send_all(["a", "b", "c"]).await.unwrap();
        cluster.set("retention.ms", "1").await;
        simulation.pass(Duration::from_secs(400)).await;
        assert_eq!(letters.offsets().await.unwrap().start, Offset(103));
        cluster.set("retention.ms", "-1").await;
        let _one = cluster.nodes[0].start(config_of(1)).await.unwrap();
        simulation.pass(SETTLE).await;
        assert_eq!(cluster.partition().isr.len(), 2);
        assert!(segment_bytes(&cluster.nodes[0], "/truncated/letters-0.0-101.") > RECORDS * 1000);
    });
}

/// Gives the first batch and the epoch checkpoint a leader epoch that the metadata has not reached.
fn raise_log_epoch(node: &Node, epoch: i32) {
    let (path, _) = logs(node).pop_first().unwrap();
    let mut content = node.files().remove(&path).unwrap();
    content[12..16].copy_from_slice(&epoch.to_be_bytes());
    node.write_file(&path, &content);
    let checkpoint = path.with_file_name("leader-epoch-checkpoint");
    node.write_file(&checkpoint, format!("0\n1\n{epoch} 0\n").as_bytes());
}

#[test]
fn the_leader_epoch_skips_the_epochs_of_a_log_that_is_ahead_of_the_metadata() {
    // All replicas, or only a follower. The controller refuses to skip the last epoch.
    for (changed, epoch) in [(0..3, 700), (2..3, 700), (0..3, i32::MAX)] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Cluster::with_replicas(simulation, &[1, 2, 3]).await;
            for node in &mut cluster.nodes[changed.clone()] {
                node.kill().await;
                raise_log_epoch(node, epoch);
            }
            cluster.restart_after(|_| {}).await;
            let partition = cluster.partition();
            assert_eq!(cluster.served().await, Some(RECORDS));
            assert_eq!(partition.leader_epoch.0 > 700, epoch == 700);
            assert_eq!(partition.isr.len(), 3);
            assert!(logs(&cluster.nodes[0]) == logs(&cluster.nodes[2]));
        });
    }
}
