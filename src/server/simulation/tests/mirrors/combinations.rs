//! Mirrors together with power losses, full disks, damage, wrong clocks and the guards against deletion.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::PLAIN;
use super::conditions::{FIRST, delete_records, pass, wait_for_end, with_mirror};
use super::producers::Producer;
use super::site::{FLOOR_BYTES, MIRROR, Pair, Site, retry};
use milena_client::{AlterConfigOp, ConfigResource, ConfigResourceType, NewTopic};
use milena_wire::model::mirror::{Action, Operation};
use milena_wire::model::{Offset, TopicPartition};

const SEGMENT: &str = "letters-0/00000000000000000000.log";

/// Sets a key of the topic, or with an empty name the default of all brokers.
pub(super) async fn configure(site: &Site, topic: &str, key: &str, value: &str) {
    let kind = if topic.is_empty() {
        ConfigResourceType::Broker
    } else {
        ConfigResourceType::Topic
    };
    let change = BTreeMap::from([(key.to_owned(), AlterConfigOp::Set(value.to_owned()))]);
    let changes = BTreeMap::from([(ConfigResource::new(kind, topic), change)]);
    let results = site.admin.incremental_alter_configs(changes, false).await;
    results.unwrap().into_values().for_each(Result::unwrap);
}

pub(super) async fn wait_for_promotion(pair: &Pair) {
    pair.status_when(|it| it.topics[0].label() == "promoted")
        .await;
}

pub(super) async fn leader_of(site: &Site) -> usize {
    let metadata = site.admin.metadata(Some(vec![PLAIN.to_owned()]), false);
    let leader = metadata.await.unwrap().topics[0].partitions[0].leader_id;
    usize::try_from(leader - 1).unwrap()
}

/// Returns the size of all segments of the mirrored partition on one node.
async fn stored_bytes(site: &Site, index: usize) -> usize {
    let files = site.nodes[index].lock().await.files();
    let segments = files.iter().filter(|(path, _)| {
        path.parent().is_some_and(|it| it.ends_with("letters-0"))
            && path.extension().is_some_and(|it| it == "log")
    });
    segments.map(|(_, bytes)| bytes.len()).sum()
}

pub(super) async fn subjects_of(site: &Site, kind: &str) -> Vec<String> {
    let problems = site.admin.cluster_health().await.unwrap().problems;
    let matching = problems.into_iter().filter(|it| it.kind == kind);
    matching.map(|it| it.subject).collect()
}

#[test]
fn a_power_loss_after_a_failover_keeps_the_records_and_the_abort_of_a_transaction() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        producer.write_round(&[FIRST; 20], true).await.unwrap();
        let mut open = Producer::start(&pair.old, 1, true).await;
        open.write(FIRST, 0, 0).await.unwrap();
        wait_for_end(&pair, 24).await;
        pair.apply(Action::Stop).await;
        wait_for_promotion(&pair).await;
        for node in &pair.new.nodes {
            node.lock().await.lose_power().await;
        }
        for index in 0..3 {
            pair.new.restart(index).await;
        }
        pair.new.wait_for_brokers().await;
        let log = pair.new.stable_log(FIRST).await;
        // The abort marker follows the records.
        assert_eq!((log.committed.len(), log.end), (23, 25));
    });
}

#[test]
fn the_hold_keeps_what_the_source_deletes_and_reports_it() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        configure(&pair.new, "", "milena.deletion.hold", "true").await;
        pass(&pair, 10).await;
        // The source can have deleted records that no fetch has reported yet.
        assert_eq!(subjects_of(&pair.new, "decision-needed").await, ["source"]);
        delete_records(&pair.old, 2).await.unwrap();
        pass(&pair, 10).await;
        assert_eq!(pair.new.log(FIRST).await.start, 0);
        assert_eq!(subjects_of(&pair.new, "decision-needed").await, ["mirror"]);

        configure(&pair.new, "", "milena.deletion.hold", "false").await;
        producer.write_round(&[FIRST], true).await.unwrap();
        pass(&pair, 10).await;
        assert_eq!(pair.new.log(FIRST).await.start, 2);
    });
}

#[test]
fn a_protected_topic_keeps_what_the_source_deletes() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        configure(&pair.new, PLAIN, "milena.deletion.protection", "true").await;
        delete_records(&pair.old, 3).await.unwrap();
        producer.write_round(&[FIRST], true).await.unwrap();
        let status = wait_for_end(&pair, 4).await;
        pass(&pair, 10).await;
        assert_eq!(pair.new.log(FIRST).await.committed.len(), 4);
        assert_eq!(pair.verify(&status).await.differences, [""; 0]);
    });
}

