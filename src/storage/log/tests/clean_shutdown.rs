//! Tests for reopening a log from its clean shutdown summary, and for rejecting a stale summary.

use proptest::prelude::*;

use super::*;
use crate::disk::{OpenMode, SystemDisk};
use milena_wire::model::Uuid;

impl Fixture {
    fn input(&self) -> RecoveryInput {
        RecoveryInput {
            recovery_point: self.log.recovery_point(),
            log_start_offset: self.log.log_start_offset(),
            clean_shutdown: true,
            ..RecoveryInput::unknown()
        }
    }

    /// Closes the log and reopens it from its summary.
    fn close_and_reopen_as_closed(&mut self) -> ClosedLog {
        self.log.close().unwrap();
        let closed = self.log.closed().unwrap().unwrap();
        self.log = self.reopened(&closed).expect("the files are unchanged");
        closed
    }

    fn reopened(&self, closed: &ClosedLog) -> Option<Log> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let config = Arc::clone(&self.config);
        Log::reopen(disk, directory(), config, &self.input(), closed, NOW).unwrap()
    }
}

/// A closed log on the real file system, with its summary.
struct OnDisk {
    _temporary: tempfile::TempDir,
    directory: PathBuf,
    closed: ClosedLog,
}

impl OnDisk {
    fn new() -> OnDisk {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("topic-0");
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
        let input = RecoveryInput::unknown();
        let config = Arc::new(small());
        let (mut log, _) = Log::open(disk, directory.clone(), config, &input, NOW).unwrap();
        for number in 0..30 {
            let value = format!("value {number}");
            log.append_as_leader(&batch(&[&value]), EPOCH, NOW).unwrap();
        }
        log.close().unwrap();
        let closed = log.closed().unwrap().unwrap();
        OnDisk {
            _temporary: temporary,
            directory,
            closed,
        }
    }

    fn reopen(&self, clean_shutdown: bool, topic_id: Option<TopicId>) -> Option<Log> {
        let input = RecoveryInput {
            clean_shutdown,
            topic_id,
            ..RecoveryInput::unknown()
        };
        let disk = Arc::new(SystemDisk);
        let config = Arc::new(small());
        let directory = self.directory.clone();
        Log::reopen(disk, directory, config, &input, &self.closed, NOW).unwrap()
    }

    fn is_reopened(&self) -> bool {
        self.reopen(true, None).is_some()
    }
}

#[test]
fn reopened_log_behaves_like_a_recovered_one() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 50);
    fixture.append(&batch_of(7, 0, &["value 50", "value 51"]));
    fixture.close_and_reopen_as_closed();
    assert_eq!(fixture.log.log_end_offset(), Offset(52));
    assert_eq!(fixture.log.recovery_point(), Offset(52));
    assert_eq!(fixture.log.open_files(), 0);
    assert_eq!(fixture.read_all(400), numbered(0..52));
    let again = fixture.append(&batch_of(7, 0, &["value 50", "value 51"]));
    assert!(again.duplicate);
    assert_eq!(again.first_offset, Offset(50));
    fill(&mut fixture, 80);
    assert_eq!(fixture.read_all(400), numbered(0..80));
    let report = fixture.kill_and_reopen();
    assert_eq!((report.bytes_cut, report.set_aside.len()), (0, 0));
    assert_eq!(fixture.read_all(400), numbered(0..80));
}

#[test]
fn untouched_log_closes_without_io_and_keeps_its_summary() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 20);
    assert!(!fixture.log.closes_at_once());
    let closed = fixture.close_and_reopen_as_closed();
    assert_eq!(fixture.read_all(400), numbered(0..20));
    assert!(fixture.log.closes_at_once());
    assert!(fixture.log.flush_job().is_none());
    assert_eq!(fixture.close_and_reopen_as_closed(), closed);
    fill(&mut fixture, 21);
    assert!(!fixture.log.closes_at_once());
    assert_ne!(fixture.close_and_reopen_as_closed(), closed);
    assert_eq!(fixture.read_all(400), numbered(0..21));
}

#[test]
fn log_start_offset_and_leader_epochs_survive_a_reopen() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 20);
    fixture.close_and_reopen_as_closed();
    fixture.log.advance_log_start_offset(Offset(5));
    fixture.close_and_reopen_as_closed();
    assert_eq!(fixture.log.log_start_offset(), Offset(5));
    let next = LeaderEpoch(EPOCH.0 + 1);
    fixture.log.assign_epoch(next);
    assert!(fixture.log.closes_at_once(), "the new epoch has no batch");
    fixture.close_and_reopen_as_closed();
    fixture.log.assign_epoch(next);
    let appended = batch(&["value 20"]);
    fixture.log.append_as_leader(&appended, next, NOW).unwrap();
    fixture.kill_and_reopen();
    let reader = fixture.log.reader();
    let (epoch, end) = reader.end_offset_for_epoch(EPOCH).unwrap();
    assert_eq!((epoch, end), (EPOCH, Offset(20)));
}

