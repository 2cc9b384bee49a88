//! Tests that the number of disk calls does not grow with the number of segments.

use std::collections::BTreeMap;

use super::*;
use crate::disk::counting::CountingDisk;

/// Builds a flushed log with one record per segment, one second apart.
fn many(segments: i64) -> (Fixture, CountingDisk) {
    let config = LogConfig {
        segment_bytes: 100,
        retention_ms: None,
        ..LogConfig::default()
    };
    let mut fixture = Fixture::new(config);
    for n in 0..segments {
        fixture.append(&batch_at(&[&format!("value {n}")], n * 1000));
    }
    fixture.flush();
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    (fixture, CountingDisk::new(disk))
}

fn open_counted(fixture: &Fixture, disk: &CountingDisk, input: &RecoveryInput) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = Arc::clone(&fixture.config);
    Log::open(disk, directory(), config, input, NOW).unwrap().0
}

fn killed(fixture: &Fixture) -> RecoveryInput {
    RecoveryInput {
        recovery_point: fixture.log.recovery_point(),
        ..RecoveryInput::unknown()
    }
}

type Calls = BTreeMap<&'static str, u64>;

fn total(calls: &Calls) -> u64 {
    calls.values().sum()
}

#[test]
fn open_makes_the_same_calls_for_500_segments_as_for_10() {
    for clean in [true, false] {
        let calls = [10, 500].map(|segments| {
            let (mut fixture, disk) = many(segments);
            if clean {
                fixture.log.close().unwrap();
            }
            let input = RecoveryInput {
                clean_shutdown: clean,
                ..killed(&fixture)
            };
            let log = open_counted(&fixture, &disk, &input);
            assert_eq!(log.log_end_offset(), Offset(segments));
            disk.take()
        });
        assert_eq!(calls[0], calls[1], "clean: {clean}");
        assert_eq!(calls[0]["list"], 1, "clean: {clean}");
        assert!(total(&calls[0]) < 30, "{:?}", calls[0]);
    }
}

#[test]
fn a_log_of_many_segments_is_reopened_with_one_listing() {
    let (mut fixture, disk) = many(100);
    fixture.log.close().unwrap();
    let closed = fixture.log.closed().unwrap().unwrap();
    let input = RecoveryInput {
        clean_shutdown: true,
        ..killed(&fixture)
    };
    let reopen = |disk: &CountingDisk| {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let config = Arc::clone(&fixture.config);
        Log::reopen(disk, directory(), config, &input, &closed, NOW).unwrap()
    };
    assert!(reopen(&disk).is_some());
    assert_eq!(disk.take(), Calls::from([("list", 1), ("look", 1)]));
    let other = path("00000000000000000050.log");
    let file = disk.open(&other, crate::disk::OpenMode::Write);
    file.unwrap().truncate(3).unwrap();
    assert!(reopen(&disk).is_none(), "a segment is shorter than it was");
}

#[test]
fn read_cost_is_independent_of_the_segment_count() {
    let max_calls = [10, 1000].map(|segments| {
        let (fixture, disk) = many(segments);
        let log = open_counted(&fixture, &disk, &killed(&fixture));
        disk.take();
        let every = (segments / 10).max(1);
        (0..segments)
            .step_by(every as usize)
            .map(|offset| {
                let reader = log.reader();
                let plan = reader.plan(Offset(offset), 100, Offset(i64::MAX), true);
                let found = records_of(&plan.unwrap());
                assert_eq!(found, [(offset, format!("value {offset}"))]);
                let aborted = reader.aborted_transactions(Offset(offset), Offset(segments));
                assert!(aborted.unwrap().is_empty());
                total(&disk.take())
            })
            .max()
            .unwrap()
    });
    assert_eq!(max_calls[0], max_calls[1]);
    assert!(max_calls[0] <= 4, "{max_calls:?}");
}

#[test]
fn timestamp_lookup_reads_one_segment_once_all_maxima_are_loaded() {
    let (fixture, disk) = many(1000);
    let log = open_counted(&fixture, &disk, &killed(&fixture));
    let reader = log.reader();
    let find = |timestamp| {
        let found = reader.offset_for_timestamp(Timestamp(timestamp)).unwrap();
        found.map(|found| found.offset.0)
    };
    assert_eq!(find(999_000), Some(999));
    disk.take();
    for n in [0, 1, 17, 500, 998] {
        assert_eq!(find(n * 1000), Some(n));
        assert_eq!(find(n * 1000 + 1), Some(n + 1));
        let calls = disk.take();
        assert!(total(&calls) < 30, "{calls:?}");
    }
    assert_eq!(find(999_001), None);
    assert_eq!(reader.max_timestamp().unwrap().unwrap().offset, Offset(999));
    let calls = disk.take();
    assert!(total(&calls) < 30, "{calls:?}");
}

