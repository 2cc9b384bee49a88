//! Tests of events that coincide with the last step of a move between log directories.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::super::*;
use super::fixture::*;
use crate::log::LogActor;
use crate::log::device::{DeviceParts, LogDirLimits};
use crate::log::lifecycle::Abandon;
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::open_logs::OpenLog;
use crate::log_dir::startup::LastRun;
use crate::mover::switch::{DescribeCopy, NotSwitched, Switch};
use crate::runtime::disk_threads::{DiskThreads, ManualJobs};
use milena_metadata::balance::DiskUsage;
use milena_replication::data_loss::OtherReplicas;
use milena_storage::disk::{Disk, MemoryDisk};
use milena_storage::log_dir::KnownDirectories;
use milena_storage::log_dir::truncated::TruncatedRetention;
use milena_storage::partition_metadata::write_partition_metadata;
use milena_storage::replica_state::StoredReplicas;
use milena_storage::{Checkpoints, CleaningHold, Log, OpenFiles};
use milena_wire::model::{DirectoryId, LOST_DIRECTORY, Offset, TopicPartition, Uuid};

const FLUSHED: &[(&str, &str)] = &[("flush.messages", "1")];
const OTHER: &str = "/other";
const OTHER_ID: DirectoryId = Uuid([9; 16]);

/// A partition, a copy of its log in another directory, and that directory.
struct Moving {
    fixture: Fixture,
    name: TopicPartition,
    actor: Addr<LogActor>,
    to: Arc<LogDir>,
    jobs: ManualJobs,
    copy: Option<Box<Log>>,
    _hold: CleaningHold,
}

fn other(disk: &Arc<dyn Disk>) -> (Arc<LogDir>, ManualJobs) {
    other_with(disk, Checkpoints::default())
}

fn other_with(disk: &Arc<dyn Disk>, checkpoints: Checkpoints) -> (Arc<LogDir>, ManualJobs) {
    let (threads, jobs) = DiskThreads::manual();
    disk.create_dir_all(Path::new(OTHER)).unwrap();
    let lock: Arc<dyn milena_storage::disk::DiskFile> = disk
        .open(
            &Path::new(OTHER).join("lock"),
            milena_storage::disk::OpenMode::Create,
        )
        .unwrap();
    let parts = DeviceParts {
        hold: Default::default(),
        id: OTHER_ID,
        path: OTHER.into(),
        disk: Arc::clone(disk),
        threads,
        limits: LogDirLimits {
            unflushed_bytes_max: 1 << 30,
            write_back_bytes: 1 << 20,
            cached_bytes: None,
            free_bytes_min: None,
            journal_bytes: 0,
            truncated: TruncatedRetention {
                ms: 60_000,
                bytes: None,
            },
        },
        open_files: Arc::new(OpenFiles::new(OPEN_FILES_MAX)),
        producer_memory: Arc::default(),
        lock: Arc::downgrade(&lock),
        metrics: Default::default(),
    };
    let last_run = LastRun {
        stopped_cleanly: true,
        replicas: StoredReplicas::join(checkpoints, &BTreeMap::new()),
        ..LastRun::default()
    };
    (Arc::new(LogDir::new(parts, last_run)), jobs)
}

type Switched = actix_rt::task::JoinHandle<Result<Result<(), NotSwitched>, MailboxError>>;

impl Moving {
    async fn begin() -> Moving {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let (to, jobs) = other(&disk);
        let records = topic("t", 1, FLUSHED);
        let fixture = Fixture::beside(vec![Arc::clone(&to)], Arc::clone(&disk), &records).await;
        let first = fixture.append(1, batch("0", fixture.clock.wall()));
        fixture.work_all().await;
        assert_eq!(outcome(first).await, Ok(0));
        let name = TopicPartition::new("t", 0);
        let OpenLog { actor, .. } = fixture.dir.logs.open_log(&name).unwrap();
        let described = actor.send(DescribeCopy).await.unwrap();
        let (blueprint, reader, hold) = described.unwrap();
        let path = Path::new(OTHER).join("t-0.0123-future");
        let now = fixture.clock.wall();
        let copy = blueprint.begin(path, reader.copy_start().unwrap(), now);
        let copy = Box::new(copy.unwrap());
        to.logs.begin_future(name.clone(), copy.reader());
        Moving {
            fixture,
            name,
            actor,
            to,
            jobs,
            copy: Some(copy),
            _hold: hold,
        }
    }

