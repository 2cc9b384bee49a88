//! Tests of logs that share a journal, through power losses that keep any part of the unflushed data.

use std::collections::BTreeMap;

use super::*;
use crate::disk::seeded::{Fault, SeededDisk};
use crate::disk::{Call, Disk, OpenMode};
use crate::journal::{self, FLUSHED_TOGETHER_MIN, JOURNAL_FILE, Journal};
use crate::log_dir::{META_PROPERTIES, MetaProperties, write_meta_properties};
use crate::verify::{Weight, verify_partition, with_journal};
use crate::{FlushJob, OffsetMap, Pace};
use milena_wire::model::BrokerId;

const SEEDS: u64 = 20;
const BYTES: u64 = 256 << 10;

fn root() -> &'static Path {
    Path::new("/data")
}

/// A log directory with a journal. Each log has the record `first`, and has joined the journal.
struct Directory {
    disk: SeededDisk,
    journal: Journal,
    logs: Vec<Log>,
}

impl Directory {
    fn new(seed: u64, logs: usize, bytes: u64) -> Directory {
        let disk = SeededDisk::new(seed);
        disk.create_dir_all(root()).unwrap();
        let properties = MetaProperties {
            cluster_id: "cluster".to_owned(),
            node_id: BrokerId(1),
            directory_id: None,
        };
        write_meta_properties(&disk, root(), &properties).unwrap();
        let mut directory = Directory {
            journal: Journal::create(Arc::new(disk.clone()), root(), bytes).unwrap(),
            logs: Vec::from_iter((0..logs).map(|index| open_log(&disk, index, seed))),
            disk,
        };
        assert_eq!(directory.write("first"), 0);
        directory
    }

    fn append(&mut self, value: &str) -> Vec<FlushJob> {
        let append = |log: &mut Log| {
            let mut builder = BatchBuilder::new();
            builder.append(NOW, Some(b"key"), Some(value.as_bytes()), &[]);
            let batch = ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new());
            log.append_as_leader(&batch.unwrap(), EPOCH, NOW).unwrap();
            log.join_journal();
            log.flush_job().unwrap()
        };
        self.logs.iter_mut().map(append).collect()
    }

    /// Writes a durable record to each log. Returns how many of them the journal has taken.
    fn write(&mut self, value: &str) -> usize {
        let jobs = self.append(value);
        let mut results = Vec::new();
        while results.len() < jobs.len() {
            results.extend(self.journal.write(&jobs[results.len()..]).unwrap());
        }
        for ((log, job), result) in self.logs.iter_mut().zip(&jobs).zip(&results) {
            log.flushed(&result.unwrap_or_else(|| job.run().unwrap()));
        }
        results.iter().flatten().count()
    }

    fn write_back(&mut self) {
        if let Some(job) = self.journal.write_back() {
            job.run().unwrap();
            self.journal.written_back();
        }
    }

    fn assert_after_power_loss(self, expected: &[&str]) {
        self.disk.lose_power();
        journal::recover(&self.disk, root(), &[]).unwrap().unwrap();
        self.disk.lose_power();
        for index in 0..self.logs.len() {
            assert_eq!(values(&self.disk, index), expected, "log {index}");
        }
    }
}

fn log_path(index: usize) -> PathBuf {
    root().join(format!("topic-{index}"))
}

fn open_log(disk: &SeededDisk, index: usize, random: u64) -> Log {
    let input = RecoveryInput {
        random,
        ..RecoveryInput::unknown()
    };
    let config = Arc::new(LogConfig {
        compacts: true,
        ..LogConfig::default()
    });
    let opened = Log::open(Arc::new(disk.clone()), log_path(index), config, &input, NOW);
    opened.unwrap().0
}

fn values(disk: &SeededDisk, index: usize) -> Vec<String> {
    let reader = open_log(disk, index, 0).reader();
    let mut from = reader.log_start_offset();
    let mut values = Vec::new();
    while from < reader.log_end_offset() {
        let plan = reader.plan(from, 1 << 20, Offset(i64::MAX), true).unwrap();
        values.extend(records_of(&plan).into_iter().map(|(_, value)| value));
        from = plan.next_offset();
    }
    values
}

fn fail(disk: &SeededDisk, call: Call, suffix: &'static str) {
    disk.fail(Fault {
        call,
        suffix,
        after: 0,
        lasting: false,
    });
}

