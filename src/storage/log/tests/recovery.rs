use super::*;
use crate::disk::OpenMode;

fn write_file(fixture: &Fixture, name: &str, bytes: &[u8]) {
    let file = fixture.disk.open(&path(name), OpenMode::Truncate).unwrap();
    file.write_at(&[std::io::IoSlice::new(bytes)], 0).unwrap();
}

fn remove(fixture: &Fixture, name: &str) {
    fixture.disk.remove_file(&path(name)).unwrap();
}

fn length(fixture: &Fixture, name: &str) -> u64 {
    let file = fixture.disk.open(&path(name), OpenMode::Read).unwrap();
    file.length().unwrap()
}

#[test]
fn cleanly_closed_log_is_opened_without_a_scan() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 50);
    let report = fixture.close_and_reopen();
    assert_eq!(report.segments_scanned, 0);
    assert_eq!(report.batches_replayed, 0);
    assert_eq!(fixture.log.log_end_offset(), Offset(50));
    assert_eq!(fixture.log.recovery_point(), Offset(50));
    assert_eq!(fixture.read_all(400), numbered(0..50));
    fill(&mut fixture, 60);
    assert_eq!(fixture.read_all(400), numbered(0..60));
}

#[test]
fn torn_tail_is_truncated_to_the_last_whole_batch() {
    let mut fixture = Fixture::new(LogConfig::default());
    fill(&mut fixture, 3);
    let whole = length(&fixture, "00000000000000000000.log");
    fill(&mut fixture, 4);
    let all = length(&fixture, "00000000000000000000.log");
    for kept in whole..all {
        let file = fixture
            .disk
            .open(&path("00000000000000000000.log"), OpenMode::Write)
            .unwrap();
        file.truncate(kept).unwrap();
        let report = fixture.reopen(&RecoveryInput::unknown());
        assert_eq!(report.bytes_cut, kept - whole);
        assert_eq!(fixture.log.log_end_offset(), Offset(3));
        assert_eq!(length(&fixture, "00000000000000000000.log"), whole);
        fill(&mut fixture, 4);
        assert_eq!(fixture.read_all(1000), numbered(0..4));
    }
}

#[test]
fn zeroed_tail_is_truncated() {
    let mut fixture = Fixture::new(LogConfig::default());
    fill(&mut fixture, 3);
    let file = fixture
        .disk
        .open(&path("00000000000000000000.log"), OpenMode::Write)
        .unwrap();
    file.truncate(5000).unwrap();
    let report = fixture.reopen(&RecoveryInput::unknown());
    assert!(report.bytes_cut > 0);
    assert_eq!(fixture.read_all(1000), numbered(0..3));
}

#[test]
fn batch_with_a_partly_zeroed_header_is_truncated() {
    for arrived in 0..40 {
        let mut fixture = Fixture::new(LogConfig::default());
        fill(&mut fixture, 3);
        let log = path("00000000000000000000.log");
        let file = fixture.disk.open(&log, OpenMode::Write).unwrap();
        let whole = file.length().unwrap();
        fill(&mut fixture, 4);
        file.truncate(whole + arrived).unwrap();
        file.truncate(5000).unwrap();
        fixture.reopen(&RecoveryInput::unknown());
        assert_eq!(fixture.read_all(1000), numbered(0..3), "{arrived} bytes");
    }
}

#[test]
fn fully_zeroed_segment_is_set_aside_and_the_log_restarts() {
    let mut fixture = Fixture::new(LogConfig::default());
    fill(&mut fixture, 3);
    write_file(&fixture, "00000000000000000000.log", &[0; 500]);
    let report = fixture.reopen(&RecoveryInput::unknown());
    assert_eq!(report.set_aside.len(), 1, "the file must be kept");
    assert_eq!(fixture.log.log_end_offset(), Offset(0));
    fill(&mut fixture, 2);
    assert_eq!(fixture.read_all(1000), numbered(0..2));
}

#[test]
fn corruption_above_the_recovery_point_truncates_and_sets_later_segments_aside() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    let segments = fixture.log.segments();
    let log = path("00000000000000000000.log");
    fixture.disk.flip_bit(&log, 340, 3).unwrap();
    let report = fixture.reopen(&RecoveryInput::unknown());
    assert_eq!(report.set_aside.len(), segments - 1);
    assert!(report.cut_because.unwrap().contains("checksum"));
    let end = fixture.log.log_end_offset();
    assert!(end < Offset(13));
    assert_eq!(fixture.read_all(1000), numbered(0..end.0));
    fill(&mut fixture, 20);
    assert_eq!(fixture.read_all(1000), numbered(0..20));
}