    fn switch(&mut self) -> Switched {
        let switch = Switch {
            copy: self.copy.take().unwrap(),
            name: self.name.clone(),
            from: Arc::clone(&self.fixture.dir),
            to: Arc::clone(&self.to),
            dirs: Arc::clone(&self.fixture.dirs),
            unique: Uuid([8; 16]),
        };
        actix_rt::spawn(self.actor.send(switch))
    }

    /// Runs the jobs of both disks until none is left.
    async fn work_all(&self) {
        loop {
            self.fixture.settle().await;
            let done = self.jobs.work_off();
            if done + self.fixture.work().await == 0 {
                return;
            }
        }
    }
}

#[actix::test]
async fn a_write_that_awaits_a_flush_during_the_switch_completes_after_it() {
    let mut moving = Moving::begin().await;
    let fixture = &moving.fixture;
    // The flush of the first append is running, and that of the second is pending.
    let first = fixture.append(1, batch("1", fixture.clock.wall()));
    fixture.settle().await;
    let second = fixture.append(1, batch("2", fixture.clock.wall()));
    fixture.settle().await;
    let switched = moving.switch();
    moving.fixture.work().await;
    assert_eq!(outcome(first).await, Ok(1));
    moving.work_all().await;
    assert!(switched.await.unwrap().unwrap().is_ok());
    assert_eq!(outcome(second).await, Ok(2));
    let third = moving
        .fixture
        .append(1, batch("3", moving.fixture.clock.wall()));
    moving.work_all().await;
    assert_eq!(outcome(third).await, Ok(3));
    assert_eq!(moving.fixture.read_all(1).await.len(), 4);
}

#[actix::test]
async fn records_deleted_during_the_switch_stay_deleted_in_the_destination() {
    let mut moving = Moving::begin().await;
    let switched = moving.switch();
    moving.fixture.settle().await;
    let (reply, ()) = tokio::join!(moving.fixture.delete_records(1, 1), moving.work_all());
    assert!(matches!(reply, Some(Ok(Offset(1)))));
    assert!(switched.await.unwrap().unwrap().is_ok());
    let after_crash = StoredReplicas::read(moving.fixture.disk.as_ref(), Path::new(OTHER), false);
    let topic_id = moving.to.logs.open_log(&moving.name).unwrap().topic_id;
    let stored = after_crash.unwrap().find(&moving.name, topic_id);
    assert_eq!(stored.offsets().log_start, Offset(1));
}

#[actix::test]
async fn a_switch_completes_although_the_source_directory_failed() {
    let mut moving = Moving::begin().await;
    let switched = moving.switch();
    moving.fixture.settle().await;
    moving.fixture.dir.logs.vacate();
    moving.work_all().await;
    assert!(switched.await.unwrap().unwrap().is_ok());
    assert!(moving.to.logs.list_future().is_empty());
    let log = moving.to.logs.open_log(&moving.name).unwrap();
    // The moved log reports corruption to its new directory.
    assert!(moving.to.logs.suspects().take().is_none());
    log.reader.suspect(Offset(0));
    assert!(moving.to.logs.suspects().take().is_some());
}

#[actix::test]
async fn a_log_abandoned_during_the_switch_stops_after_the_job() {
    let mut moving = Moving::begin().await;
    let switched = moving.switch();
    moving.fixture.settle().await;
    moving.actor.do_send(Abandon);
    moving.fixture.settle().await;
    assert!(
        moving.actor.connected(),
        "the copy would be removed under the job"
    );
    moving.work_all().await;
    assert!(matches!(
        switched.await.unwrap().unwrap(),
        Err(NotSwitched::Gone)
    ));
    assert!(!moving.actor.connected());
    assert!(moving.to.logs.open_log(&moving.name).is_none());
}

#[actix::test]
async fn a_log_is_found_at_every_moment_of_a_move() {
    let moving = Moving::begin().await;
    let dirs = Arc::clone(&moving.fixture.dirs);
    let name = moving.name.clone();
    let here = Arc::clone(&moving.fixture.dir);
    let there = Arc::clone(&moving.to);
    let watched = std::thread::spawn(move || {
        for looks in 0..100_000 {
            assert!(dirs.open_log(&name).is_some(), "after {looks} looks");
        }
    });
    let dirs = &moving.fixture.dirs;
    for (from, to) in [(&here, &there), (&there, &here)].repeat(10_000) {
        let (_, log) = dirs.open_log(&moving.name).unwrap();
        dirs.move_log(&moving.name, from, to, log);
    }
    watched.join().unwrap();
}

