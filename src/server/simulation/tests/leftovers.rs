//! Scenarios in which the last ISR member cannot find its log, and another log directory has
//! leftovers with the same name.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::acknowledged::{dedicated, letters};
use super::lost_directories::{SETTLE, restart, start_without_follower};
use super::reassignment::{connect, create, create_named, move_to};
use super::*;
use crate::broker::BrokerHandle;
use milena_actors::runtime::probe::{self, Point};
use milena_wire::model::BrokerId;

const RECORDS: i64 = 100;
const LOG: &str = "/two/letters-0";

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// A cluster whose brokers are down. Broker 1 is the last ISR member of `letters`, and has it in
/// [`LOG`]. Broker 2 has all records too.
struct Stopped {
    nodes: [Node; 3],
    _handles: Vec<BrokerHandle>,
    /// The files of broker 1 when it had an earlier topic of that name in `/one`.
    earlier_topic: Files,
    /// The files of broker 1 when the log had its first record.
    earlier_log: Files,
}

impl Stopped {
    async fn prepare(simulation: &Simulation, is_reported: bool) -> Stopped {
        let (mut nodes, mut handles) = start_without_follower(simulation).await;
        handles.push(nodes[2].start(dedicated(2)).await.unwrap());
        let admin = connect(simulation, "broker-1");
        let broker = &handles[1];
        let write = async |count| {
            let records = (0..count).map(|_| "x").collect::<Vec<_>>();
            let partition = broker.partition("letters", 0);
            partition.send_all(records).await.unwrap();
            simulation.pass(SETTLE).await;
        };
        create(&admin, &[1, 2]).await;
        write(1).await;
        let earlier_topic = nodes[1].files();
        broker.delete_topic("letters").await.unwrap();
        simulation.pass(SETTLE).await;

        create_named(&admin, "other", &[1]).await;
        simulation.pass(SETTLE).await;
        probe::set_stalls(move |point| {
            (point == Point::DirectoryUnassigned && !is_reported).then_some(SETTLE * 100)
        });
        create(&admin, &[1, 2]).await;
        write(1).await;
        let earlier_log = nodes[1].files();
        write(RECORDS - 1).await;
        nodes[2].kill().await;
        simulation.pass(SETTLE).await;
        let directory = letters(broker).directory_of(BrokerId(1));
        assert_eq!(directory.is_zero(), !is_reported);
        nodes[1].kill().await;
        probe::set_stalls(|_| None);
        Stopped {
            nodes,
            _handles: handles,
            earlier_topic,
            earlier_log,
        }
    }

    /// Writes the files whose path starts with `from` to broker 1, with `to` in its place.
    fn restore(&self, files: &Files, from: &str, to: &str) {
        let mut count = 0;
        for (path, bytes) in files {
            if let Some(rest) = path.to_str().unwrap().strip_prefix(from) {
                self.nodes[1].write_file(format!("{to}{rest}").as_ref(), bytes);
                count += 1;
            }
        }
        assert!(count > 0, "no file in {from}");
    }

    fn restore_earlier_topic(&self, prefix: &str) {
        self.restore(&self.earlier_topic, prefix, prefix);
    }

    /// Restarts both brokers, and returns them when any election has ended.
    async fn start(&mut self, simulation: &Simulation, failed: Option<&str>) -> [BrokerHandle; 2] {
        self.nodes[2].kill().await;
        let follower = self.nodes[2].start(dedicated(2)).await.unwrap();
        let broker = restart(simulation, &mut self.nodes[1], failed).await;
        simulation.pass(SETTLE * 5).await;
        [broker, follower]
    }

    /// Checks that the partition is offline, and has all records once [`LOG`] is back.
    async fn assert_waits_for_log(&mut self, simulation: &Simulation, failed: Option<&str>) {
        let files = self.nodes[1].files();
        if failed.is_none() {
            self.nodes[1].remove_directory(LOG.as_ref());
        }
        let brokers = self.start(simulation, failed).await;
        assert_eq!(letters(&brokers[0]).leader, BrokerId::NONE);
        self.nodes[1].kill().await;
        self.nodes[1].repair_disk();
        self.restore(&files, LOG, LOG);
        self.assert_has_all_records(simulation).await;
    }

