//! What clients find in a promoted partition: its end, its producers and their last commits.

use super::PLAIN;
use super::combinations::{leader_of, wait_for_promotion};
use super::conditions::{FIRST, pass, wait_for_end, with_mirror, with_pair};
use super::producers::Producer;
use super::site::{MIRROR, Pair};
use milena_client::{FeatureUpdate, NewTopic, UpgradeType};
use milena_wire::model::mirror::{Action, LEVEL, Operation};

/// Promotes three records of producer 0, and returns the new cluster's own producer 0.
async fn promote_with_colliding_producer(pair: &Pair) -> Producer {
    let earlier = Producer::start(&pair.new, 1, false).await;
    pair.old.create(NewTopic::new(PLAIN)).await;
    let mut producer = Producer::start(&pair.old, 0, false).await;
    producer.write_round(&[FIRST; 3], true).await.unwrap();
    pair.mirror(&[]).await;
    wait_for_end(pair, 3).await;
    pair.apply(Action::Promote).await;
    wait_for_promotion(pair).await;
    earlier
}

#[test]
fn no_replica_takes_an_earlier_producer_for_the_sources_even_after_the_mirror_is_deleted() {
    with_pair(async |pair| {
        let mut earlier = promote_with_colliding_producer(&pair).await;
        assert_eq!(pair.new.log(FIRST).await.end, 3);
        let mirror = MIRROR.to_owned();
        pair.execute(Operation::Delete { mirror }).await;
        assert_eq!(earlier.write(FIRST, 0, 10).await, Ok(3));
        // A follower takes over.
        let leader = leader_of(&pair.new).await;
        pair.new.kill(leader).await;
        assert_eq!(earlier.write(FIRST, 0, 11).await, Ok(4));
        // Each replica rebuilds the state from its log.
        for index in 0..3 {
            pair.new.kill(index).await;
        }
        for index in 0..3 {
            pair.new.restart(index).await;
        }
        assert_eq!(earlier.write(FIRST, 0, 12).await, Ok(5));
        // The retry of its last batch is still recognized.
        earlier.move_to(&pair.new, true).await;
        assert_eq!(pair.new.log(FIRST).await.end, 6);
    });
}

#[test]
fn a_record_ends_the_copy_while_nodes_of_the_previous_release_may_run() {
    with_pair(async |pair| {
        let lower = FeatureUpdate {
            max_version_level: LEVEL,
            upgrade_type: UpgradeType::SafeDowngrade,
        };
        let lower = [("milena.metadata.version".to_owned(), lower)].into();
        pair.new.admin.update_features(lower, false).await.unwrap();
        let mut earlier = promote_with_colliding_producer(&pair).await;
        assert_eq!(earlier.write(FIRST, 0, 10).await, Ok(4));
    });
}

#[test]
fn a_power_loss_after_a_planned_promotion_keeps_the_copy() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        pair.apply(Action::Promote).await;
        wait_for_promotion(&pair).await;
        for node in &pair.new.nodes {
            node.lock().await.lose_power().await;
        }
        for index in 0..3 {
            pair.new.restart(index).await;
        }
        pair.new.wait_for_brokers().await;
        assert_eq!(pair.new.log(FIRST).await.committed.len(), 3);
    });
}

#[test]
fn a_repeated_commit_is_confirmed_only_if_all_of_its_records_were_committed_and_copied() {
    with_pair(async |pair| {
        for topic in [PLAIN, "other"] {
            pair.old.create(NewTopic::new(topic)).await;
        }
        let transactions = [
            (&[FIRST][..], true),
            (&[FIRST], false),
            (&[FIRST, ("other", 0)], true),
        ];
        let mut producers = Vec::new();
        for (number, (partitions, commits)) in (0..).zip(transactions) {
            let mut producer = Producer::start(&pair.old, number, true).await;
            producer.write_round(&[FIRST], true).await.unwrap();
            producer.write_round(partitions, commits).await.unwrap();
            producers.push(producer);
        }
        pair.create_mirror(&[]).await;
        pair.start_topics(PLAIN, None).await;
        wait_for_end(&pair, 12).await;
        pair.apply(Action::Promote).await;
        wait_for_promotion(&pair).await;
        let mirror = MIRROR.to_owned();
        pair.execute(Operation::Delete { mirror }).await;
        pass(&pair, 1).await;
        let mut confirmations = Vec::new();
        for producer in &mut producers {
            confirmations.push(producer.repeat_commit(&pair.new).await.unwrap().1);
        }
        assert_eq!(confirmations, [true, false, false]);
    });
}