#[actix::test]
async fn new_replicas_avoid_a_directory_that_their_copies_would_fill() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let fixture = Fixture::by_hand(Arc::clone(&disk), &[]).await;
    let dirs = LogDirs::new(
        vec![Arc::clone(&fixture.dir), other(&disk).0],
        BTreeMap::new(),
    );
    dirs.note_usage(
        fixture.dir.device.id(),
        DiskUsage {
            used: 70,
            total: 1000,
        },
    );
    dirs.note_usage(
        OTHER_ID,
        DiskUsage {
            used: 0,
            total: 100,
        },
    );
    for index in 0..20 {
        let name = TopicPartition::new("t", index);
        let located = dirs.locate(
            &name,
            topic_id(1),
            DirectoryId::ZERO,
            &[],
            OtherReplicas::Complete,
            20,
        );
        assert!(located.is_ok());
    }
    assert_eq!(dirs.counts(), [17, 3]);
}

#[actix::test]
async fn an_outdated_copy_is_not_opened_after_a_failed_comparison() {
    tokio::time::pause();
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let (to, _jobs) = other(&disk);
    let records = topic("t", 1, FLUSHED);
    let complete = Path::new(OTHER).join("t-0");
    let fixture = Fixture::start(Arc::clone(&disk), &records).await;
    fixture.write(1, "a").await.unwrap();
    fixture.write(1, "b").await.unwrap();
    drop(fixture);
    let outdated = Path::new(DIRECTORY).join("t-0");
    disk.rename(&outdated, &complete).unwrap();
    let fixture = Fixture::start(Arc::clone(&disk), &records).await;
    fixture.write(1, "a").await.unwrap();
    drop(fixture);
    // The copy could now be of a deleted topic, so neither may be chosen.
    disk.remove_file(&complete.join("partition.metadata"))
        .unwrap();

    let mut fixture = Fixture::beside(vec![to], Arc::clone(&disk), &records).await;
    let name = TopicPartition::new("t", 0);
    assert!(fixture.dirs.open_log(&name).is_none());
    write_partition_metadata(disk.as_ref(), &complete, topic_id(1)).unwrap();
    let applied = fixture.send_change(&[milena_metadata::MetadataRecord::PartitionChange {
        topic_id: topic_id(1),
        partition: 0,
        isr: None,
        leader: Some(NODE),
        replicas: None,
    }]);
    fixture.work_all().await;
    applied.wait().await;
    let (_, log) = fixture.dirs.open_log(&name).unwrap();
    assert_eq!(log.reader.log_end_offset(), Offset(2));
    assert_eq!(disk.look(&outdated).unwrap(), None);
}

#[test]
fn a_log_that_may_be_outdated_waits_for_the_missing_directory() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    let missing = Uuid([0xee; 16]);
    let (relied_on, follower) = (OtherReplicas::MaybeBehind, OtherReplicas::Complete);
    for (recorded, others, state, is_opened) in [
        (LOST_DIRECTORY, relied_on, "unusable", false),
        (LOST_DIRECTORY, relied_on, "removed", false),
        (LOST_DIRECTORY, relied_on, "gone", true),
        (LOST_DIRECTORY, follower, "unusable", true),
        (missing, follower, "unusable", false),
        (missing, follower, "removed", true),
        (missing, relied_on, "removed", false),
        (missing, OtherReplicas::None, "removed", false),
        (missing, relied_on, "gone", true),
    ] {
        let found = BTreeMap::from([(name.clone(), 0)]);
        let if_state = |it| (state == it).then_some(missing).into_iter().collect();
        let known = KnownDirectories {
            gone: if_state("gone"),
            removed: if_state("removed"),
            ..KnownDirectories::default()
        };
        let dirs = LogDirs::new(vec![other(&disk).0], found).with_faults(
            Vec::from_iter((state == "unusable").then(|| "/bad".into())),
            Vec::new(),
            BTreeMap::new(),
            known,
        );
        assert_eq!(
            dirs.locate(&name, topic_id(1), recorded, &[], others, 0)
                .is_ok(),
            is_opened,
            "{recorded}, {others:?}, {state}"
        );
        // An attempt that fails, as on a full disk, marks the replica as lost.
        dirs.release(&name);
        let retry = dirs.locate(&name, topic_id(1), LOST_DIRECTORY, &[], relied_on, 0);
        assert_eq!(retry.is_ok(), is_opened, "{recorded}, {others:?}, {state}");
    }
}

