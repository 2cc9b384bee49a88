//! Tests of replication across three brokers, each with a replica of every partition.

use std::time::Duration;

use super::admin_workloads::reassign;
use super::client::Client;
use super::cluster::{config_with, start_three};
use super::delete_records::delete_before;
use super::reassignment::{admin, create};
use super::*;
use crate::broker::{AppendError, BrokerHandle};
use crate::simulation::Node;

const PARTITIONS: i32 = 6;

pub(super) fn config_of(id: usize) -> ServerConfig {
    let settings = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("replica.lag.time.max.ms", "2000"),
    ];
    config_with(&format!("broker-{id}"), id, &settings)
}

async fn start_all(nodes: &mut [Node; 3]) -> [BrokerHandle; 3] {
    let [one, two, three] = nodes;
    let started = tokio::join!(
        one.start(config_of(1)),
        two.start(config_of(2)),
        three.start(config_of(3)),
    );
    [started.0, started.1, started.2].map(Result::unwrap)
}

/// Writes one record to the leader of every partition. Returns the acknowledged values.
async fn write(brokers: &[&BrokerHandle], text: &str) -> Vec<String> {
    let mut written = Vec::new();
    for partition in 0..PARTITIONS {
        let value = format!("{text} to {partition}");
        for broker in brokers {
            let record = ProducerRecord::new(value.clone());
            match broker.partition("letters", partition).send(record).await {
                Ok(_) => written.push(value.clone()),
                Err(AppendError::NotHere(..)) => {}
                Err(error) => panic!("{value}: {error}"),
            }
        }
    }
    written
}

/// Returns the contents of all `letters` segments on a node's disk.
pub(super) fn logs(node: &Node) -> BTreeMap<PathBuf, Vec<u8>> {
    let is_log = |path: &PathBuf| {
        let text = path.to_string_lossy();
        text.contains("/letters-")
            && !text.contains("/truncated/")
            && path.extension().is_some_and(|e| e == "log")
    };
    let files = node.files().into_iter().filter(|(path, _)| is_log(path));
    // Strip the zeros that are preallocated at the end of an active segment.
    let records = files.map(|(path, mut bytes)| {
        let end = bytes.iter().rposition(|byte| *byte != 0);
        bytes.truncate(end.map_or(0, |end| end + 1));
        (path, bytes)
    });
    records.collect()
}

#[test]
fn acknowledged_records_are_on_all_three_replicas() {
    Simulation::run(1, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = start_all(&mut nodes).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        let first = write(&[&one, &two, &three], "first").await;
        assert_eq!(first.len(), 6);
        let led_by = |id: i32| {
            let image = two.image();
            let partitions = image.topic("letters").unwrap().partitions.clone();
            partitions.iter().filter(|each| each.leader.0 == id).count()
        };
        assert_eq!([1, 2, 3].map(led_by), [2, 2, 2]);
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(logs(&nodes[0]).len(), 6);
        assert_eq!(logs(&nodes[0]), logs(&nodes[1]));
        assert_eq!(logs(&nodes[0]), logs(&nodes[2]));

        // The two remaining brokers take over all partitions.
        nodes[2].kill().await;
        simulation.pass(Duration::from_secs(5)).await;
        assert_eq!(write(&[&one, &two], "second").await.len(), 6);
        let three = nodes[2].start(config_of(3)).await.unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        assert_eq!(write(&[&one, &two, &three], "third").await.len(), 6);
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(logs(&nodes[0]), logs(&nodes[1]));
        assert_eq!(logs(&nodes[0]), logs(&nodes[2]));
        let image = one.image();
        let partitions = &image.topic("letters").unwrap().partitions;
        assert!(partitions.iter().all(|each| each.isr.len() == 3));
    });
}

