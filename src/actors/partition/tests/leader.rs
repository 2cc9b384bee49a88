//! Tests of leader epoch changes while appends are in progress.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use crate::log::messages::AppendToLog;
use crate::partition::host::tests::fixture::*;
use crate::partition::messages::Append;
use crate::runtime::gather::gather;
use milena_metadata::MetadataRecord;
use milena_replication::Acks;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{BrokerId, LeaderEpoch};
use milena_wire::record::batches;

/// Returns the record that elects `broker` in the next leader epoch.
pub(super) fn elect(broker: BrokerId) -> MetadataRecord {
    MetadataRecord::PartitionChange {
        topic_id: topic_id(1),
        partition: 0,
        isr: None,
        leader: Some(broker),
        replicas: None,
    }
}

/// The leader epoch of each batch in the log.
pub(super) async fn epochs(fixture: &Fixture) -> Vec<i32> {
    let reply = fixture.read(1, 0, None).await.unwrap();
    let mut bytes = BytesMut::new();
    reply.plan.read(&mut bytes).unwrap();
    batches(&bytes)
        .map(|batch| batch.unwrap().0)
        .map(|header| header.partition_leader_epoch.0)
        .collect()
}

#[actix::test]
async fn each_batch_is_written_in_the_epoch_it_was_accepted_in() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let mut replies = Vec::new();
    for _ in 0..3 {
        replies.push(fixture.append(1, batch("a", EPOCH)));
        replies.push(fixture.append(1, batch("b", EPOCH)));
        // The appends may still be queued, or waiting for the disk.
        let applied = fixture.send_change(&[elect(NODE)]);
        fixture.settle().await;
        drop(applied);
    }
    fixture.work_all().await;
    assert_eq!(epochs(&fixture).await, [0, 0, 1, 1, 2, 2]);
}

#[actix::test]
async fn a_leader_change_fails_pending_and_new_writes() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let waits = fixture.append(1, batch("a", EPOCH));
    fixture.settle().await;
    let applied = fixture.send_change(&[elect(BrokerId(2))]);
    fixture.settle().await;
    let refused = fixture.append(1, batch("b", EPOCH));
    fixture.work_all().await;
    drop(applied);
    let changed = Err("the leader changed; the write may or may not be committed".to_owned());
    assert_eq!(outcome(waits).await, changed);
    let not_leader = Err("this broker does not lead the partition".to_owned());
    assert_eq!(outcome(refused).await, not_leader);
}

#[actix::test]
async fn a_log_rejects_a_batch_accepted_in_another_epoch() {
    tokio::time::pause();
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    fixture.change(&[elect(NODE)]).await;
    let (_, log) = fixture.dir.logs.list().pop().unwrap();
    let mut outcomes = Vec::new();
    for epoch in [0, 1, 2] {
        let (mut slots, gathered) = gather(1);
        log.actor.do_send(AppendToLog {
            first_sequence_max: None,
            append: Append {
                batch: batch("a", EPOCH),
                transaction: None,
                acks: Acks::Appended,
                current_epoch: None,
                may_add_producer: true,
                follows_unconfirmed: false,
                deadline: fixture.clock.now() + Duration::from_secs(1),
                slot: slots.pop().unwrap(),
            },
            epoch: LeaderEpoch(epoch),
        });
        outcomes.push(outcome(gathered).await);
    }
    let refused = Err("this broker does not lead the partition".to_owned());
    assert_eq!(outcomes, [refused.clone(), Ok(0), refused]);
}
