//! Topics that are deleted and restored while brokers are down, copies are lost or disks fill.

use std::path::Path;

use super::admin_workloads::elect_unclean_in;
use super::client::{Client, Topic, read};
use super::delete_records::delete_before;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::transactional_client::committed;
use super::*;
use crate::broker::BrokerHandle;
use milena_metadata::Image;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{ProduceRequest, wire_uuid};
use milena_wire::record::BatchBuilder;

const SETTINGS: [(&str, &str); 5] = [
    ("controller.quorum.voters", VOTERS),
    ("log.dirs", "/one,/two"),
    ("metadata.log.dir", "/meta"),
    ("unclean.leader.election.enable", "true"),
    ("transaction.partition.verification.enable", "false"),
];

fn config(id: i32) -> ServerConfig {
    node_config(&host(id), id, &SETTINGS)
}

fn single_config(settings: &[(&str, &str)]) -> ServerConfig {
    ServerConfig::of(&[&[("listeners", "PLAINTEXT://broker-1:9092")], settings].concat()).unwrap()
}

/// Returns the topic `letters` with the values 0 to 9 in its first partition, of which DeleteRecords
/// has removed three.
async fn fill(simulation: &Simulation, client: &Client, broker: &BrokerHandle) -> Topic {
    simulation.pass(Duration::from_secs(2)).await;
    let topic = Topic {
        name: "letters",
        id: broker.image().topic("letters").unwrap().id,
    };
    for value in 0..10 {
        let produced = client
            .produce(topic, 0, &[(None, value)], simulation.now(), None)
            .await;
        assert_eq!(produced, Ok((0, value as i64)));
    }
    assert_eq!(delete_before(client, ("letters", 0), 3).await, Ok((0, 3)));
    topic
}

async fn assert_filled(client: &Client, topic: Topic) {
    assert_eq!(client.fetch_with_retries(topic, 0, 0).await.error_code, 1);
    let fetched = client.fetch_with_retries(topic, 0, 3).await;
    let (records, _) = read(fetched.records.as_ref(), 3);
    assert_eq!(
        records,
        Vec::from_iter((3..10).map(|value| (value, (None, value as u64))))
    );
}

/// Returns a cluster with a filled topic whose partitions have these replicas.
async fn cluster(simulation: &Simulation, replicas: &[&[i32]]) -> (Scenario, Client, Topic) {
    let mut scenario = Scenario::new(simulation, "broker");
    scenario.start(config).await;
    scenario.create_assigned_topic("letters", replicas).await;
    let client = Client::new(simulation, "operator", 3);
    let topic = fill(simulation, &client, scenario.broker(1)).await;
    (scenario, client, topic)
}

/// Returns the directories of a node whose names end with `suffix`.
fn directories(node: &Node, suffix: &str) -> Vec<PathBuf> {
    let files = node.files();
    let parents = files.keys().filter_map(|path| path.parent());
    let mut found = Vec::from_iter(
        parents
            .filter(|path| path.to_string_lossy().ends_with(suffix))
            .map(Path::to_owned),
    );
    found.dedup();
    found
}

fn leader(image: &Image, topic: Topic) -> BrokerId {
    image
        .topic_by_id(&topic.id)
        .map_or(BrokerId::NONE, |topic| topic.partitions[0].leader)
}

#[test]
fn a_topic_returns_while_a_broker_is_down_throughout() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[3, 1, 2], &[1, 2, 3]]).await;
        scenario.node(3).kill().await;
        scenario.pass_seconds(3).await;
        scenario.broker(1).delete_topic("letters").await.unwrap();
        client.undelete(topic).await.unwrap();
        scenario.pass_seconds(3).await;
        assert_filled(&client, topic).await;
        scenario.assert_writable("letters").await;
        scenario.restart(3, config(3)).await;
        scenario.wait_for_full_isr("letters").await;
    });
}

#[test]
fn the_only_replica_returns_although_its_broker_has_missed_every_step() {
    for is_restored_first in [false, true] {
        Simulation::run(1, async |simulation| {
            let (mut scenario, client, topic) = cluster(&simulation, &[&[3]]).await;
            scenario.node(3).kill().await;
            scenario.pass_seconds(3).await;
            scenario.broker(1).delete_topic("letters").await.unwrap();
            let creation = scenario.create_assigned_topic("letters", &[&[1, 3]]);
            // It waits for a full ISR, which needs the broker that is down.
            let _ = tokio::time::timeout(Duration::from_secs(3), creation).await;
            assert!(scenario.broker(1).image().topic("letters").is_some());
            let topic = Topic {
                name: "old",
                ..topic
            };
            if is_restored_first {
                client.undelete(topic).await.unwrap();
                scenario.restart(3, config(3)).await;
            } else {
                scenario.restart(3, config(3)).await;
                client.undelete(topic).await.unwrap();
            }
            scenario.pass_seconds(3).await;
            assert_filled(&client, topic).await;
            assert_eq!(directories(scenario.node(3), "-stray"), [] as [PathBuf; 0]);
        });
    }
}

