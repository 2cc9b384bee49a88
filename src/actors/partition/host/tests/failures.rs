//! Tests of disk failures, power failures and actor panics.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use super::super::*;
use super::fixture::*;
use crate::log::LogActor;
use crate::log::device::DirectoryFailed;
use crate::log_dir::assignment::ReplicasPlaced;
use milena_metadata::MetadataRecord;
use milena_storage::disk::{Call, Disk, FaultyDisk, MemoryDisk, OpenMode};
use milena_wire::model::{BrokerId, DirectoryId, LOST_DIRECTORY, Offset};

fn faulty() -> FaultyDisk {
    FaultyDisk::new(Arc::new(MemoryDisk::new()))
}

#[actix::test]
async fn a_failed_flush_rejects_writes_and_keeps_committed_records_readable() {
    tokio::time::pause();
    let disk = faulty();
    let records = topic("t", 1, &[("flush.messages", "1")]);
    let fixture = Fixture::start(Arc::new(disk.clone()), &records).await;
    assert_eq!(fixture.write(1, "safe").await, Ok(0));
    disk.fail_after(Call::Sync, 0);
    let unknown = fixture.write(1, "unknown").await.unwrap_err();
    assert!(
        unknown.contains("the log failed after the append"),
        "{unknown}"
    );
    disk.repair();
    let refused = fixture.write(1, "later").await.unwrap_err();
    assert!(refused.contains("offline"), "{refused}");
    assert_eq!(fixture.read_all(1).await, [(0, "safe".to_owned())]);
    assert!(fixture.dir.device.is_unclean(), "the next start recovers");
    let offline = fixture.dir.device.metrics().partitions_offline.clone();
    assert_eq!(offline.get(), 1);
    assert_eq!(
        fixture.clock.now().0,
        0,
        "no request waited for its deadline"
    );
}

#[actix::test]
async fn delete_records_is_not_acknowledged_without_its_checkpoint() {
    tokio::time::pause();
    let disk = faulty();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(1, value).await.unwrap();
    }
    fixture.delete_records(1, 1).await.unwrap().unwrap();
    disk.fail_after(Call::Sync, 0);
    let reply = fixture.delete_records(1, 2).await;
    assert!(reply.is_none(), "{reply:?}");
}

#[actix::test]
async fn writes_are_rejected_on_a_full_disk_and_resume_with_space() {
    tokio::time::pause();
    let disk = faulty();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    assert_eq!(fixture.write(1, "a").await, Ok(0));
    disk.limit_space(Some(20));
    for _ in 0..3 {
        let refused = fixture.write(1, "no room").await.unwrap_err();
        assert!(refused.contains("no space left"), "{refused}");
    }
    assert_eq!(fixture.read_all(1).await, [(0, "a".to_owned())]);
    disk.limit_space(None);
    assert_eq!(fixture.write(1, "b").await, Ok(1));
    assert!(!fixture.dir.device.is_unclean());
}

#[actix::test]
async fn a_log_opens_after_a_crash_without_any_space_and_serves_its_readers() {
    tokio::time::pause();
    let disk = faulty();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    assert_eq!(fixture.write(1, "a").await, Ok(0));
    drop(fixture);
    disk.limit_space(Some(0));
    let mut records = topic("t", 1, &[]);
    records.push(milena_metadata::MetadataRecord::PartitionChange {
        topic_id: topic_id(1),
        partition: 0,
        isr: None,
        leader: Some(NODE),
        replicas: None,
    });
    let fixture = Fixture::start(Arc::new(disk.clone()), &records).await;
    assert_eq!(fixture.read_all(1).await, [(0, "a".to_owned())]);
    fixture.write(1, "no room").await.unwrap_err();
    disk.limit_space(None);
    assert_eq!(fixture.write(1, "b").await, Ok(1));
    let path = format!("{DIRECTORY}/t-0/leader-epoch-checkpoint");
    let epochs = fixture.disk.read_file(Path::new(&path), 1000).unwrap();
    assert_eq!(String::from_utf8(epochs).unwrap(), "0\n2\n0 0\n1 1\n");
}