#[test]
fn summary_is_rejected_after_any_change_to_the_files() {
    type Change = fn(&Path);
    let changes: [Change; 6] = [
        |_| {},
        |dir| {
            std::fs::remove_file(dir.join("00000000000000000000.index")).unwrap();
            tick(dir);
        },
        |dir| {
            std::fs::write(dir.join("00000000000000000099.log"), "").unwrap();
            tick(dir);
        },
        |dir| {
            let log = dir.join("00000000000000000000.log");
            let log = std::fs::OpenOptions::new().append(true).open(log);
            std::io::Write::write_all(&mut log.unwrap(), b"x").unwrap();
        },
        |dir| tick(&dir.join("00000000000000000000.log")),
        |dir| std::fs::remove_dir_all(dir).unwrap(),
    ];
    for (number, change) in changes.iter().enumerate() {
        let log = OnDisk::new();
        change(&log.directory);
        assert_eq!(log.is_reopened(), number == 0, "change {number}");
    }
}

/// Advances a modification time, since two changes within one clock tick would leave it equal.
fn tick(path: &Path) {
    let file = std::fs::File::open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    let later = modified + std::time::Duration::from_millis(10);
    file.set_modified(later).unwrap();
}

#[test]
fn summary_is_rejected_after_a_crash_or_for_another_topic() {
    let log = OnDisk::new();
    assert!(log.reopen(false, None).is_none());
    assert!(log.reopen(true, Some(Uuid([9; 16]))).is_none());
    assert!(log.is_reopened());
}

#[test]
fn summary_is_rejected_without_a_valid_producer_snapshot() {
    let mut fixture = Fixture::new(small());
    fixture.append(&batch_of(7, 0, &["value 0"]));
    let closed = fixture.close_and_reopen_as_closed();
    let snapshot = path("00000000000000000001.snapshot");
    fixture.disk.flip_bit(&snapshot, 5, 1).unwrap();
    assert!(fixture.reopened(&closed).is_none());
    fixture.disk.remove_file(&snapshot).unwrap();
    assert!(fixture.reopened(&closed).is_none());
}

#[test]
fn log_with_leftover_files_has_no_summary() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 20);
    let left = path("00000000000000000000.log.deleted");
    fixture.disk.open(&left, OpenMode::Create).unwrap();
    fixture.log.close().unwrap();
    assert_eq!(fixture.log.closed().unwrap(), None);
}

#[test]
fn obsolete_snapshots_are_deleted_on_close() {
    let mut fixture = Fixture::new(LogConfig::default());
    for end in 1..5 {
        fill(&mut fixture, end);
        fixture.close_and_reopen_as_closed();
    }
    let names = fixture.names();
    let snapshots = names.iter().filter(|name| name.ends_with(".snapshot"));
    assert_eq!(
        snapshots.collect::<Vec<_>>(),
        ["00000000000000000004.snapshot"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn reopen_and_recovery_give_the_same_log(
        runs in prop::collection::vec((0i64..30, 0i32..3), 1..5),
    ) {
        let mut fast = Fixture::new(small());
        let mut slow = Fixture::new(small());
        let mut end = 0;
        for (records, producers) in runs {
            end += records;
            for fixture in [&mut fast, &mut slow] {
                fill(fixture, end);
                for sequence in 0..producers {
                    let value = format!("value {}", fixture.log.log_end_offset());
                    fixture.append(&batch_of(end, sequence, &[&value]));
                }
            }
            end += i64::from(producers);
            if end == 0 {
                continue;
            }
            let closed = fast.close_and_reopen_as_closed();
            slow.close_and_reopen();
            slow.log.close().unwrap();
            prop_assert_eq!(Some(described_again(&fast)), slow.log.closed().unwrap().map(without_maxima));
            prop_assert_eq!(without_maxima(closed), described_again(&fast));
            prop_assert_eq!(fast.log.producers(), slow.log.producers());
            slow.close_and_reopen();
        }
        if end == 0 {
            return Ok(());
        }
        prop_assert_eq!(fast.read_all(300), slow.read_all(300));
        prop_assert_eq!(fast.read_all(300), numbered(0..end));
        prop_assert_eq!(fast.names(), slow.names());
    }
}

fn described_again(fixture: &Fixture) -> ClosedLog {
    without_maxima(fixture.log.closed().unwrap().unwrap())
}

/// Drops the closed segments' largest timestamps, which a recovered log loads only on demand.
fn without_maxima(mut closed: ClosedLog) -> ClosedLog {
    closed.forget_maxima();
    closed
}