#[test]
fn segments_below_the_recovery_point_are_not_read() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    fixture.flush();
    let log = path("00000000000000000000.log");
    fixture.disk.flip_bit(&log, 300, 3).unwrap();
    let report = fixture.kill_and_reopen();
    assert_eq!(report.segments_scanned, 1);
    assert_eq!(fixture.log.log_end_offset(), Offset(40));
}

#[test]
fn missing_and_torn_indexes_are_rebuilt() {
    for damage in [
        "lost index",
        "lost timeindex",
        "torn index",
        "foreign index",
    ] {
        for clean in [true, false] {
            let mut fixture = Fixture::new(small());
            fill(&mut fixture, 40);
            fixture.log.close().unwrap();
            let before: Vec<_> = fixture.disk.list(&directory()).unwrap();
            for name in fixture.names() {
                let kind = damage.split(' ').nth(1).unwrap();
                if !name.ends_with(&format!(".{kind}")) {
                    continue;
                }
                match damage.split(' ').next() {
                    Some("lost") => remove(&fixture, &name),
                    Some("torn") => write_file(&fixture, &name, &[0, 0, 0]),
                    _ => write_file(&fixture, &name, &[0x7f; 16]),
                }
            }
            let report = fixture.reopen(&RecoveryInput {
                clean_shutdown: clean,
                ..RecoveryInput::unknown()
            });
            assert!(report.segments_scanned > 0, "{damage} {clean}");
            assert_eq!(fixture.read_all(300), numbered(0..40), "{damage} {clean}");
            if damage != "foreign index" || !clean {
                let after = fixture.disk.list(&directory()).unwrap();
                assert_eq!(after, before, "{damage} {clean}");
            }
        }
    }
}

#[test]
fn index_that_points_at_the_log_end_is_rebuilt() {
    let mut fixture = Fixture::new(LogConfig {
        index_interval_bytes: 100,
        ..LogConfig::default()
    });
    fill(&mut fixture, 10);
    fixture.log.close().unwrap();
    // The last batch is gone, the index still points at it.
    let mut scan_from = 0;
    let log = "00000000000000000000.log";
    let bytes = fixture.disk.read_file(&path(log), 10_000).unwrap();
    let index = fixture
        .disk
        .read_file(&path("00000000000000000000.index"), 100);
    if let Some(last) = index.unwrap().last_chunk::<4>() {
        scan_from = u32::from_be_bytes(*last) as usize;
    }
    write_file(&fixture, log, &bytes[..scan_from]);
    let report = fixture.reopen(&RecoveryInput {
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    });
    assert_eq!(report.indexes_rebuilt, 1);
    let end = fixture.log.log_end_offset();
    assert!(end > Offset(0));
    assert_eq!(fixture.read_all(300), numbered(0..end.0));
}

#[test]
fn preallocated_space_in_kafka_indexes_is_ignored() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    fixture.log.close().unwrap();
    for name in fixture.names() {
        if name.ends_with("index") {
            let file = fixture.disk.open(&path(&name), OpenMode::Write).unwrap();
            file.truncate(2400).unwrap();
        }
    }
    let report = fixture.reopen(&RecoveryInput {
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    });
    assert_eq!(report.segments_scanned, 0);
    assert_eq!(fixture.read_all(300), numbered(0..40));
    let reader = fixture.log.reader();
    let found = reader.offset_for_timestamp(Timestamp(1000)).unwrap();
    assert_eq!(found.unwrap().offset, Offset(0));
    assert!(
        reader
            .offset_for_timestamp(Timestamp(1001))
            .unwrap()
            .is_none()
    );
    fill(&mut fixture, 60);
    fixture.close_and_reopen();
    assert_eq!(fixture.read_all(300), numbered(0..60));
}