#[test]
fn timestamp_lookup_after_a_reopen_does_not_read_every_segment() {
    let (mut fixture, disk) = many(1000);
    fixture.log.close().unwrap();
    let closed = fixture.log.closed().unwrap().unwrap();
    let input = RecoveryInput {
        clean_shutdown: true,
        ..killed(&fixture)
    };
    let counted: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = Arc::clone(&fixture.config);
    let log = Log::reopen(counted, directory(), config, &input, &closed, NOW);
    let reader = log.unwrap().unwrap().reader();
    disk.take();
    let found = reader.offset_for_timestamp(Timestamp(777_000)).unwrap();
    assert_eq!(found.unwrap().offset, Offset(777));
    let calls = disk.take();
    assert!(total(&calls) < 15, "{calls:?}");
}

#[test]
fn timestamp_lookup_after_a_crash_uses_the_segment_times_file() {
    let (fixture, disk) = many(2000);
    let log = open_counted(&fixture, &disk, &killed(&fixture));
    let reader = log.reader();
    disk.take();
    for n in [1500, 3, 700] {
        let found = reader.offset_for_timestamp(Timestamp(n * 1000)).unwrap();
        assert_eq!(found.unwrap().offset, Offset(n));
        let calls = disk.take();
        assert!(total(&calls) < 15, "{n}: {calls:?}");
    }
    // Segments rolled after the file was written are read once.
    let found = reader.offset_for_timestamp(Timestamp(1_999_000)).unwrap();
    assert_eq!(found.unwrap().offset, Offset(1999));
    assert!(total(&disk.take()) < 3 * 512);
}

#[test]
fn stale_or_corrupt_segment_times_are_ignored() {
    let (fixture, disk) = many(600);
    let times = path("milena-segment-times");
    let find = |timestamp: i64| {
        let log = open_counted(&fixture, &disk, &killed(&fixture));
        let found = log.reader().offset_for_timestamp(Timestamp(timestamp));
        found.unwrap().map(|found| found.offset.0)
    };
    assert_eq!(find(100_000), Some(100));
    // Replace the first segment with one of another size and a later timestamp.
    let mut other = Fixture::new((*fixture.config).clone());
    other.append(&batch_at(&["other"], 9_000_000));
    let bytes = other
        .disk
        .read_file(&path("00000000000000000000.log"), 1000);
    let segment = path("00000000000000000000.log");
    let file = fixture.disk.open(&segment, crate::disk::OpenMode::Truncate);
    file.unwrap()
        .write_at(&[std::io::IoSlice::new(&bytes.unwrap())], 0)
        .unwrap();
    let index = path("00000000000000000000.timeindex");
    fixture.disk.remove_file(&index).unwrap();
    assert_eq!(find(1000), Some(0));
    fixture.disk.flip_bit(&times, 100, 3).unwrap();
    assert_eq!(find(100_000), Some(0));
    assert_eq!(find(9_000_001), None);
}

#[test]
fn retention_pass_that_deletes_nothing_reads_one_segment() {
    let (fixture, disk) = many(1000);
    let mut log = open_counted(&fixture, &disk, &killed(&fixture));
    disk.take();
    log.set_config(Arc::new(LogConfig {
        retention_ms: Some(NOW.0),
        ..(*fixture.config).clone()
    }));
    let deleted = log.delete_retained(NOW, Offset(1000)).unwrap();
    assert!(deleted.is_empty());
    let calls = disk.take();
    assert!(total(&calls) < 6, "{calls:?}");
    let later = Timestamp(NOW.0 + 600_001);
    let deleted = log.delete_retained(later, Offset(1000)).unwrap();
    assert_eq!(deleted.len(), 601);
    assert_eq!(log.log_start_offset(), Offset(601));
    assert_eq!(log.segments(), 399);
}

#[test]
fn flush_touches_only_dirty_segments() {
    let (mut fixture, _) = many(1000);
    fixture.append(&batch_at(&["one more"], 1_000_000));
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let counting = CountingDisk::new(disk);
    let mut log = open_counted(&fixture, &counting, &killed(&fixture));
    counting.take();
    log.flush_job().unwrap().run().unwrap();
    let calls = counting.take();
    // The first flush after a crash also opens and flushes the two indexes of the active segment.
    assert!(total(&calls) < 16 + 4, "{calls:?}");
}
