//! Tests of the last stable offset and of transaction markers.

use std::sync::Arc;
use std::time::Duration;

use crate::log::retention::ApplyRetention;
use crate::partition::cold_read::PlannedRead;
use crate::partition::delayed_fetch::DelayedFetch;
use crate::partition::host::tests::fixture::*;
use crate::partition::messages::{Marker, Read, WriteMarker};
use crate::runtime::gather::gather;
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{Offset, ProducerEpoch, ProducerId};
use milena_wire::record::{BatchBuilder, EndTransactionMarker, Scratch, ValidBatch};

pub(super) fn in_transaction(producer: i64, sequence: i32) -> ValidBatch {
    let builder = BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), sequence);
    let mut builder = builder.transactional();
    builder.append(EPOCH, None, Some(b"x"), &[]);
    ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap()
}

fn marker(producer: i64, committed: bool) -> ValidBatch {
    let marker = EndTransactionMarker {
        committed,
        coordinator_epoch: 0,
    };
    let batch = marker.batch(ProducerId(producer), ProducerEpoch(0), EPOCH);
    ValidBatch::from_builder(batch.unwrap(), &mut Scratch::new()).unwrap()
}

pub(super) fn ends(producer: i64, epoch: i16, version: i8) -> Marker {
    Marker {
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(epoch),
        coordinator_epoch: 5,
        committed: true,
        transaction_version: version,
    }
}

/// Writes a marker, and returns its offset or the error text.
pub(super) async fn end(fixture: &Fixture, marker: Marker) -> Result<i64, String> {
    let (mut slots, gathered) = gather(1);
    let write = WriteMarker {
        marker,
        deadline: fixture.clock.now() + Duration::from_secs(1),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, write);
    outcome(gathered).await
}

async fn read_committed(fixture: &Fixture, from: i64, waiter: &DelayedFetch) -> PlannedRead {
    let (mut slots, gathered) = gather(1);
    let read = Read {
        offset: Offset(from),
        bytes_max: 1 << 20,
        whole_first_batch: true,
        committed_only: true,
        any_replica: false,
        nearer: Vec::new(),
        replica: None,
        replica_log_start: Offset::NONE,
        watch: None,
        current_epoch: None,
        last_fetched_epoch: None,
        waker: Some(waiter.waker()),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, read);
    gathered.all().await.pop().flatten().unwrap().unwrap()
}

async fn stable_and_committed(fixture: &Fixture) -> (i64, i64) {
    let reply = fixture.read(1, 0, None).await.unwrap();
    (reply.last_stable_offset.0, reply.high_watermark.0)
}

#[actix::test]
async fn the_last_stable_offset_follows_each_batch() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let steps = [
        (in_transaction(1, 0), (0, 1)),
        (in_transaction(2, 0), (0, 2)),
        (in_transaction(1, 1), (0, 3)),
        (marker(1, true), (1, 4)),
        (batch("plain", EPOCH), (1, 5)),
        (marker(2, false), (6, 6)),
        (batch("plain", EPOCH), (7, 7)),
    ];
    for (at, (batch, expected)) in steps.into_iter().enumerate() {
        assert_eq!(outcome(fixture.append(1, batch)).await, Ok(at as i64));
        assert_eq!(
            stable_and_committed(&fixture).await,
            expected,
            "after offset {at}"
        );
        let (_, log) = fixture.dir.logs.list().pop().unwrap();
        assert_eq!(log.gauges.last_stable_offset().0, expected.0);
    }
}

#[actix::test]
async fn a_transaction_is_open_until_its_marker_is_committed() {
    tokio::time::pause();
    let configs = [("flush.messages", "1")];
    let fixture = Fixture::by_hand(Arc::new(MemoryDisk::new()), &topic("t", 1, &configs)).await;
    let begun = fixture.append(1, in_transaction(1, 0));
    fixture.work_all().await;
    assert_eq!(outcome(begun).await, Ok(0));
    let waiter = DelayedFetch::new(1);
    let read = read_committed(&fixture, 0, &waiter).await;
    assert!(read.plan.is_empty());
    let ended = fixture.append(1, marker(1, true));
    fixture.settle().await;
    assert_eq!(
        stable_and_committed(&fixture).await,
        (0, 1),
        "the marker is not on the disk"
    );
    assert!(!waiter.waker().is_over());
    fixture.work_all().await;
    assert_eq!(outcome(ended).await, Ok(1));
    assert_eq!(stable_and_committed(&fixture).await, (2, 2));
    waiter.woken().await;
}