#[test]
fn recovery_removes_deleted_and_cleaned_files_and_completes_a_swap() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    fixture.log.close().unwrap();
    let names = fixture.names();
    let second = names
        .iter()
        .filter(|name| name.ends_with(".log"))
        .nth(1)
        .unwrap();
    write_file(&fixture, "00000000000000000099.log.deleted", b"x");
    // The cleaner crashed just before renaming its copy of the first segment into place.
    let first = "00000000000000000000.log";
    let bytes = fixture.disk.read_file(&path(first), 1000).unwrap();
    write_file(&fixture, "00000000000000000000.log.swap", &bytes);
    write_file(&fixture, &format!("{second}.cleaned"), b"x");
    remove(&fixture, first);
    fixture.reopen(&RecoveryInput::unknown());
    assert_eq!(fixture.read_all(300), numbered(0..40));
    assert!(fixture.names().iter().all(|name| {
        !name.ends_with(".swap") && !name.ends_with(".deleted") && !name.ends_with(".cleaned")
    }));
}

#[test]
fn segment_with_offsets_below_its_name_is_set_aside() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    fixture.log.close().unwrap();
    let bytes = fixture
        .disk
        .read_file(&path("00000000000000000000.log"), 1000)
        .unwrap();
    write_file(&fixture, "00000000000000000005.log", &bytes);
    let report = fixture.reopen(&RecoveryInput::unknown());
    assert_eq!(report.set_aside.len(), 1);
    assert_eq!(fixture.read_all(300), numbered(0..5));
    fill(&mut fixture, 8);
    assert_eq!(fixture.read_all(300), numbered(0..8));
}

#[test]
fn empty_last_segment_becomes_the_active_one() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    fixture.log.roll(NOW).unwrap();
    fixture.kill_and_reopen();
    assert_eq!(fixture.log.log_end_offset(), Offset(5));
    fill(&mut fixture, 8);
    assert_eq!(fixture.read_all(300), numbered(0..8));
}

#[test]
fn a_log_start_inside_of_a_segment_survives_and_one_beyond_the_end_empties_the_log() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    fixture.log.advance_log_start_offset(Offset(3));
    fixture.kill_and_reopen();
    assert_eq!(fixture.log.log_start_offset(), Offset(3));
    assert_eq!(fixture.read_all(300), numbered(3..5));
    fixture.reopen(&RecoveryInput {
        log_start_offset: Offset(100),
        ..RecoveryInput::unknown()
    });
    assert_eq!(fixture.log.log_start_offset(), Offset(100));
    assert_eq!(fixture.log.log_end_offset(), Offset(100));
    assert_eq!(fixture.write(&["x"]).first_offset, Offset(100));
    assert_eq!(fixture.read_all(300), [(100, "x".to_owned())]);
}

#[test]
fn recovery_point_is_lowered_to_the_log_end() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    fixture.reopen(&RecoveryInput {
        recovery_point: Offset(1000),
        ..RecoveryInput::unknown()
    });
    assert_eq!(fixture.log.recovery_point(), Offset(5));
    assert_eq!(fixture.read_all(300), numbered(0..5));
}

#[test]
fn leader_epochs_are_truncated_with_the_log_and_rebuilt_without_a_checkpoint() {
    let mut fixture = Fixture::new(small());
    for epoch in [1, 1, 4] {
        fixture
            .log
            .append_as_leader(&batch(&["x"]), LeaderEpoch(epoch), NOW)
            .unwrap();
    }
    fixture.log.assign_epoch(LeaderEpoch(6));
    fixture.kill_and_reopen();
    assert_eq!(fixture.log.reader().latest_epoch(), Some(LeaderEpoch(4)));
    remove(&fixture, "leader-epoch-checkpoint");
    for clean in [false, true] {
        fixture.reopen(&RecoveryInput {
            clean_shutdown: clean,
            ..RecoveryInput::unknown()
        });
        let reader = fixture.log.reader();
        assert_eq!(
            reader.end_offset_for_epoch(LeaderEpoch(1)),
            Some((LeaderEpoch(1), Offset(2)))
        );
        assert_eq!(reader.latest_epoch(), Some(LeaderEpoch(4)));
    }
    fixture.log.assign_epoch(LeaderEpoch(7));
    // The checkpoint is written with the epoch's first batch.
    let next = batch(&["x"]);
    fixture
        .log
        .append_as_leader(&next, LeaderEpoch(7), NOW)
        .unwrap();
    let text = fixture
        .disk
        .read_file(&path("leader-epoch-checkpoint"), 100);
    assert_eq!(text.unwrap(), b"0\n3\n1 0\n4 2\n7 3\n");
}

