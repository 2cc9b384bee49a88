use proptest::prelude::*;

use super::*;
use crate::disk::{Call, FaultyDisk};
use milena_wire::record::EndTransactionMarker;

fn failing(config: LogConfig) -> (FaultyDisk, Log) {
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let log = reopen(&disk, &config);
    (disk, log)
}

fn reopen(disk: &FaultyDisk, config: &LogConfig) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let input = RecoveryInput::unknown();
    Log::open(disk, directory(), Arc::new(config.clone()), &input, NOW)
        .unwrap()
        .0
}

fn append(log: &mut Log, value: &str) -> Result<Appended, AppendError> {
    log.append_as_leader(&batch(&[value]), EPOCH, NOW)
}

fn values(log: &Log) -> Vec<String> {
    let reader = log.reader();
    let mut from = reader.log_start_offset();
    let mut found = Vec::new();
    while from < reader.log_end_offset() {
        let plan = reader.plan(from, 1000, Offset(i64::MAX), true).unwrap();
        found.extend(records_of(&plan).into_iter().map(|(_, value)| value));
        from = plan.next_offset();
    }
    found
}

fn out_of_space(result: &Result<Appended, AppendError>) -> bool {
    matches!(result, Err(AppendError::Storage(error)) if error.is_out_of_space())
}

#[test]
fn full_disk_leaves_the_log_unchanged_and_appends_resume_with_space() {
    for space in 0..200 {
        let (disk, mut log) = failing(small());
        append(&mut log, "a").unwrap();
        disk.limit_space(Some(space));
        let mut written = vec!["a"];
        while append(&mut log, "b").is_ok() {
            written.push("b");
        }
        assert!(out_of_space(&append(&mut log, "c")));
        assert!(!log.is_poisoned());
        assert_eq!(values(&log), written, "reads must still work");
        disk.limit_space(None);
        append(&mut log, "d").unwrap();
        written.push("d");
        assert_eq!(values(&log), written);
        let reopened = reopen(&disk, &small());
        assert_eq!(values(&reopened), written);
    }
}

#[test]
fn only_the_first_partial_write_on_a_full_disk_needs_a_flush() {
    let (disk, mut log) = failing(LogConfig::default());
    append(&mut log, "a").unwrap();
    disk.limit_space(Some(30));
    assert!(out_of_space(&append(&mut log, "b")));
    disk.limit_space(Some(30));
    disk.fail_after(Call::Sync, 0);
    assert!(out_of_space(&append(&mut log, "b")));
    assert!(!log.is_poisoned(), "the log was flushed again");
}

#[test]
fn a_log_opens_with_no_space_at_all() {
    let (disk, mut log) = failing(LogConfig::default());
    for value in ["a", "b", "c"] {
        append(&mut log, value).unwrap();
    }
    disk.limit_space(Some(0));
    let mut log = reopen(&disk, &LogConfig::default());
    assert_eq!(values(&log), ["a", "b", "c"]);
    assert!(out_of_space(&append(&mut log, "d")));
    disk.limit_space(None);
    append(&mut log, "d").unwrap();
}

#[test]
fn retention_and_close_work_on_a_full_disk() {
    let config = LogConfig {
        retention_ms: Some(1),
        ..small()
    };
    let (disk, mut log) = failing(config.clone());
    while log.segments() < 3 {
        append(&mut log, "a").unwrap();
    }
    append(&mut log, "b").unwrap();
    disk.limit_space(Some(0));
    let end = log.log_end_offset();
    let deleted = log.delete_retained(NOW, end).unwrap();
    assert!(deleted.len() >= 2);
    log.close().unwrap();
    let input = RecoveryInput {
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    };
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (mut log, _) = Log::open(shared, directory(), Arc::new(config), &input, NOW).unwrap();
    assert_eq!(log.log_end_offset(), end);
    disk.limit_space(None);
    append(&mut log, "c").unwrap();
    assert_eq!(values(&log).last().unwrap(), "c");
}