#[test]
fn an_unwritten_partition_needs_an_election_only_if_its_broker_has_missed_the_deletion() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[1], &[2], &[3]]).await;
        scenario.node(3).kill().await;
        scenario.pass_seconds(3).await;
        scenario.broker(1).delete_topic("letters").await.unwrap();
        scenario.restart(3, config(3)).await;
        client.undelete(topic).await.unwrap();
        scenario.pass_seconds(30).await;
        let leaders = |image: &Image| {
            let partitions = image.topic("letters").unwrap().partitions.iter();
            Vec::from_iter(partitions.map(|partition| partition.leader.0))
        };
        assert_eq!(leaders(&scenario.broker(1).image()), [1, 2, -1]);
        elect_unclean_in(&client, None).await;
        scenario.pass_seconds(3).await;
        assert_eq!(leaders(&scenario.broker(1).image()), [1, 2, 3]);
        assert_filled(&client, topic).await;
    });
}

#[test]
fn a_missing_or_shortened_copy_never_leads_even_after_restarts() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        scenario.broker(1).delete_topic("letters").await.unwrap();
        scenario.pass_seconds(1).await;
        let copy = directories(scenario.node(1), "-retained").pop().unwrap();
        scenario.node(1).remove_directory(&copy);
        let segment =
            directories(scenario.node(2), "-retained")[0].join("00000000000000000000.log");
        let bytes = scenario.node(2).files()[&segment].clone();
        scenario
            .node(2)
            .write_file(&segment, &bytes[..bytes.len() / 2]);
        scenario.node(3).kill().await;
        scenario.pass_seconds(3).await;
        client.undelete(topic).await.unwrap();
        for _ in 0..2 {
            scenario.pass_seconds(400).await;
            assert_eq!(leader(&scenario.broker(1).image(), topic), BrokerId::NONE);
            scenario.node(1).kill().await;
            scenario.node(2).kill().await;
            scenario.restart_together(&[1, 2], config).await;
        }
        scenario.restart(3, config(3)).await;
        scenario.wait_for_full_isr("letters").await;
        assert_eq!(leader(&scenario.broker(1).image(), topic), BrokerId(3));
        assert_filled(&client, topic).await;
    });
}

#[test]
fn a_replica_that_was_damaged_while_it_missed_the_deletion_costs_no_record() {
    // The first and last batches, and in each the leader epoch and the records.
    for (index, byte) in [(3, 14), (9, 14), (3, 65), (9, 65)] {
        Simulation::run(1, async |simulation| {
            let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
            for id in BROKERS {
                scenario.node(id).kill().await;
            }
            let log = directories(scenario.node(1), "letters-0").pop().unwrap();
            let segment = log.join("00000000000000000000.log");
            let batch_bytes = scenario.node(1).files()[&segment].len() / 10;
            let position = index * batch_bytes + byte;
            scenario.node(1).flip_bit_at(&segment, position, 5);
            scenario.restart_together(&[2, 3], config).await;
            scenario.broker(2).delete_topic("letters").await.unwrap();
            scenario.restart(1, config(1)).await;
            scenario.pass_seconds(3).await;
            client.undelete(topic).await.unwrap();
            scenario.wait_for_full_isr("letters").await;
            assert_filled(&client, topic).await;
        });
    }
}

#[test]
fn a_copy_whose_last_batch_has_a_damaged_offset_does_not_lead() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        scenario.broker(1).delete_topic("letters").await.unwrap();
        scenario.pass_seconds(1).await;
        let copy = directories(scenario.node(1), "-retained").pop().unwrap();
        let segment = copy.join("00000000000000000000.log");
        let intact = scenario.node(1).files()[&segment].clone();
        let last_batch = intact.len() / 10 * 9;
        scenario.node(1).flip_bit_at(&segment, last_batch + 5, 2);
        client.undelete(topic).await.unwrap();
        scenario.wait_for_full_isr("letters").await;
        assert_filled(&client, topic).await;
        let log = directories(scenario.node(1), "letters-0").pop().unwrap();
        let segment = log.join("00000000000000000000.log");
        assert_eq!(scenario.node(1).files()[&segment], intact);
    });
}

