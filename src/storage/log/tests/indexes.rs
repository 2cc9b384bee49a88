//! Tests that missing or wrong indexes are rebuilt and correct ones are not rewritten.

use super::*;
use crate::disk::OpenMode;
use crate::disk::counting::CountingDisk;

fn bytes_of_file(fixture: &Fixture, name: &str) -> Vec<u8> {
    fixture.disk.read_file(&path(name), 1 << 20).unwrap()
}

fn indexes(fixture: &Fixture) -> Vec<(String, Vec<u8>)> {
    fixture
        .names()
        .into_iter()
        .filter(|name| name.ends_with("index"))
        .map(|name| (name.clone(), bytes_of_file(fixture, &name)))
        .collect()
}

fn replace(fixture: &Fixture, name: &str, bytes: &[u8]) {
    let file = fixture.disk.open(&path(name), OpenMode::Truncate).unwrap();
    file.write_at(&[std::io::IoSlice::new(bytes)], 0).unwrap();
}

/// Appends single-record batches with increasing timestamps.
fn fill_rising(fixture: &mut Fixture, end: i64) {
    while fixture.log.log_end_offset().0 < end {
        let n = fixture.log.log_end_offset().0;
        fixture.append(&batch_at(&[&format!("value {n}")], 1000 + n * 10));
    }
}

fn dense() -> LogConfig {
    LogConfig {
        index_interval_bytes: 100,
        ..LogConfig::default()
    }
}

fn find(fixture: &Fixture, timestamp: i64) -> Option<i64> {
    let found = fixture
        .log
        .reader()
        .offset_for_timestamp(Timestamp(timestamp));
    found.unwrap().map(|found| found.offset.0)
}

#[test]
fn recovery_does_not_write_to_an_intact_log() {
    // A restart resets the distance to the next entry, so these indexes are valid but differ from
    // those of an uninterrupted run.
    let mut fixture = Fixture::new(dense());
    fill_rising(&mut fixture, 7);
    fixture.close_and_reopen();
    fill_rising(&mut fixture, 40);
    fixture.log.close().unwrap();
    // The first recovery deletes snapshots that are not at a segment's base offset.
    fixture.reopen(&RecoveryInput::unknown());
    let before = indexes(&fixture);
    let counting = CountingDisk::new(Arc::new(fixture.disk.clone()));
    for recovery_point in [0, 1, 20, 39] {
        let input = RecoveryInput {
            recovery_point: Offset(recovery_point),
            ..RecoveryInput::unknown()
        };
        let disk: Arc<dyn Disk> = Arc::new(counting.clone());
        let opened = Log::open(disk, directory(), Arc::clone(&fixture.config), &input, NOW);
        let (_, report) = opened.unwrap();
        assert_eq!(report.segments_scanned, 1);
        assert_eq!(report.indexes_wrong, 0);
        let calls = counting.take();
        for kind in ["write", "truncate", "sync", "rename", "remove"] {
            assert_eq!(calls.get(kind), None, "{kind} from {recovery_point}");
        }
    }
    assert_eq!(indexes(&fixture), before);
}

#[test]
fn only_data_above_the_recovery_point_is_scanned() {
    let mut fixture = Fixture::new(dense());
    fill_rising(&mut fixture, 100);
    let size = fixture.log.size();
    fixture.log.close().unwrap();
    let mut scanned = Vec::new();
    for recovery_point in [0, 30, 60, 90] {
        let report = fixture.reopen(&RecoveryInput {
            recovery_point: Offset(recovery_point),
            ..RecoveryInput::unknown()
        });
        scanned.push(report.bytes_scanned);
        assert_eq!(fixture.log.log_end_offset(), Offset(100));
        assert_eq!(fixture.log.recovery_point(), Offset(recovery_point));
        assert_eq!(fixture.read_all(300), numbered(0..100));
        assert_eq!(find(&fixture, 1000 + 555), Some(56));
        assert_eq!(
            fixture
                .log
                .reader()
                .max_timestamp()
                .unwrap()
                .unwrap()
                .offset,
            Offset(99)
        );
    }
    assert_eq!(scanned[0], size);
    assert!(scanned.is_sorted_by(|a, b| a > b), "{scanned:?}");
    assert!(scanned[3] < size / 5, "{scanned:?}");
    // Recovery does not detect a flipped bit below the recovery point.
    let log = path("00000000000000000000.log");
    fixture.disk.flip_bit(&log, 70, 1).unwrap();
    fixture.reopen(&RecoveryInput {
        recovery_point: Offset(50),
        ..RecoveryInput::unknown()
    });
    assert_eq!(fixture.log.log_end_offset(), Offset(100));
}