#[test]
fn disks_that_are_replaced_one_by_one_are_re_replicated() {
    Simulation::run(2, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let mut brokers = start_all(&mut nodes).await;
        brokers[0]
            .create_topic("letters", PARTITIONS, &[])
            .await
            .unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        let [one, two, three] = &brokers;
        assert_eq!(write(&[one, two, three], "first").await.len(), 6);
        simulation.pass(Duration::from_secs(2)).await;
        let written = logs(&nodes[0]);
        for index in 0..3 {
            nodes[index].kill().await;
            simulation.pass(Duration::from_secs(2)).await;
            nodes[index] = simulation.node(&format!("broker-{}", index + 1));
            brokers[index] = nodes[index].start(config_of(index + 1)).await.unwrap();
            simulation.pass(Duration::from_secs(15)).await;
            assert_eq!(logs(&nodes[index]), written, "broker {}", index + 1);
            let image = brokers[index].image();
            let partitions = &image.topic("letters").unwrap().partitions;
            assert!(partitions.iter().all(|each| each.isr.len() == 3));
        }
    });
}

#[test]
fn deleted_records_stay_deleted_when_a_killed_follower_becomes_leader() {
    for seed in seeds(2) {
        Simulation::run(seed, async |simulation| {
            let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
            let brokers = start_all(&mut nodes).await;
            brokers[0].create_topic("trimmed", 1, &[]).await.unwrap();
            // The deletion falls anywhere between two periodic checkpoints.
            let delay = Duration::from_millis(2_000 + simulation.below(10_000));
            simulation.pass(delay).await;
            let leader = brokers[0].image().topic("trimmed").unwrap().partitions[0].leader;
            let partition = brokers[leader.0 as usize - 1].partition("trimmed", 0);
            partition.send_all(["a", "b", "c"]).await.unwrap();
            let client = Client::new(&simulation, "trimmer", 3);
            assert_eq!(delete_before(&client, ("trimmed", 0), 2).await, Ok((0, 2)));
            for node in &mut nodes {
                node.kill().await;
            }
            let mut others = nodes
                .iter_mut()
                .zip(1..)
                .filter(|(_, id)| *id != leader.0 as usize)
                .map(|(node, id)| node.start(config_of(id)));
            let (one, other) = tokio::join!(others.next().unwrap(), others.next().unwrap());
            simulation.pass(Duration::from_secs(20)).await;
            let [one, other] =
                [&one, &other].map(|it| it.as_ref().unwrap().partition("trimmed", 0));
            let offsets = one.offsets().await.or(other.offsets().await);
            assert_eq!(offsets.unwrap(), Offset(2)..Offset(3), "seed {seed}");
        });
    }
}

#[test]
fn an_isolated_controller_does_not_respond_from_stale_metadata() {
    // One of the three is the controller.
    for cut_off in 0..3 {
        Simulation::run(4, async |simulation| {
            let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
            let brokers = start_all(&mut nodes).await;
            let other = &brokers[(cut_off + 1) % 3];
            other.create_topic("letters", 1, &[]).await.unwrap();
            simulation.pass(Duration::from_secs(2)).await;
            let exists = other.create_topic("letters", 1, &[]).await.unwrap_err();
            simulation.network().isolate(nodes[cut_off].name());
            simulation.pass(Duration::from_secs(2)).await;
            other.delete_topic("letters").await.unwrap();
            let response = brokers[cut_off].create_topic("letters", 1, &[]).await;
            assert_ne!(response.unwrap_err().to_string(), exists.to_string());
        });
    }
}

#[test]
fn a_new_replica_without_records_keeps_its_offsets_at_a_restart() {
    Simulation::run(5, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let brokers = start_all(&mut nodes).await;
        brokers[0].create_topic("trimmed", 1, &[]).await.unwrap();
        let client = Client::new(&simulation, "trimmer", 3);
        let move_to = async |broker| {
            assert_eq!(
                reassign(&client, ("trimmed", 0), Some(vec![broker])).await,
                Ok(0)
            );
            simulation.pass(Duration::from_secs(5)).await;
        };
        move_to(1).await;
        let partition = brokers[0].partition("trimmed", 0);
        partition.send_all(["a", "b", "c"]).await.unwrap();
        assert_eq!(delete_before(&client, ("trimmed", 0), 3).await, Ok((0, 3)));
        move_to(2).await;
        let second = nodes[1].start(config_of(2)).await.unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        let next = second.partition("trimmed", 0).send("d").await;
        assert_eq!(next.unwrap(), Offset(3));
    });
}