#[test]
fn copies_survive_a_power_loss_of_all_nodes() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        scenario.broker(1).delete_topic("letters").await.unwrap();
        scenario.pass_seconds(1).await;
        for id in BROKERS {
            scenario.node(id).lose_power().await;
        }
        scenario.start(config).await;
        while client.undelete(topic).await.is_err() {
            scenario.pass_seconds(1).await;
        }
        scenario.wait_for_full_isr("letters").await;
        assert_filled(&client, topic).await;
    });
}

#[test]
fn a_kill_at_any_disk_call_of_a_deletion_or_a_restoration_loses_nothing() {
    for disk_calls in (0..150).step_by(3) {
        Simulation::run(disk_calls, async |simulation| {
            let mut node = simulation.node("broker-1");
            let broker = node.start(single_config(&[])).await.unwrap();
            broker.create_topic("letters", 1, &[]).await.unwrap();
            let client = Client::new(&simulation, "operator", 1);
            let topic = Topic {
                name: "old",
                ..fill(&simulation, &client, &broker).await
            };
            let steps = async {
                let _ = broker.delete_topic("letters").await;
                let _ = client.undelete(topic).await;
            };
            let killed = async { tokio::join!(biased; node.kill_after(disk_calls), steps) };
            let _ = tokio::time::timeout(Duration::from_secs(30), killed).await;
            node.kill().await;
            let broker = node.start(single_config(&[])).await.unwrap();
            let _ = broker.delete_topic("letters").await;
            let client = Client::new(&simulation, "operator", 1);
            let _ = client.undelete(topic).await;
            simulation.pass(Duration::from_secs(3)).await;
            assert_filled(&client, topic).await;
        });
    }
}

#[test]
fn an_open_transaction_is_aborted_before_new_records() {
    Simulation::run(1, async |simulation| {
        let (scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        let mut batch = BatchBuilder::new()
            .producer(ProducerId(7), ProducerEpoch(0), 0)
            .transactional();
        batch.append(simulation.now(), None, Some(&99u64.to_be_bytes()), &[]);
        let partition = message!(PartitionProduceData {
            records: Some(batch.build().unwrap())
        });
        let request = message!(ProduceRequest {
            transactional_id: Some("payments".into()),
            acks: -1i16,
            timeout_ms: 5_000,
            topic_data: vec![message!(TopicProduceData {
                name: "letters".into(),
                partition_data: vec![partition]
            })],
        });
        // From version 12 on, the coordinator would have to know the transaction.
        let writer = super::transactional_client::RetryingClient::new(&simulation, "writer");
        let written = writer
            .call(11, &request, |response| {
                response.responses[0].partition_responses[0].error_code
            })
            .await;
        assert_eq!(written.responses[0].partition_responses[0].base_offset, 10);
        scenario.broker(1).delete_topic("letters").await.unwrap();
        client.undelete(topic).await.unwrap();
        scenario.pass_seconds(3).await;
        let produced = client
            .produce(topic, 0, &[(None, 12)], simulation.now(), None)
            .await;
        assert_eq!(produced, Ok((0, 12)));
        let fetched = client
            .fetch_isolated((topic, 0), 9, Duration::ZERO, 1)
            .await
            .unwrap();
        assert_eq!(committed(&fetched, 9), (vec![(9, 9), (12, 12)], 13));
    });
}

#[test]
fn a_producer_with_the_old_id_never_writes_to_a_renamed_topic() {
    Simulation::run(1, async |simulation| {
        let (scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        let producer = scenario.connect(1, 9092);
        let request = |name: &'static str| {
            let mut batch = BatchBuilder::new();
            batch.append(simulation.now(), None, Some(b"record"), &[]);
            let partition = message!(PartitionProduceData {
                records: Some(batch.build().unwrap())
            });
            let data = message!(TopicProduceData {
                name: name.into(),
                topic_id: wire_uuid(topic.id),
                partition_data: vec![partition]
            });
            message!(ProduceRequest {
                acks: -1i16,
                timeout_ms: 5_000,
                topic_data: vec![data]
            })
        };
        let write = async |name| {
            let response = producer.send(request(name)).await.ok()?;
            Some(response.responses[0].partition_responses[0].error_code)
        };
        assert_eq!(write("letters").await, Some(0));
        // The second restoration keeps the name, which the producer still does not know.
        for name in ["letters", "old"] {
            scenario.broker(1).delete_topic(name).await.unwrap();
            client
                .undelete(Topic {
                    name: "old",
                    ..topic
                })
                .await
                .unwrap();
            scenario.pass_seconds(3).await;
        }
        assert_eq!(write("letters").await, None);
        scenario.pass_seconds(1).await;
        assert_eq!(
            write("letters").await,
            Some(ErrorCode::UnknownTopicOrPartition.code())
        );
        assert_eq!(write("old").await, Some(0));
    });
}

#[test]
fn a_producer_that_has_written_under_the_old_name_starts_anew_on_every_replica() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
        let write = async |topic, sequence| {
            let producer = Some((ProducerId(7), sequence));
            for _ in 0..10 {
                let produced = client.produce(topic, 0, &[(None, 0)], simulation.now(), producer);
                if let Ok((0, offset)) = produced.await {
                    return offset;
                }
                simulation.pass(Duration::from_secs(1)).await;
            }
            panic!("sequence {sequence} is not accepted");
        };
        for sequence in 0..4 {
            assert_eq!(write(topic, sequence).await, 10 + i64::from(sequence));
        }
        scenario.broker(1).delete_topic("letters").await.unwrap();
        let topic = Topic {
            name: "old",
            ..topic
        };
        client.undelete(topic).await.unwrap();
        scenario.wait_for_full_isr("old").await;
        for sequence in 0..4 {
            // The second write is a retry, after a change of leader.
            assert_eq!(write(topic, sequence).await, 14 + i64::from(sequence));
            let id = leader(&scenario.broker(1).image(), topic).0;
            scenario.node(id).kill().await;
            scenario.pass_seconds(3).await;
            assert_eq!(write(topic, sequence).await, 14 + i64::from(sequence));
            scenario.restart(id, config(id)).await;
            scenario.wait_for_full_isr("old").await;
        }
    });
}

