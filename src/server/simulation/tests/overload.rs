//! Bursts of clients against brokers with little memory and few connections, in trials and in
//! scenarios.
//!
//! Invariant: a burst may be slow, but no write of it times out while all nodes are up.

use std::rc::Rc;

use bytes::Bytes;
use tokio::task::spawn_local;

use super::acknowledged::letters;
use super::client::{Client, PRODUCE_TIMEOUT, Topic};
use super::cluster::{config_with, start_three};
use super::machines::Machines;
use super::plan::choose;
use super::reassignment::{admin, create, create_named};
use super::scenario::{Scenario, VOTERS, host, node_config};
use super::share_requests::{Member, delete_group};
use super::*;
use crate::broker::BrokerHandle;
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode};
use milena_wire::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{
    DeleteGroupsRequest, OffsetCommitRequest, ProduceRequest, wire_uuid,
};
use milena_wire::record::BatchBuilder;

/// The topic that the bursts of a trial write to.
pub(super) const BURST_TOPIC: &str = "burst";
/// Larger than what a connection may send without admission.
const RECORD_BYTES: usize = 4200;
/// A request memory budget that holds one record of a burst.
pub(super) const TINY_REQUEST_BYTES: u64 = 20_000;

/// The error code of each write, or the reason why it got none.
type Outcomes = Vec<Result<i16, CallError>>;

/// Writes to partition 0. A deposed leader also answers REQUEST_TIMED_OUT, because the outcome is
/// unknown, but before the timeout. That answer is returned as NOT_LEADER_OR_FOLLOWER.
async fn write(client: &Client, topic: Topic, batch: Bytes) -> Result<i16, CallError> {
    let started = tokio::time::Instant::now();
    let (code, _) = client.produce_batch(topic, 0, batch).await?;
    let is_deposed =
        code == ErrorCode::RequestTimedOut.code() && started.elapsed() < PRODUCE_TIMEOUT;
    Ok(if is_deposed {
        ErrorCode::NotLeaderOrFollower.code()
    } else {
        code
    })
}

/// Connects `clients` new clients, which each send `requests` writes to partition 0 at once.
async fn burst(
    simulation: Simulation,
    (topic, brokers): (Topic, usize),
    clients: usize,
    requests: usize,
) -> Outcomes {
    let mut builder = BatchBuilder::new();
    builder.append(simulation.now(), None, Some(&[0; RECORD_BYTES]), &[]);
    let batch = builder.build().unwrap();
    let mut writes = Vec::new();
    for _ in 0..clients {
        // The connection closes when its last write has ended.
        let client = Rc::new(Client::new(&simulation, "crowd", brokers));
        writes.extend((0..requests).map(|_| {
            let client = Rc::clone(&client);
            let batch = batch.clone();
            spawn_local(async move { write(&client, topic, batch).await })
        }));
    }
    let mut outcomes = Vec::new();
    for write in writes {
        outcomes.push(write.await.unwrap());
    }
    outcomes
}

fn topic_of(broker: &BrokerHandle, name: &'static str) -> Option<Topic> {
    let id = broker.image().topic(name)?.id;
    Some(Topic { name, id })
}

impl Machines {
    /// Returns a burst of a random shape, or `None` if no broker is up.
    pub(super) fn draw_burst(&self) -> Option<impl Future<Output = Outcomes> + use<>> {
        let mut brokers = self.machines.iter().filter_map(|machine| machine.handle());
        let topic = brokers.find_map(|broker| topic_of(broker, BURST_TOPIC))?;
        let (clients, requests) = choose(&self.simulation, &[(8, 5), (8, 5), (20, 2), (100, 1)]);
        let target = (topic, self.plan.brokers());
        Some(burst(self.simulation.clone(), target, clients, requests))
    }