#[test]
fn a_new_topic_inherits_nothing_from_one_deleted_while_a_broker_was_down() {
    Simulation::run(6, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = start_all(&mut nodes).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(write(&[&one, &two, &three], "old").await.len(), 6);
        nodes[2].kill().await;
        // Empty the files, as a power loss can.
        for path in logs(&nodes[2]).keys() {
            nodes[2].write_file(&path.with_file_name("partition.metadata"), b"");
        }
        simulation.pass(Duration::from_secs(5)).await;
        one.delete_topic("letters").await.unwrap();
        let three = nodes[2].start(config_of(3)).await.unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        let described = three.describe_topic("letters").await.unwrap();
        let ends = described
            .partitions
            .iter()
            .filter_map(|it| Some(it.offsets.as_ref()?.end));
        assert_eq!(ends.max(), Some(Offset::ZERO));
    });
}

#[test]
fn a_follower_keeps_a_log_whose_topic_id_is_only_in_the_checkpoints() {
    Simulation::run(9, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = start_all(&mut nodes).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(write(&[&one, &two, &three], "old").await.len(), 6);
        simulation.pass(Duration::from_secs(10)).await;
        nodes[2].kill().await;
        let before = logs(&nodes[2]);
        for path in before.keys() {
            nodes[2].write_file(&path.with_file_name("partition.metadata"), b"");
        }
        simulation.pass(Duration::from_secs(5)).await;
        let _three = nodes[2].start(config_of(3)).await.unwrap();
        let files = nodes[2].files();
        assert!(
            !files
                .keys()
                .any(|path| path.to_string_lossy().contains("-stray"))
        );
    });
}

#[test]
fn a_topic_recreated_while_a_broker_was_down_does_not_reuse_its_old_logs() {
    Simulation::run(9, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = start_all(&mut nodes).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(write(&[&one, &two, &three], "old").await.len(), 6);
        nodes[2].kill().await;
        // Empty the files, as a power loss can.
        for path in logs(&nodes[2]).keys() {
            nodes[2].write_file(&path.with_file_name("partition.metadata"), b"");
        }
        simulation.pass(Duration::from_secs(5)).await;
        one.delete_topic("letters").await.unwrap();
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(write(&[&one, &two], "new").await.len(), 6);
        let _three = nodes[2].start(config_of(3)).await.unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        let written = logs(&nodes[0]);
        let copied = logs(&nodes[2]);
        let mut live = written
            .iter()
            .filter(|(path, _)| !path.to_string_lossy().contains("-delete"));
        assert!(live.clone().count() == 6 && live.all(|(path, bytes)| copied[path] == *bytes));
    });
}

#[test]
fn a_restarted_broker_removes_deleted_topics_but_keeps_logs_of_unknown_topic_ids() {
    Simulation::run(7, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let [one, two, three] = start_all(&mut nodes).await;
        one.create_topic("letters", PARTITIONS, &[]).await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        assert_eq!(write(&[&one, &two, &three], "old").await.len(), 6);
        nodes[2].kill().await;
        let (foreign, _) = logs(&nodes[2]).pop_first().unwrap();
        let other_topic = b"version: 0\ntopic_id: MkU3OEVBNTcwNTJENDM2Qg";
        nodes[2].write_file(&foreign.with_file_name("partition.metadata"), other_topic);
        simulation.pass(Duration::from_secs(5)).await;
        one.delete_topic("letters").await.unwrap();
        let _three = nodes[2].start(config_of(3)).await.unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        assert_eq!(Vec::from_iter(logs(&nodes[2]).into_keys()), [foreign]);
    });
}

#[test]
fn a_batch_larger_than_the_default_response_limit_is_replicated() {
    Simulation::run(8, async |simulation| {
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        let limits =
            ["message.max.bytes", "socket.request.max.bytes"].map(|key| (key, "200000000"));
        let brokers = start_three(&mut nodes, &limits).await;
        create(&admin(&simulation), &[1, 2]).await;
        simulation.pass(Duration::from_secs(2)).await;
        let letters = brokers[0].partition("letters", 0);
        let committed = letters.send("x".repeat(101 << 20));
        let committed = tokio::time::timeout(Duration::from_secs(20), committed).await;
        assert_eq!(committed.unwrap().unwrap(), Offset::ZERO);
    });
}