#[test]
fn a_recovery_stores_the_epoch_that_a_power_loss_took_from_the_checkpoint() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 1);
    fixture.flush();
    let checkpoint = path("leader-epoch-checkpoint");
    let flushed = fixture.disk.read_file(&checkpoint, 100).unwrap();
    let log = &mut fixture.log;
    log.append_as_leader(&batch(&["x"]), LeaderEpoch(7), NOW)
        .unwrap();
    let disk = fixture.disk.clone();
    disk.write_file_atomically(&checkpoint, &flushed).unwrap();
    fixture.kill_and_reopen();
    let text = disk.read_file(&checkpoint, 100).unwrap();
    assert_eq!(text, b"0\n2\n3 0\n7 1\n");
}

#[test]
fn a_leader_epoch_is_in_the_checkpoint_before_a_run_of_its_batches_is_in_the_log() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 1);
    fixture.kill_and_reopen();
    let epoch = LeaderEpoch(EPOCH.0 + 1);
    fixture.log.assign_epoch(epoch);
    let batches = [batch(&["x"]), batch(&["y"])];
    let mut left: Vec<_> = batches.iter().map(|batch| (batch, epoch)).collect();
    while !left.is_empty() {
        let done = fixture.log.append_run_as_leader(&left, NOW);
        assert!(done.iter().all(Result::is_ok));
        left.drain(..done.len());
        let text = fixture
            .disk
            .read_file(&path("leader-epoch-checkpoint"), 100);
        assert_eq!(text.unwrap(), b"0\n2\n3 0\n4 1\n");
    }
}

#[test]
fn the_duplicate_window_survives_a_kill_over_rolled_segments() {
    let mut fixture = Fixture::new(small());
    for sequence in 0..30 {
        fixture.append(&batch_of(7, sequence, &["x"]));
    }
    assert!(fixture.log.segments() > 1);
    fixture.kill_and_reopen();
    let again = fixture.append(&batch_of(7, 29, &["x"]));
    assert!(again.duplicate);
    assert_eq!(again.first_offset, Offset(29));
    assert!(!fixture.append(&batch_of(7, 30, &["x"])).duplicate);
}

#[test]
fn all_five_recent_batches_of_a_producer_survive_a_restart() {
    for clean in [true, false] {
        let mut fixture = Fixture::new(small());
        for sequence in 0..8 {
            fixture.append(&batch_of(7, sequence, &["x"]));
        }
        fixture.log.roll(NOW).unwrap();
        if clean {
            fixture.close_and_reopen()
        } else {
            fixture.kill_and_reopen()
        };
        for sequence in 3..8 {
            let again = fixture.append(&batch_of(7, sequence, &["x"]));
            assert!(again.duplicate);
            assert_eq!(again.first_offset.0, i64::from(sequence));
        }
        let forgotten = batch_of(7, 2, &["x"]);
        assert!(
            fixture
                .log
                .append_as_leader(&forgotten, EPOCH, NOW)
                .is_err()
        );
    }
}

#[test]
fn producer_state_is_rebuilt_without_snapshots() {
    let mut fixture = Fixture::new(small());
    for sequence in 0..30 {
        fixture.append(&batch_of(7, sequence, &["x"]));
    }
    let before = fixture.log.producers().clone();
    for name in fixture.names() {
        if name.ends_with(".snapshot") {
            remove(&fixture, &name);
        }
    }
    fixture.kill_and_reopen();
    assert_eq!(fixture.log.producers(), &before);
}

#[test]
fn torn_snapshots_above_the_recovery_point_are_deleted_and_the_others_flushed() {
    let mut fixture = Fixture::new(small());
    for sequence in 0..60 {
        fixture.append(&batch_of(7, sequence, &["x"]));
    }
    let snapshots = |fixture: &Fixture| {
        let names = fixture.names().into_iter();
        let names = names.filter(|name| name.ends_with(".snapshot"));
        Vec::from_iter(names.map(|name| (length(fixture, &name), name)))
    };
    let mut intact = snapshots(&fixture);
    let (_, torn) = intact.remove(0);
    assert!(intact.len() > 1);
    write_file(&fixture, &torn, &[]);
    fixture.kill_and_reopen();
    assert_eq!(snapshots(&fixture), intact);
    fixture.flush();
    fixture.disk.lose_power(&mut |_, _| 0);
    assert_eq!(snapshots(&fixture), intact);
}