#[actix::test]
async fn a_log_whose_recovery_needs_space_opens_once_there_is_some() {
    tokio::time::pause();
    let disk = faulty();
    let records = topic("t", 1, &[("flush.messages", "1")]);
    let fixture = Fixture::start(Arc::new(disk.clone()), &records).await;
    assert_eq!(fixture.write(1, "a").await, Ok(0));
    let open = |name: &str| disk.open(&Path::new(DIRECTORY).join(name), OpenMode::Write);
    let segment = open("t-0/00000000000000000000.log").unwrap();
    let length = segment.length().unwrap();
    assert_eq!(fixture.write(1, "lost").await, Ok(1));
    fixture.dir.logs.write_checkpoints(false).unwrap();
    drop(fixture);
    // A log that ends below its recovery point must rewrite the checkpoint.
    segment.truncate(length).unwrap();
    // Without its topic id, the directory must not be taken for that of a deleted topic.
    for name in ["t-0/partition.metadata", "milena-checkpoint-topics"] {
        open(name).unwrap().truncate(0).unwrap();
    }
    disk.limit_space(Some(0));
    let fixture = Fixture::start(Arc::new(disk.clone()), &records).await;
    fixture.dir.startup.end();
    assert_eq!(fixture.metrics.partitions_offline.get(), 1);
    disk.limit_space(None);
    tokio::time::sleep(std::time::Duration::from_secs(31)).await;
    assert_eq!(fixture.metrics.partitions_offline.get(), 0);
    assert_eq!(fixture.write(1, "b").await, Ok(1));
}

/// Writes `count` records, simulates a power failure, and returns the records after a restart.
async fn after_a_loss_of_power(configs: &[(&str, &str)], count: i64) -> Vec<(i64, String)> {
    let disk = MemoryDisk::new();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, configs)).await;
    for offset in 0..count {
        let written = fixture.write(1, &format!("record {offset}")).await;
        assert_eq!(written, Ok(offset));
        if offset == count / 2 {
            fixture.dir.logs.write_checkpoints(false).unwrap();
        }
    }
    drop(fixture);
    let mut bytes_of_the_last = 13;
    disk.lose_power(&mut |_, appended| {
        bytes_of_the_last += 41;
        bytes_of_the_last % (appended + 1)
    });
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, configs)).await;
    let found = fixture.read_all(1).await;
    assert_eq!(fixture.write(1, "and on").await, Ok(found.len() as i64));
    found
}

#[actix::test]
async fn flushed_records_survive_a_loss_of_power_and_others_leave_a_prefix() {
    tokio::time::pause();
    let written: Vec<_> = (0..60).map(|at| (at, format!("record {at}"))).collect();
    let small = [("flush.messages", "1"), ("segment.bytes", "1048576")];
    assert_eq!(after_a_loss_of_power(&small, 60).await, written);
    let some = after_a_loss_of_power(&[("flush.messages", "20")], 60).await;
    assert!(
        some.len() >= 60,
        "every 20th append waits for all before it"
    );
    let left = after_a_loss_of_power(&[], 60).await;
    assert_eq!(left, written[..left.len()]);
}

/// Panics in the actor of a log.
#[derive(Message)]
#[rtype(result = "()")]
struct PanicHere;

impl Handler<PanicHere> for LogActor {
    type Result = ();

    fn handle(&mut self, _: PanicHere, _: &mut Context<Self>) {
        panic!("expected in this test");
    }
}

/// Panics in a job of a log.
#[derive(Message)]
#[rtype(result = "()")]
struct PanicInAJob;

impl Handler<PanicInAJob> for LogActor {
    type Result = ();

    fn handle(&mut self, _: PanicInAJob, ctx: &mut Context<Self>) {
        self.on_disk_thread(|_| panic!("expected in this test"), ctx);
    }
}

/// Panics in the actor of a partition.
#[derive(Message)]
#[rtype(result = "()")]
struct PanicInThePartition;

impl PartitionRequest for PanicInThePartition {
    fn refuse(self) {}
}

impl Handler<PanicInThePartition> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: PanicInThePartition, _: &mut Context<Self>) {
        panic!("expected in this test");
    }
}