#[test]
fn recovery_repairs_wrong_indexes_despite_a_recovery_point() {
    let mut fixture = Fixture::new(dense());
    fill_rising(&mut fixture, 100);
    fixture.log.close().unwrap();
    let right = indexes(&fixture);
    let damages: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes.clear(),
        |bytes| bytes.truncate(24),
        |bytes| bytes[16..40].fill(0),
        |bytes| bytes[20] ^= 0x40,
        |bytes| bytes.extend([0x7f; 24]),
    ];
    for (name, whole) in &right {
        for (at, damage) in damages.iter().enumerate() {
            let mut wrong = whole.clone();
            damage(&mut wrong);
            replace(&fixture, name, &wrong);
            fixture.reopen(&RecoveryInput {
                recovery_point: Offset(80),
                ..RecoveryInput::unknown()
            });
            assert_eq!(fixture.read_all(300), numbered(0..100), "{name} {at}");
            for n in [0, 17, 56, 99] {
                assert_eq!(find(&fixture, 1000 + n * 10), Some(n), "{name} {at}");
            }
            fixture.log.close().unwrap();
            // No zeroed entry remains, and the indexes equal the originals.
            assert_eq!(indexes(&fixture), right, "{name} {at}");
        }
    }
}

#[test]
fn reads_survive_a_wrong_index_entry_and_the_index_is_rebuilt() {
    let mut fixture = Fixture::new(LogConfig {
        segment_bytes: 3000,
        ..dense()
    });
    fill_rising(&mut fixture, 100);
    fixture.log.close().unwrap();
    let right = indexes(&fixture);
    let damages: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.clear(),
        |bytes| bytes.truncate(24),
        |bytes| bytes[5] ^= 0x10,
        |bytes| bytes.fill(0x11),
    ];
    for (name, whole) in right.iter().take(4) {
        for (at, damage) in damages.iter().enumerate() {
            let mut wrong = whole.clone();
            damage(&mut wrong);
            replace(&fixture, name, &wrong);
            fixture.reopen(&RecoveryInput {
                clean_shutdown: true,
                ..RecoveryInput::unknown()
            });
            // A shortened index has only valid entries, so the damage is undetectable.
            let is_short = at == 1;
            let is_time = name.ends_with("timeindex");
            for n in (0..100).filter(|_| !is_short || !is_time) {
                assert_eq!(find(&fixture, 1000 + n * 10), Some(n), "{name} {at}");
            }
            assert_eq!(fixture.read_all(300), numbered(0..100), "{name} {at}");
            let suspect = fixture.log.rebuild_indexes().unwrap();
            if suspect > 0 {
                assert_eq!(&bytes_of_file(&fixture, name), whole, "{name} {at}");
                assert_eq!(fixture.read_all(300), numbered(0..100));
                assert_eq!(fixture.log.rebuild_indexes().unwrap(), 0);
            }
            // An entry that only makes the search start too early goes unnoticed.
            assert!(
                suspect > 0 || is_short || at == 2 || !is_time,
                "{name} {at}"
            );
            replace(&fixture, name, whole);
        }
    }
}

#[test]
fn leader_epochs_are_rebuilt_without_reading_every_segment() {
    let mut fixture = Fixture::new(LogConfig {
        segment_bytes: 80,
        ..LogConfig::default()
    });
    let epoch_of = |offset: i64| match offset {
        0..70 => 2,
        70..71 => 5,
        71..200 => 9,
        _ => 11,
    };
    for offset in 0..300 {
        let epoch = LeaderEpoch(epoch_of(offset));
        fixture
            .log
            .append_as_leader(&batch(&["x"]), epoch, NOW)
            .unwrap();
    }
    fixture.log.close().unwrap();
    fixture
        .disk
        .remove_file(&path("leader-epoch-checkpoint"))
        .unwrap();
    let counting = CountingDisk::new(Arc::new(fixture.disk.clone()));
    let input = RecoveryInput {
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    };
    let disk: Arc<dyn Disk> = Arc::new(counting.clone());
    let config = Arc::clone(&fixture.config);
    let (log, _) = Log::open(disk, directory(), config, &input, NOW).unwrap();
    let reader = log.reader();
    for offset in [0, 69, 70, 71, 199, 200, 299] {
        let epoch = reader.epoch_for(Offset(offset));
        assert_eq!(epoch, Some(LeaderEpoch(epoch_of(offset))), "{offset}");
    }
    let reads = counting.take()["read"];
    assert!(reads < 60, "{reads}");
}
