//! Changes the log below a share group: during an upgrade from a release that stored no log epochs,
//! and by unclean elections that alternate between two replicas.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::client::{Client, Topic};
use super::init_logging;
use super::scenario::{BROKERS, Scenario, VOTERS, host, node_config};
use super::share_requests::{self as requests, Member, retry};
use super::tier_site::{BROKER_SETTINGS, SETTLE, TOPIC_SETTINGS};
use crate::broker::BrokerHandle;
use crate::simulation::{Node, Simulation};
use milena_config::ServerConfig;
use milena_storage::own_file::OwnFile;
use milena_tier::{SeededStore, StoreFaults};
use milena_wire::message;
use milena_wire::model::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use milena_wire::protocol::messages::{
    ReadShareGroupStateRequest, read_share_group_state_request as read_state, wire_uuid,
};

/// The broker with the only replica of the topic.
const LEADER: i32 = 1;
/// The broker with the only replica of `__share_group_state`.
const COORDINATOR: i32 = 3;

fn config(id: i32) -> ServerConfig {
    let settings = [
        ("controller.quorum.voters", VOTERS),
        ("default.replication.factor", "1"),
        ("min.insync.replicas", "1"),
        ("unclean.leader.election.enable", "true"),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ];
    let is_for_tier = |(key, _): &(&str, &str)| settings.iter().all(|it| it.0 != *key);
    let tier = BROKER_SETTINGS.iter().copied().filter(is_for_tier);
    node_config(&host(id), id, &Vec::from_iter(tier.chain(settings)))
}

fn client(scenario: &Scenario) -> Client {
    Client::new(&scenario.simulation, "client", 3)
}

fn topic(scenario: &Scenario, name: &'static str) -> Topic {
    let id = scenario.broker(1).image().topic(name).unwrap().id;
    Topic { name, id }
}

/// Starts a cluster with a topic, and a group that has started to read it.
async fn start(simulation: &Simulation) -> (Scenario, Topic) {
    start_with_store(simulation, &SeededStore::new(1)).await
}

async fn start_with_store(simulation: &Simulation, store: &SeededStore) -> (Scenario, Topic) {
    init_logging(simulation);
    let mut scenario = Scenario::new(simulation, "broker");
    for id in BROKERS {
        scenario.node(id).object_store = Some(Arc::new(store.clone()));
    }
    scenario.start(config).await;
    scenario
        .broker(1)
        .create_topic("jobs", 1, &[])
        .await
        .unwrap();
    scenario.pass_seconds(1).await;
    let jobs = topic(&scenario, "jobs");
    assert!(drain(&scenario, jobs).await.is_empty());
    let state = topic(&scenario, SHARE_GROUP_STATE);
    requests::reassign(&client(&scenario), jobs, 0, vec![LEADER]).await;
    requests::reassign(&client(&scenario), state, 0, vec![COORDINATOR]).await;
    scenario.pass_seconds(10).await;
    (scenario, jobs)
}

/// Appends one batch.
async fn produce(scenario: &Scenario, topic: Topic, values: &[u64]) {
    let client = client(scenario);
    let records: Vec<_> = values.iter().map(|value| (None, *value)).collect();
    retry("produce", async || {
        let now = scenario.simulation.now();
        let result = client.produce(topic, 0, &records, now, None).await;
        matches!(result, Ok((0, _))).then_some(())
    })
    .await;
}

/// Accepts the available records, and returns their values.
async fn drain(scenario: &Scenario, topic: Topic) -> Vec<u64> {
    let id = format!("member-{:?}", scenario.simulation.now());
    let mut member = Member::join(client(scenario), id, topic, 1).await;
    let mut values = Vec::new();
    loop {
        let acquired = member.acquire(0).await;
        if acquired.is_empty() {
            member.leave().await;
            return values;
        }
        assert!(member.accept(0, acquired.keys().copied()).await);
        values.extend(acquired.values());
    }
}