/// Removes the end of a segment, as a power loss may.
fn keep_first_batch(disk: &SeededDisk, index: usize) {
    let path = log_path(index).join("00000000000000000000.log");
    let size = BatchHeader::parse(&disk.files()[&path]).unwrap().size();
    let file = disk.open(&path, OpenMode::Write).unwrap();
    file.truncate(size as u64).unwrap();
}

#[test]
fn one_flush_makes_the_appends_of_many_logs_durable() {
    for seed in 0..SEEDS {
        let mut directory = Directory::new(seed, 30, BYTES);
        fail(&directory.disk, Call::Sync, ".log");
        let jobs = directory.append("second");
        let results = directory.journal.write(&jobs).unwrap();
        assert_eq!(results.iter().flatten().count(), 30);
        assert_eq!(directory.disk.failed(), 0);
        directory.disk.repair();
        directory.assert_after_power_loss(&["first", "second"]);
    }
}

#[test]
fn large_appends_and_new_segments_bypass_the_journal() {
    let mut directory = Directory::new(1, 1, 4 << 20);
    let large = "x".repeat(journal::ENTRY_BYTES_MAX as usize);
    assert_eq!(directory.write(&large), 0);
    assert_eq!(directory.write("small"), 1);
    directory.logs[0].roll(NOW).unwrap();
    assert_eq!(directory.write("rolled"), 0);
    assert_eq!(directory.write("last"), 1);
    directory.assert_after_power_loss(&["first", &large, "small", "rolled", "last"]);
}

#[test]
fn a_half_is_overwritten_only_after_its_segments_are_flushed() {
    for (seed, logs) in (0..SEEDS).zip([2, FLUSHED_TOGETHER_MIN].into_iter().cycle()) {
        let mut directory = Directory::new(seed, logs, 32 << 10);
        let mut expected = vec!["first"];
        while directory.write("early") > 0 {
            expected.push("early");
        }
        expected.push("early");
        for _ in 0..12 {
            directory.write_back();
            assert!(directory.write("late") > 0);
            expected.push("late");
        }
        directory.assert_after_power_loss(&expected);
    }
}

#[test]
fn truncated_records_do_not_return() {
    for seed in 0..SEEDS {
        let mut directory = Directory::new(seed, 1, BYTES);
        for value in ["kept", "truncated", "truncated too"] {
            assert_eq!(directory.write(value), 1);
        }
        let overtaken = directory.append("in flight");
        directory.logs[0].truncate_to(Offset(2), NOW).unwrap();
        assert_eq!(directory.journal.write(&overtaken).unwrap(), [None]);
        let later = &["new", "newer"][..seed as usize % 3];
        for value in later {
            directory.write(value);
        }
        directory.assert_after_power_loss(&[&["first", "kept"], later].concat());
    }
}

#[test]
fn a_restarted_log_does_not_get_its_earlier_records() {
    let mut directory = Directory::new(1, 1, BYTES);
    assert_eq!(directory.write("earlier"), 1);
    directory.logs[0].truncate_fully(Offset::ZERO).unwrap();
    directory.write("again");
    directory.assert_after_power_loss(&["again"]);
}

#[test]
fn a_recreated_log_does_not_get_the_records_of_the_deleted_one() {
    let mut directory = Directory::new(1, 1, BYTES);
    assert_eq!(directory.write("deleted"), 1);
    directory.disk.remove_dir_all(&log_path(0)).unwrap();
    directory.logs[0] = open_log(&directory.disk, 0, 2);
    directory.write("again");
    directory.assert_after_power_loss(&["again"]);
}

#[test]
fn deleted_segments_do_not_return() {
    let mut directory = Directory::new(1, 1, BYTES);
    assert_eq!(directory.write("deleted"), 1);
    let log = &mut directory.logs[0];
    log.advance_log_start_offset(Offset(2));
    assert_eq!(log.delete_retained(NOW, Offset(2)).unwrap().len(), 1);
    directory.write("later");
    directory.assert_after_power_loss(&["later"]);
}

struct Unthrottled;

impl Pace for Unthrottled {
    fn moved(&mut self, _: u64) -> Result<(), crate::CleaningStopped> {
        Ok(())
    }
}

