//! Tests for installing compacted segments during reads, concurrent changes and crashes.

use super::*;
use crate::disk::seeded::SeededDisk;
use crate::disk::{Call, FaultyDisk, MemoryDisk};

fn compacting() -> LogConfig {
    LogConfig {
        segment_bytes: 500,
        index_interval_bytes: 50,
        compacts: true,
        deletes: false,
        ..LogConfig::default()
    }
}

/// A log of a few small segments with values, tombstones and an aborted transaction.
fn filled(disk: Arc<dyn Disk>) -> Table {
    let mut table = Table::new(disk, compacting());
    for round in 0..6 {
        for key in ["a", "b", "c", "d"] {
            let value = format!("{key}{round}");
            let value = (round != 4 || key != "c").then_some(&value[..]);
            table.append(&pairs(&[(key, value), ("all", Some("x"))], 1000), 1000);
        }
        if round == 1 {
            table.append(
                &of_pairs(in_transaction(5, 0), &[("a", Some("no"))], 1000),
                1000,
            );
            table.append(&marker(5, false, 1000), 1000);
        }
    }
    table.log.roll(Timestamp(1000)).unwrap();
    table.append(&pairs(&[("active", Some("y"))], 1000), 1000);
    table.flush();
    table
}

fn begun(table: &mut Table, now: i64) -> Cleaning {
    let cleanable = table.cleanable(now);
    let mut cleaning = table
        .log
        .begin_cleaning(&cleanable, Timestamp(now))
        .unwrap()
        .unwrap();
    cleaning
        .fill(&mut table.map, &mut Unthrottled::default())
        .unwrap();
    cleaning
}

fn first(table: &Table, cleaning: &mut Cleaning) -> Replacement {
    let new = cleaning.next_replacement(&table.map, &mut Unthrottled::default());
    new.unwrap().unwrap()
}

#[test]
fn read_plan_stays_valid_after_its_segment_is_replaced() {
    let mut table = filled(Arc::new(MemoryDisk::new()));
    let reader = table.log.reader();
    let plan = reader.plan(Offset(2), 150, Offset(1000), true).unwrap();
    let mut before = bytes::BytesMut::new();
    plan.read(&mut before).unwrap();
    table.clean(2000).unwrap().unwrap();
    let mut after = bytes::BytesMut::new();
    plan.read(&mut after).unwrap();
    assert_eq!(before, after);
    // The next read continues in the new segment.
    let next = reader
        .plan(plan.next_offset(), 1, Offset(1000), true)
        .unwrap();
    assert!(next.next_offset() > plan.next_offset());
}

#[test]
fn replacement_is_discarded_if_the_log_changed_during_cleaning() {
    type Change = fn(&mut Table);
    let changes: [Change; 4] = [
        |table| drop(table.log.hold_cleaning()),
        |table| drop(table.log.truncate_to(Offset(12), Timestamp(1000)).unwrap()),
        |table| {
            table.log.advance_log_start_offset(Offset(30));
            table
                .log
                .delete_retained(Timestamp(1000), Offset(40))
                .unwrap();
        },
        |table| {
            table.clean(1000).unwrap().unwrap();
        },
    ];
    for change in changes {
        let mut table = filled(Arc::new(MemoryDisk::new()));
        let mut cleaning = begun(&mut table, 1000);
        let new = first(&table, &mut cleaning);
        change(&mut table);
        let before = table.read_all();
        assert_eq!(table.log.replace_segments(new).unwrap(), []);
        assert_eq!(table.read_all(), before);
        let names = table.disk.list(&directory()).unwrap();
        assert!(
            names
                .iter()
                .all(|n| !n.name.ends_with(".cleaned") && !n.name.ends_with(".swap"))
        );
        // The round must not be checkpointed.
        let next = cleaning.next_replacement(&table.map, &mut Unthrottled::default());
        assert!(matches!(next, Err(CleaningError::Changed)));
    }
}

#[test]
fn no_round_starts_while_any_hold_exists() {
    let mut table = filled(Arc::new(MemoryDisk::new()));
    let before = table.read_all();
    let holds = [table.log.hold_cleaning(), table.log.hold_cleaning()];
    for hold in holds {
        assert!(table.clean(2000).unwrap().is_none());
        drop(hold);
    }
    assert_eq!(table.read_all(), before);
    assert!(table.clean(2000).unwrap().is_some());
    assert!(table.read_all().len() < before.len());
}

#[test]
fn truncation_during_cleaning_is_reported_as_changed() {
    let mut table = filled(Arc::new(MemoryDisk::new()));
    let mut cleaning = begun(&mut table, 1000);
    for deleted in table.log.truncate_to(Offset(3), Timestamp(1000)).unwrap() {
        deleted.unlink(&*table.disk).unwrap();
    }
    let next = cleaning.next_replacement(&table.map, &mut Unthrottled::default());
    assert!(matches!(next, Err(CleaningError::Changed)), "{next:?}");
}