#[test]
fn a_purge_and_the_expiry_erase_the_copies_also_on_a_broker_that_was_down() {
    for is_purged in [true, false] {
        Simulation::run(1, async |simulation| {
            let (mut scenario, client, topic) = cluster(&simulation, &[&[1, 2, 3]]).await;
            let kept = [("milena.deleted.retention.ms", "60000")];
            scenario
                .broker(1)
                .create_topic("brief", 1, &kept)
                .await
                .unwrap();
            scenario.pass_seconds(1).await;
            let name = if is_purged { "letters" } else { "brief" };
            scenario.broker(1).delete_topic(name).await.unwrap();
            scenario.pass_seconds(1).await;
            scenario.node(3).kill().await;
            scenario.pass_seconds(40).await;
            assert_eq!(directories(scenario.node(1), "-retained").len(), 1);
            if is_purged {
                client.purge(topic).await.unwrap();
            }
            scenario.pass_seconds(if is_purged { 1 } else { 40 }).await;
            scenario.restart(3, config(3)).await;
            scenario.pass_seconds(1).await;
            for id in BROKERS {
                for suffix in ["-retained", "-stray", "-delete"] {
                    assert_eq!(directories(scenario.node(id), suffix), [] as [PathBuf; 0]);
                }
            }
        });
    }
}

#[test]
fn the_oldest_copies_go_before_a_producer_is_refused() {
    Simulation::run(1, async |simulation| {
        let mut node = simulation.node("broker-1");
        let config = single_config(&[("milena.disk.free.bytes.min", "1000000")]);
        let broker = node.start(config).await.unwrap();
        let write = async |name, records| {
            broker.create_topic(name, 1, &[]).await.unwrap();
            for _ in 0..records {
                broker
                    .partition(name, 0)
                    .send("x".repeat(100_000))
                    .await
                    .unwrap();
            }
            Topic {
                name,
                id: broker.image().topic(name).unwrap().id,
            }
        };
        let mut deleted = Vec::new();
        for name in ["older", "newer"] {
            deleted.push(write(name, 50).await);
            broker.delete_topic(name).await.unwrap();
        }
        node.limit_space(Some(4_000_000));
        write("live", 50).await;
        let client = Client::new(&simulation, "operator", 1);
        for topic in &deleted {
            client.undelete(*topic).await.unwrap();
        }
        simulation.pass(Duration::from_secs(30)).await;
        let leaders = Vec::from_iter(deleted.iter().map(|topic| leader(&broker.image(), *topic)));
        assert_eq!(leaders, [BrokerId::NONE, BrokerId(1)]);
    });
}