    /// Sends a burst to a cluster that has converged. Leaders may still move, and clients may be
    /// turned away.
    pub(super) async fn check_burst(&self) {
        let outcomes = self.draw_burst().expect("a broker is up").await;
        let timed_out = ErrorCode::RequestTimedOut.code();
        let stuck = outcomes.iter().filter(|it| **it == Ok(timed_out)).count();
        assert_eq!(stuck, 0, "writes of a burst timed out: {outcomes:?}");
    }
}

/// Starts three nodes with these limits, and the topic `letters` that broker 1 leads.
async fn start_limited(
    simulation: &Simulation,
    limit: impl Fn(&mut ServerConfig),
) -> ([Node; 3], [BrokerHandle; 3]) {
    let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
    let config = |id| {
        let mut config = config_with(&format!("broker-{id}"), id, &[]);
        limit(&mut config);
        config
    };
    let [one, two, three] = &mut nodes;
    let started = tokio::join!(
        one.start(config(1)),
        two.start(config(2)),
        three.start(config(3))
    );
    create(&admin(simulation), &[1, 2, 3]).await;
    simulation.pass(Duration::from_secs(2)).await;
    (nodes, [started.0, started.1, started.2].map(Result::unwrap))
}

#[test]
fn writes_that_fill_the_request_memory_complete_when_the_followers_resume() {
    Simulation::run(1, async |simulation| {
        let tiny = |config: &mut ServerConfig| {
            config.limits.queued_request_bytes_max = Some(TINY_REQUEST_BYTES);
        };
        let (mut nodes, brokers) = start_limited(&simulation, tiny).await;
        let before = letters(&brokers[0]);
        let topic = topic_of(&brokers[0], "letters").unwrap();
        nodes[1..].iter_mut().for_each(|node| node.pause());
        let writes = spawn_local(burst(simulation.clone(), (topic, 3), 30, 5));
        simulation.pass(Duration::from_millis(500)).await;
        nodes[1..].iter_mut().for_each(|node| node.resume());

        assert_eq!(writes.await.unwrap(), vec![Ok(0); 150]);
        assert_eq!(letters(&brokers[0]), before);
    });
}

