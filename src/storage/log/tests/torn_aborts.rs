//! Recovery of transaction index entries that a power loss has partly or wholly zeroed.

use std::io::IoSlice;

use super::*;
use crate::disk::OpenMode;
use crate::transaction_index::ENTRY_SIZE;
use milena_wire::record::EndTransactionMarker;

pub(super) fn begin(fixture: &mut Fixture, producer: i64, sequence: i32) {
    let builder = BatchBuilder::new().producer(ProducerId(producer), ProducerEpoch(0), sequence);
    let mut builder = builder.transactional();
    builder.append(NOW, None, Some(b"x"), &[]);
    let built = builder.build().unwrap();
    fixture.append(&ValidBatch::from_builder(built, &mut Default::default()).unwrap());
}

pub(super) fn end(fixture: &mut Fixture, producer: i64, committed: bool) {
    let marker = EndTransactionMarker {
        committed,
        coordinator_epoch: 0,
    };
    let built = marker.batch(ProducerId(producer), ProducerEpoch(0), NOW);
    fixture.append(&ValidBatch::from_builder(built.unwrap(), &mut Default::default()).unwrap());
}

/// Flushes the log and writes a producer snapshot, so that a recovery replays only later batches.
fn checkpoint(fixture: &mut Fixture) {
    fixture.close_and_reopen();
}

/// Replaces the index with the result of `change`.
fn change_index(fixture: &Fixture, change: impl FnOnce(&mut Vec<u8>)) {
    let path = path("00000000000000000000.txnindex");
    let mut bytes = fixture.disk.read_file(&path, 1000).unwrap().to_vec();
    change(&mut bytes);
    let file = fixture.disk.open(&path, OpenMode::Truncate).unwrap();
    file.write_at(&[IoSlice::new(&bytes)], 0).unwrap();
}

/// Returns the producer, first offset and marker offset of each aborted transaction.
fn aborted(fixture: &Fixture) -> Vec<[i64; 3]> {
    let reader = fixture.log.reader();
    let found = reader.aborted_transactions(Offset::ZERO, reader.log_end_offset());
    let found = found.unwrap().into_iter();
    found
        .map(|it| [it.producer_id.0, it.first_offset.0, it.last_offset.0])
        .collect()
}

#[test]
fn an_entry_that_is_torn_at_any_byte_is_rebuilt() {
    // Zeroing either byte of the marker offset 0x105 gives a flushed offset: 5 has a commit marker
    // of producer 0, and 0x100 has a record.
    for at in 0..=ENTRY_SIZE {
        for zeroed in [0..at, at..ENTRY_SIZE] {
            let mut fixture = Fixture::new(LogConfig::default());
            begin(&mut fixture, 1, 0);
            end(&mut fixture, 1, false);
            begin(&mut fixture, 0, 0);
            fill(&mut fixture, 5);
            end(&mut fixture, 0, true);
            fill(&mut fixture, 0x104);
            checkpoint(&mut fixture);
            begin(&mut fixture, 7, 0);
            end(&mut fixture, 7, false);
            change_index(&fixture, |it| it[ENTRY_SIZE..][zeroed.clone()].fill(0));
            fixture.kill_and_reopen();
            let expected = [[1, 0, 1], [7, 0x104, 0x105]];
            assert_eq!(aborted(&fixture), expected, "zeros in {zeroed:?}");
        }
    }
}

#[test]
fn a_zeroed_entry_that_an_earlier_release_kept_aborts_nothing() {
    let mut fixture = Fixture::new(LogConfig::default());
    begin(&mut fixture, 0, 0);
    end(&mut fixture, 0, true);
    begin(&mut fixture, 0, 1);
    end(&mut fixture, 0, false);
    checkpoint(&mut fixture);
    change_index(&fixture, |it| drop(it.splice(..0, [0; ENTRY_SIZE])));
    fixture.kill_and_reopen();
    assert_eq!(aborted(&fixture), [[0, 2, 3]]);
}