#[test]
fn failed_write_poisons_the_log_but_reads_still_work() {
    let (disk, mut log) = failing(small());
    append(&mut log, "a").unwrap();
    disk.fail_after(Call::Write, 0);
    assert!(append(&mut log, "b").is_err());
    disk.repair();
    let refused = append(&mut log, "c");
    assert!(matches!(
        refused,
        Err(AppendError::Storage(StorageError::Poisoned { .. }))
    ));
    assert_eq!(values(&log), ["a"]);
    assert!(log.close().is_err(), "the next start has to recover");
}

#[test]
fn failed_flush_poisons_the_log_and_keeps_the_recovery_point() {
    let (disk, mut log) = failing(small());
    append(&mut log, "a").unwrap();
    let job = log.flush_job().unwrap();
    disk.fail_after(Call::Sync, 0);
    assert!(job.run().is_err());
    log.flush_failed();
    disk.repair();
    assert!(append(&mut log, "b").is_err());
    assert_eq!(log.recovery_point(), Offset(0));
    assert_eq!(values(&log), ["a"]);
}

#[test]
fn failed_rollback_on_a_full_disk_poisons_the_log() {
    let (disk, mut log) = failing(small());
    append(&mut log, "a").unwrap();
    disk.limit_space(Some(30));
    disk.fail_after(Call::Truncate, 0);
    assert!(append(&mut log, "b").is_err());
    assert!(log.is_poisoned());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn acknowledged_records_survive_any_failed_call(
        kind in prop_oneof![
            Just(Call::Write), Just(Call::Sync), Just(Call::Truncate), Just(Call::Name),
            Just(Call::Read)
        ],
        calls in 0..40_u64,
        space in prop::option::of(0..3000_u64),
        segment_bytes in 200..1000_u64,
    ) {
        let config = LogConfig { segment_bytes, index_interval_bytes: 50, ..LogConfig::default() };
        let (disk, mut log) = failing(config.clone());
        disk.fail_after(kind, calls);
        disk.limit_space(space);
        let mut acknowledged = Vec::new();
        for n in 0..40 {
            let value = format!("value {n}");
            match append(&mut log, &value) {
                Ok(appended) => {
                    prop_assert_eq!(appended.first_offset.0, acknowledged.len() as i64);
                    acknowledged.push(value);
                }
                Err(_) if log.is_poisoned() => break,
                Err(_) => disk.limit_space(None),
            }
            if n % 7 == 0 && let Some(job) = log.flush_job() {
                match job.run() {
                    Ok(done) => log.flushed(&done),
                    Err(_) => log.flush_failed(),
                }
            }
        }
        disk.repair();
        prop_assert_eq!(values(&log), acknowledged.clone());
        let reopened = reopen(&disk, &config);
        let found = values(&reopened);
        // An unacknowledged batch may be present, but no acknowledged one may be missing.
        prop_assert_eq!(&found[..acknowledged.len()], &acknowledged[..]);
        prop_assert!(found.len() <= acknowledged.len() + 1);
    }
}

#[test]
fn truncation_succeeds_while_the_files_of_deleted_segments_are_being_unlinked() {
    let (disk, mut log) = failing(small());
    for value in ["a", "b", "c"] {
        append(&mut log, value).unwrap();
        log.roll(NOW).unwrap();
    }
    disk.lose_removals();
    log.truncate_to(Offset(1), NOW).unwrap();
    append(&mut log, "d").unwrap();
    assert_eq!(values(&log), ["a", "d"]);
}

#[test]
fn truncation_that_lacks_space_for_the_indexes_changes_nothing_and_can_be_repeated() {
    let (disk, mut log) = failing(small());
    for value in ["a", "b"] {
        append(&mut log, value).unwrap();
    }
    disk.keep_full();
    let error = log.truncate_to(Offset(1), NOW).unwrap_err();
    assert!(error.is_out_of_space());
    assert_eq!(values(&log), ["a", "b"]);
    disk.repair();
    log.truncate_to(Offset(1), NOW).unwrap();
    append(&mut log, "c").unwrap();
    assert_eq!(values(&log), ["a", "c"]);
}

#[test]
fn a_prepared_truncation_needs_no_space() {
    let (disk, mut log) = failing(small());
    for value in ["a", "b"] {
        append(&mut log, value).unwrap();
    }
    log.prepare_truncation(Offset(1)).unwrap();
    assert_eq!(values(&log), ["a", "b"]);
    disk.keep_full();
    log.truncate_to(Offset(1), NOW).unwrap();
    assert_eq!(values(&log), ["a"]);
}

