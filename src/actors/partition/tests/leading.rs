//! The leader epoch on its way to the log.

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

/// The controller makes a broker the leader, in the next leader epoch.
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
    let answer = fixture.read(1, 0, None).await.unwrap();
    let mut bytes = BytesMut::new();
    answer.plan.read(&mut bytes).unwrap();
    let headers = batches(&bytes).map(|batch| batch.unwrap().0);
    headers
        .map(|header| header.partition_leader_epoch.0)
        .collect()
}

#[actix::test]
async fn each_batch_is_written_in_the_epoch_it_was_accepted_in() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let mut answers = Vec::new();
    for _ in 0..3 {
        answers.push(fixture.append(1, batch("a", EPOCH)));
        answers.push(fixture.append(1, batch("b", EPOCH)));
        // What was appended may still be on its way, or wait for the disk.
        let told = fixture.send_change(&[elect(NODE)]);
        fixture.settle().await;
        drop(told);
    }
    fixture.work_all().await;
    assert_eq!(epochs(&fixture).await, [0, 0, 1, 1, 2, 2]);
}

#[actix::test]
async fn who_waits_when_the_leader_changes_is_told_to_ask_again() {
    tokio::time::pause();
    let mut fixture = Fixture::by_hand(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let waits = fixture.append(1, batch("a", EPOCH));
    fixture.settle().await;
    let told = fixture.send_change(&[elect(BrokerId(2))]);
    fixture.settle().await;
    let refused = fixture.append(1, batch("b", EPOCH));
    fixture.work_all().await;
    drop(told);
    let changed = Err("another broker leads now; whether it stays is not known".to_owned());
    assert_eq!(outcome(waits).await, changed);
    let not_leader = Err("this broker does not lead the partition".to_owned());
    assert_eq!(outcome(refused).await, not_leader);
}

#[actix::test]
async fn a_log_refuses_what_was_accepted_in_another_epoch() {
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
