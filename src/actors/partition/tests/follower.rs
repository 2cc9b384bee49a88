//! Tests of a follower's appends and truncations.

use milena_storage::log_dir::truncated;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::leader::{elect, epochs};
use crate::log::messages::{FollowerReply, ReadPosition, Replicate, Truncate};
use crate::partition::host::tests::fixture::*;
use crate::partition::messages::{GetView, ListProducers, View};
use crate::runtime::gather::{Gathered, gather};
use milena_replication::Truncation;
use milena_storage::checkpoint::{RECOVERY_POINT_CHECKPOINT, read_offsets};
use milena_storage::disk::{Disk, FaultyDisk, MemoryDisk};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use milena_wire::record::{BatchBuilder, BatchHeader};

const LEADER: BrokerId = BrokerId(2);

/// Starts a host whose partition follows another broker in epoch 1.
async fn follower(disk: Arc<dyn Disk>, configs: &[(&str, &str)]) -> Fixture {
    let mut fixture = Fixture::by_hand(disk, &topic("t", 1, configs)).await;
    let applied = fixture.send_change(&[elect(LEADER)]);
    fixture.work_all().await;
    applied.wait().await;
    fixture
}

fn memory() -> Arc<MemoryDisk> {
    Arc::new(MemoryDisk::new())
}

/// Returns single-record batches of leader epoch 1, starting at offset `from`.
fn sent(from: i64, values: &[&str]) -> Bytes {
    let batch = |(at, value): (i64, &&str)| {
        let builder = BatchBuilder::new().base_offset(Offset(at));
        let mut builder = builder.leader_epoch(LeaderEpoch(1));
        builder.append(EPOCH, None, Some(value.as_bytes()), &[]);
        builder.build().unwrap().to_vec()
    };
    let batches: Vec<_> = (from..).zip(values).map(batch).collect();
    batches.concat().into()
}

fn replicate(
    fixture: &Fixture,
    epoch: i32,
    bytes: Bytes,
    committed: i64,
) -> Gathered<FollowerReply> {
    let from = BatchHeader::parse(&bytes).unwrap().base_offset;
    replicate_from(fixture, epoch, (from, bytes), committed)
}

fn replicate_from(
    fixture: &Fixture,
    epoch: i32,
    (from, bytes): (Offset, Bytes),
    committed: i64,
) -> Gathered<FollowerReply> {
    let (mut slots, gathered) = gather(1);
    let replicate = Replicate {
        from,
        bytes,
        epoch: LeaderEpoch(epoch),
        high_watermark: Offset(committed),
        log_start_offset: Offset(0),
        is_mirrored: false,
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, replicate);
    gathered
}

fn truncate(fixture: &Fixture, epoch: i32, to: Truncation) -> Gathered<FollowerReply> {
    let (mut slots, gathered) = gather(1);
    let truncate = Truncate {
        to,
        epoch: LeaderEpoch(epoch),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, truncate);
    gathered
}

fn read_position(fixture: &Fixture, epoch: i32) -> Gathered<FollowerReply> {
    let (mut slots, gathered) = gather(1);
    let read = ReadPosition {
        epoch: LeaderEpoch(epoch),
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, read);
    gathered
}

/// Returns the new log end offset, or the error text.
async fn end(reply: Gathered<FollowerReply>) -> Result<i64, String> {
    match reply.all().await.pop().flatten() {
        Some(Ok(position)) => Ok(position.log_end.0),
        Some(Err(error)) => Err(error.to_string()),
        None => Err("gone".to_owned()),
    }
}

async fn view(fixture: &Fixture) -> View {
    let (mut slots, gathered) = gather(1);
    let request = GetView {
        current_epoch: None,
        any_replica: true,
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, request);
    gathered.all().await.pop().flatten().unwrap().unwrap()
}

#[actix::test]
async fn a_follower_adopts_the_batches_and_high_watermark_of_its_leader() {
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let first = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 2);
    fixture.work_all().await;
    assert_eq!(end(first).await, Ok(3));
    assert_eq!(view(&fixture).await.high_watermark, Offset(2));
    let empty = replicate_from(&fixture, 1, (Offset(3), Bytes::new()), 9);
    assert_eq!(end(empty).await, Ok(3));
    assert_eq!(view(&fixture).await.high_watermark, Offset(3));
    assert_eq!(
        view(&fixture).await.log.epoch_for(Offset(2)),
        Some(LeaderEpoch(1))
    );
}

#[actix::test]
async fn a_follower_lists_its_producers() {
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let builder = BatchBuilder::new().leader_epoch(LeaderEpoch(1));
    let mut builder = builder.producer(ProducerId(70), ProducerEpoch(0), 0);
    builder.append(EPOCH, None, Some(b"a"), &[]);
    let taken = replicate(&fixture, 1, builder.build().unwrap(), 1);
    fixture.work_all().await;
    assert_eq!(end(taken).await, Ok(1));
    let (mut slots, gathered) = gather(1);
    let slot = slots.pop().unwrap();
    fixture.ask(1, ListProducers { slot });
    let listed = gathered.all().await.pop().flatten().unwrap().unwrap();
    let ids: Vec<_> = listed.iter().map(|known| known.producer_id).collect();
    assert_eq!(ids, [ProducerId(70)]);
}