/// Appends a transaction of one record, and aborts it.
fn append_aborted(log: &mut Log) {
    let builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), 0);
    let mut builder = builder.transactional();
    builder.append(NOW, None, Some(b"aborted"), &[]);
    let marker = EndTransactionMarker {
        committed: false,
        coordinator_epoch: 0,
    };
    let marker = marker.batch(ProducerId(7), ProducerEpoch(0), NOW).unwrap();
    for built in [builder.build().unwrap(), marker] {
        let batch = ValidBatch::from_builder(built, &mut Default::default()).unwrap();
        log.append_as_leader(&batch, EPOCH, NOW).unwrap();
    }
}

fn transaction_index(disk: &FaultyDisk) -> Vec<u8> {
    let file = path("00000000000000000000.txnindex");
    disk.read_file(&file, 1000).unwrap().to_vec()
}

#[test]
fn truncation_of_segments_and_epochs_completes_on_a_disk_that_stays_full() {
    let (disk, mut log) = failing(LogConfig::default());
    append_aborted(&mut log);
    let index = transaction_index(&disk);
    let later = LeaderEpoch(EPOCH.0 + 1);
    for value in ["a", "b"] {
        log.append_as_leader(&batch(&[value]), later, NOW).unwrap();
        log.roll(NOW).unwrap();
    }
    disk.keep_full();
    log.truncate_to(Offset(2), NOW).unwrap();
    assert_eq!(transaction_index(&disk), index);
    disk.repair();
    append(&mut log, "c").unwrap();
    for log in [log, reopen(&disk, &LogConfig::default())] {
        assert_eq!((log.segments(), log.log_end_offset()), (1, Offset(3)));
        assert_eq!(log.reader().epoch_for(Offset(2)), Some(EPOCH));
    }
}

#[test]
fn a_log_with_an_aborted_transaction_recovers_on_a_disk_that_stays_full() {
    let (disk, mut log) = failing(LogConfig::default());
    append_aborted(&mut log);
    let index = transaction_index(&disk);
    disk.keep_full();
    let log = reopen(&disk, &LogConfig::default());
    assert_eq!(log.log_end_offset(), Offset(2));
    assert_eq!(transaction_index(&disk), index);
}

#[test]
fn the_largest_timestamp_survives_a_clean_shutdown_with_space_for_only_some_index_entries() {
    let config = Arc::new(LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    });
    let input = RecoveryInput {
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    };
    for space in 0..40 {
        let (disk, mut log) = failing(LogConfig::clone(&config));
        for timestamps in [[10, 20], [90, 30]] {
            log.close_idle().unwrap();
            for timestamp in timestamps {
                let batch = batch_at(&["a"], timestamp);
                log.append_as_leader(&batch, EPOCH, NOW).unwrap();
            }
        }
        disk.limit_space(Some(space));
        log.close().unwrap();
        let (log, _) = Log::open(Arc::new(disk), directory(), config.clone(), &input, NOW).unwrap();
        let found = log.reader().offset_for_timestamp(Timestamp(50)).unwrap();
        assert_eq!(found.map(|it| it.offset), Some(Offset(2)), "{space} bytes");
    }
}

#[test]
fn truncation_into_a_gap_of_the_time_index_keeps_the_largest_timestamp() {
    let (disk, mut log) = failing(LogConfig::default());
    // Only a close adds a time entry here. The recovery then adds an offset entry for each batch.
    for timestamps in [&[10][..], &[90, 30, 100]] {
        for timestamp in timestamps {
            let batch = batch_at(&["a"], *timestamp);
            log.append_as_leader(&batch, EPOCH, NOW).unwrap();
        }
        log.close().unwrap();
    }
    let dense = LogConfig {
        index_interval_bytes: 1,
        ..LogConfig::default()
    };
    let mut log = reopen(&disk, &dense);
    log.truncate_to(Offset(3), NOW).unwrap();
    let found = log.reader().offset_for_timestamp(Timestamp(50)).unwrap();
    assert_eq!(found.map(|it| it.offset), Some(Offset(1)));
}
