//! The cost and the results of lookups in large transaction indexes.

use super::torn_aborts::{begin, end};
use super::*;
use crate::disk::counting::CountingDisk;
use crate::disk::seeded::SeededDisk;
use crate::transaction_index::TransactionIndex;

const INDEX: &str = "00000000000000000000.txnindex";

fn fixture_on(disk: Arc<dyn Disk>) -> Fixture {
    let mut fixture = Fixture::new(LogConfig::default());
    let config = Arc::clone(&fixture.config);
    fixture.log = Log::open(disk, directory(), config, &RecoveryInput::unknown(), NOW)
        .unwrap()
        .0;
    fixture
}

fn abort(fixture: &mut Fixture, producers: std::ops::Range<i64>) {
    for producer in producers {
        begin(fixture, producer, 0);
        end(fixture, producer, false);
        fixture
            .log
            .advance_high_watermark(fixture.log.log_end_offset());
    }
}

#[test]
fn a_lookup_and_an_abort_cost_the_same_after_3000_aborts_as_after_300() {
    let bytes = [300, 3_000].map(|aborts| {
        let disk = CountingDisk::new(Arc::new(MemoryDisk::new()));
        let mut fixture = fixture_on(Arc::new(disk.clone()));
        // An open transaction keeps the last stable offset of all entries low.
        begin(&mut fixture, 0, 0);
        abort(&mut fixture, 1..aborts);
        fixture.flush();
        disk.take_bytes();
        let found = fixture
            .log
            .reader()
            .aborted_transactions(Offset(aborts), Offset(aborts + 1));
        assert_eq!(found.unwrap().len(), 1);
        let lookup = disk.take_bytes();
        end(&mut fixture, 0, false);
        (lookup, disk.take_bytes())
    });
    assert_eq!(bytes[0], bytes[1]);
}

#[test]
fn lookups_match_the_whole_index_after_appends_truncations_and_restarts() {
    let check = |fixture: &Fixture| {
        let index = TransactionIndex::open(&fixture.disk, path(INDEX), Offset::ZERO).unwrap();
        for from in (0..fixture.log.log_end_offset().0).map(Offset) {
            for upper in [from + 1, from + 300] {
                let mut expected = Vec::new();
                index.collect(from, upper, &mut expected);
                assert_eq!(
                    fixture
                        .log
                        .reader()
                        .aborted_transactions(from, upper)
                        .unwrap(),
                    expected
                );
            }
        }
    };
    let mut fixture = Fixture::new(LogConfig::default());
    abort(&mut fixture, 1..100);
    begin(&mut fixture, 0, 0);
    abort(&mut fixture, 100..400);
    end(&mut fixture, 0, false);
    check(&fixture);
    fixture.log.truncate_to(Offset(301), NOW).unwrap();
    fixture.write(&["shifts the offsets"]);
    abort(&mut fixture, 400..700);
    check(&fixture);
    fixture.kill_and_reopen();
    check(&fixture);
    end(&mut fixture, 0, false);
    check(&fixture);
}

#[test]
fn a_flipped_bit_is_detected_after_further_aborts() {
    let disk = SeededDisk::new(1);
    let mut fixture = fixture_on(Arc::new(disk.clone()));
    abort(&mut fixture, 0..200);
    assert_eq!(
        TransactionIndex::is_intact(&disk, &path(INDEX)).unwrap(),
        Some(true)
    );
    disk.flip_bit(&path(INDEX), 9, 0);
    abort(&mut fixture, 200..201);
    let reader = fixture.log.reader();
    let first = || reader.aborted_transactions(Offset(0), Offset(1));
    assert!(matches!(first(), Err(StorageError::Corrupt { .. })));
    abort(&mut fixture, 201..202);
    assert_eq!(first().unwrap()[0].producer_id, ProducerId(0));
}

/// Producer 0 has aborted offset 0, on a disk that keeps attributes.
fn with_one_abort() -> (SeededDisk, Fixture) {
    let disk = SeededDisk::new(1);
    let mut fixture = fixture_on(Arc::new(disk.clone()));
    abort(&mut fixture, 0..1);
    (disk, fixture)
}

fn crash(fixture: &mut Fixture, disk: &SeededDisk) {
    let input = RecoveryInput {
        recovery_point: fixture.log.recovery_point(),
        ..RecoveryInput::unknown()
    };
    let config = Arc::clone(&fixture.config);
    let opened = Log::open(Arc::new(disk.clone()), directory(), config, &input, NOW);
    fixture.log = opened.unwrap().0;
}

fn roll(fixture: &mut Fixture) {
    fixture.log.roll(NOW).unwrap();
    fixture.write(&["a"]);
    fixture.write(&["b"]);
    fixture.flush();
}

fn scrub(fixture: &Fixture) {
    let mut inspection = fixture.log.reader().inspect(Offset::ZERO).unwrap().unwrap();
    while !inspection.step().unwrap() {}
    inspection.conclude();
}

/// Returns the number of aborted transactions, or `None` if an index is corrupt.
fn abort_count(fixture: &Fixture) -> Option<usize> {
    let end = fixture.log.log_end_offset();
    match fixture.log.reader().aborted_transactions(Offset::ZERO, end) {
        Err(StorageError::Corrupt { .. }) => None,
        found => Some(found.unwrap().len()),
    }
}

#[test]
fn a_removed_index_fails_lookups_until_an_abort_or_a_scrub_rebuilds_it() {
    let (disk, mut fixture) = with_one_abort();
    disk.remove_file(&path(INDEX)).unwrap();
    abort(&mut fixture, 1..2);
    assert_eq!(abort_count(&fixture), Some(2));
    disk.remove_file(&path(INDEX)).unwrap();
    assert_eq!(abort_count(&fixture), None);
    scrub(&fixture);
    fixture.log.rebuild_indexes().unwrap();
    assert_eq!(abort_count(&fixture), Some(2));
}

#[test]
fn a_recovery_and_a_truncation_restore_the_index_of_a_closed_segment() {
    let (disk, mut fixture) = with_one_abort();
    roll(&mut fixture);
    roll(&mut fixture);
    disk.remove_file(&path(INDEX)).unwrap();
    crash(&mut fixture, &disk);
    assert_eq!(abort_count(&fixture), Some(1));
    disk.remove_file(&path(INDEX)).unwrap();
    fixture.log.truncate_to(Offset(5), NOW).unwrap();
    assert_eq!(abort_count(&fixture), Some(1));
}

#[test]
fn a_recovery_restores_the_entries_before_its_producer_snapshot() {
    let (disk, mut fixture) = with_one_abort();
    fixture.log.close().unwrap();
    crash(&mut fixture, &disk);
    abort(&mut fixture, 1..2);
    disk.remove_file(&path(INDEX)).unwrap();
    crash(&mut fixture, &disk);
    assert_eq!(abort_count(&fixture), Some(2));
}

#[test]
fn a_scrub_gives_an_index_without_a_checksum_one() {
    let (disk, mut fixture) = with_one_abort();
    roll(&mut fixture);
    // A copy has no attributes.
    let disk = disk.copy(|_| true);
    crash(&mut fixture, &disk);
    assert_eq!(
        TransactionIndex::is_intact(&disk, &path(INDEX)).unwrap(),
        None
    );
    scrub(&fixture);
    assert_eq!(abort_count(&fixture), Some(1));
    disk.flip_bit(&path(INDEX), 9, 0);
    crash(&mut fixture, &disk);
    assert_eq!(abort_count(&fixture), None);
}