#[test]
fn compacted_records_do_not_return() {
    for seed in 0..SEEDS {
        let mut directory = Directory::new(seed, 1, BYTES);
        directory.write("replaced");
        directory.write("latest");
        directory.logs[0].roll(NOW).unwrap();
        directory.write("active");
        assert_eq!(directory.write("only in the journal"), 1);
        let log = &mut directory.logs[0];
        let cleanable = log.reader().cleanable(log.config(), None, Offset(5), NOW);
        let cleaning = log.begin_cleaning(&cleanable.unwrap(), NOW);
        let mut cleaning = cleaning.unwrap().unwrap();
        let mut map = OffsetMap::new(1 << 12, 0.9, [0; 16]);
        cleaning.fill(&mut map, &mut Unthrottled).unwrap();
        let replacement = cleaning.next_replacement(&map, &mut Unthrottled).unwrap();
        log.replace_segments(replacement.unwrap()).unwrap();
        directory.assert_after_power_loss(&["latest", "active", "only in the journal"]);
    }
}

#[test]
fn the_journal_keeps_the_records_of_a_failed_flush() {
    for (seed, logs) in (0..SEEDS).zip([1, FLUSHED_TOGETHER_MIN].into_iter().cycle()) {
        let mut directory = Directory::new(seed, logs, BYTES);
        directory.write("acknowledged");
        fail(&directory.disk, Call::Sync, ".log");
        directory.logs[0].close().unwrap_err();
        let Directory { disk, journal, .. } = directory;
        journal.close().unwrap_err();
        // The page cache still has the lost bytes, so a comparison would find nothing to replay.
        disk.end_process();
        journal::recover(&disk, root(), &[]).unwrap();
        disk.lose_power();
        assert_eq!(values(&disk, 0), ["first", "acknowledged"]);
    }
}

#[test]
fn a_replay_can_be_interrupted_at_any_call() {
    for (seed, calls) in (0..).zip((0..40).cycle().take(200)) {
        let mut directory = Directory::new(seed, 2, 32 << 10);
        directory.write("second");
        directory.write("third");
        let disk = directory.disk;
        disk.lose_power();
        disk.end_after(calls);
        let is_complete = journal::recover(&disk, root(), &[]).is_ok();
        assert!(is_complete || calls < 39);
        disk.lose_power();
        journal::recover(&disk, root(), &[]).unwrap();
        assert_eq!(values(&disk, 1), ["first", "second", "third"]);
    }
}

#[test]
fn a_replay_on_a_full_disk_uses_the_space_of_the_journal() {
    for (seed, calls) in (0..).zip((0..400).step_by(7)) {
        let mut directory = Directory::new(seed, 1, BYTES);
        let value = "x".repeat(3000);
        for _ in 0..40 {
            assert_eq!(directory.write(&value), 1);
        }
        let disk = directory.disk;
        keep_first_batch(&disk, 0);
        disk.limit_space(Some(0));
        disk.end_after(calls);
        let is_complete = journal::recover(&disk, root(), &[]).is_ok();
        assert!(is_complete || calls < 399);
        disk.lose_power();
        disk.repair();
        journal::recover(&disk, root(), &[]).unwrap();
        assert_eq!(values(&disk, 0).len(), 41);
    }
}

#[test]
fn a_replay_that_finds_no_space_keeps_the_journal() {
    let mut directory = Directory::new(1, 1, journal::BYTES_MIN);
    let value = "x".repeat(8000);
    for _ in 0..2 {
        assert_eq!(directory.write(&value), 1);
    }
    keep_first_batch(&directory.disk, 0);
    directory.disk.limit_space(Some(10));
    let error = journal::recover(&directory.disk, root(), &[]).unwrap_err();
    assert!(error.is_out_of_space());
    directory.disk.repair();
    directory.assert_after_power_loss(&["first", &value, &value]);
}

#[test]
fn entries_follow_a_log_that_was_moved_by_hand_unless_it_was_opened_since() {
    for (is_opened, expected) in [(false, 2), (true, 1)] {
        let mut directory = Directory::new(1, 1, BYTES);
        directory.write("second");
        let disk = directory.disk;
        keep_first_batch(&disk, 0);
        if is_opened {
            open_log(&disk, 0, 0);
        }
        let earlier = Path::new("/earlier");
        disk.create_dir_all(earlier).unwrap();
        let bytes = &disk.files()[&root().join(JOURNAL_FILE)];
        disk.write_file_atomically(&earlier.join(JOURNAL_FILE), bytes)
            .unwrap();
        journal::recover(&disk, earlier, &[root().to_owned()]).unwrap();
        assert_eq!(values(&disk, 0).len(), expected);
    }
}