#[test]
fn a_follower_rejoins_while_clients_hold_every_connection_of_the_leader() {
    Simulation::run(1, async |simulation| {
        let few = |config: &mut ServerConfig| config.limits.connections_max = 10;
        let (mut nodes, brokers) = start_limited(&simulation, few).await;
        nodes[2].kill().await;
        simulation.pass(Duration::from_secs(12)).await;
        assert!(!letters(&brokers[0]).isr.contains(&BrokerId(3)));
        for _ in 0..100 {
            let client = Client::of(&simulation, "crowd", "broker-1", 9092);
            spawn_local(async move {
                loop {
                    // Most of them are turned away.
                    let _ = client.new_producer().await;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
        }
        simulation.pass(Duration::from_secs(2)).await;

        let _third = nodes[2]
            .start(config_with("broker-3", 3, &[]))
            .await
            .unwrap();
        simulation.pass(Duration::from_secs(5)).await;
        assert_eq!(letters(&brokers[0]).isr.len(), 3);
    });
}

/// The time of one read in [`start_catching_up`].
const READ_TIME: Duration = Duration::from_millis(200);

fn backlog_isr(leader: &BrokerHandle) -> usize {
    leader.image().topic("backlog").unwrap().partitions[0]
        .isr
        .len()
}

/// Starts three nodes. Broker 3 is in sync in `letters`, and needs nearly 100 slow reads of broker
/// 1 to catch up in `backlog`.
async fn start_catching_up(simulation: &Simulation) -> ([Node; 3], [BrokerHandle; 3]) {
    let settings = [("replica.fetch.max.bytes", "1000")];
    let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
    let mut brokers = start_three(&mut nodes, &settings).await;
    for name in ["letters", "backlog"] {
        create_named(&admin(simulation), name, &[1, 2, 3]).await;
    }
    simulation.pass(Duration::from_secs(2)).await;
    let [live, backlog] = ["letters", "backlog"].map(|name| brokers[0].partition(name, 0));
    live.send("the first segment").await.unwrap();
    nodes[2].kill().await;
    simulation.pass(Duration::from_secs(12)).await;
    for _ in 0..100 {
        backlog.send(vec![0; RECORD_BYTES]).await.unwrap();
    }
    nodes[0].slow_disk(READ_TIME..=READ_TIME);
    let third = nodes[2].start(config_with("broker-3", 3, &settings));
    brokers[2] = third.await.unwrap();
    simulation.pass(Duration::from_secs(5)).await;
    assert_eq!(
        (letters(&brokers[0]).isr.len(), backlog_isr(&brokers[0])),
        (3, 2)
    );
    (nodes, brokers)
}

#[test]
fn a_follower_that_reads_a_backlog_from_a_slow_disk_keeps_up_in_other_partitions() {
    Simulation::run(1, async |simulation| {
        let (_nodes, brokers) = start_catching_up(&simulation).await;
        let live = brokers[0].partition("letters", 0);
        // If each write waited for one read of the backlog, they would take twice this long.
        let writes = tokio::time::timeout(10 * READ_TIME, async {
            for _ in 0..20 {
                live.send("dear Milena").await.unwrap();
            }
        });
        assert!(writes.await.is_ok());
        simulation.pass(100 * READ_TIME).await;
        assert_eq!(backlog_isr(&brokers[0]), 3);
    });
}

#[test]
fn a_follower_catches_up_from_a_slow_disk_although_other_partitions_never_rest() {
    Simulation::run(1, async |simulation| {
        let (_nodes, brokers) = start_catching_up(&simulation).await;
        let live = brokers[0].partition("letters", 0);
        let catching_up = tokio::time::timeout(500 * READ_TIME, async {
            while backlog_isr(&brokers[0]) < 3 {
                live.send("dear Milena").await.unwrap();
                simulation.pass(READ_TIME / 4).await;
            }
        });
        assert!(catching_up.await.is_ok());
    });
}

#[test]
fn many_logs_together_are_flushed_although_each_has_written_little() {
    const PARTITIONS: i32 = 60;
    Simulation::run(1, async |simulation| {
        let config = || ServerConfig::embedded(&[("milena.unflushed.bytes.max", "1048576")]);
        let mut node = simulation.node("broker-1");
        let broker = node.start(config().unwrap()).await.unwrap();
        broker
            .create_topic("letters", PARTITIONS, &[])
            .await
            .unwrap();
        for index in 0..PARTITIONS {
            let partition = broker.partition("letters", index);
            partition.send(vec![1; 100_000]).await.unwrap();
        }
        node.lose_power().await;

        let broker = node.start(config().unwrap()).await.unwrap();
        // Only the last megabyte may be lost.
        for index in 0..PARTITIONS - 11 {
            let offsets = broker.partition("letters", index).offsets().await;
            assert_eq!(offsets.unwrap().end, Offset(1), "partition {index}");
        }
    });
}

/// Commits the first `partitions` partitions with 4,000 bytes of metadata each.
async fn commit_much(client: &Client, group: &str, topic: Topic, partitions: i32) -> i16 {
    let partition = |index| {
        message!(OffsetCommitRequestPartition {
            partition_index: index,
            committed_metadata: Some("m".repeat(4000).into()),
        })
    };
    let topic = message!(OffsetCommitRequestTopic {
        name: topic.name.into(),
        topic_id: wire_uuid(topic.id),
        partitions: (0..partitions).map(partition).collect(),
    });
    let request = message!(OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
    });
    client.send(request).await.unwrap().topics[0].partitions[0].error_code
}

#[test]
fn large_groups_cannot_use_up_the_memory_of_all_groups() {
    Simulation::run(1, async |simulation| {
        let config = ServerConfig::of(&[
            ("listeners", "PLAINTEXT://broker-1:9092"),
            ("milena.group.state.bytes.max", "666000"),
            ("offsets.topic.num.partitions", "1"),
        ]);
        let mut node = simulation.node("broker-1");
        let broker = node.start(config.unwrap()).await.unwrap();
        broker.create_topic("letters", 20, &[]).await.unwrap();
        let topic = topic_of(&broker, "letters").unwrap();
        let client = Client::new(&simulation, "member", 1);
        client.find_coordinator("a").await.unwrap();
        simulation.pass(Duration::from_secs(2)).await;
        let commit = |group, partitions| commit_much(&client, group, topic, partitions);

        let full = ErrorCode::PolicyViolation.code();
        for (group, expected) in [("a", 0), ("b", 0), ("c", 0), ("d", full), ("a", 0)] {
            assert_eq!(commit(group, 20).await, expected, "{group}");
        }
        assert_eq!(commit("small", 1).await, 0);
        let groups_names = vec!["a".into()];
        let delete = message!(DeleteGroupsRequest {
            groups_names: groups_names
        });
        assert_eq!(client.send(delete).await.unwrap().results[0].error_code, 0);
        assert_eq!(commit("d", 20).await, 0);
    });
}

#[test]
fn the_batches_of_a_request_share_a_limit_of_record_errors() {
    Simulation::run(1, async |simulation| {
        let config = ServerConfig::of(&[
            ("listeners", "PLAINTEXT://broker-1:9092"),
            ("log.cleanup.policy", "compact"),
        ]);
        let mut node = simulation.node("broker-1");
        let broker = node.start(config.unwrap()).await.unwrap();
        broker.create_topic("letters", 20, &[]).await.unwrap();
        let topic = topic_of(&broker, "letters").unwrap();
        let mut builder = BatchBuilder::new();
        for _ in 0..100 {
            builder.append(simulation.now(), None, None, &[]);
        }
        let without_keys = builder.build().unwrap();
        let partition = |index| {
            message!(PartitionProduceData {
                index: index,
                records: Some(without_keys.clone()),
            })
        };
        let data = message!(TopicProduceData {
            name: topic.name.into(),
            topic_id: wire_uuid(topic.id),
            partition_data: (0..20).map(partition).collect(),
        });
        let request = message!(ProduceRequest {
            acks: 1,
            topic_data: vec![data],
        });

        let client = Client::new(&simulation, "producer", 1);
        let response = client.send(request).await.unwrap();
        let results = &response.responses[0].partition_responses;
        let counts = Vec::from_iter(results.iter().map(|it| it.record_errors.len()));
        assert_eq!(counts, [50; 20]);
    });
}

#[test]
fn health_names_deleted_share_groups_while_they_fill_a_shard() {
    Simulation::run(1, async |simulation| {
        // One deleted share-partition exceeds the part of each of the 50 shards.
        let settings = [
            ("controller.quorum.voters", VOTERS),
            ("milena.group.state.bytes.max", "25000"),
            ("milena.share.state.prune.interval.ms", "5000"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let mut scenario = Scenario::new(&simulation, "broker");
        scenario
            .start(|id| node_config(&host(id), id, &settings))
            .await;
        scenario
            .broker(1)
            .create_topic("jobs", 1, &[])
            .await
            .unwrap();
        let topic = topic_of(scenario.broker(1), "jobs").unwrap();
        let client = || Client::new(&simulation, "worker", 3);
        let member = Member::join(client(), "worker".to_owned(), topic, 1).await;
        member.leave().await;
        delete_group(&client()).await;
        scenario.pass_seconds(20).await;
        let (status, body) = scenario.get(1, "/health/cluster").await;
        assert!(
            status == 503 && body.contains("deleted share-partitions"),
            "{body}"
        );
        for id in 1..=3 {
            scenario.node(id).set_clock(300_000);
        }
        scenario.pass_seconds(15).await;
        let (status, body) = scenario.get(1, "/health/cluster").await;
        assert_eq!(status, 200, "{body}");
    });
}