#[test]
fn full_disk_leaves_the_log_unchanged_and_the_next_round_succeeds() {
    let inner: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let disk = FaultyDisk::new(inner);
    let mut table = filled(Arc::new(disk.clone()));
    let before = table.read_all();
    disk.limit_space(Some(10));
    let error = table.clean(2000).unwrap_err();
    assert!(matches!(
        error,
        CleaningError::Storage(StorageError::OutOfSpace { .. })
    ));
    assert_eq!(table.read_all(), before);
    disk.limit_space(None);
    table.append(&pairs(&[("z", Some("1"))], 1000), 1000);
    table.clean(2000).unwrap().unwrap();
    assert!(table.read_all().len() < before.len());
}

#[test]
fn io_error_during_a_swap_poisons_the_log_and_recovery_resolves_it() {
    let memory: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    for calls in 0..40 {
        let disk = FaultyDisk::new(Arc::clone(&memory));
        let _ = memory.remove_dir_all(&directory());
        let mut table = filled(Arc::new(disk.clone()));
        let expected = table.table();
        let mut cleaning = begun(&mut table, 2000);
        let new = first(&table, &mut cleaning);
        disk.fail_after(Call::Name, calls);
        let replaced = table.log.replace_segments(new);
        disk.repair();
        assert_eq!(table.log.is_poisoned(), replaced.is_err());
        // Reads still work.
        assert_eq!(table.table(), expected, "after {calls} calls");
        let done = replaced.is_ok();
        table.reopen(false, 2000);
        assert_eq!(table.table(), expected, "after {calls} calls");
        if done {
            return assert!(calls > 10);
        }
    }
    panic!("the swap never completed");
}

/// Returns the names of all `.cleaned`, `.swap` and `.deleted` files.
fn leftover_files(disk: &dyn Disk) -> Vec<String> {
    let names = disk
        .list(&directory())
        .unwrap()
        .into_iter()
        .map(|entry| entry.name);
    let ends = [".cleaned", ".swap", ".deleted"];
    names
        .filter(|name| ends.iter().any(|end| name.ends_with(end)))
        .collect()
}

#[test]
fn recovery_resolves_a_crash_at_any_call_of_a_round() {
    let mut ended = 0;
    for seed in 0..6 {
        for calls in 0.. {
            let disk = SeededDisk::new(seed * 1000 + calls);
            let mut table = filled(Arc::new(disk.clone()));
            let expected = table.table();
            let committed = table.read_committed(1 << 20);
            let producers = table.log.producers().clone();
            disk.end_after(calls);
            let finished = table.clean(2000).is_ok() && !disk.has_ended();
            match seed % 3 {
                0 => disk.end_process(),
                _ => disk.lose_power(),
            }
            // For some seeds, crash during recovery too.
            if seed % 2 == 1 && !finished {
                disk.end_after(calls % 17);
                let config = Arc::clone(&table.config);
                let input = RecoveryInput {
                    recovery_point: table.log.recovery_point(),
                    ..RecoveryInput::unknown()
                };
                let disk: Arc<dyn Disk> = Arc::new(disk.clone());
                let _ = Log::open(disk, directory(), config, &input, Timestamp(2000));
            }
            if disk.has_ended() {
                disk.lose_power();
            }
            table.reopen(false, 2000);
            let at = format!("seed {seed}, {calls} calls");
            assert_eq!(leftover_files(&disk), Vec::<String>::new(), "{at}");
            assert_eq!(table.table(), expected, "{at}");
            assert_eq!(table.log.producers(), &producers, "{at}");
            let latest = |records: &[ReadRecord]| table_of(records);
            assert_eq!(
                latest(&table.read_committed(300)),
                latest(&committed),
                "{at}"
            );
            // Cleaning the recovered log gives the same result.
            table.checkpoint = None;
            table.clean(2000).unwrap();
            assert_eq!(table.table(), expected, "{at}");
            assert_eq!(
                latest(&table.read_committed(300)),
                latest(&committed),
                "{at}"
            );
            if finished {
                ended += 1;
                break;
            }
        }
    }
    assert_eq!(ended, 6);
}