/// Changes the batches in the only segment of a topic, and corrects their checksums.
fn rewrite_log(node: &Node, topic: &str, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    let segment = format!("{topic}-0/{:020}.log", 0);
    let (path, mut bytes) = node
        .files()
        .into_iter()
        .find(|(path, _)| path.ends_with(&segment))
        .unwrap();
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let length = u32::from_be_bytes(bytes[8..12].try_into().unwrap());
        batches.push(bytes.drain(..12 + length as usize).collect());
    }
    change(&mut batches);
    for batch in &mut batches {
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &batch[21..]);
        batch[17..21].copy_from_slice(&(crc as u32).to_be_bytes());
    }
    node.write_file(&path, &batches.concat());
}

/// Kills the cluster, and removes what an earlier release would not have written.
async fn kill_as_earlier_release(scenario: &mut Scenario) {
    for id in BROKERS {
        let node = scenario.node(id);
        node.kill().await;
        let file = node
            .files()
            .into_keys()
            .find(|path| path.ends_with(OwnFile::UpgradeEpochs.name()));
        node.disk().remove_file(&file.unwrap()).unwrap();
    }
    rewrite_log(scenario.node(COORDINATOR), SHARE_GROUP_STATE, |batches| {
        for batch in batches {
            // A record ends with the tag, the length and the value of its log epoch, with its
            // lineage if it has one, and with its header count. Unknown tags are skipped.
            let is_last = |tag: usize| tag + 7 == batch.len();
            let is_log_epoch = |tag: &usize| {
                batch[*tag..].starts_with(&[100, 4]) && (is_last(*tag) || batch[tag + 6] == 102)
            };
            let tag = (0..batch.len() - 6).rfind(is_log_epoch).unwrap();
            if !is_last(tag) {
                batch[tag + 6] = 103;
            }
            batch[tag] = 99;
        }
    });
}

#[test]
fn records_that_replace_truncated_ones_before_the_coordinator_returns_are_delivered() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs) = start(&simulation).await;
        produce(&scenario, jobs, &[1, 2]).await;
        produce(&scenario, jobs, &[3, 4]).await;
        assert_eq!(drain(&scenario, jobs).await, [1, 2, 3, 4]);
        kill_as_earlier_release(&mut scenario).await;
        rewrite_log(scenario.node(LEADER), jobs.name, |batches| {
            batches.truncate(1)
        });

        let _leader = scenario.node(LEADER).launch(config(LEADER)).await;
        let _voter = scenario.node(2).start(config(2)).await.unwrap();
        scenario.pass_seconds(30).await;
        produce(&scenario, jobs, &[5, 6, 7]).await;
        scenario.start(config).await;
        scenario.pass_seconds(10).await;
        assert_eq!(drain(&scenario, jobs).await, [5, 6, 7]);
    });
}

#[test]
fn an_upgrade_keeps_a_reset_beyond_the_leader_epoch_of_the_last_fetch() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs) = start(&simulation).await;
        scenario.stop().await;
        scenario.start(config).await;
        produce(&scenario, jobs, &[1, 2, 3]).await;
        requests::reset_offsets(&client(&scenario), jobs, &[2]).await;
        kill_as_earlier_release(&mut scenario).await;

        // The first start records the epochs, but finds no quorum.
        let _alone = scenario.node(COORDINATOR).launch(config(COORDINATOR)).await;
        scenario.pass_seconds(5).await;
        scenario.start(config).await;
        scenario.pass_seconds(10).await;
        assert_eq!(drain(&scenario, jobs).await, [3]);
    });
}

/// Leaves `leader` as the only live replica of the topic, and waits for its unclean election.
async fn fail_over(scenario: &mut Scenario, from: i32, leader: i32) -> BrokerHandle {
    scenario.node(from).kill().await;
    let broker = scenario.node(leader).start(config(leader)).await.unwrap();
    for _ in 0..100 {
        scenario.pass_seconds(5).await;
        if broker.image().topic("jobs").unwrap().partitions[0].leader.0 == leader {
            return broker;
        }
    }
    panic!("broker {leader} was not elected");
}