#[actix::test]
async fn follower_operations_from_another_epoch_are_rejected() {
    tokio::time::pause();
    let mut fixture = follower(memory(), &[]).await;
    let taken = replicate(&fixture, 1, sent(0, &["a", "b"]), 0);
    fixture.work_all().await;
    assert_eq!(end(taken).await, Ok(2));
    let refused = Err("this broker is not a follower in that leader epoch".to_owned());
    for epoch in [0, 2] {
        assert_eq!(
            end(replicate(&fixture, epoch, sent(2, &["x"]), 0)).await,
            refused
        );
        assert_eq!(
            end(truncate(&fixture, epoch, Truncation::To(Offset(0)))).await,
            refused
        );
    }
    fixture.change(&[elect(NODE)]).await;
    assert_eq!(
        end(replicate(&fixture, 2, sent(2, &["x"]), 0)).await,
        refused
    );
    assert_eq!(fixture.write(1, "of the new leader").await, Ok(2));
    assert_eq!(epochs(&fixture).await, [1, 1, 2]);
}

#[actix::test]
async fn a_view_of_a_new_leader_waits_for_queued_follower_appends() {
    tokio::time::pause();
    let mut fixture = follower(memory(), &[]).await;
    let late = replicate(&fixture, 1, sent(0, &["a", "b"]), 0);
    let led = fixture.send_change(&[elect(NODE)]);
    fixture.settle().await;
    let (mut slots, pending_view) = gather(1);
    let request = GetView {
        current_epoch: Some(LeaderEpoch(2)),
        any_replica: false,
        slot: slots.pop().unwrap(),
    };
    fixture.ask(1, request);
    let mut pending_view = Box::pin(pending_view.all());
    let timed_out = tokio::time::timeout(Duration::from_secs(1), &mut pending_view).await;
    assert!(timed_out.is_err());
    fixture.work_all().await;
    assert_eq!(end(late).await, Ok(2));
    led.wait().await;
    let view = pending_view.await.pop().flatten().unwrap().unwrap();
    assert_eq!(view.log.log_end_offset(), Offset(2));
}

#[actix::test]
async fn corrupt_batches_are_rejected_and_the_log_stays_usable() {
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let mut damaged = sent(0, &["a", "b"]).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let refused = replicate(&fixture, 1, damaged.into(), 2);
    fixture.work_all().await;
    let why = "the leader sent a damaged batch: at offset 1".to_owned();
    assert_eq!(end(refused).await, Err(why));
    assert_eq!(view(&fixture).await.log.log_end_offset(), Offset(0));
    let taken = replicate(&fixture, 1, sent(0, &["a", "b"]), 2);
    fixture.work_all().await;
    assert_eq!(end(taken).await, Ok(2));
}

#[actix::test]
async fn a_follower_resumes_after_a_truncation() {
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 3);
    let cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    let again = replicate(&fixture, 1, sent(1, &["B"]), 1);
    fixture.work_all().await;
    assert_eq!(
        [end(taken).await, end(cut).await, end(again).await],
        [Ok(3), Ok(1), Ok(2)]
    );
    let emptied = truncate(&fixture, 1, Truncation::RestartAt(Offset(70)));
    let later = replicate(&fixture, 1, sent(70, &["z"]), 71);
    fixture.work_all().await;
    assert_eq!([end(emptied).await, end(later).await], [Ok(70), Ok(71)]);
    let view = view(&fixture).await;
    assert_eq!(view.log.log_start_offset(), Offset(70));
    assert_eq!(view.high_watermark, Offset(71));
}

#[actix::test]
async fn a_truncation_completes_after_the_recovery_point_is_checkpointed() {
    tokio::time::pause();
    let fixture = follower(memory(), &[("flush.messages", "1")]).await;
    let taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 3);
    fixture.work_all().await;
    assert_eq!(end(taken).await, Ok(3));
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let flushed = || {
        let path = Path::new(DIRECTORY).join(RECOVERY_POINT_CHECKPOINT);
        let points = read_offsets(fixture.disk.as_ref(), &path).unwrap();
        points.into_values().collect::<Vec<_>>()
    };
    assert_eq!(flushed(), [Offset(3)]);
    let cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    fixture.work_all().await;
    assert_eq!(end(cut).await, Ok(1));
    assert_eq!(flushed(), [Offset(1)]);
}

