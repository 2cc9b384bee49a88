//! A first copy that the source's retention or compaction overtakes.

use super::PLAIN;
use super::combinations::configure;
use super::conditions::{FIRST, delete_records, pass, wait_for_end, wait_for_failure, with_pair};
use super::producers::Producer;
use super::site::Pair;
use milena_client::NewTopic;
use milena_wire::model::Offset;
use milena_wire::model::mirror::{Action, Failure, PartitionState};

/// Writes 60 records, and pauses a slow copy after its first ones.
async fn copy_partly(pair: &Pair, topic: NewTopic) -> Producer {
    pair.old.create(topic).await;
    let mut producer = Producer::start(&pair.old, 0, false).await;
    for value in 0..60 {
        producer.write(FIRST, value, value).await.unwrap();
    }
    pair.mirror(&[("mirror.throttle", "200")]).await;
    pair.status_when(|status| {
        let first = status.topics.first();
        first.is_some_and(|topic| topic.partitions[0].progress.log_end > Some(Offset(0)))
    })
    .await;
    pair.apply(Action::Pause).await;
    pass(pair, 2).await;
    assert!((1..50).contains(&pair.new.log(FIRST).await.end));
    pair.alter("mirror.throttle", "0").await;
    producer
}

#[test]
fn a_first_copy_continues_at_the_start_of_the_source() {
    with_pair(async |pair| {
        copy_partly(&pair, NewTopic::new(PLAIN)).await;
        delete_records(&pair.old, 50).await.unwrap();
        pair.apply(Action::Resume).await;
        wait_for_end(&pair, 60).await;
        pass(&pair, 2).await;
        let log = pair.new.log(FIRST).await;
        assert_eq!((log.start, log.committed.len()), (50, 10));
    });
}

#[test]
fn a_first_copy_discards_nothing_during_a_hold() {
    with_pair(async |pair| {
        copy_partly(&pair, NewTopic::new(PLAIN)).await;
        configure(&pair.new, "", "milena.deletion.hold", "true").await;
        delete_records(&pair.old, 50).await.unwrap();
        pair.apply(Action::Resume).await;
        let state = wait_for_failure(&pair).await;
        assert!(
            matches!(
                state,
                PartitionState::Failed(Failure::RecordsDeleted { .. })
            ),
            "{state:?}"
        );
    });
}

#[test]
fn a_first_copy_that_may_have_missed_tombstones_starts_again() {
    let topic = NewTopic::new(PLAIN)
        .config("cleanup.policy", "compact")
        .config("delete.retention.ms", "30000")
        .config("segment.ms", "1000")
        .config("min.cleanable.dirty.ratio", "0");
    with_pair(async |pair| {
        let mut producer = copy_partly(&pair, topic).await;
        for key in [0, 55, 56, 57, 58] {
            pass(&pair, 20).await;
            producer.write(FIRST, key, 100).await.unwrap();
        }
        pair.apply(Action::Resume).await;
        wait_for_end(&pair, 65).await;
        pass(&pair, 2).await;
        // Only a new copy lacks the first record, which the source has compacted.
        assert_eq!(pair.new.log(FIRST).await.committed[0], (1, 1));
    });
}