/// Returns a cluster in which broker 1 leads with the records 1 to 4. Broker 2 is down, and has 5, 6
/// and 7 in place of 3 and 4.
async fn diverged(simulation: &Simulation) -> (Scenario, Topic, BrokerHandle) {
    let (mut scenario, jobs) = start(simulation).await;
    let offsets = topic(&scenario, CONSUMER_OFFSETS);
    requests::reassign(&client(&scenario), offsets, 0, vec![COORDINATOR]).await;
    requests::reassign(&client(&scenario), jobs, 0, vec![1, 2]).await;
    scenario.pass_seconds(10).await;
    produce(&scenario, jobs, &[1, 2]).await;
    assert_eq!(drain(&scenario, jobs).await, [1, 2]);
    scenario.node(2).kill().await;
    scenario.pass_seconds(40).await;
    produce(&scenario, jobs, &[3, 4]).await;
    let _leader = fail_over(&mut scenario, 1, 2).await;
    produce(&scenario, jobs, &[5, 6, 7]).await;
    let leader = fail_over(&mut scenario, 2, 1).await;
    (scenario, jobs, leader)
}

async fn delete_all_records(scenario: &Scenario, leader: &BrokerHandle) {
    for retention in [Some("1"), None] {
        let settings = [("retention.ms", retention)];
        leader.alter_topic("jobs", &settings).await.unwrap();
        scenario.pass_seconds(10).await;
    }
}

/// Tiers the topic, and waits until its records are only in the store.
async fn move_to_tier(scenario: &Scenario, leader: &BrokerHandle) {
    let settings = TOPIC_SETTINGS.map(|(key, value)| (key, Some(value)));
    leader.alter_topic("jobs", &settings).await.unwrap();
    scenario.simulation.pass(6 * SETTLE).await;
    let image = leader.image();
    let remote = image.topic("jobs").unwrap().partitions[0].remote();
    assert!(remote.is_some_and(|it| it.has_records()));
}

#[test]
fn records_that_only_a_returning_leader_has_are_delivered() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs, _leader) = diverged(&simulation).await;
        assert_eq!(drain(&scenario, jobs).await, [3, 4]);
        let _leader = fail_over(&mut scenario, 1, 2).await;
        assert_eq!(drain(&scenario, jobs).await, [5, 6, 7]);
    });
}

#[test]
fn the_records_of_a_returning_leader_are_delivered_after_a_reset() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs, _leader) = diverged(&simulation).await;
        requests::reset_offsets(&client(&scenario), jobs, &[3]).await;
        let _leader = fail_over(&mut scenario, 1, 2).await;
        assert_eq!(drain(&scenario, jobs).await, [5, 6, 7]);
    });
}

#[test]
fn a_reset_skips_the_records_of_a_leader_that_has_returned_before_it() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs, _leader) = diverged(&simulation).await;
        assert_eq!(drain(&scenario, jobs).await, [3, 4]);
        let _leader = fail_over(&mut scenario, 1, 2).await;
        requests::reset_offsets(&client(&scenario), jobs, &[4]).await;
        assert_eq!(drain(&scenario, jobs).await, [7]);
    });
}

#[test]
fn the_records_of_a_returning_leader_are_delivered_although_the_other_log_was_deleted() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs, leader) = diverged(&simulation).await;
        delete_all_records(&scenario, &leader).await;
        assert!(drain(&scenario, jobs).await.is_empty());
        let (_, metrics) = scenario.get(1, "/metrics").await;
        assert!(metrics.contains("\nmilena_share_records_deleted_unread_total 2\n"));
        let _leader = fail_over(&mut scenario, 1, 2).await;
        assert_eq!(drain(&scenario, jobs).await, [5, 6, 7]);
    });
}

#[test]
fn a_replica_whose_emptied_log_ends_inside_a_batch_of_its_leader_catches_up() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, _, leader) = diverged(&simulation).await;
        delete_all_records(&scenario, &leader).await;
        let leader = fail_over(&mut scenario, 1, 2).await;
        let _follower = scenario.node(1).start(config(1)).await.unwrap();
        scenario.pass_seconds(60).await;
        let image = leader.image();
        assert_eq!(image.topic("jobs").unwrap().partitions[0].isr.len(), 2);
    });
}