    async fn assert_has_all_records(&mut self, simulation: &Simulation) {
        let brokers = self.start(simulation, None).await;
        let leader = letters(&brokers[0]).leader;
        let leader = &brokers[usize::from(leader == BrokerId(2))];
        let offsets = leader.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(offsets.end, Offset(RECORDS));
    }
}

#[test]
fn the_checkpoint_of_an_earlier_topic_does_not_hide_that_an_unreported_log_has_vanished() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, false).await;
        cluster.restore_earlier_topic("/one/replication-offset-checkpoint");
        cluster.restore_earlier_topic("/one/milena-checkpoint-topics");
        cluster.assert_waits_for_log(&simulation, None).await;
    });
}

#[test]
fn the_log_of_an_earlier_topic_does_not_hide_that_a_log_has_vanished() {
    for is_reported in [true, false] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Stopped::prepare(&simulation, is_reported).await;
            cluster.restore_earlier_topic("/one/letters-0");
            cluster.assert_waits_for_log(&simulation, None).await;
        });
    }
}

#[test]
fn the_log_of_an_earlier_topic_does_not_hide_that_a_directory_is_missing() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, false).await;
        cluster.restore_earlier_topic("/one/letters-0");
        // Without its topic id, the checkpoint suggests that this log was in use.
        cluster.restore_earlier_topic("/one/replication-offset-checkpoint");
        cluster
            .assert_waits_for_log(&simulation, Some("/two"))
            .await;
    });
}

#[test]
fn the_log_of_an_earlier_topic_in_place_of_a_log_is_a_loss() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, true).await;
        cluster.nodes[1].remove_directory(LOG.as_ref());
        cluster.restore(&cluster.earlier_topic, "/one/letters-0", LOG);
        let brokers = cluster.start(&simulation, None).await;
        assert_eq!(letters(&brokers[0]).leader, BrokerId::NONE);
    });
}

#[test]
fn an_outdated_copy_of_a_log_that_has_vanished_is_compared_with_the_other_replicas() {
    for is_reported in [true, false] {
        Simulation::run(1, async |simulation| {
            let mut cluster = Stopped::prepare(&simulation, is_reported).await;
            cluster.nodes[1].remove_directory(LOG.as_ref());
            cluster.restore(&cluster.earlier_log, LOG, "/one/letters-0");
            cluster.assert_has_all_records(&simulation).await;
        });
    }
}

#[test]
fn the_copy_in_a_directory_that_had_failed_does_not_lead_while_the_newer_log_is_missing() {
    Simulation::run(1, async |simulation| {
        let ([_controller, mut node, mut follower], _handles) =
            start_without_follower(&simulation).await;
        // If only one directory remained, the controller would know where the new log is.
        let start = async |node: &mut Node| {
            let mut config = dedicated(1);
            config.log_dirs.directories.push("/three".into());
            let broker = node.start(config).await.unwrap();
            simulation.pass(SETTLE * 6).await;
            broker
        };
        node.kill().await;
        let first = start(&mut node).await;
        let second = follower.start(dedicated(2)).await.unwrap();
        let admin = connect(&simulation, "broker-1");
        create(&admin, &[1, 2]).await;
        first.partition("letters", 0).send("x").await.unwrap();
        simulation.pass(SETTLE).await;
        node.fail_directory("/one");
        simulation.pass(SETTLE).await;

        move_to(&simulation, &admin, &[2]).await;
        simulation.pass(SETTLE).await;
        probe::set_stalls(|point| (point == Point::DirectoryUnassigned).then_some(SETTLE * 100));
        move_to(&simulation, &admin, &[1, 2]).await;
        let partition = second.partition("letters", 0);
        partition.send_all(vec!["x"; 99]).await.unwrap();
        follower.kill().await;
        simulation.pass(SETTLE).await;
        let partition = letters(&first);
        assert_eq!(partition.leader, BrokerId(1));
        assert!(partition.directory_of(BrokerId(1)).is_zero());

        probe::set_stalls(|_| None);
        node.kill().await;
        node.repair_disk();
        let mut unmounted = node.files();
        unmounted.retain(|path, _| path.starts_with("/two") || path.starts_with("/three"));
        node.remove_directory("/two".as_ref());
        node.remove_directory("/three".as_ref());
        assert_eq!(letters(&start(&mut node).await).leader, BrokerId::NONE);

        node.kill().await;
        for (path, bytes) in &unmounted {
            node.write_file(path, bytes);
        }
        let broker = start(&mut node).await;
        let offsets = broker.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(offsets.end, Offset(RECORDS));
    });
}