#[actix::test]
async fn nothing_is_appended_until_a_truncation_is_checkpointed() {
    tokio::time::pause();
    let disk = FaultyDisk::new(memory());
    let mut fixture = follower(Arc::new(disk.clone()), &[("flush.messages", "1")]).await;
    let _taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 0);
    fixture.work_all().await;
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    while fixture.dir.logs.list()[0].1.reader.log_end_offset() > Offset(1) {
        assert_eq!(fixture.work().await, 1);
    }
    disk.limit_space(Some(0));
    fixture.work_all().await;
    end(cut).await.unwrap_err();
    disk.limit_space(None);
    // The follower must keep fetching, to learn of deleted records.
    let position = read_position(&fixture, 1);
    let copied = replicate(&fixture, 1, sent(1, &["B"]), 0);
    fixture.work_all().await;
    assert_eq!(end(position).await, Ok(1));
    end(copied).await.unwrap_err();
    let _elected = fixture.send_change(&[elect(NODE)]);
    fixture.work_all().await;
    let write = async || {
        let written = fixture.append(1, batch("B", EPOCH));
        fixture.work_all().await;
        outcome(written).await
    };
    let refused = write().await.unwrap_err();
    assert!(refused.contains(RECOVERY_POINT_CHECKPOINT), "{refused}");
    fixture.dir.logs.write_checkpoints(false).unwrap();
    assert_eq!(write().await, Ok(1));
}

#[actix::test]
async fn a_write_that_is_queued_behind_a_truncation_waits_for_the_checkpoint() {
    tokio::time::pause();
    for space in [None, Some(0)] {
        let disk = FaultyDisk::new(memory());
        let mut fixture = follower(Arc::new(disk.clone()), &[("flush.messages", "1")]).await;
        let _taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 0);
        fixture.work_all().await;
        fixture.dir.logs.write_checkpoints(false).unwrap();
        let _cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
        let _elected = fixture.send_change(&[elect(NODE)]);
        let written = fixture.append(1, batch("B", EPOCH));
        let log_end = || fixture.dir.logs.list()[0].1.reader.log_end_offset();
        while log_end() == Offset(3) {
            assert!(fixture.work().await > 0);
        }
        disk.limit_space(space);
        assert_eq!(fixture.work().await, 1, "only the checkpoint is written");
        assert_eq!(log_end(), Offset(1));
        disk.limit_space(None);
        fixture.work_all().await;
        assert_eq!(outcome(written).await.is_ok(), space.is_none());
    }
}

#[actix::test]
async fn a_follower_replies_when_the_flush_policy_is_met() {
    tokio::time::pause();
    let fixture = follower(memory(), &[("flush.messages", "1")]).await;
    let first = replicate(&fixture, 1, sent(0, &["a"]), 0);
    assert_eq!(
        fixture.work().await,
        1,
        "the files are created on a disk thread"
    );
    let view = view(&fixture).await;
    assert_eq!(view.log.log_end_offset(), Offset(1));
    assert_eq!(
        fixture.dir.logs.list()[0].1.gauges.recovery_point(),
        Offset(0)
    );
    assert_eq!(fixture.work().await, 1, "the flush");
    assert_eq!(end(first).await, Ok(1));
    assert_eq!(
        fixture.dir.logs.list()[0].1.gauges.recovery_point(),
        Offset(1)
    );
}

#[actix::test]
async fn the_position_for_a_new_leader_includes_a_truncation_that_waits_for_the_disk() {
    tokio::time::pause();
    let mut fixture = follower(memory(), &[]).await;
    let _taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 0);
    fixture.work_all().await;
    let _cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    let _elected = fixture.send_change(&[elect(BrokerId(3))]);
    fixture.settle().await;
    let position = read_position(&fixture, 2);
    fixture.work_all().await;
    assert_eq!(end(position).await, Ok(1));
}

#[actix::test]
async fn the_position_is_reported_only_when_the_flush_policy_is_met() {
    tokio::time::pause();
    let fixture = follower(memory(), &[("flush.messages", "1")]).await;
    let _taken = replicate(&fixture, 1, sent(0, &["a"]), 0);
    assert_eq!(fixture.work().await, 1, "the append");
    let mut position = Box::pin(end(read_position(&fixture, 1)));
    let early = tokio::time::timeout(Duration::from_secs(1), &mut position).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(fixture.work().await, 1, "the flush");
    assert_eq!(position.await, Ok(1));
}

#[actix::test]
async fn batches_that_were_fetched_before_a_truncation_leave_no_gap() {
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let _taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 0);
    let _cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    let late = replicate(&fixture, 1, sent(3, &["d"]), 0);
    fixture.work_all().await;
    let why = "the batches were fetched from offset 3, but the log now ends at 1";
    assert_eq!(end(late).await, Err(why.to_owned()));
    assert_eq!(view(&fixture).await.log.log_end_offset(), Offset(1));
}

#[actix::test]
async fn a_replica_follows_a_restored_leader_that_reuses_its_epoch_and_saves_the_committed_records()
{
    tokio::time::pause();
    let fixture = follower(memory(), &[]).await;
    let _taken = replicate(&fixture, 1, sent(0, &["a", "b", "c"]), 2);
    fixture.work_all().await;
    let cut = truncate(&fixture, 1, Truncation::To(Offset(1)));
    fixture.work_all().await;
    assert_eq!(end(cut).await, Ok(1));
    let device = &fixture.dir.device;
    let saved = truncated::list(device.disk().as_ref(), device.path()).unwrap();
    let saved = saved
        .iter()
        .map(|copy| (copy.offsets.clone(), copy.is_committed));
    assert_eq!(Vec::from_iter(saved), [(Offset(1)..Offset(3), true)]);
}