#[test]
fn a_reset_does_not_count_the_deleted_records_of_the_second_epoch_as_those_of_the_first() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, _) = start(&simulation).await;
        let offsets = topic(&scenario, CONSUMER_OFFSETS);
        requests::reassign(&client(&scenario), offsets, 0, vec![COORDINATOR]).await;
        // The new topic is in its first leader epoch.
        scenario.broker(1).delete_topic("jobs").await.unwrap();
        scenario.create_assigned_topic("jobs", &[&[1, 2]]).await;
        let jobs = topic(&scenario, "jobs");
        requests::reset_offsets(&client(&scenario), jobs, &[0]).await;
        produce(&scenario, jobs, &[1, 2]).await;
        // Broker 2 stays in the ISR, and so takes over in the next epoch.
        scenario.node(2).pause();
        scenario.pass_seconds(1).await;
        let unreplicated = timeout(
            Duration::from_millis(200),
            produce(&scenario, jobs, &[3, 4]),
        );
        assert!(unreplicated.await.is_err());
        scenario.node(1).kill().await;
        scenario.node(2).resume();
        scenario.pass_seconds(30).await;
        let image = scenario.broker(2).image();
        assert_eq!(image.topic("jobs").unwrap().partitions[0].leader_epoch.0, 1);
        produce(&scenario, jobs, &[5, 6, 7]).await;
        assert_eq!(drain(&scenario, jobs).await, [1, 2, 5, 6, 7]);
        delete_all_records(&scenario, scenario.broker(2)).await;
        requests::reset_offsets(&client(&scenario), jobs, &[5]).await;
        let _leader = fail_over(&mut scenario, 2, 1).await;
        assert_eq!(drain(&scenario, jobs).await, [3, 4]);
    });
}

#[test]
fn the_records_of_a_returning_leader_are_delivered_from_the_tier() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs, _leader) = diverged(&simulation).await;
        assert_eq!(drain(&scenario, jobs).await, [3, 4]);
        let leader = fail_over(&mut scenario, 1, 2).await;
        move_to_tier(&scenario, &leader).await;
        assert_eq!(drain(&scenario, jobs).await, [5, 6, 7]);
    });
}

#[test]
fn a_group_at_the_end_of_the_tier_continues_without_the_store() {
    Simulation::run(1, async |simulation| {
        let store = SeededStore::new(1);
        let (mut scenario, jobs) = start_with_store(&simulation, &store).await;
        produce(&scenario, jobs, &[1, 2]).await;
        assert_eq!(drain(&scenario, jobs).await, [1, 2]);
        move_to_tier(&scenario, scenario.broker(LEADER)).await;
        scenario.stop().await;
        scenario.start(config).await;
        produce(&scenario, jobs, &[3]).await;
        store.set_faults(StoreFaults {
            fail_percent: 100,
            ..StoreFaults::default()
        });
        assert_eq!(drain(&scenario, jobs).await, [3]);
    });
}

#[test]
fn delivery_continues_if_the_state_has_a_leader_epoch_that_the_metadata_has_lost() {
    Simulation::run(1, async |simulation| {
        let (mut scenario, jobs) = start(&simulation).await;
        produce(&scenario, jobs, &[1]).await;
        assert_eq!(drain(&scenario, jobs).await, [1]);
        let request = message!(ReadShareGroupStateRequest {
            group_id: requests::GROUP.into(),
            topics: vec![message!(read_state::ReadStateData {
                topic_id: wire_uuid(jobs.id),
                partitions: vec![message!(read_state::PartitionData { leader_epoch: 700 })],
            })],
        });
        let lost_leader = Client::of(&simulation, "leader", &host(COORDINATOR), 9092);
        let response = lost_leader.send(request).await.unwrap();
        assert_eq!(response.results[0].partitions[0].error_code, 0);
        scenario.stop().await;
        scenario.start(config).await;
        produce(&scenario, jobs, &[2]).await;
        assert_eq!(drain(&scenario, jobs).await, [2]);
    });
}
