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