#[test]
fn the_check_reports_a_topic_that_the_policy_forbids() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        configure(&pair.new, "", "milena.topic.policy.partitions.max", "4").await;
        pair.old.create(NewTopic::new("wide").partitions(5)).await;
        let check = Operation::Check {
            mirror: Some(MIRROR.to_owned()),
            properties: None,
            topics: ".*".to_owned(),
            exclude: None,
        };
        let first = pair
            .new
            .admin
            .mirror(check)
            .await
            .unwrap()
            .check
            .findings
            .remove(0);
        assert!(
            first.is_error
                && first.message.contains("wide")
                && first.message.contains("partitions.max"),
            "{first:?}"
        );
    });
}

#[test]
fn a_promotion_waits_while_the_copy_is_damaged() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        for node in &pair.new.nodes {
            let node = node.lock().await;
            let is_segment = |path: &PathBuf| path.ends_with(SEGMENT);
            let path = node.files().into_keys().find(is_segment).unwrap();
            node.flip_bit(&path, 70);
        }
        for index in 0..3 {
            pair.new.kill(index).await;
            pair.new.restart(index).await;
            pair.new.wait_for_brokers().await;
        }
        retry("finding the damage", async || {
            let _ = pair
                .new
                .admin
                .read_batches(TopicPartition::new(PLAIN, 0), Offset(0), 1)
                .await;
            subjects_of(&pair.new, "log-damaged").await.pop().ok_or(())
        })
        .await;
        pair.apply(Action::Promote).await;
        pair.status_when(|it| {
            it.notes
                .iter()
                .any(|it| it.contains("letters-0 is damaged"))
        })
        .await;
    });
}

#[test]
fn a_deleted_mirror_topic_is_copied_again_beside_another_one() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        // Its partitions keep the fetch sessions open.
        pair.old.create(NewTopic::new("other").partitions(9)).await;
        pair.status_when(|it| it.topics.len() == 2).await;
        for _ in 0..5 {
            let deleted = pair.new.admin.delete_topics(vec![PLAIN.to_owned()]).await;
            deleted.unwrap().into_values().for_each(Result::unwrap);
            pass(&pair, 10).await;
            wait_for_end(&pair, 3).await;
        }
    });
}

#[test]
fn a_follower_keeps_its_last_space_for_local_topics() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        let follower = (leader_of(&pair.new).await + 1) % 3;
        let size = async || stored_bytes(&pair.new, follower).await;
        let before = size().await;
        pair.new.nodes[follower]
            .lock()
            .await
            .limit_space(Some(FLOOR_BYTES * 11 / 8));
        producer.write_round(&[FIRST; 2], true).await.unwrap();
        pass(&pair, 10).await;
        assert_eq!(size().await, before);
        pair.new.nodes[follower].lock().await.limit_space(None);
        pass(&pair, 10).await;
        assert!(size().await > before);
    });
}

#[test]
fn a_mirror_that_waits_for_space_frees_the_deleted_part_of_a_segment() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        producer.write_round(&[FIRST; 80], true).await.unwrap();
        wait_for_end(&pair, 83).await;
        delete_records(&pair.old, 80).await.unwrap();
        pass(&pair, 10).await;
        let leader = leader_of(&pair.new).await;
        let before = stored_bytes(&pair.new, leader).await;
        pair.new.nodes[leader]
            .lock()
            .await
            .limit_space(Some(FLOOR_BYTES * 15 / 8));
        producer.write_round(&[FIRST], true).await.unwrap();
        pass(&pair, 30).await;
        let after = stored_bytes(&pair.new, leader).await;
        assert!(after < before / 2, "{after} of {before} bytes remain");
        assert_eq!(pair.new.log(FIRST).await.committed.len(), 3);
    });
}

#[test]
fn a_clock_that_is_ahead_does_not_fail_a_compacted_partition() {
    let topic = NewTopic::new(PLAIN)
        .config("cleanup.policy", "compact")
        .config("segment.ms", "1000")
        .config("min.cleanable.dirty.ratio", "0");
    with_mirror(topic, async |pair, mut producer| {
        pair.apply(Action::Pause).await;
        for value in 0..5 {
            pass(&pair, 20).await;
            producer.write(FIRST, 0, value).await.unwrap();
        }
        assert!(pair.old.log(FIRST).await.committed.len() < 8);
        let leader = &pair.new.nodes[leader_of(&pair.new).await];
        leader.lock().await.set_clock(2 * 86_400_000);
        pair.apply(Action::Resume).await;
        pass(&pair, 20).await;
        let status = pair.status_when(|_| true).await;
        let error = status.topics[0].partitions[0].error().unwrap();
        assert!(error.contains("clock"), "{error}");
        leader.lock().await.set_clock(0);
        wait_for_end(&pair, 8).await;
    });
}