#[test]
fn an_empty_directory_in_place_of_a_log_that_has_vanished_does_not_lead_after_a_restart() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, true).await;
        // A clean shutdown flushes the records, so that no power loss could explain their absence.
        let broker = restart(&simulation, &mut cluster.nodes[1], None).await;
        broker.stop().await.unwrap();
        cluster.nodes[1].remove_directory(LOG.as_ref());
        let id_file = format!("{LOG}/partition.metadata");
        cluster.restore(
            &cluster.earlier_log,
            &id_file,
            "/one/letters-0/partition.metadata",
        );
        for _ in 0..2 {
            let broker = restart(&simulation, &mut cluster.nodes[1], None).await;
            simulation.pass(SETTLE * 5).await;
            assert_eq!(letters(&broker).leader, BrokerId::NONE);
        }
    });
}

#[test]
fn a_log_without_a_topic_id_is_not_adopted_if_its_checkpoint_is_of_an_earlier_topic() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, true).await;
        cluster.restore_earlier_topic("/one/letters-0/0");
        cluster.restore_earlier_topic("/one/replication-offset-checkpoint");
        cluster.restore_earlier_topic("/one/milena-checkpoint-topics");
        cluster.assert_waits_for_log(&simulation, None).await;
    });
}

#[test]
fn a_copy_without_a_topic_id_does_not_affect_a_recreated_topic() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, true).await;
        cluster.restore_earlier_topic("/one/letters-0/0");
        let node = &mut cluster.nodes[1];
        let broker = restart(&simulation, node, None).await;
        assert_eq!(letters(&broker).leader, BrokerId::NONE);
        broker.delete_topic("letters").await.unwrap();
        create(&connect(&simulation, "broker-1"), &[1]).await;
        broker.partition("letters", 0).send("new").await.unwrap();
        let broker = restart(&simulation, node, None).await;
        let offsets = broker.partition("letters", 0).offsets().await.unwrap();
        assert_eq!(offsets.end, Offset(1));
    });
}

#[test]
fn a_new_topic_does_not_adopt_a_directory_without_a_topic_id() {
    Simulation::run(1, async |simulation| {
        let mut cluster = Stopped::prepare(&simulation, true).await;
        cluster.restore(&cluster.earlier_topic, "/one/letters-0/0", "/one/new-0/0");
        let broker = restart(&simulation, &mut cluster.nodes[1], None).await;
        create_named(&connect(&simulation, "broker-1"), "new", &[1]).await;
        let offsets = broker.partition("new", 0).offsets().await.unwrap();
        assert_eq!(offsets.end, Offset::ZERO);
    });
}

#[test]
fn a_directory_that_fails_on_a_full_disk_is_marked_as_stale_when_space_returns() {
    Simulation::run(1, async |simulation| {
        warnings::capture();
        let (nodes, _handles) = start_without_follower(&simulation).await;
        let is_marked = || {
            nodes[1].files().iter().any(|(path, text)| {
                path.ends_with("milena-log-dirs") && text.ends_with(b" stale\n")
            })
        };
        nodes[1].limit_space(Some(0));
        nodes[1].fail_directory("/one");
        simulation.pass(SETTLE).await;
        assert_eq!(warnings::containing("could not mark").len(), 1);
        nodes[1].limit_space(None);
        simulation.pass(SETTLE).await;
        assert!(is_marked());
    });
}