#[test]
fn a_replica_that_is_marked_as_lost_opens_its_own_log_unless_its_disk_has_returned() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    for has_returned in [false, true] {
        let checkpoints = Checkpoints {
            high_watermarks: [(name.clone(), Offset(1))].into(),
            ..Checkpoints::default()
        };
        let known = KnownDirectories {
            removed: [Uuid([0xee; 16])].into(),
            stale: has_returned.then_some(OTHER_ID).into_iter().collect(),
            ..KnownDirectories::default()
        };
        let found = BTreeMap::from([(name.clone(), 0)]);
        let dirs = LogDirs::new(vec![other_with(&disk, checkpoints).0], found);
        let dirs = dirs.with_faults(Vec::new(), Vec::new(), BTreeMap::new(), known);
        let located = dirs.locate(
            &name,
            topic_id(1),
            LOST_DIRECTORY,
            &[],
            OtherReplicas::MaybeBehind,
            0,
        );
        assert_eq!(located.is_err(), has_returned);
    }
}

#[test]
fn an_unreported_log_that_has_vanished_is_opened_in_the_directory_of_its_checkpoint() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    for is_new_topic in [false, true] {
        let checkpoints = Checkpoints {
            high_watermarks: [(name.clone(), Offset(1))].into(),
            ..Checkpoints::default()
        };
        let previous = other_with(&disk, checkpoints).0;
        let dirs = LogDirs::new(vec![other(&disk).0, Arc::clone(&previous)], BTreeMap::new());
        if is_new_topic {
            dirs.note_started();
        }
        let located = dirs.locate(
            &name,
            topic_id(1),
            Uuid::ZERO,
            &[],
            OtherReplicas::MaybeBehind,
            0,
        );
        let is_in_previous = located.ok().map(|it| Arc::ptr_eq(&it.dir, &previous));
        assert_eq!(is_in_previous, Some(!is_new_topic));
    }
}

#[test]
fn an_unreported_only_replica_does_not_start_empty_if_a_directory_was_just_removed() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    for (absent, others, is_opened) in [
        (None, OtherReplicas::None, true),
        (Some(Uuid([0xee; 16])), OtherReplicas::None, false),
        (Some(Uuid([0xee; 16])), OtherReplicas::Complete, true),
    ] {
        let dirs = LogDirs::new(vec![other(&disk).0], BTreeMap::new()).with_faults(
            Vec::new(),
            Vec::from_iter(absent),
            BTreeMap::new(),
            KnownDirectories::default(),
        );
        let located = dirs.locate(&name, topic_id(1), Uuid::ZERO, &[OTHER_ID], others, 0);
        assert_eq!(located.is_ok(), is_opened, "{absent:?}, {others:?}");
    }
}

#[test]
fn an_only_replica_that_is_marked_as_lost_waits_while_a_directory_is_removed() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    for removed in [None, Some(Uuid([0xee; 16]))] {
        let known = KnownDirectories {
            removed: removed.into_iter().collect(),
            ..KnownDirectories::default()
        };
        let dirs = LogDirs::new(vec![other(&disk).0], BTreeMap::new());
        let dirs = dirs.with_faults(Vec::new(), Vec::new(), BTreeMap::new(), known);
        let others = OtherReplicas::None;
        let located = dirs.locate(&name, topic_id(1), LOST_DIRECTORY, &[], others, 0);
        assert_eq!(located.is_ok(), removed.is_none());
    }
}

#[test]
fn no_replica_is_added_while_a_failed_directory_is_not_marked_as_stale() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let name = TopicPartition::new("t", 0);
    let dirs = LogDirs::new(vec![other(&disk).0], BTreeMap::new());
    for are_missing in [true, false] {
        dirs.set_marks_missing(are_missing);
        let located = dirs.locate(
            &name,
            topic_id(1),
            Uuid::ZERO,
            &[],
            OtherReplicas::Complete,
            0,
        );
        assert_eq!(located.is_err(), are_missing);
    }
}