#[test]
fn only_snapshots_of_merged_segments_are_deleted() {
    let mut table = filled(Arc::new(MemoryDisk::new()));
    let snapshots = |table: &Table| {
        table
            .disk
            .list(&directory())
            .unwrap()
            .into_iter()
            .filter_map(|e| e.name.strip_suffix(".snapshot").map(str::to_owned))
            .map(|digits| digits.parse().unwrap())
            .collect::<Vec<i64>>()
    };
    assert!(snapshots(&table).len() > 4);
    table.clean(2000).unwrap().unwrap();
    let bases: Vec<i64> = {
        let view = table.log.shared.view();
        view.segments.iter().map(|s| s.base_offset.0).collect()
    };
    // The first segment never had one.
    assert_eq!(snapshots(&table), bases[1..]);
}

#[test]
fn indexes_of_a_compacted_segment_equal_rebuilt_ones_except_for_the_entries_at_gaps() {
    let mut table = filled(Arc::new(MemoryDisk::new()));
    table.clean(2000).unwrap().unwrap();
    let files = |table: &Table| {
        table
            .disk
            .list(&directory())
            .unwrap()
            .into_iter()
            .filter(|e| e.name.contains("index"))
            .map(|e| {
                (
                    e.name.clone(),
                    table
                        .disk
                        .read_file(&directory().join(&e.name), 1 << 20)
                        .unwrap(),
                )
            })
            .collect::<Vec<_>>()
    };
    table.log.close().unwrap();
    let before = files(&table);
    assert!(
        before
            .iter()
            .any(|(name, bytes)| name.ends_with(".index") && bytes.len() >= 8)
    );
    for (name, _) in &before {
        table.disk.remove_file(&directory().join(name)).unwrap();
    }
    for entry in table.disk.list(&directory()).unwrap() {
        if entry.name.ends_with(".snapshot") {
            table
                .disk
                .remove_file(&directory().join(&entry.name))
                .unwrap();
        }
    }
    table.log = open_log(&table.disk, &table.config, &RecoveryInput::unknown(), 2000);
    table.log.close().unwrap();
    let rebuilt = files(&table);
    assert_eq!(rebuilt.len(), before.len());
    for (rebuilt, (name, mut bytes)) in rebuilt.into_iter().zip(before) {
        if name.ends_with(".index") {
            let ordinary = Vec::from_iter(rebuilt.1.chunks(8));
            let entries = bytes.chunks(8).filter(|it| ordinary.contains(it));
            bytes = entries.flatten().copied().collect();
        }
        assert_eq!(rebuilt, (name, bytes));
    }
}

#[test]
fn a_flipped_base_offset_next_to_a_gap_is_found_and_makes_no_read_skip_a_batch() {
    let disk = Arc::new(SeededDisk::new(1));
    let config = LogConfig {
        segment_bytes: 5000,
        index_interval_bytes: 4096,
        ..compacting()
    };
    let mut table = Table::new(disk.clone(), config);
    for offset in 0..45 {
        let key = if offset % 8 > 5 { offset } else { -1 };
        table.append(&pairs(&[(&key.to_string(), Some("v"))], 1), 1);
    }
    table.log.roll(Timestamp(2)).unwrap();
    table.flush();
    table.clean(3).unwrap().unwrap();
    let path = directory().join("00000000000000000000.log");
    let headers = table.headers();
    let mut position = 0;
    for header in &headers {
        for bit in 0..3 {
            assert!(disk.flip_bit(&path, position + 7, bit));
            // A rebuild of the indexes must not accept the new offset.
            table.log.shared.suspects.note(Offset::ZERO, "a test");
            table.log.rebuild_indexes().unwrap();
            table.reopen(true, 4);
            let reader = table.log.reader();
            for from in (0..45).map(Offset) {
                let Ok(plan) = reader.plan_verified(from, 1, Offset(45), true) else {
                    continue;
                };
                let mut bytes = bytes::BytesMut::new();
                plan.read(&mut bytes).unwrap();
                let expected = headers.iter().find(|it| it.last_offset() >= from);
                let found = BatchHeader::parse(&bytes).unwrap();
                assert_eq!(Some(&found), expected, "{from}: {header:?}, bit {bit}");
            }
            if let Ok(plan) = reader.plan_verified(Offset::ZERO, 1 << 20, Offset(45), true) {
                assert!(plan.length() <= position, "{header:?}, bit {bit}");
            }
            let mut inspection = reader.inspect(Offset::ZERO).unwrap().unwrap();
            while !inspection.step().unwrap() {}
            inspection.conclude();
            assert_eq!(reader.damages_count(), 1, "{header:?}, bit {bit}");
            disk.flip_bit(&path, position + 7, bit);
            table.reopen(true, 4);
        }
        position += header.size();
    }
    // Compaction must not make a new offset permanent.
    assert!(disk.flip_bit(&path, 7, 1));
    table.append(&pairs(&[("7", Some("w"))], 5), 5);
    table.log.roll(Timestamp(6)).unwrap();
    table.flush();
    assert!(table.clean(7).is_err());
}