#[actix::test]
async fn a_panic_affects_only_its_partition_and_fails_requests_immediately() {
    tokio::time::pause();
    let mut records = topic("handler", 1, &[]);
    records.extend(topic("job", 2, &[]));
    records.extend(topic("partition", 3, &[]));
    records.extend(topic("neighbour", 4, &[]));
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &records).await;
    for id in 1..=4 {
        assert_eq!(fixture.write(id, "a").await, Ok(0));
    }
    for (name, log) in fixture.dir.logs.list() {
        match &*name.topic {
            "handler" => log.actor.do_send(PanicHere),
            "job" => log.actor.do_send(PanicInAJob),
            _ => {}
        }
    }
    fixture.ask(3, PanicInThePartition);
    fixture.settle().await;
    assert_eq!(fixture.panics.load(Ordering::Relaxed), 3);
    assert_eq!(fixture.dir.device.metrics().partitions_offline.get(), 3);
    for id in 1..=3 {
        assert_eq!(fixture.write(id, "b").await, Err("gone".to_owned()), "{id}");
    }
    for id in [1, 2, 4] {
        assert_eq!(fixture.read_all(id).await, [(0, "a".to_owned())], "{id}");
    }
    assert_eq!(fixture.write(4, "b").await, Ok(1));
    assert!(
        fixture.dir.device.is_unclean(),
        "a panic forces recovery at the next start"
    );
    assert_eq!(
        fixture.clock.now().0,
        0,
        "no request waited for its deadline"
    );
}

#[actix::test]
async fn a_log_that_fails_to_open_keeps_its_checkpoints_and_forces_recovery() {
    tokio::time::pause();
    let disk = faulty();
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &[])).await;
    for value in ["a", "b", "c"] {
        fixture.write(1, value).await.unwrap();
    }
    let start = fixture.delete_records(1, 2).await.unwrap().unwrap();
    assert_eq!(start, Offset(2));
    fixture.stop().await;
    let taken = Fixture::start(Arc::new(disk.clone()), &[]).await;
    disk.fail_after(Call::Name, 0);
    let mut fixture = taken;
    fixture.change(&topic("t", 1, &[])).await;
    disk.repair();
    assert_eq!(fixture.write(1, "d").await, Err("gone".to_owned()));
    assert!(fixture.dir.device.is_unclean());
    // The directory has failed too, so its checkpoints must not be overwritten.
    assert!(fixture.dir.logs.write_checkpoints(true).is_err());
    drop(fixture);
    let fixture = Fixture::start(Arc::new(disk), &topic("t", 1, &[])).await;
    assert_eq!(fixture.read_all(1).await, [(2, "c".to_owned())]);
}

/// Records the replica placements that would be sent to the controller.
struct Reporter(Arc<Mutex<Vec<(PartitionKey, DirectoryId)>>>);

impl Actor for Reporter {
    type Context = Context<Self>;
}

impl Handler<ReplicasPlaced> for Reporter {
    type Result = ();

    fn handle(&mut self, ReplicasPlaced(placed): ReplicasPlaced, _: &mut Context<Self>) {
        self.0.lock().unwrap().extend(placed);
    }
}

impl Handler<DirectoryFailed> for Reporter {
    type Result = ();

    fn handle(&mut self, _: DirectoryFailed, _: &mut Context<Self>) {}
}

#[actix::test]
async fn a_failed_log_is_reported_as_lost_only_if_the_isr_has_other_members() {
    tokio::time::pause();
    let mut records = topic("copied", 1, &[]);
    records.extend(topic("only", 2, &[]));
    records.push(MetadataRecord::PartitionChange {
        topic_id: topic_id(1),
        partition: 0,
        isr: Some(vec![NODE, BrokerId(2)]),
        leader: None,
        replicas: Some((vec![NODE, BrokerId(2)], vec![DirectoryId::ZERO; 2])),
    });
    let mut fixture = Fixture::start(Arc::new(MemoryDisk::new()), &records).await;
    let reported = Arc::default();
    let reporter = Reporter(Arc::clone(&reported)).start();
    let placed = reporter.clone().recipient();
    let failed = reporter.recipient();
    fixture.dirs.report_to(placed, &failed);
    for (_, log) in fixture.dir.logs.list() {
        log.actor.do_send(PanicInAJob);
    }
    fixture.settle().await;
    assert_eq!(
        *reported.lock().unwrap(),
        [((topic_id(1), 0), LOST_DIRECTORY)]
    );
    let offline = fixture.dir.device.metrics().partitions_offline.clone();
    assert_eq!(offline.get(), 2);
    let removal = MetadataRecord::RemoveTopic { id: topic_id(2) };
    fixture.change(&[removal]).await;
    fixture.settle().await;
    assert_eq!(offline.get(), 1);
}