#[test]
fn damage_to_an_entry_affects_no_other_one() {
    for position in 0..110 {
        let mut directory = Directory::new(1, 2, 32 << 10);
        directory.write("second");
        let disk = directory.disk;
        disk.flip_bit(&root().join(JOURNAL_FILE), position, position as u8);
        (0..2).for_each(|index| keep_first_batch(&disk, index));
        assert_eq!(
            journal::recover(&disk, root(), &[])
                .unwrap()
                .unwrap()
                .entries,
            1
        );
        assert_eq!(values(&disk, 0), ["first"]);
        assert_eq!(values(&disk, 1), ["first", "second"]);
    }
}

#[test]
fn entries_are_found_across_the_reads_of_a_large_journal() {
    let mut directory = Directory::new(1, 3, 8 << 20);
    let value = "MJNL".repeat(25_000);
    for _ in 0..10 {
        assert_eq!(directory.write(&value), 3);
    }
    let replay = journal::recover(&directory.disk, root(), &[])
        .unwrap()
        .unwrap();
    assert_eq!((replay.entries, replay.segments), (30, 3));
}

#[test]
fn closing_removes_the_journal_and_its_mark() {
    for seed in 0..SEEDS {
        let mut directory = Directory::new(seed, 2, BYTES);
        directory.write("second");
        let Directory { disk, journal, .. } = directory;
        let properties = || String::from_utf8(disk.files()[&root().join(META_PROPERTIES)].clone());
        assert!(properties().unwrap().contains("\nversion=1 with a journal"));
        journal.close().unwrap();
        assert!(!disk.exists(&root().join(JOURNAL_FILE)).unwrap());
        disk.lose_power();
        assert_eq!(
            properties().unwrap(),
            "version=1\ncluster.id=cluster\nnode.id=1\n"
        );
        assert_eq!(values(&disk, 1), ["first", "second"]);
    }
}

#[test]
fn a_journal_without_its_mark_is_neither_replayed_nor_removed() {
    let mut directory = Directory::new(1, 1, BYTES);
    directory.write("second");
    let disk = directory.disk.clone();
    keep_first_batch(&disk, 0);
    let path = root().join(META_PROPERTIES);
    let unmarked = b"version=1\ncluster.id=c\nnode.id=1\n";
    disk.write_file_atomically(&path, unmarked).unwrap();
    let before = disk.files();
    let error = journal::recover(&disk, root(), &[]).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("append the line `version=1 with")
    );
    assert_eq!(disk.files(), before);
    assert_eq!(damaged_files(&disk), std::slice::from_ref(&path));
    // Any release that runs without this file writes a new one.
    disk.remove_file(&path).unwrap();
    disk.sync_dir(root()).unwrap();
    directory.assert_after_power_loss(&["first", "second"]);
}

fn damaged_files(disk: &SeededDisk) -> Vec<PathBuf> {
    let mut findings = Vec::new();
    with_journal(Arc::new(disk.clone()), root(), &mut |it| findings.push(it)).unwrap();
    findings.retain(|it| it.weight == Weight::Damage);
    findings.into_iter().map(|it| it.path).collect()
}

#[test]
fn verification_reports_a_shortened_journal_and_a_damaged_id() {
    for path in [
        root().join(JOURNAL_FILE),
        log_path(0).join("milena-journal-id"),
    ] {
        let mut directory = Directory::new(1, 1, BYTES);
        directory.write("second");
        let file = directory.disk.open(&path, OpenMode::Write).unwrap();
        file.truncate(0).unwrap();
        assert_eq!(damaged_files(&directory.disk), [path]);
    }
}

#[test]
fn verification_includes_the_journal_and_changes_nothing() {
    for seed in 0..SEEDS {
        let mut directory = Directory::new(seed, 1, BYTES);
        for _ in 0..5 {
            directory.write(&"x".repeat(700));
        }
        directory.disk.lose_power();
        let before: BTreeMap<_, _> = directory.disk.files();
        let mut findings = Vec::new();
        let disk = Arc::new(directory.disk.clone());
        let disk = with_journal(disk, root(), &mut |it| findings.push(it)).unwrap();
        let checked = verify_partition(&disk, &log_path(0), &mut |it| findings.push(it));
        assert_eq!(checked.unwrap().records, 6);
        assert!(
            findings.iter().all(|it| it.weight == Weight::Note),
            "{findings:?}"
        );
        assert_eq!(findings[0].path, root().join(JOURNAL_FILE));
        assert_eq!(directory.disk.files(), before);
    }
}