#[actix::test]
async fn deleting_the_start_of_an_open_transaction_wakes_a_read_committed_fetch() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    for sequence in 0..2 {
        let appended = outcome(fixture.append(1, in_transaction(1, sequence))).await;
        assert_eq!(appended, Ok(sequence.into()));
    }
    let waiter = DelayedFetch::new(1);
    assert!(read_committed(&fixture, 0, &waiter).await.plan.is_empty());
    assert!(matches!(fixture.delete_records(1, 1).await, Some(Ok(_))));
    fixture.settle().await;
    assert!(waiter.waker().is_over());
}

#[actix::test]
async fn an_open_transaction_is_known_after_a_start() {
    tokio::time::pause();
    let disk = Arc::new(MemoryDisk::new());
    let fixture = Fixture::start(disk.clone(), &topic("t", 1, &[])).await;
    assert_eq!(fixture.write(1, "plain").await, Ok(0));
    let begun = fixture.append(1, in_transaction(1, 0));
    assert_eq!(outcome(begun).await, Ok(1));
    fixture.stop().await;
    let fixture = Fixture::start(disk, &topic("t", 1, &[])).await;
    assert_eq!(stable_and_committed(&fixture).await, (1, 2));
    let ended = fixture.append(1, marker(1, true));
    assert_eq!(outcome(ended).await, Ok(2));
    assert_eq!(stable_and_committed(&fixture).await, (3, 3));
}

#[actix::test]
async fn a_marker_ends_a_transaction_and_may_be_repeated() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    for (version, epoch) in [(0, 0), (2, 1)] {
        let producer = i64::from(version);
        let begun = fixture.append(1, in_transaction(producer, 0));
        outcome(begun).await.unwrap();
        end(&fixture, ends(producer, epoch, version)).await.unwrap();
        let (stable, committed) = stable_and_committed(&fixture).await;
        assert_eq!(stable, committed, "version {version}");
        end(&fixture, ends(producer, epoch, version)).await.unwrap();
    }
    assert!(
        end(&fixture, ends(99, 3, 2)).await.is_ok(),
        "an unknown one"
    );
}

#[actix::test]
async fn markers_with_stale_epochs_are_rejected() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    end(&fixture, ends(1, 0, 0)).await.unwrap();
    outcome(fixture.append(1, in_transaction(1, 0)))
        .await
        .unwrap();
    let zombie = Marker {
        coordinator_epoch: 4,
        ..ends(1, 0, 0)
    };
    let refused = end(&fixture, zombie).await.unwrap_err();
    assert!(refused.contains("zombie"), "{refused}");
    // Under version 2, a marker's epoch is higher than that of the transaction it ends.
    let refused = end(&fixture, ends(1, 0, 2)).await.unwrap_err();
    assert!(refused.contains("begun another transaction"), "{refused}");
    assert_eq!(stable_and_committed(&fixture).await, (1, 2));
    end(&fixture, ends(1, 1, 2)).await.unwrap();
    let refused = end(&fixture, ends(1, 0, 0)).await.unwrap_err();
    assert!(refused.contains("smaller than the last seen"), "{refused}");
    assert_eq!(stable_and_committed(&fixture).await, (3, 3));
}

#[actix::test]
async fn a_hanging_transaction_is_counted_until_it_ends() {
    tokio::time::pause();
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &[])).await;
    let (_, log) = fixture.dir.logs.list().pop().unwrap();
    let round = async || {
        let high_watermark = log.gauges.high_watermark();
        let round = ApplyRetention { high_watermark };
        log.actor.send(round).await.unwrap();
        let metrics = fixture.dir.device.metrics();
        metrics.partitions_with_hanging_transactions.get()
    };
    outcome(fixture.append(1, in_transaction(1, 0)))
        .await
        .unwrap();
    assert_eq!(round().await, 0);
    tokio::time::sleep(Duration::from_secs(21 * 60)).await;
    assert_eq!(round().await, 1);
    assert_eq!(round().await, 1);
    assert!(log.gauges.hanging_transaction().is_some());
    end(&fixture, ends(1, 0, 0)).await.unwrap();
    assert_eq!(log.gauges.hanging_transaction(), None);
    assert_eq!(round().await, 0);
}
